//! Uses each item that the manual names, by the path that the manual shows. The build thus fails if such an item is
//! removed or its signature changes.
//!
//! Only the first program runs. The other functions are there to be compiled, and other tests check what
//! the items do.

#![allow(dead_code, unused_imports, reason = "the items only have to exist")]

use std::error::Error;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use engine::addresses::Addresses;
use engine::addresses::place::Place;
use engine::changes::{Cursor, Position, Source, Stream};
use engine::ledger::account::AccountBalance;
use engine::ledger::credit_limit::{CreditLimit, CreditLimitFilter};
use engine::ledger::filter::{AccountFilter, QueryFilter, TransferFilter};
use engine::ledger::instruction::operation;
use engine::ledger::period::{AccountSums, BalanceAt, Moment, SumsFilter};
use engine::ledger::status::CreditLimitStatus;
use engine::ledger::{details, operations, status};
use engine::ledger_client::PendingDetails;
use engine::ledger_client::choices::DemandError;
use engine::local_users::LocalUsers;
use engine::log_reader::{LogEntries, LogEntry};
use engine::losses::Losses;
use engine::monitor::{Monitor, Places};
use engine::restore::RestoreOptions;
use engine::security::Security;
use engine::tls::Tls;
// These are all the items at the crate's root, and the manual documents every one.
use engine::{
    Account, AccountFlags, Admission, Asker, ByteSize, Caller, Change, ChangeKind, ChapterBytes,
    Client, ClientError, ClosedPeriod, Command, CreateAccountStatus, CreateResult,
    CreateTransferStatus, DetailStatus, Details, Durability, EngineError, FormatOptions, Freshness,
    GroupId, HoldState, Holder, Index, Io, Layout, LedgerClient, LedgerClientError,
    LedgerDefinition, Limits, Node, NodeAddress, NodeBuilder, NodeId, Options, Pending, PutStatus,
    QueryCost, QuerySlice, Refusal, RestoreError, Server, ServerBuilder, ServerStopper,
    StateMachine, StoredDetails, TestLedger, Transfer, TransferFlags, format, id_of_name,
};

use crate::counter::Counter;

type Outcome = Result<(), Box<dyn Error>>;

#[test]
fn the_program_in_the_readme_pays() -> Outcome {
    let folder = tempfile::tempdir()?;
    let layout = Layout::single_node(8, crate::ports::free_address(1), 1);
    let server = Server::builder(folder.path())
        .format_if_new(layout, 1)
        .start()?;
    let client = server.client()?;

    let (dollars, code) = (840, 1);
    let accounts = [1, 2].map(|id| Account::new(id, dollars, code));
    client.create_accounts(&accounts)?.wait()?;
    let payment = Transfer::new(1, dollars, code).between(1, 2);
    let results = client
        .create_transfers(&[payment.with_amount(10)])?
        .wait()?;
    assert_eq!(
        results[0].transfer_status(),
        Some(CreateTransferStatus::Created)
    );
    Ok(server.stop()?)
}

fn server(folder: &Path, addresses: Addresses, losses: Losses, monitor: Monitor) -> Outcome {
    let security = Security::default()
        .with_tls(Tls::open(folder)?)
        .with_gateway_users(LocalUsers::new(&[1000]));
    let builder: ServerBuilder = Server::builder(folder)
        .cores(2)
        .configure(|options: &mut Options| {
            (options.io, options.connections_max) = (Io::Threads, 100);
            (options.tigerbeetle, options.history) = (None, None);
        })
        .security(security)
        .addresses(addresses)
        .losses(losses)
        .transfer_memory(ByteSize(1 << 30))
        .reserve_transfers(1_000)
        .accounts_in(folder)?
        .monitor(move || monitor.clone());
    let server = builder.start()?;
    let _: (Client, ServerStopper) = (server.group_client(), server.stopper());
    let _ = engine::keys::forbid_core_dumps;
    Ok(server.wait()?)
}

fn test_ledger() -> Outcome {
    let mut ledger = TestLedger::start()?;
    let _: (&Server, SystemTime) = (ledger.server(), ledger.now());
    ledger.advance(Duration::from_secs(1))?;
    Ok(ledger.reset()?)
}

fn connections(addresses: &[SocketAddr], names: &[Place], tls: Tls) -> Outcome {
    LedgerClient::connect_with_tls(7, addresses, tls)?;
    LedgerClient::connect_by_name(7, names, None)?;
    LedgerClient::connect_to_gateways(7, addresses, None)?;
    let client = LedgerClient::connect(7, addresses)?;
    client.with_freshness(Freshness::Quorum)?;
    client.with_freshness(Freshness::WithinMs(500))?;
    client.with_durability(Durability::Copies(4))?;
    if let Err(DemandError::FewerCopies(_)) = client.with_durability(Durability::CopyOn(5)) {
        return Err(LedgerClientError::Busy.into());
    }
    let _: usize = client.with_duplicates().reading_group_of(840).room();
    Ok(())
}

async fn reads(client: &LedgerClient, of_account: &AccountFilter, query: &QueryFilter) -> Outcome {
    let accounts: Vec<Account> = client.lookup_accounts(&[1])?.await?;
    let _: Pending<Transfer> = client.lookup_transfers(&[1])?;
    let _: Pending<Transfer> = client.account_transfers(of_account)?;
    let _: Pending<Transfer> = client.open_holds(of_account)?;
    let balances: Vec<AccountBalance> = client.account_balances(of_account)?.await?;
    let _: Pending<Account> = client.query_accounts(query)?;
    let _: Pending<Transfer> = client.query_transfers(query)?;
    let _ = (accounts[0].version(), balances[0].version());
    let _: Pending<CreateResult> = client.set_credit_limits(&[CreditLimit::default()])?;
    let _: Pending<CreditLimit> = client.credit_limits(&CreditLimitFilter::default())?;
    Ok(())
}

fn searches(client: &LedgerClient, at: Moment, sums: SumsFilter, found: TransferFilter) -> Outcome {
    let _: Pending<BalanceAt> = client.balances_at(&[at])?;
    let _: Pending<AccountSums> = client.account_sums(&sums)?;
    let _: Pending<Transfer> = client.find_transfers(&found)?;
    Ok(())
}

fn with_details(
    client: &LedgerClient,
    own: &details::Details,
    ledger: &LedgerDefinition,
) -> Outcome {
    let (account, transfer) = (
        Account::new(id_of_name("alice"), 1, 1),
        Transfer::new(1, 1, 1),
    );
    let results = client.create_transfers_with([(&transfer, own)])?.wait()?;
    let _: Option<status::DetailStatus> = results[0].detail_status();
    client
        .create_accounts_with([(&account, &b"attached"[..])])?
        .wait()?;
    client.replace_attachment(1, 1, b"replaced")?.wait()?;
    let _: Option<status::PutStatus> = client.define_ledger(ledger)?.wait()?[0].put_status();
    let _: PendingDetails<StoredDetails> = client.transfer_details(&[transfer]);
    let _: PendingDetails<Vec<u8>> = client.account_attachments(&[1]);
    let _: PendingDetails<LedgerDefinition> = client.ledger_definitions(&[1]);
    let _: PendingDetails<ClosedPeriod> = client.closed_periods(&[1]);
    client.close_period(1, 2)?.wait()?;
    client
        .reopen_period(1, 2, &ClosedPeriod::default())?
        .wait()?;
    drop(client.redefine_ledger(ledger));
    Ok(())
}

fn changes(layout: Layout, after: Option<Cursor>) -> Outcome {
    let (mut client, group) = (Client::new(layout, 1), GroupId(0));
    let changes: Vec<(Change, Cursor)> = client.changes(group, after)?;
    if changes[0].0.has_details() {
        Source::details_of_changes(&mut client, group, &changes)?;
    }
    let (groups, now) = (client.group_count()?, Position::now(&mut client)?);
    let mut stream = Stream::new(groups, now, 100)?.with_details();
    if let Some((group, event)) = stream.read(&mut client)? {
        let _: Option<&StoredDetails> = stream.details(group, &event);
    }
    let log: LogEntries = client.history(group, 1)?;
    let _: Vec<LogEntry> = log.entries;
    let _ = Client::amend_accounts;
    client.request(group, OPERATIONS[0], Vec::new())?;
    Ok(())
}

const OPERATIONS: [u8; 14] = [
    operation::ACCEPT_LOSS,
    operation::CHECK_ACCOUNT_IDS,
    operation::GET_DIRECTORY,
    operation::GET_LOST_ROWS,
    operation::GET_MARKED,
    operation::GET_OPEN_HOLDS,
    operation::GET_OPEN_TRANSACTIONS,
    operation::GET_RESIDENCY,
    operation::GET_TOTALS,
    operation::LOOKUP_DETAILS,
    operation::LOOKUP_LOCAL_TRANSFERS,
    operation::PROPOSE_REASSIGNMENT,
    operation::PUT_ATTACHMENTS,
    operation::REASSIGN,
];

fn fields(restore: &RestoreOptions, places: &Places) {
    let _: (&str, bool) = (&restore.location, restore.accepts_loss);
    let _: [u64; 2] = [places.rows_lost, places.rows_given_up];
    let _ = &operations::OPERATIONS;
}

fn node(folder: &Path, addresses: Addresses, losses: Losses, monitor: Monitor) -> Outcome {
    let machine = |_: GroupId, _: Limits| Counter::default();
    Node::start(folder, &Options::default(), machine)?.stop()?;
    let builder: NodeBuilder = Node::builder(folder)
        .cores(2)
        .addresses(addresses)
        .losses(losses)
        .security(Security::default())
        .monitor(Some(monitor));
    Ok(builder.start(machine)?.stop()?)
}

/// Spells out the signature of each method that an implementation of `StateMachine` has to write.
fn state_machine<M: StateMachine>() {
    let _: fn(&M, u8, &[u8]) -> Result<Admission, Refusal> = M::admit;
    let _: fn(&mut M, Command<'_>, &mut Vec<u8>) = M::apply;
    let _: fn(&mut M, Asker, Command<'_>, &mut Vec<u8>) = M::apply_for;
    let _: fn(&M, u8, &[u8], &mut Vec<u8>) = M::query;
    let _: fn(&mut M, QuerySlice<'_>) -> Option<Index> = M::query_slice;
    let _: fn(&M, u8, &[u8]) -> QueryCost = M::query_cost;
    let _: fn(&M) -> u128 = M::digest;

    let _: fn(&mut M) -> bool = M::begin_snapshot;
    let _: fn(&mut M, usize, &mut Vec<u8>) -> bool = M::next_snapshot_piece;
    let _: fn(&mut M) = M::abandon_snapshot;
    let _: fn(&mut M) = M::begin_restore;
    let _: fn(&mut M, &[u8]) -> Result<(), RestoreError> = M::restore_piece;
    let _: fn(&mut M) -> Result<(), RestoreError> = M::end_restore;

    type Attach<M> = fn(&mut M, u64, Arc<dyn ChapterBytes>) -> Result<(), RestoreError>;
    let _: fn(&M) -> Option<u64> = M::due_chapter;
    let _: fn(&mut M, usize, &mut Vec<u8>) -> bool = M::next_chapter_piece;
    let _: [Attach<M>; 2] = [M::attach_chapter, M::replace_chapter];
    let _: fn(&M) -> u64 = M::chapters;

    let _ = (M::old_history, M::old_history_mut, M::recall);
}

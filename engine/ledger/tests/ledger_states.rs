//! Tests closed periods, the correction of a currency, and transfers that demand a note.

use ledger::account::{Account, AccountFlags};
use ledger::details::{Details, LedgerDefinition};
use ledger::instruction::operation as op;
use ledger::ledger::Ledger;
use ledger::ledger_state::StateChange::{self, Close, Currency, Reopen};
use ledger::limits::Limits;
use ledger::pieces::{self, Events};
use ledger::status::{CreateResult, DetailStatus, PutStatus as P};
use ledger::transaction::{Context, Reserve, Resolve};
use ledger::transfer::{Transfer, TransferFlags};
use zerocopy::IntoBytes;

use crate::commands::{apply, records, restore_pieces, take_snapshot};

/// The time of all commands.
const NOW: u64 = 1_000_000;

/// Returns a ledger with the accounts 1 and 2 in the ledger 1, and 3 and 4 in the ledger 2.
fn books(level: u8) -> Ledger {
    let mut ledger = Ledger::new(Limits::default()).expect("valid limits");
    ledger.raise(level);
    let accounts = [1, 2, 3, 4].map(|id: u32| Account {
        timestamp: u64::from(id).into(),
        ..Account::new(id.into(), id.div_ceil(2), 1).with_flags(AccountFlags::IMPORTED)
    });
    apply(&mut ledger, NOW, op::CREATE_ACCOUNTS, accounts.as_bytes());
    ledger
}

fn put(ledger: &mut Ledger, body: &[u8]) -> CreateResult {
    let results: Vec<CreateResult> = records(&apply(ledger, NOW, op::PUT_ATTACHMENTS, body));
    results[0]
}

fn change(ledger: &mut Ledger, number: u32, change: StateChange<'_>) -> P {
    let result = put(ledger, change.event(number).as_bytes());
    result.put_status().expect("a status")
}

fn payment(id: u128) -> Transfer {
    Transfer::new(id, 1, 1).between(1, 2).with_amount(5)
}

fn dated(transfer: &Transfer, value_date: u64) -> Events {
    let (mut events, mut details) = (Events::default(), Details::default());
    details.value_date = value_date;
    events.transfer(transfer, &details);
    events
}

/// Sends one transfer, and returns the name of its status.
fn send(ledger: &mut Ledger, events: &Events) -> &'static str {
    let results: Vec<CreateResult> =
        records(&apply(ledger, NOW, op::CREATE_TRANSFERS, &events.bytes));
    let result = pieces::fold(&results, &events.counts, false)[0];
    let of_details = result.detail_status().map(DetailStatus::name);
    (of_details.or(result.transfer_status().map(|status| status.name()))).expect("a status")
}

/// Prepares these events as this group's part of a transaction, and leaves the transaction open.
fn reserve(ledger: &mut Ledger, flags: u16, events: &[u8]) {
    let mut context = Context::default();
    context.fingerprint.set(7);
    context.flags.set(Context::AT_HOME | flags);
    let head = Reserve {
        number: (1 << 64).into(),
        events: ((events.len() / size_of::<Transfer>()) as u32).into(),
        ..Reserve::default()
    };
    let body = [head.with_context(context).as_bytes(), events].concat();
    apply(ledger, NOW, op::RESERVE, &body);
}

fn post_reserved(ledger: &mut Ledger) {
    let post = Resolve {
        number: (1 << 64).into(),
        posts: 1.into(),
        ..Resolve::default()
    };
    apply(ledger, NOW, op::RESOLVE, post.as_bytes());
}

#[test]
fn a_closed_period_refuses_only_the_new_transfers_that_would_take_effect_in_it() {
    let ledger = &mut books(7);
    assert_eq!(send(ledger, &dated(&payment(1), 500)), "created");
    assert_eq!(send(ledger, &dated(&payment(2).pending(0), 500)), "created");
    assert_eq!(change(ledger, 1, Close(500)), P::Created);
    let post = |id| Transfer::new(id, 0, 0).posting(2);
    let mut restored = Ledger::new(Limits::default()).expect("valid limits");
    let snapshot = take_snapshot(ledger, 4_096);
    restore_pieces(&mut restored, &[], snapshot.chunks(100)).expect("it is intact");
    for ledger in [ledger, &mut restored] {
        for (transfer, value_date, expected) in [
            (payment(1), 500, "exists"),
            (payment(3), 500, "period_closed"),
            (payment(3), 501, "id_already_failed"),
            (payment(4), 501, "created"),
            (payment(5), 0, "created"),
            (payment(6).pending(0), 1, "period_closed"),
            (post(7), 500, "period_closed"),
            (post(8), 0, "created"),
            (Transfer::new(9, 2, 1).between(3, 4), 500, "created"),
        ] {
            let status = send(ledger, &dated(&transfer, value_date));
            assert_eq!(status, expected, "transfer {}", transfer.id);
        }
    }
}

#[test]
fn an_import_cannot_reach_into_a_closed_period() {
    let ledger = &mut books(7);
    assert_eq!(change(ledger, 1, Close(500)), P::Created);
    let imported = |timestamp: u64| Transfer {
        timestamp: timestamp.into(),
        ..payment(1).with_flags(TransferFlags::IMPORTED)
    };
    let refused = "imported_event_timestamp_must_not_regress";
    assert_eq!(send(ledger, &dated(&imported(500), 0)), refused);
    assert_eq!(send(ledger, &dated(&imported(500), 600)), refused);
    assert_eq!(send(ledger, &dated(&imported(501), 0)), "created");
}

#[test]
fn only_a_past_period_of_a_used_ledger_closes_and_a_late_reopening_undoes_no_closing() {
    assert_eq!(change(&mut books(6), 1, Close(500)), P::MalformedDetails);
    let ledger = &mut books(7);
    assert_eq!(change(ledger, 1, Close(2 * NOW)), P::PeriodNotOver);
    assert_eq!(change(ledger, 3, Close(500)), P::AccountNotFound);
    let changed_at = put(ledger, Close(500).event(1).as_bytes()).timestamp.get();
    assert_eq!(change(ledger, 1, Close(400)), P::Exists);
    let reopening = Reopen {
        from: 450,
        changed_at,
    };
    assert_eq!(change(ledger, 1, reopening), P::Created);
    assert_eq!(change(ledger, 1, reopening), P::Exists);
    assert_eq!(send(ledger, &dated(&payment(1), 449)), "period_closed");
    assert_eq!(send(ledger, &dated(&payment(2), 450)), "created");
    assert_eq!(change(ledger, 1, Close(500)), P::Created);
    assert_eq!(
        change(ledger, 1, reopening),
        P::ExistsWithDifferentAttachment
    );
}

#[test]
fn a_period_does_not_close_while_an_open_chain_may_book_in_it() {
    let ledger = &mut books(7);
    reserve(ledger, 0, &dated(&payment(1), 500).bytes);
    assert_eq!(change(ledger, 1, Close(500)), P::TryAgain);
    assert_eq!(change(ledger, 1, Close(499)), P::Created);
    assert_eq!(change(ledger, 2, Close(500)), P::Created);
    post_reserved(ledger);
    assert!(ledger.transfer(1).is_some());
    assert_eq!(change(ledger, 1, Close(500)), P::Created);
}

#[test]
fn a_currency_is_corrected_only_before_an_account_is_even_prepared() {
    let ledger = &mut books(7);
    assert_eq!(change(ledger, 1, Currency("USD")), P::CurrencyMustNotChange);
    assert_eq!(change(ledger, 3, Currency("USD")), P::Created);
    reserve(ledger, Context::ACCOUNTS, Account::new(5, 3, 1).as_bytes());
    assert_eq!(change(ledger, 3, Currency("GBP")), P::TryAgain);
    post_reserved(ledger);
    assert_eq!(change(ledger, 3, Currency("GBP")), P::CurrencyMustNotChange);
    assert_eq!(change(ledger, 3, Currency("USD")), P::Exists);
    for (currency, expected) in [
        ("UDS", P::Created),
        ("GBP", P::CurrencyMustNotChange),
        ("USD", P::Created),
    ] {
        let mut events = Events::default();
        events.definition(
            &LedgerDefinition::new(3, "", currency, 2).expect("it is valid"),
            true,
        );
        assert_eq!(put(ledger, &events.bytes).put_status(), Some(expected));
    }
}

#[test]
fn a_transfer_that_demands_a_note_is_booked_only_after_that_very_note() {
    let demanding = |note: &[u8]| {
        let mut events = Events::default();
        events.transfer_after_note(&payment(1), &Details::default(), 9, note);
        events
    };
    let mut note = Events::default();
    note.note(9, &payment(1), b"one");
    for (level, expected) in [(6, "malformed_details"), (7, "created")] {
        let ledger = &mut books(level);
        assert_eq!(send(ledger, &demanding(b"one")), "malformed_details");
        assert!(put(ledger, &note.bytes).is_created());
        assert_eq!(send(ledger, &demanding(b"two")), "malformed_details");
        assert_eq!(send(ledger, &demanding(b"one")), expected);
    }
}

//! Tests of splitting requests by group and joining the answers.

use bytes::Bytes;
use ledger::account::Account;
use ledger::directory::Directory;
use ledger::instruction::operation::GET_BALANCES_AT;
use ledger::period::{BalanceAt, Moment};
use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transfer::{Transfer, TransferFlags};
use net::tigerbeetle::batches::{self, Batches};
use net::tigerbeetle::operation::{LOOKUP_ACCOUNTS, Shape};
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use crate::service::gateway::shapes::shape_of;

use super::{
    Chains, Filter, Ledgers, Spread, has_id, has_moment, join_filter, join_lookup, transfers_among,
    unknown_ledgers,
};

/// Builds a body of transfers with increasing ids. Each pair gives a transfer's ledger and whether
/// it is linked.
fn body(batches: &[&[(u32, bool)]]) -> Bytes {
    let mut body = Vec::new();
    let mut id = 0_u128;
    for (ledger, linked) in batches.iter().copied().flatten() {
        id += 1;
        let mut transfer = Transfer::new_zeroed();
        transfer.id = id.into();
        transfer.ledger = (*ledger).into();
        let flags = if *linked {
            TransferFlags::LINKED
        } else {
            TransferFlags::NONE
        };
        transfer.flags = flags.0.into();
        body.extend_from_slice(transfer.as_bytes());
    }
    let counts: Vec<u16> = batches.iter().map(|batch| batch.len() as u16).collect();
    batches::close(&mut body, 0, &counts, 128);
    body.into()
}

fn split(body: &Bytes, groups: u64) -> Spread {
    let batches = Batches::parse(body, 128).expect("a body");
    transfers_among(
        body,
        &batches,
        Ledgers::local(&Directory::new(groups)),
        &[],
        |_| None,
    )
}

/// Builds a fake answer to a part, in which each result has its event's id as the timestamp.
fn answer(part: &Bytes) -> Bytes {
    let batches = Batches::parse(part, 128).expect("a part is a body");
    let counts: Vec<u16> = batches.counts().map(|count| count as u16).collect();
    let events = <[Transfer]>::ref_from_bytes(batches.elements()).expect("transfers");
    let mut body = Vec::new();
    for event in events {
        let result = CreateResult::new(event.id.get() as u64, u32::MAX);
        body.extend_from_slice(result.as_bytes());
    }
    batches::close(&mut body, 0, &counts, 16);
    body.into()
}

fn check(batches: &[&[(u32, bool)]], groups: u64, parts: &[u64], results: &[(u64, u32)]) {
    let body = body(batches);
    let spread = split(&body, groups);
    let of: Vec<u64> = spread.parts.iter().map(|part| part.group).collect();
    assert_eq!(of, parts);
    let answers: Vec<Bytes> = spread.parts.iter().map(|part| answer(&part.body)).collect();
    let joined = spread.join(&answers).expect("answers to these parts");
    let joined = Batches::parse(&joined, 16).expect("a body");
    let counts: Vec<usize> = joined.counts().collect();
    let expected: Vec<usize> = batches.iter().map(|batch| batch.len()).collect();
    assert_eq!(counts, expected);
    let received: Vec<(u64, u32)> = <[CreateResult]>::ref_from_bytes(joined.elements())
        .expect("results")
        .iter()
        .map(|result| (result.timestamp.get(), result.status.get()))
        .collect();
    assert_eq!(received, results);
}

const OK: u32 = u32::MAX;

#[test]
fn one_group_gets_the_very_body() {
    let body = body(&[&[(4, false), (8, true)], &[], &[(12, false)]]);
    let spread = split(&body, 4);
    assert_eq!(spread.parts.len(), 1);
    assert_eq!(spread.parts[0].body, body);
    check(&[&[]], 4, &[0], &[]);
}

#[test]
fn answers_come_back_in_order() {
    let first = [(0, false), (1, false), (2, false), (1, false)];
    let all: Vec<(u64, u32)> = (1..=6).map(|id| (id, OK)).collect();
    check(&[&first, &[(2, false), (0, false)]], 3, &[0, 1, 2], &all);
}

#[test]
fn a_chain_over_several_groups_is_taken_out_and_put_back() {
    let chain = [
        (0, true),
        (2, false),
        (1, true),
        (2, true),
        (1, false),
        (1, false),
    ];
    let spread = split(&body(&[&chain]), 2);
    assert_eq!(spread.parts.len(), 1, "the first chain is in one group");
    // The last transfer must not overtake the chain, so it runs as a transaction too.
    let [crossing, _last] = &spread.crossings[..] else {
        panic!("two chains: {:?}", spread.crossings);
    };
    assert_eq!(crossing.events.start, 2);
    let event = |at: usize| (spread.groups[at], spread.events()[at].id.get());
    let events = Vec::from_iter(crossing.events.clone().map(event));
    assert_eq!(events, [(1, 3), (0, 4), (1, 5)]);
    let answers: Vec<Bytes> = spread.parts.iter().map(|part| answer(&part.body)).collect();
    let results = [7, 8, 9, 10].map(|at| CreateResult::new(at, OK)).to_vec();
    let joined = spread
        .join_all(&answers, &results)
        .expect("answers to these");
    let joined = Batches::parse(&joined, 16).expect("a body");
    let joined = <[CreateResult]>::ref_from_bytes(joined.elements()).expect("results");
    let times: Vec<u64> = joined.iter().map(|result| result.timestamp.get()).collect();
    assert_eq!(times, [1, 2, 7, 8, 9, 10]);
    assert!(spread.join(&answers).is_none(), "nobody has carried it out");
}

#[test]
fn a_tigerbeetle_client_gets_an_id_conflict_for_a_lost_outcome() {
    use CreateTransferStatus::{Created, ExistsWithDifferentFlags, OutcomeLost, TransfersFull};
    let reply = |statuses: [CreateTransferStatus; 2]| {
        let results = statuses.map(|status| CreateResult::new(7, status.number()));
        let mut body = results.as_bytes().to_vec();
        batches::close(&mut body, 0, &[1, 1], size_of::<CreateResult>());
        Bytes::from(body)
    };
    let told = |statuses| super::for_tigerbeetle(reply(statuses));
    let conflict = Some(reply([Created, ExistsWithDifferentFlags]));
    assert_eq!(told([Created, OutcomeLost]), conflict);
    assert_eq!(told([Created, ExistsWithDifferentFlags]), conflict);
    assert_eq!(told([TransfersFull, OutcomeLost]), None);
}

#[test]
fn only_the_local_transfers_of_a_payment_between_regions_may_have_flags() {
    let refusal = |flags: [TransferFlags; 2], other: u64| {
        let events = flags.map(|flags| Transfer::default().with_flags(flags));
        super::crossing::refusal(&events, &[0, other])
    };
    let (linked, pending) = (TransferFlags::LINKED, TransferFlags::PENDING);
    let (none, remote) = (TransferFlags::NONE, transaction::address::of(2, 0));
    assert_eq!(refusal([linked, pending], 1), None);
    assert_eq!(refusal([linked, linked], 1), None);
    assert_eq!(refusal([linked.with(pending), none], remote), None);
    assert_eq!(refusal([linked, pending], remote), Some(vec![1, 7]));
    assert_eq!(refusal([linked, linked], remote), Some(vec![1, 2]));
}

#[test]
fn a_chain_ends_with_its_batch() {
    check(
        &[&[(0, true)], &[(1, false)]],
        2,
        &[0, 1],
        &[(1, OK), (2, OK)],
    );
}

#[test]
fn what_resolves_a_pending_transfer_goes_where_that_is() {
    let mut body = body(&[&[(3, false), (0, false), (0, false), (0, false)]]).to_vec();
    let events = <[Transfer]>::mut_from_bytes(&mut body[..512]).expect("four transfers");
    for (at, pending) in [(1, 1_u128), (2, 70), (3, 71)] {
        events[at].flags = TransferFlags::POST_PENDING_TRANSFER.0.into();
        events[at].pending_id = pending.into();
    }
    let body = Bytes::from(body);
    let batches = Batches::parse(&body, 128).expect("a body");
    assert_eq!(unknown_ledgers(&batches), [1, 70, 71]);
    let known = |id| (id == 70).then_some(5);
    let spread = transfers_among(
        &body,
        &batches,
        Ledgers::local(&Directory::new(8)),
        &[],
        known,
    );
    let of: Vec<u64> = spread.parts.iter().map(|part| part.group).collect();
    assert_eq!(
        of,
        [3, 5, 0],
        "from this request, from a lookup, from nowhere"
    );
}

#[test]
fn answers_to_another_request_are_noticed() {
    let one = split(&body(&[&[(0, false), (1, false)]]), 2);
    let other = split(&body(&[&[(0, false), (1, false), (1, false)]]), 2);
    let answers = |spread: &Spread| -> Vec<Bytes> {
        spread.parts.iter().map(|part| answer(&part.body)).collect()
    };
    assert!(one.join(&answers(&other)).is_none());
    assert!(other.join(&answers(&one)).is_none());
    assert!(one.join(&[Bytes::new(), Bytes::new()]).is_none());
    let whole = split(&body(&[&[(0, false)]]), 2);
    let answers = answers(&split(&body(&[&[(0, false), (0, false)]]), 2));
    assert!(whole.join(&answers).is_none());
}

fn account(id: u128, tag: u64) -> Vec<u8> {
    let mut account = Account::new_zeroed();
    account.id = id.into();
    account.user_data_64 = tag.into();
    account.as_bytes().to_vec()
}

#[test]
fn a_balance_is_of_the_moment_that_was_asked_for() {
    let shape = shape_of(GET_BALANCES_AT).expect("an operation");
    // Two callers query one account, the first one for a time before it existed.
    let moment = |timestamp: u64| Moment {
        account_id: 5.into(),
        timestamp: timestamp.into(),
        reserved: 0.into(),
    };
    let mut body = [moment(1), moment(9)].as_bytes().to_vec();
    batches::close(&mut body, 0, &[1, 1], shape.event_bytes);
    let requested = Batches::parse(&body, shape.event_bytes).expect("a body");
    let mut balance = BalanceAt::new_zeroed();
    (balance.account_id, balance.timestamp) = (5.into(), 9.into());
    let answers = [Bytes::copy_from_slice(balance.as_bytes())];
    let joined = join_lookup(&requested, shape, &answers, has_moment).expect("an answer to this");
    let joined = Batches::parse(&joined, shape.result_bytes).expect("a body");
    assert_eq!(joined.counts().collect::<Vec<_>>(), [0, 1]);
}

#[test]
fn a_lookup_takes_what_the_first_group_has() {
    let shape = Shape::of(LOOKUP_ACCOUNTS).expect("an operation");
    let mut body: Vec<u8> = [5_u128, 6, 5, 9, 7]
        .iter()
        .flat_map(|id| id.to_le_bytes())
        .collect();
    batches::close(&mut body, 0, &[4, 1], 16);
    let requested = Batches::parse(&body, 16).expect("a body");
    let group0 = [account(5, 0), account(5, 0)].concat();
    let group1 = [account(6, 1), account(9, 1), account(7, 1)].concat();
    let group2 = [account(5, 2), account(5, 2), account(9, 2)].concat();
    let answers: Vec<Bytes> = [&group0, &group1, &group2]
        .map(|rows| rows.clone().into())
        .into();
    let joined = join_lookup(&requested, shape, &answers, has_id).expect("answers to this");
    let joined = Batches::parse(&joined, 128).expect("a body");
    let tags: Vec<(u128, u64)> = <[Account]>::ref_from_bytes(joined.elements())
        .expect("accounts")
        .iter()
        .map(|account| (account.id.get(), account.user_data_64.get()))
        .collect();
    assert_eq!(tags, [(5, 0), (6, 1), (5, 0), (9, 1), (7, 1)]);
    assert_eq!(joined.counts().collect::<Vec<_>>(), [4, 1]);
    let stranger = [Bytes::from(account(77, 0))];
    assert!(join_lookup(&requested, shape, &stranger, has_id).is_none());
}

#[test]
fn filters_merge_by_time() {
    let row = |time: u64| {
        let mut account = Account::new_zeroed();
        account.timestamp = time.into();
        account.as_bytes().to_vec()
    };
    let rows = |times: &[u64]| {
        Bytes::from(
            times
                .iter()
                .flat_map(|time| row(*time))
                .collect::<Vec<u8>>(),
        )
    };
    let times = |body: Bytes| -> Vec<u64> {
        let accounts = <[Account]>::ref_from_bytes(&body).expect("accounts");
        accounts
            .iter()
            .map(|account| account.timestamp.get())
            .collect()
    };
    let filter = |limit, reversed| Filter {
        ledger: 0,
        limit,
        reversed,
    };
    let (up, down) = (
        [rows(&[1, 4]), rows(&[2, 3, 9])],
        [rows(&[4, 1]), rows(&[9, 3, 2])],
    );
    let join = |filter: Filter, answers: &[Bytes]| {
        times(join_filter(&filter, 128, 120, answers).expect("rows"))
    };
    assert_eq!(join(filter(4, false), &up), [1, 2, 3, 4]);
    assert_eq!(join(filter(4, true), &down), [9, 4, 3, 2]);
    assert_eq!(join(filter(1, false), &up[1..]), [2]);
    // Two groups have assigned the same timestamp, so a page must contain both rows or neither.
    let same = [rows(&[1, 4]), rows(&[3, 4])];
    assert_eq!(join(filter(3, false), &same), [1, 3]);
    assert_eq!(join(filter(4, false), &same), [1, 3, 4, 4]);
    assert!(
        join_filter(
            &filter(4, false),
            128,
            120,
            &[Bytes::from_static(&[0; 127])]
        )
        .is_none()
    );
}

#[test]
fn a_clients_own_coordinator_hands_a_batch_back_whole_if_few_events_precede_its_exchange() {
    let events_in_parts = |before: usize, after: usize, is_only_coordinator| {
        let (plain, exchange) = ([(1, false)], [(1, true), (2, false)]);
        let batch = [plain.repeat(before), exchange.to_vec(), plain.repeat(after)].concat();
        let (body, directory) = (body(&[&batch]), Directory::new(2));
        let ledgers = Ledgers {
            chains: Chains::HandedBack,
            is_only_coordinator,
            ..Ledgers::local(&directory)
        };
        let batches = Batches::parse(&body, 128).expect("a body");
        let spread = transfers_among(&body, &batches, ledgers, &[], |_| None);
        let parts = spread.parts.iter().map(|part| part.transfers().len());
        parts.sum::<usize>()
    };
    assert_eq!(events_in_parts(5, 20, true), 0);
    assert_eq!(events_in_parts(5, 20, false), 5);
    assert_eq!(events_in_parts(10, 20, true), 10);
    // This batch has too few chains to be combined into one transaction.
    assert_eq!(events_in_parts(1, 6, true), 1);
}

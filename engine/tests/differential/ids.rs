//! Tests that an id is used only once: in races, after an upgrade, and with each setting of `unique-ids`. It also
//! tests that a request with several batches never gets an internal status that means "wait".

use engine::coordinator::Effect;
use engine::{Account, AccountFlags, CreateResult, CreateTransferStatus as S, Details};
use engine::{StateMachine, Transfer, TransferFlags as F};
use ledger::id_check::UniqueIds;
use ledger::instruction::operation as op;
use ledger::pieces;
use ledger::transaction::{Context, Reserve};
use zerocopy::{FromBytes, IntoBytes};

use super::cluster::{Cluster, Progress};
use super::events::Events;

/// Returns a transfer between the two accounts of a ledger.
pub(super) fn payment(id: u128, ledger: u32) -> Transfer {
    let first = u128::from(10 * ledger);
    Transfer::new(id, ledger, 1).between(first, first + 1)
}

pub(super) fn with_accounts(mut cluster: Cluster) -> Cluster {
    let pair = |ledger: u32| [0, 1].map(|at| Account::new((10 * ledger + at).into(), ledger, 1));
    let accounts = Vec::from_iter((1..=4).flat_map(pair));
    cluster.call::<_, CreateResult>(op::CREATE_ACCOUNTS, &[&accounts]);
    cluster
}

pub(super) fn pay(cluster: &mut Cluster, batches: &[&[Transfer]]) -> Vec<S> {
    let results: Vec<CreateResult> = cluster.call(op::CREATE_TRANSFERS, batches);
    Vec::from_iter(results.iter().flat_map(CreateResult::transfer_status))
}

/// Returns the number of groups in which a transfer, successful or failed, has used an id.
fn users(cluster: &Cluster, id: u128) -> usize {
    let has_used = |at: &usize| {
        let mut used = Vec::new();
        cluster.groups[*at].query(op::FIND_USED_IDS, &id.to_le_bytes(), &mut used);
        !used.is_empty()
    };
    (0..cluster.groups.len()).filter(has_used).count()
}

/// Returns one to three transfers with the ids 1 to 3. Some are linked, and some name a missing account.
fn contested(random: &mut Events) -> Vec<Transfer> {
    let count = 1 + random.below(3);
    let event = |at: u64| {
        let event = payment((1 + random.below(3)).into(), 1 + random.below(4) as u32);
        match random.below(6) {
            0 => event.between(1 << 40, 10),
            1 | 2 if at + 1 < count => event.with_flags(F::LINKED),
            _ => event,
        }
    };
    (0..count).map(event).collect()
}

#[test]
fn one_of_the_clients_that_race_for_an_id_uses_it() {
    let mut losers = 0;
    for seed in 0..200 {
        let (mut random, mut cluster) = (Events::new(seed), with_accounts(Cluster::new(4)));
        let mut racers = Vec::new();
        for client in 10..13 {
            let (mut client, events) = (cluster.another_client(client), contested(&mut random));
            let effects = client.begin(op::CREATE_TRANSFERS, &[&events]);
            racers.push((client, events, effects));
        }
        // This client announces its ids to the groups and then disappears, so its claim on them is never released.
        let mut gone = cluster.another_client(20);
        let mut effects = gone.begin(op::CREATE_TRANSFERS, &[&[payment(1, 1)]]);
        for _ in 0..random.below(4) {
            cluster.lend(&mut gone, |gone| gone.step(&mut effects));
        }
        let mut winners = Vec::new();
        for step in 0.. {
            assert!(step < 100_000, "seed {seed}: the race never ends");
            let at = random.below(racers.len() as u64) as usize;
            let (client, events, effects) = &mut racers[at];
            let progress = cluster.lend(client, |client| client.step(effects));
            let Progress::Replied(_, reply) = progress else {
                continue;
            };
            for (event, result) in events.iter().zip(Cluster::results::<CreateResult>(&reply)) {
                let status = result.transfer_status().expect("a status of transfers");
                losers += usize::from(status.name().starts_with("exists_"));
                winners
                    .extend((status == S::Created || status.spends_id()).then(|| event.id.get()));
            }
            racers.swap_remove(at);
            if racers.is_empty() {
                break;
            }
        }
        for id in 1..=3 {
            let told = winners.iter().filter(|winner| **winner == id).count();
            let users = users(&cluster, id);
            assert!(
                told == users && users <= 1,
                "seed {seed}: id {id}: {told}, {users}"
            );
        }
    }
    assert!(losers > 50, "{losers}");
}

#[test]
fn ids_from_before_the_upgrade_count_and_their_duplicates_stay_usable() {
    let mut cluster = with_accounts(Cluster::at_level(4, machine::levels::LEVEL_MIN));
    let missing = payment(3, 1).between(10, 99);
    for event in [payment(1, 1), payment(1, 2), payment(2, 1)] {
        assert_eq!(pay(&mut cluster, &[&[event]]), [S::Created]);
    }
    assert_eq!(pay(&mut cluster, &[&[missing]]), [S::CreditAccountNotFound]);
    for group in &mut cluster.groups {
        group.hooks_mut().raise(machine::levels::LEVEL_MAX);
    }
    for (event, status) in [
        (payment(1, 1), S::Exists),
        (payment(1, 2), S::Exists),
        (payment(1, 3), S::ExistsWithDifferentDebitAccountId),
        (payment(2, 2), S::ExistsWithDifferentDebitAccountId),
        (payment(3, 2), S::IdAlreadyFailed),
    ] {
        assert_eq!(pay(&mut cluster, &[&[event]]), [status], "{event:?}");
    }
}

#[test]
fn an_operator_can_exempt_numeric_ids_but_no_names() {
    let mut cluster = with_accounts(Cluster::new(4));
    let set = |cluster: &mut Cluster, setting: UniqueIds| {
        cluster.apply(0, op::SET_UNIQUE_IDS, &[setting as u8]);
        cluster.restart_coordinator();
    };
    set(&mut cluster, UniqueIds::Names);
    let (mut snapshot, group) = (Vec::new(), &mut cluster.groups[0]);
    assert!(group.begin_snapshot());
    while !group.next_snapshot_piece(1 << 20, &mut snapshot) {}
    group.begin_restore();
    assert_eq!(
        group
            .restore_piece(&snapshot)
            .and_then(|()| group.end_restore()),
        Ok(())
    );

    assert_eq!(pay(&mut cluster, &[&[payment(1, 1)]]), [S::Created]);
    let before = cluster.messages;
    assert_eq!(pay(&mut cluster, &[&[payment(1, 2)]]), [S::Created]);
    assert_eq!(
        cluster.messages,
        before + 1,
        "the write is the only message"
    );
    for (ledger, expected) in [(1, S::Created), (2, S::ExistsWithDifferentDebitAccountId)] {
        let (mut events, mut details) = (pieces::Events::default(), Details::default());
        details.attachment = br#"{"name":"order"}"#.to_vec();
        events.transfer(&payment(2, ledger), &details);
        let events = <[Transfer]>::ref_from_bytes(&events.bytes).expect("whole events");
        assert_eq!(pay(&mut cluster, &[events]).last(), Some(&expected));
    }
    set(&mut cluster, UniqueIds::All);
    let refused = [S::ExistsWithDifferentDebitAccountId];
    assert_eq!(pay(&mut cluster, &[&[payment(1, 3)]]), refused);
}

#[test]
fn many_groups_are_asked_a_few_at_a_time_and_each_of_them_counts() {
    let mut cluster = with_accounts(Cluster::new(32));
    assert_eq!(pay(&mut cluster, &[&[payment(8_000, 4)]]), [S::Created]);
    let events = Vec::from_iter((1..=8_000).map(|id| payment(id, 1)));
    let (mut out, mut most) = (cluster.begin(op::CREATE_TRANSFERS, &[&events]), 0);
    let check_bytes = |effect: &Effect| match effect {
        Effect::Ask { head, body, .. } if head.operation == op::CHECK_TRANSFER_IDS => body.len(),
        _ => 0,
    };
    let results: Vec<CreateResult> = loop {
        most = most.max(out.iter().map(check_bytes).sum::<usize>());
        match cluster.step(&mut out) {
            Progress::Running => {}
            Progress::Stuck => panic!("the request never ends"),
            Progress::Replied(_, reply) => break Cluster::results(&reply),
        }
    };
    assert!((1 << 20..3 << 20).contains(&most), "{most} bytes");
    let failed = results.iter().position(|result| !result.is_created());
    assert_eq!((failed, users(&cluster, 8_000)), (Some(7_999), 1));
}

#[test]
fn a_malformed_account_that_repeats_an_id_of_its_request_is_compared_with_the_first() {
    let accounts = [
        (1, 1, 1),
        (1, 0, 1),
        (5, 1, 1),
        (5, 2, 0),
        (7, 2, 0),
        (7, 1, 1),
    ]
    .map(|(id, ledger, code)| Account::new(id, ledger, code));
    let [one, three] = [1, 3].map(|groups| {
        let results: Vec<CreateResult> =
            Cluster::new(groups).call(op::CREATE_ACCOUNTS, &[&accounts]);
        Vec::from_iter(results.iter().map(|result| result.status.get()))
    });
    assert_eq!(one, three);
}

#[test]
fn a_retry_refuses_a_malformed_account_as_before_although_its_request_has_created_the_id() {
    let statuses = |all: Vec<CreateResult>| Vec::from_iter(all.iter().map(|one| one.status.get()));
    // With eight more accounts, the request first runs as one transaction.
    for (first, second, more) in [(1, 1, 0), (1, 2, 0), (0, 2, 0), (1, 1, 8), (1, 2, 8)] {
        let malformed = Account::new(7, first, 0);
        let mut accounts = vec![malformed, Account::new(7, second, 1), malformed, malformed];
        accounts.extend((0..more).map(|at| Account::new(100 + at, second, 1)));
        let [one, three] = [1, 3].map(|groups| {
            let mut cluster = Cluster::new(groups);
            let answer = statuses(cluster.call(op::CREATE_ACCOUNTS, &[&accounts]));
            cluster.restart_coordinator();
            let again = cluster.repeat(op::CREATE_ACCOUNTS, &[&accounts]);
            assert_eq!(
                again.map(statuses),
                Some(answer.clone()),
                "{groups}: {accounts:?}"
            );
            answer
        });
        assert_eq!(one, three, "{accounts:?}");
    }
}

#[test]
fn one_group_gets_only_the_write() {
    let mut cluster = with_accounts(Cluster::new(1));
    let before = cluster.messages;
    let statuses = pay(&mut cluster, &[&[payment(1, 1), payment(2, 2)]]);
    assert_eq!(
        (statuses, cluster.messages),
        (vec![S::Created; 2], before + 1)
    );
}

#[test]
fn an_expiry_between_two_batches_makes_no_transfer_answer_pendings_full() {
    let mut cluster = with_accounts(Cluster::new(1));
    let limited = Account::new(5, 1, 1).with_flags(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS);
    cluster.call::<_, CreateResult>(op::CREATE_ACCOUNTS, &[&[limited]]);
    let debit = |id, amount| payment(id, 1).between(5, 10).with_amount(amount);
    let funding = payment(1, 1).between(10, 5).with_amount(1_000);
    let statuses = pay(&mut cluster, &[&[funding, debit(2, 400).pending(1)]]);
    assert_eq!(statuses, [S::Created; 2]);
    let mut context = Context::default();
    (context.fingerprint, context.flags) = (1.into(), Context::AT_HOME.into());
    let head = Reserve {
        number: (1_u128 << 64).into(),
        events: 1.into(),
        ..Reserve::default()
    };
    let reserve = [
        head.with_context(context).as_bytes(),
        debit(3, 600).as_bytes(),
    ]
    .concat();
    cluster.apply(0, op::RESERVE, &reserve);
    assert!(cluster.groups[0].hooks().waiting.is_unfinished());
    // The debit of 900 fails while the hold is open. Once the hold has expired, its result depends on the open
    // cross-group transaction.
    cluster.wall += 2_000_000_000;
    let statuses = pay(&mut cluster, &[&[payment(4, 1)], &[debit(5, 900)]]);
    assert_eq!(statuses, [S::Created, S::ExceedsCredits]);
}

#[test]
fn a_chain_ends_if_it_repeats_the_id_of_a_post_that_is_redirected_to_its_hold() {
    // The first event fails without using its id, so the post is sent to the wrong group first.
    let post = Transfer::new(2, 0, 0).posting(1).with_flags(F::LINKED);
    let events = [
        payment(1, 3).between(0, 0),
        payment(1, 4).pending(0),
        post,
        payment(2, 4),
    ];
    let [one, four] =
        [1, 4].map(|groups| pay(&mut with_accounts(Cluster::new(groups)), &[&events]));
    assert_eq!(
        one[2..],
        [S::LinkedEventFailed, S::ExistsWithDifferentFlags]
    );
    assert_eq!(one, four);
}

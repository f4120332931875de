//! Tests the stream against real ledgers, with readers that are interrupted at random.

use std::collections::BTreeSet;

use bytes::Bytes;
use foundation::split_mix::SplitMix64;
use ledger::instruction::operation::{CREATE_ACCOUNTS, CREATE_TRANSFERS};
use ledger::ledger::Ledger;
use ledger::limits::Limits;
use ledger::transfer::Transfer;
use machine::ids::Index;
use machine::levels::LEVEL_MAX;
use machine::state_machine::{Command, StateMachine};

use transaction::sequence::{Chain, IntentCoordinator, Member};

use super::*;
use node::client::ClientError;

const GROUPS: u64 = 3;

/// The ledgers of a cluster, and all ids that were given to them.
struct Bank {
    ledgers: Vec<Ledger>,
    accounts: Vec<Vec<u128>>,
    last_id: u128,
}

impl Source for Bank {
    fn query(&mut self, group: GroupId, operation: u8, body: &[u8]) -> Result<Bytes, ClientError> {
        let mut reply = Vec::new();
        self.ledgers[group.0 as usize].query(operation, body, &mut reply);
        Ok(reply.into())
    }
}

impl Bank {
    fn new() -> Self {
        let ledger = |_| Ledger::new(Limits::default()).expect("the limits are valid");
        Self {
            ledgers: (0..GROUPS).map(ledger).collect(),
            accounts: vec![Vec::new(); GROUPS as usize],
            last_id: 0,
        }
    }

    /// Creates an account, or else a transfer between the group's first and last account. Without
    /// two accounts, the transfer fails and spends its id.
    fn add(&mut self, group: usize, is_account: bool) {
        self.last_id += 1;
        let (id, accounts) = (self.last_id, &mut self.accounts[group]);
        let (debit, credit) = match accounts[..] {
            [first, .., last] => (first, last),
            _ => (1 << 70, 1 << 71),
        };
        let (account, transfer) = (
            Account::new(id, 1, 1),
            Transfer::new(id, 1, 1).between(debit, credit),
        );
        accounts.extend(is_account.then_some(id));
        let command = Command {
            index: Index(id as u64),
            time: 1_000 * id as u64,
            operation: if is_account {
                CREATE_ACCOUNTS
            } else {
                CREATE_TRANSFERS
            },
            payload: if is_account {
                account.as_bytes()
            } else {
                transfer.as_bytes()
            },
        };
        self.ledgers[group].apply(command, &mut Vec::new());
    }

    fn read_all(&mut self, after: &Position) -> Result<Position, ChangesError> {
        let mut stream = Stream::new(GROUPS, after.clone(), 1)?;
        while stream.read(self)?.is_some() {}
        Ok(stream.position)
    }
}

fn id_of(event: &Event) -> u128 {
    let of_change = event.change().map(|change| change.transfer_id);
    (event.account().map(|account| account.id).or(of_change)).map_or(0, Into::into)
}

#[test]
fn an_interrupted_reader_gets_every_event_once_and_each_account_before_its_transfers() {
    for seed in 0..40 {
        let (mut random, mut bank, mut seen) =
            (SplitMix64::new(seed), Bank::new(), BTreeSet::new());
        let mut stream = Stream::new(GROUPS, Position::default(), 1).expect("it is the start");
        for round in (0..30).rev() {
            let (group, is_account) = (random.below(GROUPS) as usize, random.below(2) == 0);
            (0..random.below(70)).for_each(|_| bank.add(group, is_account));
            if random.below(2) == 0 || round == 0 {
                let stored = stream
                    .position()
                    .to_string()
                    .parse()
                    .expect("it was printed");
                stream = Stream::new(GROUPS, stored, 1).expect("it has these groups");
            }
            for _ in 0..if round == 0 {
                u64::MAX
            } else {
                random.below(50)
            } {
                let Some((_, event)) = stream.read(&mut bank).expect("nothing is lost") else {
                    break;
                };
                assert!(seen.insert(id_of(&event)), "seed {seed}: {event:?}");
                let named = event.change().map_or(0, |one| one.credit_account.id.get());
                assert!(
                    named == 0 || seen.contains(&named),
                    "seed {seed}: {event:?}"
                );
            }
        }
        assert_eq!(seen, (1..=bank.last_id).collect(), "seed {seed}");
    }
}

#[test]
fn a_busy_group_does_not_starve_an_idle_one() {
    let mut bank = Bank::new();
    let mut stream = Stream::new(GROUPS, Position::default(), 1).expect("it is the start");
    (0..100).for_each(|_| bank.add(0, true));
    stream.read(&mut bank).expect("it can be read");
    bank.add(1, true);
    let has_come = (0..200).any(|_| {
        bank.add(0, true);
        let next = stream.read(&mut bank).expect("it can be read");
        next.is_some_and(|(group, _)| group == GroupId(1))
    });
    assert!(has_come);
}

#[test]
fn a_position_after_a_lost_account_or_a_lost_transfer_is_refused() {
    let backup = || {
        let mut bank = Bank::new();
        (0..3).for_each(|at| bank.add(1, at < 2));
        bank
    };
    let kept = backup()
        .read_all(&Position::default())
        .expect("it can be read");
    for is_account in [true, false] {
        let (mut lost, mut restored) = (backup(), backup());
        lost.add(1, is_account);
        let ahead = lost.read_all(&kept).expect("it can be read");
        // The second attempt finds another event at the same position.
        for _ in 0..2 {
            let refused = restored.read_all(&ahead);
            assert!(matches!(
                refused,
                Err(ChangesError::UnknownPosition(GroupId(1)))
            ));
            restored.last_id += 1;
            restored.add(1, is_account);
        }
        assert!(restored.read_all(&kept).is_ok());
    }
    assert!(Stream::new(1, kept, 1).is_err());
}

/// Returns a bank whose group 0 has only notes, written from this time on. Notes are rows that do not appear as
/// changes.
fn with_notes(time: u64) -> Bank {
    let mut bank = Bank::new();
    bank.ledgers[0].raise(machine::levels::LEVEL_MAX);
    for key in 1..=200 {
        let mut events = ledger::pieces::Events::default();
        events.note(key.into(), &Transfer::new(key.into(), 1, 1), &[7; 300]);
        let command = Command {
            index: Index(key),
            time: time + 1_000 * key,
            operation: ledger::instruction::operation::PUT_ATTACHMENTS,
            payload: &events.bytes,
        };
        bank.ledgers[0].apply(command, &mut Vec::new());
    }
    bank
}

#[test]
fn a_position_moves_past_rows_that_are_no_changes_and_still_detects_a_restore() {
    let mut bank = with_notes(0);
    let position = bank.read_all(&Position::default()).expect("it can be read");
    let cursor = position.0[&0].change.expect("it rests at a bookmark");
    assert!(cursor.next() > 790, "{cursor}");
    assert_eq!(bank.read_all(&position).ok().as_ref(), Some(&position));

    bank.last_id = 1_000;
    bank.add(0, false);
    let mut stream = Stream::new(GROUPS, position.clone(), 1).expect("it names group 0");
    let next = stream.read(&mut bank).expect("it can be read");
    assert_eq!(next.map(|(_, event)| id_of(&event)), Some(1_001));

    let refused = with_notes(1).read_all(&position);
    assert!(matches!(
        refused,
        Err(ChangesError::UnknownPosition(GroupId(0)))
    ));
}

#[test]
fn the_position_between_chains_is_in_no_chain_of_any_group() {
    let mut bank = Bank::new();
    for group in 0..2 {
        (0..2).for_each(|_| bank.add(group, true));
        // Both groups book 10 chains of three at the same time.
        let transfer = |at: u128| {
            let (ids, id) = (&bank.accounts[group], 100 * (1 + group as u128) + at);
            let flags = TransferFlags(TransferFlags::LINKED.0 * u16::from(at % 3 < 2));
            Transfer::new(id, 1, 1)
                .between(ids[0], ids[1])
                .with_flags(flags)
        };
        let transfers = Vec::from_iter((0..30).map(transfer));
        let command = Command {
            index: Index(9),
            time: 1_000_000,
            operation: CREATE_TRANSFERS,
            payload: transfers.as_bytes(),
        };
        bank.ledgers[group].apply(command, &mut Vec::new());
    }
    let (mut stream, mut ends) = (
        Stream::new(GROUPS, Position::default(), 1).expect("the start"),
        0,
    );
    while stream.read(&mut bank).expect("it can be read").is_some() {
        let position = stream.position_between_chains();
        let mut changes = position.0.values().filter_map(|seen| seen.change);
        assert!(
            changes.all(|cursor| cursor.next().is_multiple_of(3)),
            "{position}"
        );
        assert_eq!(stream.is_between_chains(), position == *stream.position());
        ends += usize::from(stream.is_between_chains());
    }
    assert_eq!(ends, 4 + 20);
}

#[test]
fn a_stream_of_one_account_has_all_its_events_and_skips_most_others() {
    let (mut bank, mut position) = (Bank::new(), Position::default());
    let (mut own, mut others) = (Vec::new(), 0);
    // Each transfer credits its group's newest account, so account 3 has the transfers 4 and 5.
    for id in 1..=900 {
        bank.add(if id < 300 { 1 } else { id % 3 }, id <= 3 || id % 6 < 2);
        if id == 4 || id % 300 == 0 {
            let stream = Stream::new(GROUPS, position, 1).expect("it has these groups");
            let mut stream = stream.of_account(3);
            while let Some((_, event)) = stream.read(&mut bank).expect("nothing is lost") {
                let credited = event.change().map(|change| change.credit_account.id);
                match event.account().map(|account| account.id).or(credited) {
                    Some(named) if named == 3 => own.push(id_of(&event)),
                    _ => others += 1,
                }
            }
            position = stream.position;
        }
    }
    assert_eq!(own, [3, 4, 5]);
    assert!(others < 10, "{others}");
    bank.read_all(&position).expect("the position is valid");
}

/// Books currency exchanges between all groups, four at a time, and returns their number. `has_accounts` selects the
/// exchanges that create two linked accounts instead of transfers.
fn exchange_concurrently(
    bank: &mut Bank,
    random: &mut SplitMix64,
    has_accounts: impl Fn(u128) -> bool,
) -> u128 {
    let (mut running, mut count) = (Vec::new(), 0);
    while count < 60 || !running.is_empty() {
        if count < 60 && running.len() < 4 {
            count += 1;
            let first = random.below(GROUPS);
            let groups = [first, (first + 1 + random.below(GROUPS - 1)) % GROUPS];
            let leg = |(at, group): (u128, u64)| {
                let ids = &bank.accounts[group as usize];
                let id = 1_000 + 2 * count + at;
                let leg: Transfer = match has_accounts(count) {
                    true => zerocopy::transmute!(Account::new(id, 1, 1)),
                    false => Transfer::new(id, 1, 1).between(ids[0], ids[1]),
                };
                let flags = TransferFlags(TransferFlags::LINKED.0 * u16::from(at == 0));
                (group, leg.with_flags(flags))
            };
            let chain = Chain {
                number: count << 64,
                events: (0..).zip(groups).map(leg).collect(),
                across: None,
            };
            let mut member = Member::from(chain);
            member.has_accounts = has_accounts(count);
            running.push(IntentCoordinator::new(vec![member], 0, &[]));
        }
        let at = random.below(running.len() as u64) as usize;
        let mut answers = Vec::new();
        for ask in running[at].asks() {
            bank.last_id += 1;
            let command = Command {
                index: Index(bank.last_id as u64),
                time: 1_000 * bank.last_id as u64,
                operation: ask.operation,
                payload: &ask.body,
            };
            let mut answer = Vec::new();
            bank.ledgers[ask.group as usize].apply(command, &mut answer);
            answers.push(answer);
        }
        match answers.is_empty() {
            true => drop(running.swap_remove(at)),
            false => running[at].answered(&answers).expect("answers"),
        }
    }
    count
}

#[test]
fn a_stream_is_between_chains_exactly_when_it_has_both_legs_of_every_begun_exchange() {
    for seed in 0..30 {
        let (mut random, mut bank) = (SplitMix64::new(seed), Bank::new());
        for group in 0..GROUPS as usize {
            bank.ledgers[group].raise(LEVEL_MAX);
            (0..2).for_each(|_| bank.add(group, true));
        }
        // Depending on the seed, the exchanges create only transfers, only accounts, or both.
        let has_accounts = |number: u128| [false, true, number % 3 == 1][seed as usize % 3];
        let exchanges = exchange_concurrently(&mut bank, &mut random, has_accounts);
        let mut stream = Stream::new(GROUPS, Position::default(), 1).expect("the start");
        let (mut halves, mut legs, mut ends) = (BTreeSet::new(), 0, 0);
        while let Some((_, event)) = stream.read(&mut bank).expect("it can be read") {
            if id_of(&event) > 1_000 {
                let exchange = id_of(&event) / 2;
                if !halves.remove(&exchange) {
                    halves.insert(exchange);
                }
                (legs, ends) = (legs + 1, ends + u128::from(event.ends_chains()));
            }
            assert_eq!(event.ends_chains(), halves.is_empty(), "seed {seed}");
            if event.ends_chains() && random.below(5) == 0 {
                stream = Stream::new(GROUPS, stream.position, 1).expect("it has these groups");
            }
        }
        assert!(legs == 2 * exchanges && ends > exchanges / 3, "seed {seed}");
    }
}

/// A bank whose group 0 gets a transfer and then an account just before its accounts are first read.
struct Racing(Bank, bool);

impl Source for Racing {
    fn query(&mut self, group: GroupId, operation: u8, body: &[u8]) -> Result<Bytes, ClientError> {
        if (group.0, operation) == (0, QUERY_ACCOUNTS) && std::mem::take(&mut self.1) {
            self.0.add(0, false);
            self.0.add(0, true);
        }
        self.0.query(group, operation, body)
    }
}

#[test]
fn an_account_does_not_overtake_a_change_that_is_made_while_its_page_is_read() {
    let mut bank = Racing(Bank::new(), true);
    (0..2).for_each(|_| bank.0.add(0, true));
    let mut stream = Stream::new(GROUPS, Position::default(), 1).expect("the start");
    let events = std::iter::from_fn(|| stream.read(&mut bank).expect("it can be read"));
    let ids = Vec::from_iter(events.map(|(_, event)| id_of(&event)));
    assert_eq!(ids, [1, 2, 3, 4]);
}

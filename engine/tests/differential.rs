//! Sends the same random requests to a cluster with one group and to a cluster with several, and compares the results.
//!
//! The requests repeat ids in other ledgers, and name the accounts and the pending transfers of other ledgers. Only
//! the timestamps may differ, and with them the order of rows in different ledgers. `QUORATE_EVENTS` sets the number of
//! transfers, and `QUORATE_SEED` the first seed.

mod cluster;
mod credit_limits;
mod details;
#[path = "../transaction/tests/sequences/events.rs"]
mod events;
mod ids;
#[expect(dead_code, reason = "the tests of the ledger use the rest")]
#[path = "../ledger/tests/reference.rs"]
mod reference;
mod retries;
mod splitter;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::mem::offset_of;

use engine::{Account, AccountFlags, CreateResult, CreateTransferStatus as S};
use engine::{StateMachine, Transfer, TransferFlags as F};
use ledger::account::AccountBalance;
use ledger::filter::{AccountFilter, QueryFilter};
use ledger::instruction::operation as op;
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes};

use self::cluster::Cluster;
use self::events::{Events, LEDGERS, ledger_of};

const EVENTS: usize = 10_000;
const REQUESTS_PER_SEED: usize = 30;
/// The offset of the timestamp in an account and in a transfer.
const TIME_AT: usize = offset_of!(Transfer, timestamp);

/// Two clusters that get the same requests.
struct Pair {
    seed: u64,
    random: Events,
    one: Cluster,
    several: Cluster,
    /// The ids of all accounts and transfers that were sent.
    accounts: Vec<u128>,
    transfers: Vec<u128>,
    /// Maps each id that a failed transfer has used up to that transfer's ledger.
    spent: BTreeMap<u128, u32>,
    /// The number of transfers with each status.
    statuses: BTreeMap<u32, usize>,
}

impl Pair {
    fn same<T: PartialEq + Debug>(&self, what: &str, one: &[T], several: &[T]) {
        for at in 0..one.len().max(several.len()) {
            assert_eq!(
                one.get(at),
                several.get(at),
                "seed {}: {what} {at}",
                self.seed
            );
        }
    }

    /// Asserts that the statuses are equal, and prints the first event whose status differs.
    fn same_results<T: Debug>(&self, what: &str, events: &[T], one: &[u32], several: &[u32]) {
        if one != several {
            let text = |statuses: &[u32]| {
                Vec::from_iter(events.iter().zip(statuses).map(|one| format!("{one:?}")))
            };
            self.same(what, &text(one), &text(several));
            self.same(what, one, several);
        }
    }

    /// Sends events in one or two batches, sometimes retries the request, and returns its statuses.
    fn create<T: IntoBytes + Immutable + Debug>(&mut self, operation: u8, all: &[T]) -> Vec<u32> {
        let cut = self.random.below(4 * all.len() as u64 + 1) as usize;
        let batches = match all.split_at_checked(cut) {
            Some((first, second)) => vec![first, second],
            None => vec![all],
        };
        let seed = self.seed;
        let statuses = |reply: Option<Vec<CreateResult>>| {
            let results = reply.unwrap_or_else(|| panic!("seed {seed}: no reply to {all:?}"));
            Vec::from_iter(results.iter().map(|one| one.status.get()))
        };
        let one = statuses(self.one.try_call(operation, &batches));
        let several = statuses(self.several.try_call(operation, &batches));
        self.same_results("result", all, &one, &several);
        if self.random.below(4) == 0 {
            let again = self.several.repeat(operation, &batches);
            self.same_results("result of a retry", all, &one, &statuses(again));
        }
        one
    }

    /// Sends chains of accounts, some of which are invalid, or exist in the same ledger or in another.
    fn create_accounts(&mut self) {
        let mut accounts = Vec::new();
        for _ in 0..=self.random.below(30) {
            let id = u128::from(1_000 + self.random.below(400));
            let id = match self.random.below(8) {
                0 => self.accounts[self.accounts.len() - 1 - self.random.below(6) as usize],
                _ => id,
            };
            let ledger = ledger_of(id + u128::from(self.random.below(3) == 0));
            let mut account = Account::new(id, ledger, 1);
            account.user_data_32.set((self.random.below(8) == 0).into());
            account.flags.set(match self.random.below(20) {
                0 => 1 << self.random.below(8),
                1..=9 => AccountFlags::LINKED.0,
                _ => 0,
            });
            accounts.push(account);
            self.accounts.push(id);
        }
        self.create(op::CREATE_ACCOUNTS, &accounts);
    }

    /// Returns a request in which half of the posts and voids omit their ledger, and some events name a wrong ledger.
    fn request(&mut self) -> Vec<Transfer> {
        let mut events = self.random.request();
        let rarity = [8_u64, 30, 300][self.random.below(3) as usize];
        let recent = self.transfers.iter().rev().take(40).copied();
        let ids = Vec::from_iter(recent.chain(events.iter().map(|one| one.id.get())));
        for at in 0..events.len() {
            let near = events[at.saturating_sub(1 + self.random.below(3) as usize)].id;
            let any = ids[self.random.below(ids.len() as u64) as usize].into();
            let other = [near, any][self.random.below(2) as usize];
            let (event, shift) = (&mut events[at], 1 + self.random.below(LEDGERS - 1));
            let resolves = event.flags().has(F::RESOLVING);
            if resolves && self.random.below(2) == 0 {
                event.ledger.set(0);
            }
            match self.random.below(rarity * if resolves { 2 } else { 5 }) {
                0 | 1 => event.id = other,
                2 => event.ledger.set(ledger_of(
                    (u64::from(event.ledger.get()) + shift - 1).into(),
                )),
                3 | 4 if resolves => event.pending_id = other,
                3 => event.debit_account_id += u128::from(shift),
                4 => event.credit_account_id += u128::from(shift),
                _ => {}
            }
        }
        events
    }

    /// Sends a read to both clusters, and returns the rows with their timestamps set to 0.
    fn read<T, R>(&mut self, operation: u8, requested: &[T], time_at: usize) -> [Vec<R>; 2]
    where
        T: IntoBytes + Immutable,
        R: FromBytes + IntoBytes,
    {
        [&mut self.one, &mut self.several].map(|cluster| {
            let mut rows: Vec<R> = cluster.call(operation, &[requested]);
            (rows.iter_mut()).for_each(|row| row.as_mut_bytes()[time_at..time_at + 8].fill(0));
            rows
        })
    }

    fn compare_lookups(&mut self, accounts: &[u128], transfers: &[u128]) {
        let [one, several] = self.read::<_, Account>(op::LOOKUP_ACCOUNTS, accounts, TIME_AT);
        self.same("account", &one, &several);
        let [one, several] = self.read::<_, Transfer>(op::LOOKUP_TRANSFERS, transfers, TIME_AT);
        self.same("transfer", &one, &several);
    }

    fn compare_queries(&mut self) {
        for ledger in 0..=LEDGERS as u32 {
            let mut filter = QueryFilter::new_zeroed();
            (filter.ledger, filter.limit) = (ledger.into(), 8_000.into());
            filter.flags.set(self.random.below(2) as u32);
            let mut rows = self.read::<_, Account>(op::QUERY_ACCOUNTS, &[filter], TIME_AT);
            (rows.iter_mut()).for_each(|rows| rows.sort_by_key(|one| one.ledger.get()));
            self.same("queried account", &rows[0], &rows[1]);
            filter.user_data_32.set(self.random.below(3) as u32);
            let mut rows = self.read::<_, Transfer>(op::QUERY_TRANSFERS, &[filter], TIME_AT);
            (rows.iter_mut()).for_each(|rows| rows.sort_by_key(|one| one.ledger.get()));
            self.same("queried transfer", &rows[0], &rows[1]);
        }
        for id in LEDGERS..3 * LEDGERS {
            let mut filter = AccountFilter::new_zeroed();
            (filter.account_id, filter.limit) = (u128::from(id).into(), 8_000.into());
            filter.flags.set(1 + self.random.below(3) as u32);
            let [one, several] =
                self.read::<_, Transfer>(op::GET_ACCOUNT_TRANSFERS, &[filter], TIME_AT);
            self.same("transfer of an account", &one, &several);
            let time_at = offset_of!(AccountBalance, timestamp);
            let [one, several] =
                self.read::<_, AccountBalance>(op::GET_ACCOUNT_BALANCES, &[filter], time_at);
            self.same("balance", &one, &several);
        }
        let mut rows = [self.one.changes(), self.several.changes()];
        for rows in &mut rows {
            // The row of a used-up id has no timestamp and no ledger, so sort it by the ledger of the failed transfer,
            // if known.
            rows.sort_by_key(|one| {
                let id = one.transfer_id.get();
                match self.spent.get(&id).copied().unwrap_or(one.ledger.get()) {
                    0 => (0, id),
                    ledger => (ledger, 0),
                }
            });
        }
        self.same("change", &rows[0], &rows[1]);
    }

    /// Advances the clock beyond some timeouts, and sends an invalid transfer to every ledger, because
    /// an idle group would not process its expiries.
    fn let_time_pass(&mut self) {
        for cluster in [&mut self.one, &mut self.several] {
            cluster.wall += 1_400_000_000_000;
            let invalid = Vec::from_iter((1..=LEDGERS as u32).map(|at| Transfer::new(0, at, 1)));
            cluster.call::<_, CreateResult>(op::CREATE_TRANSFERS, &[&invalid]);
        }
    }

    fn run(seed: u64, several: Cluster, statuses: BTreeMap<u32, usize>) -> Self {
        let random = Events::new(seed);
        let accounts = random.accounts();
        let mut pair = Self {
            seed,
            random,
            one: Cluster::new(1),
            several,
            accounts: accounts.iter().map(|one| one.id.get()).collect(),
            transfers: Vec::new(),
            spent: BTreeMap::new(),
            statuses,
        };
        pair.create(op::CREATE_ACCOUNTS, &accounts);
        let mut events = Vec::new();
        for _ in 0..REQUESTS_PER_SEED {
            if events.is_empty() || pair.random.below(8) > 0 {
                events = pair.request();
            }
            for (event, status) in events
                .iter()
                .zip(pair.create(op::CREATE_TRANSFERS, &events))
            {
                if S::from_number(status).is_some_and(S::spends_id) {
                    pair.spent.insert(event.id.get(), event.ledger.get());
                }
                *pair.statuses.entry(status).or_default() += 1;
            }
            let ids = Vec::from_iter(events.iter().map(|one| one.id.get()));
            let debited = Vec::from_iter(events.iter().map(|one| one.debit_account_id.get()));
            pair.compare_lookups(&debited, &ids);
            pair.transfers.extend(ids);
            match pair.random.below(10) {
                0 => pair.let_time_pass(),
                1 | 2 => pair.create_accounts(),
                _ => {}
            }
        }
        let is_open = pair
            .several
            .groups
            .iter()
            .any(|group| group.hooks().waiting.is_unfinished());
        assert!(!is_open, "seed {seed}: a transaction stays open");
        pair.compare_lookups(&pair.accounts.clone(), &pair.transfers.clone());
        pair.compare_queries();
        pair
    }
}

#[test]
fn four_groups_answer_as_one_does() {
    compare_with_one_group(|_| Cluster::new(4));
}

#[test]
fn a_group_that_is_split_at_random_moments_answers_as_one_does() {
    let mean_groups = compare_with_one_group(|seed| {
        let mut cluster = Cluster::new(1);
        cluster.splitter = Some(splitter::Splitter::new(seed, 1));
        cluster
    });
    assert!(mean_groups >= 3);
}

#[test]
fn a_retry_repeats_the_answer_that_a_pending_transfer_was_not_found() {
    for seed in [1_000_134, 2_000_443] {
        Pair::run(seed, Cluster::new(4), BTreeMap::new());
    }
}

fn events_wanted() -> usize {
    let [factor, requested] = ["QUORATE_SEEDS_FACTOR", "QUORATE_EVENTS"].map(std::env::var);
    let factor = factor.map_or(1, |n| n.parse().expect("QUORATE_SEEDS_FACTOR is a number"));
    let requested = requested.map_or(0, |n| n.parse().expect("QUORATE_EVENTS is a number"));
    requested.max(factor * EVENTS)
}

/// Runs the comparison for several seeds on the clusters that `make` returns. Returns the mean of their final numbers
/// of groups.
fn compare_with_one_group(make: fn(u64) -> Cluster) -> u64 {
    let events = events_wanted();
    let first = std::env::var("QUORATE_SEED");
    let first: u64 = first.map_or(0, |n| n.parse().expect("QUORATE_SEED is a number"));
    let (mut seed, mut groups, mut statuses) = (first, 0, BTreeMap::new());
    while statuses.values().sum::<usize>() < events {
        let pair = Pair::run(seed, make(seed), statuses);
        (seed, groups, statuses) = (
            seed + 1,
            groups + pair.several.groups.len() as u64,
            pair.statuses,
        );
    }
    assert!(statuses[&u32::MAX] > events / 4, "{statuses:?}");
    assert!(statuses.len() >= 20, "{statuses:?}");
    for status in [
        S::IdAlreadyFailed,
        S::ExistsWithDifferentDebitAccountId,
        S::AccountsMustHaveTheSameLedger,
        S::TransferMustHaveTheSameLedgerAsAccounts,
        S::PendingTransferNotFound,
    ] {
        assert!(statuses.contains_key(&status.number()), "{status:?}");
    }
    groups / (seed - first)
}

#[test]
fn accounts_do_not_wait_at_a_full_table_of_transfers() {
    let mut cluster = Cluster::with_transfers_max(4, 8).of_client();
    let mut create = |accounts: &[Account]| -> Vec<bool> {
        let results: Vec<CreateResult> = cluster.call(op::CREATE_ACCOUNTS, &[accounts]);
        results.iter().map(CreateResult::is_created).collect()
    };
    for id in 1..=20 {
        assert_eq!(create(&[Account::new(id, 1, 1)]), [true]);
    }
    let linked = Account::new(21, 1, 1).with_flags(AccountFlags::LINKED);
    assert_eq!(create(&[linked, Account::new(22, 2, 1)]), [true, true]);
    let mixed = [(23, 1), (22, 1), (1, 1), (24, 2)].map(|(id, at)| Account::new(id, at, 1));
    assert_eq!(create(&mixed), [true, false, false, true]);
    let payment = [Transfer::new(1, 1, 1).between(1, 2)];
    let results: Vec<CreateResult> = cluster.call(op::CREATE_TRANSFERS, &[&payment]);
    let full = engine::CreateTransferStatus::TransfersFull;
    assert_eq!(results[0].transfer_status(), Some(full));
}

#[test]
fn a_retry_is_split_like_the_first_attempt_if_a_post_repeats_an_id_of_another_ledger() {
    let mut cluster = Cluster::new(4);
    let accounts = [(1, 1), (2, 1), (3, 2), (4, 2)].map(|(id, at)| Account::new(id, at, 1));
    cluster.call::<_, CreateResult>(op::CREATE_ACCOUNTS, &[&accounts]);
    let events = [
        Transfer::new(1, 2, 1).between(3, 4).pending(0),
        Transfer::new(2, 1, 1).between(1, 2),
        Transfer::new(2, 0, 1).posting(1),
    ];
    let results: Vec<CreateResult> = cluster.call(op::CREATE_TRANSFERS, &[&events]);
    let differs = engine::CreateTransferStatus::ExistsWithDifferentFlags;
    assert_eq!(results[2].transfer_status(), Some(differs));
    let again = cluster.repeat(op::CREATE_TRANSFERS, &[&events]);
    assert_eq!(again, Some(results));
}

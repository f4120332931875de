//! Tests that a cut (a snapshot of all groups) contains each chain completely or not at all, even if chains are posted
//! during the search for the cut.

use ledger::account::{Account, AccountFlags};
use ledger::cut::{self, GroupCut};
use ledger::instruction::operation::{GET_CUT, LOOKUP_ACCOUNTS, RESERVE};
use ledger::status::CreateTransferStatus;
use ledger::transaction::{Context, Reserve};
use ledger::transfer::{Transfer, TransferFlags};
use machine::hooks::Waiting;
use transaction::address;
use transaction::cut::CutSearch;
use zerocopy::{FromBytes, IntoBytes};

use super::cluster::{Cluster, Coordinator, chains};
use super::events::Events;
use super::{bank, pay};
use crate::bank::seeds;
use crate::carriers;

const GROUPS: u64 = 3;

/// A cluster in which several requests are under way.
struct Busy {
    cluster: Cluster,
    random: Events,
    running: Vec<(Vec<Transfer>, Coordinator)>,
    /// The chains that the finished requests have created.
    created: Vec<Vec<Transfer>>,
    requests: u64,
}

impl Busy {
    fn new(seed: u64) -> Self {
        let random = Events::new(seed);
        let mut cluster = Cluster::new(GROUPS, &random.accounts());
        cluster.skew_ns = seed % 4 * 150_000;
        Self {
            cluster,
            random,
            running: Vec::new(),
            created: Vec::new(),
            requests: 0,
        }
    }

    fn begin_request(&mut self) {
        let mut events = Vec::from_iter(chains(&self.random.request()).take(4)).concat();
        for event in &mut events {
            event.flags &= !TransferFlags::IMPORTED.0;
        }
        self.requests += 1;
        let coordinator = self.cluster.coordinator(self.requests, &events);
        self.running.push((events, coordinator));
    }

    /// Delivers one message of a random request.
    fn step(&mut self) {
        let at = self.random.below(self.running.len() as u64) as usize;
        if self.running[at].1.step(&mut self.cluster) {
            return;
        }
        let (events, mut coordinator) = self.running.swap_remove(at);
        let mut results = &coordinator.finish(&mut self.cluster)[..];
        for chain in chains(&events) {
            let own = results.split_off(..chain.len()).expect("its results");
            if own[0].transfer_status() == Some(CreateTransferStatus::Created) {
                self.created.push(chain.to_vec());
            }
        }
    }

    /// Delivers a few messages of the writers, and then reads from a group.
    fn read(&mut self, group: u64, operation: u8, body: &[u8]) -> Vec<u8> {
        for _ in 0..self.random.below(4) {
            while self.running.len() < 3 {
                self.begin_request();
            }
            self.step();
        }
        self.cluster.send(group, operation, body)
    }

    fn find_cut(&mut self, mut search: CutSearch) -> Vec<GroupCut> {
        for _ in 0..1_000 {
            let asks = search.asks(GROUPS).into_iter();
            let answers =
                Vec::from_iter(asks.map(|it| self.read(it.group, it.operation, &it.body)));
            if let Some(cut) = search.answered(&answers).expect("answers") {
                return cut;
            }
        }
        panic!("the search never ends");
    }

    fn accounts_at(&mut self, cut: &[GroupCut]) -> Vec<Account> {
        let accounts = self.random.accounts();
        let read = |account: Account| {
            let group = self.cluster.group_of(account.ledger.get());
            let body = cut[group as usize].accounts(&[account.id.get()]);
            Account::read_from_bytes(&self.read(group, GET_CUT, &body)).expect("one account")
        };
        accounts.into_iter().map(read).collect()
    }

    fn stored(&self, ledger: u32, id: u128) -> Transfer {
        let group = &self.cluster.groups[self.cluster.group_of(ledger) as usize];
        group.transfer(id).expect("it was created")
    }

    /// Returns the stored transfers of a chain that belong to the cut.
    fn within(&self, cut: &[GroupCut], chain: &[Transfer]) -> Vec<Transfer> {
        let stored = chain
            .iter()
            .map(|one| self.stored(one.ledger.get(), one.id.get()));
        let group_of = |one: &Transfer| self.cluster.group_of(one.ledger.get()) as usize;
        stored
            .filter(|one| cut[group_of(one)].has(one.timestamp.get()))
            .collect()
    }

    /// Returns the pending sum, the posted sum and the open closing transfers of one side of an account.
    fn sums(&self, own: &[&Transfer], closing: TransferFlags) -> [u128; 3] {
        let [mut pending, mut posted, mut closings] = [0_u128; 3];
        for one in own {
            let flags = one.flags();
            if flags.has(TransferFlags::PENDING) {
                pending = pending.wrapping_add(one.amount.get());
                closings = closings.wrapping_add(flags.has(closing).into());
            } else if !flags.has(TransferFlags::VOID_PENDING_TRANSFER) {
                posted += one.amount.get();
            }
            if one.pending_id != 0 {
                let hold = self.stored(one.ledger.get(), one.pending_id.get());
                pending = pending.wrapping_sub(hold.amount.get());
                closings = closings.wrapping_sub(hold.flags().has(closing).into());
            }
        }
        [pending, posted, closings]
    }

    /// Checks that an account shows exactly the effects of these transfers, and is within its balance limit.
    fn check(&self, account: &Account, transfers: &[Transfer]) {
        let debits = transfers
            .iter()
            .filter(|it| it.debit_account_id == account.id);
        let credits = transfers
            .iter()
            .filter(|it| it.credit_account_id == account.id);
        let debits = self.sums(&Vec::from_iter(debits), TransferFlags::CLOSING_DEBIT);
        let credits = self.sums(&Vec::from_iter(credits), TransferFlags::CLOSING_CREDIT);
        let shown = [
            account.debits_pending,
            account.debits_posted,
            account.credits_pending,
            account.credits_posted,
        ];
        let expected = [debits[0], debits[1], credits[0], credits[1]];
        assert_eq!(shown.map(|sum| sum.get()), expected);
        let has = |flag| account.flags().has(flag);
        assert_eq!(has(AccountFlags::CLOSED), debits[2] + credits[2] > 0);
        let is_limited = has(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS);
        assert!(!is_limited || debits[0] + debits[1] <= credits[1]);
    }
}

#[test]
fn a_cut_has_whole_chains_with_their_causes_and_all_that_was_acknowledged() {
    let mut late_parts = 0;
    for seed in seeds(40).filter(|seed| Events::new(*seed).accounts().len() < 30) {
        let mut busy = Busy::new(seed);
        let cuts = [false, true].repeat(4).into_iter().map(|closes| {
            let search = match closes {
                true => CutSearch::closing(Vec::from_iter(0..GROUPS)),
                false => CutSearch::default(),
            };
            let (acknowledged, cut) = (busy.created.len(), busy.find_cut(search));
            (acknowledged, busy.accounts_at(&cut), cut)
        });
        let cuts = Vec::from_iter(cuts);
        while !busy.running.is_empty() {
            busy.step();
        }
        for (acknowledged, accounts, cut) in cuts {
            let mut transfers = Vec::new();
            for (at, chain) in busy.created.iter().enumerate() {
                let within = busy.within(&cut, chain);
                let is_left_out = within.is_empty() && at >= acknowledged;
                assert!(within.len() == chain.len() || is_left_out, "seed {seed}");
                transfers.extend(within);
            }
            accounts.iter().for_each(|one| busy.check(one, &transfers));
            late_parts += cut.iter().map(|group| group.late.len()).sum::<usize>();
        }
    }
    assert!(late_parts > 5, "{late_parts}");
}

#[test]
fn a_time_within_a_chain_of_one_group_moves_to_the_end_of_that_chain() {
    let accounts = [1, 2].map(|id| Account::new(id, 2, 1));
    let mut cluster = Cluster::new(2, &accounts);
    let events = [(1, true), (2, true), (3, false), (4, false)].map(|(id, is_linked)| {
        let flags = TransferFlags(u16::from(is_linked) * TransferFlags::LINKED.0);
        Transfer::new(id, 2, 1).between(1, 2).with_flags(flags)
    });
    let results = cluster.create(0, &events);
    let times = Vec::from_iter(results.iter().map(|result| result.timestamp.get()));
    let ends = [times[0] - 1, times[0], times[1], times[2], times[3]].map(|time| {
        let reply = cluster.send(0, GET_CUT, &cut::candidates(time));
        u128::read_from_bytes(&reply).expect("only a time") as u64
    });
    assert_eq!(ends, [times[0] - 1, times[2], times[2], times[2], times[3]]);
}

#[test]
fn a_payment_of_another_region_holds_no_read_even_if_it_names_no_home_group() {
    for (decider, awaited) in [(1, 1), (address::of(9, 0), 0)] {
        let mut cluster = Cluster::new(2, &[1, 2].map(|id| Account::new(id, 2, 1)));
        let head = Reserve {
            number: ledger::transaction::number(9, 1, 1, 0).into(),
            first_group: decider.into(),
            events: 1.into(),
            ..Reserve::default()
        };
        let mut context = Context::default();
        context.fingerprint.set(1);
        let (head, event) = (
            head.with_context(context),
            Transfer::new(7, 2, 1).between(1, 2),
        );
        cluster.send(0, RESERVE, &[head.as_bytes(), event.as_bytes()].concat());
        let intents = cluster.groups[0].awaited_by(LOOKUP_ACCOUNTS, &1_u128.to_le_bytes());
        let candidates = cluster.send(0, GET_CUT, &cut::candidates(1)).len() / 16 - 1;
        assert_eq!((intents.len(), candidates), (awaited, awaited));
    }
}

/// Runs one round of a search in an idle cluster.
fn advance(search: &mut CutSearch, cluster: &mut Cluster) -> Option<Vec<GroupCut>> {
    let asks = search.asks(cluster.groups.len() as u64);
    let answers = Vec::from_iter(asks.iter().map(|ask| cluster.execute(ask)));
    search.answered(&answers).expect("answers")
}

fn finish(mut search: CutSearch, cluster: &mut Cluster) -> Vec<GroupCut> {
    let found = (0..20).find_map(|_| advance(&mut search, cluster));
    found.expect("the search ends")
}

/// Books a payment in a ledger of [`bank`], and returns its timestamp.
fn book(cluster: &mut Cluster, id: u128, ledger: u128) -> u64 {
    let payment = pay(
        id,
        1_000 * ledger + 1,
        1_000 * ledger + 2,
        1,
        TransferFlags::NONE,
    );
    let results = cluster.create(ledger as u64 % 2, &[payment]);
    results[0].timestamp.get()
}

#[test]
fn overlapping_cuts_agree_about_the_order_of_two_writes_if_they_close_the_time() {
    let agree = |begin: fn() -> CutSearch| {
        let mut cluster = bank(0);
        cluster.skew_ns = 100_000_000;
        book(&mut cluster, 1, 1);
        let mut slow = begin();
        advance(&mut slow, &mut cluster);
        let first = book(&mut cluster, 2, 1);
        let fast = finish(begin(), &mut cluster);
        // The clock of group 0 is behind.
        let second = book(&mut cluster, 3, 2);
        let slow = finish(slow, &mut cluster);
        assert!(fast[1].has(first) && !fast[0].has(second) && !slow[1].has(first));
        !slow[0].has(second)
    };
    assert!(agree(|| CutSearch::closing(vec![0, 1])));
    carriers::plant(Some(carriers::Mutant::CutNotClosed));
    assert!(!agree(|| CutSearch::closing(vec![0, 1])));
}

#[test]
fn only_the_first_cut_after_a_write_closes_a_time_and_only_where_it_is_needed() {
    let mut cluster = bank(0);
    book(&mut cluster, 1, 1);
    let writes = [vec![1], vec![0, 1], vec![0, 1]].map(|needed| {
        let before = cluster.log.len();
        finish(CutSearch::closing(needed), &mut cluster);
        cluster.log.len() - before
    });
    assert_eq!(writes, [0, 1, 0]);
}

#[test]
fn a_cut_of_copies_ends_before_a_chain_that_one_of_them_has_not_posted() {
    let mut cluster = bank(0);
    let earlier = book(&mut cluster, 1, 1);
    let exchange = [
        pay(2, 1_001, 1_002, 1, TransferFlags::LINKED),
        pay(3, 2_001, 2_002, 1, TransferFlags::NONE),
    ];
    let mut coordinator = cluster.coordinator(1, &exchange);
    // Both groups reserve, and the first one posts.
    (0..3).for_each(|_| _ = coordinator.step(&mut cluster));
    let leg = cluster.groups[1].transfer(2).expect("it is posted");
    let cut = finish(CutSearch::in_copies(cluster.now), &mut cluster);
    assert!(cut[1].has(earlier) && !cut[1].has(leg.timestamp.get()));
    coordinator.finish(&mut cluster);
    let cut = finish(CutSearch::in_copies(leg.timestamp.get()), &mut cluster);
    let late = cluster.groups[0].transfer(3).expect("it is posted");
    assert!(cut[1].has(leg.timestamp.get()) && cut[0].has(late.timestamp.get()));
}

//! Tests that a cut which is found while chains are posted has each chain whole or not at all.

use ledger::account::{Account, AccountFlags};
use ledger::cut::{self, GroupCut};
use ledger::instruction::operation::GET_CUT;
use ledger::status::CreateTransferStatus;
use ledger::transfer::{Transfer, TransferFlags};
use transaction::cut::CutSearch;
use zerocopy::FromBytes;

use super::cluster::{Cluster, Coordinator, chains};
use super::events::Events;
use crate::bank::seeds;

const GROUPS: u64 = 3;

/// A cluster in which several requests are under way.
struct Busy {
    cluster: Cluster,
    random: Events,
    running: Vec<(Vec<Transfer>, Coordinator)>,
    /// The chains that were created by the requests which have ended.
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

    /// Reads a group after a few messages of the writers.
    fn read(&mut self, group: u64, body: &[u8]) -> Vec<u8> {
        for _ in 0..self.random.below(4) {
            while self.running.len() < 3 {
                self.begin_request();
            }
            self.step();
        }
        self.cluster.send(group, GET_CUT, body)
    }

    fn find_cut(&mut self) -> Vec<GroupCut> {
        let mut search = CutSearch::default();
        for _ in 0..1_000 {
            let answers = (0..GROUPS).map(|group| self.read(group, &search.request()));
            let answers = Vec::from_iter(answers);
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
            Account::read_from_bytes(&self.read(group, &body)).expect("one account")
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

    /// Checks that an account has exactly the effects of these transfers, and keeps its limit.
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
        let cuts = [(); 8].map(|()| {
            let (acknowledged, cut) = (busy.created.len(), busy.find_cut());
            (acknowledged, busy.accounts_at(&cut), cut)
        });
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

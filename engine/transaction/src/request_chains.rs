//! The chains of one request, as ranges of its events.
//!
//! A request may have thousands of chains, which usually run together as one transaction, the *combined
//! attempt*. A chain therefore has no allocation of its own, and its transaction number is computed
//! only if it runs alone.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::slice;

use ledger::account::Account;
use ledger::pieces::is_piece;
use ledger::transaction::Context;
use ledger::transfer::{Transfer, TransferFlags};

use crate::attempt::{CommitAttempt, IntentState};
use crate::id_check::{mentions, shared_ids};
use crate::sequence::Across;
use crate::{address, numbers};

/// The smallest number of chains for which a combined attempt is worth trying.
pub const COMBINED_CHAINS_MIN: usize = 8;

/// The events of a request.
#[derive(Debug, Default)]
pub struct RequestEvents {
    /// The transfers, or the accounts, which have the same size.
    pub events: Vec<Transfer>,
    /// The group of each event.
    pub groups: Vec<u64>,
    /// The group of each event under each later version of the ledger directory that moves one of the
    /// events. A *routing* is a position among these lists, where 0 means `groups`.
    pub later_groups: Vec<Vec<u64>>,
    /// The routing with which each chain's first attempt begins. It is the routing that the last combined attempt used.
    pub routing: usize,
    /// The cluster, the client and the request, as [`numbers::first`] takes them.
    pub origin: (u64, u128, u64),
}

/// One chain of a request.
#[derive(Clone, Debug, Default)]
pub struct ChainSpan {
    /// The positions of its events in the request.
    pub events: Range<usize>,
    /// The number of the first attempt, or `None` if it follows from the request's origin.
    pub number: Option<u128>,
    /// The routing of a chain that spans several regions, or `None` within one cluster.
    pub across: Option<Across>,
    /// True if the events are accounts, which have the size of transfers.
    pub has_accounts: bool,
    /// True if the first event of the chain's batch has the flag `imported`.
    pub imports: bool,
}

impl ChainSpan {
    /// Returns the number (without the cluster) of one of the chain's groups, or `None` if the group is in another
    /// region.
    fn local(&self, group: u64) -> Option<u64> {
        let home = self.across.map_or(0, |across| across.home);
        (address::cluster(group) == home).then_some(address::group(group))
    }

    /// Returns the id of the chain's first account, if that account is malformed.
    fn malformed_id(&self, events: &[Transfer]) -> Option<u128> {
        let own = &events[self.events.clone()];
        let first = own
            .iter()
            .find(|event| self.has_accounts && !is_piece(event))?;
        let account: &Account = zerocopy::transmute_ref!(first);
        account.flaw().and(mentions(first, true).next())
    }

    /// Moves each local event that repeats or resolves the id of an earlier one to that event's group, which alone can
    /// compare the two.
    pub(crate) fn gather_repetitions(&self, events: &[Transfer], groups: &mut [u64]) {
        let (mut earlier, mut first) = (BTreeMap::new(), self.events.start);
        for at in self.events.clone().filter(|at| !is_piece(&events[*at])) {
            let run = std::mem::replace(&mut first, at + 1)..at + 1;
            if self.local(groups[at]).is_some() {
                let mut ids = mentions(&events[at], self.has_accounts);
                let group = ids.find_map(|id| earlier.get(&id).copied());
                if let Some(group) = group {
                    groups[run].fill(group);
                }
                earlier.entry(events[at].id.get()).or_insert(groups[at]);
            }
        }
    }
}

impl RequestEvents {
    /// Returns the ids that these chains use in several local groups, under any version of the directory. If events of
    /// one chain share such an id, this also moves them to the same group.
    pub(crate) fn disentangle(&mut self, chains: &[ChainSpan]) -> BTreeSet<u128> {
        let (events, mut all) = (&self.events, BTreeSet::new());
        let are_accounts = chains.first().is_some_and(|chain| chain.has_accounts);
        for groups in [&mut self.groups].into_iter().chain(&mut self.later_groups) {
            let mut local = Vec::new();
            for chain in chains {
                let with_group = |at: usize| Some((&events[at], chain.local(groups[at])?));
                local.extend(chain.events.clone().filter_map(with_group));
            }
            let mut shared = shared_ids(local.into_iter(), are_accounts);
            for chain in chains.iter().filter(|_| !shared.is_empty()) {
                chain.gather_repetitions(events, groups);
            }
            all.append(&mut shared);
        }
        all
    }

    fn number(&self, chain: &ChainSpan) -> u128 {
        let ((cluster, client, request), first) = (self.origin, chain.events.start as u16);
        let events = self.events[chain.events.clone()].iter();
        (chain.number).unwrap_or_else(|| numbers::first(cluster, client, request, first, events))
    }

    #[inline]
    fn intent_state(&self, chain: &ChainSpan) -> IntentState {
        let flag = |is_set: bool, flag: u16| if is_set { flag } else { 0 };
        // Accounts have the flag `linked` at the same offset as transfers.
        let is_linked = |last: &Transfer| last.flags().has(TransferFlags::LINKED);
        IntentState {
            flags: flag(chain.has_accounts, Context::ACCOUNTS)
                | flag(chain.imports, Context::IMPORTS),
            is_open_ended: self.events[chain.events.clone()][1..]
                .last()
                .is_some_and(is_linked),
            routing: self.routing,
            ..IntentState::default()
        }
    }

    fn groups_in(&self, routing: usize) -> &[u64] {
        routing
            .checked_sub(1)
            .and_then(|at| self.later_groups.get(at))
            .unwrap_or(&self.groups)
    }

    /// If a ledger has moved and the attempt waits for its new group, reassigns the attempt's events by a later
    /// version of the directory. Also records whether the newest version would assign them differently.
    pub(crate) fn route(&self, attempt: &mut CommitAttempt, chains: &[ChainSpan]) {
        if self.later_groups.is_empty() {
            return;
        }
        let groups_in = |routing| {
            let sent = |chain: &ChainSpan| {
                chain.events.start
                    ..chain.events.end - usize::from(self.intent_state(chain).is_open_ended)
            };
            Vec::from_iter(
                chains
                    .iter()
                    .flat_map(|chain| &self.groups_in(routing)[sent(chain)])
                    .copied(),
            )
        };
        attempt.route(groups_in, self.later_groups.len());
    }

    /// Returns a transaction for each chain.
    pub(crate) fn attempts(&self, chains: &[ChainSpan]) -> Vec<CommitAttempt> {
        let ids = self.events.iter().map(|event| event.id.get());
        let positions = LazyCell::new(|| BTreeSet::from_iter(ids.zip(0_usize..)));
        let attempt = |chain: &ChainSpan| {
            let (Range { start, end }, intents) = (chain.events.clone(), self.intent_state(chain));
            let groups =
                &self.groups_in(self.routing)[start..end - usize::from(intents.is_open_ended)];
            let events = self.events[start..end].to_vec();
            let comes_later = |id| {
                positions
                    .range((id, end)..(id, usize::MAX))
                    .next()
                    .is_some()
            };
            let needs_record = chain.malformed_id(&self.events).is_some_and(comes_later);
            // A group refuses a malformed account without a record if the fingerprint is the hash of the group's own
            // events. With any other fingerprint, it treats them as one part of a chain, and records the outcome.
            let fingerprint = match numbers::fingerprint_of(&events) {
                hash if needs_record => hash.wrapping_add(1).max(1),
                hash => hash,
            };
            let intents = IntentState {
                fingerprint,
                needs_record,
                ..intents
            };
            let mut attempt =
                CommitAttempt::new(self.number(chain), events, groups, chain.across, intents);
            self.route(&mut attempt, slice::from_ref(chain));
            attempt
        };
        chains.iter().map(attempt).collect()
    }

    /// Returns one transaction with the events of all chains, if the chains can be combined. A payment between regions
    /// is never combined, because a reconciliation repairs each such payment separately.
    pub(crate) fn combined_attempt(&self, chains: &[ChainSpan]) -> Option<CommitAttempt> {
        let first = chains
            .first()
            .filter(|_| chains.len() >= COMBINED_CHAINS_MIN)?;
        let flags = self.intent_state(first).flags;
        let fits = |chain: &ChainSpan| {
            let intents = self.intent_state(chain);
            chain.across.is_none() && !intents.is_open_ended && intents.flags == flags
        };
        chains.iter().all(fits).then_some(())?;
        let count = chains.iter().map(|chain| chain.events.len()).sum();
        let (mut groups, mut events) = (Vec::with_capacity(count), Vec::with_capacity(count));
        for run in chains.chunk_by(|one, next| one.events.end == next.events.start) {
            let run = run[0].events.start..run[run.len() - 1].events.end;
            groups.extend_from_slice(&self.groups_in(self.routing)[run.clone()]);
            events.extend_from_slice(&self.events[run]);
        }
        let intents = IntentState {
            flags,
            is_combined: true,
            fingerprint: numbers::fingerprint_of(&events),
            routing: self.routing,
            ..IntentState::default()
        };
        let attempt = CommitAttempt::new(self.number(first), events, &groups, None, intents);
        let mut attempt = attempt.renumbered();
        self.route(&mut attempt, chains);
        Some(attempt)
    }
}

//! The table of intents, which are this group's prepared parts of two-phase commits from format level 5
//! on.
//!
//! An intent holds events that were validated but not executed. It changes no balance and adds no row, so no read sees
//! it. To keep its events executable, it locks their ids and places *escrows* on their accounts. An escrow is the most
//! that the intent can take from an account or add to it, and other writes must respect it
//! ([`crate::execute::escrow`]).

use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::memory::id_index::IdHasher;
use crate::memory::id_map::IdMap;
use crate::memory::prefetch::prefetch;
use crate::records::encryption::zero_key;
use crate::records::pieces;
use crate::records::row::Record;
use crate::records::transaction::{ANNOUNCED, Context};
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::active_rules::RuleDecision;

/// If an intent holds only ids, this many ids count as one event, both in a snapshot and against the limits.
pub(crate) const IDS_PER_ELEMENT: usize = size_of::<Transfer>() / size_of::<u128>();

/// The fixed-size header of an intent. A snapshot stores it as it is, followed by the intent's events
/// and its `RuleDecision`.
#[derive(Clone, Copy, Debug, Default, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct IntentHead {
    pub(crate) number: U128,
    /// The timestamp at which the intent was made or last renewed.
    pub(crate) since: U64,
    /// The address of the group that decides the transaction's outcome.
    pub(crate) first_group: U64,
    pub(crate) context: Context,
    /// The number of events that the request had for this group.
    pub(crate) events: U32,
    /// The hash of those events.
    pub(crate) events_hash: U64,
    /// The number of events that the intent holds. If an event has failed, it holds only the failed
    /// event, and only if that failure would use up the id.
    pub(crate) held: U32,
    /// The index and the status of the first event that violates a rule, or zeros.
    pub(crate) objection: [U32; 2],
    /// The timestamp of the existing transfer or account, if that status is `exists`.
    pub(crate) existing: U64,
    /// A [`Decision`] that waits to be applied, as a number, or 0.
    pub(crate) decision: U32,
    /// The chain's failed event and its status, if that decision is a void.
    pub(crate) reason: [U32; 2],
    /// The fingerprint of that event, or 0.
    pub(crate) culprit: U64,
    /// The size that [`RuleDecision::encode`] gives for the intent's rule decision in a snapshot, or 0 if it has none.
    pub(crate) decision_bytes: U32,
    pub(crate) reserved: [u8; 12],
}

const _: () = assert!(size_of::<IntentHead>() == size_of::<Transfer>());

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub(crate) enum Decision {
    Post = 1,
    Void = 2,
    /// The chain has failed at an event of this intent, and that event's id is used up.
    VoidAndSpend = 3,
}

impl IntentHead {
    pub(crate) fn objects(&self) -> bool {
        self.objection[1] != 0
    }

    pub(crate) fn is_announcement(&self) -> bool {
        self.objection[1] == ANNOUNCED
    }

    pub(crate) fn decision(&self) -> Option<Decision> {
        let all = [Decision::Post, Decision::Void, Decision::VoidAndSpend];
        all.into_iter()
            .find(|one| *one as u32 == self.decision.get())
    }

    /// Returns the fields that the transaction's record will have, without its outcome.
    pub(crate) fn record(&self) -> Record {
        Record {
            first_group: self.first_group.get(),
            events: self.events.get(),
            fingerprint: self.context.fingerprint.get(),
            gate: self.context.gate.get(),
            partner: self.context.partner.get(),
            groups: self.context.groups.get(),
            events_hash: self.events_hash.get(),
            ..Record::default()
        }
    }
}

/// The escrow on one account: the effects that open intents may have on it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AccountEscrow {
    /// The number of intents that name the account.
    pub(crate) intents: u32,
    /// The number of those intents that need the account to stay exactly as it is.
    pub(crate) exclusive: u32,
    /// The most by which those intents can lower the amount that the account may still spend under its
    /// balance limit.
    pub(crate) taken: u128,
    /// The most by which they can raise that amount.
    pub(crate) given: u128,
}

/// This group's prepared part of a cross-group transaction.
pub(crate) struct Intent {
    pub(crate) head: IntentHead,
    /// The events as they will be stored, apart from their timestamps. Accounts have the same size,
    /// and are kept in this form too.
    pub(crate) events: Vec<Transfer>,
    /// The locked ids, if the intent holds only ids because its events have not been validated yet.
    pub(crate) announced: Vec<u128>,
    pub(crate) escrows: Vec<(u128, AccountEscrow)>,
    /// It is `None` if the group had no rules when it made the intent.
    pub(crate) rule_decision: Option<Box<RuleDecision>>,
}

pub(crate) struct Intents {
    open: IdMap<Intent>,
    /// The ids that no other event may take or resolve.
    ids: IdMap<()>,
    escrows: IdMap<AccountEscrow>,
    /// The sum of all intents' weights, which counts against the limit on open reservations.
    pub(crate) events: usize,
    /// True while an intent has imported events. Their timestamps are in the past, so no other row may be added before
    /// the intent is resolved.
    pub(crate) has_imports: bool,
}

impl Intents {
    pub(crate) fn new(hasher: IdHasher) -> Self {
        Self {
            open: IdMap::with_hasher(hasher),
            ids: IdMap::with_hasher(hasher),
            escrows: IdMap::with_hasher(hasher),
            events: 0,
            has_imports: false,
        }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(crate) fn get(&self, number: u128) -> Option<&Intent> {
        self.open.get(&number)
    }

    /// Returns the open intents, in no particular order.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Intent> {
        self.open.values()
    }

    pub(crate) fn get_mut(&mut self, number: u128) -> Option<&mut Intent> {
        self.open.get_mut(&number)
    }

    /// Prefetches the memory that resolving this intent will read.
    pub(crate) fn prefetch(&self, number: u128) {
        if let Some(intent) = self.open.get(&number) {
            prefetch(&intent.head);
            intent.events.iter().take(2).for_each(prefetch);
            intent.escrows.iter().take(2).for_each(prefetch);
        }
    }

    #[inline]
    pub(crate) fn holds(&self, id: u128) -> bool {
        !self.is_empty() && self.ids.contains_key(&id)
    }

    /// Returns the number of the intent that holds an id.
    pub(crate) fn holder_of(&self, id: u128) -> Option<u128> {
        let mut open = self.holds(id).then(|| self.open.iter())?;
        open.find_map(|(number, intent)| intent.ids().any(|one| one == id).then_some(*number))
    }

    /// If an intent would create this account with an attachment, returns the attachment's pieces.
    pub(crate) fn pieces_of_account(&self, account: u128) -> Option<&[Transfer]> {
        self.escrow(account).filter(|one| one.exclusive > 0)?;
        let all = self.open.values();
        all.filter(|intent| intent.head.context.has(Context::ACCOUNTS))
            .flat_map(|intent| pieces::runs(&intent.events))
            .find(|run| run[0].id == account)
            .map(|run| &run[..run.len() - 1])
            .filter(|own| !own.is_empty())
    }

    /// Zeroes the key of the attachment that an intent would give an account. Returns false if there is no such intent.
    pub(crate) fn erase_key(&mut self, account: u128) -> bool {
        if self.pieces_of_account(account).is_none() {
            return false;
        }
        let all = self.open.values_mut();
        all.filter(|intent| intent.head.context.has(Context::ACCOUNTS))
            .flat_map(|intent| &mut intent.events)
            .filter(|event| event.id == account)
            .for_each(zero_key);
        true
    }

    pub(crate) fn escrow(&self, account: u128) -> Option<&AccountEscrow> {
        self.escrows.get(&account)
    }

    /// Returns the escrows of all accounts that have one.
    pub(crate) const fn escrows(&self) -> &IdMap<AccountEscrow> {
        &self.escrows
    }

    pub(crate) fn insert(&mut self, intent: Intent) {
        self.ids.extend(intent.ids().map(|id| (id, ())));
        for (account, own) in &intent.escrows {
            let escrow = self.escrows.entry(*account).or_default();
            escrow.intents += own.intents;
            escrow.exclusive += own.exclusive;
            escrow.taken += own.taken;
            escrow.given += own.given;
        }
        self.events += intent.weight();
        self.has_imports |= intent.imports();
        self.open.insert(intent.head.number.get(), intent);
    }

    pub(crate) fn remove(&mut self, number: u128) -> Option<Intent> {
        let intent = self.open.remove(&number)?;
        for id in intent.ids() {
            self.ids.remove(&id);
        }
        for (account, own) in &intent.escrows {
            let escrow = self.escrows.get_mut(account).expect("it was inserted");
            escrow.intents -= own.intents;
            escrow.exclusive -= own.exclusive;
            escrow.taken -= own.taken;
            escrow.given -= own.given;
            if escrow.intents == 0 {
                self.escrows.remove(account);
            }
        }
        self.events -= intent.weight();
        self.has_imports &= !intent.imports();
        Some(intent)
    }
}

impl Intent {
    /// Returns false if the group knows that the transaction will be voided.
    pub(crate) fn may_post(&self) -> bool {
        !self.head.objects() && self.head.decision().is_none_or(|one| one == Decision::Post)
    }

    /// Returns the transfers that the intent stores if its transaction commits.
    pub(crate) fn transfers(&self) -> &[Transfer] {
        match self.head.objects() || self.head.context.has(Context::ACCOUNTS) {
            true => &[],
            false => &self.events,
        }
    }

    /// Returns how much the intent counts against the limit on open reservations: one for each event,
    /// and at least one.
    pub(crate) fn weight(&self) -> usize {
        (self.events.len() + self.announced.len().div_ceil(IDS_PER_ELEMENT)).max(1)
    }

    fn imports(&self) -> bool {
        !self.head.objects() && self.head.context.has(Context::IMPORTS)
    }

    /// Returns the ids of the rows that the intent may add, and of the pending transfers that it
    /// resolves.
    fn ids(&self) -> impl Iterator<Item = u128> {
        let has_transfers = !self.head.context.has(Context::ACCOUNTS);
        let own = self.events.iter().filter(move |_| has_transfers);
        let ids = own
            .map(|event| event.id)
            .chain([self.head.number])
            .map(U128::get);
        let ids = ids.filter(|id| *id != 0).chain(self.resolved_ids());
        ids.chain(self.announced.iter().copied())
    }

    /// Returns the ids of the pending transfers that the intent posts or voids.
    pub(crate) fn resolved_ids(&self) -> impl Iterator<Item = u128> {
        let resolving = self
            .transfers()
            .iter()
            .filter(|event| event.flags().has(TransferFlags::RESOLVING));
        resolving.map(|event| event.pending_id.get())
    }
}

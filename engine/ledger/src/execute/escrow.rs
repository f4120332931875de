//! Decides whether an event must wait for open intents, which are the prepared parts of two-phase
//! commits. This is the escrow method: an intent's *escrow* on an account is the most that the intent
//! can take from it and pay into it.
//!
//! An event may be executed if its result is the same whichever intents are posted, and if every
//! intent stays executable after it. Most events are like that, even on a hot account:
//!
//! - On an account without a balance limit, plain and pending transfers commute.
//! - On an account with a limit, a transfer succeeds if it fits even after all intents have taken their amounts. It
//!   fails if it does not fit even after all intents have paid their amounts in. Only an amount between these bounds
//!   waits.
//! - From format level 6 on, an event of a chain may spend what the chain's earlier events have paid
//!   in.
//! - Balancing, closing, reopening and a condition on an account's version depend on the exact state,
//!   so they need exclusive access to the account.
//! - A rule may limit a *total*, which is a running sum of a customer's transfers. If a transfer and an
//!   intent may count in the same total, the transfer waits unless it stays within the limit whatever
//!   the intent's outcome.

mod screening;

use std::collections::BTreeMap;
use std::collections::hash_map::Entry;

use crate::memory::account_state::AccountState;
use crate::memory::id_map::IdMap;
use crate::records::account::{Account, AccountFlags};
use crate::records::credit_limit::CreditLimit;
use crate::records::mutants::{Mutant, is_planted};
use crate::records::pieces;
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::books::Books;
use crate::tables::intents::AccountEscrow;
use crate::tables::waiters::WHOLE_GROUP;

/// An intent with this amount or more needs exclusive access to its accounts. Smaller amounts are safe: their sum over
/// all of a group's intents stays below [`TOTAL_MAX`].
const LARGE: u128 = 1 << 94;
/// Once an account's debits or credits reach this value, open intents could make them overflow.
const TOTAL_MAX: u128 = 1 << 125;

/// How an event changes the amount that an account may still spend under its balance limit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    None,
    Takes,
    Gives,
    /// The event, or a later post of it, may raise the available amount by up to its own amount.
    MayGive,
}

/// The part of an event that concerns one of its accounts.
struct Side {
    account: u128,
    amount: u128,
    is_debit: bool,
    is_exclusive: bool,
    flags: TransferFlags,
}

impl Side {
    /// Returns the debit and the credit side of an event. A post or a void uses those of its
    /// pending transfer. Returns `None` if that transfer is not open: the event then fails, unless
    /// an earlier event of the request creates the transfer.
    fn both(books: &Books, event: &Transfer) -> Option<[Self; 2]> {
        use TransferFlags as F;
        if books.is_piece(event) {
            return Self::of_conditions(event);
        }
        let flags = event.flags();
        let (moved, exclusive) = match flags.has(F::RESOLVING) {
            true => (books.open_pending(event.pending_id.get())?, F::CLOSING),
            false => (*event, F::CLOSING | F::BALANCING),
        };
        let exclusive = F(moved.flags().0 & exclusive.0);
        let side = |is_debit, account: u128, own| Self {
            account,
            amount: moved.amount.get(),
            is_debit,
            is_exclusive: exclusive.has(own),
            flags,
        };
        let (debit, credit) = (moved.debit_account_id, moved.credit_account_id);
        Some([
            side(true, debit.get(), F::CLOSING_DEBIT | F::BALANCING_DEBIT),
            side(false, credit.get(), F::CLOSING_CREDIT | F::BALANCING_CREDIT),
        ])
    }

    /// Returns the accounts whose versions must be unchanged, according to the conditions in a piece of details. If
    /// there is only one such account, it is returned twice.
    fn of_conditions(piece: &Transfer) -> Option<[Self; 2]> {
        let mut accounts = pieces::terms_of(piece)?
            .accounts
            .into_iter()
            .filter(|account| *account != 0);
        let first = accounts.next()?;
        let is_exclusive = !is_planted(Mutant::ConditionNotHeld);
        Some(
            [first, accounts.next().unwrap_or(first)].map(|account| Self {
                account: account.get(),
                amount: 0,
                is_debit: true,
                is_exclusive,
                flags: TransferFlags::NONE,
            }),
        )
    }

    fn effect(&self, limits_debits: Option<bool>) -> Effect {
        match limits_debits {
            None => Effect::None,
            Some(_) if self.flags.has(TransferFlags::RESOLVING) => Effect::MayGive,
            Some(limits_debits) if limits_debits == self.is_debit => Effect::Takes,
            Some(_) if self.flags.has(TransferFlags::PENDING) => Effect::MayGive,
            Some(_) => Effect::Gives,
        }
    }
}

/// Returns whether an account's limit is on its debits or its credits, or `None` without a limit.
fn limits_debits(account: &AccountState) -> Option<bool> {
    let on_debits = account
        .flags
        .has(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS);
    let on_credits = account
        .flags
        .has(AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS);
    (on_debits || on_credits).then_some(on_debits)
}

/// The least and the most that an account may have available, over all outcomes of the open intents
/// and of the events checked so far.
#[derive(Clone, Copy)]
struct Bounds {
    low: i128,
    high: i128,
    /// An upper bound on the account's debits and on its credits, without the intents.
    total: u128,
    /// The cached result of [`limits_debits`], so that later events need not look the account up.
    limits_debits: Option<bool>,
}

/// Checks a sequence of events for conflicts with the open intents.
pub(crate) struct Escrow<'a> {
    books: &'a Books,
    /// True if each event is reached only when all earlier ones have succeeded.
    is_chain: bool,
    /// True if the events have been validated. A balancing transfer then carries the amount that it really moves.
    has_final_amounts: bool,
    /// True once an event may have moved an amount of [`LARGE`] or more.
    has_large: bool,
    /// True if pending transfers may expire before the events are executed.
    follows_expiries: bool,
    bounds: IdMap<Bounds>,
    /// The bounds that the accounts of the current linked chain had before the chain began, or `None` outside a chain.
    before_chain: Option<IdMap<Bounds>>,
    /// The account for which the first blocked event must queue, or `None` if it waits only for an
    /// id.
    pub(crate) line: Option<u128>,
    /// For each running total that an open intent changes, the most that the events checked so far can add to that
    /// total.
    added: BTreeMap<(u32, u128), u128>,
}

impl<'a> Escrow<'a> {
    /// Begins to check a batch, whose events succeed or fail independently.
    pub(crate) fn of_batch(books: &'a Books) -> Self {
        Self {
            books,
            is_chain: false,
            has_final_amounts: false,
            has_large: false,
            follows_expiries: false,
            bounds: IdMap::with_hasher(books.hasher),
            before_chain: None,
            line: None,
            added: BTreeMap::new(),
        }
    }

    /// Begins to check a chain of events that have already been validated.
    pub(crate) fn of_chain(books: &'a Books) -> Self {
        Self {
            has_final_amounts: true,
            ..Self::of_unvalidated_chain(books)
        }
    }

    /// Begins to check a chain of events as the client has sent them, before their validation.
    pub(crate) fn of_unvalidated_chain(books: &'a Books) -> Self {
        Self {
            is_chain: true,
            ..Self::of_batch(books)
        }
    }

    /// Returns whether the next event must wait.
    pub(crate) fn holds(&mut self, event: &Transfer) -> bool {
        if self.books.transactions.intents.is_empty() {
            return false;
        }
        if self.books.holds_ids(event) {
            let has_imports = self.books.transactions.intents.has_imports;
            self.line = self.line.or(has_imports.then_some(WHOLE_GROUP));
            return true;
        }
        let Some(sides) = Side::both(self.books, event) else {
            return false;
        };
        let amount = self.most_moved(&sides);
        let held = sides.iter().find(|side| self.holds_side(side, amount));
        let held = held.or_else(|| (self.holds_sums(event) == Some(true)).then_some(&sides[0]));
        self.line = self.line.or(held.map(|side| side.account));
        held.is_some()
    }

    /// Acts as [`Self::holds`] for the next event of a batch, which may have chains.
    fn holds_in_batch(&mut self, event: &Transfer) -> bool {
        let is_linked = event.flags().has(TransferFlags::LINKED);
        if is_linked && !self.is_chain && self.books.features.fair_waiting {
            self.is_chain = true;
            self.before_chain = Some(IdMap::with_hasher(self.books.hasher));
        }
        let is_held = self.holds(event);
        if let Some(before) = self.before_chain.take_if(|_| !is_linked) {
            self.is_chain = false;
            // The chain may be rolled back, so widen the bounds to include those from before it.
            for (account, before) in before {
                let after = self
                    .bounds
                    .get_mut(&account)
                    .expect("the chain has changed them");
                (after.low, after.high) = (after.low.min(before.low), after.high.max(before.high));
            }
        }
        is_held
    }

    /// Returns whether an open intent could make this event exceed a rule's limit on a running total.
    ///
    /// The version of the rules that awaits activation is checked too, because it may become active in the event's
    /// command.
    fn holds_sums(&mut self, event: &Transfer) -> Option<bool> {
        let (books, totals) = (self.books, &self.books.rules.totals);
        if totals.of_intents.is_empty()
            || books.is_piece(event)
            || event.flags().has(TransferFlags::RESOLVING)
        {
            return None;
        }
        let [debit, credit] = [event.debit_account_id, event.credit_account_id]
            .map(|id| books.accounts.find(id.get()));
        let (facts, mut counted) = (books.facts(event, debit?, credit?), Vec::new());
        let is_balancing = event.flags().has(TransferFlags::BALANCING);
        for (edition, rule) in books
            .rules
            .editions()
            .flat_map(|one| one.with_totals.iter().map(move |rule| (one, *rule)))
        {
            let (total, serial) = (edition.policy().rules[rule].total?, edition.serials[rule]);
            let (sum, value) = (
                (serial, total.sum.customer(&facts)),
                total.sum.of.of(&facts),
            );
            let may_count =
                || is_balancing || value <= total.most && edition.judge.matches(rule, None, &facts);
            if totals.of_intents.contains_key(&sum) && may_count() {
                let added = self.added.entry(sum).or_default();
                if !counted.contains(&sum) {
                    *added = added.saturating_add(value);
                    counted.push(sum);
                }
                if totals
                    .table(serial)?
                    .used_last(sum.1)
                    .saturating_add(*added)
                    > total.most
                {
                    return Some(true);
                }
            }
        }
        None
    }

    /// Returns an upper bound on the amount that an event moves. A balancing transfer usually
    /// requests the largest possible amount, but can move only what its account has received.
    fn most_moved(&mut self, [debit, credit]: &[Side; 2]) -> u128 {
        let is_small = |side: &Side, flag| {
            let is_small = |account: &AccountState| total(account) < LARGE;
            side.flags.has(flag) && self.books.account(side.account).is_none_or(is_small)
        };
        let is_bounded = !self.has_large
            && (is_small(debit, TransferFlags::BALANCING_DEBIT)
                || is_small(credit, TransferFlags::BALANCING_CREDIT));
        if is_bounded {
            return debit.amount.min(LARGE << 14);
        }
        self.has_large |= debit.amount >= LARGE;
        debit.amount
    }

    fn holds_side(&mut self, side: &Side, amount: u128) -> bool {
        let books = self.books;
        let Some(escrow) = books.transactions.intents.escrow(side.account) else {
            return false;
        };
        let is_alone = escrow.exclusive > 0 || side.is_exclusive;
        if is_alone && !is_planted(Mutant::ClosesDespiteReservation) {
            return true;
        }
        let bounds = match self.bounds.entry(side.account) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => match books.account(side.account) {
                Some(account) => {
                    new.insert(Bounds::of(books, account, escrow, self.follows_expiries))
                }
                None => return true,
            },
        };
        if let Some(before) = &mut self.before_chain {
            before.entry(side.account).or_insert(*bounds);
        }
        bounds.total = bounds.total.saturating_add(amount);
        if bounds.total >= TOTAL_MAX {
            return true;
        }
        // A balancing transfer may move less than its amount.
        let is_balancing = side.flags.has(TransferFlags::BALANCING);
        let is_certain = self.is_chain && (self.has_final_amounts || !is_balancing);
        let (amount, certain) = (amount as i128, i128::from(is_certain) * amount as i128);
        let is_pending = side.flags.has(TransferFlags::PENDING);
        let may_fit = amount <= bounds.high || is_balancing;
        let (to_low, to_high) = match side.effect(bounds.limits_debits) {
            Effect::None => (0, 0),
            Effect::Gives => (certain, amount),
            Effect::MayGive => (0, amount),
            // The upper bound is not lowered, because a later event of the chain may void the pending transfer.
            Effect::Takes if amount <= bounds.low && is_pending => (-amount, 0),
            Effect::Takes if amount <= bounds.low => (-amount, -certain),
            Effect::Takes if is_planted(Mutant::RefusedForAnIntent) => (0, 0),
            Effect::Takes => return may_fit && (escrow.taken, escrow.given) != (0, 0),
        };
        (bounds.low, bounds.high) = (bounds.low + to_low, bounds.high + to_high);
        false
    }
}

fn total(account: &AccountState) -> u128 {
    let debits = account.debits_pending + account.debits_posted;
    debits.max(account.credits_pending + account.credits_posted)
}

impl Bounds {
    fn of(
        books: &Books,
        account: &AccountState,
        escrow: &AccountEscrow,
        follows_expiries: bool,
    ) -> Self {
        let limit = books.credit_limits.of(account).map_or(0, |one| one.amount);
        Self::with_limit(account, escrow, limit, follows_expiries)
    }

    fn with_limit(
        account: &AccountState,
        escrow: &AccountEscrow,
        limit: u128,
        follows_expiries: bool,
    ) -> Self {
        let (posted, used) = match limits_debits(account) {
            Some(true) => (
                account.credits_posted,
                account.debits_pending + account.debits_posted,
            ),
            _ => (
                account.debits_posted,
                account.credits_pending + account.credits_posted,
            ),
        };
        // Values can be capped at `TOTAL_MAX`, because an event that comes near that value waits
        // anyway.
        let signed = |value: u128| value.min(TOTAL_MAX) as i128;
        let available = signed(posted.saturating_add(limit)) - signed(used);
        let taken = match is_planted(Mutant::IntentTakesNothing) {
            true => 0,
            false => signed(escrow.taken),
        };
        let released = match limits_debits(account) {
            _ if !follows_expiries => 0,
            Some(true) => account.debits_pending,
            _ => account.credits_pending,
        };
        Self {
            low: available - taken,
            high: available + signed(escrow.given) + signed(released),
            total: total(account),
            limits_debits: limits_debits(account),
        }
    }
}

impl Books {
    fn account(&self, id: u128) -> Option<&AccountState> {
        Some(self.accounts.row(self.accounts.find(id)?))
    }

    pub(crate) fn open_pending(&self, id: u128) -> Option<Transfer> {
        let slot = self.pendings.find(id, self.hasher.hash(id))?;
        Some(self.pendings.reservation(slot).transfer)
    }

    /// Returns whether an open transaction has locked the event's id, its pending transfer, or (for
    /// an import) the whole group.
    pub(crate) fn holds_ids(&self, event: &Transfer) -> bool {
        let (open, is_resolving) = (
            &self.transactions,
            event.flags().has(TransferFlags::RESOLVING),
        );
        open.intents.has_imports
            || open.has_promised(event.id.get())
            || is_resolving && open.intents.holds(event.pending_id.get())
    }

    /// Returns whether the creation of this account must wait for an intent.
    pub(crate) fn holds_account(&self, event: &Account) -> bool {
        let intents = &self.transactions.intents;
        // An existing account is compared with the event, and an intent may close or reopen it.
        let escrow = intents.escrow(event.id.get());
        intents.has_imports || escrow.is_some_and(|escrow| escrow.exclusive > 0)
    }

    /// Returns the indexes of a batch's events that must wait for intents, in ascending order.
    pub(crate) fn held_indexes(&self, events: &[Transfer]) -> Vec<usize> {
        if self.transactions.intents.is_empty() {
            return Vec::new();
        }
        let mut escrow = Escrow::of_batch(self);
        if self.passes_screening(events) {
            debug_assert!(!events.iter().any(|event| escrow.holds_in_batch(event)));
            return Vec::new();
        }
        let indexes = 0..events.len();
        indexes
            .filter(|at| escrow.holds_in_batch(&events[*at]))
            .collect()
    }

    /// Finds the first event of a batch that must wait for an account. Returns the event's id and the account.
    pub(crate) fn first_in_line(&self, events: &[Transfer]) -> Option<(u128, u128)> {
        let mut escrow = Escrow::of_batch(self);
        events.iter().find_map(|event| {
            escrow.holds_in_batch(event);
            Some((event.id.get(), escrow.line?))
        })
    }

    /// Returns whether a change of a credit limit must wait, because an intent may need more credit.
    pub(crate) fn holds_limit(&self, event: &CreditLimit) -> bool {
        let id = event.account_id.get();
        let escrow = self
            .transactions
            .intents
            .escrow(id)
            .filter(|_| self.features.fair_waiting);
        escrow
            .zip(self.account(id))
            .is_some_and(|(escrow, account)| {
                let spare = Bounds::with_limit(account, escrow, event.amount.get(), false).low;
                escrow.exclusive > 0 || escrow.taken > 0 && spare < 0
            })
    }

    /// Returns the accounts on which an intent for this transfer would hold an escrow.
    pub(super) fn accounts_of(&self, event: &Transfer) -> impl Iterator<Item = u128> + use<> {
        Side::both(self, event)
            .into_iter()
            .flatten()
            .map(|side| side.account)
    }

    /// Returns whether the expiries that are due at `now` could make one of these events wait.
    pub(crate) fn expiries_could_hold(&self, events: &[Transfer], now: u64) -> bool {
        if self.transactions.intents.is_empty() || self.next_expiry().is_none_or(|at| at > now) {
            return false;
        }
        let mut escrow = Escrow {
            follows_expiries: true,
            ..Escrow::of_batch(self)
        };
        !self.passes_screening(events) && events.iter().any(|event| escrow.holds_in_batch(event))
    }

    /// Returns the escrows of validated transfers. The escrows depend only on state that cannot change while the intent
    /// is open, so a replica that restores a snapshot computes the same escrows.
    pub(crate) fn escrows_of(&self, events: &[Transfer]) -> Vec<(u128, AccountEscrow)> {
        let mut escrows: IdMap<(AccountEscrow, i128)> = IdMap::with_hasher(self.hasher);
        let sides = events.iter().filter_map(|event| Side::both(self, event));
        for side in sides.flatten() {
            let (escrow, net) = escrows.entry(side.account).or_default();
            escrow.intents = 1;
            if side.is_exclusive || side.amount >= LARGE {
                escrow.exclusive = 1;
                continue;
            }
            let account = self.account(side.account);
            match side.effect(account.and_then(limits_debits)) {
                Effect::None => {}
                Effect::Takes => *net += side.amount as i128,
                Effect::Gives => {
                    *net -= side.amount as i128;
                    escrow.given += side.amount;
                }
                Effect::MayGive => escrow.given += side.amount,
            }
            escrow.taken = escrow.taken.max((*net).max(0) as u128);
        }
        let escrows = escrows.into_iter();
        escrows.map(|(id, (escrow, _))| (id, escrow)).collect()
    }
}

//! The reference model of details (attachments, value dates and conditions). It ignores how a request encodes them in
//! pieces.

use std::cell::RefCell;
use std::collections::BTreeMap;

use ledger::account::Account;
use ledger::details::{Details, HoldState};
use ledger::limits::Limits;
use ledger::status::{CreateAccountStatus, CreateTransferStatus, DetailStatus as D, PutStatus};
use ledger::transfer::Transfer;

use super::{CREATED, Ended, Event, Model, Rule, State, resolves};

/// The details that an id had when it was last created. An entry is valid only while the model's state contains that
/// id, so a failed chain need not remove its entries.
type Stored = RefCell<BTreeMap<u128, Expected>>;

/// The result that a lookup of a transfer's details must return.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Expected {
    pub(crate) attachment: Vec<u8>,
    pub(crate) value_date: u64,
    pub(crate) hold: Option<HoldState>,
    pub(crate) ended_by: u128,
    /// The versions of the transfer's two accounts right after the transfer. A version is a hash of an account's
    /// balances.
    pub(crate) versions: [u64; 2],
}

pub(crate) struct DetailedModel {
    pub(crate) plain: Model,
    of_transfers: Stored,
    of_accounts: Stored,
}

struct Detailed<'a, E>(&'a E, &'a Details, &'a Stored);

/// An account or a transfer, as the validation of details sees it.
trait Owner: Event {
    const EXISTS: u32;
    fn id(&self) -> u128;
    fn accounts(&self) -> [u128; 2];
    /// Returns the ledger in which a transfer would be booked. Returns `None` for an account, and for a transfer with a
    /// wrong ledger, debit account or pending transfer.
    fn booked_in(&self, state: &State) -> Option<u32>;
}

impl Owner for Account {
    const EXISTS: u32 = CreateAccountStatus::Exists.number();

    fn id(&self) -> u128 {
        self.id.get()
    }

    fn accounts(&self) -> [u128; 2] {
        [0; 2]
    }

    fn booked_in(&self, _: &State) -> Option<u32> {
        None
    }
}

impl Owner for Transfer {
    const EXISTS: u32 = CreateTransferStatus::Exists.number();

    fn id(&self) -> u128 {
        self.id.get()
    }

    fn accounts(&self) -> [u128; 2] {
        [self.debit_account_id.get(), self.credit_account_id.get()]
    }

    fn booked_in(&self, state: &State) -> Option<u32> {
        let hold = self.pending_id.get();
        let ledger = match resolves(self) {
            true if state.outcomes.get(&hold) == Some(&Ended::Open) => {
                state.transfers[&hold].ledger
            }
            true => return None,
            false => state.accounts.get(&self.debit_account_id.get())?.ledger,
        };
        (self.ledger == ledger || self.ledger == 0 && resolves(self)).then_some(ledger.get())
    }
}

const CHANGED: [D; 2] = [D::DebitAccountChanged, D::CreditAccountChanged];

impl<E: Owner> Event for Detailed<'_, E> {
    fn linked(&self) -> bool {
        self.0.linked()
    }

    fn imported(&self) -> bool {
        self.0.imported()
    }

    fn given_time(&self) -> u64 {
        self.0.given_time()
    }

    fn number_of(rule: Rule) -> u32 {
        E::number_of(rule)
    }

    fn attempt(&self, state: &mut State, limits: &Limits, at: u64) -> (u32, u64) {
        let Self(event, details, stored) = *self;
        let (id, accounts, versions) = (
            event.id(),
            event.accounts(),
            [details.debit_version, details.credit_version],
        );
        let mut guarded = (0..2).filter(|side| versions[*side] != 0);
        if details.attachment.len() > 4096 || guarded.clone().any(|side| accounts[side] == 0) {
            return (D::MalformedDetails.number(), at);
        }
        let is_new = !state.transfers.contains_key(&id) && !state.failed.contains(&id);
        let closed = (event.booked_in(state)).and_then(|ledger| state.closed.get(&ledger));
        let is_closed = closed.is_some_and(|through| (1..=*through).contains(&details.value_date));
        if is_new && is_closed && ![0, u128::MAX].contains(&id) {
            return (D::PeriodClosed.number(), at);
        }
        let has_changed = |side: &usize| {
            state
                .accounts
                .get(&accounts[*side])
                .is_some_and(|one| one.version() != versions[*side])
        };
        if let Some(side) = guarded.find(has_changed).filter(|_| is_new) {
            return (CHANGED[side].number(), at);
        }
        let (mut status, time) = event.attempt(state, limits, at);
        // Nothing here reads the changes, and they would make each copy of the state slow.
        state.changes.clear();
        if status == CREATED {
            let versions = state.transfers.get(&id).map_or([0; 2], |one| {
                one.accounts().map(|id| state.accounts[&id].version())
            });
            stored.borrow_mut().insert(
                id,
                Expected {
                    attachment: details.attachment.clone(),
                    value_date: details.value_date,
                    versions,
                    ..Expected::default()
                },
            );
        } else if status == E::EXISTS && *details != Details::default() {
            let first = &stored.borrow()[&id];
            if first.attachment != details.attachment {
                status = D::ExistsWithDifferentAttachment.number();
            } else if first.value_date != details.value_date {
                status = D::ExistsWithDifferentValueDate.number();
            }
        }
        (status, time)
    }

    fn fail(&self, state: &mut State, status: u32) {
        match CHANGED.map(D::number).contains(&status) || status == D::PeriodClosed.number() {
            true => _ = state.failed.insert(self.0.id()),
            false => self.0.fail(state, status),
        }
    }
}

fn run<E: Owner>(
    model: &mut Model,
    stored: &Stored,
    time: u64,
    events: &[(E, Details)],
) -> Vec<u32> {
    model.state.expire(time);
    let events = Vec::from_iter(
        events
            .iter()
            .map(|(event, details)| Detailed(event, details, stored)),
    );
    model
        .run(&events, time)
        .iter()
        .map(|one| one.status.get())
        .collect()
}

impl DetailedModel {
    pub(crate) fn new(limits: Limits) -> Self {
        let mut plain = Model::new(limits);
        plain.use_safe_retries();
        Self {
            plain,
            of_transfers: Stored::default(),
            of_accounts: Stored::default(),
        }
    }

    pub(crate) fn create_transfers(
        &mut self,
        time: u64,
        events: &[(Transfer, Details)],
    ) -> Vec<u32> {
        run(&mut self.plain, &self.of_transfers, time, events)
    }

    pub(crate) fn create_accounts(&mut self, time: u64, events: &[(Account, Details)]) -> Vec<u32> {
        run(&mut self.plain, &self.of_accounts, time, events)
    }

    pub(crate) fn account(&self, id: u128) -> Option<&Account> {
        self.plain.state.accounts.get(&id)
    }

    pub(crate) fn has_transfer(&self, id: u128) -> bool {
        self.plain.state.transfers.contains_key(&id)
    }

    pub(crate) fn attachment(&self, account: u128) -> Vec<u8> {
        self.account(account).map_or_else(Vec::new, |_| {
            self.of_accounts.borrow()[&account].attachment.clone()
        })
    }

    pub(crate) fn replace(&mut self, account: u128, attachment: &[u8]) -> PutStatus {
        match self.account(account) {
            _ if attachment.len() > 4096 => PutStatus::MalformedDetails,
            None => PutStatus::AccountNotFound,
            Some(_) if self.attachment(account) == attachment => PutStatus::Exists,
            Some(_) => {
                self.of_accounts
                    .get_mut()
                    .entry(account)
                    .or_default()
                    .attachment = attachment.to_vec();
                PutStatus::Created
            }
        }
    }

    /// Closes a ledger's period up to and including a time. The ledger must have accounts, and `now` is the current
    /// time.
    pub(crate) fn close(&mut self, ledger: u32, through: u64, now: u64) -> PutStatus {
        match self.plain.state.closed.entry(ledger).or_default() {
            closed if through <= *closed => PutStatus::Exists,
            _ if through >= now => PutStatus::PeriodNotOver,
            closed => {
                *closed = through;
                PutStatus::Created
            }
        }
    }

    pub(crate) fn reopen(&mut self, ledger: u32, from: u64) -> PutStatus {
        let closed = self.plain.state.closed.entry(ledger).or_default();
        if from > *closed {
            return PutStatus::Exists;
        }
        *closed = from - 1;
        PutStatus::Created
    }

    pub(crate) fn details(&self, transfer: u128) -> Option<Expected> {
        let state = &self.plain.state;
        let hold = state.outcomes.get(&transfer).map(|outcome| match outcome {
            Ended::Open => HoldState::Open,
            Ended::Posted => HoldState::Posted,
            Ended::Voided => HoldState::Voided,
            Ended::Expired => HoldState::Expired,
        });
        let end = hold.and_then(|_| {
            state
                .transfers
                .values()
                .find(|one| resolves(one) && one.pending_id == transfer)
        });
        self.has_transfer(transfer).then(|| Expected {
            hold,
            ended_by: end.map_or(0, Owner::id),
            ..self.of_transfers.borrow()[&transfer].clone()
        })
    }

    /// Returns the ids of an account's open holds, oldest first.
    pub(crate) fn open_holds(&self, account: u128) -> Vec<u128> {
        let state = &self.plain.state;
        let open = state
            .outcomes
            .iter()
            .filter(|(_, outcome)| **outcome == Ended::Open)
            .map(|(id, _)| &state.transfers[id]);
        let mut own = Vec::from_iter(open.filter(|one| one.accounts().contains(&account)));
        own.sort_by_key(|one| one.timestamp.get());
        own.into_iter().map(Owner::id).collect()
    }
}

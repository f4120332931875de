//! Adds details (attachments, value dates and conditions) to the simulated payments. Checks that each
//! stored transfer has the details that were sent with it, and that its version condition held.

use ledger::account::AccountBalance;
use ledger::detail_lookup::{DetailKey, DetailLookup};
use ledger::details::{Details, HoldState, StoredDetails};
use ledger::instruction::operation::LOOKUP_DETAILS;
use ledger::pieces::{self, Events, Subject};
use ledger::status::{CreateResult, CreateTransferStatus, DetailStatus};
use ledger::transfer::{Transfer, TransferFlags};
use zerocopy::{FromBytes, IntoBytes};

use super::{Broken, Chance, Payment, Payments, Scope, World};
use crate::traits::Trait;

fn details_of(world: &World, scope: Scope, transfer: &Transfer) -> StoredDetails {
    let mut lookup = DetailLookup::new([DetailKey::new(Subject::Transfer, transfer.id.get(), 0)]);
    while let Some(keys) = lookup.next_request() {
        let parts = world.read(scope, LOOKUP_DETAILS, keys.as_bytes());
        lookup.answered(&parts);
    }
    lookup.finish().remove(0).unwrap_or_default()
}

/// Returns whether an account had this version when a transfer was applied to it, or would have had it
/// without the account's latest expiries.
///
/// A two-phase commit checks the version when it prepares. A pending transfer may then expire, and
/// change the version, before the commit posts.
fn had_version(
    world: &World,
    account: (Scope, u128),
    mut found: AccountBalance,
    version: u64,
) -> bool {
    if found.version() == version {
        return true;
    }
    let (scope, id) = account;
    let events = (world.the_stack().payments.all.iter()).flat_map(|payment| &payment.events);
    let mut expired = Vec::from_iter(
        events
            .filter(|(own, one)| {
                *own == scope && (one.debit_account_id == id || one.credit_account_id == id)
            })
            .filter(|(_, one)| details_of(world, scope, one).hold == Some(HoldState::Expired))
            .filter_map(|(_, one)| world.stored(scope, one))
            .filter(|hold| hold.expires_at() <= Some(found.timestamp.get())),
    );
    expired.sort_by_key(|hold| (hold.expires_at(), hold.timestamp));
    expired.iter().rev().any(|hold| {
        match hold.debit_account_id == id {
            true => found.debits_pending += hold.amount,
            false => found.credits_pending += hold.amount,
        }
        found.version() == version
    })
}

impl Payment {
    pub(super) fn draw_details(&mut self, world: &World, number: usize) {
        if !world.plan.has(Trait::Details) {
            return;
        }
        let mut chance = Chance::named(world.plan.seed ^ (number as u64) << 32, "details");
        let draw = |(scope, event): &(Scope, Transfer)| {
            if scope.cluster != self.local_cluster {
                return Details::default();
            }
            let length = chance.pick(&[0, 0, 20, 100, 350]);
            let mut details =
                Details::attaching(Vec::from_iter((0..length).map(|_| chance.roll() as u8)));
            details.value_date = chance.pick(&[0, 0, 0, 1 << 50]);
            if [TransferFlags::NONE, TransferFlags::LINKED].contains(&event.flags())
                && chance.permille(150)
            {
                let account = world.newest(*scope, |ledger| {
                    ledger.account(event.credit_account_id.get())
                });
                details.credit_version = account.flatten().map_or(0, |one| one.version());
            }
            details
        };
        self.details = self.events.iter().map(draw).collect();
    }

    pub(super) fn has_condition(&self) -> bool {
        self.details.iter().any(|one| one.credit_version != 0)
    }

    pub(super) fn judge_details(&self, world: &World, number: usize) -> Result<(), Broken> {
        for ((scope, event), sent) in self
            .events
            .iter()
            .zip(&self.details)
            .filter(|(event, _)| world.has_transfer(event))
        {
            let stored = details_of(world, *scope, event);
            if (&stored.attachment, stored.value_date) != (&sent.attachment, sent.value_date) {
                return Err(self.broken(number, "its stored details are not those that were sent"));
            }
            if let Some([_, mut before]) = stored.balances.filter(|_| sent.credit_version != 0) {
                before.credits_posted -= event.amount;
                let account = (*scope, event.credit_account_id.get());
                if !had_version(world, account, before, sent.credit_version) {
                    return Err(
                        self.broken(number, "it was booked, although its account had changed")
                    );
                }
            }
        }
        Ok(())
    }
}

impl Payments {
    fn encode<'a>(
        &self,
        payments: &[usize],
        mut transfers: impl Iterator<Item = &'a Transfer>,
    ) -> Events {
        let (mut events, none) = (Events::default(), Details::default());
        for payment in payments.iter().map(|number| &self.all[*number]) {
            for (at, transfer) in transfers.by_ref().take(payment.events.len()).enumerate() {
                events.transfer(transfer, payment.details.get(at).unwrap_or(&none));
            }
        }
        events
    }

    /// Returns the transfers of these payments. Each is preceded by the extra events that carry its details.
    pub(super) fn with_details(&self, payments: &[usize], transfers: &[Transfer]) -> Vec<Transfer> {
        <[Transfer]>::ref_from_bytes(&self.encode(payments, transfers.iter()).bytes)
            .expect("events")
            .to_vec()
    }

    /// Returns the transfer at a position of a payment's chain. Positions also count the extra events
    /// that carry details.
    pub(super) fn transfer_at(&self, number: usize, position: usize) -> Option<&(Scope, Transfer)> {
        let events = &self.all[number].events;
        let encoded = self.encode(&[number], events.iter().map(|(_, event)| event));
        (events.iter().zip(encoded.counts))
            .flat_map(|(event, pieces)| std::iter::repeat_n(event, pieces as usize + 1))
            .nth(position)
    }

    /// Returns one result for each transfer, without the results of the extra events that carry details.
    ///
    /// A failed version condition is reported as `CreditAccountNotFound`, so that the other checkers
    /// see an ordinary status that uses up the id.
    pub(super) fn without_pieces(
        &self,
        payments: &[usize],
        results: &[CreateResult],
    ) -> Vec<CreateResult> {
        let transfers = payments
            .iter()
            .flat_map(|number| &self.all[*number].events)
            .map(|(_, event)| event);
        let mut results = pieces::fold(results, &self.encode(payments, transfers).counts, false);
        for result in results
            .iter_mut()
            .filter(|one| one.detail_status() == Some(DetailStatus::CreditAccountChanged))
        {
            result
                .status
                .set(CreateTransferStatus::CreditAccountNotFound.number());
        }
        results
    }
}

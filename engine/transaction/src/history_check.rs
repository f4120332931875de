//! Detects that a remote region has lost data, by querying it for payments that were posted here.
//!
//! A group posts only after all groups of the chain have reserved, and groups keep their records permanently. A
//! *partner* is a remote group that took part in a payment. If a partner does not know a posted payment, or has voided
//! it, then the partner or its decider was restored from a backup or formatted again. The group's ledger stores the
//! payments to check (`ledger::partners`), and flags those that are missing.
//!
//! A restore can come at any time, so a payment that the partner has confirmed may be lost later. A restore loses the
//! end of the partner's log. Each round therefore queries the partner again for the *witness*, the confirmed payment
//! that the partner posted last by its own timestamps. As long as the partner reports the same timestamp for the
//! witness, the partner still has all confirmed payments.
//!
//! A partner that has accepted the loss of old rows no longer knows the payments of that time, although
//! its balances include them. Those payments are not checked.

use std::collections::BTreeMap;

use ledger::instruction::operation;
use ledger::partners::PartnerPayment;
use ledger::transaction::{Answer, Resolve, State, TELL};
use zerocopy::IntoBytes;

use crate::regions::Regions;
use crate::{Ask, address};

/// The maximum time by which a group may post a payment later than its partner does, as measured by their two clocks.
const POST_DELAY_NS: u64 = 10_000_000_000;

/// Returns whether the partner's record of a payment may be in rows that the partner has lost, in a loss that an
/// operator has accepted.
fn may_be_lost_row(payment: &PartnerPayment, answer: &Answer) -> bool {
    let last_loss = answer.first_group.get();
    answer.state.get() == State::Unknown as u32
        && last_loss != 0
        && payment.timestamp.get() <= last_loss.saturating_add(POST_DELAY_NS)
}

/// The check that remote groups (partners) still have one group's payments. Like the rest of the
/// crate it does no I/O.
#[derive(Debug)]
pub struct HistoryCheck {
    /// The lower 32 bits of the local cluster's number.
    local_cluster: u32,
    group: u64,
    /// The progress with each partner, by its address.
    confirmed: BTreeMap<u64, Confirmed>,
}

/// The payments that one partner has confirmed as posted.
#[derive(Clone, Copy, Debug)]
struct Confirmed {
    /// The local timestamp below which all payments are confirmed.
    before: u64,
    witness: PartnerPayment,
    /// The partner's timestamp of the witness, which is the confirmed payment that it posted last.
    posted_at: u64,
}

/// A request for a partner, with the payments that it checks.
#[derive(Debug)]
#[non_exhaustive]
pub struct Inquiry {
    /// The request for the partner's peering port.
    pub ask: Ask,
    /// The confirmed payment that the partner posted last, if any, and then the unconfirmed
    /// payments.
    payments: Vec<PartnerPayment>,
    confirmed: Option<Confirmed>,
}

impl HistoryCheck {
    /// Creates the check for one group of the cluster `local_cluster`.
    #[must_use]
    pub const fn new(local_cluster: u32, group: u64) -> Self {
        Self {
            local_cluster,
            group,
            confirmed: BTreeMap::new(),
        }
    }

    /// Returns the requests of one round. `payments` is the group's reply to
    /// `GET_PARTNER_PAYMENTS`.
    #[must_use]
    pub fn inquiries(&self, payments: &[PartnerPayment], map: &Regions) -> Vec<Inquiry> {
        let inquiry = |payments: &[PartnerPayment]| {
            let partner = payments[0].partner.get();
            // A restored cluster answers for the payments of the cluster that it replaces.
            let current = map.current_address(partner)?;
            let is_remote = address::cluster(current) != self.local_cluster;
            if !is_remote || payments.iter().any(PartnerPayment::is_missing) {
                return None;
            }
            let confirmed = self.confirmed.get(&partner).copied();
            let since = confirmed.map_or(0, |confirmed| confirmed.before);
            let newer = payments.iter().filter(|one| one.timestamp.get() >= since);
            let witness = confirmed.map(|confirmed| confirmed.witness);
            let payments: Vec<PartnerPayment> = witness.into_iter().chain(newer.copied()).collect();
            let query_state = |one: &PartnerPayment| Resolve {
                number: one.number,
                posts: TELL.into(),
                ..Resolve::default()
            };
            let request = crate::resolving(current, payments.iter().map(query_state));
            Some(Inquiry {
                ask: request,
                payments,
                confirmed,
            })
        };
        let payments = Vec::from_iter(payments.iter().copied().filter(|one| !one.is_settlement()));
        let partners = payments.chunk_by(|one, other| one.partner == other.partner);
        partners.filter_map(inquiry).collect()
    }

    /// Processes a partner's answer, which is empty if the partner did not respond. If the partner
    /// lacks a payment, it returns the request that marks the payment as missing in the local
    /// group.
    pub fn answered(&mut self, inquiry: &Inquiry, answer: &[u8]) -> Option<Ask> {
        let answers = crate::answers(answer, inquiry.payments.len())?;
        let is = |answer: &Answer, state| answer.state.get() == state as u32;
        let partner = inquiry.payments[0].partner.get();
        let went_back = inquiry.confirmed.is_some_and(|confirmed| {
            !is(&answers[0], State::Posted) || answers[0].timestamp.get() != confirmed.posted_at
        });
        let all = || {
            let all = inquiry.payments.iter().zip(answers.iter());
            all.filter(|(payment, answer)| !may_be_lost_row(payment, answer))
        };
        // Only posted payments count as confirmed. A partner that was restored to the reserved state
        // may still void the payment.
        let posted = || all().take_while(|(_, answer)| is(answer, State::Posted));
        if went_back {
            // Forget the confirmations, so that the next round checks all payments again.
            self.confirmed.remove(&partner);
        } else if let Some((witness, answer)) = posted().max_by_key(|(_, it)| it.timestamp.get()) {
            let ends = posted().map(|(payment, _)| payment.timestamp.get() + 1);
            let before = inquiry.confirmed.map_or(0, |confirmed| confirmed.before);
            let confirmed = Confirmed {
                before: ends.fold(before, u64::max),
                witness: *witness,
                posted_at: answer.timestamp.get(),
            };
            self.confirmed.insert(partner, confirmed);
        }
        let (lost, _) = all().find(|(_, it)| !is(it, State::Posted) && !is(it, State::Reserved))?;
        let missing = lost.marked(PartnerPayment::MISSING);
        Some(Ask {
            group: self.group,
            operation: operation::MARK_PARTNER_PAYMENTS,
            body: missing.as_bytes().to_vec(),
        })
    }
}

#[cfg(test)]
mod tests {
    use zerocopy::FromBytes;

    use super::*;

    /// Runs a round about the payments 1, 2 and 3, which were posted here in this order. `there` has
    /// each payment's state and timestamp at the partner. Returns the payments that the round checked,
    /// and the one that it found missing.
    fn round(check: &mut HistoryCheck, there: [(State, u64); 3]) -> (Vec<u64>, Option<u64>) {
        round_after_loss(check, there, 0)
    }

    /// Acts as `round`, but the partner has accepted the loss of its rows up to the time `last_loss`. The payments are
    /// a minute apart.
    fn round_after_loss(
        check: &mut HistoryCheck,
        there: [(State, u64); 3],
        last_loss: u64,
    ) -> (Vec<u64>, Option<u64>) {
        const MINUTE: u64 = 60_000_000_000;
        let map = "[[region]]\nname = 'us'\ncluster = 2\nledgers = ['1..9']\npeering = ['us:1']";
        let map = Regions::parse(map.as_bytes()).expect("a valid map");
        let payments = [1, 2, 3].map(|at: u64| {
            let mut payment = PartnerPayment::default();
            (payment.partner, payment.timestamp) = (address::of(2, 0).into(), (at * MINUTE).into());
            payment
        });
        let inquiry = check.inquiries(&payments, &map).remove(0);
        let queried = Vec::from_iter(
            inquiry
                .payments
                .iter()
                .map(|one| one.timestamp.get() / MINUTE),
        );
        let answers = queried.iter().map(|at| Answer {
            state: (there[*at as usize - 1].0 as u32).into(),
            timestamp: there[*at as usize - 1].1.into(),
            first_group: (last_loss * MINUTE).into(),
            ..Answer::default()
        });
        let flag_request = check.answered(&inquiry, Vec::from_iter(answers).as_bytes());
        let missing = flag_request
            .map(|flag_request| PartnerPayment::read_from_bytes(&flag_request.body).expect("one"));
        (
            queried,
            missing.map(|payment| payment.timestamp.get() / MINUTE),
        )
    }

    #[test]
    fn only_the_payments_after_an_accepted_loss_can_be_missing() {
        let mut check = HistoryCheck::new(1, 0);
        let mut there = [
            (State::Unknown, 0),
            (State::Unknown, 0),
            (State::Posted, 30),
        ];
        assert_eq!(
            round_after_loss(&mut check, there, 2),
            (vec![1, 2, 3], None)
        );
        there[2].0 = State::Unknown;
        assert_eq!(round_after_loss(&mut check, there, 2), (vec![3], Some(3)));
    }

    #[test]
    fn a_payment_that_a_partner_has_only_reserved_is_asked_about_again() {
        let mut check = HistoryCheck::new(1, 0);
        let mut there = [
            (State::Posted, 10),
            (State::Reserved, 40),
            (State::Posted, 30),
        ];
        assert_eq!(round(&mut check, there), (vec![1, 2, 3], None));
        there[1].0 = State::Void;
        assert_eq!(round(&mut check, there), (vec![1, 2, 3], Some(2)));
    }

    #[test]
    fn a_loss_is_found_although_the_partner_has_the_payment_that_was_posted_last_here() {
        let mut check = HistoryCheck::new(1, 0);
        let mut there = [10, 30, 20].map(|at| (State::Posted, at));
        assert_eq!(round(&mut check, there), (vec![1, 2, 3], None));
        assert_eq!(round(&mut check, there), (vec![2], None));
        there[1].0 = State::Unknown;
        assert_eq!(round(&mut check, there), (vec![2], Some(2)));
    }

    #[test]
    fn a_loss_is_found_although_a_retry_has_repeated_the_witness() {
        let mut check = HistoryCheck::new(1, 0);
        round(&mut check, [10, 20, 30].map(|at| (State::Posted, at)));
        let there = [
            (State::Posted, 10),
            (State::Unknown, 0),
            (State::Posted, 50),
        ];
        assert_eq!(round(&mut check, there), (vec![3], None));
        assert_eq!(round(&mut check, there), (vec![1, 2, 3], Some(2)));
    }
}

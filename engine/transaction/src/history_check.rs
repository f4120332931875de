//! Detects that a remote region has lost data, by asking it about payments that were posted here.
//!
//! A group posts only after all groups of the chain have reserved, and groups keep their records
//! permanently. If a partner does not know such a payment, or has voided it, then the partner or
//! its decider was restored from a backup or formatted again. The group's ledger stores the
//! payments to ask about (`ledger::partners`), and marks those that are missing.

use std::collections::BTreeMap;

use ledger::instruction::operation;
use ledger::partners::PartnerPayment;
use ledger::transaction::{Answer, Resolve, State, TELL};
use zerocopy::IntoBytes;

use crate::regions::Regions;
use crate::{Ask, address};

/// The check of one group's partners. Like the rest of the crate it does no I/O.
#[derive(Debug)]
pub struct HistoryCheck {
    /// The lower 32 bits of the local cluster's number.
    home: u32,
    group: u64,
    /// For each partner's address, the timestamp of the oldest payment that the next round checks.
    confirmed: BTreeMap<u64, u64>,
}

/// A request for a partner, with the payments that it asks about.
#[derive(Debug)]
#[non_exhaustive]
pub struct Inquiry {
    /// The request for the partner's peering port.
    pub ask: Ask,
    payments: Vec<PartnerPayment>,
}

impl HistoryCheck {
    /// Begins to check the partners of a group of the cluster `home`.
    #[must_use]
    pub const fn new(home: u32, group: u64) -> Self {
        Self {
            home,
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
            let cluster = address::cluster(partner);
            let is_asked = cluster != self.home && !map.has_lost(cluster);
            map.of_cluster(cluster)?;
            if !is_asked || payments.iter().any(PartnerPayment::is_missing) {
                return None;
            }
            // The newest confirmed payment is asked about again, because a restore may come at any
            // time.
            let since = self.confirmed.get(&partner).copied().unwrap_or(0);
            let newer = payments.iter().filter(|one| one.timestamp.get() >= since);
            let payments: Vec<PartnerPayment> = newer.copied().collect();
            let tell = |one: &PartnerPayment| Resolve {
                number: one.number,
                posts: TELL.into(),
                ..Resolve::default()
            };
            let ask = Ask::resolving(partner, payments.iter().map(tell));
            (!payments.is_empty()).then_some(Inquiry { ask, payments })
        };
        let partners = payments.chunk_by(|one, other| one.partner == other.partner);
        partners.filter_map(inquiry).collect()
    }

    /// Processes a partner's answer, which is empty if the partner did not respond. If the partner
    /// lacks a payment, it returns the request that marks the payment as missing in the local
    /// group.
    pub fn answered(&mut self, inquiry: &Inquiry, answer: &[u8]) -> Option<Ask> {
        let answers = crate::answers(answer, inquiry.payments.len())?;
        let has = |state| {
            matches!(
                State::from_number(state),
                Some(State::Posted | State::Reserved)
            )
        };
        let Some(at) = answers.iter().position(|answer| !has(answer.state.get())) else {
            // A partner that has only reserved may still void, if it was restored to that state.
            let is_open = |answer: &Answer| answer.state.get() == State::Reserved as u32;
            let open = answers.iter().position(is_open);
            let newest = open.map_or(inquiry.payments.last(), |at| inquiry.payments.get(at))?;
            self.confirmed
                .insert(newest.partner.get(), newest.timestamp.get());
            return None;
        };
        let missing = inquiry.payments[at].marked(PartnerPayment::MISSING);
        Some(Ask {
            group: self.group,
            operation: operation::MARK_PARTNER_PAYMENTS,
            body: missing.as_bytes().to_vec(),
        })
    }
}

#[test]
fn a_payment_that_a_partner_has_only_reserved_is_asked_about_again() {
    let partner = address::of(2, 0);
    let payments = [10, 20].map(|at: u64| {
        let mut payment = PartnerPayment::default();
        (payment.partner, payment.timestamp) = (partner.into(), at.into());
        payment
    });
    let inquiry = Inquiry {
        ask: Ask::resolving(partner, [].into_iter()),
        payments: payments.into(),
    };
    for (first, since) in [(State::Reserved, 10), (State::Posted, 20)] {
        let answers = [first, State::Posted].map(|state| Answer {
            state: (state as u32).into(),
            ..Answer::default()
        });
        let mut check = HistoryCheck::new(1, 0);
        assert!(check.answered(&inquiry, answers.as_bytes()).is_none());
        assert_eq!(check.confirmed[&partner], since);
    }
}

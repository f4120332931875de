//! A table of the newest payments that a group has posted together with its partners, which are
//! groups in other regions.
//!
//! A partner remembers every transaction that it took part in, unless it was restored from a backup or formatted again.
//! To detect such a loss, each node queries the partners about these payments (`transaction::history_check`), and marks
//! a payment as missing if the partner no longer has it.
//!
//! - Checking only the newest payment is not enough. A partner may have that payment and still have lost an older one,
//!   because the two regions work on payments in different orders, and a retry can repeat a payment after the restore.
//!   The table therefore divides time into *periods* of 100 ms, and keeps all payments of the last 256 periods that had
//!   any.
//! - If there are too many payments, one is dropped from the busiest period. A burst of payments after a restore thus
//!   evicts payments of the same burst, and not the older payments that the partner has lost.
//! - A missing payment stays in the table until an operator dismisses it.
//! - If the operator has settled the loss by hand, the table records that permanently, so that no reconciliation books
//!   the loss a second time.
//! - The table is replicated state from format level 5 on, and snapshots contain it.

use std::collections::{BTreeMap, VecDeque};

use machine::levels::Features;
use zerocopy::little_endian::{U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::records::mutants::{Mutant, is_planted};

const PERIOD_NS: u64 = 100_000_000;
/// The maximum number of periods for which a partner's payments are kept.
const PERIODS_MAX: usize = 256;
/// The maximum number of payments that are kept with one partner.
const PAYMENTS_MAX: usize = 4 * PERIODS_MAX;
/// The maximum number of partners for which a group keeps payments.
const PARTNERS_MAX: usize = 4096;
/// The maximum number of payments in one reply. Each partner's newest payment, its missing payment
/// and its settlement always fit.
const REPLY_MAX: usize = 4 * PARTNERS_MAX;

/// A payment that the group has posted together with a partner.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    FromBytes,
    IntoBytes,
    Immutable,
    KnownLayout,
    Unaligned,
)]
#[repr(C)]
#[non_exhaustive]
pub struct PartnerPayment {
    /// The number of the payment's transaction.
    pub number: U128,
    /// The address of the partner group.
    pub partner: U64,
    /// The timestamp at which this group posted the payment.
    pub timestamp: U64,
    /// The payment's status: 0, [`PartnerPayment::MISSING`], [`PartnerPayment::DISMISSED`] or
    /// [`PartnerPayment::SETTLED`].
    pub mark: U64,
}

impl PartnerPayment {
    /// The status of a payment that the partner no longer has.
    pub const MISSING: u64 = 1;
    /// The status that makes the group forget all payments with this partner so far. It occurs only
    /// in requests.
    pub const DISMISSED: u64 = 2;
    /// The status of a record that stands for a manual settlement. The record says that an operator has settled all
    /// payments that the partner's cluster has lost, up to the record's timestamp.
    pub const SETTLED: u64 = 3;

    /// Returns the same payment with this status.
    #[must_use]
    pub fn marked(mut self, mark: u64) -> Self {
        self.mark = mark.into();
        self
    }

    /// Returns true if the partner no longer has this payment.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        self.mark.get() == Self::MISSING
    }

    /// Returns true if this record stands for an operator's manual settlement.
    #[must_use]
    pub fn is_settlement(&self) -> bool {
        self.mark.get() == Self::SETTLED
    }
}

#[derive(Default)]
struct Partner {
    /// The payments of each recent period, oldest first. No period is empty.
    periods: VecDeque<VecDeque<PartnerPayment>>,
    /// The number of payments in `periods`.
    count: usize,
    /// An upper bound on the number of payments in any period but the newest.
    older_max: usize,
    missing: Option<PartnerPayment>,
    /// The record of the latest manual settlement.
    settlement: Option<PartnerPayment>,
}

impl Partner {
    fn push(&mut self, payment: PartnerPayment) {
        let period = |one: &PartnerPayment| one.timestamp.get() / PERIOD_NS;
        match self.periods.back_mut() {
            Some(last) if last.back().map(period) == Some(period(&payment)) => {
                last.push_back(payment);
            }
            last => {
                self.older_max = self.older_max.max(last.map_or(0, |last| last.len()));
                self.periods.push_back([payment].into());
            }
        }
        self.count += 1;
        if self.periods.len() > PERIODS_MAX {
            self.count -= self.periods.pop_front().map_or(0, |oldest| oldest.len());
        }
        if self.count > PAYMENTS_MAX
            && let Some(busiest) = self.busiest()
        {
            busiest.pop_front();
            if busiest.capacity() > 2 * busiest.len() {
                busiest.shrink_to_fit();
            }
            self.count -= 1;
        }
    }

    /// Returns the period with the most payments, or the newest such period in a tie. Under load that is nearly always
    /// the current period, which is found without a search.
    fn busiest(&mut self) -> Option<&mut VecDeque<PartnerPayment>> {
        if self.periods.back()?.len() >= self.older_max {
            return self.periods.back_mut();
        }
        let busiest = self.periods.iter_mut().max_by_key(|period| period.len())?;
        self.older_max = busiest.len();
        Some(busiest)
    }

    /// Returns at most `most` payments, oldest first, followed by the missing payment and the settlement record. If not
    /// all payments fit, it takes the same number from each of the newest periods.
    fn sample(&self, most: usize) -> impl Iterator<Item = &PartnerPayment> {
        let each = match self.count <= most {
            true => most,
            false => (most / self.periods.len()).max(1),
        };
        let periods = self
            .periods
            .range(self.periods.len().saturating_sub(most)..);
        periods
            .flat_map(move |period| period.range(period.len().saturating_sub(each)..))
            .chain(&self.missing)
            .chain(&self.settlement)
    }
}

/// All partners of one group, by address.
#[derive(Default)]
pub(crate) struct Partners(BTreeMap<u64, Partner>);

impl Partners {
    /// Records a posted payment. It does nothing if the address has no cluster number, because such
    /// a group is local.
    pub(crate) fn posted(&mut self, partner: u64, number: u128, timestamp: u64) {
        if partner >> 32 == 0 {
            return;
        }
        self.insert(PartnerPayment {
            number: number.into(),
            partner: partner.into(),
            timestamp: timestamp.into(),
            mark: U64::ZERO,
        });
    }

    /// Adds a missing payment, a settlement record, or an ordinary payment. An ordinary payment must be newer than all
    /// others with the same partner.
    pub(crate) fn insert(&mut self, payment: PartnerPayment) {
        let address = payment.partner.get();
        if self.0.len() == PARTNERS_MAX && !self.0.contains_key(&address) {
            return;
        }
        let partner = self.0.entry(address).or_default();
        if payment.is_missing() {
            partner.missing.get_or_insert(payment);
        } else if payment.is_settlement() {
            let both = partner.settlement.into_iter().chain([payment]);
            partner.settlement = both.max_by_key(|one| one.timestamp.get());
        } else {
            partner.push(payment);
        }
    }

    /// Applies a request that marks payments or records settlements.
    pub(crate) fn mark(&mut self, all: &[PartnerPayment], features: Features) {
        for marked in all {
            match marked.is_settlement() && features.settled_losses {
                true => self.insert(*marked),
                false => self.set_status(marked),
            }
        }
    }

    /// Marks a payment as missing, or dismisses its partner's payments.
    fn set_status(&mut self, marked: &PartnerPayment) {
        let address = marked.partner.get();
        if marked.mark.get() == PartnerPayment::DISMISSED {
            if let Some(settlement) = self.0.remove(&address).and_then(|it| it.settlement) {
                self.insert(settlement);
            }
            return;
        }
        // Only a payment that is still in the table is marked, so a check that began before a
        // dismissal cannot undo the dismissal.
        let unmarked = marked.marked(0);
        let is_kept = |partner: &Partner| partner.periods.iter().any(|all| all.contains(&unmarked));
        let is_new = marked.is_missing() && self.0.get(&address).is_some_and(is_kept);
        if is_new && !is_planted(Mutant::MissingPaymentIgnored) {
            self.insert(*marked);
        }
    }

    /// Returns all payments, in the order in which [`Self::insert`] restores them.
    pub(crate) fn all(&self) -> impl Iterator<Item = &PartnerPayment> {
        self.0
            .values()
            .flat_map(|partner| partner.sample(PAYMENTS_MAX))
    }

    /// Returns as many of each partner's payments as fit into a reply.
    pub(crate) fn reply(&self) -> impl Iterator<Item = &PartnerPayment> {
        let most = REPLY_MAX / self.0.len().max(1) - 2;
        self.0
            .values()
            .flat_map(move |partner| partner.sample(most))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const US: u64 = 1 << 32;

    fn numbers(partners: &Partners) -> Vec<(u128, bool)> {
        let all = partners.all();
        all.map(|one| (one.number.get(), one.is_missing()))
            .collect()
    }

    #[test]
    fn payments_of_one_period_outlive_each_other_and_a_burst_after_them() {
        let mut partners = Partners::default();
        for (number, ms) in [(1, 10), (2, 10), (3, 20)] {
            partners.posted(US, number, ms * 1_000_000);
        }
        partners.posted(3, 4, 0);
        assert_eq!(numbers(&partners), [(1, false), (2, false), (3, false)]);

        (10..20_000).for_each(|at| partners.posted(US, at.into(), 9 * PERIOD_NS + at * 1_000_000));
        let kept = numbers(&partners);
        assert_eq!(kept.len(), PAYMENTS_MAX);
        assert_eq!(kept[..3], [(1, false), (2, false), (3, false)]);
        assert_eq!(kept.last(), Some(&(19_999, false)));

        let mut restored = Partners::default();
        partners.all().for_each(|one| restored.insert(*one));
        assert_eq!(numbers(&restored), kept);
    }

    #[test]
    fn a_reply_about_many_partners_covers_every_period() {
        let mut partners = Partners::default();
        for (partner, at) in (0..40).flat_map(|partner| (0..1_000).map(move |at| (partner, at))) {
            partners.posted(US + partner, at.into(), at * PERIOD_NS / 10);
        }
        assert!(partners.reply().count() <= REPLY_MAX);
        let first = partners.reply().filter(|one| one.partner.get() == US);
        let mut periods = Vec::from_iter(first.map(|one| one.timestamp.get() / PERIOD_NS));
        periods.dedup();
        assert_eq!(periods, Vec::from_iter(0..100));
    }

    #[test]
    fn a_missing_payment_stays_until_it_is_dismissed() {
        let mut partners = Partners::default();
        partners.posted(US, 1, 0);
        let payment = *partners.all().next().expect("it was posted");
        partners.set_status(&payment.marked(PartnerPayment::MISSING));
        (2..1_000).for_each(|number| partners.posted(US, number, number as u64 * PERIOD_NS));
        assert_eq!(numbers(&partners).len(), PERIODS_MAX + 1);
        assert_eq!(numbers(&partners).last(), Some(&(1, true)));

        partners.set_status(&payment.marked(PartnerPayment::DISMISSED));
        partners.posted(US, 1_000, 1_000 * PERIOD_NS);
        partners.set_status(&payment.marked(PartnerPayment::MISSING));
        assert_eq!(numbers(&partners), [(1_000, false)]);
    }

    #[test]
    fn a_settlement_is_recorded_from_its_level_on_and_outlasts_dismissals_and_snapshots() {
        for (settled_losses, kept) in [(false, 0), (true, 1)] {
            let features = Features {
                settled_losses,
                ..Features::default()
            };
            let mut partners = Partners::default();
            partners.posted(US, 1, 5);
            let payment = *partners.all().next().expect("it was posted");
            let marks = [PartnerPayment::SETTLED, PartnerPayment::DISMISSED];
            let marks = marks.map(|mark| payment.marked(mark));
            partners.mark(&marks, features);
            let mut restored = Partners::default();
            partners.all().for_each(|one| restored.insert(*one));
            restored.mark(&marks[1..], features);
            assert_eq!(Vec::from_iter(restored.reply().copied()), marks[..kept]);
        }
    }
}

//! The losses that operators have settled by hand, which a reconciliation must not book again.
//!
//! A region records such a settlement with the cluster that lost the payments, and with a time. It covers
//! every payment that the region posted up to that time and whose part in that cluster is gone. The
//! region cannot list those payments, because it checks only a sample of them.

use std::collections::BTreeMap;

use ledger::instruction::operation;
use ledger::partners::PartnerPayment;
use ledger::transaction::State;

use crate::address;
use crate::reconcile::Interrupted;
use crate::reconcile::exchange::Exchange;
use crate::reconcile::payment::Payment;
use crate::regions::Regions;

/// The time of the latest settlement, by the current numbers of the cluster that has recorded it and of
/// the cluster that lost the payments.
#[derive(Default)]
pub(super) struct Settlements(BTreeMap<(u32, u32), u64>);

impl Settlements {
    /// Reads the settlements that these groups have recorded.
    pub(super) async fn read(
        map: &Regions,
        exchange: &Exchange,
        groups: &[u64],
    ) -> Result<Self, Interrupted> {
        let mut times = BTreeMap::new();
        for &group in groups {
            let list = operation::GET_PARTNER_PAYMENTS;
            let records: Vec<PartnerPayment> = exchange.one(group, list, &[]).await?;
            for record in records.iter().filter(|one| one.is_settlement()) {
                if let Some(loser) = map.answering_for(address::cluster(record.partner.get())) {
                    let clusters = (address::cluster(group), loser.cluster as u32);
                    let time = times.entry(clusters).or_default();
                    *time = record.timestamp.get().max(*time);
                }
            }
        }
        Ok(Self(times))
    }

    /// Returns whether a settlement covers a partial payment.
    pub(super) fn cover(&self, map: &Regions, payment: &Payment) -> bool {
        let losers = payment.possible_losers(map);
        payment.parts(State::Posted).any(|(group, part)| {
            let time_with = |loser: &u32| self.0.get(&(address::cluster(group), *loser));
            let mut times = losers.iter().filter_map(time_with);
            times.any(|time| part.timestamp.get() <= *time)
        })
    }
}

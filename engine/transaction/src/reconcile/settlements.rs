//! The losses that operators have settled by hand, which a reconciliation must not book again.
//!
//! A region's record of such a settlement names the cluster that lost the payments, and a time. The settlement covers
//! every payment that the region posted up to that time and that the named cluster has lost. The region cannot list
//! those payments, because it checks only a sample of them.

use std::collections::{BTreeMap, BTreeSet};

use ledger::instruction::operation;
use ledger::partners::PartnerPayment;
use ledger::transaction::State;

use crate::address;
use crate::reconcile::Interrupted;
use crate::reconcile::exchange::Exchange;
use crate::reconcile::payment::Payment;
use crate::regions::Regions;

/// The time of the latest settlement for each pair of clusters: the cluster that recorded the settlement, and the
/// cluster that lost the payments. Both are identified by their current numbers.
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

    /// Returns the clusters in which an operator has settled this partial payment by hand.
    pub(super) fn covering(&self, map: &Regions, payment: &Payment) -> BTreeSet<u32> {
        let losers = payment.possible_losers(map);
        let covered = payment.parts(State::Posted).filter_map(|(group, part)| {
            let cluster = address::cluster(group);
            let mut times = (losers.iter()).filter_map(|loser| self.0.get(&(cluster, *loser)));
            let is_covered = times.any(|time| part.timestamp.get() <= *time);
            is_covered.then_some(cluster)
        });
        covered.collect()
    }
}

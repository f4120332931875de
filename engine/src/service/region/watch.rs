//! Watches a region's payments with other regions, on a thread of its own beside the resolver.
//!
//! - It asks the partners of each group whether they still have what was posted here
//!   ([`transaction::history_check`]), and reports `region_went_back` if one does not.
//! - It reports `transaction_stuck` if a reservation is open long after resolvers should have ended
//!   it.
//! - It reads the node's own replicas, so every node reports what the groups have recorded.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ledger::instruction::operation;
use ledger::partners::PartnerPayment;
use ledger::transaction::{OpenFilter, OpenTransaction};
use raft::ids::{GroupId, NodeId};
use shard::metrics::kinds;
use transaction::address;
use transaction::history_check::HistoryCheck;
use zerocopy::{FromBytes, IntoBytes};

use crate::client::Client;
use crate::config::Layout;
use crate::service::region::foreign::Foreign;
use crate::service::region::{Region, Source, name_of};
use crate::service::resolver::unfinished;
use crate::telemetry::trouble::Trouble;

/// A reservation is stuck when its age exceeds this multiple of the map's `patience` timeout.
const STUCK_AFTER_PATIENCES: u64 = 3;

/// The most open payments that are listed for one group.
const LISTED_MAX: u32 = 8_000;

/// Returns the deciding cluster and the age of each payment between regions that has been open in this
/// node's replicas for at least `age_ns`.
fn open_payments(
    client: &mut Client,
    (node, layout): (NodeId, &Layout),
    age_ns: u64,
) -> Vec<(u32, u64)> {
    let mut all = Vec::new();
    for (group, time) in unfinished(client, node, layout) {
        let filter = OpenFilter {
            before: time.saturating_add(1).saturating_sub(age_ns).into(),
            limit: LISTED_MAX.into(),
            ..OpenFilter::default()
        };
        let body = filter.as_bytes().to_vec();
        let reply = client.read_local(node, group, operation::GET_OPEN_TRANSACTIONS, body);
        let reply = reply.unwrap_or_default();
        let open = <[OpenTransaction]>::ref_from_bytes(&reply).unwrap_or_default();
        all.extend(open.iter().map(|one| {
            (
                address::cluster(one.first_group.get()),
                time.saturating_sub(one.since.get()),
            )
        }));
    }
    // The decider's address includes a cluster only if the chain spans regions.
    all.retain(|(decider, _)| *decider != 0);
    all
}

/// Publishes the number of open payments, the age of the oldest, and the clusters that they wait for.
pub(crate) fn count_open_payments(region: &Region, client: &mut Client, own: (NodeId, &Layout)) {
    let open = open_payments(client, own, 0);
    let mut shared = region.findings();
    shared.own.open_payments = open.len() as u64;
    shared.own.oldest_open_ns = open.iter().map(|(_, age)| *age).max().unwrap_or(0);
    shared.awaited = open.iter().map(|(decider, _)| *decider).collect();
}

/// The checker of cross-region payments. Each node of a region has one.
pub(crate) struct Watch {
    region: Region,
    layout: Layout,
    node: NodeId,
    client: Client,
    /// Separate connections to remote regions, so that an unresponsive partner does not delay the
    /// resolver.
    foreign: Foreign,
    checks: Vec<HistoryCheck>,
    /// For each group, the partner clusters that were missing a payment at the last check.
    went_back: BTreeMap<u64, BTreeSet<u32>>,
}

impl Watch {
    pub(crate) fn new(region: &Region, layout: &Layout, node: NodeId, client: Client) -> Self {
        let check = |group| HistoryCheck::new(layout.cluster as u32, group);
        Self {
            region: region.clone(),
            layout: layout.clone(),
            node,
            client,
            foreign: Foreign::new(region.clone()),
            checks: (0..layout.groups).map(check).collect(),
            went_back: BTreeMap::new(),
        }
    }

    /// Checks all groups once, and publishes the troubles. A request that fails is repeated in the
    /// next round.
    pub(crate) fn round(&mut self) {
        self.region.refresh();
        self.foreign.refresh();
        for group in 0..self.layout.groups {
            self.check_partners(group);
        }
        let went_back: BTreeSet<u32> = self.went_back.values().flatten().copied().collect();
        let mut troubles: Vec<Trouble> = went_back.iter().map(|one| self.went_back(*one)).collect();
        troubles.extend(self.stuck_deciders().iter().map(|one| self.stuck(*one)));
        self.region.report(Source::Watch, &troubles);
    }

    fn check_partners(&mut self, group: u64) {
        let Some(reply) = self.read(GroupId(group), operation::GET_PARTNER_PAYMENTS, &[]) else {
            return;
        };
        let payments = <[PartnerPayment]>::ref_from_bytes(&reply).unwrap_or_default();
        let missing = payments.iter().filter(|payment| payment.is_missing());
        let clusters = missing.map(|payment| address::cluster(payment.partner.get()));
        self.went_back.insert(group, clusters.collect());
        let check = &mut self.checks[group as usize];
        for inquiry in check.inquiries(payments, self.region.map()) {
            if let Some(mark) = check.answered(&inquiry, &self.foreign.ask(&inquiry.ask)) {
                drop(
                    self.client
                        .request(GroupId(group), mark.operation, mark.body),
                );
            }
        }
    }

    /// Returns the clusters whose decision a stuck reservation waits for.
    fn stuck_deciders(&mut self) -> BTreeSet<u32> {
        let age_ns = self
            .region
            .map()
            .patience_ns
            .saturating_mul(STUCK_AFTER_PATIENCES);
        let stuck = open_payments(&mut self.client, (self.node, &self.layout), age_ns);
        let mut deciders = BTreeSet::from_iter(stuck.into_iter().map(|(decider, _)| decider));
        // A group of this cluster that cannot decide has no leader, which is a trouble of its own.
        deciders.remove(&(self.layout.cluster as u32));
        deciders
    }

    fn read(&mut self, group: GroupId, operation: u8, body: &[u8]) -> Option<Bytes> {
        self.client
            .read_local(self.node, group, operation, body.to_vec())
            .ok()
    }

    fn went_back(&self, cluster: u32) -> Trouble {
        let partner = name_of(self.region.map(), cluster);
        Trouble {
            what: kinds::REGION_WENT_BACK,
            is_failure: true,
            text: format!(
                "{partner} no longer has a payment that was posted here: it, or the cluster that \
                 decided the payment, was restored from a backup or formatted again, so the books disagree"
            ),
            what_to_do:
                "quorate transactions shows since when; run quorate reconcile, which settles \
                         the difference and ends this report"
                    .to_owned(),
        }
    }

    fn stuck(&self, cluster: u32) -> Trouble {
        let decider = name_of(self.region.map(), cluster);
        let (cause, what_to_do) = match self.region.map().successor_of(cluster) {
            Some(_) => (
                format!(
                    "was restored from cluster {cluster}, and may have lost the end of a payment"
                ),
                "run quorate reconcile, which ends such payments",
            ),
            None => (
                "does not report how a payment ended".to_owned(),
                "quorate transactions lists the payments; start that cluster, run quorate reconcile \
                 if it was restored, or add it to `lost` in the map if it is gone permanently",
            ),
        };
        Trouble {
            what: kinds::TRANSACTION_STUCK,
            is_failure: false,
            text: format!("money stays reserved because {decider} {cause}"),
            what_to_do: what_to_do.to_owned(),
        }
    }
}

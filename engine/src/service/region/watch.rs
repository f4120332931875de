//! Watches a region's payments with other regions. It runs on the same thread as the transaction
//! resolver.
//!
//! - It checks that each group's partners (the remote groups in its payments) still have their parts of the payments
//!   that were posted here ([`transaction::history_check`]). It reports `region_went_back` if a partner has lost one.
//! - It reports `transaction_stuck` if a reservation is open long after resolvers should have ended
//!   it.
//! - It reads the node's own replicas, so every node reports what its groups have recorded. For a group
//!   without a replica on this node, it gets the open payments from the leader.

use std::collections::BTreeSet;
use std::rc::Rc;

use ledger::instruction::operation;
use ledger::partners::PartnerPayment;
use ledger::transaction::{OpenFilter, OpenTransaction};
use net::request::Status;
use shard::metrics::kinds;
use shard::metrics::trouble::Trouble;
use transaction::address;
use transaction::history_check::HistoryCheck;
use transaction::regions::Regions;
use zerocopy::{FromBytes, IntoBytes};

use crate::service::background::Calls;
use crate::service::region::settlement::SettlementLedgers;
use crate::service::region::{Region, Source, name_of};

/// The pause between two rounds.
const EVERY_NS: u64 = 1_000_000_000;

/// A reservation is stuck when its age exceeds this multiple of `patience`, the timeout in the map of
/// regions.
const STUCK_AFTER_TIMEOUTS: u64 = 3;

/// The most open payments that are listed for one group.
const LISTED_MAX: u32 = 8_000;

/// The result of a round.
pub(crate) enum Finding {
    /// The deciding cluster and the age of each open payment between regions.
    OpenPayments(Vec<(u32, u64)>),
    Troubles(Vec<Trouble>),
    SettlementLedgers(Option<Vec<u32>>),
}

impl Finding {
    /// Shares the finding with the node's other threads.
    pub(crate) fn publish(&self, region: &Region) {
        let open = match self {
            Self::Troubles(troubles) => return region.report(Source::Watch, troubles),
            Self::SettlementLedgers(ledgers) => {
                let own = &mut region.findings().own;
                own.settlement_lookups += 1;
                return own.settlement_ledgers.clone_from(ledgers);
            }
            Self::OpenPayments(open) => open,
        };
        let mut shared = region.findings();
        shared.own.open_payments = open.len() as u64;
        shared.own.oldest_open_ns = open.iter().map(|(_, age)| *age).max().unwrap_or(0);
        shared.awaited = open.iter().map(|(decider, _)| *decider).collect();
    }
}

/// Counts the open payments in every round, for ever.
pub(crate) async fn count(calls: Calls, report: Rc<dyn Fn(Finding)>) {
    loop {
        report(Finding::OpenPayments(open_payments(&calls, 0).await));
        calls.pause(EVERY_NS).await;
    }
}

/// Keeps checking for payments that other regions have lost, and for stuck reservations. A request
/// that fails is repeated in the next round.
pub(crate) async fn check(calls: Calls, report: Rc<dyn Fn(Finding)>) {
    let (cluster, mut all, mut settlement) = (
        calls.layout().cluster as u32,
        Vec::new(),
        SettlementLedgers::default(),
    );
    while let Some(map) = calls.map() {
        report(Finding::SettlementLedgers(
            settlement.look_up(&calls, &map).await,
        ));
        all.extend((all.len() as u64..calls.groups()).map(|group| Partners {
            group,
            check: HistoryCheck::new(cluster, group),
            went_back: BTreeSet::new(),
        }));
        for partners in &mut all {
            partners.check(&calls, &map).await;
        }
        let clusters = BTreeSet::from_iter(all.iter().flat_map(|one| &one.went_back));
        let mut troubles = Vec::from_iter(clusters.into_iter().map(|one| went_back(&map, *one)));
        let deciders = stuck_deciders(&calls, &map).await;
        troubles.extend(deciders.into_iter().map(|one| stuck(&map, one)));
        troubles.extend(settlement.trouble(&calls));
        report(Finding::Troubles(troubles));
        calls.pause(EVERY_NS).await;
    }
}

/// Returns the deciding cluster and the age of each payment between regions that has been open for
/// at least `age_ns`.
async fn open_payments(calls: &Calls, age_ns: u64) -> Vec<(u32, u64)> {
    let mut all = Vec::new();
    for (group, time) in calls.unfinished_groups().await {
        let filter = OpenFilter {
            before: time.saturating_add(1).saturating_sub(age_ns).into(),
            limit: LISTED_MAX.into(),
            ..OpenFilter::default()
        };
        let body = filter.as_bytes().to_vec();
        let operation = operation::GET_OPEN_TRANSACTIONS;
        let reply = match calls.read_local(group, operation, body.clone()).await {
            Err(Status::UnknownGroup) => calls.request(group, operation, body).await,
            local => local,
        };
        let reply = reply.unwrap_or_default();
        let open = <[OpenTransaction]>::ref_from_bytes(&reply).unwrap_or_default();
        all.extend(open.iter().map(|one| {
            (
                address::cluster(one.first_group.get()),
                time.saturating_sub(one.since.get()),
            )
        }));
    }
    // Keep only the chains that span regions. Only their deciding group's address includes a cluster number.
    all.retain(|(decider, _)| *decider != 0);
    all
}

/// Returns the clusters whose decision a stuck reservation waits for.
async fn stuck_deciders(calls: &Calls, map: &Regions) -> BTreeSet<u32> {
    let stuck = open_payments(calls, map.patience_ns.saturating_mul(STUCK_AFTER_TIMEOUTS)).await;
    let mut deciders = BTreeSet::from_iter(stuck.into_iter().map(|(decider, _)| decider));
    // Leave out the local cluster. If one of its groups cannot decide, that group has no leader, which
    // is reported separately.
    deciders.remove(&(calls.layout().cluster as u32));
    deciders
}

/// The check that other regions still have the payments of one group.
struct Partners {
    group: u64,
    check: HistoryCheck,
    /// The clusters that were missing a payment at the last check.
    went_back: BTreeSet<u32>,
}

impl Partners {
    async fn check(&mut self, calls: &Calls, map: &Regions) {
        let listed = calls.read_local(self.group, operation::GET_PARTNER_PAYMENTS, Vec::new());
        let Ok(reply) = listed.await else {
            return;
        };
        let payments = <[PartnerPayment]>::ref_from_bytes(&reply).unwrap_or_default();
        let missing = payments.iter().filter(|payment| payment.is_missing());
        self.went_back = missing
            .map(|one| address::cluster(one.partner.get()))
            .collect();
        for inquiry in self.check.inquiries(payments, map) {
            let answer = calls.request_region(&inquiry.ask).await;
            if let Some(mark) = self.check.answered(&inquiry, &answer) {
                _ = calls.request(self.group, mark.operation, mark.body).await;
            }
        }
    }
}

fn went_back(map: &Regions, cluster: u32) -> Trouble {
    let partner = name_of(map, cluster);
    Trouble::failure(
        kinds::REGION_WENT_BACK,
        format!(
            "{partner} no longer has a payment that was posted here: it, or the cluster that \
                 decided the payment, was restored from a backup or formatted again, so the books disagree"
        ),
        "quorate payments transactions shows since when; run quorate payments reconcile, which settles \
                         the difference and ends this report",
    )
}

fn stuck(map: &Regions, cluster: u32) -> Trouble {
    let decider = name_of(map, cluster);
    let (cause, what_to_do) = match map.successor_of(cluster) {
        Some(_) => (
            format!("was restored from cluster {cluster}, and may have lost the end of a payment"),
            "run quorate payments reconcile, which ends such payments",
        ),
        None => (
            "does not report how a payment ended".to_owned(),
            "quorate payments transactions lists the payments; start that cluster, run quorate payments reconcile \
                 if it was restored, or add it to `lost` in the map if it is gone permanently",
        ),
    };
    Trouble::warning(
        kinds::TRANSACTION_STUCK,
        format!("money stays reserved because {decider} {cause}"),
        what_to_do,
    )
}

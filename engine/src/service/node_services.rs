//! The list of background services that a node runs for its ledgers' groups and for its region.
//!
//! ```text
//! service            thread          runs if the cluster
//! reassignments      transactions    keeps a ledger
//! transactions       transactions    keeps a ledger
//! rules              transactions    has several groups
//! region::watch      transactions    is a region
//! region::map_file   region-map      is a region
//! region::scales     region-scales   is a region
//! region::survey     region-survey   is a region
//! erasures           erasures        keeps a ledger
//! ```
//!
//! The first four services are `async` procedures, which the simulator runs too. A stopping node waits
//! for none of the threads, because they have no durable state.

pub(crate) mod erasures;
mod reassignments;
mod rules;
mod transactions;

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::sync_channel;
use std::time::Duration;
use std::{io, thread};

use machine::caller::Caller;
use machine::ids::NodeId;
use mio::Waker;
use net::founding::ExpectedFounding;

use crate::service::background::Runner;
use crate::service::background::links::{Links, OTHER_SOURCE};
use crate::service::client::Client;
use crate::service::region::Region;
use crate::service::region::map_file::MapFile;
use crate::service::region::remote::RemoteRegions;
use crate::service::region::scales::ScaleReader;
use crate::service::region::survey::Survey;
use crate::service::region::watch::{self, Finding};
use node::client::discovery::Discovery;
use node::config::Layout;
use node::network::tls::Tls;
use node::runtime::service_thread::ServiceThread;

/// The pause between two rounds of collecting the reports of all regions.
const SURVEY_EVERY: Duration = Duration::from_secs(1);

/// The pause after a check of the node's first map of regions has failed.
const CHECK_AGAIN: Duration = Duration::from_millis(100);

/// Starts the services that this node needs. `tls` holds its certificates for the cores.
pub(crate) fn start(
    layout: &Layout,
    node: NodeId,
    founding: ExpectedFounding,
    tls: Option<Tls>,
    region: Option<&Region>,
    has_store: bool,
) -> io::Result<Vec<ServiceThread>> {
    let mut threads = Vec::new();
    let index = layout.nodes.iter().position(|known| known.id == node.0);
    let Some(index) = index else {
        return Ok(threads);
    };
    let (region, (counted, counts)) = (region.map(Region::refreshed), sync_channel(0));
    if let Some(region) = &region {
        let mut survey = Survey::new(region, layout, node);
        threads.push(in_rounds("region-survey", move || survey.round())?);
        let client = || client_of(layout, node, &founding, tls.as_ref());
        let mut scales = ScaleReader::new(region, client());
        threads.push(in_rounds("region-scales", move || _ = scales.round())?);
        // Read the map's file directly after each count of the open payments, because a new map of regions must not
        // remove the cluster that decides an open payment.
        let mut file = MapFile::new(region, layout, node, client());
        threads.push(ServiceThread::start(
            "region-map",
            Duration::ZERO,
            move |stop| {
                while !stop.load(Ordering::Acquire) && !file.release_first_map() {
                    thread::park_timeout(CHECK_AGAIN);
                }
                counts.iter().for_each(|()| file.look());
            },
        )?);
    }
    let (layout, links) = (layout.clone(), Links::new(layout, founding, tls)?);
    let waker = Arc::new(Waker::new(links.registry(), OTHER_SOURCE)?);
    let procedures = ServiceThread::start("transactions", Duration::ZERO, move |stop| {
        let mut runner = Runner::new(&layout, index, region.as_ref().map(Region::map), 0);
        let remote = (region.as_ref()).and_then(|region| RemoteRegions::new(region, &layout).ok());
        runner.spawn_reporting(has_store, move |finding| {
            region.iter().for_each(|region| finding.publish(region));
            if matches!(finding, Finding::OpenPayments(_)) {
                _ = counted.try_send(());
            }
        });
        if let Err(error) = links.run(runner, remote, stop) {
            log::error!("the transaction resolver cannot wait for its connections: {error}");
        }
    })?;
    threads.push(procedures.woken_by(waker));
    Ok(threads)
}

/// Returns a client with which one of the node's services reaches the groups.
pub(crate) fn client_of(
    layout: &Layout,
    node: NodeId,
    founding: &ExpectedFounding,
    tls: Option<&Tls>,
) -> Client {
    let discovery = Discovery::known(layout.clone(), tls.cloned()).expecting(founding.clone());
    node::Client::of_node(discovery, node).into()
}

/// Starts a thread that calls `round` at the same interval at which the regions' reports are collected.
fn in_rounds(
    name: &'static str,
    mut round: impl FnMut() + Send + 'static,
) -> io::Result<ServiceThread> {
    ServiceThread::start(name, Duration::ZERO, move |stop| {
        while !stop.load(Ordering::Acquire) {
            round();
            thread::park_timeout(SURVEY_EVERY);
        }
    })
}

impl Runner {
    /// Starts the procedures of a node's services. The findings of `region::watch` are discarded, and a lost split
    /// is repeated as on a node without an object store.
    pub fn spawn_node_services(&mut self) {
        self.spawn_reporting(false, drop);
    }

    fn spawn_reporting(&mut self, has_store: bool, report: impl Fn(Finding) + 'static) {
        self.act_for(Caller::RESOLVER);
        let calls = &self.calls;
        calls.spawn(reassignments::carry_out(calls.clone(), has_store));
        calls.spawn(transactions::resolve(calls.clone()));
        calls.spawn(rules::carry_versions(calls.clone()));
        if calls.map().is_some() {
            let report = Rc::new(report);
            calls.spawn(watch::count(calls.clone(), report.clone()));
            calls.spawn(watch::check(calls.clone(), report));
        }
    }
}

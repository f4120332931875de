//! What a server's supervisor starts: the ledgers with their sessions, and the ledger's background services.

use std::io;
use std::sync::Arc;

use ledger::ledger::Ledger;
use machine::ids::GroupId;
use node::config::archive::Periods;
use node::config::error::EngineError;
use node::config::origin::Origin;
use node::runtime::service_thread::ServiceThread;
use node::supervisor::{AwaitedAtStop, Workload};
use node::telemetry::notices::TARGET;
use node::{Node, NodeBuilder};

use crate::server::ledgers::Memory;
use crate::server::rebuilding::Rebuilding;
use crate::service::gateway::with_sessions;
use crate::service::node_services::{self, erasures::ErasureWatch};
use crate::service::region::Region;
use crate::service::region::peering_port::PeeringPort;
use crate::service::restore_points::{RestorePoints, encrypting, store_checks};

pub(super) struct LedgerWorkload<F> {
    /// Creates the empty ledger of a group.
    pub(super) new_ledger: F,
    /// The backup from which the cluster was restored.
    pub(super) origin: Option<Origin>,
    pub(super) memory: Memory,
}

impl<F: Fn(GroupId) -> Ledger + Clone + Send + 'static> Workload for LedgerWorkload<F> {
    fn start_node(&mut self, builder: NodeBuilder) -> Result<Node, EngineError> {
        let new_ledger = self.new_ledger.clone();
        builder.start(move |group, _| with_sessions(group, new_ledger(group)))
    }

    fn start_services(
        &mut self,
        node: &Node,
        settings: &NodeBuilder,
    ) -> Result<Vec<ServiceThread>, EngineError> {
        if let Some(address) = node.gateway().map(|gateway| gateway.address()) {
            log::info!(target: TARGET, "clients of TigerBeetle can connect to {address}");
        }
        let failed = |source| EngineError::Start { core: 0, source };
        let (layout, id, founding) = (node.layout(), node.id(), node.expected_founding());
        let (tls, region) = (
            settings.security.tls().cloned(),
            Region::of(&settings.security),
        );
        let erasures = ErasureWatch {
            client: node.client().into(),
            dir: settings.dir.clone(),
            cores: layout.cores,
            has_archive: settings.options.history.is_some(),
            moved: self.memory.moved_erasures.clone(),
        };
        let mut services = vec![erasures.start().map_err(failed)?];
        if let Some(region) = region {
            let age = node.last_start_age_ns();
            let port = PeeringPort::open(region, layout, id, founding.clone(), tls.clone(), age)?;
            log::info!(target: TARGET, "other regions are served on {}", port.address());
            services.push(port.thread);
        }
        let has_store = settings.backup.is_some();
        let others = node_services::start(layout, id, founding, tls, region, has_store);
        services.extend(others.map_err(failed)?);
        Ok(services)
    }

    fn start_restore_points(
        &mut self,
        node: &Node,
        settings: &NodeBuilder,
        periods: Periods,
        services: &mut Vec<ServiceThread>,
    ) -> io::Result<Option<Arc<dyn AwaitedAtStop>>> {
        let Some(restore_points) = restore_points(node, settings, periods) else {
            return Ok(None);
        };
        let previous = settings.old_history.previous_store.as_deref();
        let rebuilding = Rebuilding {
            node: restore_points.clone(),
            dir: settings.dir.clone(),
            previous_store: previous.map(str::to_owned),
            origin: self.origin,
            accounts: self.memory.accounts.clone(),
        };
        services.push(rebuilding.start()?);
        services.extend(encrypting::start(&restore_points, &settings.dir, previous)?);
        services.extend(store_checks::start(&restore_points)?);
        let (maker, last) = restore_points.start()?;
        services.push(maker);
        Ok(Some(Arc::new(last)))
    }
}

/// Returns the settings of the backup's threads, if the node has an object store.
fn restore_points(node: &Node, settings: &NodeBuilder, periods: Periods) -> Option<RestorePoints> {
    Some(RestorePoints {
        cold: settings.options.history.as_ref()?.cold.clone()?,
        expectation: node.expected_store()?,
        age: settings.backup.clone()?,
        layout: node.layout().clone(),
        founding: node.expected_founding(),
        founding_cores: node.founding_cores(),
        node: node.id(),
        tls: settings.security.tls().cloned(),
        cold_keys: settings.cold_keys.clone(),
        folder_keys: settings.security.keys().cloned(),
        periods,
    })
}

//! What a server's supervisor starts: the ledgers with their sessions, and the ledger's background services.

use std::sync::Arc;

use ledger::ledger::Ledger;
use machine::ids::GroupId;
use node::config::Limits;
use node::config::error::EngineError;
use node::runtime::service_thread::ServiceThread;
use node::supervisor::Workload;
use node::telemetry::notices::TARGET;
use node::{Node, NodeBuilder};

use crate::server::ledgers::Memory;
use crate::server::restore::Ledgers;
use crate::service::gateway::with_sessions;
use crate::service::node_services::{self, erasures::ErasureWatch};
use crate::service::region::Region;
use crate::service::region::peering_port::PeeringPort;

pub(super) struct LedgerWorkload<F> {
    /// Creates the empty ledger of a group.
    pub(super) new_ledger: F,
    pub(super) cluster: u64,
    pub(super) limits: Limits,
    pub(super) memory: Memory,
}

impl<F: Fn(GroupId) -> Ledger + Clone + Send + 'static> Workload for LedgerWorkload<F> {
    fn start_node(&mut self, builder: NodeBuilder) -> Result<Node, EngineError> {
        let new_ledger = self.new_ledger.clone();
        let ledgers = Ledgers::within(self.limits, self.memory.accounts.clone());
        let builder = builder.restorable(Arc::new(ledgers));
        let scales = Region::of(&builder.security).map(|region| region.remote_scales(self.cluster));
        builder.start(move |group, _| {
            let mut ledger = new_ledger(group);
            if let Some(scales) = &scales {
                ledger.follow_scales(Arc::clone(scales));
            }
            with_sessions(group, ledger)
        })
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
        let has_store = settings.cold().is_some();
        let others = node_services::start(layout, id, founding, tls, region, has_store);
        services.extend(others.map_err(failed)?);
        Ok(services)
    }
}

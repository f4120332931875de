//! Records the health reports and the successful writes of a cluster, so that they can be compared.
//!
//! - One thread per cluster polls `quorate status` and the `/ready` of every node.
//! - One thread per node writes to every group through the gateway of that node alone.

use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::basics::ticker::Ticker;
use crate::basics::worker::Workers;
use crate::scenarios::faults::cluster::{GROUPS, Ports, account};
use crate::scenarios::faults::health::{HealthReport, Observations};
use crate::testbed::scrape;
use ledger::account::Account;
use ledger::status::CreateAccountStatus;
use net::tigerbeetle::client::Client;
use net::tigerbeetle::operation::CREATE_ACCOUNTS;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The period of the polls and of the writes.
const PERIOD_NS: u64 = 250_000_000;
/// The number of times that a write is sent before a new session takes over.
const TRIES: u32 = 3;
/// The monitor's test writes create accounts in this ledger and the next ones, which are assigned
/// to no region.
const FIRST_LEDGER: u32 = 10;

/// The observer of one cluster. Its threads end when it is dropped.
#[derive(Debug)]
pub(super) struct Monitor {
    shared: Arc<MonitorState>,
    threads: Workers<()>,
}

#[derive(Debug)]
struct MonitorState {
    ports: Ports,
    clock: Clock,
    seen: Mutex<Observations>,
}

impl Monitor {
    pub(super) fn start(ports: &Ports, clock: Clock) -> Result<Self, BenchError> {
        let mut monitor = Self {
            shared: Arc::new(MonitorState {
                ports: ports.clone(),
                clock,
                seen: Mutex::default(),
            }),
            threads: Workers::new("monitor"),
        };
        monitor.repeat(MonitorState::poll)?;
        for node in 0..ports.gateways.len() {
            let mut session = None;
            monitor.repeat(move |shared| session = shared.write(node, session.take()))?;
        }
        Ok(monitor)
    }

    /// Records that a fault strikes the cluster now.
    pub(super) fn strike(&self) {
        self.shared.seen().strikes.push(self.shared.clock.now());
    }

    pub(super) fn observations(&self) -> Observations {
        self.shared.seen().clone()
    }

    /// Starts a thread that takes a step in every period.
    fn repeat(
        &mut self,
        mut step: impl FnMut(&MonitorState) + Send + 'static,
    ) -> Result<(), BenchError> {
        let (shared, ticker) = (Arc::clone(&self.shared), Ticker::every(PERIOD_NS)?);
        self.threads.spawn(move |is_running| {
            while is_running() {
                step(&shared);
                ticker.wait();
            }
        })
    }
}

impl MonitorState {
    fn seen(&self) -> MutexGuard<'_, Observations> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Polls `quorate status` and each node's `/ready`, and records every healthy answer.
    fn poll(&self) {
        let record = |node| {
            let at = self.clock.now();
            self.seen().reports.push(HealthReport { at, node });
        };
        if self.ports.status()["healthy"] == true {
            record(None);
        }
        for (node, admin) in self.ports.admins.iter().enumerate() {
            let status = scrape::get(admin, "/ready", Duration::from_secs(1));
            if status.is_ok_and(|status| status.as_deref() == Some("200")) {
                record(Some(node));
            }
        }
    }

    /// Creates a new account in every group. Returns the session if it can be used again.
    fn write(&self, node: usize, session: Option<Client>) -> Option<Client> {
        let gateway = &self.ports.gateways[node..=node];
        let mut session = session.or_else(|| self.ports.session_at(gateway, TRIES).ok())?;
        let first_id = u128::from(self.clock.now()) << 40 | (node as u128) << 8;
        let accounts: Vec<Account> = (0..GROUPS)
            .map(|group| account(first_id + u128::from(group), FIRST_LEDGER + group))
            .collect();
        let statuses = session.create(CREATE_ACCOUNTS, &accounts).ok()?;
        if statuses == [CreateAccountStatus::Created.number(); GROUPS as usize] {
            self.seen().writes.push((self.clock.now(), node));
        }
        Some(session)
    }
}

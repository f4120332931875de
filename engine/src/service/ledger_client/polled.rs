//! A ledger client's worker that runs in the event loop of its callers, within a server.
//!
//! A call to a group that this node leads then wakes only the group's core, and passes through no socket. Other nodes
//! are reached over TCP, and so is the local node while it restarts.

use std::ops::ControlFlow;
use std::os::fd::{AsRawFd, RawFd};
use std::time::Duration;
use std::{fmt, io};

use machine::ids::Time;
use mio::Events;

use crate::service::ledger_client::worker::{EVENTS, Route, Work, Worker};
use crate::service::ledger_client::{LedgerClient, LedgerClientError};
use node::client::discovery::Discovery;
use node::runtime::driver::gateway_channel::GatewayChannel;
use node::runtime::driver::wake::Wake;
use node::runtime::local_cores::LocalCores;

/// The worker of a client from [`Server::polled_client`](crate::Server::polled_client). Dropping it
/// fails the client's calls with `Closed`.
///
/// The thread that runs the worker must never block on one of the client's calls.
pub struct PolledWorker {
    work: Work,
    events: Events,
    /// True if the connections may have events that no turn has taken.
    has_events: bool,
    local_cores: LocalCores,
    wake: Wake,
}

impl LedgerClient {
    pub(crate) fn polled(
        discovery: Discovery,
        local_cores: LocalCores,
        wake: Wake,
    ) -> Result<(Self, PolledWorker), LedgerClientError> {
        let work = Work::new(&discovery, Route::Leaders).map_err(LedgerClientError::Thread)?;
        let client = Self::with_worker(Worker::of(&work, wake.clone()), discovery);
        let worker = PolledWorker {
            work,
            events: Events::with_capacity(EVENTS),
            has_events: false,
            local_cores,
            wake,
        };
        Ok((client, worker))
    }
}

impl PolledWorker {
    /// Takes answers and sends calls, without blocking. `is_readable` says whether the worker's descriptor
    /// has become readable since the last turn began.
    ///
    /// Returns the time after which the next turn is due, if any. A turn is due earlier if the descriptor becomes
    /// readable, or if the worker's `wake` function is called. Returns `Break` once the client is gone.
    pub fn turn(&mut self, is_readable: bool) -> ControlFlow<(), Option<Duration>> {
        if self.work.is_stopped() || self.take_events(is_readable).is_err() {
            return ControlFlow::Break(());
        }
        let now = self.work.receive(&self.events);
        self.follow_local_cores(now);
        self.work.send(now);
        ControlFlow::Continue(match !self.has_events && self.work.upstreams.may_sleep() {
            true => self.work.prepare_sleep(),
            false => Some(Duration::ZERO),
        })
    }

    fn take_events(&mut self, is_readable: bool) -> io::Result<()> {
        self.events.clear();
        if is_readable || self.has_events {
            self.has_events = match self.work.poll.poll(&mut self.events, Some(Duration::ZERO)) {
                Ok(()) => self.events.iter().count() == EVENTS,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => true,
                Err(error) => return Err(error),
            };
        }
        Ok(())
    }

    /// Takes the answers of this node's cores. If one of the cores has ended, drops the channels to all of them, and
    /// opens new channels once the node has restarted.
    fn follow_local_cores(&mut self, now: Time) {
        let work = &mut self.work;
        let has_ended = work.upstreams.channels().any(GatewayChannel::is_closed);
        work.hear(now);
        let mut lost = Vec::new();
        if has_ended {
            lost = work.upstreams.close_channels();
        }
        if work.upstreams.channels().next().is_none()
            && let Some(local) = self.local_cores.take()
        {
            for channel in &local.channels {
                channel.wakes_gateway(self.wake.clone());
            }
            lost.extend(work.upstreams.open_channels(&local, now));
        }
        for (node_index, core) in lost {
            work.coordinator.upstream_lost(node_index, core, now);
        }
    }
}

/// The descriptor is readable when a connection has an event. It stays open, and does not change, until the worker is
/// dropped.
impl AsRawFd for PolledWorker {
    fn as_raw_fd(&self) -> RawFd {
        self.work.poll.as_raw_fd()
    }
}

impl Drop for PolledWorker {
    fn drop(&mut self) {
        self.work.end();
    }
}

impl fmt::Debug for PolledWorker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PolledWorker").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::path::Path;
    use std::sync::Arc;

    use ledger::account::Account;
    use ledger::ledger::Ledger;
    use ledger::status::CreateAccountStatus;

    use super::*;
    use crate::service::gateway::with_sessions;
    use node::Node;
    use node::config::clock::SystemClock;
    use node::config::{Io, Layout, Options, SEGMENT_BYTES_MIN};
    use node::runtime::driver::bind;
    use node::storage::folder::FormatOptions;

    fn start(folder: &Path, local_cores: &LocalCores) -> Node {
        let options = Options {
            io: Io::Threads,
            awake_us: 0,
            election_timeout_ms: 100,
            ..Options::default()
        };
        let mut builder = Node::builder(folder).options(options);
        builder.local_cores = Some(local_cores.clone());
        let machine = |group, _| with_sessions(group, Ledger::new(Default::default()).unwrap());
        builder.start(machine).expect("it starts")
    }

    /// Creates an account, and runs the worker on this thread meanwhile.
    fn create(client: &LedgerClient, worker: &mut PolledWorker) -> Option<CreateAccountStatus> {
        let pending = client.create_accounts(&[Account::new(1, 1, 1)]).unwrap();
        let deadline = SystemClock.now().plus(15_000_000_000);
        loop {
            let timeout = worker.turn(true).continue_value().expect("it has a client");
            if pending.is_ready() {
                return pending.wait().unwrap()[0].account_status();
            }
            assert!(SystemClock.now() < deadline, "the call gets no answer");
            std::thread::park_timeout(timeout.expect("a request is in flight"));
        }
    }

    #[test]
    fn calls_reach_the_own_node_through_memory_even_after_it_restarts() {
        let (folder, local_cores) = (tempfile::tempdir().unwrap(), LocalCores::default());
        let port = bind(([127, 0, 0, 1], 0).into()).unwrap();
        let layout = Layout {
            segment_bytes: SEGMENT_BYTES_MIN,
            ..Layout::single_node(8, port.local_addr().unwrap().as_socket().unwrap(), 1)
        };
        node::storage::log::format(folder.path(), &FormatOptions::new(layout, 1)).unwrap();
        let node = start(folder.path(), &local_cores);

        // The client knows only an address at which nobody answers, so TCP cannot serve it.
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let elsewhere = Layout::single_node(8, silent.local_addr().unwrap(), 1);
        let (discovery, thread) = (Discovery::known(elsewhere, None), std::thread::current());
        let wake = Wake::new(Arc::new(move || thread.unpark()));
        let (client, mut worker) =
            LedgerClient::polled(discovery, local_cores.clone(), wake).unwrap();
        assert_eq!(
            create(&client, &mut worker),
            Some(CreateAccountStatus::Created)
        );
        assert!(
            local_cores.take().is_none(),
            "one core has room for one client"
        );

        node.stop().unwrap();
        assert!(worker.turn(false).is_continue());
        assert_eq!(worker.work.upstreams.channels().count(), 0);
        // This call waits for the unresponsive address until the worker finds the channels to the restarted node.
        let waiting = client.lookup_accounts(&[1]).unwrap();
        assert!(worker.turn(false).is_continue());
        let _node = start(folder.path(), &local_cores);
        assert_eq!(
            create(&client, &mut worker),
            Some(CreateAccountStatus::Exists)
        );

        drop((client, waiting));
        assert!(worker.turn(false).is_break());
    }
}

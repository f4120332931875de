//! Connects a [`Runner`] to the cores of its cluster and to the peering ports of other regions.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use machine::ids::Time;
use mio::{Events, Poll, Registry, Token};
use net::founding::ExpectedFounding;

use super::Runner;
use crate::service::coordinator::Effect;
use crate::service::gateway::limits::SWEEP_NS;
use crate::service::region::remote::RemoteRegions;
use node::client::discovery::Discovery;
use node::client::search::{OVERDUE_NS, Search};
use node::client::upstreams::{Question, Upstreams};
use node::config::Layout;
use node::config::clock::SystemClock;
use node::network::tls::Tls;

/// The poll token for one further event source on which the thread may wait, besides its connections.
pub(crate) const OTHER_SOURCE: Token = Token(usize::MAX);

/// The connections of one thread.
pub(crate) struct Links {
    poll: Poll,
    events: Events,
    upstreams: Upstreams,
    search: Search,
    swept_at: Time,
}

impl Links {
    pub(crate) fn new(
        layout: &Layout,
        founding: ExpectedFounding,
        tls: Option<Tls>,
    ) -> io::Result<Self> {
        let discovery = Discovery::known(layout.clone(), tls).expecting(founding);
        Ok(Self {
            poll: Poll::new()?,
            events: Events::with_capacity(256),
            upstreams: discovery.upstreams(),
            search: discovery.search(),
            swept_at: Time(0),
        })
    }

    pub(crate) fn registry(&self) -> &Registry {
        self.poll.registry()
    }

    /// Serves a runner until `stop` is set. Changes to the map of regions are applied to the runner
    /// and to the connections.
    pub(crate) fn run(
        mut self,
        mut runner: Runner,
        mut remote: Option<RemoteRegions>,
        stop: &AtomicBool,
    ) -> io::Result<()> {
        let (mut now, mut is_first) = (SystemClock.now(), true);
        while !stop.load(Ordering::Acquire) {
            if let Some(remote) = &mut remote
                && remote.refresh() | std::mem::take(&mut is_first)
            {
                runner.change_map(remote.map());
                for upstream in self.upstreams.reach(remote.reception(), remote.ways()) {
                    self.lose(&mut runner, upstream, now);
                }
            }
            let effects = runner.turn(now);
            self.send(&mut runner, effects, now);
            let due = runner.next_due();
            now = self.wait(&mut runner, due)?;
        }
        Ok(())
    }

    /// Waits until something arrives or the time is up, and gives the runner its answers. Returns the time.
    pub(crate) fn wait(&mut self, runner: &mut Runner, until: Option<Time>) -> io::Result<Time> {
        let timeout = until.map(|until| Duration::from_nanos(until.since(SystemClock.now())));
        match self.poll.poll(&mut self.events, timeout) {
            Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
            _ => {}
        }
        let now = SystemClock.now();
        for upstream in self.upstreams.ready(&self.events) {
            let (mut answers, from) = (Vec::new(), self.upstreams.region_of(upstream));
            let lives = self.upstreams.read(upstream, now, &mut answers);
            for (head, body) in answers {
                runner.answer(from, &head, body, now);
            }
            if !lives {
                self.lose(runner, upstream, now);
            }
        }
        if now.since(self.swept_at) >= SWEEP_NS {
            self.swept_at = now;
            self.sweep(runner, now);
        }
        Ok(now)
    }

    /// Closes dead connections, and updates the addresses of nodes that have joined or moved.
    fn sweep(&mut self, runner: &mut Runner, now: Time) {
        for id in self.upstreams.take_unsent(now) {
            runner.unreachable(id, now);
        }
        for upstream in self.upstreams.dead(now) {
            self.lose(runner, upstream, now);
        }
        runner.coordinator.follow_nodes(now, &mut runner.effects);
        if (runner.open.values()).any(|(_, made_at, _)| now.since(*made_at) >= OVERDUE_NS) {
            self.search.begin(now);
        }
        while let Some(node) = self.search.found() {
            runner.coordinator.routing().roster.node_found(&node);
        }
    }

    /// Sends the requests that a runner's turn has returned.
    pub(crate) fn send(&mut self, runner: &mut Runner, effects: Vec<Effect>, now: Time) {
        self.upstreams.learn(runner.coordinator.take_found());
        for (node_index, cores) in self.upstreams.take_cores() {
            runner.set_cores(node_index, cores, now);
        }
        for effect in effects {
            let Effect::Ask {
                place: index,
                core,
                head,
                body,
                crc,
            } = effect
            else {
                continue;
            };
            let (upstream, caller) = (self.upstreams.of(index, core), runner.caller_of(head.id));
            let request = Question {
                head,
                body,
                crc,
                waits: Default::default(),
            };
            if !(self.upstreams).queue_for(caller, upstream, request, self.poll.registry(), now) {
                runner.unreachable(head.id, now);
            }
        }
        for upstream in self.upstreams.flush(now) {
            self.lose(runner, upstream, now);
        }
    }

    fn lose(&mut self, runner: &mut Runner, upstream: usize, now: Time) {
        let (index, core) = self.upstreams.end_of(upstream);
        self.upstreams.lose(upstream, now);
        runner.upstream_lost(index, core, now);
    }
}

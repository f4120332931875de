//! The load generator that writes raw protocol frames. Each load thread drives many sessions with one
//! epoll instance.
//!
//! It is much faster than the `driver` module, because it writes transfers straight into its send
//! buffers and sends them to the groups' leaders. `load` divides the work among the threads,
//! `supervisor` runs them through the measured window, and `proof` verifies each replica afterwards.
//!
//! - In a closed loop, a session starts a request as soon as its window of requests in flight has a
//!   free slot.
//! - In an open loop, requests start on a schedule. A request that finds no free slot is held back,
//!   but its latency still counts from its scheduled time. This avoids coordinated omission.
//! - No request starts after the end of the load. The thread then waits for those in flight.

pub(crate) mod acks;
pub(crate) mod carrier;
#[cfg(test)]
mod ceiling;
pub(crate) mod chain_proof;
pub(crate) mod chains;
pub(crate) mod choice;
pub(crate) mod connection;
pub(crate) mod inquiry;
pub(crate) mod line;
pub(crate) mod load;
pub(crate) mod proof;
pub(crate) mod ruled;
pub(crate) mod setup;
pub(crate) mod snapshot;
pub(crate) mod supervisor;
pub(crate) mod task;
pub mod wire;
pub mod workload;

use crate::basics::clock::{Clock, nanos};
use crate::basics::error::{BenchError, ProtocolFault};
use crate::basics::progress::Phase;
use crate::basics::schedule::Schedule;
use crate::basics::ticker::Ticker;
use crate::generator::acks::StreamLog;
use crate::generator::carrier::{Carrier, Party, Readiness, ThreadState};
use crate::generator::chains::Chains;
use crate::generator::connection::Pool;
use crate::generator::task::{Done, Signals, Task};
use crate::generator::workload::Workload;
use crate::measurement::tally::{Departure, Tally, Timeline};
use crate::nodes::access::Access;
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::io::ErrorKind;
use std::os::fd::AsRawFd;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The largest number of events that one poll returns.
const EVENTS: usize = 1024;
/// The longest time between two checks of the stop flag, in nanoseconds.
const POLL_NS: u64 = 50_000_000;
/// The thread busy-waits if a wait is shorter than this many nanoseconds, because setting a timer would
/// take about as long.
const SPIN_NS: u64 = 2_000;

/// A load thread's state.
pub(crate) struct Generator<'a> {
    poll: Poll,
    ticker: Ticker,
    carriers: Vec<Carrier>,
    /// The cross-group transactions. Their connections get the poll tokens after those of `carriers`.
    chains: Option<Chains>,
    shared: ThreadState<'a>,
    schedule: Option<Schedule>,
    intervals: bool,
    /// True once a closed loop has started its first requests.
    started: bool,
    /// True once the load has ended, so that no further request starts.
    closed: bool,
    /// The free slots in the sessions' request windows, in an open loop. Each entry is the index of
    /// a connection in `carriers`.
    free_slots: VecDeque<usize>,
    /// The time since which `free_slots` has not been empty.
    free_since: u64,
    pauses: BinaryHeap<Reverse<(u64, usize)>>,
    timer_at: u64,
    signals: &'a Signals,
}

const TICKER: Token = Token(usize::MAX);

impl<'a> Generator<'a> {
    /// Creates the thread's sessions, without opening their connections.
    pub(crate) fn new(
        task: &Task,
        target: Access<'a>,
        workload: &'a Workload,
        clock: Clock,
        signals: &'a Signals,
    ) -> Result<Self, BenchError> {
        let failed = || BenchError::io("making a poll");
        let poll = Poll::new().map_err(failed())?;
        let registry = poll.registry().try_clone().map_err(failed())?;
        let ticker = Ticker::unset()?;
        let timer = ticker.as_raw_fd();
        registry
            .register(&mut SourceFd(&timer), TICKER, Interest::READABLE)
            .map_err(failed())?;
        let carrier = |(index, &(stream, node, party)): (usize, &(usize, usize, Party))| {
            let (_, group) = task.streams[stream];
            Carrier::new(Token(index), stream, group, node, party)
        };
        let carriers: Vec<Carrier> = task.carriers.iter().enumerate().map(carrier).collect();
        let chains = task.chains.as_ref().map(|(per_thousand, leaders)| {
            let (stream, _) = task.streams[0];
            let seed = workload.run();
            Chains::new(*per_thousand, seed, stream, carriers.len(), leaders)
        });
        let most = carriers.iter().map(Carrier::free).max().unwrap_or(0);
        let rounds = (0..most).flat_map(|round| {
            carriers
                .iter()
                .map(move |of| (of.free(), round))
                .enumerate()
        });
        let every_slot: Vec<usize> = rounds
            .filter(|&(_, (free, round))| free > round)
            .map(|(at, _)| at)
            .collect();
        Ok(Self {
            free_slots: if task.schedule.is_some() {
                every_slot.into()
            } else {
                VecDeque::new()
            },
            poll,
            ticker,
            carriers,
            chains,
            shared: ThreadState {
                target,
                workload,
                clock,
                registry,
                pool: Pool::default(),
                tally: Tally::new(Timeline::default(), false),
                logs: task
                    .streams
                    .iter()
                    .map(|&(stream, group)| StreamLog::new(stream, group))
                    .collect(),
                acknowledged: 0,
            },
            schedule: task.schedule.clone(),
            intervals: task.intervals,
            started: false,
            closed: false,
            free_since: 0,
            pauses: BinaryHeap::new(),
            timer_at: 0,
            signals,
        })
    }

    /// Opens all connections, and fails if that takes longer than `limit`.
    pub(crate) fn connect(&mut self, limit: Duration) -> Result<(), BenchError> {
        let until = self.shared.clock.now().saturating_add(nanos(limit));
        let mut events = Events::with_capacity(EVENTS);
        let now = self.shared.clock.now();
        for index in 0..self.carriers.len() {
            self.pump(index, now)?;
        }
        self.pump_chains(now)?;
        while self.missing() > 0 {
            let now = self.shared.clock.now();
            if now > until || self.signals.stop.load(Ordering::Relaxed) {
                let missing = format!("{} connections could not be opened", self.missing());
                let phase = Phase::Load;
                return Err(BenchError::Late {
                    phase,
                    limit,
                    missing,
                });
            }
            self.turn(now, until, &mut events)?;
        }
        Ok(())
    }

    /// Runs the load, and waits for the last replies.
    pub(crate) fn run(mut self, timeline: Timeline) -> Result<Done, BenchError> {
        self.shared.tally = Tally::new(timeline, self.intervals);
        let mut events = Events::with_capacity(EVENTS);
        loop {
            let now = self.shared.clock.now();
            let loading = now < timeline.close;
            // `begin_due` runs once more after the load has ended, to start any overdue requests that
            // were scheduled before the end.
            if now >= timeline.begin && !std::mem::replace(&mut self.closed, !loading) {
                self.begin_due(now, &timeline)?;
            }
            let settled = !loading && self.are_settled();
            if settled || now >= timeline.give_up || self.signals.stop.load(Ordering::Relaxed) {
                break;
            }
            let until = self.next_instant(now, &timeline);
            self.turn(now, until, &mut events)?;
            if let Some(status) = self.shared.tally.full.take() {
                let after = Duration::from_nanos(now.saturating_sub(timeline.begin));
                return Err(BenchError::Full { status, after });
            }
            self.signals
                .acknowledged
                .store(self.shared.acknowledged, Ordering::Relaxed);
        }
        self.drop_rest(&timeline);
        Ok(Done {
            tally: self.shared.tally,
            logs: self.shared.logs,
            chains: self.chains.map(Chains::into_log),
        })
    }

    /// Returns the number of connections that have not completed their handshake.
    fn missing(&self) -> usize {
        let chains = self.chains.as_ref().map_or(0, Chains::missing);
        let carriers = self.carriers.iter();
        chains + carriers.filter(|carrier| !carrier.is_greeted()).count()
    }

    fn are_settled(&self) -> bool {
        let chains = self.chains.as_ref().is_none_or(Chains::are_settled);
        chains && self.carriers.iter().all(Carrier::is_settled)
    }

    /// Starts the next request of a session on the connection with this index, either a batch or a
    /// cross-group chain.
    fn begin(&mut self, index: usize, departure: Departure) {
        let carrier = &mut self.carriers[index];
        if let Some(chains) = &mut self.chains
            && chains.are_next()
        {
            let slot = (index, carrier.take_slot());
            chains.begin(slot, departure, &mut self.shared);
        } else {
            carrier.begin(departure, &mut self.shared.logs);
        }
    }

    /// Starts the requests that are due: the first ones of a closed loop, or the scheduled ones of
    /// an open loop.
    fn begin_due(&mut self, now: u64, timeline: &Timeline) -> Result<(), BenchError> {
        if self.schedule.is_none() {
            // Later requests of a closed loop start in `freed`, when a reply frees their slot.
            if !std::mem::replace(&mut self.started, true) {
                for index in 0..self.carriers.len() {
                    self.begin_free(index, now, timeline)?;
                }
            }
            return Ok(());
        }
        while let Some(schedule) = &mut self.schedule
            && timeline.begin + schedule.peek() <= now.min(timeline.close - 1)
        {
            let Some(index) = self.free_slots.pop_front() else {
                break;
            };
            let intended = timeline.begin + schedule.take();
            let ready = intended.max(self.free_since);
            self.begin(index, Departure { intended, ready });
            self.pump(index, now)?;
        }
        self.pump_chains(now)
    }

    /// Starts a request for each free window slot of a connection, in a closed loop.
    fn begin_free(
        &mut self,
        index: usize,
        now: u64,
        timeline: &Timeline,
    ) -> Result<(), BenchError> {
        if now >= timeline.close {
            return Ok(());
        }
        while self.carriers[index].free() > 0 {
            let departure = Departure {
                intended: now,
                ready: now,
            };
            self.begin(index, departure);
        }
        self.pump(index, now)?;
        self.pump_chains(now)
    }

    /// Counts the scheduled requests that were never sent as dropped.
    fn drop_rest(&mut self, timeline: &Timeline) {
        if let Some(schedule) = &mut self.schedule {
            while timeline.begin + schedule.peek() < timeline.close {
                schedule.take();
                self.shared.tally.dropped += 1;
            }
        }
    }

    fn next_instant(&self, now: u64, timeline: &Timeline) -> u64 {
        let scheduled = match &self.schedule {
            Some(schedule) if !self.free_slots.is_empty() => timeline.begin + schedule.peek(),
            _ => u64::MAX,
        };
        let edge = if now < timeline.begin {
            timeline.begin
        } else if now < timeline.close {
            timeline.close.min(scheduled)
        } else {
            timeline.give_up
        };
        edge.max(now)
    }

    /// Waits for events until the time `until` and handles them. Then resumes the connections whose
    /// backoff has ended.
    fn turn(&mut self, now: u64, until: u64, events: &mut Events) -> Result<(), BenchError> {
        let paused = self.pauses.peek().map_or(u64::MAX, |Reverse((at, _))| *at);
        let chains = self.chains.as_ref().map_or(u64::MAX, Chains::next_due);
        let until = until.min(paused).min(chains).max(now).min(now + POLL_NS);
        let spin = until <= now + SPIN_NS;
        if !spin && (self.timer_at <= now || until < self.timer_at) {
            self.ticker.once_in(until - now)?;
            self.timer_at = until;
        }
        let timeout = spin.then_some(Duration::ZERO);
        match self.poll.poll(events, timeout) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(()),
            Err(error) => return Err(BenchError::io("waiting for replies")(error)),
        }
        let now = self.shared.clock.now();
        for event in events.iter() {
            if event.token() == TICKER {
                self.timer_at = 0;
                continue;
            }
            let ended = event.is_read_closed() || event.is_error();
            let readiness = Readiness {
                writable: event.is_writable(),
                ended,
            };
            self.serve(event.token().0, readiness, now)?;
        }
        while let Some(&Reverse((at, index))) = self.pauses.peek()
            && at <= now
        {
            self.pauses.pop();
            self.pump(index, now)?;
        }
        if chains <= now {
            self.pump_chains(now)?;
        }
        Ok(())
    }

    /// Handles an event of the connection with the poll token `index`.
    fn serve(&mut self, index: usize, readiness: Readiness, now: u64) -> Result<(), BenchError> {
        if let Some(group) = index.checked_sub(self.carriers.len()) {
            let chains = self.chains.as_mut().expect("the connection is theirs");
            let served = chains.ready(group, readiness, now, &mut self.shared);
            return self.after_chains(served);
        }
        let carrier = &mut self.carriers[index];
        let free_before = carrier.free();
        let served = carrier.ready(readiness, now, &mut self.shared);
        let freed = carrier.free() - free_before;
        self.after(index, served)?;
        self.freed(index, freed)
    }

    /// Handles `freed` newly free window slots of a connection. A closed loop fills them at once,
    /// and an open loop keeps them for its schedule.
    fn freed(&mut self, index: usize, freed: usize) -> Result<(), BenchError> {
        if freed == 0 {
            return Ok(());
        }
        let now = self.shared.clock.now();
        if self.schedule.is_some() {
            if self.free_slots.is_empty() {
                self.free_since = now;
            }
            self.free_slots.extend(std::iter::repeat_n(index, freed));
            return Ok(());
        }
        let timeline = self.shared.tally.timeline();
        self.begin_free(index, now, &timeline)
    }

    fn pump(&mut self, index: usize, now: u64) -> Result<(), BenchError> {
        let pumped = self.carriers[index].pump(now, &mut self.shared);
        self.after(index, pumped)
    }

    fn pump_chains(&mut self, now: u64) -> Result<(), BenchError> {
        let Some(chains) = &mut self.chains else {
            return Ok(());
        };
        let pumped = chains.pump(now, &mut self.shared);
        self.after_chains(pumped)
    }

    /// Handles the result of a call to `chains`. Converts a protocol violation into an error that names
    /// the node, and frees the window slots of the chains that have ended.
    fn after_chains(&mut self, done: Result<(), (usize, ProtocolFault)>) -> Result<(), BenchError> {
        done.map_err(|(node, fault)| {
            let node = self.shared.target.nodes[node].id;
            BenchError::Protocol { node, fault }
        })?;
        let ended = self.chains.as_mut().map(Chains::take_ended);
        for (index, client) in ended.unwrap_or_default() {
            self.carriers[index].give_back(client);
            self.freed(index, 1)?;
        }
        Ok(())
    }

    /// Handles the result of a call to a connection. Converts a protocol violation into an error that
    /// names the node. If the connection has started a backoff, schedules its end.
    fn after(&mut self, index: usize, done: Result<(), ProtocolFault>) -> Result<(), BenchError> {
        let carrier = &mut self.carriers[index];
        let node = self.shared.target.nodes[carrier.node()].id;
        done.map_err(|fault| BenchError::Protocol { node, fault })?;
        if let Some(until) = carrier.take_pause() {
            self.pauses.push(Reverse((until, index)));
        }
        Ok(())
    }
}

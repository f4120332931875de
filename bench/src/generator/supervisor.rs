//! Runs the load threads: they connect, warm up, run the measured window, and await the last
//! replies. Meanwhile the main thread shows the progress and reads the servers' counters.

use crate::basics::clock::{Clock, nanos};
use crate::basics::error::BenchError;
use crate::basics::host::Disk;
use crate::basics::options::Options;
use crate::basics::progress::{Phase, Progress};
use crate::basics::ticker::Ticker;
use crate::basics::worker::check_cancelled;
use crate::generator::acks::StreamLog;
use crate::generator::chains::ChainLog;
use crate::generator::setup::{Observers, Watch};
use crate::generator::snapshot::{NodeSnapshot, Snapshot};
use crate::generator::task::{Done, Signals};
use crate::measurement::hiccup::Probe;
use crate::measurement::seconds::Seconds;
use crate::measurement::stages::{HICCUP, latencies};
use crate::measurement::tally::{SECOND_NS, Tally, Timeline};
use crate::nodes::access::Access;
use hdrhistogram::Histogram;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{Builder, ScopedJoinHandle};

/// The time between opening the last connection and sending the first request, in nanoseconds.
const LEAD_IN_NS: u64 = 2_000_000;
/// The interval between two progress updates, in nanoseconds.
const SHOW_NS: u64 = 50_000_000;

/// The work of one load thread.
pub(crate) type Worker<'a> =
    Box<dyn FnOnce(&Signals, Gate) -> Result<Done, BenchError> + Send + 'a>;

/// The barrier at which a load thread waits until all load threads are ready.
pub(crate) struct Gate {
    ready: Sender<()>,
    started: Receiver<Timeline>,
}

impl Gate {
    pub(crate) fn pass(self) -> Result<Timeline, BenchError> {
        // The main thread waits until every load thread has sent this message or has ended.
        let sent = self.ready.send(());
        drop(self.ready);
        let timeline = sent.ok().and_then(|()| self.started.recv().ok());
        timeline.ok_or(BenchError::Cancelled {
            during: Phase::Load,
        })
    }
}

/// The conditions under which load threads run.
#[derive(Clone, Copy)]
pub(crate) struct Supervisor<'a> {
    pub(crate) options: &'a Options,
    pub(crate) target: Access<'a>,
    pub(crate) disk: Option<&'a Disk>,
    pub(crate) clock: Clock,
    /// The earliest time at which the load may begin.
    pub(crate) not_before: u64,
}

/// The results of all load threads, and the snapshots at both ends of the measured window.
pub(crate) struct Loaded {
    pub(crate) tally: Tally,
    pub(crate) logs: Vec<StreamLog>,
    /// The outcomes of the cross-group chains, with one log per load thread.
    pub(crate) chains: Vec<ChainLog>,
    pub(crate) timeline: Timeline,
    pub(crate) threads: u32,
    pub(crate) opened: Snapshot,
    pub(crate) closed: Snapshot,
    pub(crate) hiccup: Histogram<u64>,
    /// The latency histograms of each second. It is empty unless an interval log was requested.
    pub(crate) seconds: Seconds,
}

impl Loaded {
    /// Returns each node's counters at the start and at the end of the measured window.
    pub(crate) fn nodes_before_and_after(
        &self,
    ) -> impl Iterator<Item = (&NodeSnapshot, &NodeSnapshot)> {
        self.opened.nodes.iter().zip(&self.closed.nodes)
    }
}

/// The measurements that the main thread takes.
struct Looked {
    opened: Snapshot,
    closed: Snapshot,
    hiccup: Histogram<u64>,
    seconds: Seconds,
}

impl Supervisor<'_> {
    /// Runs each worker on a thread of its own, and returns their results.
    pub(crate) fn run(
        &self,
        workers: Vec<Worker>,
        observers: &mut Observers,
        progress: &mut dyn Progress,
        watch: Watch,
    ) -> Result<Loaded, BenchError> {
        let signals: Vec<Signals> = workers.iter().map(|_| Signals::default()).collect();
        let (ready, are_ready) = channel();
        let (done, (timeline, mut looked)) = std::thread::scope(|scope| {
            let mut crew = Crew {
                signals: &signals,
                starts: Vec::new(),
                threads: Vec::new(),
            };
            for (worker, signals) in workers.into_iter().zip(&signals) {
                let ((start, started), ready) = (channel(), ready.clone());
                let thread = Builder::new().name("bench-load".to_owned());
                let thread =
                    thread.spawn_scoped(scope, move || worker(signals, Gate { ready, started }));
                crew.threads
                    .push(thread.map_err(BenchError::io("starting a thread"))?);
                crew.starts.push(start);
            }
            drop(ready);
            let looked = self.look_on(&mut crew, &are_ready, observers, progress, watch);
            crew.end(looked)
        })?;
        let mut all = done.into_iter();
        let first = all.next().expect("at least one thread");
        let (mut tally, mut logs) = (first.tally, first.logs);
        let mut chains = Vec::from_iter(first.chains);
        for done in all {
            tally.merge(done.tally);
            logs.extend(done.logs);
            chains.extend(done.chains);
        }
        logs.sort_by_key(StreamLog::stream);
        looked
            .seconds
            .merge(&tally.intervals.take().unwrap_or_default());
        Ok(Loaded {
            tally,
            logs,
            chains,
            timeline,
            threads: u32::try_from(signals.len()).expect("few threads"),
            opened: looked.opened,
            closed: looked.closed,
            hiccup: looked.hiccup,
            seconds: looked.seconds,
        })
    }

    fn look_on(
        &self,
        crew: &mut Crew,
        are_ready: &Receiver<()>,
        observers: &mut Observers,
        progress: &mut dyn Progress,
        watch: Watch,
    ) -> Result<(Timeline, Looked), BenchError> {
        for _ in 0..crew.threads.len() {
            // An error means that a thread ended before it was ready. Joining it returns the cause.
            are_ready.recv().map_err(|_| BenchError::Cancelled {
                during: Phase::Load,
            })?;
        }
        let timeline = self.timeline();
        crew.start(timeline);
        let ticker = Ticker::unset()?;
        let mut look = Look {
            plan: self,
            crew,
            ticker: &ticker,
            progress,
            watch,
        };
        look.progress
            .begin(Phase::Warmup, (timeline.open - timeline.begin) / 1_000_000);
        look.until(Phase::Warmup, timeline.begin, timeline.open)?;
        let looked = look.at_window(timeline, observers)?;
        look.until_settled()?;
        Ok((timeline, looked))
    }

    fn timeline(&self) -> Timeline {
        let begin = self.not_before.max(self.clock.now() + LEAD_IN_NS);
        let open = begin + nanos(self.options.warmup);
        let close = open + nanos(self.options.duration);
        Timeline {
            begin,
            open,
            close,
            give_up: close + nanos(self.options.settle_limit),
        }
    }
}

/// The main thread's handles to the load threads.
struct Crew<'scope> {
    signals: &'scope [Signals],
    starts: Vec<Sender<Timeline>>,
    threads: Vec<ScopedJoinHandle<'scope, Result<Done, BenchError>>>,
}

impl Crew<'_> {
    fn start(&mut self, timeline: Timeline) {
        for start in self.starts.drain(..) {
            // If the thread has ended, joining it returns the cause.
            let _ = start.send(timeline);
        }
    }

    fn acknowledged(&self) -> u64 {
        self.signals
            .iter()
            .map(|signals| signals.acknowledged.load(Ordering::Relaxed))
            .sum()
    }

    /// Joins the load threads, and stops them first if the main thread has failed.
    ///
    /// If there are several errors, a node's exit takes precedence, and then a load thread's error,
    /// because those are closest to the cause.
    fn end<T>(mut self, looked: Result<T, BenchError>) -> Result<(Vec<Done>, T), BenchError> {
        if looked.is_err() {
            self.starts.clear();
            for signals in self.signals {
                signals.stop.store(true, Ordering::Relaxed);
            }
        }
        let mut done = Vec::new();
        let mut fault = None;
        for thread in self.threads {
            match thread.join() {
                Ok(Ok(work)) => done.push(work),
                Ok(Err(BenchError::Cancelled { .. })) => {}
                Ok(Err(error)) => fault = fault.or(Some(error)),
                Err(_) => fault = Some(BenchError::Thread { thread: "load" }),
            }
        }
        match (looked, fault) {
            (Err(error @ BenchError::Exited { .. }), _) => Err(error),
            (_, Some(fault)) => Err(fault),
            (Err(error), None) => Err(error),
            (Ok(looked), None) => Ok((done, looked)),
        }
    }
}

/// The state with which the main thread supervises the load and shows its progress.
struct Look<'a, 'b, 'scope> {
    plan: &'a Supervisor<'b>,
    crew: &'a Crew<'scope>,
    ticker: &'a Ticker,
    progress: &'a mut dyn Progress,
    watch: Watch<'a>,
}

impl Look<'_, '_, '_> {
    /// Reads the counters during the measured window: every second if an interval log was requested,
    /// and otherwise only at the window's start and end.
    fn at_window(
        &mut self,
        timeline: Timeline,
        observers: &mut Observers,
    ) -> Result<Looked, BenchError> {
        let (length, has_log) = (
            timeline.close - timeline.open,
            self.plan.options.hlog.is_some(),
        );
        self.progress.begin(Phase::Load, length / 1_000_000);
        let opened = self.snapshot(observers)?;
        let (mut closed, mut hiccup, mut seconds) =
            (opened.clone(), latencies(), Seconds::default());
        let step = if has_log { SECOND_NS } else { length };
        for second in 0..length.div_ceil(step) {
            let probe = Probe::start(self.plan.clock)?;
            self.until(
                Phase::Load,
                timeline.open,
                timeline.close.min(timeline.open + (second + 1) * step),
            )?;
            let (late, before) = (
                probe.finish()?,
                std::mem::replace(&mut closed, self.snapshot(observers)?),
            );
            hiccup
                .add(&late)
                .expect("all histograms have the same bounds");
            if has_log {
                let stages = closed.stages_since(&before);
                for (name, histogram) in stages.iter().chain([(HICCUP, &late)]) {
                    seconds.add(second as usize, name, histogram);
                }
            }
        }
        Ok(Looked {
            opened,
            closed,
            hiccup,
            seconds,
        })
    }

    /// Shows the progress of a phase that began at the time `from`, and returns at the time `to`.
    fn until(&mut self, phase: Phase, from: u64, to: u64) -> Result<(), BenchError> {
        loop {
            let now = self.plan.clock.now();
            if now >= to {
                return Ok(());
            }
            self.check(phase)?;
            if self.crew.threads.iter().any(ScopedJoinHandle::is_finished) {
                return Err(BenchError::Cancelled { during: phase });
            }
            self.progress.advance(
                now.saturating_sub(from) / 1_000_000,
                self.crew.acknowledged(),
            );
            self.ticker.once_in((to - now).min(SHOW_NS))?;
            self.ticker.wait();
        }
    }

    fn until_settled(&mut self) -> Result<(), BenchError> {
        self.progress.begin(Phase::Settle, 0);
        while !self.crew.threads.iter().all(ScopedJoinHandle::is_finished) {
            self.check(Phase::Settle)?;
            self.progress.advance(0, self.crew.acknowledged());
            self.ticker.once_in(SHOW_NS / 10)?;
            self.ticker.wait();
        }
        Ok(())
    }

    fn check(&mut self, during: Phase) -> Result<(), BenchError> {
        (self.watch)(during)?;
        check_cancelled(&*self.progress, during)
    }

    fn snapshot(&mut self, observers: &mut Observers) -> Result<Snapshot, BenchError> {
        let plan = self.plan;
        let (at, acknowledged) = (plan.clock.now(), self.crew.acknowledged());
        Snapshot::take(&plan.target, observers, plan.disk, at, acknowledged)
    }
}

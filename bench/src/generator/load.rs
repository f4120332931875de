//! The load of the main benchmark, in which a few threads drive many sessions straight to the groups' leaders.

use crate::basics::error::BenchError;
use crate::basics::host;
use crate::basics::progress::Progress;
use crate::basics::schedule::Schedule;
use crate::generator::Generator;
use crate::generator::carrier::Party;
use crate::generator::setup::{Observers, Watch};
use crate::generator::supervisor::{Loaded, Supervisor, Worker};
use crate::generator::task::Task;
use crate::generator::workload::Workload;

pub(crate) struct Plan<'a> {
    pub(crate) supervisor: Supervisor<'a>,
    pub(crate) workload: &'a Workload,
    /// The node index of each group's leader.
    pub(crate) leaders: &'a [usize],
}

impl Plan<'_> {
    pub(crate) fn run(
        &self,
        observers: &mut Observers,
        progress: &mut dyn Progress,
        watch: Watch,
    ) -> Result<Loaded, BenchError> {
        let Supervisor {
            options,
            target,
            clock,
            ..
        } = self.supervisor;
        let worker = |task: Task| -> Worker {
            Box::new(move |signals, gate| {
                if let Some(processor) = task.pin {
                    core_affinity::set_for_current(core_affinity::CoreId { id: processor });
                }
                let mut generator = Generator::new(&task, target, self.workload, clock, signals)?;
                generator.connect(options.start_limit)?;
                generator.run(gate.pass()?)
            })
        };
        let workers = self.tasks().into_iter().map(worker).collect();
        self.supervisor.run(workers, observers, progress, watch)
    }

    /// Distributes the connections and their sessions over the load threads.
    fn tasks(&self) -> Vec<Task> {
        let options = self.supervisor.options;
        let threads = options.threads_resolved(host::processors());
        let per_thread = options
            .rate
            .map(|rate| rate / f64::from(options.batch) / f64::from(threads));
        let mut streams_before = 0;
        let task = |thread: u32| {
            let mut task = Task {
                streams: Vec::new(),
                carriers: Vec::new(),
                chains: (options.across > 0).then(|| (options.across, self.leaders.to_vec())),
                schedule: per_thread.map(|rate| {
                    Schedule::new(options.seed, thread, threads, options.arrival, rate)
                }),
                intervals: options.hlog.is_some(),
                pin: options
                    .pin
                    .get(thread as usize % options.pin.len().max(1))
                    .copied(),
            };
            // Connections are assigned round-robin to the groups. Each group's connections are then
            // assigned round-robin to the threads.
            let connections = options.connections_resolved();
            let sharing = options.clients / connections;
            for nth in (0..connections).filter(|nth| nth / options.groups % threads == thread) {
                let group = nth % options.groups;
                let known = task.streams.iter().position(|&(_, known)| known == group);
                let stream = known.unwrap_or_else(|| {
                    task.streams.push((streams_before, group));
                    streams_before += 1;
                    task.streams.len() - 1
                });
                let party = Party {
                    first: nth * sharing,
                    count: sharing,
                    window: options.window_resolved(),
                };
                let leader = self.leaders[group as usize];
                task.carriers.push((stream, leader, party));
            }
            task
        };
        (0..threads).map(task).collect()
    }
}

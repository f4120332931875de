//! The resources that a process has used, as the kernel counts them.

use std::time::Duration;

/// The maximum number of times that the processes are polled until they are idle.
const SETTLES_MAX: usize = 60;

/// The bytes that an idle node may still write in two seconds, for its clock and its counters.
const QUIET_BYTES: f64 = 65_536.0;

/// The bytes of memory that an idle node may still allocate in a second.
const SETTLED_BYTES: f64 = 1_048_576.0;

/// Kernel ticks of processor time in a second.
const TICKS: f64 = 100.0;

/// The processor time, disk writes and memory of one process, or the mean of several processes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// Seconds in user mode and in the kernel.
    pub cpu_seconds: f64,
    /// The bytes that the process has written to disk, including those still in the page cache.
    pub written_bytes: f64,
    /// Bytes of memory in use.
    pub resident_bytes: f64,
}

/// Waits until the processes have allocated almost no memory for a second.
///
/// # Panics
/// If a process is not running, or never stops allocating.
pub fn await_memory(pids: &[u32]) {
    let mut before = Usage::mean(pids);
    for _ in 0..SETTLES_MAX {
        std::thread::sleep(Duration::from_secs(1));
        let after = Usage::mean(pids);
        if after.resident_bytes - before.resident_bytes < SETTLED_BYTES {
            return;
        }
        before = after;
    }
    panic!("the nodes never have enough memory");
}

impl Usage {
    /// Returns the mean usage of the processes.
    ///
    /// # Panics
    /// If a process is not running.
    #[must_use]
    pub fn mean(pids: &[u32]) -> Self {
        let count = pids.len().max(1) as f64;
        pids.iter().fold(Self::default(), |sum, &pid| {
            let one = Self::of(pid);
            Self {
                cpu_seconds: sum.cpu_seconds + one.cpu_seconds / count,
                written_bytes: sum.written_bytes + one.written_bytes / count,
                resident_bytes: sum.resident_bytes + one.resident_bytes / count,
            }
        })
    }

    /// Waits until the processes have written almost nothing for two seconds, and returns their
    /// mean usage.
    ///
    /// # Panics
    /// If a process is not running, or keeps writing for two minutes.
    #[must_use]
    pub fn settled(pids: &[u32]) -> Self {
        let mut before = Self::mean(pids);
        for _ in 0..SETTLES_MAX {
            std::thread::sleep(Duration::from_secs(2));
            let after = Self::mean(pids);
            if after.written_bytes - before.written_bytes < QUIET_BYTES {
                return after;
            }
            before = after;
        }
        panic!("the nodes never come to rest");
    }

    fn of(pid: u32) -> Self {
        let read = |name| std::fs::read_to_string(format!("/proc/{pid}/{name}")).expect("it runs");
        let stat = read("stat");
        let (_, fields) = stat.rsplit_once(')').expect("the name ends");
        let fields: Vec<&str> = fields.split_whitespace().collect();
        let field = |at: usize| fields[at].parse::<f64>().expect("a number");
        let io = read("io");
        let written = io
            .lines()
            .find_map(|line| line.strip_prefix("write_bytes: "));
        Self {
            cpu_seconds: (field(11) + field(12)) / TICKS,
            written_bytes: written
                .expect("the kernel counts it")
                .parse()
                .expect("a number"),
            resident_bytes: field(21) * 4096.0,
        }
    }
}

/// Returns a description of this machine: the number of processors and their model name.
#[must_use]
pub fn machine() -> String {
    let text = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let name = text
        .lines()
        .find_map(|line| line.strip_prefix("model name\t: "));
    let count = std::thread::available_parallelism().map_or(0, usize::from);
    format!(
        "{count} processors, {}",
        name.unwrap_or("of an unknown kind")
    )
}

/// Returns the steal time since boot: the seconds of processor time that the hypervisor gave to
/// other virtual machines.
#[must_use]
pub fn stolen_seconds() -> f64 {
    let text = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let ticks = text.split_whitespace().nth(8);
    ticks.and_then(|ticks| ticks.parse().ok()).unwrap_or(0.0) / TICKS
}

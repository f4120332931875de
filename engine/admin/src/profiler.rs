//! Samples the stacks of this process's threads, without `perf` and without privileges.
//!
//! The result has the folded format that speedscope, Grafana and `flamegraph.pl` read. Each line has a
//! thread and its functions from the outermost to the innermost, and then the number of samples:
//!
//! ```text
//! quorate-0;shard::shard::Shard<D,T>::pass;rows::pack 12
//! ```
//!
//! - A thread is sampled only while it uses a processor. Time in the kernel counts for the function that
//!   made the system call.
//! - Between two profiles no timer exists, so the profiler then costs nothing.

mod flame_graph;
mod pprof;
mod sampling;
mod symbols;

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Mutex, TryLockError};
use std::time::Duration;
use std::{fs, io, thread};

use node::config::clock::SystemClock;

pub use self::flame_graph::flame_graph;
pub use self::pprof::pprof;
use self::sampling::Sampling;
use self::symbols::Symbols;

/// The number of samples in one second of a thread's processor time. It is no divisor of the usual
/// periods, so that periodic work is not always hit or always missed.
pub const SAMPLES_PER_SECOND: u64 = 199;
/// The longest profile, in seconds.
pub const SECONDS_MAX: u64 = 120;

/// Samples this process's currently existing threads for the duration `time`, and returns their folded stacks.
///
/// # Errors
/// Returns `WouldBlock` while another profile is taken, or the error with which the system refuses.
pub fn take(time: Duration) -> io::Result<String> {
    static PROFILER: Mutex<Option<ProfilerThread>> = Mutex::new(None);
    let mut idle = match PROFILER.try_lock() {
        Ok(idle) => idle,
        Err(TryLockError::Poisoned(idle)) => idle.into_inner(),
        Err(TryLockError::WouldBlock) => {
            let cause = "another profile is being taken";
            return Err(io::Error::new(io::ErrorKind::WouldBlock, cause));
        }
    };
    let profiler = idle.take().map_or_else(ProfilerThread::start, Ok)?;
    profiler.times.send(time).map_err(io::Error::other)?;
    let profile = profiler.profiles.recv().map_err(io::Error::other)?;
    *idle = Some(profiler);
    profile
}

/// The one thread that takes all profiles. glibc may keep freed memory at the end of a thread's arena,
/// so taking profiles on different threads would leave a copy of the symbols in every arena.
struct ProfilerThread {
    times: Sender<Duration>,
    profiles: Receiver<io::Result<String>>,
}

impl ProfilerThread {
    fn start() -> io::Result<Self> {
        let ((times, requested), (taken, profiles)) = (channel(), channel());
        let serve = move || {
            requested
                .iter()
                .try_for_each(|time| taken.send(sample(time)))
        };
        thread::Builder::new()
            .name("profiler".to_owned())
            .spawn(serve)?;
        Ok(Self { times, profiles })
    }
}

/// How often a profile looks for new threads, such as those in which the HTTP API builds long replies.
const LOOK: Duration = Duration::from_millis(100);

fn sample(time: Duration) -> io::Result<String> {
    let (mut sampled, mut sampling) = (Vec::new(), Sampling::start()?);
    let end = SystemClock.now().plus(time.as_nanos() as u64);
    // Sleep by waiting on a channel to which nothing is sent. Unlike parking the thread, this wait does
    // not end early.
    let (_sender, nothing) = channel::<()>();
    while let left @ 1.. = end.since(SystemClock.now()) {
        for (id, name) in threads(&sampled)? {
            sampling.add(id)?;
            sampled.push((id, name));
        }
        let _ = nothing.recv_timeout(Duration::from_nanos(left).min(LOOK));
    }
    let folded = fold(sampling, &sampled);
    symbols::return_free_memory();
    Ok(folded)
}

/// Ends the sampling of these threads, and returns their folded stacks.
fn fold(sampling: Sampling, threads: &[(i32, String)]) -> String {
    let (mut stacks, mut names) = (BTreeMap::<String, u64>::new(), BTreeMap::new());
    let symbols = LazyCell::new(Symbols::of_this_process);
    let lost = sampling.finish(|thread, weight, addresses| {
        let mut stack = threads[thread].1.clone();
        for address in addresses.iter().rev() {
            stack += names
                .entry(*address)
                .or_insert_with(|| frames(&symbols.functions_at(*address)))
                .as_str();
        }
        *stacks.entry(stack).or_default() += weight;
    });
    stacks.extend((lost > 0).then(|| ("[beyond the profiler's memory]".to_owned(), lost)));
    let mut folded = String::new();
    for (stack, samples) in stacks {
        writeln!(folded, "{stack} {samples}").expect("writing to a string");
    }
    folded
}

/// Parses folded stacks into the stack and the number of samples of each line.
fn stacks(folded: &str) -> Option<Vec<(&str, u64)>> {
    let lines = folded.lines().map(|line| {
        let (stack, samples) = line.rsplit_once(' ')?;
        Some((stack, samples.parse().ok()?))
    });
    lines.collect()
}

/// Returns the id and the name of each thread of this process that is not among the `known` ones.
fn threads(known: &[(i32, String)]) -> io::Result<Vec<(i32, String)>> {
    let thread = |entry: fs::DirEntry| {
        let id = entry.file_name().to_str()?.parse().ok()?;
        known.iter().all(|(other, _)| *other != id).then_some(())?;
        let name = fs::read_to_string(format!("/proc/self/task/{id}/comm")).ok()?;
        Some((id, frame(name.trim_end())))
    };
    Ok(fs::read_dir("/proc/self/task")?
        .flatten()
        .filter_map(thread)
        .collect())
}

/// Writes functions from the outermost to the innermost, each after a semicolon.
fn frames(functions: &[String]) -> String {
    String::from_iter(
        functions
            .iter()
            .rev()
            .map(|name| format!(";{}", frame(name))),
    )
}

/// Removes the format's separators from a name. The types of arrays have semicolons.
fn frame(name: &str) -> String {
    name.replace([';', '\n'], ",")
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[inline(never)]
    fn burn_for_the_profile(is_done: &AtomicBool) {
        while !is_done.load(Ordering::Relaxed) {
            std::hint::black_box(vec![0_u8; 64]);
        }
    }

    #[test]
    fn a_busy_thread_shows_with_its_function_and_a_sleeping_one_does_not() {
        let (is_done, (wake, sleep)) = (AtomicBool::new(false), std::sync::mpsc::channel::<()>());
        let named = |name: &str| std::thread::Builder::new().name(name.to_owned());
        let is_burning =
            |line: &str| line.starts_with("burner;") && line.contains("burn_for_the_profile");
        let folded = std::thread::scope(|scope| {
            named("burner")
                .spawn_scoped(scope, || burn_for_the_profile(&is_done))
                .unwrap();
            named("sleeper")
                .spawn_scoped(scope, move || sleep.recv())
                .unwrap();
            // On a busy machine, the thread may get no processor during one profile.
            let mut profiles =
                (0..100).map(|_| take(Duration::from_millis(200)).unwrap_or_default());
            let folded = profiles.find(|folded| folded.lines().any(is_burning));
            is_done.store(true, Ordering::Relaxed);
            drop(wake);
            folded.expect("a profile has the busy thread")
        });
        assert!(
            !folded.contains("sleeper") && !folded.contains("sampling"),
            "{folded}"
        );
        assert!(flame_graph(&folded).is_some_and(|svg| svg.contains("burner")));
    }
}

//! Progress of a start: logs now and then that a core is still reading its log, so that the node
//! does not seem to hang.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;

use machine::ids::Time;
use shard::metrics::notice::Severity;

use crate::telemetry::notices::event::Event;

/// Interval of the progress lines.
const EVERY_NS: u64 = 10_000_000_000;

/// The kernel's counts of this process's I/O.
static COUNTS: LazyLock<Option<File>> = LazyLock::new(|| File::open("/proc/self/io").ok());

/// Tracks the cores that are still reading their logs.
#[derive(Debug, Default)]
pub(super) struct Progress {
    reading: Vec<u16>,
    since: Time,
    next_at: Time,
}

impl Progress {
    /// Records that a core has begun or finished reading its log.
    pub(super) fn take(&mut self, core: u16, is_reading: bool, now: Time) {
        if self.reading.is_empty() {
            (self.since, self.next_at) = (now, now.plus(EVERY_NS));
        }
        self.reading.retain(|reading| *reading != core);
        if is_reading {
            self.reading.push(core);
        }
    }

    /// Returns the time at which the next progress line is due.
    pub(super) fn next_due(&self) -> Option<Time> {
        (!self.reading.is_empty()).then_some(self.next_at)
    }

    /// Returns a progress line if one is due. `read` returns the bytes that the process has read
    /// from disks so far.
    pub(super) fn next_line(
        &mut self,
        now: Time,
        read: impl FnOnce() -> Option<u64>,
    ) -> Option<Event> {
        self.next_due().filter(|due| *due <= now)?;
        self.next_at = now.plus(EVERY_NS);
        let seconds = now.since(self.since) / 1_000_000_000;
        let read = read().map_or_else(String::new, |bytes| format!(", {} MiB so far", bytes >> 20));
        let text = match self.reading.as_slice() {
            [core] => format!("core {core} still reads its log after {seconds} s{read}"),
            cores => format!(
                "{} cores still read their logs after {seconds} s{read}",
                cores.len()
            ),
        };
        Some(Event::of_text(Severity::Info, "progress", text))
    }
}

/// Opens the file with the I/O counts early, because only root can open it after core dumps have been
/// disabled for the process.
pub(crate) fn keep_read_count_open() {
    LazyLock::force(&COUNTS);
}

/// Bytes that this process has read from disks, if the system reports them.
pub(super) fn bytes_read() -> Option<u64> {
    let mut counts = [0; 512];
    let length = COUNTS.as_ref()?.read_at(&mut counts, 0).ok()?;
    let read = str::from_utf8(&counts[..length])
        .ok()?
        .lines()
        .find_map(|line| line.strip_prefix("read_bytes:"))?;
    read.trim().parse().ok()
}

#[test]
fn a_long_start_is_told_until_it_ends() {
    let mut progress = Progress::default();
    progress.take(0, true, Time(0));
    progress.take(1, true, Time(0));
    assert_eq!(progress.next_line(Time(EVERY_NS - 1), || None), None);
    let mut text = |at| {
        let line = progress.next_line(Time(at), || Some(3 << 20));
        line.map(|line| line.text)
    };
    let both = text(EVERY_NS);
    assert_eq!(
        both.as_deref(),
        Some("2 cores still read their logs after 10 s, 3 MiB so far")
    );
    assert_eq!(text(EVERY_NS + 1), None);
    progress.take(0, false, Time(EVERY_NS));
    progress.take(1, false, Time(EVERY_NS));
    assert_eq!(progress.next_due(), None);
}

//! Writes the latencies of runs as HdrHistogram's interval log.
//!
//! The log has one line for each stage of a request and each measured second with samples of that
//! stage. The line's tag is the name of the stage.

use std::fs::File;
use std::io::BufWriter;
use std::path::Path;
use std::time::Duration;

use engine::monitor::histograms::{Interval, write_log};

use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::measurement::seconds::Seconds;
use crate::measurement::tally::{SECOND_NS, Timeline};

/// The measured window of one run.
pub(crate) struct Window {
    pub(crate) clock: Clock,
    pub(crate) timeline: Timeline,
    pub(crate) seconds: Seconds,
}

impl Window {
    fn intervals(&self, started_ns: u64) -> impl Iterator<Item = Interval> {
        let interval = move |(second, name, histogram): (usize, &str, _)| {
            let start = self.timeline.open + second as u64 * SECOND_NS;
            Interval {
                tag: name.to_owned(),
                start: Duration::from_nanos(self.clock.unix_ns(start).saturating_sub(started_ns)),
                length: Duration::from_nanos(SECOND_NS.min(self.timeline.close - start)),
                histogram,
            }
        };
        self.seconds.histograms().map(interval)
    }
}

/// Writes the windows of consecutive runs to a file. Times in the file count from the start of the first run.
pub(crate) fn save(path: &Path, windows: &[Window]) -> Result<(), BenchError> {
    let started_ns = windows.first().map_or(0, |first| first.clock.unix_ns(0));
    let intervals = windows.iter().flat_map(|one| one.intervals(started_ns));
    let failed = |doing| BenchError::file(doing, path);
    let mut out = BufWriter::new(File::create(path).map_err(failed("making"))?);
    write_log(&mut out, started_ns, intervals).map_err(failed("writing"))?;
    out.into_inner()
        .map_err(|error| failed("writing")(error.into_error()))?
        .sync_all()
        .map_err(failed("writing"))
}

//! Shows the progress of a restore or a standby: as a bar on a terminal, and as lines in the log.

use std::fmt;
use std::sync::{Mutex, PoisonError};

use backup::catalog::utc;
use engine::clock::SystemClock;
use engine::restore::Progress;
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use serde::Serialize;

use crate::instants::SECOND;

/// The name that the log shows before each line.
pub(super) const TARGET: &str = "quorate";

/// The time between two lines of the same kind, in nanoseconds.
const LOG_AGAIN_NS: u64 = 10 * SECOND;

/// Consecutive chapters (files) of a group's old history that are lost.
#[derive(Serialize)]
pub(super) struct Lost {
    group: u64,
    first_chapter: u64,
    last_chapter: u64,
}

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (group, first, last) = (self.group, self.first_chapter, self.last_chapter);
        let rows = (last + 1 - first) * engine::restore::chapter_rows() as u64;
        write!(
            f,
            "the chapters {first} to {last} of group {group}, with up to {rows} old transfers"
        )
    }
}

/// The receiver of a restore's reports.
pub(super) struct Display {
    /// The bar is drawn on standard error, and only if that is a terminal.
    bar: ProgressBar,
    /// The kind and the monotonic time of the last line.
    last_line: Mutex<(&'static str, u64)>,
    lost: Mutex<Vec<Lost>>,
}

impl Display {
    pub(super) fn new() -> Self {
        let template = "restoring {bar:40} {bytes}/{total_bytes} {eta} {msg}";
        let style = ProgressStyle::with_template(template).expect("the template is valid");
        Self {
            bar: ProgressBar::no_length().with_style(style),
            last_line: Mutex::default(),
            lost: Mutex::default(),
        }
    }

    /// Removes the bar, and returns the old history that was reported as lost.
    pub(super) fn finish(mut self) -> Vec<Lost> {
        std::mem::take(self.lost.get_mut().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn show(&self, progress: &Progress<'_>) {
        match *progress {
            Progress::Working { time, done, total } => {
                self.bar.set_length(total);
                self.bar.set_position(done);
                let (time, done, total) = (utc(time), HumanBytes(done), HumanBytes(total));
                self.say(
                    "working",
                    log::Level::Info,
                    &format!("restores {time}: {done} of at most {total}"),
                );
            }
            Progress::Following(time) => {
                let behind = SystemClock.wall().saturating_sub(time) as f64 / SECOND as f64;
                let text = format!("the standby is at {}, {behind:.1} s behind", utc(time));
                self.say("following", log::Level::Info, &text);
                self.bar.set_message(text);
            }
            Progress::Stalled(error) => {
                let code = super::failure(error, "").code();
                let text = format!("the standby cannot follow, and tries again ({code}): {error}");
                self.say("stalled", log::Level::Warn, &text);
            }
            Progress::PassedOver(error) => {
                self.bar
                    .suspend(|| log::warn!(target: TARGET, "{error}; the restore does without it"));
            }
            Progress::Lost {
                group,
                ref chapters,
            } => {
                let lost = Lost {
                    group,
                    first_chapter: chapters.start,
                    last_chapter: chapters.end - 1,
                };
                (self.bar)
                    .suspend(|| log::warn!(target: TARGET, "the restore does without {lost}"));
                (self.lost.lock().unwrap_or_else(PoisonError::into_inner)).push(lost);
            }
            Progress::Saved(time) => {
                log::debug!(target: TARGET, "the standby has saved {}", utc(time))
            }
            _ => {}
        }
    }

    /// Logs a line unless one of its kind was logged recently. A standby's steps are mentioned only
    /// if one of them takes long.
    fn say(&self, kind: &'static str, level: log::Level, text: &str) {
        let mut last_line = self
            .last_line
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let now = SystemClock.now().0;
        let interval = match (last_line.0, kind) {
            ("following" | "stalled", "working") => 2 * LOG_AGAIN_NS,
            (last, _) if last == kind => LOG_AGAIN_NS,
            _ => 0,
        };
        if now.saturating_sub(last_line.1) >= interval {
            *last_line = (kind, now);
            self.bar
                .suspend(|| log::log!(target: TARGET, level, "{text}"));
        } else if kind == "following" {
            log::debug!(target: TARGET, "{text}");
        }
    }
}

impl Drop for Display {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

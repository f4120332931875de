//! Shows the progress of a restore or a standby: as a bar on a terminal, and as lines in the log.

use std::sync::{Mutex, PoisonError};

use backup::catalog::utc;
use engine::clock::SystemClock;
use engine::restore::Progress;
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};

use crate::catalogue::cold;
use crate::moment::SECOND;

/// The name that the log shows before each line.
pub(super) const TARGET: &str = "quorate";

/// The time between two lines of the same kind, in nanoseconds.
const SAID_AGAIN_NS: u64 = 10 * SECOND;

/// The receiver of a restore's reports.
pub(super) struct Display {
    /// The bar is drawn on standard error, and only if that is a terminal.
    bar: ProgressBar,
    /// The kind and the monotonic time of the last line.
    said: Mutex<(&'static str, u64)>,
}

impl Display {
    pub(super) fn new() -> Self {
        let template = "restoring {bar:40} {bytes}/{total_bytes} {eta} {msg}";
        let style = ProgressStyle::with_template(template).expect("the template is valid");
        Self {
            bar: ProgressBar::no_length().with_style(style),
            said: Mutex::default(),
        }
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
                let code = cold::COLD_UNREACHABLE.code;
                let text = format!("the standby cannot follow, and tries again ({code}): {error}");
                self.say("stalled", log::Level::Warn, &text);
            }
            Progress::PassedOver(error) => {
                self.bar
                    .suspend(|| log::warn!(target: TARGET, "{error}; the restore does without it"));
            }
            Progress::Saved(time) => {
                log::debug!(target: TARGET, "the standby has saved {}", utc(time))
            }
            _ => {}
        }
    }

    /// Logs a line unless one of its kind was logged a moment ago. A standby's steps are mentioned
    /// only if one of them takes long.
    fn say(&self, kind: &'static str, level: log::Level, text: &str) {
        let mut said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
        let now = SystemClock.now().0;
        let patience = match (said.0, kind) {
            ("following" | "stalled", "working") => 2 * SAID_AGAIN_NS,
            (last, _) if last == kind => SAID_AGAIN_NS,
            _ => 0,
        };
        if now.saturating_sub(said.1) >= patience {
            *said = (kind, now);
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

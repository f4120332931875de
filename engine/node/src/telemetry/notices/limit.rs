//! Rate limiting for the node's log.
//!
//! - The first line of one kind about one subject opens a time window. Only the first few lines in
//!   the window are written, and the rest are counted.
//! - When the window ends, one line gives the number of suppressed lines and the text of the last.
//! - The number of open windows is bounded too. Lines about further subjects are counted together.

use std::mem::{Discriminant, discriminant};

use machine::ids::Time;
use shard::metrics::notice::{Notice, Severity};

use crate::telemetry::notices::event::Event;

/// The maximum number of lines that are written in one window.
const LINES_MAX: u32 = 5;
/// The length of a window.
const WINDOW_SECONDS: u64 = 10;
const WINDOW_NS: u64 = WINDOW_SECONDS * 1_000_000_000;
/// The maximum number of open windows.
const WINDOWS_MAX: usize = 64;

/// The key of a rate limit, which consists of a line's kind and its subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Key {
    Notice(Discriminant<Notice>, u64),
    Text(&'static str, u64),
}

impl Key {
    pub(super) fn of(notice: &Notice) -> Self {
        Self::Notice(discriminant(notice), notice.subject())
    }
}

/// Returns how many lines of this kind are written in one window. Leader changes get a lower limit, because the loss of
/// a node causes three kinds of such lines for each of thousands of groups.
fn lines_max(line: &Event) -> u32 {
    match line.name {
        "lines.dropped" => 1,
        "group.led" | "group.leaderless" => 3,
        _ => LINES_MAX,
    }
}

/// A time window that counts the lines of one kind about one subject. The first such line opens it.
#[derive(Debug)]
struct Window {
    key: Key,
    ends_at: Time,
    written: u32,
    held_back: u64,
    last: Option<Event>,
}

/// The rate limiter, which holds the open windows in the order in which they end.
#[derive(Debug, Default)]
pub(super) struct Limit {
    windows: Vec<Window>,
    /// The number of lines dropped because no window was free for their subject.
    others: u64,
}

impl Limit {
    /// Writes a line, or holds it back.
    pub(super) fn take(
        &mut self,
        key: Key,
        line: Event,
        now: Time,
        write: &mut impl FnMut(&Event),
    ) {
        self.expire(now, write);
        if let Some(window) = self.windows.iter_mut().find(|window| window.key == key) {
            if window.written < lines_max(&line) {
                window.written += 1;
                write(&line);
            } else {
                window.held_back += 1;
                window.last = Some(line);
            }
        } else if self.windows.len() < WINDOWS_MAX {
            write(&line);
            self.windows.push(Window {
                key,
                ends_at: now.plus(WINDOW_NS),
                written: 1,
                held_back: 0,
                last: None,
            });
        } else {
            self.others += 1;
        }
    }

    /// Returns the time at which the next window ends.
    pub(super) fn next_due(&self) -> Option<Time> {
        self.windows.first().map(|window| window.ends_at)
    }

    /// Closes windows that have ended, and writes how many lines they suppressed.
    pub(super) fn expire(&mut self, now: Time, write: &mut impl FnMut(&Event)) {
        let over = self.windows.iter().take_while(|one| one.ends_at <= now);
        let over = over.count();
        for window in self.windows.drain(..over) {
            window.close(write);
        }
        if over > 0 && self.others > 0 {
            let others = std::mem::take(&mut self.others);
            let text = format!("... {others} lines about other things were left out");
            write(&Event::of_text(Severity::Warning, "left out", text));
        }
    }

    /// Closes all windows and writes their summaries.
    pub(super) fn end(&mut self, write: &mut impl FnMut(&Event)) {
        self.expire(Time(u64::MAX), write);
    }
}

impl Window {
    fn close(self, write: &mut impl FnMut(&Event)) {
        let Some(last) = self.last else {
            return;
        };
        let text = match self.held_back {
            1 => last.text,
            more => format!(
                "... {more} more like this in {WINDOW_SECONDS} s, the last: {}",
                last.text
            ),
        };
        write(&Event { text, ..last });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(text: &str) -> Event {
        Event::of_text(Severity::Info, "", text.to_owned())
    }

    #[test]
    fn a_flood_becomes_some_lines_and_a_number() {
        let (mut limit, mut written) = (Limit::default(), Vec::new());
        let mut write = |line: &Event| written.push(line.text.clone());
        for nth in 0..22 {
            let event = line(&format!("refused {nth}"));
            limit.take(Key::Text("refused", 1), event, Time(nth), &mut write);
        }
        limit.take(
            Key::Text("refused", 2),
            line("another"),
            Time(30),
            &mut write,
        );
        limit.expire(Time(WINDOW_NS), &mut write);
        let again = line("again");
        limit.take(Key::Text("refused", 1), again, Time(WINDOW_NS), &mut write);
        assert_eq!(
            written,
            [
                "refused 0",
                "refused 1",
                "refused 2",
                "refused 3",
                "refused 4",
                "another",
                "... 17 more like this in 10 s, the last: refused 21",
                "again",
            ]
        );
    }

    #[test]
    fn very_many_subjects_are_counted_together() {
        let (mut limit, mut written) = (Limit::default(), Vec::new());
        let mut write = |line: &Event| written.push(line.text.clone());
        for subject in 0..1000 {
            limit.take(Key::Text("client", subject), line("x"), Time(0), &mut write);
        }
        limit.end(&mut write);
        assert_eq!(written.len(), WINDOWS_MAX + 1);
        assert_eq!(
            written.last().map(String::as_str),
            Some("... 936 lines about other things were left out")
        );
    }
}

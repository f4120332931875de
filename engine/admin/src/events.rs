//! The diagnostic log of the process. It writes events to standard error as text, for journald or
//! as JSON, and keeps the latest ones in memory for the console.
//!
//! - In a node a separate thread writes the lines, so that no other thread blocks on standard
//!   error. When its queue is full, lines are dropped and their number is logged later.
//! - An event is always one line, whatever characters its message contains.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Condvar, Mutex};
use std::time::Duration;
use std::{env, thread};

use log::Level;
use node::config::clock::SystemClock;
use node::telemetry::notices::{Severity, event};
use serde::Serialize;

use crate::lock;
use crate::words::{printable, printable_json, printable_lines, timestamp};

/// The capacity, in lines, of the write queue and of the buffer of recent lines.
const LINES_MAX: usize = 1_000;
/// The length at which a message is truncated.
const MESSAGE_BYTES_MAX: usize = 8_192;
/// The maximum time that an exiting process waits for its queued lines to be written.
const FLUSH: Duration = Duration::from_secs(2);

/// The names of the events that this crate and the command line log. The engine names its own.
const NAMES: [&str; 11] = [
    "api.listening",
    "admin.listening",
    "admin.off",
    "config.read",
    "config.reloaded",
    "config.needs_restart",
    "config.refused",
    "node.ready",
    "node.failed",
    "node.trouble",
    "snapshot.installed",
];

/// The format of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// The level, the source and the message, for people.
    Text,
    /// The syslog priority in the prefix that journald reads, and the message.
    Journal,
    /// One JSON object per line.
    Json,
}

impl Format {
    /// Returns `Journal` if systemd has connected standard error to the journal, and otherwise
    /// `Text`. It compares device and inode, because `JOURNAL_STREAM` may merely be inherited.
    pub fn detect() -> Self {
        let stream =
            rustix::fs::fstat(io::stderr()).map(|stat| format!("{}:{}", stat.st_dev, stat.st_ino));
        match (env::var("JOURNAL_STREAM"), stream) {
            (Ok(journal), Ok(stream)) if journal == stream => Self::Journal,
            _ => Self::Text,
        }
    }
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Line {
    pub(crate) time: String,
    #[serde(serialize_with = "level_as_text")]
    pub(crate) level: Level,
    pub(crate) event: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    core: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    peer: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<u64>,
    #[serde(skip)]
    target: String,
    pub(crate) message: String,
}

fn level_as_text<S: serde::Serializer>(level: &Level, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&level.as_str().to_lowercase())
}

impl Line {
    fn new(level: Level, event: &'static str, mut message: String) -> Self {
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        Self {
            time: timestamp(SystemClock.wall()),
            level,
            event,
            node: None,
            core: None,
            peer: None,
            group: None,
            target: "quorate".to_owned(),
            message,
        }
    }

    fn render(&self, format: Format) -> String {
        let message = || printable(&self.message);
        match format {
            Format::Text => format!(
                "{:<5} {}: {}\n",
                self.level.as_str().to_lowercase(),
                self.target,
                message()
            ),
            Format::Json => {
                let json = serde_json::to_string(self).expect("numbers and texts always serialize");
                printable_json(&json) + "\n"
            }
            Format::Journal => {
                let priority = match self.level {
                    Level::Error => 3,
                    Level::Warn => 4,
                    Level::Info => 6,
                    Level::Debug | Level::Trace => 7,
                };
                format!("<{priority}>{}\n", message())
            }
        }
    }
}

/// The global state of the log. Its lock is never held while a line is being written.
struct State {
    format: Format,
    node: Option<u32>,
    is_detached: bool,
    /// The lines that wait for the writer thread. A line stays at the front of the queue while it is being written.
    queue: VecDeque<String>,
    recent: VecDeque<Line>,
    dropped: u64,
}

static STATE: Mutex<State> = Mutex::new(State {
    format: Format::Text,
    node: None,
    is_detached: false,
    queue: VecDeque::new(),
    recent: VecDeque::new(),
    dropped: 0,
});
static CHANGED: Condvar = Condvar::new();

/// Returns the names of all events. A name may occur twice.
pub fn names() -> impl Iterator<Item = &'static str> {
    event::names().chain(NAMES)
}

/// Sets the format of all following lines.
pub fn set_format(format: Format) {
    lock(&STATE).format = format;
}

/// Returns the current format of log lines.
pub fn format() -> Format {
    lock(&STATE).format
}

/// Logs an event with one of the [`names`].
pub fn say(level: Level, event: &'static str, message: String) {
    debug_assert!(NAMES.contains(&event), "{event} is not listed");
    take(Line::new(level, event, message));
}

/// Writes the report of an error that ends the process or one of its threads.
///
/// The report is written at once, whatever the log level is. In JSON the report is one event, and in other formats its
/// line breaks are kept.
pub fn say_last(report: &str) {
    let (format, node) = {
        let state = lock(&STATE);
        (state.format, state.node)
    };
    let line = |text: &str| {
        let line = Line::new(Level::Error, "node.failed", text.to_owned());
        Line { node, ..line }.render(format)
    };
    write(&match format {
        Format::Text => printable_lines(report),
        Format::Journal => report.lines().map(line).collect(),
        Format::Json => line(report),
    });
}

/// Logs a line that came through the crate `log`.
pub fn say_unnamed(level: Level, target: &str, message: String) {
    let target = target.to_owned();
    take(Line {
        target,
        ..Line::new(level, event::UNNAMED, message)
    });
}

pub(crate) fn of_engine(event: event::Event) {
    let level = match event.severity {
        Severity::Info => Level::Info,
        Severity::Warning => Level::Warn,
        Severity::Error => Level::Error,
    };
    let (node, core, peer, group) = (event.node, event.core, event.peer, event.group);
    take(Line {
        node,
        core,
        peer,
        group,
        ..Line::new(level, event.name, event.text)
    });
}

fn take(mut line: Line) {
    let mut state = lock(&STATE);
    state.node = line.node.or(state.node);
    line.node = state.node;
    let text = (line.level <= log::max_level()).then(|| line.render(state.format));
    if line.level <= Level::Info {
        state.recent.truncate(LINES_MAX - 1);
        state.recent.push_front(line);
    }
    let Some(text) = text else { return };
    if !state.is_detached {
        drop(state);
        write(&text);
    } else if state.queue.len() < LINES_MAX {
        state.queue.push_back(text);
        CHANGED.notify_all();
    } else {
        state.dropped += 1;
    }
}

fn write(text: &str) {
    // If standard error is closed, the line is lost.
    let _ = io::stderr().lock().write_all(text.as_bytes());
}

/// Starts the writer thread. Afterwards logging only appends to a queue.
pub(crate) fn detach() -> io::Result<()> {
    let mut state = lock(&STATE);
    if state.is_detached {
        return Ok(());
    }
    thread::Builder::new().name("log".to_owned()).spawn(|| {
        let mut reported = 0;
        while let Ok(mut state) = CHANGED.wait_while(lock(&STATE), |state| state.queue.is_empty()) {
            let text = std::mem::take(&mut state.queue[0]);
            drop(state);
            write(&text);
            let mut state = lock(&STATE);
            state.queue.pop_front();
            if state.dropped > reported && state.queue.len() < LINES_MAX / 2 {
                let message = format!(
                    "{} lines were lost, because standard error was not read",
                    state.dropped - reported
                );
                let line = Line {
                    node: state.node,
                    ..Line::new(Level::Warn, "lines.dropped", message)
                };
                let text = line.render(state.format);
                state.queue.push_back(text);
                reported = state.dropped;
            }
            CHANGED.notify_all();
        }
    })?;
    state.is_detached = true;
    Ok(())
}

/// Waits until all queued lines are written, for at most two seconds.
pub fn flush() {
    drop(CHANGED.wait_timeout_while(lock(&STATE), FLUSH, |state| !state.queue.is_empty()));
}

/// Returns the number of lines that were dropped because the queue was full.
pub(crate) fn dropped() -> u64 {
    lock(&STATE).dropped
}

/// Returns up to `most` recent lines of at least this severity, newest first, after skipping
/// `skipped` of them.
pub(crate) fn recent(level: Level, skipped: usize, most: usize) -> Vec<Line> {
    let state = lock(&STATE);
    let lines = state.recent.iter().filter(|line| line.level <= level);
    lines.skip(skipped).take(most).cloned().collect()
}

#[test]
fn any_text_is_one_line_in_every_format() {
    let text = "a\n<0>\"forged\"\u{1b}[2J";
    let line = Line::new(Level::Warn, "peer.lost", text.to_owned());
    assert_eq!(
        line.render(Format::Text),
        "warn  quorate: a\\n<0>\"forged\"\\u{1b}[2J\n"
    );
    assert_eq!(
        line.render(Format::Journal),
        "<4>a\\n<0>\"forged\"\\u{1b}[2J\n"
    );
    let json = line.render(Format::Json);
    let read: serde_json::Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!(
        (json.lines().count(), read["message"].as_str()),
        (1, Some(text))
    );
}

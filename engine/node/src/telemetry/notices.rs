//! The node's diagnostic log: cores and other threads report events, and one thread writes the
//! lines.
//!
//! ```text
//!   a core's turn --> its shard's notices --> queue --> limit --> the `log` crate
//!   other threads ----------------------------^
//! ```
//!
//! - Reporting never blocks. Events that find the bounded queue full are dropped and counted, and
//!   the count is logged.
//! - Lines of one kind about one subject are rate-limited. The suppressed lines are summarised in
//!   one line.
//! - No line contains a key, a token, an account or an amount.

pub mod event;
mod limit;
mod progress;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use machine::ids::{NodeId, Time};
pub use shard::metrics::notice::{Notice, Severity};

use crate::config::clock::SystemClock;
use crate::telemetry::notices::event::Event;
use crate::telemetry::notices::limit::{Key, Limit};
use crate::telemetry::notices::progress::Progress;
pub(crate) use crate::telemetry::notices::progress::keep_read_count_open;

/// The maximum number of events that may wait to be written.
const QUEUE_MAX: usize = 1024;
/// The `log` target of the lines.
pub const TARGET: &str = "quorate";

/// A handle for reporting events to the node's log. Clones share the log, and the default handle
/// discards all events.
#[derive(Clone, Debug, Default)]
pub(crate) struct Notices {
    queue: Option<SyncSender<Message>>,
    left_out: Arc<AtomicU64>,
}

#[derive(Debug)]
enum Message {
    /// The node's id, sent once it is known.
    Node(NodeId),
    /// A core's notice.
    Core(u16, Notice),
    /// A text line from a thread other than a core, with the key under which the line is rate-limited.
    Line(Key, Event),
    /// A core has begun (true) or finished (false) reading its log.
    Recovery(u16, bool),
    /// The writer thread must flush and end.
    End,
}

impl Notices {
    /// Passes on an event of a core's shard. It neither waits nor allocates, so a core's event loop may
    /// call it.
    pub(crate) fn core(&self, core: u16, notice: Notice) {
        self.enqueue(Message::Core(core, notice));
    }

    /// Reports that a core begins to read its log. Progress lines are written periodically until
    /// the returned guard is dropped.
    pub(crate) fn recovery(&self, core: u16) -> Recovery {
        self.enqueue(Message::Recovery(core, true));
        Recovery {
            notices: self.clone(),
            core,
            began: SystemClock.now(),
        }
    }

    /// Logs a line from a thread that can afford to format text. `kind` names the event and
    /// `subject` the thing that it concerns. Lines with the same kind and subject share one rate
    /// limit.
    pub(crate) fn say(&self, severity: Severity, kind: &'static str, subject: u64, text: String) {
        if self.queue.is_some() {
            self.enqueue(Message::Line(
                Key::Text(kind, subject),
                Event::of_text(severity, kind, text),
            ));
        }
    }

    fn enqueue(&self, message: Message) {
        if let Some(queue) = &self.queue
            && let Err(TrySendError::Full(_)) = queue.try_send(message)
        {
            self.left_out.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// A guard that exists while a core is reading its log.
#[derive(Debug)]
pub(crate) struct Recovery {
    notices: Notices,
    core: u16,
    began: Time,
}

impl Recovery {
    /// Logs how much the core has read and how long that took.
    pub(crate) fn ends(self, records: u64, bytes: u64) {
        let (core, took) = (self.core, SystemClock.now().since(self.began));
        let text = format!(
            "core {core} has read its log: {records} records, {bytes} bytes, in {} ms",
            took / 1_000_000
        );
        self.notices
            .say(Severity::Info, "recovery", core.into(), text);
    }
}

impl Drop for Recovery {
    fn drop(&mut self) {
        self.notices.enqueue(Message::Recovery(self.core, false));
    }
}

/// The thread that writes the log. Dropping this value writes the pending lines and ends the thread.
#[derive(Debug)]
pub(crate) struct NoticeWriter {
    notices: Notices,
    thread: Option<JoinHandle<()>>,
}

impl NoticeWriter {
    /// Starts the writer thread, which passes lines to `on_event` if it is given, and to the
    /// `log` crate otherwise. The text of each line first goes through `wording`.
    ///
    /// # Errors
    /// Fails if the system cannot start a thread.
    pub(crate) fn start_for(
        on_event: Option<fn(Event)>,
        wording: fn(&str) -> String,
    ) -> io::Result<Self> {
        let write = on_event.unwrap_or(write_to_log);
        Self::start_with(move |line: &Event| {
            let mut line = line.clone();
            line.text = wording(&line.text);
            write(line);
        })
    }

    fn start_with(write: impl FnMut(&Event) + Send + 'static) -> io::Result<Self> {
        let (sender, inbox) = sync_channel(QUEUE_MAX);
        let left_out = Arc::<AtomicU64>::default();
        let event_writer = EventWriter {
            node: None,
            limit: Limit::default(),
            progress: Progress::default(),
            left_out: Arc::clone(&left_out),
            write,
        };
        let thread = thread::Builder::new().name("notices".to_owned());
        let thread = thread.spawn(move || event_writer.run(&inbox))?;
        let notices = Notices {
            queue: Some(sender),
            left_out,
        };
        Ok(Self {
            notices,
            thread: Some(thread),
        })
    }

    /// Returns a handle for reporting events.
    pub(crate) fn notices(&self) -> Notices {
        self.notices.clone()
    }

    /// Sets the node id that prefixes all later lines.
    pub(crate) fn is_of(&self, node: NodeId) {
        self.notices.enqueue(Message::Node(node));
    }
}

impl Drop for NoticeWriter {
    fn drop(&mut self) {
        if let Some(queue) = &self.notices.queue {
            // This send blocks until the thread has made space in the queue. It fails only if the
            // thread has already ended.
            let _ = queue.send(Message::End);
        }
        if let Some(thread) = self.thread.take() {
            // The panic was already printed, and nothing depends on the thread.
            let _ = thread.join();
        }
    }
}

fn write_to_log(line: Event) {
    let level = match line.severity {
        Severity::Info => log::Level::Info,
        Severity::Warning => log::Level::Warn,
        Severity::Error => log::Level::Error,
    };
    log::log!(target: TARGET, level, "{}", line.text);
}

struct EventWriter<W> {
    node: Option<NodeId>,
    limit: Limit,
    progress: Progress,
    left_out: Arc<AtomicU64>,
    write: W,
}

impl<W: FnMut(&Event)> EventWriter<W> {
    fn run(mut self, inbox: &Receiver<Message>) {
        loop {
            let due = [self.limit.next_due(), self.progress.next_due()];
            let message = match due.into_iter().flatten().min() {
                None => inbox.recv().map_err(|_| RecvTimeoutError::Disconnected),
                Some(due) => inbox.recv_timeout(Duration::from_nanos(due.since(SystemClock.now()))),
            };
            let now = SystemClock.now();
            match message {
                Ok(Message::Node(node)) => self.node = Some(node),
                Ok(Message::Core(core, notice)) => {
                    let key = Key::of(&notice);
                    self.take(key, Some(core), Event::of(&notice), now);
                }
                Ok(Message::Line(key, line)) => self.take(key, None, line, now),
                Ok(Message::Recovery(core, is_reading)) => {
                    self.progress.take(core, is_reading, now)
                }
                Err(RecvTimeoutError::Timeout) => {}
                Ok(Message::End) | Err(RecvTimeoutError::Disconnected) => {
                    self.limit.end(&mut self.write);
                    return;
                }
            }
            self.limit.expire(now, &mut self.write);
            if let Some(line) = self.progress.next_line(now, progress::bytes_read) {
                self.take(Key::Text("progress", 0), None, line, now);
            }
        }
    }

    fn take(&mut self, key: Key, core: Option<u16>, mut line: Event, now: Time) {
        let origin = match (self.node, core) {
            (Some(node), Some(core)) => format!("node {node}, core {core}: "),
            (Some(node), None) => format!("node {node}: "),
            (None, Some(core)) => format!("core {core}: "),
            (None, None) => String::new(),
        };
        (line.node, line.core) = (self.node.map(|node| node.0), core);
        line.text.insert_str(0, &origin);
        self.limit.take(key, line, now, &mut self.write);
        let left_out = self.left_out.swap(0, Ordering::Relaxed);
        if left_out > 0 {
            let notice = Notice::LeftOut(left_out);
            self.take(Key::of(&notice), None, Event::of(&notice), now);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use machine::ids::{GroupId, Term};

    use super::*;

    #[test]
    fn lines_name_node_and_core_and_are_all_written_before_the_end() {
        let (written, lines) = channel();
        let writer = NoticeWriter::start_with(move |line: &Event| {
            written.send(line.clone()).expect("the test listens");
        });
        let writer = writer.expect("a thread");
        let notices = writer.notices();
        notices.say(Severity::Info, "start", 0, "begins".to_owned());
        writer.is_of(NodeId(3));
        let (group, term) = (GroupId(7), Term(2));
        notices.core(1, Notice::Leads { group, term });
        drop(writer);
        let texts: Vec<String> = lines.iter().map(|line| line.text).collect();
        assert_eq!(
            texts,
            ["begins", "node 3, core 1: group 7: this node leads, term 2"]
        );
        // Reporting after the end has no effect.
        notices.core(1, Notice::LogFull);
    }

    #[test]
    fn the_lines_of_an_application_name_methods_and_no_flags() {
        static TEXT: std::sync::OnceLock<String> = std::sync::OnceLock::new();
        fn keep(line: Event) {
            TEXT.get_or_init(|| line.text);
        }
        let wording = crate::Application::default().wording();
        let writer = NoticeWriter::start_for(Some(keep), wording).expect("a thread");
        writer.notices().core(0, Notice::LogFull);
        drop(writer);
        let text = TEXT.get().expect("the line was written");
        assert!(text.ends_with("raise `Options::log_bytes_max`"), "{text}");
    }

    #[test]
    fn a_full_queue_is_never_waited_for_and_its_losses_are_written() {
        let (go, may_go) = channel::<()>();
        let (written, lines) = channel();
        let writer = NoticeWriter::start_with(move |line: &Event| {
            // Blocks until the test continues.
            let _ = may_go.recv();
            written.send(line.clone()).expect("the test listens");
        });
        let writer = writer.expect("a thread");
        for _ in 0..QUEUE_MAX + 10 {
            writer.notices().core(0, Notice::LogFull);
        }
        drop(go);
        drop(writer);
        let is_loss = |line: Event| line.text.contains("notices were omitted");
        assert!(lines.iter().any(is_loss));
    }
}

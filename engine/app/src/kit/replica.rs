//! One replica of the test kit: the production state machine, wrapped in the layer of client sessions, with its files
//! in memory.

use std::sync::Arc;

use machine::ids::Index;
use machine::levels::LEVEL_MAX;
use machine::sessions::ExactlyOnce;
use machine::state_machine::{Asker, Command, StateMachine};

use crate::app_machine::{AppMachine, Factory};

const CHAPTER_PIECE_BYTES: usize = 1 << 20;

/// One entry of the kit's log.
#[derive(Clone)]
pub(super) struct Entry {
    /// The client and its request's number, unless the leader has proposed the entry itself.
    pub(super) asker: Option<Asker>,
    pub(super) time: u64,
    pub(super) operation: u8,
    pub(super) payload: Vec<u8>,
}

/// What the kit observes of a replica after an entry. All of it must be the same on all replicas.
pub(super) struct Observation {
    pub(super) reply: Vec<u8>,
    pub(super) fields: u128,
    pub(super) digest: u128,
}

impl Observation {
    /// Names the first part in which two observations differ.
    pub(super) fn difference(&self, other: &Self) -> Option<&'static str> {
        let parts = [
            (self.reply != other.reply, "replies"),
            (self.fields != other.fields, "states"),
            (self.digest != other.digest, "digests, records or timers"),
        ];
        parts
            .into_iter()
            .find_map(|(differs, what)| differs.then_some(what))
    }
}

/// A complete snapshot, or the part of one that has been written so far.
#[derive(Default)]
struct Saved {
    applied: usize,
    chapters: u64,
    bytes: Vec<u8>,
}

pub(super) struct Replica {
    pub(super) machine: ExactlyOnce<AppMachine>,
    /// The number of entries that the replica has applied.
    pub(super) applied: usize,
    chapters: Vec<Arc<Vec<u8>>>,
    saved: Option<Saved>,
    saving: Option<Saved>,
}

impl Replica {
    pub(super) fn new(factory: &Factory) -> Self {
        let mut machine = ExactlyOnce::new(factory.offline());
        machine.hooks_mut().assign_group(0, 1);
        machine.hooks_mut().raise(LEVEL_MAX);
        Self {
            machine,
            applied: 0,
            chapters: Vec::new(),
            saved: None,
            saving: None,
        }
    }

    pub(super) fn app(&self) -> &AppMachine {
        self.machine.inner()
    }

    /// Returns the message with which a node would have stopped.
    fn health(&self) -> Result<(), String> {
        let failure = self.machine.hooks().health.failure();
        failure.map_or(Ok(()), |cause| Err(cause.to_owned()))
    }

    pub(super) fn observe(&self, reply: Vec<u8>) -> Result<Observation, String> {
        let (fields, digest) = (self.app().fingerprint(), self.app().digest());
        self.health().map(|()| Observation {
            reply,
            fields,
            digest,
        })
    }

    pub(super) fn apply(&mut self, entry: &Entry) -> Result<Observation, String> {
        self.applied += 1;
        let command = Command {
            index: Index(self.applied as u64),
            time: entry.time,
            operation: entry.operation,
            payload: &entry.payload,
        };
        let mut reply = Vec::new();
        (self.machine).apply_for(entry.asker.unwrap_or_default(), command, &mut reply);
        self.health()?;
        while let Some(number) = self.machine.due_chapter() {
            let mut bytes = Vec::new();
            while !(self.machine).next_chapter_piece(CHAPTER_PIECE_BYTES, &mut bytes) {}
            self.chapters.push(Arc::new(bytes));
            self.attach(number)?;
        }
        self.observe(reply)
    }

    fn attach(&mut self, chapter: u64) -> Result<(), String> {
        let bytes = Arc::clone(&self.chapters[chapter as usize]);
        let attached = self.machine.attach_chapter(chapter, bytes);
        attached.map_err(|error| error.to_string())
    }

    /// Writes one piece of a snapshot, and begins a snapshot if none is in progress. Returns true after the last piece.
    pub(super) fn save_piece(&mut self, budget: usize) -> Result<bool, String> {
        let mut saving = self.saving.take().unwrap_or_else(|| {
            self.machine.begin_snapshot();
            Saved {
                applied: self.applied,
                chapters: self.machine.chapters(),
                bytes: Vec::new(),
            }
        });
        self.health()?;
        let mut piece = Vec::new();
        let is_last = self.machine.next_snapshot_piece(budget, &mut piece);
        saving.bytes.append(&mut piece);
        match is_last {
            true => self.saved = Some(saving),
            false => self.saving = Some(saving),
        }
        self.health().map(|()| is_last)
    }

    /// Writes a whole snapshot of the present state, and returns it.
    pub(super) fn save(&mut self) -> Result<&[u8], String> {
        self.machine.abandon_snapshot();
        self.saving = None;
        while !self.save_piece(CHAPTER_PIECE_BYTES)? {
            std::thread::yield_now();
        }
        Ok(self
            .saved
            .as_ref()
            .map_or(&[][..], |saved| &saved.bytes[..]))
    }

    /// Discards the state in memory, and restores the last complete snapshot in pieces of this size.
    pub(super) fn crash(&mut self, factory: &Factory, piece_bytes: usize) -> Result<(), String> {
        let Self {
            mut chapters,
            saved,
            ..
        } = std::mem::replace(self, Self::new(factory));
        let Some(saved) = saved else {
            return Ok(());
        };
        chapters.truncate(saved.chapters as usize);
        (self.applied, self.chapters) = (saved.applied, chapters);
        self.machine.begin_restore();
        for piece in saved.bytes.chunks(piece_bytes) {
            (self.machine.restore_piece(piece)).map_err(|error| error.to_string())?;
        }
        (0..saved.chapters).try_for_each(|chapter| self.attach(chapter))?;
        let restored = self.machine.end_restore();
        self.health()?;
        restored.map_err(|error| error.to_string())?;
        self.machine.hooks_mut().raise(LEVEL_MAX);
        self.saved = Some(saved);
        Ok(())
    }
}

//! Writes and reads the snapshot of a group in pieces.
//!
//! ```text
//! bytes  field
//!     8  the length of the head, little-endian
//!     h  the archive of `Head`
//!     j  the journal's snapshot, whose length the head gives
//!  rest  what `State::snapshot` has written
//! ```

use std::collections::VecDeque;
use std::io::{self, BufWriter, Cursor, Read, Write};
use std::sync::mpsc::{Receiver, Sender, SyncSender, TryRecvError, channel, sync_channel};
use std::thread;

use journal::{Journal, JournalSnapshot};
use machine::state_machine::RestoreError;
use rkyv::{Archive, Deserialize, Serialize};

use crate::codec::{decode, encode};
use crate::state::{Content, Snapshot, Writer};
use crate::timers::Timer;
use crate::wire::Tag;

/// A thread that writes a snapshot may be at most `CHUNKS_MAX` chunks ahead of the core. The next constant is the size
/// of a chunk.
const CHUNKS_MAX: usize = 16;
const CHUNK_BYTES: usize = 256 << 10;

/// The part of a snapshot that the engine keeps for the application.
#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct Head {
    /// The application's version in this group. A group without a version has no state yet.
    pub(crate) tag: Option<Tag>,
    pub(crate) now: u64,
    pub(crate) timers: Vec<Timer>,
    pub(crate) journal_bytes: u64,
}

type Job = Box<dyn FnOnce() + Send>;

/// Starts the threads that write snapshots. A core cannot start them itself, because they would inherit its CPU
/// affinity.
#[derive(Clone, Debug, Default)]
pub(crate) struct Spawner(Option<Sender<Job>>);

impl Spawner {
    /// Returns a spawner whose threads have the CPU affinity of the calling thread. The spawner ends when its last
    /// clone is dropped.
    pub(crate) fn beside_caller() -> io::Result<Self> {
        let (jobs, queue) = channel::<Job>();
        let builder = thread::Builder::new().name("snapshots".to_owned());
        builder.spawn(move || queue.into_iter().for_each(spawn))?;
        Ok(Self(Some(jobs)))
    }

    fn write(&self, write: Writer) -> Receiver<io::Result<Vec<u8>>> {
        let (chunks, receiver) = sync_channel(CHUNKS_MAX);
        let job: Job = Box::new(move || {
            let mut pipe = BufWriter::with_capacity(CHUNK_BYTES, Pipe(chunks.clone()));
            let written = write(&mut pipe).and_then(|()| pipe.flush());
            // An empty chunk marks the end. Nobody receives it if the snapshot was abandoned.
            let _ = chunks.send(written.map(|()| Vec::new()));
        });
        match &self.0 {
            Some(jobs) => drop(jobs.send(job)),
            None => spawn(job),
        }
        receiver
    }
}

/// Runs a job on a new thread. If no thread can be started, the job is dropped, and the receiver of its output notices
/// that.
fn spawn(job: Job) {
    drop(
        thread::Builder::new()
            .name("snapshot".to_owned())
            .spawn(job),
    );
}

struct Pipe(SyncSender<io::Result<Vec<u8>>>);

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK_BYTES)];
        if !chunk.is_empty() && self.0.send(Ok(chunk.to_vec())).is_err() {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A snapshot that is being written.
pub(crate) struct Saving {
    head: Cursor<Vec<u8>>,
    journal: Option<JournalSnapshot>,
    state: Cursor<Vec<u8>>,
    /// The source of the state's further chunks.
    chunks: Option<Receiver<io::Result<Vec<u8>>>>,
}

impl Saving {
    pub(crate) fn new(
        head: &Head,
        journal: JournalSnapshot,
        state: Snapshot,
        spawner: &Spawner,
    ) -> Self {
        let head = encode(head);
        let (state, chunks) = match state.0 {
            Content::Bytes(bytes) => (bytes, None),
            Content::Writer(write) => (Vec::new(), Some(spawner.write(write))),
        };
        Self {
            head: Cursor::new([&(head.len() as u64).to_le_bytes()[..], &head[..]].concat()),
            journal: Some(journal),
            state: Cursor::new(state),
            chunks,
        }
    }

    /// Appends the next piece, and returns true after the last piece. A piece is empty if the thread that writes the
    /// state has no chunk ready.
    pub(crate) fn next_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> io::Result<bool> {
        if copy(&mut self.head, budget, piece)? {
            return Ok(false);
        }
        if let Some(journal) = &mut self.journal {
            if journal.next_piece(budget, piece) {
                self.journal = None;
            }
            return Ok(false);
        }
        while !copy(&mut self.state, budget, piece)? {
            let chunk = match self.chunks.as_ref().map(Receiver::try_recv) {
                None => return Ok(true),
                Some(Ok(chunk)) => chunk?,
                Some(Err(TryRecvError::Empty)) => break,
                Some(Err(TryRecvError::Disconnected)) => {
                    return Err(io::Error::other(
                        "its thread has panicked, or did not start",
                    ));
                }
            };
            if chunk.is_empty() {
                self.chunks = None;
            }
            self.state = Cursor::new(chunk);
        }
        Ok(false)
    }
}

/// Appends up to `budget` bytes, and returns whether there were any.
fn copy(source: &mut Cursor<Vec<u8>>, budget: usize, piece: &mut Vec<u8>) -> io::Result<bool> {
    Ok(source.take(budget.max(1) as u64).read_to_end(piece)? > 0)
}

/// A snapshot that is being read.
#[derive(Default)]
pub(crate) struct Loading {
    /// Collects the snapshot's first bytes (the head's length and the head's archive) until the head is complete.
    first_bytes: Vec<u8>,
    /// The snapshot's head. Its `journal_bytes` is reduced as the journal's part is read.
    pub(crate) head: Option<Head>,
    pub(crate) state: Pieces,
}

impl Loading {
    /// Takes the next piece, and passes the bytes that belong to the journal's snapshot to `journal`.
    pub(crate) fn add(&mut self, piece: &[u8], journal: &mut Journal) -> Result<(), RestoreError> {
        let Some(head) = &mut self.head else {
            return self.add_to_head(piece, journal);
        };
        let (of_journal, of_state) =
            piece.split_at(head.journal_bytes.min(piece.len() as u64) as usize);
        head.journal_bytes -= of_journal.len() as u64;
        if !of_state.is_empty() {
            self.state.0.push_back(Cursor::new(of_state.to_vec()));
        }
        match of_journal.is_empty() {
            true => Ok(()),
            false => journal.restore_piece(of_journal),
        }
    }

    fn add_to_head(&mut self, piece: &[u8], journal: &mut Journal) -> Result<(), RestoreError> {
        let mut bytes = std::mem::take(&mut self.first_bytes);
        bytes.extend_from_slice(piece);
        let parts = bytes.split_first_chunk().and_then(|(length, rest)| {
            rest.split_at_checked(usize::try_from(u64::from_le_bytes(*length)).ok()?)
        });
        let Some((head, rest)) = parts else {
            self.first_bytes = bytes;
            return Ok(());
        };
        self.head = Some(decode::<Head>(head).ok_or(RestoreError::Malformed(0))?);
        self.add(rest, journal)
    }
}

/// The pieces of a state, none of them empty. Each is freed when it has been read, so a restore does not hold a
/// large state twice.
#[derive(Default)]
pub(crate) struct Pieces(VecDeque<Cursor<Vec<u8>>>);

impl Read for Pieces {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(piece) = self.0.front_mut() else {
            return Ok(0);
        };
        let count = piece.read(buffer)?;
        if piece.position() == piece.get_ref().len() as u64 {
            self.0.pop_front();
        }
        Ok(count)
    }
}

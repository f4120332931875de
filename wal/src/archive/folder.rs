//! The archive that is used in production: a folder and two background threads for each core.
//!
//! The *producer thread* generates the contents of files in pieces, and the *I/O thread* does the disk I/O. Each passes
//! its non-urgent work to a worker thread with idle priority.
//!
//! - A file is written as `NAME.partial`, flushed and renamed. It is reported as finished only after its folder has
//!   been flushed too.
//! - If a step fails, the new file is removed, because nobody can know what a failed flush wrote. A
//!   name that referred to a file before the failure still refers to a file afterwards.
//! - Finished files never change, and readers keep the bytes of a removed file.
//! - The readers of a chapter (a finished part of a group's state) get a [copy in memory](crate::mapping::cache). That
//!   copy is the buffer from which the file was written, or into which the whole file was read. Later damage on the
//!   disk never changes these bytes unnoticed.
//! - Snapshots and sealed segments are mapped, and their readers verify what they read.
//! - Files are written and deleted in small steps, so that they do not delay the write-ahead log on the same disk.
//! - With keys, every file is encrypted. Callers see plaintext bytes and lengths.
//! - The threads end when the last archive and the last handle are dropped.

mod idle;
mod inheriting;
mod making;
mod partial;

pub use inheriting::OFFERED;

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use bytes::Bytes;
use rustc_hash::FxHashMap;

use self::idle::Idle;
use self::making::{Piece, ProducerCommand};
use self::partial::Partial;
use crate::archive::leaving::Departures;
use crate::archive::retired;
use crate::archive::{
    Archive, ArchiveError, Completion, Contents, FileKind, Inheritance, Maker, Name,
    PIECE_BYTES_MAX, Place, QUEUE_BYTES_MAX, READS_MAX, Work,
};
use crate::cipher::DataKeys;
use crate::cipher::file::{Decryptor, EncryptedFile, clear_bytes};
use crate::device::Errno;
use crate::device::file::Waker;
use crate::limits::MANIFEST_BYTES_MAX;
use crate::mapping::cache::Stored;
use crate::mapping::draft::Draft;
use crate::mapping::{self, Mapping, Watch};
use crate::shortage::Shortage;

/// The extension of an unfinished file. The next start removes all files with this extension.
pub const UNFINISHED: &str = "partial";
/// The subfolder for files that are taken out of the archive but kept for the operator. The node never
/// reads or removes them.
const SET_ASIDE: &str = "set-aside";
/// The limit on queued bytes for low-priority writes. It is small because all other jobs of the I/O
/// thread wait behind these writes.
const LEISURE_BYTES_MAX: usize = 512 << 10;
/// The longest pause before each step of generating a file, while processors are busy. A step takes about half a
/// millisecond, so generating files then uses a tenth of a processor.
const MAKING_PAUSE_MAX: Duration = Duration::from_millis(5);
/// Deleted files are truncated in steps. This is the pause between two steps while the I/O thread has no other job.
const CUT_PAUSE: Duration = Duration::from_millis(1);
/// The interval at which an idle I/O thread checks that the SIGBUS handler is still installed, and whether deleted
/// files still have readers.
const IDLE_PAUSE: Duration = Duration::from_millis(100);

fn fault(error: &io::Error) -> ArchiveError {
    const EIO: i32 = 5;
    const EDQUOT: i32 = 122;
    match error.kind() {
        io::ErrorKind::StorageFull => ArchiveError::Full,
        io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof => ArchiveError::Missing,
        io::ErrorKind::OutOfMemory => ArchiveError::Io(Shortage::Memory.errno()),
        _ if error.raw_os_error() == Some(EDQUOT) => ArchiveError::Full,
        _ => ArchiveError::Io(Errno(error.raw_os_error().unwrap_or(EIO))),
    }
}

/// A handle to the threads that produce, write and read files for archives. Clones share the
/// threads.
#[derive(Clone, Debug)]
pub struct ArchiveThread(Arc<ThreadHandle>);

struct ThreadHandle {
    producer_commands: Option<Sender<ProducerCommand>>,
    jobs: Option<Sender<Job>>,
    /// The queue of the worker that runs only on idle processors.
    at_leisure: Sender<Work>,
    threads: Vec<JoinHandle<()>>,
}

impl std::fmt::Debug for ThreadHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} threads", self.threads.len())
    }
}

impl ArchiveThread {
    /// Starts the threads. The producer thread and the I/O thread call `first` before they do
    /// anything else.
    ///
    /// # Errors
    /// Fails if a thread cannot be created.
    pub fn start(first: fn()) -> io::Result<Self> {
        Self::of_core(0, first)
    }

    /// Starts the threads as [`Self::start`] does, with the number of a core in their names.
    ///
    /// # Errors
    /// Fails if a thread cannot be created.
    pub fn of_core(core: u16, first: fn()) -> io::Result<Self> {
        let (jobs, commands) = channel();
        let (producer_commands, ordered) = channel();
        let mut idle = Idle::start(&format!("chapters-{core}-bg"), MAKING_PAUSE_MAX)?;
        let mut handle = ThreadHandle {
            producer_commands: Some(producer_commands),
            jobs: Some(jobs.clone()),
            at_leisure: idle.queue(),
            threads: Vec::new(),
        };
        let makes = thread::Builder::new().name(format!("chapters-{core}"));
        handle.threads.push(makes.spawn(move || {
            first();
            making::work(&ordered, &jobs, &mut idle);
        })?);
        let mut idle = Idle::start(&format!("archive-{core}-bg"), Duration::ZERO)?;
        let writes = thread::Builder::new().name(format!("archive-{core}"));
        handle.threads.push(writes.spawn(move || {
            first();
            work(&commands, &mut idle);
        })?);
        Ok(Self(Arc::new(handle)))
    }
}

impl Drop for ThreadHandle {
    fn drop(&mut self) {
        drop((self.producer_commands.take(), self.jobs.take()));
        for thread in self.threads.drain(..) {
            // If the thread panicked, the panic has been printed, and there is nothing to undo.
            let _ = thread.join();
        }
    }
}

/// The state of one archive that its core shares with the background threads.
struct FolderState {
    path: PathBuf,
    /// The total size in bytes of the queued pieces.
    waiting: AtomicUsize,
    /// True while background work is urgent. See [`Archive::hurry`].
    hurries: AtomicBool,
    answers: Sender<Completion>,
    wake: Option<Waker>,
    /// The memory mappings of files, by name. They are weak references, so an entry may outlive its mapping.
    read: Mutex<FxHashMap<Name, Weak<Mapping>>>,
    /// A counter that makes the temporary names of deleted files unique.
    gone: AtomicU64,
    watch: Watch,
    keys: Option<DataKeys>,
}

type Readers<'a> = MutexGuard<'a, FxHashMap<Name, Weak<Mapping>>>;

impl FolderState {
    fn readers(&self) -> Readers<'_> {
        self.read.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn hurries(&self) -> bool {
        self.hurries.load(Ordering::Relaxed)
    }

    /// Adds a piece to the count of queued bytes. Returns the piece as an error if the queue is not empty and would
    /// exceed `most` bytes.
    fn admit(&self, piece: Vec<u8>, most: usize) -> Result<Vec<u8>, Vec<u8>> {
        debug_assert!(piece.len() <= PIECE_BYTES_MAX, "a piece is bounded");
        let waiting = self.waiting.load(Ordering::Acquire);
        if waiting > 0 && waiting + piece.len() > most {
            return Err(piece);
        }
        self.waiting.fetch_add(piece.len(), Ordering::AcqRel);
        Ok(piece)
    }

    fn path_of(&self, name: Name) -> PathBuf {
        self.path.join(name.to_string())
    }

    /// Returns the path from which a file is read. A retired file, which listings leave out, is in a subfolder.
    fn found_path(&self, name: Name) -> PathBuf {
        match name.kind {
            FileKind::Chapter => retired::find(&self.path, name),
            _ => self.path_of(name),
        }
    }

    fn retire(&self, name: Name) -> io::Result<()> {
        self.readers().remove(&name);
        retired::retire(&self.path, name)
    }

    /// Sends the completion, if there is one, to the core and wakes it.
    fn notify_core(&self, answer: Option<Completion>) {
        if let Some(answer) = answer {
            // The send fails only if the core has ended.
            let _ = self.answers.send(answer);
        }
        if let Some(wake) = &self.wake {
            wake();
        }
    }

    /// Returns a temporary name for a file that is being removed. The next start removes files with
    /// such names.
    fn removal_path(&self, name: Name) -> PathBuf {
        let number = self.gone.fetch_add(1, Ordering::Relaxed);
        self.path.join(format!("{name}-{number}.{UNFINISHED}"))
    }

    /// Opens the file for decryption. Returns `None` if the folder is not encrypted.
    fn decryptor(&self, name: Name) -> io::Result<Option<Decryptor>> {
        let open = |keys| {
            EncryptedFile::open(File::open(self.found_path(name))?, Some(name))?.with_keys(keys)
        };
        self.keys.as_ref().map(open).transpose()
    }

    /// Returns the mapping of a finished file, which all its readers share. If the file is a chapter or a snapshot,
    /// reads it completely and reports the progress to `has_read`.
    fn open(&self, name: Name, has_read: &mut dyn FnMut(u64)) -> io::Result<Arc<Mapping>> {
        let mut readers = self.readers();
        let map = match readers.get(&name).and_then(Weak::upgrade) {
            Some(map) => map,
            None => {
                let file = self.stored(&self.found_path(name), name)?;
                let read = || Draft::read(&file, has_read);
                let draft = (name.kind == FileKind::Chapter).then(read).transpose()?;
                self.map(file, draft)?
            }
        };
        readers.insert(name, Arc::downgrade(&map));
        drop(readers);
        if name.kind == FileKind::Snapshot {
            map.read_through(has_read)?;
        }
        Ok(map)
    }

    /// Opens the file at `path`. `name` is the file's name in the archive, or the name that it is about to get.
    fn stored(&self, path: &Path, name: Name) -> io::Result<Stored> {
        let file = File::open(path)?;
        let Some(keys) = &self.keys else {
            return Ok(Stored::Plain(file));
        };
        let file = EncryptedFile::open(file, Some(name))?.with_keys(keys)?;
        Ok(Stored::Encrypted(Box::new(file)))
    }

    fn map(&self, file: Stored, draft: Option<Draft>) -> io::Result<Arc<Mapping>> {
        Ok(Arc::new(match (file, draft) {
            (file, Some(draft)) => draft.finish(file, &self.watch)?,
            (Stored::Encrypted(file), None) => mapping::map_encrypted(*file)?,
            (Stored::Plain(file), None) => mapping::map(&file)?,
        }))
    }
}

enum Command {
    Write(Name, Vec<u8>, Place),
    WriteAtLeisure(Name, Vec<u8>, Place),
    /// Writes the next piece of a file that the producer thread generates.
    Made(Name, Piece, Place),
    Abandon(Name),
    /// Discards an unfinished file that the producer thread was generating.
    AbandonMade(Name),
    Remove(Name),
    Cool(Name),
    Read(Name, u64, usize, u64),
    ReadSome(Name, u64, usize, u64),
    Retire(Name),
    Evict(Name),
    RemoveGroup(u64),
    /// Offers files to a newly split group, whose archive is at this path.
    HandDown(PathBuf, Name, Option<Inheritance>),
}

struct Job {
    state: Arc<FolderState>,
    command: Command,
}

/// The archive of one core, stored in a folder.
pub struct FolderArchive {
    archive_thread: ArchiveThread,
    state: Arc<FolderState>,
    answers: Receiver<Completion>,
    reads: usize,
    /// The archive folders of all cores of the node, indexed by core number.
    all_cores: Vec<PathBuf>,
    offers_seen: Option<u64>,
}

impl std::fmt::Debug for FolderArchive {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "FolderArchive({})", self.state.path.display())
    }
}

impl FolderArchive {
    /// Opens or creates the folder. The I/O thread calls `wake` when an operation has ended. If `keys` are
    /// given, all files in the folder are encrypted.
    ///
    /// # Errors
    /// Fails if the folder cannot be created.
    pub fn open_with_keys(
        path: &Path,
        archive_thread: ArchiveThread,
        wake: Option<Waker>,
        keys: Option<DataKeys>,
    ) -> Result<Self, ArchiveError> {
        if !path.is_dir() {
            crate::private::create_dir_all(path).map_err(|error| fault(&error))?;
            if let Some(parent) = path.parent() {
                sync_dir(parent).map_err(|error| fault(&error))?;
            }
        }
        let (sender, answers) = channel();
        let state = FolderState {
            path: path.to_owned(),
            waiting: AtomicUsize::new(0),
            hurries: AtomicBool::new(false),
            answers: sender,
            wake,
            read: Mutex::default(),
            gone: AtomicU64::new(0),
            watch: Watch::default(),
            keys,
        };
        Ok(Self {
            archive_thread,
            state: Arc::new(state),
            answers,
            reads: 0,
            all_cores: vec![path.to_owned()],
            offers_seen: None,
        })
    }

    /// Sets the archive folders of all cores of the node, indexed by core number. The list must not be empty.
    #[must_use]
    pub fn among(mut self, all_cores: Vec<PathBuf>) -> Self {
        self.all_cores = all_cores;
        self
    }

    fn begin_read(&mut self, bytes: usize, read: Command) -> bool {
        let has_room = self.reads < READS_MAX && bytes <= PIECE_BYTES_MAX;
        if has_room {
            self.reads += 1;
            self.command(read);
        }
        has_room
    }

    fn send_to_producer(&self, command: ProducerCommand) {
        let producer_commands = self.archive_thread.0.producer_commands.as_ref();
        let sent = producer_commands.expect("the thread stands").send(command);
        sent.expect("the thread ends only when nobody can ask it any more");
    }

    fn command(&self, command: Command) {
        let job = Job {
            state: Arc::clone(&self.state),
            command,
        };
        let jobs = self
            .archive_thread
            .0
            .jobs
            .as_ref()
            .expect("the thread stands");
        jobs.send(job)
            .expect("the thread ends only when nobody can ask it any more");
    }
}

impl Archive for FolderArchive {
    fn list_now(&mut self) -> Result<Vec<(Name, u64)>, ArchiveError> {
        let mut found = Vec::new();
        let failed = |error: io::Error| fault(&error);
        for entry in fs::read_dir(&self.state.path).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let text = entry.file_name();
            let Some(text) = text.to_str() else { continue };
            if let Some(name) = Name::parse(text) {
                let stored = entry.metadata().map_err(failed)?.len();
                let clear = self.state.keys.as_ref().and(clear_bytes(stored));
                found.push((name, clear.unwrap_or(stored)));
            } else if text.ends_with(UNFINISHED) {
                fs::remove_file(entry.path()).map_err(failed)?;
            }
        }
        // A killed process may have renamed a file without flushing the folder. Callers delete the older files that the
        // listed files supersede, so the listed names must be durable first.
        sync_dir(&self.state.path).map_err(failed)?;
        found.sort_unstable();
        Ok(found)
    }

    fn length_now(&self, name: Name) -> Option<u64> {
        let stored = fs::metadata(self.state.found_path(name)).ok()?.len();
        (self.state.keys.as_ref()).map_or(Some(stored), |_| clear_bytes(stored))
    }

    fn open_now(&mut self, name: Name) -> Result<Contents, ArchiveError> {
        self.open_reading(name, &mut |_| {})
    }

    fn open_reading(
        &mut self,
        name: Name,
        has_read: &mut dyn FnMut(u64),
    ) -> Result<Contents, ArchiveError> {
        let failed = |error: io::Error| fault(&error);
        if name.kind == FileKind::Manifest {
            // A manifest is small and is read only once, so it is not mapped.
            let bytes = match self.state.decryptor(name).map_err(failed)? {
                Some(file) if file.bytes() > MANIFEST_BYTES_MAX => {
                    Err(io::ErrorKind::FileTooLarge.into())
                }
                Some(file) => file.read(0, file.bytes() as usize),
                None => crate::whole_file::read(&self.state.path_of(name), MANIFEST_BYTES_MAX),
            };
            return Ok(Arc::new(bytes.map_err(failed)?));
        }
        Ok(self.state.open(name, has_read).map_err(failed)?)
    }

    fn copy_in_memory(&mut self, name: Name) -> Option<Contents> {
        let map = self.state.readers().get(&name)?.upgrade()?;
        map.is_in_memory().then_some(map)
    }

    fn remove_now(&mut self, name: Name) -> Result<(), ArchiveError> {
        let removed = fs::remove_file(self.state.path_of(name));
        self.state.readers().remove(&name);
        unless_missing(removed)
    }

    fn set_aside_now(&mut self, name: Name) -> Result<(), ArchiveError> {
        self.state.readers().remove(&name);
        unless_missing(set_aside(&self.state, name))
    }

    fn write(
        &mut self,
        _now_ns: u64,
        name: Name,
        piece: Vec<u8>,
        position: Place,
    ) -> Result<(), Vec<u8>> {
        let piece = self.state.admit(piece, QUEUE_BYTES_MAX)?;
        self.command(Command::Write(name, piece, position));
        Ok(())
    }

    fn write_at_leisure(
        &mut self,
        now_ns: u64,
        name: Name,
        piece: Vec<u8>,
        position: Place,
    ) -> Result<(), Vec<u8>> {
        // The last piece, which for a small file is the only one, is not worth passing to the
        // idle-priority worker.
        if self.state.hurries() || position.is_last {
            return self.write(now_ns, name, piece, position);
        }
        let piece = self.state.admit(piece, LEISURE_BYTES_MAX)?;
        self.command(Command::WriteAtLeisure(name, piece, position));
        Ok(())
    }

    fn make(&mut self, _now_ns: u64, name: Name, maker: Maker) {
        self.send_to_producer(ProducerCommand::Make(Arc::clone(&self.state), name, maker));
    }

    fn offer(&mut self, work: Work) -> bool {
        self.send_to_producer(ProducerCommand::Run(Arc::clone(&self.state), work));
        true
    }

    fn offer_at_leisure(&mut self, work: Work) {
        // The send fails only if the worker has panicked, and nobody waits for this work.
        let _ = self.archive_thread.0.at_leisure.send(work);
    }

    fn hurry(&mut self, hurries: bool) {
        self.state.hurries.store(hurries, Ordering::Relaxed);
    }

    fn abandon(&mut self, _now_ns: u64, name: Name) {
        self.command(Command::Abandon(name));
        self.send_to_producer(ProducerCommand::Abandon(Arc::clone(&self.state), name));
    }

    fn remove(&mut self, _now_ns: u64, name: Name) {
        self.command(Command::Remove(name));
    }

    fn cool(&mut self, _now_ns: u64, name: Name) {
        self.command(Command::Cool(name));
    }

    fn read(&mut self, _now_ns: u64, name: Name, offset: u64, bytes: usize, token: u64) -> bool {
        self.begin_read(bytes, Command::Read(name, offset, bytes, token))
    }

    fn read_some(
        &mut self,
        _now_ns: u64,
        name: Name,
        offset: u64,
        bytes: usize,
        token: u64,
    ) -> bool {
        self.begin_read(bytes, Command::ReadSome(name, offset, bytes, token))
    }

    fn retire(&mut self, _now_ns: u64, name: Name) {
        self.command(Command::Retire(name));
    }

    fn retire_now(&mut self, name: Name) -> Result<(), ArchiveError> {
        unless_missing(self.state.retire(name))
    }

    fn remove_group(&mut self, _now_ns: u64, group: u64) {
        self.command(Command::RemoveGroup(group));
    }

    fn evict(&mut self, _now_ns: u64, name: Name) {
        self.command(Command::Evict(name));
    }

    fn hand_down(&mut self, _now_ns: u64, manifest: Name, files: Option<Inheritance>) -> bool {
        let to = self.all_cores[manifest.group as usize % self.all_cores.len()].clone();
        self.command(Command::HandDown(to, manifest, files));
        true
    }

    fn heirs_now(&mut self) -> Vec<u64> {
        inheriting::heirs(&self.state.path, &mut self.offers_seen)
    }

    fn inherit_now(&mut self, group: u64, accepts: bool) -> Result<(), ArchiveError> {
        inheriting::inherit(&self.state.path, group, accepts).map_err(|error| fault(&error))
    }

    fn has_lost(&mut self) -> bool {
        self.state.watch.has_lost()
    }

    fn poll(&mut self, _now_ns: u64, completions: &mut Vec<Completion>) {
        while let Ok(completion) = self.answers.try_recv() {
            self.reads -= usize::from(matches!(completion, Completion::Read(..)));
            completions.push(completion);
        }
    }
}

/// The unfinished files, keyed by the address of their `FolderState` and by their name.
type Partials = FxHashMap<(usize, Name), Partial>;

/// Runs the I/O thread: performs jobs in order until the channel closes.
fn work(commands: &Receiver<Job>, idle: &mut Idle) {
    let mut partials = Partials::default();
    let mut leaving = Departures::default();
    let mut is_cutting = false;
    loop {
        // This thread never reads a mapped file, so it cannot be stuck in a fault. It can therefore reinstall our
        // SIGBUS handler while a core is stuck in a foreign handler.
        mapping::handler::keep();
        let pause = if is_cutting { CUT_PAUSE } else { IDLE_PAUSE };
        let Job { state, command } = match commands.recv_timeout(pause) {
            Ok(job) => job,
            Err(RecvTimeoutError::Timeout) => {
                is_cutting = leaving.cut();
                continue;
            }
            Err(RecvTimeoutError::Disconnected) => return,
        };
        let is_requested = !matches!(command, Command::Made(..) | Command::AbandonMade(_));
        let answer = perform(&state, &mut partials, &mut leaving, idle, command);
        is_cutting = leaving.cut();
        if is_requested || answer.is_some() {
            state.notify_core(answer);
        }
    }
}

/// Writes a piece through `append`. Returns a completion if the file is finished or has failed.
fn written(
    state: &Arc<FolderState>,
    partials: &mut Partials,
    leaving: &mut Departures,
    name: Name,
    position: Place,
    is_made: bool,
    append: impl FnOnce(Partial) -> io::Result<Partial>,
) -> Option<Completion> {
    let key = (Arc::as_ptr(state) as usize, name);
    let partial = match (position.is_first, partials.remove(&key)) {
        (true, _) => begin(state, name, is_made),
        // If the entry is missing, the file was abandoned or its failure was already reported.
        (false, partial) => Ok(partial?),
    };
    let finished = match partial.and_then(append) {
        Ok(partial) if !position.is_last => {
            partials.insert(key, partial);
            return None;
        }
        appended => appended.and_then(|partial| finish(state, leaving, name, partial.flush()?)),
    };
    Some(match finished {
        Ok(contents) => Completion::Finished(name, contents),
        Err(error) => {
            give_up(state, name);
            Completion::Failed(name, fault(&error))
        }
    })
}

fn perform(
    state: &Arc<FolderState>,
    partials: &mut Partials,
    leaving: &mut Departures,
    idle: &mut Idle,
    command: Command,
) -> Option<Completion> {
    let key = |name| (Arc::as_ptr(state) as usize, name);
    match command {
        Command::Write(name, piece, position) => {
            let append = |partial: Partial| partial.append(&[&piece], position.is_last);
            let answer = written(state, partials, leaving, name, position, false, append);
            state.waiting.fetch_sub(piece.len(), Ordering::AcqRel);
            answer
        }
        Command::WriteAtLeisure(name, piece, position) => {
            let bytes = piece.len();
            let append = |partial: Partial| {
                let step = move || partial.append(&[piece], position.is_last);
                idle.run(|| state.hurries(), step)
            };
            let answer = written(state, partials, leaving, name, position, false, append);
            state.waiting.fetch_sub(bytes, Ordering::AcqRel);
            answer
        }
        Command::Made(name, piece, position) => {
            let append = |partial: Partial| {
                let step = move || partial.append(&piece.parts, position.is_last);
                idle.run(|| state.hurries(), step)
            };
            written(state, partials, leaving, name, position, true, append)
        }
        Command::Abandon(name) | Command::AbandonMade(name) => {
            let is_made = matches!(command, Command::AbandonMade(_));
            let partial = partials.get(&key(name));
            if partial.is_some_and(|partial| partial.is_made == is_made) {
                partials.remove(&key(name));
                give_up(state, name);
            }
            None
        }
        // This is only a hint. If it fails, the kernel evicts the pages later.
        Command::Cool(name) => cool(state, name).ok().and(None),
        Command::HandDown(to, manifest, files) => {
            Some(inheriting::hand_down(state, &to, manifest, files.as_ref()))
        }
        Command::Remove(name) => Some(Completion::Removed(name, remove(state, leaving, name))),
        Command::Retire(name) => {
            // Errors are ignored: the file stays listed and readable, and the next start retires
            // it.
            let _ = state.retire(name);
            None
        }
        Command::RemoveGroup(group) => remove_group(state, leaving, group).ok().and(None),
        Command::Evict(name) => {
            evict(state, name);
            None
        }
        Command::Read(name, offset, bytes, token)
        | Command::ReadSome(name, offset, bytes, token) => {
            let may_end = matches!(command, Command::ReadSome(..));
            let read = read(state, name, offset, bytes, may_end);
            Some(Completion::Read(token, read.map_err(|error| fault(&error))))
        }
    }
}

/// Removes a retired file. A reader may still have the file mapped, so the file is unlinked at once instead of being
/// truncated in steps.
fn evict(state: &FolderState, name: Name) {
    if fs::remove_file(retired::path(&state.path, name)).is_ok() {
        retired::tidy(&state.path, name);
    }
}

/// Removes a group's retired files, and then its listed ones. After an error some listed files
/// remain, so the removal is repeated after the next start.
fn remove_group(
    state: &FolderState,
    leaving: &mut Departures,
    group: u64,
) -> Result<(), ArchiveError> {
    unless_missing(fs::remove_dir_all(retired::of_group(&state.path, group)))?;
    let entries = fs::read_dir(&state.path).map_err(|error| fault(&error))?;
    let names = entries.filter_map(|entry| Name::parse(entry.ok()?.file_name().to_str()?));
    let names = Vec::from_iter(names.filter(|name| name.group == group));
    names
        .into_iter()
        .try_for_each(|name| remove(state, leaving, name))
}

/// Evicts a file's pages from the page cache.
fn cool(state: &FolderState, name: Name) -> io::Result<()> {
    let file = File::open(state.path_of(name))?;
    rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed)?;
    Ok(())
}

fn partial_path(state: &FolderState, name: Name) -> PathBuf {
    state.path.join(format!("{name}.{UNFINISHED}"))
}

fn begin(state: &FolderState, name: Name, is_made: bool) -> io::Result<Partial> {
    let file = crate::private::create(partial_path(state, name))?;
    Partial::new(file, name, state.keys.as_ref(), is_made)
}

/// Gives a complete and flushed file its name, and makes the name durable.
fn finish(
    state: &FolderState,
    leaving: &mut Departures,
    name: Name,
    draft: Option<Draft>,
) -> io::Result<Contents> {
    // Get the file descriptor and the mapping before the rename. If the process has run out of either, an earlier file
    // of this name then stays untouched.
    let (partial, path) = (partial_path(state, name), state.path_of(name));
    let map = state.map(state.stored(&partial, name)?, draft)?;
    let folder = File::open(&state.path)?;
    let is_replacing = path.try_exists()?;
    // Keep a hard link to the replaced file, so that the file can be truncated in small steps. Without the link, the
    // rename would free all its space at once.
    let out = state.removal_path(name);
    let has_second_name = fs::hard_link(&path, &out).is_ok();
    let named = rename(state, name, &map).and_then(|held| folder.sync_all().map(|()| held));
    let held = named.inspect_err(|_| {
        // The rename is not durable, so after a crash the name may refer to the old or the new
        // file. Neither may be truncated, so only remove the extra link.
        let _ = fs::remove_file(&out);
        if !is_replacing {
            let _ = fs::remove_file(&path);
            state.readers().remove(&name);
        }
    })?;
    if has_second_name {
        leaving.take(out, held);
    }
    Ok(map)
}

/// Gives a finished file its name, and returns the mapping of the file that had the name before.
fn rename(state: &FolderState, name: Name, map: &Arc<Mapping>) -> io::Result<Weak<Mapping>> {
    let mut readers = state.readers();
    fs::rename(partial_path(state, name), state.path_of(name))?;
    let held = readers.insert(name, Arc::downgrade(map));
    Ok(held.unwrap_or_default())
}

/// Moves a file into the subfolder `SET_ASIDE`. Its name there is its old name plus the first unused number.
fn set_aside(state: &FolderState, name: Name) -> io::Result<()> {
    let folder = state.path.join(SET_ASIDE);
    crate::private::create_dir_all(&folder)?;
    let path = |number: u64| folder.join(format!("{name}.{number}"));
    let mut number = 1;
    while path(number).try_exists()? {
        number += 1;
    }
    fs::rename(state.path_of(name), path(number))?;
    sync_dir(&folder)?;
    sync_dir(&state.path)
}

/// Removes an unfinished file.
fn give_up(state: &FolderState, name: Name) {
    // If the removal fails, the next start removes the file.
    let _ = fs::remove_file(partial_path(state, name));
}

fn remove(state: &FolderState, leaving: &mut Departures, name: Name) -> Result<(), ArchiveError> {
    let out = state.removal_path(name);
    let mut readers = state.readers();
    let renamed = fs::rename(state.path_of(name), &out);
    if renamed.is_ok() {
        leaving.take(out, readers.remove(&name).unwrap_or_default());
    }
    unless_missing(renamed)
}

/// Converts the result of a removal, and treats a missing file as success.
fn unless_missing(removed: io::Result<()>) -> Result<(), ArchiveError> {
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(fault(&error)),
        _ => Ok(()),
    }
}

/// Reads a part of a file. If `may_end` is true, the range is cut off at the end of the file.
fn read(
    state: &FolderState,
    name: Name,
    offset: u64,
    bytes: usize,
    may_end: bool,
) -> io::Result<Bytes> {
    let within = |length: u64| match may_end {
        true => (
            offset.min(length),
            length.saturating_sub(offset).min(bytes as u64) as usize,
        ),
        false => (offset, bytes),
    };
    if let Some(file) = state.decryptor(name)? {
        let (offset, bytes) = within(file.bytes());
        return file.read(offset, bytes).map(Bytes::from);
    }
    let file = File::open(state.found_path(name))?;
    let (offset, bytes) = within(file.metadata()?.len());
    let mut buffer = vec![0; bytes];
    file.read_exact_at(&mut buffer, offset)?;
    Ok(Bytes::from(buffer))
}

fn sync_dir(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::archive::FileKind;

    const NAME: Name = Name {
        group: 1,
        kind: FileKind::Snapshot,
        number: 9,
    };

    struct Bench {
        folder: tempfile::TempDir,
        archive: FolderArchive,
        woken: mpsc::Receiver<()>,
    }

    fn bench() -> Bench {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let (sender, woken) = mpsc::channel();
        let wake: Waker = Arc::new(move || {
            // The send fails only if the test has ended.
            let _ = sender.send(());
        });
        let archive_thread = ArchiveThread::start(|| ()).expect("a thread");
        let archive = FolderArchive::open_with_keys(
            &folder.path().join("archive"),
            archive_thread,
            Some(wake),
            None,
        );
        Bench {
            archive: archive.expect("a folder"),
            folder,
            woken,
        }
    }

    impl Bench {
        fn write(&mut self, piece: &[u8], is_first: bool, is_last: bool) {
            let position = Place { is_first, is_last };
            self.archive
                .write(0, NAME, piece.to_vec(), position)
                .expect("room");
        }

        /// Waits until this many commands have been performed, and returns their completions.
        fn ends(&mut self, commands: usize) -> Vec<Completion> {
            (0..commands).for_each(|_| self.woken.recv().expect("the thread wakes us"));
            let mut found = Vec::new();
            self.archive.poll(0, &mut found);
            found
        }

        /// Waits like `ends`, and returns the contents of the one file that was finished.
        fn finished(&mut self, commands: usize) -> Contents {
            match &self.ends(commands)[..] {
                [Completion::Finished(NAME, contents)] => Arc::clone(contents),
                other => panic!("{other:?}"),
            }
        }

        fn files(&self) -> Vec<String> {
            let entries = fs::read_dir(self.folder.path().join("archive")).expect("a folder");
            let names = entries.map(|entry| entry.expect("an entry").file_name());
            names
                .map(|name| name.into_string().expect("ASCII"))
                .collect()
        }
    }

    #[test]
    fn offered_work_runs_on_the_producer_thread_which_then_wakes_the_core() {
        let (mut bench, (sender, ran)) = (bench(), mpsc::channel());
        let work = move || _ = sender.send(thread::current().name().map(str::to_owned));
        assert!(bench.archive.offer(Box::new(work)));
        // This waits for the end of the threads.
        drop(bench.archive);
        assert_eq!(ran.try_recv(), Ok(Some("chapters-0".to_owned())));
        assert_eq!(bench.woken.try_recv(), Ok(()));
    }

    #[test]
    fn a_file_is_seen_when_it_is_whole_and_read_after_it_is_gone() {
        let mut bench = bench();
        bench.write(b"one ", true, false);
        assert!(bench.ends(1).is_empty());
        assert_eq!(bench.files(), [format!("{NAME}.partial")]);
        bench.write(b"two", false, true);
        let contents = bench.finished(1);
        assert_eq!(contents.as_ref().as_ref(), b"one two");
        assert_eq!(bench.files(), [NAME.to_string()]);
        assert_eq!(bench.archive.list_now(), Ok(vec![(NAME, 7)]));
        assert!(bench.archive.read(0, NAME, 4, 3, 77));
        assert!(bench.archive.read(0, NAME, 5, 3, 78));
        let ends = bench.ends(2);
        let [
            Completion::Read(77, Ok(part)),
            Completion::Read(78, Err(ArchiveError::Missing)),
        ] = &ends[..]
        else {
            panic!("{ends:?}")
        };
        assert_eq!(&part[..], b"two");
        bench.archive.remove(0, NAME);
        assert!(matches!(
            bench.ends(1)[..],
            [Completion::Removed(NAME, Ok(()))]
        ));
        assert_eq!(contents.as_ref().as_ref(), b"one two");
        assert_eq!(bench.archive.list_now(), Ok(Vec::new()));
        assert!(matches!(
            bench.archive.open_now(NAME),
            Err(ArchiveError::Missing)
        ));
    }

    #[test]
    fn pieces_keep_their_order_at_leisure_and_in_a_hurry_and_few_wait_at_leisure() {
        let mut bench = bench();
        let whole: Vec<u8> = (0..40).flat_map(|nth| [nth; 64 << 10]).collect();
        for (nth, piece) in whole.chunks(64 << 10).enumerate() {
            let (is_first, is_last, hurries) = (nth == 0, nth == 39, nth >= 30);
            bench.archive.hurry(hurries);
            let (mut piece, position) = (piece.to_vec(), Place { is_first, is_last });
            while let Err(refused) = bench.archive.write_at_leisure(0, NAME, piece, position) {
                piece = refused;
                thread::yield_now();
            }
            let waiting = bench.archive.state.waiting.load(Ordering::Acquire);
            assert!(hurries || waiting <= LEISURE_BYTES_MAX, "{waiting}");
        }
        let contents = bench.finished(40);
        assert!(contents.as_ref().as_ref() == whole);
    }

    #[test]
    fn a_file_that_is_replaced_stays_as_it_is_for_its_readers() {
        let mut bench = bench();
        let older = vec![1; 2 << 20];
        older
            .chunks(PIECE_BYTES_MAX)
            .enumerate()
            .for_each(|(nth, piece)| bench.write(piece, nth == 0, nth == 1));
        let old = bench.finished(2);
        bench.write(b"newer", true, true);
        let new = bench.finished(1);
        // This read would fail if the old file had been truncated while it is mapped.
        assert_eq!(old.as_ref().as_ref(), &older[..]);
        assert_eq!(new.as_ref().as_ref(), b"newer");
        let again = bench.archive.open_now(NAME).expect("it is there");
        assert!(std::ptr::eq(again.as_ref().as_ref(), new.as_ref().as_ref()));
    }

    #[test]
    fn a_snapshot_that_the_disk_does_not_give_whole_is_an_error() {
        let mut bench = bench();
        bench.write(&[7; 256 << 10], true, true);
        let snapshot = bench.finished(1);
        // Truncating a mapped file causes the same fault as an unreadable sector.
        let path = bench.archive.state.path_of(NAME);
        let file = File::options().write(true).open(path).expect("it is there");
        file.set_len(64 << 10).expect("it can be cut");
        let again = bench.archive.open_now(NAME).map(drop);
        assert_eq!(again, Err(ArchiveError::Io(Errno(libc::EIO))));
        assert_eq!(snapshot.as_ref().as_ref().last(), Some(&0));
        assert!(!bench.archive.has_lost(), "a snapshot has a hash");
    }

    #[test]
    fn a_replacement_that_cannot_be_mapped_leaves_the_old_file() {
        let mut bench = bench();
        bench.write(b"old", true, true);
        bench.ends(1);
        // Make the mapping fail: `/dev/null` can be opened, but not mapped.
        let state = &bench.archive.state;
        std::os::unix::fs::symlink("/dev/null", partial_path(state, NAME)).expect("a link");
        assert!(finish(state, &mut Departures::default(), NAME, None).is_err());
        assert_eq!(fs::read(state.path_of(NAME)).expect("it is there"), b"old");
    }

    #[test]
    fn files_that_are_set_aside_leave_the_list_and_never_replace_each_other() {
        let mut bench = bench();
        for bytes in [b"one", b"two"] {
            bench.write(bytes, true, true);
            bench.ends(1);
            assert_eq!(bench.archive.set_aside_now(NAME), Ok(()));
            assert_eq!(bench.archive.list_now(), Ok(Vec::new()));
        }
        let aside = bench.archive.state.path.join(SET_ASIDE);
        let read = |number| fs::read(aside.join(format!("{NAME}.{number}"))).expect("it is kept");
        assert_eq!([read(1), read(2)], [b"one", b"two"]);
    }

    #[test]
    fn what_is_given_up_or_half_made_leaves_nothing() {
        let mut bench = bench();
        bench.write(b"half", true, false);
        bench.archive.abandon(0, NAME);
        bench.write(b"more", false, true);
        assert!(bench.ends(3).is_empty(), "nobody waits for it any more");
        assert!(bench.files().is_empty());
        bench.write(b"half", true, false);
        bench.ends(1);
        assert_eq!(bench.files().len(), 1);
        assert_eq!(bench.archive.list_now(), Ok(Vec::new()));
        assert!(bench.files().is_empty(), "unfinished files go at the start");
    }

    #[test]
    fn files_are_made_in_their_order_and_one_that_is_given_up_is_made_anew() {
        let mut bench = bench();
        let next = Name { number: 10, ..NAME };
        let of = |byte: u8, mut pieces: usize| -> Maker {
            Box::new(move |piece| {
                piece.resize(300 << 10, byte);
                pieces -= 1;
                pieces == 0
            })
        };
        bench.archive.make(0, NAME, of(1, 5));
        bench.archive.make(0, next, of(2, 1));
        let ends = bench.ends(2);
        let [
            Completion::Finished(NAME, one),
            Completion::Finished(last, other),
        ] = &ends[..]
        else {
            panic!("{ends:?}")
        };
        assert_eq!((last, one.as_ref().as_ref()), (&next, &[1; 1500 << 10][..]));
        assert_eq!(other.as_ref().as_ref(), &[2; 300 << 10]);
        bench.archive.make(0, NAME, of(3, usize::MAX));
        bench.archive.abandon(0, NAME);
        bench.archive.make(0, NAME, of(4, 2));
        let anew = bench.finished(2);
        assert_eq!(anew.as_ref().as_ref(), &[4; 600 << 10][..]);
        assert_eq!(one.as_ref().as_ref().first(), Some(&1));
    }

    #[test]
    fn a_made_file_has_the_output_of_all_steps_whatever_their_sizes() {
        let sizes = [
            0,
            1,
            70_000,
            0,
            3,
            PIECE_BYTES_MAX,
            5,
            5,
            5,
            5,
            5,
            5,
            5,
            5,
            5,
            300_000,
            0,
        ];
        let steps = || (1_u8..).zip(sizes).map(|(byte, size)| vec![byte; size]);
        let expected = Vec::from_iter(steps().flatten());
        for kind in [FileKind::Chapter, FileKind::Snapshot] {
            let (mut bench, name) = (bench(), Name { kind, ..NAME });
            let mut steps = Vec::from_iter(steps()).into_iter();
            let maker = move |piece: &mut Vec<u8>| {
                piece.extend(steps.next().unwrap_or_default());
                steps.len() == 0
            };
            bench.archive.make(0, name, Box::new(maker));
            let ends = bench.ends(1);
            let [Completion::Finished(_, contents)] = &ends[..] else {
                panic!("{ends:?}")
            };
            assert!(contents.as_ref().as_ref() == expected);
            assert!(fs::read(bench.archive.state.path_of(name)).is_ok_and(|it| it == expected));
        }
    }

    #[test]
    fn a_file_that_cannot_be_made_is_told() {
        let mut bench = bench();
        fs::remove_dir(bench.folder.path().join("archive")).expect("empty");
        bench.write(b"a", true, false);
        bench.write(b"b", false, true);
        let ends = bench.ends(2);
        assert!(
            matches!(ends[..], [Completion::Failed(NAME, ArchiveError::Missing)]),
            "once: {ends:?}"
        );
    }

    #[test]
    fn what_waits_is_bounded() {
        let mut bench = bench();
        let mut taken = 0;
        let position = |is_first| Place {
            is_first,
            is_last: false,
        };
        // If the I/O thread keeps up, every piece is accepted. The bound must hold in either case.
        for _ in 0..64 {
            let piece = vec![7; PIECE_BYTES_MAX];
            taken += usize::from(
                bench
                    .archive
                    .write(0, NAME, piece, position(taken == 0))
                    .is_ok(),
            );
            let waiting = bench.archive.state.waiting.load(Ordering::Acquire);
            assert!(waiting <= QUEUE_BYTES_MAX, "{waiting}");
        }
        bench.ends(taken);
    }
}

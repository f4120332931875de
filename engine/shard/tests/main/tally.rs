//! A minimal state machine for tests. It detects lost, repeated or reordered commands, and optionally has snapshots and
//! chapters.
//!
//! ```text
//! snapshot: count u64 | chain u128 | chapters u64 | payloads not in a chapter
//! chapter: payloads | CRC-32 of them        payload: length u32 | bytes
//! ```

use std::cell::Cell;
use std::sync::Arc;

use machine::hooks::{self, Hooks};
use machine::ids::Index;
use machine::residency::Residency;
use machine::sender::Sender;
use machine::state_machine::{
    Admission, BackupMark, ChapterBytes, ChapterWork, Command, Handover, QueryCost, QuerySlice,
    Refusal, RestoreError, StateMachine,
};
use shard::operations::SESSION_OF;

/// The operation that stores the payload and adds it to the digest.
pub(crate) const ADD: u8 = 1;
/// The read operation that returns the number of stored payloads.
pub(crate) const LOOK: u8 = 2;
/// The operation that makes a reservation for the number of nanoseconds in its payload.
pub(crate) const HOLD: u8 = 3;
const LET_GO: u8 = 4;
/// The slow read operation, which returns the number of payloads that were stored when it began. The
/// request gives the size to which the reply is padded.
pub(crate) const SCAN: u8 = 5;
/// The operation whose entry is a backup barrier. With a payload, it also requests a snapshot.
pub(crate) const BARRIER: u8 = 6;
/// The read operation that is a step of a write. It acts as [`LOOK`] after it has taken [`CHECK_STEPS`].
pub(crate) const CHECK: u8 = 17;

thread_local! {
    /// The number of scans that this thread's state machines have begun.
    pub(crate) static SCANS: Cell<u64> = const { Cell::new(0) };
    /// The number of steps, of ten virtual microseconds each, that this thread's next check has yet to take.
    pub(crate) static CHECK_STEPS: Cell<u64> = const { Cell::new(0) };
    /// The number of time slices in which this thread's checks have run.
    pub(crate) static CHECK_SLICES: Cell<u64> = const { Cell::new(0) };
    /// False while this thread's scans must not end.
    pub(crate) static SCANS_END: Cell<bool> = const { Cell::new(true) };
    /// True if this thread's state machines reject snapshots as written by a newer version.
    pub(crate) static IS_OLDER: Cell<bool> = const { Cell::new(false) };
    /// True if this thread's state machines attach any bytes as a chapter.
    pub(crate) static IS_CREDULOUS: Cell<bool> = const { Cell::new(false) };
    /// The number of payloads that may wait in memory for their chapter, or 0 for no limit.
    pub(crate) static WAITING_MAX: Cell<u64> = const { Cell::new(0) };
    /// The number of sites that must store an entry before this thread's state machines answer it, or 0 for any.
    pub(crate) static SITES: Cell<u8> = const { Cell::new(0) };
    /// The number of chapters that this thread's state machines handed over during a snapshot.
    pub(crate) static OVERTAKING: Cell<u64> = const { Cell::new(0) };
    /// The virtual nanoseconds that this thread's state machines take to apply a payload.
    pub(crate) static APPLY_NS: Cell<u64> = const { Cell::new(0) };
    /// The virtual nanoseconds that this thread's state machines take to produce a piece of a
    /// snapshot.
    pub(crate) static PIECE_NS: Cell<u64> = const { Cell::new(0) };
    /// The virtual nanoseconds that this thread's state machines take for one time slice of an endless scan.
    pub(crate) static SLICE_NS: Cell<u64> = const { Cell::new(0) };
    /// The virtual nanoseconds that this thread's state machines have taken in the current turn.
    pub(crate) static SPENT_NS: Cell<u64> = const { Cell::new(0) };
}

/// A state machine that counts its commands, stores their payloads, and hashes them in order.
#[derive(Default)]
pub(crate) struct Tally {
    pub(crate) count: u64,
    chain: u128,
    /// The bits of the digest that a simulated memory fault has flipped.
    pub(crate) flipped: Cell<u128>,
    /// If the state is damaged, the number of bytes that the scrub must verify before it finds the damage. Any other
    /// use of the state finds the damage at once.
    pub(crate) damage_at: Cell<Option<usize>>,
    has_found_damage: Cell<bool>,
    /// True if the state machine refuses the chapters that it has written itself.
    pub(crate) refuses_chapters: Cell<bool>,
    /// The payloads that are not in an attached chapter yet.
    payloads: Vec<Vec<u8>>,
    chapters: Vec<Arc<dyn ChapterBytes>>,
    /// The number of payloads per chapter. The value 0 turns off both chapters and snapshots.
    chapter: usize,
    snapshot: Option<Vec<u8>>,
    /// The number of bytes of the current snapshot that were handed out.
    drawn: usize,
    /// The bytes of the chapter that is being handed out in pieces. `given` counts those handed out
    /// so far.
    due: Vec<u8>,
    given: usize,
    /// The number of chapters that were handed to the archive's thread. `is_requested` is true once the shard has asked
    /// for the next chapter.
    handed: usize,
    is_requested: bool,
    /// The latest timestamp of a command that made or released a reservation.
    newest: u64,
    /// The time at which the current reservation expires.
    pub(crate) held_until: Option<u64>,
    /// The bytes of the snapshot that is being restored, as far as they were received.
    taken: Option<Vec<u8>>,
    barrier: Option<BackupMark>,
    level: u8,
    /// The number of times that the secret was renewed.
    pub(crate) renewals: u64,
    /// The format level at which each payload was applied since the start.
    pub(crate) levels: Vec<u8>,
}

impl Tally {
    /// Creates a state machine that puts `chapter` payloads into each chapter.
    pub(crate) fn with_chapters_of(chapter: usize) -> Self {
        Self {
            chapter,
            ..Self::default()
        }
    }

    /// Returns all payloads in order.
    pub(crate) fn all(&self) -> Vec<Vec<u8>> {
        let attached = self
            .chapters
            .iter()
            .flat_map(|chapter| chapter_of(chapter.bytes()).expect("checked when it was attached"));
        attached.chain(self.payloads.iter().cloned()).collect()
    }

    fn use_state(&self) {
        self.has_found_damage.set(self.damage_at.get().is_some());
    }

    /// Encodes the chapter that comes `behind` chapters after the one that is due.
    fn due_bytes(&self, behind: usize) -> Vec<u8> {
        let first = behind * self.chapter;
        let mut bytes = encode(&self.payloads[first..first + self.chapter]);
        bytes.extend_from_slice(&crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }
}

/// A chapter that was handed to the archive's thread to be written.
struct InProgress {
    bytes: Vec<u8>,
    given: usize,
}

impl ChapterWork for InProgress {
    fn next_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        let is_last = cut(&self.bytes, self.given, budget, piece);
        self.given += piece.len();
        is_last
    }
}

/// Returns the payloads of a chapter, or `None` if it is corrupt.
fn chapter_of(bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (payloads, crc) = bytes.split_last_chunk::<4>()?;
    if crc32fast::hash(payloads) != u32::from_le_bytes(*crc) {
        return None;
    }
    decode(payloads)
}

fn encode(payloads: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for payload in payloads {
        bytes.extend_from_slice(&(payload.len() as u32).to_le_bytes());
        bytes.extend_from_slice(payload);
    }
    bytes
}

fn decode(mut bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut payloads = Vec::new();
    while let Some((length, rest)) = bytes.split_first_chunk::<4>() {
        let (payload, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        payloads.push(payload.to_vec());
        bytes = rest;
    }
    bytes.is_empty().then_some(payloads)
}

/// Appends the next part of `bytes` from the offset `from` to `piece`. Returns true if that was the
/// last part.
fn cut(bytes: &[u8], from: usize, budget: usize, piece: &mut Vec<u8>) -> bool {
    let end = bytes.len().min(from + budget.min(700));
    piece.extend_from_slice(&bytes[from..end]);
    end == bytes.len()
}

/// The rules forbid only the site "abroad".
impl Residency for Tally {
    fn permits_node(&self, site: &str, _: Option<std::net::IpAddr>, _: bool) -> bool {
        site != "abroad"
    }

    fn permits_store(&self, _: &str) -> bool {
        true
    }

    fn sites_max(&self) -> u8 {
        SITES.get()
    }
}

impl Tally {
    /// Creates this state machine in the boxed form that a shard takes.
    pub(crate) fn boxed(chapter: usize) -> Box<dyn StateMachine> {
        Box::new(Self::with_chapters_of(chapter))
    }

    /// Returns the tally that a shard holds.
    pub(crate) fn of(machine: &dyn StateMachine) -> &Self {
        machine.downcast_ref().expect("the tests have tallies")
    }
}

impl StateMachine for Tally {
    fn admit(&self, operation: u8, payload: &[u8]) -> Result<Admission, Refusal> {
        match operation {
            ADD if payload.is_empty() => Err(Refusal::MalformedBody),
            ADD | BARRIER => Ok(Admission::Write),
            LOOK | SCAN | CHECK | SESSION_OF => Ok(Admission::Read),
            HOLD if payload.len() == 8 => Ok(Admission::Write),
            _ => Err(Refusal::UnknownOperation),
        }
    }

    fn apply(&mut self, command: Command<'_>, reply: &mut Vec<u8>) {
        if command.operation == BARRIER {
            let requested = (!command.payload.is_empty()).then_some(command.index);
            let snapshot_at = requested.or(self.barrier.and_then(|barrier| barrier.snapshot_at));
            self.barrier = Some(BackupMark::new(command.index, snapshot_at));
            return;
        }
        if [HOLD, LET_GO].contains(&command.operation) {
            self.newest = command.time.max(self.newest + 1);
            self.held_until = self.held_until.filter(|&until| until > self.newest);
            if let Some(nanos) = command.payload.first_chunk() {
                self.held_until = Some(self.newest + u64::from_le_bytes(*nanos));
            }
            return;
        }
        self.use_state();
        SPENT_NS.set(SPENT_NS.get() + APPLY_NS.get());
        self.count += 1;
        self.levels.push(self.level);
        let checksum = u128::from(crc32fast::hash(command.payload));
        self.chain = self.chain.wrapping_mul(0x0100_0000_01b3) ^ checksum;
        self.chain = self.chain.wrapping_add(u128::from(command.index.0) << 64);
        self.payloads.push(command.payload.to_vec());
        reply.extend_from_slice(&self.count.to_le_bytes());
    }

    fn query(&self, _operation: u8, _payload: &[u8], reply: &mut Vec<u8>) {
        self.use_state();
        reply.extend_from_slice(&self.count.to_le_bytes());
    }

    fn query_cost(&self, operation: u8, payload: &[u8]) -> QueryCost {
        let bytes = payload
            .first_chunk()
            .map_or(8, |bytes| u32::from_le_bytes(*bytes));
        let mut cost = QueryCost::new(bytes as usize, operation == SCAN);
        cost.is_for_write = operation == CHECK;
        cost
    }

    fn query_slice(&mut self, slice: QuerySlice<'_>) -> Option<Index> {
        CHECK_SLICES.set(CHECK_SLICES.get() + u64::from(slice.operation == CHECK));
        while slice.operation == CHECK && CHECK_STEPS.get() > 0 {
            CHECK_STEPS.set(CHECK_STEPS.get() - 1);
            SPENT_NS.set(SPENT_NS.get() + 10_000);
            if !(slice.spend)(100) {
                return None;
            }
        }
        let began = slice.progress.get_or_insert_with(|| {
            SCANS.set(SCANS.get() + u64::from(slice.operation == SCAN));
            self.query(slice.operation, slice.payload, slice.reply);
            Box::new(slice.applied)
        });
        if slice.operation == SCAN && !SCANS_END.get() {
            SPENT_NS.set(SPENT_NS.get() + SLICE_NS.get());
            // A step this slow makes the shard pause, so that virtual time passes.
            (slice.spend)(1_000_000);
            return None;
        }
        let cost = self.query_cost(slice.operation, slice.payload);
        let mut padded = vec![0; cost.reply_bytes_max];
        padded[..8].copy_from_slice(slice.reply);
        *slice.reply = padded;
        began.downcast_ref().copied()
    }

    fn digest(&self) -> u128 {
        self.chain ^ self.flipped.get()
    }

    fn begin_snapshot(&mut self) -> bool {
        let mut snapshot = self.count.to_le_bytes().to_vec();
        snapshot.extend_from_slice(&self.chain.to_le_bytes());
        snapshot.extend_from_slice(&(self.chapters.len() as u64).to_le_bytes());
        snapshot.extend_from_slice(&encode(&self.payloads));
        (self.snapshot, self.drawn) = ((self.chapter > 0).then_some(snapshot), 0);
        self.chapter > 0
    }

    fn next_snapshot_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        self.use_state();
        SPENT_NS.set(SPENT_NS.get() + PIECE_NS.get());
        let snapshot = self.snapshot.as_ref().expect("it was begun");
        let is_last = cut(snapshot, self.drawn, budget, piece);
        self.drawn += piece.len();
        is_last
    }

    fn abandon_snapshot(&mut self) {
        self.snapshot = None;
    }

    fn begin_restore(&mut self) {
        *self = Self {
            taken: Some(Vec::new()),
            ..Self::with_chapters_of(self.chapter)
        };
    }

    fn restore_piece(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        if IS_OLDER.get() {
            return Err(RestoreError::Version(9));
        }
        let taken = self.taken.as_mut().ok_or(RestoreError::Unsupported)?;
        taken.extend_from_slice(piece);
        Ok(())
    }

    fn end_restore(&mut self) -> Result<(), RestoreError> {
        let taken = self.taken.take().ok_or(RestoreError::Unsupported)?;
        let (count, rest) = taken.split_first_chunk().ok_or(RestoreError::Incomplete)?;
        let (chain, rest) = rest.split_first_chunk().ok_or(RestoreError::Incomplete)?;
        let (chapters, rest) = rest.split_first_chunk().ok_or(RestoreError::Incomplete)?;
        self.count = u64::from_le_bytes(*count);
        self.chain = u128::from_le_bytes(*chain);
        let missing = u64::from_le_bytes(*chapters) > self.chapters();
        if missing {
            return Err(RestoreError::MissingChapter(self.chapters()));
        }
        self.payloads = decode(rest).ok_or(RestoreError::Incomplete)?;
        Ok(())
    }

    fn backlog(&self) -> (u64, u64) {
        (self.payloads.len() as u64, WAITING_MAX.get())
    }

    fn due_chapter(&self) -> Option<u64> {
        // Wait until one and a half chapters of payloads exist, so that snapshots also contain some payloads.
        let is_due = self.chapter > 0 && self.payloads.len() >= self.chapter + self.chapter / 2;
        is_due.then_some(self.chapters.len() as u64)
    }

    /// Hands chapters to the archive's thread only if the number of payloads per chapter is even, so that tests can
    /// cover both ways of writing chapters.
    fn hand_over_chapter(&mut self) -> Handover {
        let needed = (self.handed + 1) * self.chapter + self.chapter / 2;
        if self.chapter % 2 == 1 || self.chapter == 0 || self.payloads.len() < needed {
            return Handover::Never;
        }
        self.is_requested = !self.is_requested;
        if self.is_requested {
            return Handover::Later;
        }
        let work = InProgress {
            bytes: self.due_bytes(self.handed),
            given: 0,
        };
        self.handed += 1;
        OVERTAKING.set(OVERTAKING.get() + u64::from(self.snapshot.is_some()));
        Handover::Ready(Box::new(work))
    }

    fn take_back_chapters(&mut self) {
        (self.handed, self.is_requested) = (0, false);
    }

    fn next_chapter_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        if self.given == 0 {
            self.due = self.due_bytes(0);
        }
        let is_last = cut(&self.due, self.given, budget, piece);
        self.given = if is_last { 0 } else { self.given + piece.len() };
        is_last
    }

    fn attach_chapter(
        &mut self,
        chapter: u64,
        bytes: Arc<dyn ChapterBytes>,
    ) -> Result<(), RestoreError> {
        let checks = !IS_CREDULOUS.get();
        if chapter != self.chapters() || checks && chapter_of(bytes.bytes()).is_none() {
            return Err(RestoreError::Malformed(0));
        }
        if self.taken.is_none() {
            if self.refuses_chapters.get() || checks && bytes.bytes() != self.due_bytes(0) {
                return Err(RestoreError::Malformed(0));
            }
            self.payloads.drain(..self.chapter);
            self.handed = self.handed.saturating_sub(1);
        }
        self.chapters.push(bytes);
        Ok(())
    }

    fn replace_chapter(
        &mut self,
        chapter: u64,
        bytes: Arc<dyn ChapterBytes>,
    ) -> Result<(), RestoreError> {
        let slot = self.chapters.get_mut(chapter as usize);
        let slot = slot.filter(|_| chapter_of(bytes.bytes()).is_some());
        *slot.ok_or(RestoreError::Malformed(0))? = bytes;
        Ok(())
    }

    fn chapters(&self) -> u64 {
        self.chapters.len() as u64
    }

    fn hooks(&self) -> Hooks<'_> {
        Hooks {
            admitting: self,
            waiting: self,
            schedule: self,
            placement: self,
            secrets: self,
            health: self,
        }
    }

    fn hooks_mut(&mut self) -> &mut dyn hooks::Upkeep {
        self
    }
}

impl hooks::Admitting for Tally {
    fn confine(&self, _: Sender, operation: u8, payload: &[u8]) -> Option<(u8, Vec<u8>)> {
        (operation == ADD).then(|| (ADD, payload.to_vec()))
    }

    /// Interprets the first eight bytes of an added payload as the timestamp that the request
    /// needs.
    fn is_early(&self, sender: Sender, operation: u8, payload: &[u8]) -> bool {
        let needed = payload.first_chunk().copied().map_or(0, u64::from_le_bytes);
        operation == ADD && needed > sender.latest_time
    }
}

impl hooks::Waiting for Tally {
    fn is_unfinished(&self) -> bool {
        self.held_until.is_some()
    }
}

impl hooks::Schedule for Tally {
    fn time(&self) -> u64 {
        self.newest
    }

    fn backup_mark(&self) -> Option<BackupMark> {
        self.barrier
    }

    fn due(&self) -> Option<(u64, u8)> {
        self.held_until.map(|until| (until, LET_GO))
    }
}

impl hooks::Placement for Tally {
    fn residency(&self) -> Option<&dyn Residency> {
        (SITES.get() > 0).then_some(self)
    }
}

impl hooks::Secrets for Tally {
    fn encrypt(&self, _: u8, payload: &[u8]) -> Option<Vec<u8>> {
        (payload == b"personal").then(|| payload.to_ascii_uppercase())
    }

    fn discards(&self) -> Option<u64> {
        let first = self.payloads.first();
        first.filter(|payload| *payload == b"PERSONAL").map(|_| 0)
    }
}

impl hooks::Health for Tally {
    fn is_damaged(&self) -> bool {
        self.has_found_damage.get()
    }
}

impl hooks::Upkeep for Tally {
    fn renew_secret(&mut self) {
        self.renewals += 1;
    }

    fn raise(&mut self, level: u8) {
        self.level = level;
    }

    fn scrub(&mut self, budget: &mut usize) -> bool {
        let Some(left) = self.damage_at.get_mut() else {
            return true;
        };
        *left = left.saturating_sub(std::mem::take(budget));
        *self.has_found_damage.get_mut() |= *left == 0;
        false
    }
}

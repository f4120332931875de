//! The uploader, which does all the work that a node's leaders have for the object store.
//!
//! It combines the cold tier's scheduler, which uploads, finds and merges sealed segments, with the
//! procedures that *survey* a group (read the end of its stored log), upload its snapshots and apply
//! its retention. A node runs the uploader in its offload thread, and the simulator runs it in
//! simulated time. Both only pass the calls of [`shard::log_archive::offload::StoreClient`] to it, and its
//! answers back to the group's core.
//!
//! - Every request passes the [`Guard`], and every survey begins by checking the store's identity.
//! - In every turn of the uploader's loop, segments go before snapshots. Uploads of snapshots keep only
//!   a few requests in flight.
//! - A group's store maintenance runs after its retention, which says how much of the log may expire.

mod identifying;
mod old_history;
mod procedures;
mod survey;

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, VecDeque};

use cold::chores::Plan;
use cold::jobs::JobError;
use cold::jobs::upload::Resume;
use cold::kinds::Enforced;
use cold::lookup::{self, Question};
use cold::manifest::{ManifestError, PageSizes};
use cold::name::Segment;
use cold::offload::{Offloads, Policy, SegmentUpload};
use cold::scheduler::Scheduler;
use cold::store::ObjectStore;
use cold::tier::Tier;
use sealed::SegmentReader;
use shard::group::redaction::blanked_in;
use shard::log_archive::offload::{LookupOutcome, LookupResult, StoreCounts, Upload, UploadResult};
use shard::log_archive::orders::{Event, Standing};

use self::old_history::{OLD_READ_ATTEMPTS, OLD_READS_AT_ONCE, OLD_UPLOADS_AT_ONCE, PreviousStore};
use self::procedures::Queue;
use crate::guard::Guard;
use crate::identity::Expectation;
use crate::old_history::PartReader;
use crate::runner::Store;
use crate::state::File;
use crate::uploads::Files;

/// The nanoseconds between turns while requests wait for an answer or for another attempt.
const POLL_INTERVAL_NS: u64 = 50_000_000;
/// The nanoseconds for which a *refusal* stays reported. A refusal is the reason why a group's data does not reach the
/// store.
///
/// A leader retries within half that time, so a core that has not retried has stopped leading the group.
const REFUSED_FOR_NS: u64 = 60_000_000_000;
/// Replaces `REFUSED_FOR_NS` if the refusal is that the other voters do not use this store yet. It is
/// shorter, because a leader retries that check much more often, and every move to another store causes
/// this refusal for a while.
const OTHER_STORE_FOR_NS: u64 = 3 * shard::limits::STORE_RETRY_NS;

/// The settings of an uploader.
#[non_exhaustive]
pub struct Settings {
    /// The settings of store maintenance.
    pub plan: Plan,
    /// The retention of new objects.
    pub policy: Policy,
    /// True if new objects are encrypted.
    pub is_encrypted: bool,
    /// The size in bytes of the cache of downloaded segments.
    pub cache_bytes: u64,
    /// The maximum total bytes of the segments that are transferred at a time.
    pub transfer_bytes: u64,
    /// The sizes of new pages in manifests.
    pub page_sizes: PageSizes,
    /// The multipart uploads that an earlier process left unfinished.
    pub resumes: Vec<(Segment, Resume)>,
    /// The facts by which the node recognizes its own store.
    pub expectation: Option<Expectation>,
}

impl Settings {
    /// Returns the settings for this store maintenance, without encryption and without expiry.
    #[must_use]
    pub const fn new(plan: Plan) -> Self {
        Self {
            plan,
            policy: Policy::Keep,
            is_encrypted: false,
            cache_bytes: 256 << 20,
            transfer_bytes: 256 << 20,
            page_sizes: PageSizes::USUAL,
            resumes: Vec::new(),
            expectation: None,
        }
    }
}

/// A message for the core that runs a group. The core polls for each variant with a separate method.
pub enum Answer {
    /// The result of [`Uploader::offer`].
    Uploaded(UploadResult),
    /// The result of [`Uploader::find`].
    Found(LookupResult),
    /// A message that follows [`Uploader::order`]. The result of a survey may include an upload
    /// receipt.
    Event(Event),
}

/// The kinds of work that the store can refuse independently of each other. The most basic kind comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    Survey,
    Segment,
    OldHistory,
    State,
}

/// The uploader's knowledge of one group.
#[derive(Default)]
struct Group {
    has_backup: bool,
    /// The Unix time in seconds at which retention and store maintenance are due, or `u64::MAX` while
    /// retention runs.
    maintenance_at: u64,
    /// The chapter files that a failed snapshot upload has already stored.
    stored_chapters: BTreeMap<u64, File>,
}

/// One node's work with its object store. It never blocks, and reads no clock.
pub struct Uploader<S> {
    /// The scheduler is in a `RefCell` only because [`Self::objects`] returns a `RefMut`.
    scheduler: RefCell<Scheduler<Enforced<Guard<S>>>>,
    /// The handle through which the procedures use the scheduler's store.
    store: Store,
    files: Files,
    policy: Policy,
    page_sizes: PageSizes,
    maintenance_every: u64,
    grace: u64,
    expectation: Expectation,
    /// The groups for which cores have requested the store's status, each with the status that was last reported.
    standings: BTreeMap<u64, Standing>,
    /// The commands to check the store's identity, which wait for the next turn. Each has the group,
    /// the id (origin) of the cluster's timeline, and whether the group's survey has passed.
    identifications: Vec<(u64, Option<u64>, bool)>,
    surveys: Queue,
    states: Queue,
    retentions: Queue,
    old_reads: Queue,
    old_uploads: Queue,
    old_reader: PartReader,
    previous: Option<PreviousStore<S>>,
    groups: BTreeMap<u64, Group>,
    /// The uploads and lookups that wait for room in the scheduler. The cores limit their number.
    uploads: VecDeque<SegmentUpload>,
    queued_lookups: VecDeque<Question>,
    /// The group and the core's token of each lookup, by the scheduler's token.
    lookups: BTreeMap<u64, (u64, u64)>,
    last_lookup: u64,
    answers: VecDeque<(u64, Answer)>,
    /// For each refusal, the monotonic time until which it is reported, and its cause. A success ends the report
    /// earlier.
    refusals: BTreeMap<(u64, Work), (u64, String)>,
    trouble: Option<String>,
    /// The scheduler's last error.
    last_error: String,
    failed: u64,
    retentions_failed: u64,
    /// The monotonic time of the last turn, and its Unix time in seconds.
    now: u64,
    second: u64,
    /// True if there is work that the last turn did not see.
    is_ready: bool,
}

impl<S: ObjectStore> Uploader<S> {
    /// Creates the uploader of this store. It sends no request before it is given work.
    #[must_use]
    pub fn new(objects: S, settings: Settings) -> Self {
        let expectation = settings.expectation.unwrap_or_default();
        let guard = Guard::new(objects, settings.is_encrypted, expectation.clone());
        let objects = Enforced::new(guard, settings.is_encrypted);
        let mut tier = Tier::new(objects, settings.is_encrypted, settings.transfer_bytes);
        let store = Store::new(tier.shared_port().clone(), settings.is_encrypted);
        let offloads = Offloads::new(tier, settings.policy).with_resumes(settings.resumes);
        Self {
            maintenance_every: settings.plan.every,
            grace: settings.plan.grace,
            scheduler: RefCell::new(Scheduler::new(
                offloads,
                settings.cache_bytes,
                settings.plan,
            )),
            old_reads: Queue::new(OLD_READS_AT_ONCE),
            old_uploads: Queue::new(OLD_UPLOADS_AT_ONCE),
            old_reader: PartReader::new(store.with_attempts(OLD_READ_ATTEMPTS)),
            previous: None,
            store,
            files: Files::default(),
            policy: settings.policy,
            page_sizes: settings.page_sizes,
            expectation,
            standings: BTreeMap::new(),
            identifications: Vec::new(),
            surveys: Queue::new(8),
            states: Queue::new(2),
            retentions: Queue::new(1),
            groups: BTreeMap::new(),
            uploads: VecDeque::new(),
            queued_lookups: VecDeque::new(),
            lookups: BTreeMap::new(),
            last_lookup: 0,
            answers: VecDeque::new(),
            refusals: BTreeMap::new(),
            trouble: None,
            last_error: String::new(),
            failed: 0,
            retentions_failed: 0,
            now: 0,
            second: 0,
            is_ready: false,
        }
    }

    /// Starts to upload a sealed segment, unless the node's disk has damaged it or it has blanked entries.
    pub fn offer(&mut self, upload: Upload) {
        let Upload {
            group,
            first,
            last,
            contents: file,
        } = upload;
        self.is_ready = true;
        // Copy the file, so that the upload sends exactly the bytes that are verified. A mapped file could be read from
        // the disk again.
        let file: wal::archive::Contents = std::sync::Arc::new((*file).as_ref().to_vec());
        let blanked = SegmentReader::open((*file).as_ref())
            .and_then(|segment| segment.verify_stored().map(|()| blanked_in(&segment)));
        if let Err(damage) = &blanked {
            let cause = format!(
                "the sealed segment of group {group} from entry {first} on is damaged and is not stored: {damage}"
            );
            self.fail(group, Work::Segment, cause);
            (self.answers).push_back((group, Answer::Event(Event::Damaged(first))));
        }
        if !blanked.as_ref().is_ok_and(Vec::is_empty) {
            let result = UploadResult {
                group,
                receipt: None,
                blanked: blanked.unwrap_or_default(),
            };
            self.answers.push_back((group, Answer::Uploaded(result)));
            return;
        }
        let sizes = self.page_sizes;
        self.tier().allow_pages(group, sizes);
        self.uploads.push_back(SegmentUpload {
            token: group,
            group,
            first,
            last,
            file,
        });
    }

    /// Starts to look for the stored segment that holds an entry. The result repeats `token`.
    pub fn find(&mut self, token: u64, group: u64, index: u64) {
        (self.last_lookup, self.is_ready) = (self.last_lookup + 1, true);
        self.lookups.insert(self.last_lookup, (group, token));
        self.queued_lookups.push_back(Question {
            token: self.last_lookup,
            group,
            index,
        });
    }

    /// Advances all work. `now` is the monotonic time and `wall` the Unix time, both in nanoseconds.
    /// Segments are processed up to `budget` bytes, and `random` returns random numbers.
    pub fn turn(&mut self, now: u64, wall: u64, budget: usize, random: &mut dyn FnMut() -> u64) {
        (self.now, self.second, self.is_ready) = (now, wall / 1_000_000_000, false);
        self.guard().set_time(now, wall);
        self.identify(now);
        while let Some(upload) = self.uploads.pop_front() {
            if let Err(upload) = self.scheduler().offer(upload) {
                self.uploads.push_front(upload);
                break;
            }
        }
        while let Some(&lookup) = self.queued_lookups.front()
            && self.scheduler().ask(lookup).is_ok()
        {
            self.queued_lookups.pop_front();
        }
        let of_store = self.store.second_at(now, wall);
        self.scheduler().turn(now, of_store, budget, random);
        if let Some(error) = self.tier().next_trouble() {
            self.last_error.clone_from(&error);
            self.trouble = Some(error);
        }
        while let Some((group, result)) = self.scheduler().next_ended() {
            self.uploaded(group, &result);
        }
        while let Some((token, answer)) = self.scheduler().next_answered() {
            self.found(token, answer);
        }
        self.run_procedures(now, wall);
        self.read_previous(now, wall);
        self.report_standing(now);
        self.refusals.retain(|_, (until, _)| now < *until);
    }

    fn uploaded(&mut self, group: u64, result: &Result<cold::offload::Receipt, JobError>) {
        self.refusals.remove(&(group, Work::Segment));
        match result {
            // An overlap is not reported as a refusal, because it means that another node has stored
            // these entries. The leader's next survey shows whether the stored entries match its own.
            Ok(_)
            | Err(JobError::Manifest {
                error: ManifestError::Overlap { .. },
                ..
            }) => {}
            Err(error) => self.refuse(group, Work::Segment, error.to_string()),
        }
        let receipt = result.as_ref().ok().map(survey::receipt);
        let result = UploadResult {
            group,
            receipt,
            blanked: Vec::new(),
        };
        self.answers.push_back((group, Answer::Uploaded(result)));
    }

    fn found(&mut self, token: u64, answer: Result<lookup::Answer, JobError>) {
        let found = match answer {
            Ok(lookup::Answer::Here(_, file)) => LookupOutcome::File(file),
            Ok(lookup::Answer::Nowhere(next)) => LookupOutcome::Nowhere(next),
            Err(error) => {
                self.trouble = Some(format!("an old entry cannot be read: {error}"));
                LookupOutcome::Failed
            }
        };
        if let Some((group, token)) = self.lookups.remove(&token) {
            let result = LookupResult { token, found };
            self.answers.push_back((group, Answer::Found(result)));
        }
    }

    fn refuse(&mut self, group: u64, work: Work, cause: String) {
        self.refusals
            .insert((group, work), (self.now + REFUSED_FOR_NS, cause));
    }

    /// Records a failure that the scheduler knows nothing about.
    fn fail(&mut self, group: u64, work: Work, cause: String) {
        self.failed += 1;
        self.trouble = Some(cause.clone());
        self.refuse(group, work, cause);
    }

    /// Returns the next answer, together with the group whose core must get it.
    pub fn next_answer(&mut self) -> Option<(u64, Answer)> {
        self.answers.pop_front()
    }

    /// Returns the monotonic time of the next turn, unless the store answers earlier. It is `None`
    /// while there is no work.
    pub fn wake_at(&mut self, now: u64) -> Option<u64> {
        let has_answers = self.guard().has_answers();
        let is_checking = self.guard().is_checking();
        if self.is_ready || has_answers || self.tier().is_ready() {
            return Some(now);
        }
        let queues = [
            &self.surveys,
            &self.states,
            &self.retentions,
            &self.old_reads,
            &self.old_uploads,
        ];
        let is_idle = !is_checking
            && self.scheduler.borrow().is_idle()
            && queues.into_iter().all(Queue::is_empty)
            && self.previous.as_ref().is_none_or(PreviousStore::is_idle)
            && self.uploads.is_empty()
            && self.queued_lookups.is_empty();
        (!is_idle).then_some(now + POLL_INTERVAL_NS)
    }

    /// Returns the text of the latest error, if there was one since the last call.
    pub const fn next_trouble(&mut self) -> Option<String> {
        self.trouble.take()
    }

    /// Returns the reason why some group's data does not reach the store at present.
    pub fn refusal(&mut self) -> Option<&str> {
        let is_stuck = self.tier().is_stuck();
        let refusal = self.refusals.values().next().map(|(_, cause)| cause);
        refusal
            .or(is_stuck.then_some(&self.last_error))
            .map(String::as_str)
    }

    /// Returns the unfinished multipart uploads if they changed since the last call.
    pub fn changed_resumes(&mut self) -> Option<&BTreeMap<Segment, Resume>> {
        self.scheduler().offloads().changed_resumes()
    }

    /// Returns the object store.
    pub fn objects(&mut self) -> RefMut<'_, S> {
        RefMut::map(self.scheduler.borrow_mut(), |scheduler| {
            scheduler.offloads().tier().store().objects().objects()
        })
    }

    fn scheduler(&mut self) -> &mut Scheduler<Enforced<Guard<S>>> {
        self.scheduler.get_mut()
    }

    fn tier(&mut self) -> &mut Tier<Enforced<Guard<S>>> {
        self.scheduler().offloads().tier()
    }

    fn guard(&mut self) -> &mut Guard<S> {
        self.tier().store().objects()
    }

    /// Returns the counters since the uploader was created.
    pub fn counts(&mut self) -> StoreCounts {
        let (counts, traffic) = (self.scheduler().counts(), self.guard().traffic());
        let (tier, maintenance) = (&counts.tier, &counts.chores);
        StoreCounts {
            requests: traffic.requests,
            repeated: tier.repeated,
            failed: tier.failed + self.failed,
            uploaded_bytes: traffic.sent_bytes,
            downloaded_bytes: traffic.received_bytes,
            cache_hits: counts.reader.hits,
            cache_misses: counts.reader.misses,
            cache_bytes: counts.cached_bytes,
            guessed_bytes: counts.guessed.fetched,
            guessed_used_bytes: counts.guessed.used,
            guessed_wasted_bytes: counts.guessed.wasted,
            chores: maintenance.done,
            chores_failed: maintenance.failed + self.retentions_failed,
            expired_segments: maintenance.expired,
            joined_segments: maintenance.joined,
            swept_objects: maintenance.swept.deleted,
            locked_objects: maintenance.swept.locked,
            uploads_given_up: counts.uploads_given_up,
        }
    }
}

//! The ledger's state machine, which executes committed commands in log order.
//!
//! - The state after a command depends only on the log up to that command. Local clocks, random
//!   numbers, memory addresses and hash order affect neither the replies nor the digest.
//! - A command starts at `max(its time, last timestamp + 1)`. From there, each pending transfer
//!   that expires uses one timestamp, and then each event uses one, whether it succeeds or fails.
//!   Timestamps therefore increase strictly over the entire log, whatever the leaders' clocks do.
//! - From format level 3 on, a group uses only the timestamps of its *lane*, which is every n-th
//!   nanosecond.
//! - From format level 5 on, a request to reserve or resolve a transaction carries the latest timestamp that its
//!   coordinator has seen. A command executes the request only if the command starts after that timestamp. Otherwise it
//!   answers "busy".
//! - A command that cannot be parsed changes nothing and has an empty reply. `admit` keeps such
//!   commands out of the log, but a replica must not stop if one gets in anyway.

mod awaited;
mod barriers;
mod callers;
mod encryption;
mod lost_rows;
mod memory_share;
mod old_history;
mod ownership;
mod reads;
pub mod redaction;
mod remote_scales;
mod residency;
mod row_prefetch;
mod transfer_rows;

use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use journal::PageCache;
use journal::chapter::{Footer, Name, Previous};
use journal::tiering::{Horizon, SET_ORIGIN};
use machine::caller::{self, Caller};
use machine::hooks::{self, Hooks};
use machine::ids::Index;
use machine::levels::Features;
use machine::old_history::{OldHistory, Recall};
use machine::ownership::Ownership;
use machine::redaction::Redactor;
use machine::residency::Residency;
use machine::sender::Sender;
use machine::state_machine::{
    Admission, BackupMark, ChapterBytes, ChapterWork, Command, Handover, QueryCost, QueryProgress,
    QuerySlice, Refusal, RestoreError, StateMachine, TableFill, TransferRows,
};
use rows::widest;
use zerocopy::{FromBytes, IntoBytes};

use crate::chapter::Chapter;
use crate::chapter::sieve::Sifted;
use crate::execute::batch;
use crate::execute::capacity::TableRows;
use crate::execute::create_accounts::AccountCreation;
use crate::execute::create_transfers::TransferCreation;
use crate::execute::expiry;
use crate::execute::transactions::{self, Transacting};
use crate::execute::undo_log::UndoLog;
use crate::instruction::{InstructionError, Read, Request, Write, operation};
pub use crate::ledger::reads::query_cost;
use crate::memory::id_index::IdHasher;
pub use crate::memory::pages::{CHUNK_BYTES, ChunkSource};
use crate::persist::chapter_writer::ChapterWriter;
use crate::persist::gathering::{Gathered, Pool};
use crate::persist::restore::Restore;
use crate::persist::snapshot::{Clock, Snapshot};
use crate::query::audit::{Audit, Totals};
use crate::records::account::Account;
use crate::records::credit_limit::CreditLimit;
use crate::records::details::RemoteScales;
use crate::records::directory::Step;
use crate::records::directory::family::Member;
use crate::records::encryption::next_secret;
use crate::records::erasure::{Erasure, REPEAT_ERASURES};
use crate::records::limits::{AHEAD_MAX, COMMAND_TIME_MAX, Limits, LimitsError};
use crate::records::mark::Marks;
use crate::records::mutants::{Mutant, is_planted};
use crate::records::pieces::is_piece;
use crate::records::status::CreateResult;
use crate::records::transaction::{Answer, Context, Reserve, State, addresses_a_gate};
use crate::records::transfer::Transfer;
use crate::tables::books::Books;
use crate::tables::digest::Digest;
use crate::tables::lane::{Lane, Timestamps};

/// The ledger of one group. Each replica of the group has its own instance, which its shard owns.
pub struct Ledger {
    limits: Limits,
    hasher: IdHasher,
    books: Books,
    /// The last timestamp that was assigned; 0 before the first.
    timestamp: u64,
    /// The number of the group, and that of its cluster. Applying an entry never depends on them.
    group: u64,
    cluster: Option<u64>,
    /// The number of groups with which the cluster was formatted.
    founding_groups: u64,
    /// The log index of the last split that this instance has applied, and the group that the split
    /// created.
    last_split: Option<(Index, u64)>,
    digest: Digest,
    undo_log: UndoLog,
    /// True while a request with several batches runs, if an expiry between two batches could force a later batch to
    /// wait.
    postpones_expiries: bool,
    snapshot: Option<Box<Snapshot>>,
    pub(crate) restore: Option<Box<Restore>>,
    /// The writer of the next chapter, used when the work is not handed to another thread.
    writer: Option<Box<ChapterWriter>>,
    /// Free buffers for the next chapter writer.
    pool: Pool,
    /// One entry for each chapter that has been started but not attached, oldest first. Each
    /// receives the chapter's footer when it is finished.
    making: VecDeque<Arc<OnceLock<Footer>>>,
    /// The source of memory-mapped spill files for accounts, if accounts need not stay in memory.
    source: Option<ChunkSource>,
    /// The source of prefaulted memory for transfers.
    prefaulted: Option<ChunkSource>,
    /// The limits to which the tables grow automatically; see [`Self::grow_to`].
    growth: Option<TableRows>,
    /// The number of groups that the node knows; see [`Self::share_memory_among`].
    node_groups: Option<Arc<AtomicU64>>,
    /// After a split, the new group pads its inherited rows to a multiple of this number, which is the number of
    /// rows in a chapter.
    padded_rows: usize,
    barriers: Marks,
    /// The page cache for old history, if `read_through` has supplied one.
    cache: Option<PageCache>,
    /// The highest horizon (end of old history) that the shard has reported for log entries that are not applied yet.
    expected: Horizon,
    /// The secret from which this replica derives keys; see [`Self::encrypt_with`].
    secret: Option<[u8; 16]>,
    moved_erasures: Option<Arc<redaction::MovedErasures>>,
    remote_scales: Option<RemoteScales>,
}

impl Ledger {
    /// Creates an empty ledger with these limits.
    ///
    /// # Errors
    /// Fails if `Limits::check` rejects the limits.
    pub fn new(limits: Limits) -> Result<Self, LimitsError> {
        Self::with_seed(limits, 0)
    }

    /// Prefaults the memory of the first `transfers` transfers. Changes nothing else.
    pub fn reserve(&mut self, transfers: usize) {
        self.books.transfers.reserve(transfers);
    }

    /// Creates an empty ledger whose indexes hash ids with `seed`.
    ///
    /// No result and no digest depends on the seed, so each replica may have its own. A secret seed
    /// prevents clients from choosing ids that collide.
    ///
    /// # Errors
    /// Fails if `Limits::check` rejects the limits.
    pub fn with_seed(limits: Limits, seed: u128) -> Result<Self, LimitsError> {
        limits.check()?;
        Ok(Self::empty(limits, IdHasher::new(seed)))
    }

    fn empty(limits: Limits, hasher: IdHasher) -> Self {
        Self {
            limits,
            hasher,
            books: Books::new(&limits, hasher),
            timestamp: 0,
            group: 0,
            cluster: None,
            founding_groups: 1,
            last_split: None,
            digest: Digest::default(),
            undo_log: UndoLog::default(),
            postpones_expiries: false,
            snapshot: None,
            restore: None,
            writer: None,
            pool: Pool::default(),
            making: VecDeque::new(),
            source: None,
            prefaulted: None,
            growth: None,
            node_groups: None,
            padded_rows: limits.chapter_rows.max(1),
            barriers: Marks::default(),
            cache: None,
            expected: Horizon::default(),
            secret: None,
            moved_erasures: None,
            remote_scales: None,
        }
    }

    /// Allocates further accounts from `source`, such as memory-mapped files, so that the operating
    /// system can page out unused accounts. Existing accounts stay where they are, and no result
    /// changes.
    pub fn draw_accounts_from(&mut self, source: ChunkSource) {
        self.books.accounts.draw_from(Arc::clone(&source));
        self.source = Some(source);
    }

    /// Allocates the memory for transfers from `prefaulted`, in chunks of [`CHUNK_BYTES`], so that
    /// applying transfers causes no page faults. If the source is empty, ordinary memory is used.
    /// Chunks are kept for reuse, and no result changes.
    pub fn draw_transfers_from(&mut self, prefaulted: ChunkSource) {
        self.books.transfers.draw_on(Arc::clone(&prefaulted));
        self.prefaulted = Some(prefaulted);
    }

    /// Enables automatic growth. When the table of accounts or of pending transfers is half full,
    /// the leader raises its limit to the value in `most`, unless that limit has been raised
    /// before.
    ///
    /// Replicas may have different values, because the limit itself changes through the log.
    pub const fn grow_to(&mut self, most: TableRows) {
        self.growth = Some(most);
    }

    /// Returns the current state of the account with this id.
    #[must_use]
    pub fn account(&self, id: u128) -> Option<Account> {
        let row = self.books.accounts.find(id)?;
        Some(self.books.accounts.row(row).to_wire())
    }

    /// Flips one of the 1,024 bits of the account in this row, as a fault of the memory or the disk would.
    #[cfg(feature = "testing")]
    pub fn flip_account_bit(&mut self, row: usize, bit: usize) {
        self.books.accounts.flip(row, bit);
    }

    /// Returns the transfer with this id. A transfer in old history (below the horizon) is found
    /// only through `query_slice`, which can wait for pages to be loaded.
    #[must_use]
    pub fn transfer(&self, id: u128) -> Option<Transfer> {
        let mut reply = Vec::new();
        self.query(operation::LOOKUP_TRANSFERS, &id.to_le_bytes(), &mut reply);
        Transfer::read_from_bytes(&reply).ok()
    }

    /// Returns the sums of all balances for each ledger. This scans every account.
    #[must_use]
    pub fn totals(&self) -> Totals {
        Totals::of(&self.books)
    }

    /// Returns the counts, sums and digest with which a client can verify the ledger. This scans
    /// every account.
    #[must_use]
    pub fn audit(&self) -> Audit {
        let mut reply = Vec::new();
        self.read(&Read::Audit(()), None, &[], &mut reply);
        Audit::read_from_bytes(&reply).expect("the reply is one audit")
    }

    /// Returns the time at which the next pending transfer expires, so that an idle shard can
    /// propose a pulse then.
    #[must_use]
    pub fn next_expiry(&self) -> Option<u64> {
        self.books.next_expiry()
    }

    /// Returns the number of rows that are not yet in an attached chapter (a finished history file from which the
    /// ledger reads).
    ///
    /// Once this number reaches `unshelved_max`, no new transfers are admitted (backpressure). A follower with such a
    /// backlog should stop applying entries until it has attached more chapters.
    #[must_use]
    pub fn unattached(&self) -> usize {
        self.books.transfers.len() - self.books.transfers.rows().attached()
    }

    /// Returns the approximate bytes of memory that the ledger uses. Fixed-size parts and accounts
    /// in spill files are not counted.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.books.bytes() + self.pool.bytes()
    }

    fn lane(&self) -> Lane {
        let (table, features) = (&self.books.ownership, &self.books.features);
        let member = match &table.own {
            Some(own) => own.member,
            None if self.founding_groups == 1 || !features.lanes => return Lane::ALL,
            None => Member::founder(self.group, self.founding_groups),
        };
        match features.exclusive_lanes {
            true => Lane::exclusive(member, table.lane_halvings),
            false => Lane::shared(member),
        }
    }

    fn times(&self, time: u64) -> Timestamps {
        let earliest = if is_planted(Mutant::TimestampFromClock) {
            1
        } else {
            self.timestamp + 1
        };
        self.lane()
            .starting(time.min(COMMAND_TIME_MAX).max(earliest))
    }

    /// Activates the waiting version of the rules if it is due at `time`. The activation uses one timestamp. Returns
    /// the timestamps that follow.
    fn switch_rules(&mut self, time: u64) -> Timestamps {
        let times = self.times(time);
        let switches = usize::from(self.books.switch_rules(&mut self.digest, times.first));
        self.took(times, switches);
        times.after(switches)
    }

    /// Starts a command at `time` and expires the pending transfers that are due. Returns the
    /// timestamps for the command's events.
    fn begin(&mut self, time: u64) -> Timestamps {
        let times = self.switch_rules(time);
        if self.books.accounts.is_elsewhere() {
            self.books.accounts.begin_command();
            self.books.fetch_due(times.first);
        }
        let expired = expiry::expire(&mut self.books, &mut self.digest, times);
        self.took(times, expired);
        times.after(expired)
    }

    fn write(&mut self, request: &Write<'_>, command: Command<'_>, reply: &mut Vec<u8>) {
        let (start, time) = (reply.len(), after(request, command.time));
        if self.books.features.hashed_rows {
            self.digest.begin_rows(self.books.transfers.len());
        }
        match request {
            Write::Pulse(()) => _ = self.begin(time),
            Write::CreateAccounts(events) => self.create_accounts(events, time, reply),
            Write::PutAttachments(events) => {
                let times = self.begin(time);
                self.books
                    .put_attachments(&mut self.digest, events, times, command.index.0, reply);
                self.took(times, events.len());
            }
            Write::CreateTransfers(events) => self.create_transfers(events, time, reply),
            Write::SetCreditLimits(events) => {
                self.run_each(events, time, reply, Books::set_limit);
                self.books
                    .end_waits(events.iter().map(|one| one.id.get()), self.timestamp);
            }
            Write::AmendAccounts(events) => self.run_each(events, time, reply, Books::amend),
            Write::PutRules(version) => self.run_each(&[*version], time, reply, Books::put_rules),
            Write::AdoptRules(version) => {
                self.run_each(&[*version], time, reply, Books::adopt_rules)
            }
            Write::Reserve(parts) => {
                let seen = parts.iter().map(|(head, _)| head.after.get());
                let sifted = self.books.sift_parts(parts);
                self.transact(seen, time, reply, |transacting, at| {
                    transacting.sifted = sifted[at];
                    transacting.reserve(parts[at].0, parts[at].1)
                });
            }
            Write::Resolve(parts) => {
                let seen = parts.iter().map(|one| one.after.get());
                for number in parts.iter().map(|one| one.number.get()) {
                    self.books.transfers.prefetch_bucket(number);
                    self.books.transactions.intents.prefetch(number);
                }
                self.transact(seen, time, reply, |transacting, at| {
                    transacting.resolve(&parts[at])
                });
            }
            Write::AnnounceIds(ids) => self.transact(0..1, time, reply, |it, _| it.announce(ids)),
            Write::MarkMoment(_) if !self.books.features.backup => {}
            Write::MarkMoment(body) => self.apply_barrier(body.get() & 1 == 1, command, reply),
            Write::RaiseLimits(parts) => {
                parts.iter().for_each(|most| self.books.raise_limits(most));
                reply.extend_from_slice(self.books.capacity().as_bytes());
            }
            Write::ProposeReassignment((step, next)) | Write::Reassign((step, next)) => {
                self.reassign(*step, next, time, command.index, reply)
            }
            Write::AcceptLoss(records) => self.accept_loss(records, command.index),
            Write::SetUniqueIds(setting) => self.set_unique_ids(setting, reply),
            Write::MarkPartnerPayments(_) if !self.books.features.safe_retries => {}
            Write::MarkPartnerPayments(all) => self.books.partners.mark(all, self.books.features),
            Write::CloseTime(_) => {
                // Advance the clock past every timestamp that the caller has seen, and reply with
                // the new time.
                self.timestamp = self.begin(time).first;
                reply.extend_from_slice(&self.timestamp.to_le_bytes());
            }
        }
        (self.books).record_releases(&mut self.digest, self.timestamp);
        self.digest.end_rows(self.books.transfers.rows());
        self.books.index();
        self.digest.answered(hashed(request, &reply[start..]));
    }

    /// Executes a command whose events are independent of each other, and use one timestamp each.
    fn run_each<E>(
        &mut self,
        events: &[E],
        time: u64,
        reply: &mut Vec<u8>,
        execute: impl Fn(&mut Books, &mut Digest, &E, u64) -> CreateResult,
    ) {
        let times = self.begin(time);
        for (index, event) in events.iter().enumerate() {
            let result = execute(&mut self.books, &mut self.digest, event, times.at(index));
            reply.extend_from_slice(result.as_bytes());
        }
        self.took(times, events.len());
    }

    /// Applies a command on behalf of `caller`, whose name has already been split off the payload.
    fn apply_by(&mut self, caller: Option<Caller>, command: Command<'_>, reply: &mut Vec<u8>) {
        match Request::parse(command.operation, command.payload) {
            Ok(Request::Write(
                Write::PutRules(_) | Write::AdoptRules(_) | Write::AmendAccounts(_),
            )) if !self.books.features.rules => {}
            Ok(Request::Write(Write::ProposeReassignment(_) | Write::Reassign(_)))
                if !self.books.features.directory => {}
            Ok(Request::Write(Write::PutAttachments(_))) if !self.books.features.details => {}
            Ok(Request::Write(Write::AnnounceIds(_)))
                if !self.books.features.unique_transfer_ids => {}
            Ok(Request::Write(request)) if self.has_moved(&request) => {}
            Ok(Request::Write(request)) => {
                match caller {
                    _ if !self.must_name(command.operation) => {}
                    Some(caller) => self.books.rules.act_for(caller),
                    None => return,
                }
                self.write_and_note(&request, command, reply);
                self.books.rules.acting = None;
            }
            Ok(Request::Read(request)) => self.read(&request, caller, command.payload, reply),
            Err(_) if command.operation == REPEAT_ERASURES => self.repeat_erasures(command),
            Err(_) => self.apply_own(command),
        }
    }

    fn repeat_erasures(&mut self, command: Command<'_>) {
        let erasures = <[Erasure]>::ref_from_bytes(command.payload).unwrap_or_default();
        let times = self.times(command.time);
        let count = self
            .books
            .repeat_erasures(&mut self.digest, erasures, times);
        self.took(times, count);
        self.books.index();
    }

    fn create_accounts(&mut self, events: &[Account], time: u64, reply: &mut Vec<u8>) {
        let times = self.begin(time);
        let mut creation = AccountCreation::new(&mut self.books, &mut self.digest, events);
        batch::run(&mut creation, events, times, reply);
        self.books
            .end_waits(events.iter().map(|one| one.id.get()), times.first);
        self.took(times, events.len());
    }

    fn create_transfers(&mut self, events: &[Transfer], time: u64, reply: &mut Vec<u8>) {
        let mut times = self.switch_rules(time);
        // The session has already checked that no prepared transaction blocks this request. Expiries
        // that could invalidate that check are left to the next command.
        if !self.postpones_expiries && !self.books.expiries_could_hold(events, times.first) {
            times = self.begin(time);
        }
        let held = self.books.held_indexes(events);
        let (books, digest, undo_log) = (&mut self.books, &mut self.digest, &mut self.undo_log);
        let mut creation = TransferCreation::unprimed(books, digest, undo_log, events);
        creation.prime(Sifted::Maybe);
        creation.hold(&held);
        widest!(batch::run(&mut creation, events, times, reply));
        self.books
            .end_waits(events.iter().map(|one| one.id.get()), times.first);
        self.took(times, events.len());
    }

    /// Advances the ledger's clock after `events` events have each used one of `times`.
    fn took(&mut self, times: Timestamps, events: usize) {
        if events > 0 {
            self.timestamp = times.at(events - 1);
        }
    }

    /// Executes a command that reserves or resolves cross-group transactions. For each request, `seen`
    /// has the latest timestamp that its sender has seen, and `execute` is called with the request's
    /// position.
    fn transact(
        &mut self,
        seen: impl Iterator<Item = u64>,
        time: u64,
        reply: &mut Vec<u8>,
        mut execute: impl FnMut(&mut Transacting<'_>, usize) -> Answer,
    ) {
        // Compare what the senders have seen with the command's first timestamp, before any expiry. A restore uses that
        // timestamp to include or omit the whole command.
        let start = time.min(COMMAND_TIME_MAX).max(self.timestamp + 1);
        let keeps_order = self.books.features.backup;
        let at = self.begin(time);
        self.books.transactions.waiters.forget_absent(at.first);
        let mut transacting = Transacting {
            books: &mut self.books,
            digest: &mut self.digest,
            undo_log: &mut self.undo_log,
            at,
            is_queued: false,
            sifted: Sifted::Maybe,
        };
        for (index, seen) in seen.enumerate() {
            let answer = match keeps_order && seen >= start {
                true => Answer::new(State::Busy, transacting.at.first),
                false => execute(&mut transacting, index),
            };
            reply.extend_from_slice(answer.as_bytes());
        }
        self.timestamp = self.timestamp.max(transacting.at.first - 1);
    }

    /// Returns the next chapter to write after those in progress. It is due once its rows are complete and the chapters
    /// that it indexes are attached.
    fn next_chapter(&self) -> Option<Name> {
        let rows = self.books.transfers.rows();
        let mut shape = *rows.chapter_set().shape();
        for _ in &self.making {
            shape.add(shape.next());
        }
        let finished = shape.finished(rows.len(), rows.chapter_set().row_bits());
        let name = shape.next();
        let can_be_read = rows.chapter_set().shape().has_all_below(name);
        (finished.count() > shape.count() && can_be_read).then_some(name)
    }

    /// Begins the next chapter, if one is due, and returns a writer that is independent of the ledger.
    fn gather_chapter(&mut self) -> Option<Box<ChapterWriter>> {
        let name = self.next_chapter()?;
        let rows = self.books.transfers.rows();
        let previous = match self.making.back() {
            Some(last) => Previous::Coming(Arc::clone(last)),
            None => Previous::Known(rows.chapter_set().chain()),
        };
        let gathered = Gathered::of(&mut self.books, name, previous);
        let finished_footer = Arc::<OnceLock<Footer>>::default();
        self.making.push_back(Arc::clone(&finished_footer));
        let pool = self.pool.clone();
        Some(Box::new(ChapterWriter::new(
            gathered,
            finished_footer,
            pool,
        )))
    }

    /// Resets the ledger to the empty state, and keeps only its configuration.
    fn clear(&mut self) {
        let (source, prefaulted) = (self.source.take(), self.prefaulted.take());
        let cache = self.cache.take();
        *self = Self {
            group: self.group,
            cluster: self.cluster,
            founding_groups: self.founding_groups,
            growth: self.growth,
            secret: self.secret,
            moved_erasures: self.moved_erasures.take(),
            remote_scales: self.remote_scales.take(),
            node_groups: self.node_groups.take(),
            padded_rows: self.padded_rows,
            ..Self::empty(self.limits, self.hasher)
        };
        if let Some(source) = source {
            self.draw_accounts_from(source);
        }
        if let Some(prefaulted) = prefaulted {
            self.draw_transfers_from(prefaulted);
        }
        if let Some(cache) = cache {
            self.read_through(cache);
        }
    }

    /// Returns whether every event of the request would be refused because a table is full. An event
    /// whose id is already stored needs no capacity, so it does not count as refused.
    fn refuses_all(&self, request: &Write<'_>) -> bool {
        match request {
            Write::CreateAccounts(events) => {
                let accounts = &self.books.accounts;
                !events.is_empty()
                    && accounts.full()
                    && events
                        .iter()
                        .all(|event| accounts.find(event.id.get()).is_none())
            }
            Write::CreateTransfers(events) => {
                let transfers = &self.books.transfers;
                !events.is_empty()
                    && transfers.full()
                    && events
                        .iter()
                        .all(|event| transfers.find(event.id.get()).is_none())
            }
            Write::Reserve(parts) if self.books.features.growing_tables => {
                let mut parts = parts.iter();
                parts.len() > 0
                    && parts.all(|(head, own)| {
                        transactions::lacks_room(&self.books, head, own)
                            && !self.books.never_creates(&head.context(), own)
                    })
            }
            _ => false,
        }
    }

    /// Returns the limits that the tables will have after automatic growth.
    fn grown(&self) -> TableRows {
        let wanted = self.growth.filter(|_| self.books.features.growing_tables);
        let mut wanted = wanted.unwrap_or_default();
        for rows in [&mut wanted.accounts, &mut wanted.pendings] {
            rows.set(self.share_of(rows.get()));
        }
        self.books.grown(&self.limits, &wanted)
    }
}

/// Returns two facts about a request: whether a group with these features can execute it, and whether it adds rows. A
/// request that adds rows is subject to backpressure from chapter writing.
fn demands(request: &Write<'_>, features: &Features) -> (bool, bool) {
    let is_local = |head: &Reserve| head.context().has(Context::AT_HOME);
    match request {
        Write::Pulse(()) => (true, false),
        Write::CreateAccounts(events) => (
            true,
            events
                .iter()
                .any(|one| is_piece(zerocopy::transmute_ref!(one))),
        ),
        Write::PutAttachments(_) => (features.details, true),
        Write::CreateTransfers(_) => (true, true),
        Write::Resolve(resolves) if addresses_a_gate(resolves) => (features.intents, true),
        Write::Reserve(resolves) if resolves.iter().any(|(head, _)| is_local(head)) => {
            (features.intents, true)
        }
        Write::MarkPartnerPayments(_) => (features.safe_retries, false),
        Write::Reserve(_) | Write::Resolve(_) | Write::CloseTime(_) => {
            (features.transactions, true)
        }
        Write::SetCreditLimits(_) => (features.credit_limits, true),
        Write::MarkMoment(_) => (features.backup, false),
        Write::RaiseLimits(_) => (features.growing_tables, false),
        Write::AcceptLoss(_) => (features.origins, false),
        Write::SetUniqueIds(_) | Write::AnnounceIds(_) => (features.unique_transfer_ids, false),
        Write::Reassign((Step::NarrowLane, _)) => (features.exclusive_lanes, false),
        Write::ProposeReassignment(_) | Write::Reassign(_) => (features.directory, false),
        Write::PutRules(_) | Write::AdoptRules(_) | Write::AmendAccounts(_) => {
            (features.rules, true)
        }
    }
}

/// Returns the part of a reply that enters the digest. For a reassignment that is only the status byte,
/// because the directory after it describes files of old history, which must not affect the digest.
#[inline]
fn hashed<'a>(request: &Write<'_>, reply: &'a [u8]) -> &'a [u8] {
    match request {
        Write::Reassign(_) => &reply[..1],
        _ => reply,
    }
}

/// Returns the time for a command. It is later than the timestamps that the request's sender has seen,
/// unless those are more than `AHEAD_MAX` ahead of the leader's clock.
fn after(request: &Write<'_>, time: u64) -> u64 {
    if let Write::Reassign((_, next)) = request {
        // Each step of a reassignment must be dated after the previous one, however slow this group's
        // clock is. Otherwise a point-in-time restore could include only the later step.
        return time.max(next.last().time.saturating_add(1));
    }
    let Some(seen) = crate::seen::latest(request) else {
        return time;
    };
    let after = seen.saturating_add(1).min(time.saturating_add(AHEAD_MAX));
    time.max(after)
}

impl StateMachine for Ledger {
    fn name() -> &'static str {
        "ledger"
    }

    fn admit(&self, operation: u8, payload: &[u8]) -> Result<Admission, Refusal> {
        let (caller, operation, payload) = caller::split(operation, payload);
        let request = Request::parse(operation, payload).map_err(|error| match error {
            InstructionError::UnknownOperation(_) => Refusal::UnknownOperation,
            _ => Refusal::MalformedBody,
        })?;
        self.screen(caller, &request)?;
        let Request::Write(request) = request else {
            return Ok(Admission::Read);
        };
        let (is_supported, adds) = demands(&request, &self.books.features);
        if !is_supported {
            // The group has not yet applied the entry that raises its format level.
            return Err(Refusal::UnknownOperation);
        }
        if let Write::AcceptLoss(records) = request {
            self.admit_loss(records)?;
        }
        if self.refuses_all(&request) {
            return Err(Refusal::Full);
        }
        if adds && self.limits.chapter_rows > 0 && self.unattached() as u64 >= self.unattached_max()
        {
            return Err(Refusal::Busy);
        }
        Ok(Admission::Write)
    }

    fn apply(&mut self, command: Command<'_>, reply: &mut Vec<u8>) {
        let (caller, operation, payload) = caller::split(command.operation, command.payload);
        self.apply_by(
            caller,
            Command {
                operation,
                payload,
                ..command
            },
            reply,
        );
    }

    fn query(&self, operation: u8, payload: &[u8], reply: &mut Vec<u8>) {
        let (caller, operation, payload) = caller::split(operation, payload);
        if let Ok(Request::Read(request)) = Request::parse(operation, payload) {
            self.read(&request, caller, payload, reply);
        }
    }

    fn query_cost(&self, operation: u8, payload: &[u8]) -> QueryCost {
        let mut cost = query_cost(operation, payload);
        cost.is_for_write = self.is_for_write(operation, payload);
        cost
    }

    fn query_slice(&mut self, slice: QuerySlice<'_>) -> Option<Index> {
        self.read_slice(slice)
    }

    fn digest(&self) -> u128 {
        let counts = self.books.transfers.counts();
        self.digest.value(&[
            self.timestamp,
            self.books.accounts.len() as u64,
            counts.transfers,
            counts.spent,
            self.books.pendings.open_count() as u64,
        ])
    }

    fn begin_snapshot(&mut self) -> bool {
        let clock = Clock {
            timestamp: self.timestamp,
            digest: self.digest,
        };
        let digest = self.digest();
        let snapshot = Snapshot::begin(&mut self.books, &clock, digest);
        self.snapshot = Some(Box::new(snapshot));
        true
    }

    fn next_snapshot_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        let Some(snapshot) = &mut self.snapshot else {
            return true;
        };
        let last = snapshot.next(&mut self.books, budget, piece);
        if last {
            self.abandon_snapshot();
        }
        last
    }

    fn abandon_snapshot(&mut self) {
        self.snapshot = None;
        self.books.thaw();
    }

    fn begin_restore(&mut self) {
        self.clear();
        self.restore = Some(Box::new(Restore::begin()));
    }

    fn restore_piece(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        let restore = self.restore.as_mut().ok_or(RestoreError::Incomplete)?;
        let taken = restore.piece(&mut self.books, piece);
        if taken.is_err() {
            self.clear();
        }
        taken
    }

    fn end_restore(&mut self) -> Result<(), RestoreError> {
        let restore = self.restore.take().ok_or(RestoreError::Incomplete)?;
        let ended = restore.end(&mut self.books).and_then(|(clock, expected)| {
            (self.timestamp, self.digest) = (clock.timestamp, clock.digest);
            self.books.restored_in(self.group, self.padded_rows);
            if self.digest() == expected {
                Ok(())
            } else {
                Err(RestoreError::Malformed(0))
            }
        });
        if ended.is_err() {
            self.clear();
        }
        ended
    }

    fn backlog(&self) -> (u64, u64) {
        if self.limits.chapter_rows == 0 {
            return (0, 0);
        }
        (self.unattached() as u64, self.unattached_max())
    }

    fn due_chapter(&self) -> Option<u64> {
        let (rows, chapter_set) = (
            &self.books.transfers,
            self.books.transfers.rows().chapter_set(),
        );
        let finished = chapter_set
            .shape()
            .finished(rows.len(), chapter_set.row_bits())
            .count();
        let attached = chapter_set.shape().count();
        (self.restore.is_none() && finished > attached).then_some(attached)
    }

    fn next_chapter_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        if self.due_chapter().is_none() {
            return true;
        }
        if self.writer.is_none() {
            self.making.clear();
            self.writer = self.gather_chapter();
        }
        let Some(writer) = &mut self.writer else {
            return false;
        };
        let last = writer.next_piece(budget, piece);
        if last {
            self.writer = None;
        }
        last
    }

    fn take_back_chapters(&mut self) {
        self.making.clear();
    }

    fn hand_over_chapter(&mut self) -> Handover {
        match self.gather_chapter() {
            Some(writer) => Handover::Ready(writer),
            None => Handover::Never,
        }
    }

    fn attach_chapter(
        &mut self,
        chapter: u64,
        bytes: Arc<dyn ChapterBytes>,
    ) -> Result<(), RestoreError> {
        let bytes = Chapter::open(bytes)?;
        if let Some(restore) = &mut self.restore {
            bytes.check_content()?;
            return restore.attach_chapter(chapter, bytes);
        }
        if self.due_chapter() != Some(chapter) {
            return Err(RestoreError::MissingChapter(self.chapters()));
        }
        // If this replica wrote the chapter itself, the footers match, and the content need not be
        // verified again.
        let name = bytes.name();
        let written = self
            .making
            .front()
            .and_then(|finished_footer| finished_footer.get());
        if written != Some(bytes.footer()) {
            bytes.check_content()?;
            self.books.check_rows(&bytes)?;
        }
        self.books.attach_chapter(bytes)?;
        self.release_inherited_rows();
        self.making.pop_front();
        self.writer.take_if(|writer| writer.name() == name);
        Ok(())
    }

    fn replace_chapter(
        &mut self,
        chapter: u64,
        bytes: Arc<dyn ChapterBytes>,
    ) -> Result<(), RestoreError> {
        let bytes = Chapter::open(bytes)?;
        bytes.check_content()?;
        if self.restore.is_some()
            || self
                .books
                .transfers
                .rows()
                .chapter_set()
                .shape()
                .number(bytes.name())
                != chapter
            || chapter >= self.chapters()
        {
            return Err(RestoreError::Malformed(0));
        }
        self.books.transfers.replace_chapter(bytes)
    }

    fn old_history(&self) -> Option<&dyn OldHistory> {
        self.has_volumes().then_some(self)
    }

    fn old_history_mut(&mut self) -> Option<&mut dyn OldHistory> {
        self.has_volumes().then_some(self)
    }

    fn recall(&mut self, operation: u8, payload: &[u8], progress: &mut QueryProgress) -> Recall {
        let (_, operation, payload) = caller::split(operation, payload);
        self.prefetch_old_rows(operation, payload, progress)
    }

    fn chapters(&self) -> u64 {
        self.books.transfers.rows().chapter_set().shape().count()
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

impl Ledger {
    /// Returns the highest format level that the ledger has reached.
    #[must_use]
    pub fn level(&self) -> u8 {
        self.books.features.level
    }

    /// Tells an empty ledger its group's number, and the number of groups with which the cluster was founded.
    pub fn assign_group(&mut self, group: u64, groups: u64) {
        self.group = group;
        self.founding_groups = groups.max(1);
    }

    /// Raises the format level for the following commands.
    pub fn raise(&mut self, level: u8) {
        let features = Features::of(level);
        if features.erasures && !self.books.features.erasures {
            self.books.account_details.record_earlier_erasures();
        }
        self.books.features = Features::of(level.max(self.level()));
        let transfers = &mut self.books.transfers;
        if features.packed_rows && transfers.rows().packed_from().is_none() {
            transfers.pack_from(Some(transfers.len()));
        }
        let chapter_set = transfers.rows().chapter_set();
        // The chapter at which a new format begins is derived from the row count, which is equal on all
        // replicas. The number of attached chapters is not.
        let finished = chapter_set
            .shape()
            .finished(transfers.len(), chapter_set.row_bits());
        if features.growing_tables && finished.whole.is_none() {
            transfers.lengthen(finished.highest());
        }
        if features.sparse_indexes && transfers.rows().sparse_from().is_none() {
            transfers.thin_out_from(finished.middle());
        }
        if features.horizon {
            transfers.raise_ceiling();
        }
    }

    /// Returns the time and the operation of the next scheduled change, such as an expiry.
    #[must_use]
    pub fn due(&self) -> Option<(u64, u8)> {
        if self.growth.is_some() && self.books.needs(&self.grown()) {
            return Some((self.time(), operation::RAISE_LIMITS));
        }
        // After a restore from another cluster, `SET_ORIGIN` also records the restore in the audit
        // trail. Group 0 therefore proposes it even if it is not needed for the object store.
        let cluster = self.cluster.filter(|_| self.group == 0);
        if cluster.is_some_and(|cluster| self.books.restored_from(cluster).is_some()) {
            return Some((self.time(), SET_ORIGIN));
        }
        // The next write removes the accounts that a split has moved away. An idle group gets no writes, but must
        // discard those accounts' encryption keys too.
        if self.books.ownership.has_foreign_accounts && self.hooks().secrets.discards().is_some() {
            return Some((self.time(), operation::PULSE));
        }
        self.books.next_due().map(|at| (at, operation::PULSE))
    }

    /// Returns the time from which a new leader continues, in nanoseconds since the Unix epoch.
    #[must_use]
    pub fn time(&self) -> u64 {
        self.timestamp.saturating_sub(self.lane().lead())
    }
}

impl hooks::Admitting for Ledger {
    /// The ledger recognizes a repeated event by its id.
    fn recognises_repetitions(&self) -> bool {
        true
    }

    fn confine(&self, sender: Sender, operation: u8, payload: &[u8]) -> Option<(u8, Vec<u8>)> {
        crate::seen::confine(sender, self.lane(), operation, payload).map(|body| (operation, body))
    }

    fn is_early(&self, sender: Sender, operation: u8, payload: &[u8]) -> bool {
        let (lane, last) = (self.lane(), self.timestamp);
        crate::seen::is_early(sender, lane, operation, payload)
            || self.books.features.backup
                && crate::seen::would_lose_order(sender, lane, last, operation, payload)
    }

    fn needs_caller(&self, operation: u8) -> bool {
        self.must_name(operation)
    }

    fn expected_sites(&self, operation: u8, payload: &[u8]) -> u8 {
        self.sites_of_request(operation, payload)
    }
}

impl hooks::Waiting for Ledger {
    fn has_room(&self, operation: u8, events: &[u8]) -> bool {
        // Below the format level that lets tables grow, a request is executed even if a table is
        // full. A replay of such an entry must do the same.
        match operation {
            _ if !self.books.features.growing_tables => true,
            operation::CREATE_ACCOUNTS => self.books.has_room_for_accounts(events),
            operation::CREATE_TRANSFERS => self.books.has_room_for_transfers(events),
            _ => true,
        }
    }

    fn is_held(&self, operation: u8, events: &[u8]) -> bool {
        let books = &self.books;
        match operation {
            operation::CREATE_ACCOUNTS => {
                let accounts = <[Account]>::ref_from_bytes(events).unwrap_or_default();
                accounts.iter().any(|event| books.holds_account(event))
            }
            operation::CREATE_TRANSFERS if books.features.safe_retries => {
                let transfers = <[Transfer]>::ref_from_bytes(events).unwrap_or_default();
                books.transactions.hold(transfers) || !books.held_indexes(transfers).is_empty()
            }
            operation::SET_CREDIT_LIMITS => {
                let limits = <[CreditLimit]>::ref_from_bytes(events).unwrap_or_default();
                limits.iter().any(|event| books.holds_limit(event))
            }
            _ => false,
        }
    }

    fn is_unfinished(&self) -> bool {
        !self.books.transactions.is_empty()
    }

    fn awaited_by(&self, operation: u8, payload: &[u8]) -> Vec<u128> {
        match is_planted(Mutant::ReadsPassIntents) {
            true => Vec::new(),
            false => self.intents_before(operation, payload),
        }
    }

    fn is_open(&self, number: u128) -> bool {
        let intent = self.books.transactions.intents.get(number);
        intent.is_some_and(|intent| intent.may_post())
    }
}

impl hooks::Schedule for Ledger {
    fn has_barriers(&self) -> bool {
        true
    }

    fn due(&self) -> Option<(u64, u8)> {
        Self::due(self)
    }

    fn due_body(&self, operation: u8) -> Vec<u8> {
        match operation {
            operation::RAISE_LIMITS => self.grown().as_bytes().to_vec(),
            SET_ORIGIN => self.cluster.unwrap_or_default().to_le_bytes().to_vec(),
            _ => Vec::new(),
        }
    }

    fn time(&self) -> u64 {
        Self::time(self)
    }

    fn lacks_timestamps(&self, time: u64) -> bool {
        self.lane().is_used_up(self.timestamp, time)
    }

    fn backup_mark(&self) -> Option<BackupMark> {
        self.newest_barrier()
    }
}

impl hooks::Placement for Ledger {
    fn transfer_rows(&self) -> Option<&dyn TransferRows> {
        Some(self)
    }

    #[inline]
    fn ownership(&self) -> Option<&dyn Ownership> {
        self.books.ownership.writable().map(|_| self as _)
    }

    fn residency(&self) -> Option<&dyn Residency> {
        self.books.rules.exists().then_some(self)
    }
}

impl hooks::Secrets for Ledger {
    fn encrypt(&self, operation: u8, payload: &[u8]) -> Option<Vec<u8>> {
        let (_, operation, body) = caller::split(operation, payload);
        // The caller's name follows the body, so positions in the body are positions in the payload.
        let mut copy = self.encrypted(payload, encryption::Part::all_of(operation, body));
        if operation == operation::PUT_ATTACHMENTS {
            self.stamp_scales(payload, body, &mut copy);
        }
        copy
    }

    fn redactor(&self, after: u64) -> Option<Arc<dyn Redactor>> {
        Some(Arc::new(self.redaction(after)))
    }

    fn discards(&self) -> Option<u64> {
        let details = &self.books.account_details;
        let discards = details.discards + self.moved_discards();
        (details.changed_at > 0 || discards > 0).then_some(discards)
    }
}

impl hooks::Health for Ledger {
    fn fullest_table(&self) -> Option<TableFill> {
        let mut fullest = None;
        self.tables(&mut |table| {
            fullest = fullest
                .into_iter()
                .chain([table])
                .max_by_key(TableFill::percent)
        });
        fullest
    }

    fn tables(&self, each: &mut dyn FnMut(TableFill)) {
        let (used, most) = (self.books.capacity().used, self.grown());
        // Only the parent group counts the rows from before a split, so that a sum over all groups counts each row
        // once.
        let inherited = self.books.ownership.inherited;
        let [used_own, most_own] = [used, most].map(|rows| {
            rows.transfers
                .get()
                .saturating_sub(inherited.transfers + inherited.spent)
        });
        let tables = [
            ("accounts", used.accounts, most.accounts),
            ("transfers", used_own.into(), most_own.into()),
            ("pending transfers", used.pendings, most.pendings),
        ];
        let tables = tables.map(|(name, used, most)| TableFill {
            name,
            rows: used.get(),
            rows_max: most.get(),
        });
        tables.into_iter().for_each(each);
    }

    fn level(&self) -> u8 {
        Self::level(self)
    }

    fn is_damaged(&self) -> bool {
        self.books.accounts.is_damaged()
    }
}

impl hooks::Upkeep for Ledger {
    fn renew_secret(&mut self) {
        self.secret = self.secret.as_ref().map(next_secret);
    }

    fn apply_named(&mut self, caller: Caller, command: Command<'_>, reply: &mut Vec<u8>) {
        self.apply_by(Some(caller), command, reply);
    }

    fn take_sites(&mut self) -> u8 {
        std::mem::take(&mut self.books.rules.sites)
    }

    fn assign_group(&mut self, group: u64, groups: u64) {
        Self::assign_group(self, group, groups);
    }

    fn raise(&mut self, level: u8) {
        Self::raise(self, level);
    }

    fn scrub(&mut self, budget: &mut usize) -> bool {
        self.books.accounts.scrub(budget)
    }

    fn note_batches(&mut self, all: Option<Command<'_>>) {
        self.postpones_expiries = all.is_some_and(|all| {
            let events = <[Transfer]>::ref_from_bytes(all.payload).unwrap_or_default();
            // The timestamps of one request span far less than `AHEAD_MAX`.
            let end = self.times(all.time).first.saturating_add(AHEAD_MAX);
            all.operation == operation::CREATE_TRANSFERS
                && self.books.features.steady_requests
                && self.books.expiries_could_hold(events, end)
        });
    }

    fn note_held(&mut self, command: Command<'_>) {
        let (books, events) = (&self.books, command.payload);
        let first = match command.operation {
            operation::CREATE_TRANSFERS => {
                books.first_in_line(<[Transfer]>::ref_from_bytes(events).unwrap_or_default())
            }
            operation::CREATE_ACCOUNTS => {
                books.first_account_in_line(<[Account]>::ref_from_bytes(events).unwrap_or_default())
            }
            operation::SET_CREDIT_LIMITS => {
                let limits = <[CreditLimit]>::ref_from_bytes(events).unwrap_or_default();
                let held = limits.iter().find(|event| books.holds_limit(event));
                held.map(|event| (event.id.get(), event.account_id.get()))
            }
            _ => None,
        };
        if let Some((id, account)) = first {
            self.books
                .hold_write(id, account, self.times(command.time).first);
        }
    }
}

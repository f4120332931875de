//! One stream with the new accounts and the changes of all groups.
//!
//! - Each group's changes come in the order in which it applied them, and an account comes before
//!   every change that names it.
//! - The stream returns the oldest of the events that it has read from all groups. It does not wait for an idle group,
//!   so an event can be older than the preceding event of another group.
//! - The stream remembers its last position *between chains*, where no chain of linked events is partly returned. A
//!   reader can end a page there. To reach such a position soon, the stream prefers the groups that have the rest of a
//!   partly returned chain.
//! - An event stays in the stream of the group that has made it, even if its ledger is split off.
//! - Every read of a group starts at the last event that was returned, and fails if the group no longer has that event.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ledger::account::{Account, AccountFlags};
use ledger::change::{AttachmentChange, Change, ChangeEvent, ChangeKind};
use ledger::detail_lookup::DetailKey;
use ledger::details::StoredDetails;
use ledger::directory::Directory;
use ledger::filter::QueryFilter;
use ledger::instruction::operation::{LOOKUP_ACCOUNTS, QUERY_ACCOUNTS};
use ledger::limits::CHANGES_MAX;
use ledger::pieces::Subject;
use ledger::transfer::TransferFlags;
use machine::ids::GroupId;
use net::request::Status;
use zerocopy::{FromZeros, IntoBytes};

use crate::service::changes::cursor::Cursor;
use crate::service::changes::parts::Parts;
use crate::service::changes::position::{AccountCursor, InGroup, Position};
use crate::service::changes::{ChangesError, Source, read_changes};
use node::client::ClientError;

/// The minimum number of changes that one read requests from a group.
const PAGE_MIN: usize = 16;
/// The most events that are skipped in search of a position between chains.
const OVERLAPPING_MAX: usize = 100_000;
/// The rest of a partly returned chain may overtake other groups' events that are at most this many nanoseconds older.
/// The bound keeps those groups from starving.
const OVERTAKING_NS_MAX: u64 = 1_000_000_000;
/// An upper bound on the nanoseconds between the timestamps of two linked accounts in the same group.
const LINKED_NS_MAX: u64 = 1_000_000;

/// The creation of an account, or a change.
#[derive(Clone, Copy, Debug)]
pub struct Event(Happened, bool);

#[derive(Clone, Copy, Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all events are changes")]
enum Happened {
    Account(Account),
    Change(Change, Cursor),
}

impl Event {
    /// Returns the new account, without the balances and the flag `closed`, which change later.
    #[must_use]
    pub const fn account(&self) -> Option<&Account> {
        match &self.0 {
            Happened::Account(account) => Some(account),
            Happened::Change(..) => None,
        }
    }

    /// Returns the transfer, the expiry, the change of a credit limit or of an attachment, or the id that a failed
    /// transfer has spent (made unusable).
    #[must_use]
    pub const fn change(&self) -> Option<&ChangeEvent> {
        match &self.0 {
            Happened::Account(_) => None,
            Happened::Change(change, _) => Some(&change.event),
        }
    }

    /// Returns the [change](Self::change) together with its number in its group.
    #[must_use]
    pub const fn numbered_change(&self) -> Option<&Change> {
        match &self.0 {
            Happened::Account(_) => None,
            Happened::Change(change, _) => Some(change),
        }
    }

    /// Returns whether the event is an account or a transfer with the flag `linked`, so that its chain continues.
    #[must_use]
    pub fn is_linked(&self) -> bool {
        match &self.0 {
            Happened::Account(account) => account.flags().has(AccountFlags::LINKED),
            // An expiry shows the flags of its pending transfer.
            Happened::Change(Change { event, .. }, _) => {
                event.kind() != Some(ChangeKind::Expired)
                    && TransferFlags(event.transfer_flags.get()).has(TransferFlags::LINKED)
            }
        }
    }

    /// Returns whether the stream was [between chains](Stream::is_between_chains) after this event.
    #[must_use]
    pub const fn ends_chains(&self) -> bool {
        self.1
    }

    /// Returns the event's timestamp, or 0 for the spent id of a failed transfer.
    #[must_use]
    pub const fn timestamp(&self) -> u64 {
        match &self.0 {
            Happened::Account(account) => account.timestamp.get(),
            Happened::Change(change, _) => change.event.timestamp.get(),
        }
    }

    fn of_account(account: &Account) -> Self {
        let mut created = *account;
        created.flags = account.flags().without(AccountFlags::CLOSED).0.into();
        (created.debits_pending, created.debits_posted) = Default::default();
        (created.credits_pending, created.credits_posted) = Default::default();
        Self(Happened::Account(created), false)
    }
}

/// The events of one group that have been read and not yet returned.
#[derive(Debug, Default)]
struct Page {
    events: VecDeque<Event>,
    /// True if the group may have had more events than the page holds.
    is_full: bool,
    /// If the events are followed by a long run of rows that the reader may not see, the position after that run.
    bookmark: Option<Cursor>,
    /// The details of changes by their numbers, and of accounts by their ids.
    change_details: BTreeMap<u64, StoredDetails>,
    account_details: BTreeMap<u128, StoredDetails>,
}

impl Page {
    /// Adds the accounts, and the changes up to a given time, to the page in the order of their timestamps.
    fn merge(&mut self, changes: Vec<(Change, Cursor)>, accounts: &[Account], until: u64) {
        let mut accounts = accounts.iter().map(Event::of_account).peekable();
        for (change, cursor) in changes {
            let event = Event(Happened::Change(change, cursor), false);
            if event.timestamp() > until {
                self.bookmark = None;
                break;
            }
            let is_earlier = |account: &Event| account.timestamp() <= event.timestamp();
            (self.events).extend(std::iter::from_fn(|| accounts.next_if(is_earlier)));
            self.events.push_back(event);
        }
        self.events.extend(accounts);
    }

    /// Returns the timestamp of the group's next event, 0 if that is unknown, or `None` if it had no further one.
    fn next_timestamp(&self) -> Option<u64> {
        let next = self.events.front().map(Event::timestamp);
        next.or(self.is_full.then_some(0))
    }

    /// Returns whether the group's next event may belong to the same chain as `event`, which was just taken from the
    /// page.
    ///
    /// The rows of a chain are consecutive, except for rows with their details. In a cross-group chain, a hidden row
    /// follows each group's part.
    fn may_continue(&self, event: &Event) -> bool {
        if !event.is_linked() {
            return false;
        }
        let Some(change) = event.numbered_change() else {
            return self.events.front().map_or(self.is_full, |next| {
                next.account().is_some() && next.timestamp() <= event.timestamp() + LINKED_NS_MAX
            });
        };
        let next = self.events.iter().find_map(Event::numbered_change);
        next.map_or(self.is_full, |next| {
            change.has_details() || next.number.get() == change.number.get() + 1
        })
    }

    /// Reads the attachments for the page's new accounts, replaced attachments and expired holds. An account's
    /// attachment is its current one.
    ///
    /// These are not stored with the events, so they come from the groups that now hold the events' ledgers.
    fn read_attachments(
        &mut self,
        source: &mut impl Source,
        directory: &Directory,
    ) -> Result<(), ClientError> {
        let mut by_group: BTreeMap<u64, Vec<(&Event, DetailKey)>> = BTreeMap::new();
        for event in &self.events {
            let (subject, id, ledger) = match &event.0 {
                Happened::Account(account) => (Subject::Account, account.id, account.ledger),
                Happened::Change(Change { event, .. }, _)
                    if event.kind() == Some(ChangeKind::Expired) =>
                {
                    (Subject::Transfer, event.transfer_id, event.ledger)
                }
                Happened::Change(Change { event, .. }, _)
                    if event.attachment_change() == Some(AttachmentChange::Replaced) =>
                {
                    (Subject::Account, event.debit_account.id, event.ledger)
                }
                Happened::Change(..) => continue,
            };
            by_group
                .entry(directory.group_of(ledger.get()))
                .or_default()
                .push((event, DetailKey::new(subject, id.get(), 0)));
        }
        for (group, wanted) in by_group {
            let (events, keys): (Vec<&Event>, Vec<_>) = wanted.into_iter().unzip();
            for (event, found) in events
                .into_iter()
                .zip(source.details(GroupId(group), keys)?)
            {
                let Some(found) = found else { continue };
                match &event.0 {
                    Happened::Account(account) => {
                        self.account_details.insert(account.id.get(), found)
                    }
                    Happened::Change(change, _) => {
                        self.change_details.insert(change.number.get(), found)
                    }
                };
            }
        }
        Ok(())
    }
}

/// The events that were returned since the stream was last between chains.
#[derive(Debug, Default)]
struct OpenChains {
    /// The groups whose last change may be followed by a further one of its chain.
    groups: BTreeSet<u64>,
    /// The groups whose last event is an account that may be followed by a further one of its chain.
    of_accounts: BTreeSet<u64>,
    /// For each group that has had an event since the stream was last between chains, the group's position at that
    /// time.
    before: BTreeMap<u64, Option<InGroup>>,
}

impl OpenChains {
    fn has(&self, group: u64) -> bool {
        self.groups.contains(&group) || self.of_accounts.contains(&group)
    }
}

/// A reader of the events of all groups of a cluster.
#[derive(Debug)]
pub struct Stream {
    position: Position,
    pages: Vec<Page>,
    ahead: usize,
    /// The version of the directory (the assignment of ledgers to groups) under which all pages were
    /// read.
    directory: Directory,
    /// The groups whose pages have events, ordered by the timestamp of each page's first event.
    ready: BTreeSet<(u64, usize)>,
    /// The groups that are read before the next event is chosen.
    due: Vec<usize>,
    /// The groups that had no more events when they were last read.
    idle: Vec<usize>,
    /// The number of full pages that the stream has consumed since it last read the idle groups.
    full_pages: usize,
    reads_details: bool,
    /// True if the stream is limited to the changes of group 0 and of the groups that descend from it by splits.
    is_of_first_family: bool,
    account: Option<u128>,
    open_chains: OpenChains,
    /// True if the stream looks for the rest of a chain in the other groups.
    joins_parts: bool,
    parts: Parts,
}

impl Stream {
    /// Creates a stream that continues after a position. It reads about `ahead` changes ahead, over
    /// all groups together.
    ///
    /// # Errors
    /// Returns `UnknownPosition` if the position names a group that the cluster does not have.
    pub fn new(groups: u64, after: Position, ahead: usize) -> Result<Self, ChangesError> {
        if let Some((group, _)) = after.0.range(groups..).find(|(_, seen)| !seen.is_split_off) {
            return Err(ChangesError::UnknownPosition(GroupId(*group)));
        }
        Ok(Self::under(Directory::new(groups), after, ahead))
    }

    fn under(directory: Directory, after: Position, ahead: usize) -> Self {
        let groups = directory.groups() as usize;
        Self {
            position: after,
            pages: Vec::from_iter((0..groups).map(|_| Page::default())),
            ahead,
            directory,
            ready: BTreeSet::new(),
            due: (0..groups).collect(),
            idle: Vec::new(),
            full_pages: 0,
            reads_details: false,
            is_of_first_family: false,
            account: None,
            open_chains: OpenChains::default(),
            joins_parts: true,
            parts: Parts::default(),
        }
    }

    /// Makes the stream also read the [details](Self::details) of its events.
    #[must_use]
    pub const fn with_details(mut self) -> Self {
        self.reads_details = true;
        self
    }

    /// Limits the stream to the changes of group 0 and of the groups that descend from it by splits. It then has no
    /// accounts.
    #[must_use]
    pub const fn of_first_family(mut self) -> Self {
        self.is_of_first_family = true;
        self.of_separate_groups()
    }

    /// Lets the stream skip the events that do not name this account. It still returns a few of them, so the caller
    /// must filter.
    #[must_use]
    pub const fn of_account(mut self, id: u128) -> Self {
        self.account = Some(id);
        self.of_separate_groups()
    }

    /// Lets each group's part of a chain count as a chain of its own. That saves reads if the caller keeps the events of
    /// only one ledger.
    #[must_use]
    pub const fn of_separate_groups(mut self) -> Self {
        self.joins_parts = false;
        self
    }

    /// Returns the attachment and the value date of the event that [`Self::read`] has just returned.
    ///
    /// An event that creates an account or replaces its attachment shows the account's current attachment, because
    /// earlier attachments are not kept.
    #[must_use]
    pub fn details(&self, group: GroupId, event: &Event) -> Option<&StoredDetails> {
        let page = self.pages.get(group.0 as usize)?;
        match &event.0 {
            Happened::Account(account) => page.account_details.get(&account.id.get()),
            Happened::Change(change, _) => page.change_details.get(&change.number.get()),
        }
    }

    /// Returns the position after the last event that was returned.
    #[must_use]
    pub const fn position(&self) -> &Position {
        &self.position
    }

    /// Returns whether the events returned so far include no partial chain, in any group.
    ///
    /// Two groups can post two chains in opposite orders, so several chains may lie between two positions at which this
    /// is true.
    #[must_use]
    pub fn is_between_chains(&self) -> bool {
        self.open_chains.before.is_empty()
    }

    /// Returns the position at which the stream was last [between chains](Self::is_between_chains).
    #[must_use]
    pub fn position_between_chains(&self) -> Position {
        let mut position = self.position.clone();
        for (&group, before) in &self.open_chains.before {
            match before {
                Some(seen) => position.0.insert(group, *seen),
                None => position.0.remove(&group),
            };
        }
        position
    }

    /// Updates the set of open chains for an event that was taken from its page. Call this before the position moves
    /// past the event.
    fn follow_chains(&mut self, group: u64, event: &Event) {
        let (open, pages) = (&mut self.open_chains, &self.pages);
        let is_in_part = self.parts.pass(group as usize, event.timestamp());
        open.of_accounts.remove(&group);
        let groups = match event.0 {
            Happened::Account(_) => &mut open.of_accounts,
            Happened::Change(..) => &mut open.groups,
        };
        match !is_in_part && pages[group as usize].may_continue(event) {
            true => groups.insert(group),
            false => groups.remove(&group),
        };
        let is_whole = open.groups.is_empty() && open.of_accounts.is_empty();
        let next = |other: usize| pages.get(other).and_then(Page::next_timestamp);
        if self.parts.settle(next) && is_whole && (is_in_part || !event.is_linked()) {
            open.before.clear();
        } else {
            let seen = self.position.0.get(&group).copied();
            open.before.entry(group).or_insert(seen);
        }
    }

    /// Returns the next event with its group, or `None` if all groups were exhausted when they were last read. After
    /// `None`, the next call reads all groups again.
    ///
    /// # Errors
    /// Returns `UnknownPosition` if a group has been restored to a time before the position. After
    /// the error `Client`, the call can be repeated.
    pub fn read(
        &mut self,
        source: &mut impl Source,
    ) -> Result<Option<(GroupId, Event)>, ChangesError> {
        let group = loop {
            self.fill_pages(source)?;
            let Some(key @ (_, group)) = self.next_group() else {
                self.due.append(&mut self.idle);
                return Ok(None);
            };
            let time = self.pages[group].events[0].timestamp();
            let unread = self.parts.unread_with(group, time);
            let outdated = self.idle.extract_if(.., |other| unread.contains(other));
            self.due.extend(outdated);
            if self.due.is_empty() {
                self.ready.remove(&key);
                break group;
            }
        };
        let event = self.pages[group].events.pop_front();
        let event = event.expect("a group is ready while its page has events");
        self.follow_chains(group as u64, &event);
        let seen = self.position.0.entry(group as u64).or_default();
        seen.is_split_off = group as u64 >= self.directory.founding_groups();
        match &event.0 {
            Happened::Account(account) => seen.account = Some(AccountCursor::of(account)),
            Happened::Change(_, cursor) => seen.change = Some(*cursor),
        }
        self.schedule(group);
        let event = Event(event.0, self.is_between_chains());
        Ok(Some((GroupId(group as u64), event)))
    }

    /// Skips the events up to `end`, and then up to the next position between chains.
    pub(super) fn skip_beyond(
        mut self,
        source: &mut impl Source,
        end: &Position,
    ) -> Result<Position, ChangesError> {
        let next = |seen: &InGroup| seen.change.map_or(0, Cursor::next);
        let newest = |seen: &InGroup| seen.account.map_or(0, |account| account.timestamp);
        let mut behind = Vec::from_iter(&end.0);
        let mut overlapping = 0;
        while overlapping < OVERLAPPING_MAX && self.read(source)?.is_some() {
            // An exhausted group is done even if it has not reached `end`, because the rows up to `end` may be hidden
            // from the reader.
            behind.retain(|&(group, end)| {
                let seen = self.position.0.get(group).copied().unwrap_or_default();
                !self.idle.contains(&(*group as usize))
                    && (next(&seen) < next(end) || newest(&seen) < newest(end))
            });
            if behind.is_empty() && self.is_between_chains() {
                break;
            }
            overlapping += usize::from(behind.is_empty());
        }
        Ok(self.position)
    }

    fn fill_pages(&mut self, source: &mut impl Source) -> Result<(), ChangesError> {
        if self.due.is_empty() && !self.parts.has_listed() {
            return Ok(());
        }
        self.follow_directory(source)?;
        while let Err(error) = self.read_due(source) {
            let is_outdated = matches!(
                error,
                ChangesError::Client(ClientError::Refused(Status::UnknownGroup))
            );
            if !is_outdated || !self.follow_directory(source)? {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Returns the entry of `ready` whose event comes next.
    fn next_group(&self) -> Option<(u64, usize)> {
        let oldest = *self.ready.first()?;
        if self.is_between_chains() {
            return Some(oldest);
        }
        let is_near = |(time, _): &(u64, usize)| time - oldest.0 <= OVERTAKING_NS_MAX;
        // A group that was split off must not overtake the earlier events of its parent.
        let goes_first = |&(_, group): &(u64, usize)| {
            (self.parts.owes(group) || self.open_chains.has(group as u64))
                && self.directory.born_at(group as u64) <= oldest.0
        };
        let mut near = self.ready.iter().copied().take_while(is_near);
        near.find(goes_first).or(Some(oldest))
    }

    /// Rereads the directory, and returns whether it has changed. After a change, all pages are dropped, so that no
    /// event of a new group precedes the earlier events of its parent.
    fn follow_directory(&mut self, source: &mut impl Source) -> Result<bool, ClientError> {
        // A restore can revert the directory, even to the version before the first split.
        let first = || Directory::new(self.directory.founding_groups());
        let directory = source.reassignments(GroupId(0))?.unwrap_or_else(first);
        if directory == self.directory {
            return Ok(false);
        }
        *self = Self {
            reads_details: self.reads_details,
            is_of_first_family: self.is_of_first_family,
            account: self.account,
            open_chains: std::mem::take(&mut self.open_chains),
            joins_parts: self.joins_parts,
            parts: std::mem::take(&mut self.parts),
            ..Self::under(directory, std::mem::take(&mut self.position), self.ahead)
        };
        Ok(true)
    }

    fn read_due(&mut self, source: &mut impl Source) -> Result<(), ChangesError> {
        let rows = (self.ahead / self.pages.len()).clamp(PAGE_MIN, CHANGES_MAX - 1);
        while let Some(&group) = self.due.last() {
            let (id, seen) = (GroupId(group as u64), self.position.0.get(&(group as u64)));
            if self.is_of_first_family && self.directory.ancestor_at(id.0, 0) != 0 {
                self.due.pop();
                continue;
            }
            let flags = if self.directory.version_of(id.0) > 0 {
                QueryFilter::CREATED_HERE
            } else {
                0
            };
            let account = self.account.map(|account| OneAccount {
                id: account,
                groups: self.directory.descendants(id.0),
            });
            self.parts.begin_page(group);
            self.pages[group] = read_page(
                source,
                id,
                seen.copied().unwrap_or_default(),
                rows,
                (!self.is_of_first_family).then_some(flags),
                self.reads_details,
                account.as_ref(),
            )?;
            if self.reads_details {
                self.pages[group].read_attachments(source, &self.directory)?;
            }
            if self.joins_parts && self.pages.len() > 1 {
                let events = || self.pages[group].events.iter();
                let changes = events().filter_map(Event::numbered_change);
                // Until the first split, a cluster with a single group creates its accounts without transactions.
                let alone_until = self.directory.born_at(1);
                let later = events().filter(|event| event.timestamp() > alone_until);
                let accounts = later.filter_map(Event::account);
                self.parts.list(source, id, changes)?;
                self.parts.list_creators(source, id, accounts)?;
            }
            self.due.pop();
            self.schedule(group);
        }
        self.parts.locate(source, &self.directory)?;
        let unknown = self.position.0.range(self.directory.groups()..).next();
        unknown.map_or(Ok(()), |(group, _)| {
            Err(ChangesError::UnknownPosition(GroupId(*group)))
        })
    }

    /// Puts a group into `ready`, `due` or `idle`, depending on what is left of its page.
    fn schedule(&mut self, group: usize) {
        let page = &mut self.pages[group];
        if let Some(bookmark) = page.bookmark.take_if(|_| page.events.is_empty()) {
            let seen = self.position.0.entry(group as u64).or_default();
            seen.is_split_off = group as u64 >= self.directory.founding_groups();
            seen.change = Some(bookmark);
        }
        match page.events.front() {
            // The spent id of a failed transfer has no timestamp. Sort it at the time when its group
            // was split off, so that it follows the events from before the split.
            Some(first) if first.timestamp() == 0 => {
                (self.ready).insert((self.directory.born_at(group as u64), group));
            }
            Some(first) => _ = self.ready.insert((first.timestamp(), group)),
            None if self.parts.owes_unread(group) => self.due.push(group),
            None if page.is_full => {
                self.due.push(group);
                self.full_pages += 1;
            }
            None => {
                self.idle.push(group);
                self.open_chains.groups.remove(&(group as u64));
                self.open_chains.of_accounts.remove(&(group as u64));
            }
        }
        // Read the idle groups again regularly, so that a group with a backlog cannot starve them.
        if self.full_pages >= self.pages.len() {
            self.due.append(&mut self.idle);
            self.full_pages = 0;
        }
    }
}

/// The account to which a stream is limited.
struct OneAccount {
    id: u128,
    /// The groups that may have the account now, if it was created in the group that is being read.
    groups: Vec<u64>,
}

/// Reads at most `rows` changes of a group and as many accounts, and merges them by time. If `account_flags` is `None`,
/// it reads no accounts.
fn read_page(
    source: &mut impl Source,
    group: GroupId,
    seen: InGroup,
    rows: usize,
    account_flags: Option<u32>,
    reads_details: bool,
    account: Option<&OneAccount>,
) -> Result<Page, ChangesError> {
    let (unknown, id) = (
        ChangesError::UnknownPosition(group),
        account.map(|one| one.id),
    );
    let (changes, bookmark) = match read_changes(source, group, seen.change, rows, id) {
        Err(ChangesError::UnknownCursor(_)) => return Err(unknown),
        changes => changes?,
    };
    // The accounts are read after the changes, so they include every account that those changes name.
    let (mut filter, first) = (
        QueryFilter::new_zeroed(),
        seen.account.map(|account_cursor| account_cursor.timestamp),
    );
    filter.flags = account_flags.unwrap_or(0).into();
    filter.timestamp_min = first.unwrap_or(0).into();
    filter.limit = (rows as u32 + u32::from(first.is_some())).into();
    if changes.len() == rows {
        let times = changes
            .iter()
            .map(|(change, _)| change.event.timestamp.get());
        filter.timestamp_max = times.chain(first).fold(1, u64::max).into();
    }
    let accounts: Vec<Account> = match (account_flags, account) {
        (Some(_), Some(account)) => read_one_account(source, group, filter, account)?,
        (Some(_), None) => source.records(group, QUERY_ACCOUNTS, filter.as_bytes())?,
        (None, _) => Vec::new(),
    };
    let mut accounts = &accounts[..];
    if seen.account.is_some() && accounts.split_off_first().map(AccountCursor::of) != seen.account {
        return Err(unknown);
    }
    let is_full = changes.len() == rows || accounts.len() == rows;
    let after = bookmark.or(changes.last().map(|(_, cursor)| *cursor));
    let times = changes.iter().map(|(change, _)| change.event.timestamp);
    let newest = times.map(|time| time.get()).fold(0, u64::max);
    let older = accounts.partition_point(|one| one.timestamp <= newest);
    // An account that is newer than the last change may also follow a change that was made between the two reads.
    let has_gap = older < accounts.len()
        && changes.len() < rows
        && id.is_none()
        && has_change_before(source, group, after.or(seen.change), accounts)?;
    let known = if has_gap { older } else { accounts.len() };
    let mut page = Page {
        events: VecDeque::with_capacity(changes.len() + accounts.len()),
        is_full: is_full || has_gap,
        bookmark,
        change_details: source
            .details_of_changes(group, if reads_details { &changes } else { &[] })?,
        account_details: BTreeMap::new(),
    };
    // If the page of accounts is full, stop at its last timestamp, because a later change may name an
    // account that has not been read.
    let last = accounts.get(rows - 1);
    let known_until = last.map_or(u64::MAX, |last| last.timestamp.get());
    page.merge(changes, &accounts[..known], known_until);
    Ok(page)
}

/// Returns whether the group may have a change that is after the cursor, but older than the last of these accounts.
fn has_change_before(
    source: &mut impl Source,
    group: GroupId,
    after: Option<Cursor>,
    accounts: &[Account],
) -> Result<bool, ChangesError> {
    let (next, _) = match read_changes(source, group, after, 1, None) {
        Err(ChangesError::UnknownCursor(_)) => return Err(ChangesError::UnknownPosition(group)),
        changes => changes?,
    };
    let pair = next.first().zip(accounts.last());
    Ok(pair.is_some_and(|((change, _), last)| change.event.timestamp < last.timestamp))
}

/// Reads the accounts for a stream that is limited to one account.
///
/// Returns the account at the filter's lower bound, if there is one. The stream's account follows if this group created
/// it later, within the filter's bounds.
fn read_one_account(
    source: &mut impl Source,
    group: GroupId,
    mut filter: QueryFilter,
    account: &OneAccount,
) -> Result<Vec<Account>, ClientError> {
    filter.limit.set(1);
    let (first, last) = (filter.timestamp_min.get(), filter.timestamp_max.get());
    let mut accounts: Vec<Account> = match first {
        0 => Vec::new(),
        _ => source.records(group, QUERY_ACCOUNTS, filter.as_bytes())?,
    };
    let is_within = |time: u64| time > first && (last == 0 || time <= last);
    for other in &account.groups {
        let id = account.id.to_le_bytes();
        let found: Vec<Account> = source.records(GroupId(*other), LOOKUP_ACCOUNTS, &id)?;
        for one in found
            .into_iter()
            .filter(|one| is_within(one.timestamp.get()))
        {
            // After a split, a lookup cannot tell whether this group created the account or inherited it, so use a
            // query.
            (filter.timestamp_min, filter.timestamp_max) = (one.timestamp, one.timestamp);
            let created: Vec<Account> = match filter.flags.get() {
                0 => vec![one],
                _ => source.records(group, QUERY_ACCOUNTS, filter.as_bytes())?,
            };
            accounts.extend(created.into_iter().filter(|same| same.id == one.id));
        }
    }
    accounts.sort_by_key(|one| one.timestamp.get());
    Ok(accounts)
}

#[cfg(test)]
mod tests;

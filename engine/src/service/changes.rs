//! Reads a group's change stream (change data capture): every transfer, expiry and change of a
//! credit limit, in the order in which the group applied them. A [`Stream`] joins the changes and the
//! new accounts of all groups.

mod cursor;
mod now;
mod parts;
mod position;
mod stream;

use std::collections::BTreeMap;

use bytes::Bytes;
use ledger::change::{Change, ChangesFilter};
use ledger::detail_lookup::{DetailKey, DetailLookup};
use ledger::details::StoredDetails;
use ledger::directory::{Directory, Listing};
use ledger::instruction::operation::{GET_CHANGES, GET_DIRECTORY, LOOKUP_DETAILS};
use ledger::limits::CHANGES_MAX;
use ledger::pieces::Subject;
use machine::ids::GroupId;
use net::request::Status;
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout};

pub use crate::service::changes::cursor::Cursor;
pub use crate::service::changes::position::Position;
pub use crate::service::changes::stream::{Event, Stream};
use crate::service::client::{Client, ClientError};

/// The reason why changes could not be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ChangesError {
    /// The request failed, and can be repeated.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The ledger does not contain the change that the cursor names.
    #[error(
        "the ledger does not contain the change at cursor {0}: it was restored from a copy, the \
         cursor is that of another group or cluster, or the client may no longer read that change's \
         ledger; read it again from an earlier cursor"
    )]
    UnknownCursor(Cursor),
    /// A [`Position`] records the last event that was read from this group, but the group does not contain that event.
    #[error(
        "group {0} does not contain what this cursor has seen of it: the ledger was restored from a \
         backup, the cursor is that of another cluster, or the client may no longer read that change's \
         ledger; read it again from an earlier cursor"
    )]
    UnknownPosition(GroupId),
}

impl Client {
    /// Returns a group's next changes, each with the cursor from which a later call continues.
    /// Without a cursor it starts at the first change. An empty list means that there is no newer
    /// change yet.
    ///
    /// # Errors
    /// Returns `UnknownCursor` if the ledger has been restored to a time before the cursor, so that
    /// a reader never skips a transfer without noticing.
    pub fn changes(
        &mut self,
        group: GroupId,
        after: Option<Cursor>,
    ) -> Result<Vec<(Change, Cursor)>, ChangesError> {
        // Drop the cached directory, so that the group does not refuse this read after a split. Its stream continues
        // anyway.
        self.forget_directory();
        self.changes_after(group, after, CHANGES_MAX)
    }

    /// Returns the present number of groups, which includes those that splits have added to the layout's.
    ///
    /// # Errors
    /// Fails if group 0 does not answer.
    pub fn group_count(&mut self) -> Result<u64, ClientError> {
        let count = self.listing()?.published.groups();
        self.forget_directory();
        Ok(count)
    }
}

impl Source for Client {
    fn query(&mut self, group: GroupId, operation: u8, body: &[u8]) -> Result<Bytes, ClientError> {
        self.request(group, operation, body.to_vec())
    }

    fn reassignments(&mut self, _: GroupId) -> Result<Option<Directory>, ClientError> {
        Ok(Some(self.directory()?).filter(|directory| directory.version() > 0))
    }
}

/// A source of the groups' ledgers: a cluster, or a copy from its backup.
pub trait Source {
    /// Executes a read in one group, and returns its reply.
    ///
    /// # Errors
    /// Fails if the group cannot be read.
    fn query(&mut self, group: GroupId, operation: u8, body: &[u8]) -> Result<Bytes, ClientError>;

    /// Returns a directory that lists every move of ledgers to or from this group, or `None` if there are none. The
    /// directory of group 0 has the reassignments of all groups.
    fn reassignments(&mut self, group: GroupId) -> Result<Option<Directory>, ClientError> {
        match self.query(group, GET_DIRECTORY, &[]) {
            Err(ClientError::Refused(_)) => Ok(None),
            reply => Ok(Listing::decode(&reply?)
                .map(|it| it.published)
                .filter(|it| it.version() > 0)),
        }
    }

    /// Executes a read whose reply is a list of records.
    ///
    /// # Errors
    /// Fails like [`Self::query`], and if the reply is no such list.
    fn records<R: FromBytes + Immutable + KnownLayout + Clone>(
        &mut self,
        group: GroupId,
        operation: u8,
        body: &[u8],
    ) -> Result<Vec<R>, ClientError> {
        let reply = self.query(group, operation, body)?;
        let records = <[R]>::ref_from_bytes(&reply).map(<[R]>::to_vec);
        records.map_err(|_| ClientError::Refused(Status::Malformed))
    }

    /// Looks up details in one group. A copy from a backup below format level 6 has none.
    fn details(
        &mut self,
        group: GroupId,
        keys: Vec<DetailKey>,
    ) -> Result<Vec<Option<StoredDetails>>, ClientError> {
        let mut lookup = DetailLookup::new(keys);
        while let Some(keys) = lookup.next_request() {
            match self.records(group, LOOKUP_DETAILS, keys.as_bytes()) {
                Err(error) if error.is_unknown_operation() => break,
                parts => lookup.answered(&parts?),
            }
        }
        Ok(lookup.finish())
    }

    /// Returns the attachments and value dates of a group's changes, keyed by change number. Changes that have neither
    /// are omitted.
    ///
    /// # Errors
    /// Fails like [`Self::query`].
    fn details_of_changes(
        &mut self,
        group: GroupId,
        changes: &[(Change, Cursor)],
    ) -> Result<BTreeMap<u64, StoredDetails>, ClientError> {
        let numbers = changes
            .iter()
            .filter(|(change, _)| change.has_details())
            .map(|(change, _)| change.number.get());
        let keys = numbers
            .clone()
            .map(|number| DetailKey::new(Subject::Change, number.into(), 0));
        let found = numbers.zip(self.details(group, keys.collect())?);
        Ok(found
            .filter_map(|(number, details)| Some((number, details?)))
            .collect())
    }

    /// Acts as [`Client::changes`], but returns at most `most` changes. If `most` is below
    /// [`CHANGES_MAX`], a shorter list means that the group has no further change yet. The list leaves
    /// out the placeholder changes that only keep the numbering free of gaps.
    ///
    /// # Errors
    /// Fails like [`Client::changes`].
    fn changes_after(
        &mut self,
        group: GroupId,
        after: Option<Cursor>,
        most: usize,
    ) -> Result<Vec<(Change, Cursor)>, ChangesError> {
        Ok(read_changes(self, group, after, most, None)?.0)
    }
}

/// Reads one reply of `get_changes`, and asks the group to omit placeholders for internal rows. The first change and
/// bookmarks (positions from which a reader can resume) may still be placeholders.
fn read_reply(
    source: &mut (impl Source + ?Sized),
    group: GroupId,
    number: u64,
    limit: usize,
    account: Option<u128>,
) -> Result<Vec<Change>, ClientError> {
    let mut filter = ChangesFilter::new_zeroed();
    (filter.number_min, filter.limit) = (number.into(), (limit as u32).into());
    if let Some(id) = account {
        let mut own = filter;
        own.set_account(id);
        let changes = source.records(group, GET_CHANGES, own.as_bytes())?;
        // A node that has not been upgraded yet returns nothing, not even the first change.
        if !changes.is_empty() {
            return Ok(changes);
        }
    }
    filter.reserved[0] = ChangesFilter::WITHOUT_PLACEHOLDERS;
    source.records(group, GET_CHANGES, filter.as_bytes())
}

/// A list of changes with their cursors. If a bookmark follows the changes, the cursor of the last bookmark comes
/// second.
type ChangesRead = (Vec<(Change, Cursor)>, Option<Cursor>);

/// Acts as [`Source::changes_after`], and also returns a cursor past any rows that were skipped after the last change.
/// With an `account`, most changes that do not name it are skipped too.
fn read_changes(
    source: &mut (impl Source + ?Sized),
    group: GroupId,
    after: Option<Cursor>,
    most: usize,
    account: Option<u128>,
) -> Result<ChangesRead, ChangesError> {
    let mut read = |number, limit| read_reply(source, group, number, limit, account);
    let (most, mut anchor) = (most.min(CHANGES_MAX), None);
    let (mut next, mut unverified) = (after.map_or(0, |after| after.next() - 1), after);
    let (mut changes, mut bookmark) = (Vec::new(), None);
    loop {
        // Ask for one more change than is wanted, because the first may be the one that the cursor points at, or a
        // placeholder for an internal row.
        let limit = CHANGES_MAX.min(most + 1);
        let page = read(next, limit)?;
        let mut rest = &page[..];
        if let Some(after) = unverified.take() {
            let found = rest
                .split_off_first()
                .ok_or(ChangesError::UnknownCursor(after))?;
            let verified =
                after.verify(found, |number| read(number, 1).map(|mut one| one.pop()))?;
            anchor = Some(verified.ok_or(ChangesError::UnknownCursor(after))?);
        }
        for change in rest {
            if changes.len() == most {
                return Ok((changes, None));
            } else if change.is_bookmark() {
                bookmark = Some(Cursor::of(change, change));
            } else if !change.event.is_placeholder() {
                changes.push((*change, Cursor::advance(&mut anchor, change)));
                bookmark = None;
            }
        }
        next = match page.last() {
            _ if changes.len() >= most.min(CHANGES_MAX - 1) => return Ok((changes, bookmark)),
            Some(last) if last.is_bookmark() && last.number > next => last.number.get(),
            Some(last) if page.len() == limit => last.number.get() + 1,
            _ => return Ok((changes, bookmark)),
        };
    }
}

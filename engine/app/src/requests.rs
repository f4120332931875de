//! Turns an application's commands and queries into requests, and turns the replies into typed results.

use journal::ReadError;
use machine::batch::COMMAND_BYTES_MAX;
use machine::ids::GroupId;
use node::Status;

use crate::app::App;
use crate::codec::{Archivable, REQUEST_DEPTH_MAX, decode};
use crate::error::Error;
use crate::key::Key;
use crate::versions::tag_of;
use crate::wire::{COMMANDS, Outcome, QUERIES, Tag, operation_of};

/// Encodes the requests of one client, and chooses their groups.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Router {
    tag: Tag,
    pub(crate) groups: u64,
    /// The group to which the caller sends all requests.
    pub(crate) chosen: Option<u64>,
}

impl Router {
    pub(crate) fn of<A: App>(groups: u64) -> Self {
        Self {
            tag: tag_of::<A>(),
            groups,
            chosen: None,
        }
    }

    /// Encodes a command into `payload`, replacing the old content. Returns the command's group and operation.
    pub(crate) fn command<A: App>(
        &self,
        command: &A::Command,
        payload: &mut Vec<u8>,
    ) -> Result<(GroupId, u8), Error> {
        let command = archive(command, payload)?;
        A::check(command).map_err(Error::Invalid)?;
        let group = self.group_of(A::command_key(command))?;
        let operation = operation_of::<A>(&COMMANDS, A::command_name(command));
        payload.extend_from_slice(&self.tag.to_bytes());
        Ok((group, operation))
    }

    /// Acts as [`Self::command`] for a query.
    pub(crate) fn query<A: App>(
        &self,
        query: &A::Query,
        payload: &mut Vec<u8>,
    ) -> Result<(GroupId, u8), Error> {
        let query = archive(query, payload)?;
        let group = self.group_of(A::query_key(query))?;
        let operation = operation_of::<A>(&QUERIES, A::query_name(query));
        payload.extend_from_slice(&self.tag.to_bytes());
        Ok((group, operation))
    }

    #[inline]
    fn group_of(&self, key: Option<Key<'_>>) -> Result<GroupId, Error> {
        match (key.map(|key| key.group_among(self.groups)), self.chosen) {
            (Some(owner), Some(chosen)) if owner != chosen => Err(Error::WrongGroup),
            (_, Some(chosen)) if chosen >= self.groups => Err(Error::WrongGroup),
            (Some(group), _) | (_, Some(group)) => Ok(GroupId(group)),
            (None, None) if self.groups == 1 => Ok(GroupId(0)),
            // There is no default group, because it might not have the data and would answer wrongly.
            (None, None) => Err(Error::NoKey),
        }
    }
}

/// Replaces `bytes` with a value's archive, and returns the archive's root. Fails if a node would refuse the archive as
/// too large.
fn archive<'b, T: Archivable>(value: &T, bytes: &'b mut Vec<u8>) -> Result<&'b T::Archived, Error> {
    bytes.clear();
    value.append_to(bytes);
    if bytes.len() + Tag::BYTES > COMMAND_BYTES_MAX {
        return Err(Error::TooLarge);
    }
    T::access(bytes, REQUEST_DEPTH_MAX).ok_or(Error::TooLarge)
}

/// Returns the result in a reply.
pub(crate) fn result_of<T: Archivable>(reply: &[u8]) -> Result<T, Error> {
    let (archive, outcome) = Outcome::split(reply).ok_or(Error::UnreadableReply)?;
    match outcome {
        Outcome::Done => decode(archive).ok_or(Error::UnreadableReply),
        Outcome::Malformed => Err(Error::Refused(Status::Malformed)),
        Outcome::OtherVersion => Err(Error::OtherVersion),
        Outcome::ReplyTooLarge => Err(Error::ReplyTooLarge),
        Outcome::Panicked => Err(Error::QueryPanicked),
        Outcome::UnreadableRecord => Err(Error::UnreadableRecord),
        Outcome::RecordsLost => Err(Error::Journal(ReadError::Lost)),
        Outcome::RecordsDamaged => Err(Error::Journal(ReadError::Damaged)),
        Outcome::ReadsTooMuch => Err(Error::Journal(ReadError::TooMuch)),
    }
}

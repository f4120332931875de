//! Reads a group's change stream (change data capture): every transfer, expiry and change of a
//! credit limit, in the order in which the group applied them.

mod cursor;

use ledger::change::{Change, ChangesFilter};
use ledger::instruction::operation::GET_CHANGES;
use raft::ids::GroupId;
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use crate::client::{Client, ClientError};
pub use crate::service::changes::cursor::Cursor;

/// The reason why changes could not be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ChangesError {
    /// The request failed, and can be repeated.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The ledger does not contain the change that the cursor names.
    #[error(
        "the ledger does not contain the change at cursor {0}: it was restored from a copy, or the \
         cursor is that of another group or cluster; read it again from an earlier cursor"
    )]
    UnknownCursor(Cursor),
}

impl Client {
    /// Returns a group's next changes, each with the cursor from which a later call continues.
    /// Without a cursor it starts at the first change. An empty list means that there is no newer
    /// change yet.
    ///
    /// # Errors
    /// Returns `UnknownCursor` if the ledger has gone back in time behind the cursor, so that a
    /// reader never skips a transfer without noticing.
    pub fn changes(
        &mut self,
        group: GroupId,
        after: Option<Cursor>,
    ) -> Result<Vec<(Change, Cursor)>, ChangesError> {
        let mut read = |number: u64, limit: u32| {
            let mut filter = ChangesFilter::new_zeroed();
            (filter.number_min, filter.limit) = (number.into(), limit.into());
            let reply = self.request(group, GET_CHANGES, filter.as_bytes().to_vec())?;
            Ok::<_, ClientError>(
                <[Change]>::ref_from_bytes(&reply)
                    .unwrap_or_default()
                    .to_vec(),
            )
        };
        let mut page = read(after.map_or(0, |after| after.next() - 1), u32::MAX)?.into_iter();
        let mut anchor = None;
        if let Some(after) = after {
            let found = page.next().ok_or(ChangesError::UnknownCursor(after))?;
            let verified =
                after.verify(&found, |number| read(number, 1).map(|mut one| one.pop()))?;
            anchor = Some(verified.ok_or(ChangesError::UnknownCursor(after))?);
        }
        Ok(page
            .map(|change| (change, Cursor::advance(&mut anchor, &change)))
            .collect())
    }
}

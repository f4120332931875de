//! The maker's requests to the groups.

use bytes::Bytes;
use futures_lite::future::or;
use ledger::directory::Listing;
use ledger::erasure::{Erasure, ErasureLookup};
use ledger::instruction::operation::{GET_DIRECTORY, GET_ERASURES};
use transaction::Ask;

use super::{MakerState, Obstacle, SECOND};

/// The time after which a request to a group is given up.
const REQUEST_TIMEOUT_NS: u64 = 10 * SECOND;

impl MakerState<'_> {
    pub(super) async fn request(&self, group: u64, operation: u8, body: Vec<u8>) -> Option<Bytes> {
        let timeout = async {
            self.store.pause(REQUEST_TIMEOUT_NS).await;
            None
        };
        let ask = Ask {
            group,
            operation,
            body,
        };
        or(self.groups.ask(ask), timeout).await
    }

    pub(super) async fn directory(&self) -> Result<Listing, Obstacle> {
        let reply = self.request(0, GET_DIRECTORY, Vec::new()).await;
        (reply.as_deref().and_then(Listing::decode)).ok_or(Obstacle::Silent(0))
    }

    /// Returns a time up to which all of a group's erasures have been read, and those after the time `after`.
    pub(super) async fn erasures_of(
        &self,
        group: u64,
        after: u64,
    ) -> Result<(u64, Vec<Erasure>), Obstacle> {
        let mut lookup = ErasureLookup::after(after);
        while let Some(body) = lookup.next_request() {
            let reply = self.request(group, GET_ERASURES, body).await;
            (reply.and_then(|reply| lookup.answered(&reply))).ok_or(Obstacle::Silent(group))?;
        }
        Ok(lookup.finish())
    }
}

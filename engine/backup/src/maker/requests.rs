//! The maker's requests to the groups.

use bytes::Bytes;
use futures_lite::future::or;
use machine::Ask;

use super::{Groups, Obstacle, SECOND};
use crate::restorable::{Splits, SplitsRead};
use crate::runner::Store;

/// The time after which a request to a group is given up.
const REQUEST_TIMEOUT_NS: u64 = 10 * SECOND;

/// The maker's access to the groups' leaders.
pub struct Requests {
    pub(super) groups: Groups,
    /// The handle of the object store, which is used here only for its clock and its timers.
    pub(super) store: Store,
}

impl Requests {
    /// Sends a request, and returns what `decode` makes of the reply.
    ///
    /// # Errors
    /// Fails if the group refuses the request or does not answer in time, or if `decode` returns `None`.
    pub async fn send<T>(
        &self,
        request: Ask,
        decode: impl FnOnce(&[u8]) -> Option<T>,
    ) -> Result<T, Obstacle> {
        let silent = Obstacle::Silent(request.group);
        let timeout = async {
            self.store.pause(REQUEST_TIMEOUT_NS).await;
            None::<Bytes>
        };
        let reply = or(self.groups.ask(request), timeout).await;
        reply.as_deref().and_then(decode).ok_or(silent)
    }

    pub(super) async fn splits(&self, read: Option<SplitsRead>) -> Result<Splits, Obstacle> {
        let Some(SplitsRead { operation, decode }) = read else {
            return Ok(Splits::default());
        };
        let request = Ask {
            group: 0,
            operation,
            body: Vec::new(),
        };
        self.send(request, decode).await
    }
}

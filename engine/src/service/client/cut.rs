//! Finds a consistent cut through all groups, for a report that takes many requests.

use std::time::Duration;

use bytes::Bytes;
use ledger::cut::GroupCut;
use ledger::instruction::operation::CLOSE_TIME;
use machine::ids::GroupId;
use net::request::Status;
use transaction::Ask;
use transaction::cut::CutSearch;

use crate::service::client::{Client, ClientError};
use node::config::clock::SystemClock;

impl Client {
    /// Returns a consistent cut at the present instant, as a description of the included rows of each group.
    ///
    /// The cut has no partial chain, and includes every write that was acknowledged before this call. The list is empty
    /// if the cluster has only one group, or is being upgraded from a version that does not support cuts.
    ///
    /// # Errors
    /// Fails if a group does not answer, or does not post its part of a decided chain within the timeout.
    pub fn cut(&mut self) -> Result<Vec<GroupCut>, ClientError> {
        let (groups, began) = (self.directory()?.groups(), SystemClock.now());
        if groups == 1 {
            return Ok(Vec::new());
        }
        let mut search = CutSearch::closing(Vec::from_iter(0..groups));
        while Duration::from_nanos(SystemClock.now().since(began)) < self.patience() {
            std::thread::park_timeout(Duration::from_nanos(search.pause_ns()));
            let send = |ask: Ask| match self.request(GroupId(ask.group), ask.operation, ask.body) {
                Err(ClientError::Refused(_)) if ask.operation == CLOSE_TIME => Ok(Bytes::new()),
                answer => answer,
            };
            let answers = search.asks(groups).into_iter().map(send);
            let answers = match answers.collect::<Result<Vec<_>, _>>() {
                Err(error) if error.is_unknown_operation() => return Ok(Vec::new()),
                answers => answers?,
            };
            let found = search.answered(&answers);
            if let Some(cut) = found.map_err(|_| ClientError::Refused(Status::Malformed))? {
                return Ok(cut);
            }
        }
        Err(ClientError::Unavailable(Status::Unavailable))
    }
}

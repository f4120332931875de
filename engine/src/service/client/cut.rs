//! Finds a consistent cut through all groups, for a report that takes many requests.

use std::time::Duration;

use ledger::cut::GroupCut;
use ledger::instruction::operation::GET_CUT;
use machine::ids::GroupId;
use net::request::Status;
use transaction::cut::CutSearch;

use crate::service::client::{Client, ClientError};
use node::config::clock::SystemClock;

impl Client {
    /// Returns for each group the rows that belong to the present instant. Together they have every chain whole or not
    /// at all, and all that was acknowledged before this call. The list is empty if the cluster has only one
    /// group, or is being upgraded from a version that knows no cuts.
    ///
    /// # Errors
    /// Fails if a group does not answer, or does not post its part of a decided chain within the timeout.
    pub fn cut(&mut self) -> Result<Vec<GroupCut>, ClientError> {
        let (groups, began) = (self.directory()?.groups(), SystemClock.now());
        if groups == 1 {
            return Ok(Vec::new());
        }
        let mut search = CutSearch::default();
        while Duration::from_nanos(SystemClock.now().since(began)) < self.patience() {
            std::thread::park_timeout(Duration::from_nanos(search.pause_ns()));
            let ask = |group| self.request(GroupId(group), GET_CUT, search.request());
            let answers = match (0..groups).map(ask).collect::<Result<Vec<_>, _>>() {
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

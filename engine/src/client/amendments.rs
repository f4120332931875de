//! Sends amendments of accounts to the groups that have their ledgers.

use std::collections::BTreeMap;

use ledger::amendment::Amendment;
use ledger::instruction::operation::AMEND_ACCOUNTS;
use ledger::limits::EVENTS_MAX;
use ledger::status::CreateResult;
use net::request::Status;
use raft::ids::GroupId;
use zerocopy::{FromBytes, IntoBytes};

use crate::client::{Client, ClientError};

impl Client {
    /// Sets or removes marks of accounts, or adds to their totals, in a cluster that keeps a ledger.
    /// Returns one result for each amendment, in their order, with the number of an
    /// [`AmendmentStatus`](ledger::status::AmendmentStatus).
    ///
    /// # Errors
    /// Fails if a group does not answer. Some amendments may then have been made, and sending all of
    /// them again makes none twice.
    pub fn amend_accounts(
        &mut self,
        amendments: &[Amendment],
    ) -> Result<Vec<CreateResult>, ClientError> {
        let mut places: BTreeMap<u64, Vec<usize>> = BTreeMap::new();
        for (at, one) in amendments.iter().enumerate() {
            places
                .entry(u64::from(one.ledger.get()) % self.layout.groups)
                .or_default()
                .push(at);
        }
        let mut results = vec![CreateResult::new(0, 0); amendments.len()];
        for (group, places) in places {
            for places in places.chunks(EVENTS_MAX) {
                let events = Vec::from_iter(places.iter().map(|at| amendments[*at]));
                let reply =
                    self.request(GroupId(group), AMEND_ACCOUNTS, events.as_bytes().to_vec())?;
                let told = <[CreateResult]>::ref_from_bytes_with_elems(&reply, places.len());
                for (at, result) in places
                    .iter()
                    .zip(told.map_err(|_| ClientError::Refused(Status::Malformed))?)
                {
                    results[*at] = *result;
                }
            }
        }
        Ok(results)
    }
}

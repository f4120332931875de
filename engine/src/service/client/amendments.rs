//! Sends amendments, which change the marks or running totals of an account or an owner. An account's amendment goes to
//! the account's group, and an owner's amendment to all groups.

use std::collections::BTreeMap;

use ledger::amendment::Amendment;
use ledger::directory::Directory;
use ledger::instruction::operation::AMEND_ACCOUNTS;
use ledger::instruction::operation::LOOKUP_ACCOUNTS;
use ledger::limits::EVENTS_MAX;
use ledger::status::{AmendmentStatus, CreateResult};
use machine::ids::GroupId;
use net::request::Status;
use zerocopy::{FromBytes, IntoBytes};

use crate::service::client::{Client, ClientError};

impl Client {
    /// Sets or removes marks (labels such as `frozen`) of accounts and owners, or adds to their running totals.
    ///
    /// Returns one result for each amendment, in order, with the number of an [`AmendmentStatus`]. An owner's amendment
    /// goes to one group after the other, until a group refuses it. If earlier groups have accepted it by then, the
    /// status is `partly_made`.
    ///
    /// # Errors
    /// Fails if a group does not answer. Some amendments may then have been made, but amendments are idempotent, so it
    /// is safe to send them all again.
    pub fn amend_accounts(
        &mut self,
        amendments: &[Amendment],
    ) -> Result<Vec<CreateResult>, ClientError> {
        let mut results = vec![None; amendments.len()];
        self.with_directory(|client, directory| {
            client.amend_in(directory, amendments, &mut results)?;
            // A group that was split off meanwhile may lack an owner's amendment. Read from every group
            // to detect that: the parent group then refuses the read, which causes a retry with the new
            // directory.
            let has_owners = amendments.iter().any(Amendment::is_of_owner);
            (0..directory.groups())
                .filter(|_| has_owners)
                .try_for_each(|group| {
                    client
                        .request(GroupId(group), LOOKUP_ACCOUNTS, vec![0; 16])
                        .map(drop)
                })
        })??;
        Ok(results.into_iter().flatten().collect())
    }

    fn amend_in(
        &mut self,
        directory: &Directory,
        amendments: &[Amendment],
        results: &mut [Option<CreateResult>],
    ) -> Result<(), ClientError> {
        let mut indexes: BTreeMap<u64, Vec<usize>> = BTreeMap::new();
        for (at, one) in amendments.iter().enumerate() {
            let own = directory.group_of(one.ledger.get());
            let groups = if one.is_of_owner() {
                0..directory.groups()
            } else {
                own..own + 1
            };
            groups.for_each(|group| indexes.entry(group).or_default().push(at));
        }

        // An owner's mark (a label such as `frozen`) is set in group 0 last, and removed from it
        // first. If group 0 shows the mark, every group therefore has it.
        let mut indexes = Vec::from_iter(indexes);
        if !amendments.iter().all(Amendment::is_removal) {
            indexes.reverse();
        }
        for (group, mut indexes) in indexes {
            indexes.retain(|at| results[*at].as_ref().is_none_or(is_made));
            for indexes in indexes.chunks(EVENTS_MAX) {
                let events = Vec::from_iter(indexes.iter().map(|at| amendments[*at]));
                let reply =
                    self.request(GroupId(group), AMEND_ACCOUNTS, events.as_bytes().to_vec())?;
                let group_results =
                    <[CreateResult]>::ref_from_bytes_with_elems(&reply, indexes.len());
                for (at, result) in indexes
                    .iter()
                    .zip(group_results.map_err(|_| ClientError::Refused(Status::Malformed))?)
                {
                    results[*at] =
                        Some(results[*at].map_or(*result, |so_far| joined(so_far, *result)));
                }
            }
        }
        Ok(())
    }
}

fn is_made(result: &CreateResult) -> bool {
    [AmendmentStatus::Created, AmendmentStatus::Exists]
        .map(AmendmentStatus::number)
        .contains(&result.status.get())
}

/// Combines the result of an owner's amendment in the earlier groups with the next group's answer.
fn joined(so_far: CreateResult, next: CreateResult) -> CreateResult {
    match AmendmentStatus::from_number(next.status.get()) {
        Some(AmendmentStatus::Created) => next,
        Some(AmendmentStatus::Exists) => so_far,
        _ => CreateResult::new(next.timestamp.get(), AmendmentStatus::PartlyMade.number()),
    }
}

//! Finds out whether a new map of regions gives another region a ledger that this cluster uses locally.
//!
//! Every cluster may use the ledgers that the map assigns to no region. If a new map assigned such a ledger to another
//! region, the cluster's accounts in it would become unreachable. No index lists the ledgers in use, so the search
//! reads all accounts. It runs only if the new map assigns more ledgers to other regions.

use ledger::account::Account;
use ledger::filter::QueryFilter;
use ledger::instruction::operation::{GET_PARTNER_PAYMENTS, QUERY_ACCOUNTS};
use machine::ids::GroupId;
use net::request::Status;
use transaction::regions::Regions;
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use crate::service::client::{Client, ClientError};

/// The number of accounts that one request reads.
const PAGE: u32 = 2_000;

/// Searches a node's own cluster for ledgers that have accounts.
pub(crate) struct LocalLedgers {
    client: Client,
    /// The ledger that the last search has found. It stays in use, because accounts are never deleted.
    used: Option<u32>,
}

impl LocalLedgers {
    pub(crate) const fn new(client: Client) -> Self {
        Self { client, used: None }
    }

    /// Returns whether any group has posted a payment with another region, or `None` if a group does not answer.
    pub(super) fn has_partners(&mut self) -> Option<bool> {
        let found = self.client.with_directory(|client, directory| {
            for group in (0..directory.groups()).map(GroupId) {
                match client.request(group, GET_PARTNER_PAYMENTS, Vec::<u8>::new()) {
                    Ok(payments) if !payments.is_empty() => return Some(true),
                    Ok(_) | Err(ClientError::Refused(Status::UnknownOperation)) => {}
                    Err(_) => return None,
                }
            }
            Some(false)
        });
        found.ok()?
    }

    /// Returns a ledger that has accounts here, and that `new` assigns to another region although `old` does not. `old`
    /// is `None` if no earlier map has passed this check.
    ///
    /// # Errors
    /// Returns the reason why the accounts cannot be read.
    pub(super) fn taken_by(
        &mut self,
        old: Option<&Regions>,
        new: &Regions,
    ) -> Result<Option<u32>, String> {
        let own = self.client.layout().cluster;
        if !gives_away(old, new, own) {
            return Ok(None);
        }
        let is_taken = |ledger| is_given_away(old, new, own, ledger);
        if !self.used.is_some_and(is_taken) {
            let found = self.client.with_directory(|client, directory| {
                let mut groups = 0..directory.groups();
                groups.find_map(|group| first_in(client, GroupId(group), is_taken).transpose())
            });
            self.used = found.map_err(|error| error.to_string())?.transpose()?;
        }
        Ok(self.used)
    }
}

/// Returns whether `new` gives another region any ledger that the cluster `own` could use under `old`.
pub(super) fn gives_away(old: Option<&Regions>, new: &Regions, own: u64) -> bool {
    let regions = old.into_iter().chain([new]).flat_map(|map| &map.all);
    let ranges = regions.flat_map(|region| &region.ledgers);
    // A ledger's region changes only where a range begins or ends.
    let mut edges = ranges.flat_map(|&(first, last)| [first, last.saturating_add(1)]);
    // The accounts of a decision cluster are not reached through the map.
    let decides = new.of_cluster(own as u32).is_some_and(|own| own.decides);
    !decides && edges.any(|ledger| is_given_away(old, new, own, ledger))
}

fn is_given_away(old: Option<&Regions>, new: &Regions, own: u64, ledger: u32) -> bool {
    let keeper = new.keeper_of(ledger).map(|index| new.all[index].cluster);
    old.is_none_or(|old| old.keeper_of(ledger).is_none())
        && keeper.is_some_and(|keeper| keeper != own)
}

/// Returns the first of the wanted ledgers in which a group has an account.
fn first_in(
    client: &mut Client,
    group: GroupId,
    is_wanted: impl Fn(u32) -> bool,
) -> Result<Option<u32>, String> {
    let mut filter = QueryFilter::new_zeroed();
    filter.limit = PAGE.into();
    loop {
        let reply = client.request(group, QUERY_ACCOUNTS, filter.as_bytes().to_vec());
        let reply = reply.map_err(|error| error.to_string())?;
        let accounts = <[Account]>::ref_from_bytes(&reply).map_err(|_| "a reply is malformed")?;
        let mut ledgers = accounts.iter().map(|account| account.ledger.get());
        match (ledgers.find(|ledger| is_wanted(*ledger)), accounts.last()) {
            (None, Some(last)) => filter.timestamp_min = (last.timestamp.get() + 1).into(),
            (found, _) => return Ok(found),
        }
    }
}

//! Looks up the accounts and transfers that a file's rows name.

use std::collections::{BTreeMap, BTreeSet};

use engine::{GroupId, Transfer};
use ledger::transfer::TransferFlags;
use zerocopy::IntoBytes;

use crate::client::{Ledger, unanswered};
use crate::failure::Failure;
use crate::verbs::books::booking::{Booked, ById, IDS_AT_ONCE, lookup};

/// Returns the ids that belong to a stored `T` or are spent (used up by a failure). A plain lookup
/// would miss spent ids, and returns nothing to a client that may pay but not read.
pub(super) fn used_ids<T: Booked>(
    ledger: &Ledger,
    ids: impl IntoIterator<Item = u128>,
) -> Result<BTreeSet<u128>, Failure> {
    let (ids, mut used) = (Vec::from_iter(ids), BTreeSet::new());
    if ids.is_empty() {
        return Ok(used);
    }
    let mut client = ledger.client_of_groups()?;
    for ids in ids.chunks(IDS_AT_ONCE) {
        for group in (0..ledger.directory()?.groups()).map(GroupId) {
            let reply = client.request(group, T::FIND_USED, ids.as_bytes().to_vec());
            let reply = reply.map_err(|error| unanswered(&error, ledger.addresses_text()))?;
            used.extend(T::used_among(ids, &reply));
        }
    }
    Ok(used)
}

/// The pending transfers that a file's posts and voids name, if they are stored or are in the file
/// itself.
pub(super) struct Pendings {
    pub(super) stored: ById<Transfer>,
    in_file: BTreeMap<u128, Transfer>,
}

impl Pendings {
    pub(super) fn of<T: Booked>(events: &[T], ledger: Option<&Ledger>) -> Result<Self, Failure> {
        let transfers = || events.iter().filter_map(T::as_transfer);
        let resolving = transfers().filter(|one| one.flags().has(TransferFlags::RESOLVING));
        let ids = BTreeSet::from_iter(resolving.map(|one| one.pending_id.get()));
        let named = transfers().filter(|one| ids.contains(&one.id.get()));
        Ok(Self {
            in_file: named.map(|one| (one.id.get(), *one)).collect(),
            stored: ledger
                .map(|ledger| lookup(ledger, ids))
                .transpose()?
                .unwrap_or_default(),
        })
    }

    /// Returns the transfer that a post or a void names, if possible the one in its own ledger.
    pub(super) fn find<T: Booked>(&self, event: &T) -> Option<&Transfer> {
        let id = event.as_transfer()?.pending_id.get();
        let all = || {
            self.stored
                .get(&id)
                .into_iter()
                .flatten()
                .chain(self.in_file.get(&id))
        };
        let is_pending = |one: &&Transfer| one.flags().has(TransferFlags::PENDING);
        (all().find(|one| one.ledger == event.ledger()))
            .or_else(|| all().find(is_pending))
            .or_else(|| all().next())
    }

    /// Returns the ledger in which an event takes effect, or 0 if it is not known.
    pub(super) fn ledger_of<T: Booked>(&self, event: &T) -> u32 {
        match event.ledger() {
            0 => self.find(event).map_or(0, |pending| pending.ledger.get()),
            own => own,
        }
    }
}

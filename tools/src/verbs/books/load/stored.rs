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
#[derive(Default)]
pub(super) struct Pendings {
    /// The ids that the posts and voids name.
    named: BTreeSet<u128>,
    /// The posts and voids whose ledger must be looked up, each as its own id and the id of its pending transfer.
    without_ledger: Vec<[u128; 2]>,
    pub(super) stored: ById<Transfer>,
    in_file: BTreeMap<u128, Transfer>,
}

impl Pendings {
    /// Processes a part of the file in the first pass, and notes its posts and voids.
    pub(super) fn note_posts<T: Booked>(&mut self, events: &[T], needs_ledgers: bool) {
        let transfers = events.iter().filter_map(T::as_transfer);
        for post in transfers.filter(|one| one.flags().has(TransferFlags::RESOLVING)) {
            self.named.insert(post.pending_id.get());
            if needs_ledgers && post.ledger == 0 {
                self.without_ledger
                    .push([post.id.get(), post.pending_id.get()]);
            }
        }
    }

    pub(super) fn has_posts(&self) -> bool {
        !self.named.is_empty()
    }

    pub(super) fn is_named(&self, transfer: &Transfer) -> bool {
        self.named.contains(&transfer.id.get())
    }

    /// Processes a part of the file in the second pass, and notes the pending transfers that posts and voids name.
    pub(super) fn note_named<T: Booked>(&mut self, events: &[T]) {
        for transfer in events.iter().filter_map(T::as_transfer) {
            if self.is_named(transfer) {
                self.in_file.insert(transfer.id.get(), *transfer);
            }
        }
    }

    /// Looks up the pending transfers that posts and voids name. If a hold has been changed since, its newest pending
    /// transfer is used, because that is what a post or a void would end.
    pub(super) fn look_up(&mut self, ledger: &Ledger) -> Result<(), Failure> {
        self.stored = lookup(ledger, self.named.iter().copied())?;
        let mut holds = Vec::<&mut Transfer>::from_iter(self.stored.values_mut().flatten());
        for holds in holds.chunks_mut(IDS_AT_ONCE) {
            let post =
                |hold: &Transfer| Transfer::new(0, hold.ledger.get(), 0).posting(hold.id.get());
            let mut posts = Vec::from_iter(holds.iter().map(|hold| post(hold)));
            let all = Vec::from_iter(0..posts.len());
            let changed =
                ledger.read(async |client| api::name_successors(client, &mut posts, &all).await)?;
            let ids = changed.iter().map(|at| posts[*at].pending_id.get());
            let successors = lookup::<Transfer>(ledger, ids)?;
            for at in changed {
                let mut same_id = successors
                    .get(&posts[at].pending_id.get())
                    .into_iter()
                    .flatten();
                if let Some(successor) = same_id.find(|one| one.ledger == posts[at].ledger) {
                    *holds[at] = *successor;
                }
            }
        }
        Ok(())
    }

    /// Returns the ledgers that were looked up for posts and voids, keyed by the id of the post or void.
    pub(super) fn take_ledgers_of_posts(&mut self) -> BTreeMap<u128, u32> {
        let posts = std::mem::take(&mut self.without_ledger).into_iter();
        let with_ledger = |[id, pending_id]: [u128; 2]| {
            let pending = self.find(&Transfer::new(id, 0, 0).posting(pending_id))?;
            Some((id, pending.ledger.get()))
        };
        posts.filter_map(with_ledger).collect()
    }

    /// Returns the pending transfer that a post or a void names. If several have that id, it prefers the one in the
    /// same ledger.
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

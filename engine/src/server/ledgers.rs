//! Creates the ledgers of a server, with limits and memory that suit the machine.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ledger::capacity::TableRows;
use ledger::ledger::{ChunkSource, Ledger};
use ledger::limits::{Limits as LedgerLimits, ROWS_MAX};

use ledger::PageCache;
use ledger::redaction::MovedErasures;
use machine::ids::GroupId;

use crate::service::prefault;
use node::config::size::ByteSize;
use node::config::{Limits, Options, miniature};
use node::storage::folder::Folder;

/// The bytes of memory for one account. `SPILLED_ACCOUNT_BYTES` applies if accounts are kept in files.
const ACCOUNT_BYTES: u64 = 180;
const SPILLED_ACCOUNT_BYTES: u64 = 18;
/// The bytes of memory that a pending transfer needs.
const PENDING_BYTES: u64 = 190;

/// The settings for the ledgers' memory.
#[derive(Clone, Default)]
pub(super) struct Memory {
    pub(super) transfers: Option<ByteSize>,
    pub(super) prefaulted_transfers: Option<u64>,
    pub(super) accounts: Option<ChunkSource>,
    pub(super) history_cache: Option<ByteSize>,
    pub(super) moved_erasures: Arc<MovedErasures>,
}

impl Memory {
    /// Returns the function that creates a group's empty ledger, and begins to prefault its memory.
    pub(super) fn ledgers(
        self,
        folder: &Folder,
        options: &Options,
    ) -> impl Fn(GroupId) -> Ledger + Clone + Send + use<> {
        let (layout, node) = (folder.layout(), folder.node());
        let share = prefault::share(layout, node);
        let unshelved = match self.transfers {
            Some(bytes) => prefault::waiting_within(layout, bytes.0),
            // Without snapshots no chapter file is written, so all transfers stay in memory.
            None if options.image_after_bytes.0 == 0 => prefault::waiting_within(layout, share),
            None => prefault::waiting_max(layout, node),
        };
        let limits = limits(layout.limits, unshelved);
        let growth = self.growth(layout.limits, share / layout.groups);
        let in_memory = limits.transfers_max.min(limits.unshelved_max) as u64;
        // Prefaulting only saves time, so a server runs without it if its thread cannot start.
        let transfers = match self.prefaulted_transfers {
            Some(0) => None,
            Some(transfers) => prefault::reserve(layout, transfers.min(in_memory)).ok(),
            None => prefault::begin(layout, node, in_memory).ok(),
        };
        let cache_bytes =
            self.history_cache.map_or(2 * share, |bytes| bytes.0) / u64::from(layout.cores);
        let caches =
            Vec::from_iter((0..layout.cores).map(|_| PageCache::new(cache_bytes as usize)));
        let (layout, groups) = (layout.clone(), Arc::new(AtomicU64::new(0)));
        move |group| {
            let mut ledger = Ledger::new(limits).expect("the limits are within `ROWS_MAX`");
            ledger.grow_to(growth);
            let secret = ring::rand::generate(&ring::rand::SystemRandom::new());
            ledger.encrypt_with(secret.expect("the kernel has random numbers").expose());
            ledger.follow_erasures(Arc::clone(&self.moved_erasures));
            groups.fetch_max(group.0 + 1, Ordering::Relaxed);
            ledger.share_memory_among(Arc::clone(&groups));
            ledger.belong_to(layout.cluster);
            ledger.read_through(caches[usize::from(layout.core_of(group))].clone());
            if let Some(source) = &self.accounts {
                ledger.draw_accounts_from(Arc::clone(source));
            }
            if let Some(source) = &transfers {
                ledger.draw_transfers_from(Arc::clone(source));
            }
            ledger
        }
    }

    /// Returns the maximum numbers of rows in a ledger's tables, which apply if the layout has the default limits.
    ///
    /// Accounts get a quarter of the memory, and pending transfers a sixteenth. `eighth` is one group's share of an
    /// eighth of the memory.
    fn growth(&self, limits: Limits, eighth: u64) -> TableRows {
        let default = Limits::default();
        let account_bytes =
            (self.accounts.as_ref()).map_or(ACCOUNT_BYTES, |_| SPILLED_ACCOUNT_BYTES);
        let accounts =
            (limits.accounts_max == default.accounts_max).then(|| 2 * eighth / account_bytes);
        let pendings =
            (limits.transfers_max >= default.transfers_max).then_some(eighth / 2 / PENDING_BYTES);
        TableRows {
            accounts: accounts.unwrap_or(0).into(),
            pendings: pendings.unwrap_or(0).into(),
            transfers: 0.into(),
        }
    }
}

/// Returns the number of rows in a chapter of the ledger.
#[must_use]
pub fn chapter_rows() -> usize {
    miniature::chapter_rows().unwrap_or(LedgerLimits::default().chapter_rows)
}

/// Returns a ledger's limits. Up to `unshelved` transfers may wait in memory until they are written
/// to a chapter file. That limit is at least two chapters, however many groups there are.
pub(super) fn limits(limits: Limits, unshelved: u64) -> LedgerLimits {
    let default = LedgerLimits::default();
    let count = |limit: u64| usize::try_from(limit).unwrap_or(usize::MAX);
    let transfers_max = count(limits.transfers_max).min(ROWS_MAX);
    LedgerLimits {
        accounts_max: count(limits.accounts_max).min(ROWS_MAX),
        transfers_max,
        pendings_max: transfers_max.min(default.pendings_max),
        chapter_rows: chapter_rows(),
        unshelved_max: count(unshelved).max(2 * default.chapter_rows),
    }
}

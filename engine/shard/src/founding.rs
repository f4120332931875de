//! What a node knows about the founding of its cluster. The node's cores and its object store client share this record.
//!
//! Nodes are formatted separately, so two clusters may have the same number, nodes and limits. Only
//! their founding ids tell them apart. A copy of the data folders has the id of its original, so the
//! node also remembers that it is a copy, and leaves the original's object store alone.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use net::founding::ExpectedFounding;

/// The facts that a node keeps in its data folder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FoundingRecord {
    /// The cluster's founding id, or 0 while the node knows none.
    pub id: u64,
    /// The cluster's format level at the time when its nodes agreed on the founding id.
    pub level: u8,
    /// True if this data folder took part in founding the cluster. Its log may then be empty
    /// without having lost anything.
    pub is_founder: bool,
    /// The ids of the object stores of the clusters from which this cluster's folders were copied, the latest first.
    /// Unused elements are 0.
    pub original_stores: [u64; 4],
}

/// A callback that makes a record durable, or returns the reason why it cannot.
pub type SaveFounding = Box<dyn FnMut(FoundingRecord) -> Result<(), String> + Send>;

/// Says whether the node's object store holds a backup of a cluster that has this node's cluster number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoredHistory {
    /// The store has no backup of such a cluster, or the node has no store.
    #[default]
    Absent,
    /// The store has not answered yet.
    Unknown,
    /// The store has a backup of such a cluster, so the cluster was founded before.
    Present,
}

#[derive(Default)]
struct State {
    record: FoundingRecord,
    save: Option<SaveFounding>,
    is_saved: bool,
    /// True if the data folder had no founding record when the process started.
    was_missing: bool,
    /// The reason why the last attempt to save the record has failed.
    unsaved: Option<String>,
    stored_history: StoredHistory,
    /// Says whether the store of `--cold-previous` has a backup of a cluster with this number.
    previous_history: StoredHistory,
    /// The id of the object store that the data folder used before this start, or 0.
    known_store: u64,
    /// True if the operator has said that this node's cluster is the real one, although its folders
    /// are copies (`--take-over`).
    is_real: bool,
    /// The number of cores that have found that their log is a copy, and do not know yet whether the whole cluster was
    /// copied.
    doubts: u32,
}

/// A node's knowledge of its cluster's founding. Clones share it.
///
/// The default value describes a new data folder, and is kept only in memory.
#[derive(Clone, Default)]
pub struct NodeFounding {
    /// A copy of the record's id, which is read without a lock.
    id: Arc<AtomicU64>,
    state: Arc<Mutex<State>>,
}

impl fmt::Debug for NodeFounding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.record().fmt(f)
    }
}

impl NodeFounding {
    /// Starts from the founding record of a data folder, if the folder has one. `known_store` is the id of the object
    /// store that the folder used last, or 0.
    #[must_use]
    pub fn new(
        found: Option<FoundingRecord>,
        known_store: u64,
        save: Option<SaveFounding>,
    ) -> Self {
        let record = found.unwrap_or_default();
        let state = State {
            record,
            is_saved: found.is_some(),
            was_missing: found.is_none(),
            save,
            known_store,
            ..State::default()
        };
        Self {
            id: Arc::new(record.id.into()),
            state: Arc::new(Mutex::new(state)),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the founding id, or 0 while the node knows none.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.id.load(Ordering::Acquire)
    }

    /// Returns the present record.
    #[must_use]
    pub fn record(&self) -> FoundingRecord {
        self.state().record
    }

    /// Returns the founding id that this node's internal clients require of every node to which they connect.
    #[must_use]
    pub fn expected(&self) -> ExpectedFounding {
        ExpectedFounding::of_node(Arc::clone(&self.id))
    }

    /// Records the operator's statement that this cluster is the real one, even if its folders are copies. Call it
    /// before the cores are opened.
    pub fn take_over(&self) {
        let state = &mut *self.state();
        state.is_saved &= std::mem::take(&mut state.record.original_stores) == [0; 4];
        state.is_real = true;
    }

    /// Returns whether the object store with this id may belong to a cluster from which this one was
    /// copied.
    #[must_use]
    pub fn may_be_of_original(&self, store: u64) -> bool {
        let state = self.state();
        let is_doubted = state.doubts > 0 && store == state.known_store;
        !state.is_real && (is_doubted || state.record.original_stores.contains(&store))
    }

    /// Returns what is known about whether the node's current or previous object store holds a backup with this
    /// cluster's number.
    #[must_use]
    pub fn stored_history(&self) -> StoredHistory {
        let state = self.state();
        state.stored_history.max(state.previous_history)
    }

    /// Records whether the node's previous object store holds a backup with this cluster's number.
    pub fn set_previous_history(&self, previous_history: StoredHistory) {
        self.state().previous_history = previous_history;
    }

    /// Records whether the node's current object store holds a backup with this cluster's number.
    pub fn set_stored_history(&self, stored_history: StoredHistory) {
        self.state().stored_history = stored_history;
    }

    /// Adopts a founding id, unless the node already has one.
    pub(crate) fn found(&self, id: u64, level: u8, is_founder: bool) {
        self.change(|record| {
            if record.id == 0 {
                (record.id, record.level, record.is_founder) = (id, level, is_founder);
            }
        });
    }

    /// Records that a core has begun, or has finished, finding out whether the cluster runs on
    /// copied folders.
    pub(crate) fn doubt(&self, is_doubting: bool) {
        let doubts = &mut self.state().doubts;
        *doubts = doubts.saturating_add_signed(if is_doubting { 1 } else { -1 });
    }

    /// Records that this cluster is a copy of the cluster that uses `store`. Without `store`, it takes the store that
    /// the data folder used last.
    pub(crate) fn note_copy(&self, store: Option<u64>) {
        let state = self.state();
        let (store, is_real) = (store.unwrap_or(state.known_store), state.is_real);
        drop(state);
        if store != 0 && !is_real {
            self.change(|record| {
                let [latest, second, third, last] = record.original_stores;
                if !record.original_stores.contains(&store) {
                    // The oldest original cluster is the likeliest to be the real one, so its store is never forgotten.
                    let oldest = if last == 0 { third } else { last };
                    record.original_stores = [store, latest, second, oldest];
                }
            });
        }
    }

    /// Notes that the founding record must exist, because the log has entries that were written after it.
    ///
    /// If the record is missing, the cluster is treated as a possible copy, since the lost record may have marked it as
    /// one.
    pub(crate) fn expect_record(&self) {
        let was_missing = self.state().was_missing;
        if was_missing {
            self.note_copy(None);
        }
    }

    /// Returns the reason why the record is not durable.
    pub(crate) fn unsaved(&self) -> Option<String> {
        self.state().unsaved.clone()
    }

    /// Saves the record, unless the data folder already has its current version.
    pub(crate) fn save(&self) {
        self.change(|_| {});
    }

    /// Changes the record, and saves it unless the data folder already has that version. A record that cannot be saved
    /// still protects the running process.
    fn change(&self, change: impl FnOnce(&mut FoundingRecord)) {
        let state = &mut *self.state();
        let before = state.record;
        change(&mut state.record);
        if (state.record != before || !state.is_saved)
            && let Some(save) = &mut state.save
        {
            state.unsaved = save(state.record).err();
            state.is_saved = state.unsaved.is_none();
        }
        self.id.store(state.record.id, Ordering::Release);
    }
}

#[test]
fn a_copy_of_a_copy_leaves_the_first_originals_store_alone() {
    let node_founding = NodeFounding::default();
    for store in 1..=9 {
        node_founding.note_copy(Some(store));
        assert!(node_founding.may_be_of_original(1) && node_founding.may_be_of_original(store));
        assert!(!node_founding.may_be_of_original(store + 1));
    }
}

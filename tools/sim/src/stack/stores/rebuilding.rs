//! Simulates the thread that rebuilds a lost chapter file from the log in the object store.
//!
//! While no faults are active, it runs the production replay for a chapter that a leader lacks. The
//! names of the stored segments show which chapters can be rebuilt.

use backup::catalog;
use backup::replay::{Files, Rebuilder, store_chapter};
use backup::state::StoredState;
use cold::offload::Policy;
use machine::old_history::INDEX_FILES;
use wal::archive::memory::MemoryStore;

use super::{DAY, StoreRun};
use crate::machine::SMALL_CHAPTER_ROWS;
use crate::object_store::SimObjectStore;
use crate::stack::restore::ledgers_of;
use crate::verdict::Scope;

impl StoreRun<'_> {
    /// Returns whether the store keeps the log from the first entry to a chapter's last row.
    pub(super) fn is_in_log(&self, group: u64, chapter: u64) -> bool {
        let end = self.store.unbroken_log_end(group);
        let rows = self
            .world
            .chronicle
            .books(Scope { cluster: 0, group }, |all| {
                all.range(..=end)
                    .next_back()
                    .map_or(0, |(_, it)| it.audit.transfers.get())
            });
        matches!(self.store.policy(), Policy::Keep | Policy::Expire(DAY))
            && rows >= (chapter + 1) * SMALL_CHAPTER_ROWS as u64
    }

    /// Returns whether a restore can succeed without this chapter.
    ///
    /// If the restore's starting snapshot still references the chapter, the restore needs an older
    /// snapshot and the whole log after that snapshot.
    pub(super) fn is_restorable_without(&self, group: u64, chapter: u64) -> bool {
        let (last, _) = self.world.last_change(Scope { cluster: 0, group });
        let first_in_state = self.store.inspect(async |store| {
            let base = catalog::route(store, None).await.ok()?.groups[group as usize].base?;
            let state = StoredState::get(store, base).await.ok()?;
            Some(state.archive().first_chapter.to_native())
        });
        self.is_in_log(group, chapter)
            && (first_in_state > Some(chapter) || self.store.unbroken_log_end(group) >= last)
    }

    /// Rebuilds the chapters that each leader lacks. Returns whether any chapter was stored.
    pub(super) fn rebuild(&self) -> bool {
        let rebuild = |scope: Scope| {
            let node = &self.world.nodes[self.world.leader_of(scope)?.0];
            let lost = node
                .old_history(scope)?
                .lost_file
                .filter(|it| *it < INDEX_FILES)?;
            let own = node
                .object_store
                .as_ref()
                .filter(|it| it.is_same(&self.store))?;
            let file = (scope.group, lost);
            // All lost chapters of the group are rebuilt. The leader reports only the first lost chapter until its
            // next check, but the production thread continues with the others meanwhile.
            let gone = self.gone().into_iter().filter(|it| it.0 == file.0);
            let stored = gone.filter(|file| {
                let mut sources = [own].into_iter().chain(&node.previous_store);
                sources
                    .find_map(|it| self.replay(it, file.0, file.1))
                    .is_some_and(|chapter| {
                        own.amend(async |it| store_chapter(it, *file, &chapter, own.policy()).await)
                            .is_ok()
                    })
            });
            Some(stored.count())
        };
        self.world.scopes().filter_map(rebuild).sum::<usize>() > 0
    }

    fn replay(&self, source: &SimObjectStore, group: u64, number: u64) -> Option<Vec<u8>> {
        let (node, ledgers) = (&self.world.nodes[0], ledgers_of(self.world.plan.model()));
        let mut rebuilder = Rebuilder::new((group, node.groups), node.cluster_number, u64::MAX);
        let mut archive = MemoryStore::new(0).archive();
        let chapter = source.inspect(async |store| {
            let mut files = Files::new(store, &mut archive, &ledgers, &|_| {});
            rebuilder.chapter(&mut files, number).await
        });
        chapter
            .ok()
            .map(|chapter| chapter.as_ref().as_ref().to_vec())
    }
}

//! Executes reads on a restored ledger. All of its old history (past transfers that have left memory)
//! must be on the restored node's disk.

use std::collections::BTreeMap;

use machine::ids::Index;
use machine::old_history::{Conditions, FileError, FileOrder};
use machine::state_machine::{QuerySlice, StateMachine};
use shard::group::manifest::chapter_name;
use wal::archive::memory::MemoryStore;

use crate::stack::MILLISECOND;

/// The number of rounds of storage commands after which a read counts as stuck.
const ROUNDS_MAX: usize = 20_000;

/// Returns the reply to a read, or `None` if the disk lacks something that the read needs.
pub(super) fn read(
    machine: &mut impl StateMachine,
    disk: &MemoryStore,
    group: u64,
    request: (u8, &[u8]),
) -> Option<Vec<u8>> {
    let (mut progress, mut reply, mut commands) = (None, Vec::new(), Vec::new());
    // The restored files must stay unchanged, so rebuilt indexes are kept in this map.
    let mut written = BTreeMap::new();
    let mut conditions = Conditions::default();
    for _ in 0..ROUNDS_MAX {
        let spend = &mut |_| true;
        let slice = QuerySlice::new(Index(0), request, &mut progress, &mut reply, spend);
        if machine.query_slice(slice).is_some() {
            return Some(reply);
        }
        let old = machine.old_history_mut()?;
        // Time must advance, because the maintenance of index volumes pauses if it finds unfinished
        // work of an interrupted restore.
        conditions.now += MILLISECOND;
        old.advance(&conditions, &mut commands);
        for (token, file, command) in commands.drain(..) {
            let answer = match command {
                FileOrder::Read { offset, bytes, .. } => {
                    let mut whole: Option<Vec<u8>> = written.get(&file).cloned();
                    disk.edit(chapter_name(group, file), |it| {
                        _ = whole.get_or_insert(it.clone())
                    });
                    let part = |whole: Vec<u8>| whole.into_iter().skip(offset as usize).take(bytes);
                    whole.map(|whole| part(whole).collect())
                }
                FileOrder::Write(mut work) => {
                    let bytes = written.entry(file).insert_entry(Vec::new()).into_mut();
                    while !work.next_piece(1 << 16, bytes) {}
                    Some(Vec::new())
                }
                _ => None,
            };
            old.answer(token, answer.ok_or(FileError::Missing));
        }
    }
    None
}

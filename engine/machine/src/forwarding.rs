//! Forwards the methods of a wrapper to the state machine that it wraps.

use crate::hooks::{Hooks, Upkeep};
use crate::ids::Index;
use crate::old_history::{OldHistory, Recall};
use crate::state_machine::{
    Admission, Asker, Command, QueryCost, QueryProgress, QuerySlice, Refusal, RestoreError,
    StateMachine,
};

/// Implements the methods of `StateMachine` that concern chapters, by calling those of a field.
#[macro_export]
macro_rules! forward_chapters {
    ($($field:ident).+) => {
        $crate::forward_chapters!(self => self.$($field).+);
    };
    ($this:ident => $inner:expr) => {
        fn due_chapter(&$this) -> Option<u64> {
            $inner.due_chapter()
        }

        fn backlog(&$this) -> (u64, u64) {
            $inner.backlog()
        }

        fn next_chapter_piece(&mut $this, budget: usize, piece: &mut Vec<u8>) -> bool {
            $inner.next_chapter_piece(budget, piece)
        }

        fn hand_over_chapter(&mut $this) -> $crate::state_machine::Handover {
            $inner.hand_over_chapter()
        }

        fn take_back_chapters(&mut $this) {
            $inner.take_back_chapters();
        }

        fn attach_chapter(
            &mut $this,
            chapter: u64,
            bytes: ::std::sync::Arc<dyn $crate::state_machine::ChapterBytes>,
        ) -> Result<(), $crate::state_machine::RestoreError> {
            $inner.attach_chapter(chapter, bytes)
        }

        fn replace_chapter(
            &mut $this,
            chapter: u64,
            bytes: ::std::sync::Arc<dyn $crate::state_machine::ChapterBytes>,
        ) -> Result<(), $crate::state_machine::RestoreError> {
            $inner.replace_chapter(chapter, bytes)
        }

        fn chapters(&$this) -> u64 {
            $inner.chapters()
        }
    };
}

/// A boxed state machine cannot forward [`StateMachine::name`], which takes no `self`.
impl<M: StateMachine + ?Sized> StateMachine for Box<M> {
    fn admit(&self, operation: u8, payload: &[u8]) -> Result<Admission, Refusal> {
        (**self).admit(operation, payload)
    }

    fn apply(&mut self, command: Command<'_>, reply: &mut Vec<u8>) {
        (**self).apply(command, reply);
    }

    fn apply_for(&mut self, requester: Asker, command: Command<'_>, reply: &mut Vec<u8>) {
        (**self).apply_for(requester, command, reply);
    }

    fn query(&self, operation: u8, payload: &[u8], reply: &mut Vec<u8>) {
        (**self).query(operation, payload, reply);
    }

    fn query_cost(&self, operation: u8, payload: &[u8]) -> QueryCost {
        (**self).query_cost(operation, payload)
    }

    fn query_slice(&mut self, slice: QuerySlice<'_>) -> Option<Index> {
        (**self).query_slice(slice)
    }

    fn digest(&self) -> u128 {
        (**self).digest()
    }

    fn begin_snapshot(&mut self) -> bool {
        (**self).begin_snapshot()
    }

    fn next_snapshot_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        (**self).next_snapshot_piece(budget, piece)
    }

    fn abandon_snapshot(&mut self) {
        (**self).abandon_snapshot();
    }

    fn begin_restore(&mut self) {
        (**self).begin_restore();
    }

    fn restore_piece(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        (**self).restore_piece(piece)
    }

    fn end_restore(&mut self) -> Result<(), RestoreError> {
        (**self).end_restore()
    }

    forward_chapters!(self => **self);

    fn old_history(&self) -> Option<&dyn OldHistory> {
        (**self).old_history()
    }

    fn old_history_mut(&mut self) -> Option<&mut dyn OldHistory> {
        (**self).old_history_mut()
    }

    fn recall(&mut self, operation: u8, payload: &[u8], progress: &mut QueryProgress) -> Recall {
        (**self).recall(operation, payload, progress)
    }

    fn hooks(&self) -> Hooks<'_> {
        (**self).hooks()
    }

    fn hooks_mut(&mut self) -> &mut dyn Upkeep {
        (**self).hooks_mut()
    }
}

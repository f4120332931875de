//! Simulates an operator who accepts the loss of rows with `quorate backup accept-loss`, and checks the results.
//!
//! - Every range of rows that a leader reports as lost includes a chapter (a file of old history) of
//!   which no copy exists.
//! - A lookup may miss an old transfer, and a retry may create it again, only if such a range covers
//!   the transfer's time and, unless the range's index is lost too, its id.

use ledger::instruction::operation::{ACCEPT_LOSS, GET_LOST_ROWS};
use ledger::lost_rows::{LossReport, LostRows};
use machine::old_history::INDEX_FILES;
use zerocopy::{FromBytes, IntoBytes};

use super::copies::KEPT;
use super::load::Load;
use super::{SETTLED_NS, StoreRun, broken};
use crate::machine::SMALL_CHAPTER_ROWS;
use crate::object_store::File;
use crate::stack::SECOND;
use crate::verdict::{Broken, Scope};

const WAY_OUT: &str = "a loss can be accepted";

/// Returns the height of the index volume that a file belongs to, or 0 for a chapter.
///
/// A volume of height 1 indexes eight chapters, and a higher volume indexes eight volumes. File numbers
/// are described in docs/internals/formats-ledger.md.
const fn height_of(file: u64) -> u64 {
    file >> 59 & 15
}

impl StoreRun<'_> {
    /// Returns whether a file contains or indexes rows that the operator has accepted as lost.
    pub(super) fn is_given_up(&self, file: File) -> bool {
        self.losses_in(file.0, file.1).next().is_some()
    }

    /// Returns whether a file is an index volume of height 1 that covers both lost and surviving chapters.
    pub(super) fn is_irreplaceable(&self, file: File) -> bool {
        let is_gap = |loss: &LostRows| (loss.first.get() | loss.end.get()).is_multiple_of(8);
        let mut losses = self.losses_in(file.0, file.1);
        height_of(file.1) == 1 && self.is_given_up(file) && !losses.any(is_gap)
    }

    fn losses_in(&self, group: u64, file: u64) -> impl Iterator<Item = &LostRows> {
        let bits = 3 * height_of(file);
        let first = match file < INDEX_FILES {
            true => file,
            false => (file & ((1 << 57) - 1)) >> (bits + 6) << bits,
        };
        let own = self.accepted.iter().filter(move |(of, _)| *of == group);
        own.map(|(_, loss)| loss)
            .filter(move |loss| loss.first < first + (1 << bits) && loss.end > first)
    }

    /// Accepts the loss of the rows that a group's leader cannot find, and then reads some of those rows.
    pub(super) fn accept_loss(&mut self, group: u64) -> Result<(), Broken> {
        let (end, mut offered) = (self.world.now + SETTLED_NS, Vec::<LostRows>::new());
        while offered.is_empty()
            || self
                .send_as_operator(group, ACCEPT_LOSS, offered.as_bytes())?
                .is_none()
        {
            if self.world.now > end {
                let how = format!("nobody has {:?}\n{}", self.gone(), self.describe());
                return Err(broken(WAY_OUT, how));
            }
            self.pass(SECOND / 2)?;
            self.follow_advice()?;
            let gone = self.gone();
            if gone.iter().all(|(of, _)| *of != group) {
                return Ok(());
            }
            offered = self.offered_losses(group)?;
            let is_needless = |it: &&LostRows| {
                !(it.first.get()..it.end.get()).any(|chapter| gone.contains(&(group, chapter)))
            };
            if let Some(LostRows { first, end, .. }) = offered.iter().find(is_needless) {
                let how =
                    format!("chapters {first}..{end} of group {group} exist, and are called lost");
                return Err(broken(KEPT, format!("{how}\n{}", self.describe())));
            }
            if !offered.is_empty() {
                // The reference ledger still has the lost rows, so its answers differ from here on.
                self.world.chronicle.end_twin(Scope { cluster: 0, group });
            }
        }
        self.world.note_action(0, "loss-accepted");
        for stretch in offered {
            let [first, end] =
                [stretch.first, stretch.end].map(|it| it.get() * SMALL_CHAPTER_ROWS as u64);
            let within = self.chance.between(first, end - 1);
            self.load
                .repeat(group, [first.saturating_sub(1), within, end]);
            self.accepted.push((group, stretch));
        }
        Ok(())
    }

    /// Returns the losses that the leader has found, once its search has ended.
    fn offered_losses(&mut self, group: u64) -> Result<Vec<LostRows>, Broken> {
        let reply = self
            .send_as_operator(group, GET_LOST_ROWS, &[])?
            .unwrap_or_default();
        let Ok((report, rest)) = LossReport::read_from_prefix(&reply) else {
            return Ok(Vec::new());
        };
        let all = <[LostRows]>::ref_from_bytes(rest).expect("whole records follow");
        let is_final = report.is_searching == 0 && report.absent_peers == 0;
        let found = all.iter().skip(report.accepted.get() as usize);
        Ok(found.filter(|_| is_final).copied().collect())
    }

    /// Sends the operator's request, and returns the reply unless it is refused.
    fn send_as_operator(
        &mut self,
        group: u64,
        operation: u8,
        body: &[u8],
    ) -> Result<Option<Vec<u8>>, Broken> {
        let number = self
            .load
            .send_for_operator(self.world, group, operation, body);
        self.wait_until(SETTLED_NS, |run| Load::is_operator_idle(run.world))?;
        let done = self
            .world
            .history
            .done
            .iter()
            .rfind(|it| it.request.number == number);
        Ok(done.map(|done| done.reply.to_vec()))
    }

    /// Checks the answers that treated an old transfer as if it did not exist.
    pub(super) fn judge_forgotten(&self) -> Result<(), Broken> {
        for (group, id, timestamp) in Load::forgotten(self.world) {
            let covers = |it: &LostRows| {
                (it.is_gap() || it.ids().contains(&id))
                    && (it.timestamp_first.get()..=it.timestamp_last.get()).contains(&timestamp)
            };
            if !self
                .accepted
                .iter()
                .any(|(of, it)| *of == group && covers(it))
            {
                let how = format!(
                    "group {group} has forgotten the transfer {id:#x} of the time {timestamp}"
                );
                return Err(broken("no id is paid twice without a warning", how));
            }
        }
        Ok(())
    }
}

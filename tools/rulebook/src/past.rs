//! Reconstructs a group's past transfers as the rules saw them, by joining the group's stream of
//! changes with its audit trail.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use engine::changes::Source;
use engine::{Change, ChangeKind, GroupId};
use ledger::change::{ChangeEvent, ChangedAccount, ChangesFilter};
use ledger::instruction::operation::GET_CHANGES;
use ledger::limits::CHANGES_MAX;
use rules::facts::{Facts, Party};
use rules::trail::{Event, Subject};
use zerocopy::{FromZeros, IntoBytes};

use crate::stored::{self, ReadError, Recorded};

/// One step in the life of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransferStep {
    /// The transfer was made, as a single-phase or pending transfer, or it was posted in another region.
    Made,
    /// The transfer posted the pending transfer with this id.
    Posted(u128),
    /// The pending transfer with this id was voided, or has expired.
    Ended(u128),
}

/// A past transfer, with the marks (labels such as `frozen`) that its accounts had then.
pub(crate) struct Happening {
    pub(crate) time: u64,
    /// The number of the version of the rules that was in force, or 0 if there were no rules.
    pub(crate) version: u64,
    pub(crate) step: TransferStep,
    pub(crate) facts: Facts,
}

/// The marks and the version of the rules in force, at the current position in the audit trail.
struct Follower<'a> {
    records: VecDeque<Recorded>,
    names: &'a [String],
    /// The marks of each account and each owner. The flag in the key is true for an owner.
    marks: BTreeMap<(bool, u128), u32>,
    version: u64,
}

/// A placeholder for a version of the rules whose number is unknown, because the audit record that put it in force
/// is lost.
const UNKNOWN_VERSION: u64 = u64::MAX;

impl<'a> Follower<'a> {
    /// Reads the audit records that matter for the transfers within these times.
    fn read(
        source: &mut impl Source,
        group: u64,
        times: &Range<u64>,
        names: &'a [String],
        needs_marks: bool,
    ) -> Result<Self, ReadError> {
        let in_force = stored::version(source, group, 0)?.0.in_force.get();
        let (mut records, mut version) = (VecDeque::new(), 0);
        let read = stored::trail(source, group, |record| {
            let is_needed = match &record.entry.event {
                Event::Switch { .. } => true,
                Event::Change(change) => matches!(
                    change.subject,
                    Subject::Mark | Subject::Unmark | Subject::MarkOwner | Subject::UnmarkOwner
                ),
                Event::Outgoing { is_posted, .. } => *is_posted && times.contains(&record.time),
                _ => false,
            };
            if is_needed {
                records.push_front(record);
            }
        });
        if stored::is_cut(read)? {
            let loss = stored::last_loss(source, group)?;
            if needs_marks || loss.is_none_or(|loss| times.start <= loss) {
                return Err(ReadError::Lost(group));
            }
            let has_switched =
                (records.iter()).any(|one| matches!(one.entry.event, Event::Switch { .. }));
            version = if has_switched {
                UNKNOWN_VERSION
            } else {
                in_force
            };
        }
        Ok(Self {
            records,
            names,
            marks: BTreeMap::new(),
            version,
        })
    }

    /// Applies the audit records up to the change with this number, and passes their outgoing
    /// transfers to `each`. Timestamps cannot order records and changes, because an imported
    /// transfer has an old timestamp.
    fn advance(&mut self, number: u64, each: &mut impl FnMut(&Happening)) {
        while let Some(record) = self
            .records
            .pop_front_if(|record| record.position <= number)
        {
            match record.entry.event {
                Event::Change(change) => {
                    let bit = self
                        .names
                        .iter()
                        .position(|name| *name == change.name)
                        .map_or(0, |at| 1 << at);
                    let marks = self
                        .marks
                        .entry((change.ledger == 0, change.account))
                        .or_default();
                    *marks = if matches!(change.subject, Subject::Mark | Subject::MarkOwner) {
                        *marks | bit
                    } else {
                        *marks & !bit
                    };
                }
                Event::Outgoing { transfer, .. } => {
                    let mut facts = *transfer;
                    facts.debit.marks = self.marks_of(facts.debit.id, facts.debit.owner);
                    each(&Happening {
                        time: record.time,
                        version: record.version,
                        step: TransferStep::Made,
                        facts,
                    });
                }
                _ => self.version = record.version,
            }
        }
    }

    fn marks_of(&self, account: u128, owner: u128) -> u32 {
        let of = |key| self.marks.get(&key).copied().unwrap_or(0);
        of((false, account)) | of((true, owner))
    }
}

impl Happening {
    /// Converts a change to the form in which the rules see it, or returns `None` if it is not a step
    /// of a transfer. `marks_of` returns the marks of an account and its owner.
    pub(crate) fn of(
        event: &ChangeEvent,
        version: u64,
        marks_of: impl Fn(u128, u128) -> u32,
    ) -> Option<Self> {
        let (id, pending_id, ledger) = (
            event.transfer_id.get(),
            event.transfer_pending_id.get(),
            event.ledger.get(),
        );
        let step = match event.kind()? {
            ChangeKind::SinglePhase | ChangeKind::Pending => TransferStep::Made,
            ChangeKind::Posted => TransferStep::Posted(pending_id),
            ChangeKind::Voided => TransferStep::Ended(pending_id),
            ChangeKind::Expired => TransferStep::Ended(id),
            ChangeKind::Spent => return None,
        };
        let party = |one: &ChangedAccount| {
            Party::new(
                one.id.get(),
                one.user_data_128.get(),
                ledger,
                one.code.get(),
                marks_of(one.id.get(), one.user_data_128.get()),
            )
        };
        let mut facts = Facts::default();
        (facts.id, facts.amount, facts.ledger, facts.code) = (
            id,
            event.transfer_amount.get(),
            ledger,
            event.transfer_code.get(),
        );
        facts.user_data_128 = event.transfer_user_data_128.get();
        facts.user_data_64 = event.transfer_user_data_64.get();
        facts.user_data_32 = event.transfer_user_data_32.get();
        facts.is_pending = event.kind() == Some(ChangeKind::Pending);
        (facts.debit, facts.credit) = (party(&event.debit_account), party(&event.credit_account));
        Some(Self {
            time: event.timestamp.get(),
            version,
            step,
            facts,
        })
    }
}

/// Passes the transfers of a group within these times to `each`, in order of time. A mark's index
/// in `marks` is its bit in an account's marks.
///
/// If the group has lost audit records, only the times after the loss can be replayed, and only if `needs_marks` is
/// false. If the record that put a version in force is lost, the transfers under that version get [`UNKNOWN_VERSION`].
pub(crate) fn replay(
    source: &mut impl Source,
    group: u64,
    times: Range<u64>,
    marks: &[String],
    needs_marks: bool,
    mut each: impl FnMut(&Happening),
) -> Result<(), ReadError> {
    // A rule's running sum continues across a split of the group, so a ledger's whole past is replayed
    // for the group that has the ledger now.
    let directory = source.reassignments(GroupId(group))?;
    let mut each = |one: &Happening| {
        if directory
            .as_ref()
            .is_none_or(|it| it.group_of(one.facts.debit.ledger) == group)
        {
            each(one)
        }
    };
    let mut follower = Follower::read(source, group, &times, marks, needs_marks)?;
    let mut filter = ChangesFilter::new_zeroed();
    (filter.timestamp_min, filter.limit) = (times.start.into(), (CHANGES_MAX as u32).into());
    filter.reserved[0] = directory
        .as_ref()
        .map_or(0, |_| ChangesFilter::WITH_INHERITED_ROWS);
    loop {
        let page = source.records::<Change>(GroupId(group), GET_CHANGES, filter.as_bytes())?;
        for Change { number, event, .. } in page
            .iter()
            .take_while(|one| one.event.timestamp < times.end)
        {
            follower.advance(number.get(), &mut each);
            let marks_of = |account, owner| follower.marks_of(account, owner);
            Happening::of(event, follower.version, marks_of).inspect(&mut each);
        }
        match page.last() {
            Some(last)
                if page.len() == CHANGES_MAX
                    && page.iter().all(|one| one.event.timestamp < times.end) =>
            {
                filter.number_min = last.number + 1;
            }
            _ => break,
        }
    }
    follower.advance(u64::MAX, &mut each);
    Ok(())
}

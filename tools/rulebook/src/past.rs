//! Reads what has happened in a group as the rules saw it, by joining its changes with its audit trail.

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
pub(crate) enum Step {
    /// It was made, as a single-phase or pending transfer, or posted abroad.
    Made,
    /// It has posted the pending transfer with this id.
    Posted(u128),
    /// The pending transfer with this id was voided, or has expired.
    Ended(u128),
}

/// A transfer of the past, with its accounts' marks as they were then.
pub(crate) struct Happening {
    pub(crate) time: u64,
    /// The number of the version that was in force, or 0.
    pub(crate) version: u64,
    pub(crate) step: Step,
    pub(crate) facts: Facts,
}

/// The marks and the version in force, as far as the trail has been followed.
struct Follower<'a> {
    records: VecDeque<Recorded>,
    names: &'a [String],
    marks: BTreeMap<u128, u32>,
    version: u64,
}

impl Follower<'_> {
    /// Follows the trail up to a time, and passes on the outgoing transfers in it.
    fn advance(&mut self, time: u64, each: &mut impl FnMut(&Happening)) {
        while let Some(record) = self.records.pop_front_if(|record| record.time <= time) {
            match record.entry.event {
                Event::Change(change) => {
                    let bit = self
                        .names
                        .iter()
                        .position(|name| *name == change.name)
                        .map_or(0, |at| 1 << at);
                    let marks = self.marks.entry(change.account).or_default();
                    *marks = if change.subject == Subject::Mark {
                        *marks | bit
                    } else {
                        *marks & !bit
                    };
                }
                Event::Outgoing { transfer, .. } => {
                    let mut facts = *transfer;
                    facts.debit.marks = self.marks_of(facts.debit.id);
                    each(&Happening {
                        time: record.time,
                        version: record.version,
                        step: Step::Made,
                        facts,
                    });
                }
                _ => self.version = record.version,
            }
        }
    }

    fn marks_of(&self, account: u128) -> u32 {
        self.marks.get(&account).copied().unwrap_or(0)
    }

    fn happening(&self, event: &ChangeEvent) -> Option<Happening> {
        let (id, pending_id, ledger) = (
            event.transfer_id.get(),
            event.transfer_pending_id.get(),
            event.ledger.get(),
        );
        let step = match event.kind()? {
            ChangeKind::SinglePhase | ChangeKind::Pending => Step::Made,
            ChangeKind::Posted => Step::Posted(pending_id),
            ChangeKind::Voided => Step::Ended(pending_id),
            ChangeKind::Expired => Step::Ended(id),
            ChangeKind::Spent => return None,
        };
        let party = |one: &ChangedAccount| {
            Party::new(
                one.id.get(),
                one.user_data_128.get(),
                ledger,
                one.code.get(),
                self.marks_of(one.id.get()),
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
        Some(Happening {
            time: event.timestamp.get(),
            version: self.version,
            step,
            facts,
        })
    }
}

/// Passes the transfers of a group within these times to `each`, in order of time. `marks` are the
/// names of the bits that the accounts' marks get.
pub(crate) fn replay(
    source: &mut impl Source,
    group: u64,
    times: Range<u64>,
    marks: &[String],
    mut each: impl FnMut(&Happening),
) -> Result<(), ReadError> {
    let mut records = VecDeque::new();
    stored::trail(source, group, |record| {
        let is_needed = match &record.entry.event {
            Event::Switch { .. } => true,
            Event::Change(change) => matches!(change.subject, Subject::Mark | Subject::Unmark),
            Event::Outgoing { is_posted, .. } => *is_posted && times.contains(&record.time),
            _ => false,
        };
        if is_needed {
            records.push_front(record);
        }
    })?;
    let mut follower = Follower {
        records,
        names: marks,
        marks: BTreeMap::new(),
        version: 0,
    };
    let mut filter = ChangesFilter::new_zeroed();
    (filter.timestamp_min, filter.limit) = (times.start.into(), (CHANGES_MAX as u32).into());
    loop {
        let page = source.records::<Change>(GroupId(group), GET_CHANGES, filter.as_bytes())?;
        for event in page
            .iter()
            .map(|change| &change.event)
            .take_while(|event| event.timestamp < times.end)
        {
            follower.advance(event.timestamp.get(), &mut each);
            follower.happening(event).inspect(&mut each);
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

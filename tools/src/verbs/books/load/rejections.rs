//! The reasons why the ledger would refuse a row, and the error that lists them.

use super::file_refused;
use crate::failure::Failure;
use crate::instants::display_instant;
use crate::statuses;
use crate::verbs::books::booking::Booked;

/// The number of rows that an error lists.
const LISTED_MAX: usize = 10;

/// The reason why the ledger would refuse a row.
#[derive(Clone, Copy)]
pub(super) enum Rejection {
    /// The row would get this status.
    Status(&'static str),
    /// An imported row is not later than the imported row on this line.
    NotAfterImport(usize),
    /// An imported row follows the row on this line, which is not imported.
    AfterOrdinary(usize),
    /// An imported row is not later than the newest stored row of its group, which has this timestamp.
    NotAfterNewest(u64),
    /// An imported transfer has the timestamp of a stored account, or the other way round.
    TimestampTaken,
    NotAfterAccount(u128),
    NoAccount(u128),
    AccountInLedger(u128, u32),
    AccountClosed(u128),
    NoPending(u128),
    /// The row would overdraw this account, which later rows would fund.
    CoveredLater(u128),
    /// The row's id is stored with other values, in this ledger.
    StoredDifferently(u32),
}

/// The index of a row in its part of the file, and the reason why it would be refused.
pub(super) type Found = (usize, Rejection);

/// The first rejections of a file with their line numbers, and the count of the further rejections.
#[derive(Default)]
pub(super) struct Rejections {
    listed: Vec<(usize, Rejection)>,
    others: usize,
}

impl Rejections {
    pub(super) fn extend(&mut self, with_lines: impl IntoIterator<Item = (usize, Rejection)>) {
        let mut all = with_lines.into_iter();
        let room = LISTED_MAX - self.listed.len();
        self.listed.extend(all.by_ref().take(room));
        self.others += all.count();
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.listed.is_empty()
    }

    /// Fails if any row would be refused.
    pub(super) fn refuse<T: Booked>(&self, file: &str) -> Result<(), Failure> {
        if self.is_empty() {
            return Ok(());
        }
        let mut faults = Vec::from_iter(self.listed.iter().map(|(line, rejection)| {
            let (cause, fix) = rejection.explained::<T>();
            (format!("line {line}: {cause}"), fix)
        }));
        if self.others > 0 {
            let cause = format!("{} further rows would be refused", self.others);
            faults.push((cause, faults[0].1.clone()));
        }
        Err(file_refused(faults.into_iter(), file))
    }
}

impl Rejection {
    /// Returns the cause and the fix.
    fn explained<T: Booked>(self) -> (String, String) {
        const ORDER: &str =
            "import the history before anything newer, in the order of its timestamps";
        const UNIQUE: &str =
            "sort the rows by their timestamps, and add a nanosecond to each that repeats one";
        let (cause, fix) = match self {
            Self::Status(name) => {
                let status = statuses::named(name)
                    .into_iter()
                    .find(|one| one.of == T::NAME || one.of == "details");
                let (meaning, fix) = status.map(|one| (one.meaning, one.fix)).unwrap_or_default();
                return (format!("the ledger would answer {name}. {meaning}"), fix);
            }
            Self::AfterOrdinary(line) => (
                format!("an imported row cannot follow line {line}, which is not imported"),
                ORDER,
            ),
            Self::NotAfterImport(line) => (
                format!("the timestamp is not later than that of line {line}"),
                UNIQUE,
            ),
            Self::NotAfterNewest(time) => (
                format!(
                    "the timestamp is not later than the newest of its group's {}, which is {}",
                    T::NAME,
                    display_instant(time)
                ),
                ORDER,
            ),
            Self::TimestampTaken => (
                "an account and a transfer would have the same timestamp".to_owned(),
                "add a nanosecond to the timestamp",
            ),
            Self::NotAfterAccount(id) => (
                format!("the timestamp is not later than that of account {id}"),
                "import the accounts too, with timestamps before their first transfers",
            ),
            Self::NoAccount(id) => (
                format!("there is no account {id}"),
                "create or load the accounts first",
            ),
            Self::AccountInLedger(id, ledger) => (
                format!("account {id} is in ledger {ledger}, and the row is not"),
                "correct the row's ledger or its account",
            ),
            Self::AccountClosed(id) => (
                format!("account {id} is closed"),
                "reopen the account first, or remove the row",
            ),
            Self::StoredDifferently(ledger) => (
                format!("the id is already booked with other values, in ledger {ledger}"),
                "restore the row as it was booked, or give it a new id; what is booked cannot be changed",
            ),
            Self::CoveredLater(id) => (
                format!("account {id} would be overdrawn here, and only later rows cover that"),
                "put the oldest row first; or give --exact to have such rows refused and their ids spent",
            ),
            Self::NoPending(id) => (
                format!("there is no transfer {id}, and no row above makes it pending"),
                "load the pending transfers first",
            ),
        };
        (cause, fix.to_owned())
    }
}

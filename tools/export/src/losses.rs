//! Reads the remaining rows of a group after an operator has accepted the loss of old rows.

use bytes::Bytes;
use engine::changes::Source;
use engine::{ClientError, GroupId};
use ledger::change::ChangesFilter;
use ledger::instruction::operation::{GET_BALANCES_AT, GET_CHANGES, GET_LOST_ROWS};
use ledger::lost_rows::LossReport;
use ledger::period::Moment;
use zerocopy::FromBytes;

/// Wraps a source so that reads skip lost rows, if an operator has accepted their loss.
pub(crate) struct Remains<'a, S> {
    source: &'a mut S,
    pub(crate) rows_lost: u64,
}

impl<'a, S: Source> Remains<'a, S> {
    pub(crate) fn of(source: &'a mut S, group: GroupId) -> Result<Self, ClientError> {
        let rows_lost = match source.query(group, GET_LOST_ROWS, &[]) {
            // Assume no loss if the caller may not read all ledgers.
            Err(ClientError::Refused(_)) => 0,
            Err(error) if error.is_unknown_operation() => 0,
            reply => accepted_rows(&reply?).unwrap_or(0),
        };
        Ok(Self { source, rows_lost })
    }
}

fn accepted_rows(reply: &[u8]) -> Option<u64> {
    let report = LossReport::read_from_prefix(reply).ok()?.0;
    let chapters = LossReport::accepted_in(reply).map(|lost| (lost.end - lost.first).get());
    Some(chapters.sum::<u64>() * report.chapter_rows.get())
}

impl<S: Source> Source for Remains<'_, S> {
    fn query(&mut self, group: GroupId, operation: u8, body: &[u8]) -> Result<Bytes, ClientError> {
        let mut body = body.to_vec();
        match operation {
            _ if self.rows_lost == 0 => {}
            GET_CHANGES => {
                if let Ok(filter) = ChangesFilter::mut_from_bytes(&mut body) {
                    filter.reserved[0] = ChangesFilter::WITHOUT_LOST_ROWS;
                }
            }
            GET_BALANCES_AT => {
                for moment in <[Moment]>::mut_from_bytes(&mut body).into_iter().flatten() {
                    moment.reserved.set(Moment::WITHOUT_CHANGED);
                }
            }
            _ => {}
        }
        self.source.query(group, operation, &body)
    }
}

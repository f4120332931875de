//! The reads of the ledger. Each is a cursor that can be interrupted after every small step.
//!
//! - A read changes nothing, and never sees a partly executed command.
//! - Its reply reflects the state at a single instant, however many time slices the read takes. The exceptions are the
//!   reads of details, of open holds and of the parts of a cut, and the checks of ids. Each of their results reflects a
//!   single instant, but different results may reflect different instants.
//! - A step takes a time that does not grow with the tables.

mod account_changes;
pub(crate) mod accounts;
pub mod audit;
pub(crate) mod changes;
pub(crate) mod credit_limits;
pub(crate) mod customers;
pub(crate) mod cut;
pub(crate) mod details;
pub(crate) mod holds;
pub(crate) mod id_check;
pub(crate) mod payments;
pub(crate) mod periods;
pub(crate) mod trail;
pub(crate) mod transactions;
pub(crate) mod transfers;
pub(crate) mod trial;
mod walk;

use zerocopy::little_endian::U128;
use zerocopy::{FromBytes, Immutable, IntoBytes};

use crate::tables::books::Books;
use crate::tables::cursors::{Cursor, Slice};

/// The cost of reading a row that may be in a chapter. Reading a row in memory costs 1.
const ROW: usize = 16;
/// The cost of a search in one index. Reading a row in memory costs 1.
const SEARCH: usize = 32;

/// Makes a cursor from a function that reads only rows that never change.
fn cursor(advance: impl FnMut(&mut Slice<'_>) -> bool + Clone + Send + 'static) -> Box<dyn Cursor> {
    Box::new(advance)
}

/// Makes a cursor that calls `find` for each id in the body, and appends any result to the reply.
fn each_id<T: IntoBytes + Immutable>(
    find: impl Fn(&Books, u128) -> Option<T> + Clone + Send + 'static,
) -> Box<dyn Cursor> {
    let mut done = 0;
    cursor(move |slice| {
        let ids = <[U128]>::ref_from_bytes(slice.body).unwrap_or_default();
        for id in ids.iter().skip(done) {
            if let Some(found) = find(slice.books, id.get()) {
                slice.reply.extend_from_slice(found.as_bytes());
            }
            done += 1;
            if !(slice.spend)(SEARCH) {
                break;
            }
        }
        done >= ids.len()
    })
}

/// Makes a cursor for a read whose reply is already known, because it is small or is a plain copy.
pub(crate) fn known(reply: Vec<u8>) -> Box<dyn Cursor> {
    cursor(move |slice| {
        slice.reply.extend_from_slice(&reply);
        true
    })
}

//! The body layouts of the operations that clients may call, both TigerBeetle's and Quorate's own.

use ledger::instruction::operation::{LOOKUP_DETAILS, LOOKUP_LOCAL_TRANSFERS, PUT_ATTACHMENTS};
use ledger::operations::{Body, OPERATIONS, Operation};
use net::tigerbeetle::operation::Shape;

/// Returns the layout of an operation's request and reply, or `None` if clients cannot call the
/// operation.
pub(crate) const fn shape_of(operation: u8) -> Option<Shape> {
    match Operation::find(operation) {
        Some(row)
            if row.has_calls
                || matches!(
                    operation,
                    PUT_ATTACHMENTS | LOOKUP_DETAILS | LOOKUP_LOCAL_TRANSFERS
                ) =>
        {
            shape(row)
        }
        _ => Shape::of(operation),
    }
}

const fn shape(row: &Operation) -> Option<Shape> {
    let (event_bytes, filters) = match row.body {
        Body::Elements { bytes, .. } => (bytes, false),
        Body::Filter { bytes, .. } => (bytes, true),
        Body::Framed => return None,
    };
    Some(Shape {
        event_bytes,
        result_bytes: row.reply_bytes,
        filters,
        batched: true,
    })
}

// Check that the ledger crate and the protocol crate agree on the layout of every operation.
const _: () = {
    let mut at = 0;
    while at < OPERATIONS.len() {
        let row = &OPERATIONS[at];
        if let (Some(theirs), Some(ours)) = (Shape::of(row.number), shape(row)) {
            assert!(ours.event_bytes == theirs.event_bytes);
            assert!(ours.result_bytes == theirs.result_bytes);
            assert!(ours.filters == theirs.filters);
        }
        assert!(!row.has_calls || shape(row).is_some());
        at += 1;
    }
};

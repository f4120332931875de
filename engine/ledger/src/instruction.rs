//! The ledger's request types and operation constants, generated from the table
//! [`operations`](mod@crate::operations).
//!
//! - A `Write` may change the state. A `Read` borrows the ledger immutably, so it cannot.
//! - A body is an array of at most [`EVENTS_MAX`] complete elements.

use zerocopy::little_endian::U128;
use zerocopy::{FromBytes, Immutable, KnownLayout, Unaligned};

pub use crate::operations::OPERATIONS;
use crate::operations::records::*;
use crate::records::customers::{Customer, WhoHas};
use crate::records::cut::CutStep;
use crate::records::directory::NextVersion;
use crate::records::payment::{Numbers, Since};
use crate::records::regime::{EventId, Signed, Trail, VersionNumber};
use crate::records::transaction::{Framed, Open, Reserves, Resolves, Seen};
use crate::records::trial::TrialPage;

/// The type of a parsed body.
macro_rules! view {
    ($life:lifetime ()) => { () };
    ($life:lifetime [$element:ident; $max:ident]) => { &$life [$element] };
    ($life:lifetime ($filter:ident)) => { &$life $filter };
    ($life:lifetime {$framed:ident}) => { $framed<$life> };
}

/// Parses a body without copying it.
macro_rules! parse {
    ($body:ident ()) => {
        elements::<u8>($body, 0).map(|_| ())
    };
    ($body:ident [$element:ident; $max:ident]) => {
        elements($body, $max)
    };
    ($body:ident ($filter:ident)) => {
        one($body)
    };
    ($body:ident {$framed:ident}) => {
        $framed::parse($body).ok_or(InstructionError::UnevenBody {
            bytes: $body.len(),
            element: $framed::ELEMENT_BYTES,
        })
    };
}

macro_rules! define {
    (
        writes {$(
            $(#[doc = $write_doc:literal])*
            $write:literal $WRITE:ident $Write:ident $write_body:tt => $write_reply:tt $write_calls:tt;
        )*}
        reads {$(
            $(#[doc = $read_doc:literal])*
            $read:literal $READ:ident $Read:ident $read_body:tt => $read_reply:tt $read_calls:tt;
        )*}
    ) => {
        /// The operation numbers.
        pub mod operation {
            $($(#[doc = $write_doc])* pub const $WRITE: u8 = $write;)*
            $($(#[doc = $read_doc])* pub const $READ: u8 = $read;)*
        }

        /// A request that may change the state: it travels through the log.
        #[derive(Debug)]
        pub(crate) enum Write<'a> {
            $($Write(view!('a $write_body)),)*
        }

        /// A request that changes nothing.
        #[derive(Debug)]
        #[expect(dead_code, reason = "a lookup reads its checked body anew in each slice")]
        pub(crate) enum Read<'a> {
            $($Read(view!('a $read_body)),)*
        }

        impl<'a> Request<'a> {
            /// Parses a request without copying its body.
            ///
            /// # Errors
            /// Fails if the operation is unknown, or if the body is not valid for the operation.
            pub(crate) fn parse(operation: u8, body: &'a [u8]) -> Result<Self, InstructionError> {
                Ok(match operation {
                    $($write => Self::Write(Write::$Write(parse!(body $write_body)?)),)*
                    $($read => Self::Read(Read::$Read(parse!(body $read_body)?)),)*
                    unknown => return Err(InstructionError::UnknownOperation(unknown)),
                })
            }
        }
    };
}

/// A parsed request: an operation and a borrowed view of its body.
#[derive(Debug)]
pub(crate) enum Request<'a> {
    Write(Write<'a>),
    Read(Read<'a>),
}

crate::operations!(define);

/// The reason why a request is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InstructionError {
    /// No operation has this number.
    #[error("the ledger has no operation {0}")]
    UnknownOperation(u8),
    /// The body's size is not a multiple of the element size.
    #[error("a body of {bytes} bytes is not a whole number of elements of {element} bytes")]
    UnevenBody {
        /// The size of the body in bytes.
        bytes: usize,
        /// The size of one element in bytes.
        element: usize,
    },
    /// The body has more elements than a request may have, or the operation takes no body.
    #[error("a body of {elements} elements is above the maximum of {elements_max}")]
    TooMany {
        /// The number of elements in the body.
        elements: usize,
        /// The maximum number of elements for this operation.
        elements_max: usize,
    },
    /// The operation takes one filter and got none.
    #[error("the operation takes one filter")]
    NoFilter,
}

fn elements<T>(body: &[u8], elements_max: usize) -> Result<&[T], InstructionError>
where
    T: FromBytes + Immutable + KnownLayout + Unaligned,
{
    let (bytes, element) = (body.len(), size_of::<T>());
    let view =
        <[T]>::ref_from_bytes(body).map_err(|_| InstructionError::UnevenBody { bytes, element })?;
    if view.len() > elements_max {
        return Err(InstructionError::TooMany {
            elements: view.len(),
            elements_max,
        });
    }
    Ok(view)
}

fn one<T>(body: &[u8]) -> Result<&T, InstructionError>
where
    T: FromBytes + Immutable + KnownLayout + Unaligned,
{
    elements(body, 1)?.first().ok_or(InstructionError::NoFilter)
}

#[cfg(test)]
mod tests {
    use super::{InstructionError, Request, Write, operation};
    use crate::records::limits::EVENTS_MAX;

    fn check(operation: u8, bytes: usize, expected: Result<(), InstructionError>) {
        let body = vec![0; bytes];
        let parsed = Request::parse(operation, &body).map(|_| ());
        assert_eq!(parsed, expected, "operation {operation} with {bytes} bytes");
    }

    fn too_many(elements: usize, elements_max: usize) -> InstructionError {
        InstructionError::TooMany {
            elements,
            elements_max,
        }
    }

    #[test]
    fn bodies_are_whole_numbers_of_elements_within_bounds() {
        for op in [operation::CREATE_ACCOUNTS, operation::CREATE_TRANSFERS] {
            check(op, 0, Ok(()));
            check(op, 128, Ok(()));
            check(
                op,
                127,
                Err(InstructionError::UnevenBody {
                    bytes: 127,
                    element: 128,
                }),
            );
            check(op, EVENTS_MAX * 128, Ok(()));
            check(
                op,
                (EVENTS_MAX + 1) * 128,
                Err(too_many(EVENTS_MAX + 1, EVENTS_MAX)),
            );
        }
        for op in [operation::LOOKUP_ACCOUNTS, operation::LOOKUP_TRANSFERS] {
            check(op, 16, Ok(()));
            check(
                op,
                17,
                Err(InstructionError::UnevenBody {
                    bytes: 17,
                    element: 16,
                }),
            );
        }
        for (op, size) in [
            (137, 64),
            (142, 128),
            (143, 128),
            (144, 64),
            (145, 64),
            (203, 64),
            (201, 64),
        ] {
            check(op, size, Ok(()));
            check(op, 0, Err(InstructionError::NoFilter));
            check(op, 2 * size, Err(too_many(2, 1)));
            check(
                op,
                size - 1,
                Err(InstructionError::UnevenBody {
                    bytes: size - 1,
                    element: size,
                }),
            );
        }
        for op in [operation::PULSE, operation::AUDIT] {
            check(op, 0, Ok(()));
            check(op, 1, Err(too_many(1, 0)));
        }
        for op in [0, 127, 129, 136, 138, 139, 148, 199, 255] {
            check(op, 0, Err(InstructionError::UnknownOperation(op)));
        }
    }

    #[test]
    fn a_body_is_read_at_any_address() {
        let bytes = [7; 129];
        for start in 0..2 {
            let body = &bytes[start..start + 128];
            let Ok(Request::Write(Write::CreateTransfers(events))) = Request::parse(147, body)
            else {
                panic!("128 bytes are one transfer");
            };
            assert_eq!(events[0].code.get(), 0x0707);
        }
    }
}

//! Describes each operation of the ledger for code that forwards requests without executing them:
//! the layout of its body, the roles that may send it, and its numbers within a session.
//!
//! All of this is generated from one table, in which an operation is one row.

#[macro_use]
mod table;

use zerocopy::FromBytes;

use self::records::*;
use crate::records::selection::{Selection, Selects, Timed};

/// Expands to the `Body` value that describes the layout of an operation's body.
macro_rules! layout {
    (() $reply:tt) => {
        Body::Elements {
            bytes: 1,
            elements_max: 0,
        }
    };
    ([$element:ident; $max:ident] $reply:tt) => {
        Body::Elements {
            bytes: size_of::<$element>(),
            elements_max: $max,
        }
    };
    (($filter:ident) ($result:ident)) => {
        Body::Filter {
            bytes: size_of::<$filter>(),
            selection: |body| Some($filter::ref_from_bytes(body).ok()?.selection()),
            time_at: $result::TIME_AT,
        }
    };
    ({$framed:ident} $reply:tt) => {
        Body::Framed
    };
}

macro_rules! bytes_of {
    (()) => {
        0
    };
    (($result:ident)) => {
        size_of::<$result>()
    };
}

macro_rules! has_calls {
    ({}) => {
        false
    };
    ({$rust:ident, $c:ident}) => {
        true
    };
}

macro_rules! describe {
    ($($section:ident {$(
        $(#[doc = $doc:literal])*
        $number:literal $NAME:ident $Variant:ident $body:tt => $reply:tt $calls:tt
        by [$($role:ident)*] $(once [$once:literal $told:literal])?;
    )*})*) => {
        /// All operations of the ledger.
        pub const OPERATIONS: &[Operation] = &[$($(Operation {
            number: $number,
            name: stringify!($NAME),
            writes: matches!(stringify!($section).as_bytes(), b"writes"),
            body: layout!($body $reply),
            reply_bytes: bytes_of!($reply),
            has_calls: has_calls!($calls),
        },)*)*];

        impl Operation {
            /// Returns whether a certificate with this role may send the operation.
            #[must_use]
            pub fn is_allowed_for(&self, role: Role) -> bool {
                match self.number {
                    $($($number => [$(Role::$role),*].contains(&role),)*)*
                    _ => false,
                }
            }

            /// Returns the two operation numbers under which this write is sent in a client session, where it is
            /// executed exactly once. With the second number, the client's identity follows the body.
            #[must_use]
            pub const fn session_numbers(&self) -> Option<[u8; 2]> {
                match self.number {
                    $($($($number => Some([$once, $told]),)?)*)*
                    _ => None,
                }
            }
        }
    };
}

operation_table!(describe);

/// The role of a certificate, as far as it matters for the ledger's operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// An application, which moves money.
    Client,
    /// An auditor, who only reads.
    Auditor,
    /// An administrator of the cluster.
    Operator,
}

/// The types and limits that the table of operations refers to.
pub mod records {
    pub use zerocopy::little_endian::{U64, U128};

    pub use crate::execute::capacity::{Capacity, Reserved, TableRows};
    pub use crate::query::audit::Audit;
    pub use crate::records::account::{Account, AccountBalance};
    pub use crate::records::amendment::Amendment;
    pub use crate::records::change::{Change, ChangeEvent, ChangeEventsFilter, ChangesFilter};
    pub use crate::records::credit_limit::{CreditLimit, CreditLimitFilter};
    pub(crate) use crate::records::detail_lookup::DETAIL_KEYS_MAX;
    pub use crate::records::detail_lookup::{DetailKey, DetailPart};
    pub(crate) use crate::records::erasure::ERASURE_BOUNDS;
    pub use crate::records::filter::{AccountFilter, QueryFilter, TransferFilter};
    pub use crate::records::id_check::{ANNOUNCEMENT_MAX, Finding, QUESTION_MAX, SETTING_BYTES};
    pub(crate) use crate::records::limits::RAISES_MAX;
    pub use crate::records::limits::{EVENTS_MAX, MOMENTS_MAX};
    pub(crate) use crate::records::mark::BarrierBody;
    pub use crate::records::mark::{Marked, Marks};
    pub use crate::records::payment::{PaymentPart, PaymentTrace};
    pub use crate::records::period::{AccountSums, BalanceAt, Moment, SumsFilter};
    pub use crate::records::pieces::AttachmentEvent;
    pub use crate::records::status::CreateResult;
    pub use crate::records::transaction::{Answer, OpenTransaction};
    pub use crate::records::transfer::Transfer;
    pub use crate::tables::partners::PartnerPayment;
    pub(crate) use journal::lost_rows::LOSSES_MAX;
    pub use journal::lost_rows::LostRows;
}

/// The description of an operation, for code that forwards requests without executing them.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    /// The operation's number on the wire.
    pub number: u8,
    /// The name of the operation's constant, such as `CREATE_ACCOUNTS`.
    pub name: &'static str,
    /// True if the operation may change the state, and must therefore go through the log.
    pub writes: bool,
    /// The layout of the request body.
    pub body: Body,
    /// The size of one element of the reply, in bytes.
    pub reply_bytes: usize,
    /// True if the Rust and C clients have a function for this operation.
    pub has_calls: bool,
}

/// The layout of a request's body.
#[derive(Clone, Copy, Debug)]
pub enum Body {
    /// The body is an array of fixed-size elements, or is empty.
    Elements {
        /// The size of one element in bytes.
        bytes: usize,
        /// The maximum number of elements.
        elements_max: usize,
    },
    /// The body is a single filter.
    Filter {
        /// The size of the filter in bytes.
        bytes: usize,
        /// Extracts the fields that are needed to merge the replies of several groups. It returns
        /// `None` if the bytes are not such a filter.
        selection: fn(&[u8]) -> Option<Selection>,
        /// The offset of the timestamp in an element of the reply.
        time_at: usize,
    },
    /// The body has a structure of its own, such as headers that are each followed by events.
    Framed,
}

impl Operation {
    /// Returns the operation with this number, or `None` if there is none.
    #[must_use]
    pub const fn find(number: u8) -> Option<&'static Operation> {
        let mut at = 0;
        while at < OPERATIONS.len() {
            if OPERATIONS[at].number == number {
                return Some(&OPERATIONS[at]);
            }
            at += 1;
        }
        None
    }
}

/// Returns the ledger, limit and order of an operation's filter. Returns the default value if the
/// body is not such a filter.
#[must_use]
pub fn selection(operation: u8, body: &[u8]) -> Selection {
    let selection = match Operation::find(operation).map(|row| &row.body) {
        Some(Body::Filter { selection, .. }) => selection(body),
        _ => None,
    };
    selection.unwrap_or_default()
}

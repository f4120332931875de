//! The name of a request's sender, and its encoding in a log entry.
//!
//! A state machine requests names with [`crate::hooks::Admitting::needs_caller`]. The leader
//! then replaces the request's operation with [`NAMED`], and appends this to its payload:
//!
//! ```text
//! bytes  field
//!     n  the caller's name, in ASCII
//!     1  the length of the name
//!     1  the request's own operation
//! ```

use std::fmt;

use crate::state_machine::StateMachine;

/// The operation of a request that carries its caller's name. No client may send this operation. A state machine that
/// requests caller names must not use the number for anything else.
pub const NAMED: u8 = 245;

/// The name of whoever has sent a request, such as `client/cards`, `peering` or `local`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Caller {
    bytes: [u8; Self::BYTES_MAX],
    length: u8,
}

impl Caller {
    /// The maximum length of a name in bytes, which is enough for the name in any certificate.
    pub const BYTES_MAX: usize = 54;

    /// A client that has no certificate.
    pub const LOCAL: Self = Self::new("local").expect("it is a name");

    /// A node's resolver, which finishes abandoned cross-group transactions, and also copies versions
    /// of the rules to all groups.
    pub const RESOLVER: Self = Self::new("resolver").expect("it is a name");

    /// A node's peering port, which passes on the requests that arrive from other regions.
    pub const PEERING: Self = Self::new("peering").expect("it is a name");

    /// Returns the caller with this name, or `None` unless it has 1 to 54 visible ASCII characters.
    #[must_use]
    pub const fn new(name: &str) -> Option<Self> {
        Self::of_bytes(name.as_bytes())
    }

    /// Acts as [`Self::new`] for bytes from the network or the log.
    #[must_use]
    pub const fn of_bytes(name: &[u8]) -> Option<Self> {
        if name.is_empty() || name.len() > Self::BYTES_MAX {
            return None;
        }
        let (mut bytes, mut at) = ([0; Self::BYTES_MAX], 0);
        while at < name.len() {
            if !name[at].is_ascii_graphic() {
                return None;
            }
            bytes[at] = name[at];
            at += 1;
        }
        let length = name.len() as u8;
        Some(Self { bytes, length })
    }

    /// Prefixes a name that has no role with the client role (`client/NAME`), unless the name is one of this type's
    /// constants.
    ///
    /// The rules restrict only clients, so a name without a role would otherwise have every right.
    #[must_use]
    pub const fn with_role(self) -> Self {
        const CLIENT: &[u8] = b"client/";
        let (name, mut at) = (self.bytes.split_at(self.length as usize).0, 0);
        while at < name.len() && name[at] != b'/' {
            at += 1;
        }
        if at < name.len() || matches!(self, Self::LOCAL | Self::RESOLVER | Self::PEERING) {
            return self;
        }
        // Every name from a certificate fits together with the prefix. A longer name is dropped, which leaves a client
        // without rights.
        let kept = if CLIENT.len() + at <= Self::BYTES_MAX {
            at
        } else {
            0
        };
        let mut bytes = [0; Self::BYTES_MAX];
        let (role, rest) = bytes.split_at_mut(CLIENT.len());
        role.copy_from_slice(CLIENT);
        rest.split_at_mut(kept)
            .0
            .copy_from_slice(name.split_at(kept).0);
        let length = (CLIENT.len() + kept) as u8;
        Self { bytes, length }
    }

    /// Returns the name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.bytes[..self.length.into()]).expect("it is ASCII")
    }

    /// Returns whether the caller is an application, with or without a certificate.
    #[must_use]
    pub fn is_client(&self) -> bool {
        *self == Self::LOCAL || self.bytes.starts_with(b"client/")
    }

    /// Wraps an operation and its payload with this caller's name, and returns the payload of the resulting [`NAMED`]
    /// request.
    #[must_use]
    pub fn name(&self, operation: u8, payload: &[u8]) -> Vec<u8> {
        [payload, self.as_str().as_bytes(), &[self.length, operation]].concat()
    }
}

/// Returns whether a request lacks its caller's name, although the state machine now requires the name.
#[inline]
pub fn is_missing(machine: &dyn StateMachine, operation: u8) -> bool {
    operation != NAMED && machine.hooks().admitting.needs_caller(operation)
}

/// Unwraps a request. Returns its caller, if it names one, and its original operation and payload. A malformed request
/// keeps the operation [`NAMED`], which no state machine knows.
#[inline]
#[must_use]
pub fn split(operation: u8, payload: &[u8]) -> (Option<Caller>, u8, &[u8]) {
    let named = || {
        let (rest, [length, operation]) = payload.split_last_chunk()?;
        let (payload, name) = rest.split_at(rest.len().checked_sub(usize::from(*length))?);
        (*operation != NAMED).then_some((Some(Caller::of_bytes(name)?), *operation, payload))
    };
    let named = if operation == NAMED { named() } else { None };
    named.unwrap_or((None, operation, payload))
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

#[test]
fn a_named_request_splits_into_what_it_was_made_of_and_a_malformed_one_stays() {
    let caller = Caller::new("client/cards").expect("a name");
    for payload in [&[][..], &[3, 147], &[0; 128]] {
        let named = caller.name(147, payload);
        assert_eq!(split(NAMED, &named), (Some(caller), 147, payload));
        assert_eq!(split(147, &named), (None, 147, &named[..]));
    }
    let nested = caller.name(NAMED, &caller.name(147, &[]));
    for wrong in [
        &[][..],
        &[147],
        &[0, 147],
        b"a\x02\x93",
        b" \x01\x93",
        &nested,
    ] {
        assert_eq!(split(NAMED, wrong), (None, NAMED, wrong));
    }
}

#[test]
fn a_name_without_a_role_is_that_of_a_client() {
    let with_role = |name: &str| Caller::new(name).expect("a name").with_role();
    assert_eq!(with_role("cards"), with_role("client/cards"));
    assert_eq!(with_role(&"x".repeat(50)).as_str(), "client/");
    for known in [Caller::LOCAL, Caller::RESOLVER, Caller::PEERING] {
        assert_eq!(known.with_role(), known);
    }
    assert_eq!(with_role("auditor/books").as_str(), "auditor/books");
}

//! Client identities (`origin` in the code), which say whom a session belongs to. A group divides its
//! session table fairly among them.
//!
//! | identity | whom the session belongs to |
//! |---|---|
//! | 0 | any ledger client without a certificate |
//! | `0xE` and 28 bits of a hash | the holder of a certificate that uses a ledger client |
//! | `0xF` and 28 bits of a hash | the holder of a certificate, or a local user, at a gateway |
//! | any other | the network address of a gateway's client |
//!
//! The hashed identities cannot collide with a client's IPv4 address, because addresses that begin with
//! `0xE` or `0xF` are multicast or reserved.

use machine::caller::Caller;
use machine::sender::hash_name;

const HASH: u32 = (1 << 28) - 1;
const OF_LEDGER_CLIENT: u32 = 0xE << 28;
const OF_GATEWAY_CLIENT: u32 = 0xF << 28;

/// Returns the identity of a gateway's client whose name has this hash.
#[must_use]
pub const fn of_gateway_client(hash: u32) -> u32 {
    OF_GATEWAY_CLIENT | hash & HASH
}

pub(crate) const fn of_ledger_client(hash: u32) -> u32 {
    OF_LEDGER_CLIENT | hash & HASH
}

pub(crate) const fn is_of_ledger_client(origin: u32) -> bool {
    origin & !HASH == OF_LEDGER_CLIENT
}

/// Returns true if a session with this client identity certainly does not belong to the caller.
///
/// That is never certain for a gateway's session if the caller is [`Caller::LOCAL`], because all local users share that
/// name.
pub(crate) fn is_anothers(origin: u32, caller: &Caller) -> bool {
    let is_named = is_of_ledger_client(origin)
        || origin & !HASH == OF_GATEWAY_CLIENT && *caller != Caller::LOCAL;
    is_named && origin & HASH != hash_name(caller) & HASH
}

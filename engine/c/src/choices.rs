//! Clients for other needs: payments to other regions, reads without the leader, writes with more copies.

#![expect(unsafe_code, reason = "C hands over pointers")]

use std::ffi::{CStr, c_char};

use engine::ledger_client::choices::DemandError;
use engine::{Durability, Freshness, LedgerClient};

use crate::{QuorateClient, QuorateStatus, QuorateTeller, connect, invalid, secured};

/// As `quorate_connect_tls`, for a client whose chains may reach other regions. `addresses` are those that the nodes of its
/// own region were given with `--tigerbeetle`. `certificates` is null for a connection without TLS.
///
/// # Safety
/// As `quorate_connect_tls`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_connect_to_gateways(
    cluster: u64,
    addresses: *const c_char,
    certificates: *const c_char,
    client: *mut *mut QuorateClient,
) -> QuorateStatus {
    // SAFETY: it is not null, and the caller says that it ends with a zero.
    let folder = (!certificates.is_null()).then(|| unsafe { CStr::from_ptr(certificates) });
    let tls = match folder.map(secured::open).transpose() {
        Ok(tls) => tls,
        Err(status) => return status,
    };
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        connect(addresses, client, |addresses| {
            LedgerClient::connect_to_gateways(cluster, addresses, tls)
        })
    }
}

/// Writes another client to `*chosen`, whose reads go to the nearest node and see every write that was answered `age_ms`
/// before; with 0 a quorum confirms each read. Each of the two clients has to be closed.
///
/// # Safety
/// `client` is null or not closed yet; `chosen` is null or valid for writing a pointer.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_with_freshness(
    client: *const QuorateClient,
    age_ms: u32,
    chosen: *mut *mut QuorateClient,
) -> QuorateStatus {
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        choose(client, chosen, |client| {
            client.with_freshness(Freshness::WithinMs(age_ms))
        })
    }
}

/// Writes another client to `*chosen`, whose writes are answered when they are durable on this many nodes.
///
/// # Safety
/// `client` is null or not closed yet; `chosen` is null or valid for writing a pointer.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_with_copies(
    client: *const QuorateClient,
    copies: u32,
    chosen: *mut *mut QuorateClient,
) -> QuorateStatus {
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        choose(client, chosen, |client| {
            client.with_durability(Durability::Copies(copies))
        })
    }
}

/// Writes another client to `*chosen`, whose writes are answered when they are durable on this node, too.
///
/// # Safety
/// `client` is null or not closed yet; `chosen` is null or valid for writing a pointer.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_with_copy_on(
    client: *const QuorateClient,
    node: u32,
    chosen: *mut *mut QuorateClient,
) -> QuorateStatus {
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        choose(client, chosen, |client| {
            client.with_durability(Durability::CopyOn(node))
        })
    }
}

/// # Safety
/// As `quorate_with_freshness`.
unsafe fn choose(
    client: *const QuorateClient,
    chosen: *mut *mut QuorateClient,
    make: impl FnOnce(&LedgerClient) -> Result<LedgerClient, DemandError>,
) -> QuorateStatus {
    // SAFETY: null or, as the caller guarantees, not closed yet.
    let Some(client) = unsafe { client.as_ref() }.filter(|_| !chosen.is_null()) else {
        return invalid("a pointer is null: the client, or where to write the other one");
    };
    match make(&client.0) {
        Ok(made) => {
            // SAFETY: it is not null and, as the caller guarantees, valid for writing.
            unsafe { chosen.write(Box::into_raw(Box::new(QuorateTeller(made)))) };
            QuorateStatus::Ok
        }
        Err(error) => invalid(&error.to_string()),
    }
}

//! C functions that create clients with special options.
//!
//! Such clients can pay to other regions, read from followers, or wait for more copies of a write.

#![expect(unsafe_code, reason = "C hands over pointers")]

use std::ffi::{CStr, c_char};

use engine::ledger_client::choices::DemandError;
use engine::{Durability, Freshness, LedgerClient};

use crate::{QuorateClient, QuorateStatus, QuorateTeller, connect, invalid, secured};

/// Connects like `quorate_connect_tls`, but through gateways, so that chains of linked transfers
/// may reach other regions. `addresses` lists the `--tigerbeetle` addresses of the nodes in the
/// client's own region. Pass null as `certificates` to connect without TLS.
///
/// # Safety
/// The requirements of `quorate_connect_tls` apply.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_connect_to_gateways(
    cluster: u64,
    addresses: *const c_char,
    certificates: *const c_char,
    client: *mut *mut QuorateClient,
) -> QuorateStatus {
    // SAFETY: the pointer is not null, and the caller guarantees a zero-terminated string.
    let folder = (!certificates.is_null()).then(|| unsafe { CStr::from_ptr(certificates) });
    let tls = match folder.map(secured::open).transpose() {
        Ok(tls) => tls,
        Err(status) => return status,
    };
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        connect(addresses, client, |addresses| {
            LedgerClient::connect_to_gateways_by_name(cluster, addresses, tls)
        })
    }
}

/// Writes a second client to `*chosen` that allows bounded staleness. Its reads go to the nearest
/// node and see every write that was acknowledged at least `age_ms` milliseconds earlier. If
/// `age_ms` is 0, a quorum confirms each read. Both clients must be closed.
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

/// Writes a second client to `*chosen`, whose writes are acknowledged only when they are durable on
/// `copies` nodes.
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

/// Writes a second client to `*chosen`, whose writes are acknowledged only when they are durable
/// both on a quorum and on `node`.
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

/// Derives a second client with `make` and writes it to `*chosen`.
///
/// # Safety
/// The requirements of `quorate_with_freshness` apply.
unsafe fn choose(
    client: *const QuorateClient,
    chosen: *mut *mut QuorateClient,
    make: impl FnOnce(&LedgerClient) -> Result<LedgerClient, DemandError>,
) -> QuorateStatus {
    // SAFETY: the caller guarantees that `client` is null or not closed yet.
    let Some(client) = unsafe { client.as_ref() }.filter(|_| !chosen.is_null()) else {
        return invalid("a pointer is null: `client` or `chosen`");
    };
    match make(&client.0) {
        Ok(made) => {
            // SAFETY: `chosen` is not null, and the caller guarantees that it is valid for writing.
            unsafe { chosen.write(Box::into_raw(Box::new(QuorateTeller(made)))) };
            QuorateStatus::Ok
        }
        Err(error) => invalid(&error.to_string()),
    }
}

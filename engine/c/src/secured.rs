//! The C function that connects a client over TLS.

#![expect(unsafe_code, reason = "C hands over pointers")]

use std::ffi::{CStr, OsStr, c_char};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use engine::LedgerClient;
use engine::tls::Tls;

use crate::{QuorateClient, QuorateStatus, connect, invalid};

/// Connects like `quorate_connect`, but over TLS. `certificates` is the folder that
/// `quorate cert add client NAME` created, with `cert.pem`, `key.pem` and `nodes.pem`. The client
/// reloads these files when they are replaced. Returns `Invalid` if they cannot be used, and
/// `quorate_last_error` then gives the reason.
///
/// # Safety
/// `addresses` and `certificates` are null or zero-terminated strings; `client` is null or valid
/// for writing a pointer.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_connect_tls(
    cluster: u64,
    addresses: *const c_char,
    certificates: *const c_char,
    client: *mut *mut QuorateClient,
) -> QuorateStatus {
    if certificates.is_null() {
        return invalid("a pointer is null: the folder of the certificates");
    }
    // SAFETY: the pointer is not null, and the caller guarantees a zero-terminated string.
    let tls = match open(unsafe { CStr::from_ptr(certificates) }) {
        Ok(tls) => tls,
        Err(status) => return status,
    };
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        connect(addresses, client, |addresses| {
            LedgerClient::connect_by_name(cluster, addresses, Some(tls))
        })
    }
}

/// Loads the TLS certificates from a folder.
pub(crate) fn open(folder: &CStr) -> Result<Tls, QuorateStatus> {
    let opened = Tls::open(Path::new(OsStr::from_bytes(folder.to_bytes())));
    opened.map_err(|error| invalid(&error.to_string()))
}

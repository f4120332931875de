//! The same client over TLS, with the certificates of a folder.

#![expect(unsafe_code, reason = "C hands over pointers")]

use std::ffi::{CStr, OsStr, c_char};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use engine::LedgerClient;
use engine::tls::Tls;

use crate::{QuorateClient, QuorateStatus, connect, invalid};

/// As `quorate_connect`, over TLS. `certificates` is the folder that `quorate cert add client NAME` made, with `cert.pem`,
/// `key.pem` and `nodes.pem`; files that are exchanged in it later are taken up. `Invalid` if they cannot be used:
/// `quorate_last_error` says why.
///
/// # Safety
/// `addresses` and `certificates` are null or strings that end with a zero; `client` is null or points to where a pointer may be
/// written.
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
    // SAFETY: it is not null, and the caller says that it ends with a zero.
    let tls = match open(unsafe { CStr::from_ptr(certificates) }) {
        Ok(tls) => tls,
        Err(status) => return status,
    };
    // SAFETY: handed on, with the caller's words.
    unsafe {
        connect(addresses, client, |addresses| {
            LedgerClient::connect_with_tls(cluster, addresses, tls)
        })
    }
}

/// The certificates in a folder.
pub(crate) fn open(folder: &CStr) -> Result<Tls, QuorateStatus> {
    let opened = Tls::open(Path::new(OsStr::from_bytes(folder.to_bytes())));
    opened.map_err(|error| invalid(&error.to_string()))
}

//! Remembers which flags have protected a node's ports, so that a start that forgets one is refused.
//!
//! Each protection has an empty marker file in the data folder. The engine remembers `--tls` and `--keys` itself.

use std::fs::File;

use engine::folder::Folder;

use super::Arguments;
use crate::catalogue::{disk, usage};
use crate::failure::Failure;

/// A flag that restricts who may use a port.
struct Protection {
    flag: &'static str,
    marker: &'static str,
    is_given: bool,
    /// True if this start opens the port, and nothing else protects it.
    is_needed: bool,
}

fn protections(arguments: &Arguments) -> [Protection; 3] {
    let has_tls = arguments.tls.is_some();
    [
        Protection {
            flag: "--http-tokens",
            marker: "tokens-used",
            is_given: arguments.tokens.is_given(),
            is_needed: arguments.http.is_some() && !has_tls,
        },
        Protection {
            flag: "--admin-token-file",
            marker: "admin-token-used",
            is_given: arguments.operation.has_token(),
            is_needed: arguments.operation.has_port(),
        },
        Protection {
            flag: "--tigerbeetle-users",
            marker: "gateway-users-used",
            is_given: !arguments.tigerbeetle_users.is_empty(),
            is_needed: arguments.tigerbeetle.is_some()
                && !has_tls
                && !arguments.tigerbeetle_anywhere,
        },
    ]
}

/// Fails if the start lacks a protection that the node has had.
pub(super) fn check(arguments: &Arguments) -> Result<(), Failure> {
    let missing = protections(arguments).into_iter();
    for Protection { flag, marker, .. } in missing.filter(|one| one.is_needed && !one.is_given) {
        let marker = arguments.data_dir.join(marker);
        if marker.exists() {
            let cause =
                format!("this node has run with {flag} before, and would now serve everybody");
            let fix = vec![
                format!("give {flag} as before"),
                format!("or, if that is intended, delete {}", marker.display()),
            ];
            return Err(Failure::new(&usage::PROTECTION_FORGOTTEN, cause, flag).with_fix(fix));
        }
    }
    Ok(())
}

/// Records the protections of a starting node in its folder.
pub(super) fn remember(arguments: &Arguments) -> Result<(), Failure> {
    let folder = &arguments.data_dir;
    for protection in protections(arguments).iter().filter(|one| one.is_given) {
        let marker = folder.join(protection.marker);
        if !marker.exists() && Folder::peek(folder, arguments.cluster).is_ok() {
            let written = File::create(&marker).and_then(|_| File::open(folder)?.sync_all());
            written.map_err(|error| {
                let location = marker.display().to_string();
                Failure::new(&disk::FOLDER_UNUSABLE, error.to_string(), location)
            })?;
        }
    }
    Ok(())
}

//! Remembers which protections, such as tokens, the ports of `quorate start` have had, so that a later start cannot
//! omit one by accident.
//!
//! The engine records its own protections separately. This file also builds the error for such a start.

use engine::Options;
use engine::folder::Folder;
use engine::protections::{self, Protection};
use engine::security::Security;

use super::Arguments;
use crate::catalogue::usage;
use crate::failure::Failure;
use crate::refusal;

fn of_ports(arguments: &Arguments) -> [Protection; 2] {
    [
        Protection {
            flag: "--http-tokens",
            marker: "tokens-used",
            consequence: "serve everybody",
            is_given: arguments.tokens.is_given(),
            is_needed: arguments.http.is_some() && arguments.tls.is_none(),
        },
        Protection {
            flag: "--admin-token-file",
            marker: "admin-token-used",
            consequence: "serve everybody",
            is_given: arguments.operation.has_token(),
            is_needed: arguments.operation.has_port(),
        },
    ]
}

/// Fails if this start lacks a protection that the node had in an earlier run.
pub(super) fn check(
    arguments: &Arguments,
    options: &Options,
    security: &Security,
) -> Result<(), Failure> {
    let of_node = protections::of_node(options, security, arguments.key_provider().is_some());
    check_ports(arguments).and_then(|()| require(arguments, &of_node))
}

/// Acts as [`check`] for the protections that a reload can remove from a running node.
pub(super) fn check_ports(arguments: &Arguments) -> Result<(), Failure> {
    require(arguments, &of_ports(arguments))
}

fn require(arguments: &Arguments, protections: &[Protection]) -> Result<(), Failure> {
    protections::check(&arguments.data_dir, protections).map_err(|forgotten| {
        let (flag, marker) = (forgotten.flag, forgotten.marker.display());
        let fix = vec![
            format!("give {flag} as before"),
            format!("or, if that is intended, delete {marker}"),
        ];
        Failure::new(&usage::PROTECTION_FORGOTTEN, forgotten.to_string(), flag).with_fix(fix)
    })
}

/// Records the protections of a starting node's ports in the node's data folder.
pub(super) fn remember(arguments: &Arguments) -> Result<(), Failure> {
    let folder = &arguments.data_dir;
    if Folder::peek(folder, arguments.cluster).is_err() {
        return Ok(());
    }
    protections::remember(folder, &of_ports(arguments))
        .map_err(|error| refusal::of_engine(&error, &folder.display().to_string()))
}

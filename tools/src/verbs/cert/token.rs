//! `quorate cert token` adds tokens to the file for `quorate start --http-tokens`, and revokes them.

use std::collections::BTreeSet;
use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use api::token_file;
use clap::{Args, Subcommand, ValueEnum};
use engine::clock::SystemClock;
use serde_json::json;

use super::{Role, holder};
use crate::answer::{Answer, SCHEMA_VERSION, to_json};
use crate::catalogue::usage;
use crate::choices::Output;
use crate::failure::Failure;
use crate::quantity::parse_days;

const EXAMPLES: &str = "\
Examples:
  quorate cert token add client shop --file tokens.toml
  quorate cert token revoke client/shop --file tokens.toml

The file has only the hashes of the tokens. Copy it to every node after each change.";

const NO_SUCH_TOKEN: &str = "it has no such token, or only as a revoked one; give a holder such as client/shop, a token, or the first 8 digits of a hash";
/// The file of tokens that the commands use by default.
pub(super) const USUAL_FILE: &str = "tokens.toml";
const DAY_NS: u64 = 86_400_000_000_000;

/// Flags of `quorate cert token`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    action: Action,

    /// The file of tokens
    #[arg(
        long,
        global = true,
        default_value = USUAL_FILE,
        value_name = "FILE"
    )]
    file: PathBuf,
}

#[derive(Clone, Debug, Subcommand)]
enum Action {
    /// Create a token and print it; it cannot be shown again
    Add {
        /// Role of the holder, as in a certificate
        #[arg(value_parser = token_file::ROLES)]
        role: String,
        /// Name of the holder
        name: String,
        /// Number of days for which the token is valid [default: until it is revoked]
        #[arg(long, value_name = "N", value_parser = parse_days)]
        days: Option<u32>,
    },
    /// Revoke one token, or all tokens of a holder
    Revoke {
        /// A holder such as client/shop, a token, or the first 8 digits of a hash in the file
        holder_or_id: String,
    },
}

pub(super) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let path = arguments.file.display();
    let failed = |error: io::Error| {
        Failure::new(&usage::TOKENS, error.to_string(), format!("--file {path}"))
    };
    let (text, mut document) = match &arguments.action {
        Action::Add { role, name, days } => {
            let holder = holder(
                Role::from_str(role, false).expect("certificates have these roles too"),
                name,
            )?;
            let until = days.map(|days| {
                SystemClock
                    .wall()
                    .saturating_add(DAY_NS.saturating_mul(days.into()))
            });
            let (token, id) = edit(&arguments.file, |text| token_file::add(text, holder, until))
                .map_err(failed)?;
            (format!("{token}\n"), json!({ "token": token, "id": id }))
        }
        Action::Revoke { holder_or_id } => {
            arguments.file.metadata().map_err(failed)?;
            let revoke = |text: &mut String| match token_file::revoke(text, holder_or_id)? {
                0 => Err(NO_SUCH_TOKEN.to_owned()),
                count => Ok(count),
            };
            let count = edit(&arguments.file, revoke).map_err(failed)?;
            (
                format!(
                    "revoked: {count}\nCopy {path} to every node, which takes it within two seconds. A holder's certificates and its tokens from a provider stay valid.\n"
                ),
                json!({ "revoked": count }),
            )
        }
    };
    document["schema_version"] = SCHEMA_VERSION.into();
    Ok(Answer::done(match output {
        Output::Text => text,
        Output::Json => to_json(&document),
    }))
}

/// Revokes all tokens of these holders, and returns how many.
pub(super) fn revoke_all(path: &Path, holders: &BTreeSet<&str>) -> Result<usize, Failure> {
    let revoke = |text: &mut String| {
        holders
            .iter()
            .map(|holder| token_file::revoke(text, holder))
            .sum()
    };
    let revoked = path.metadata().and_then(|_| edit(path, revoke));
    revoked.map_err(|error| {
        let cause =
            format!("the certificates are revoked, but their holders' tokens are not: {error}");
        Failure::new(
            &usage::TOKENS,
            cause,
            format!("--http-tokens {}", path.display()),
        )
    })
}

/// Replaces the file atomically. The lock on its folder keeps a concurrent command from undoing a revocation.
fn edit<T>(path: &Path, change: impl FnOnce(&mut String) -> Result<T, String>) -> io::Result<T> {
    let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
    let folder = path.with_file_name("");
    let lock = File::open(&folder)?;
    lock.lock()?;
    let mut new = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o644))
        .tempfile_in(&folder)?;
    let mut text = "# The tokens that `quorate start --http-tokens` accepts.\n".to_owned();
    if path.try_exists()? {
        let old = path.metadata()?;
        if !old.is_file() {
            return Err(io::Error::other("it is no regular file"));
        }
        text = engine::config::text::read(&path, token_file::BYTES_MAX)?;
        // Keep the file's owner, so that the node's user can still read the file.
        fchown(&new, Some(old.uid()), Some(old.gid()))
            .map_err(|error| io::Error::other(format!("{error}; run this as the file's owner")))?;
        new.as_file().set_permissions(old.permissions())?;
    }
    let outcome = change(&mut text).map_err(io::Error::other)?;
    new.write_all(text.as_bytes())?;
    new.as_file().sync_all()?;
    new.persist(&path)?;
    lock.sync_all()?;
    Ok(outcome)
}

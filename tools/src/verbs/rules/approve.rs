//! `quorate rules key` and `quorate rules sign`, which need no cluster.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use cold::name::ContentHash;
use rulebook::keys;
use rules::version::{Signature, SigningKey};
use serde::Serialize;
use tempfile::NamedTempFile;

use crate::answer::{Answer, SCHEMA_VERSION, formatted};
use crate::catalogue::usage;
use crate::choices::Output;
use crate::failure::Failure;

/// The size limit of a key's file and of a file of signatures.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Flags of `quorate rules key`.
#[derive(Clone, Debug, Args)]
pub(super) struct KeyArguments {
    /// File of the private key; one that exists is never replaced
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

/// Flags of `quorate rules sign`.
#[derive(Clone, Debug, Args)]
pub(super) struct SignArguments {
    /// File of rules
    #[arg(value_name = "FILE")]
    file: PathBuf,

    /// File of the approver's private key
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
}

#[derive(Serialize)]
struct Key {
    schema_version: u32,
    public_key: String,
    is_new: bool,
}

#[derive(Serialize)]
struct Signed {
    schema_version: u32,
    cluster: u64,
    version: u64,
    hash: String,
    /// The key's name in this file of rules. It is `None` if the file does not list the key, for example because the
    /// key belongs to an approver of the previous version only.
    approver: Option<String>,
    signatures: usize,
    /// The number of signatures that were removed, because the file has changed since they were made.
    outdated: usize,
}

fn unusable(path: &Path, cause: impl ToString) -> Failure {
    Failure::new(
        &usage::APPROVAL_FILE,
        cause.to_string(),
        path.display().to_string(),
    )
}

/// Writes a file durably and atomically. It replaces an existing file only if `replaces` is true.
fn write(path: &Path, text: &str, mode: u32, replaces: bool) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let folder = path.parent().ok_or(ErrorKind::IsADirectory)?;
    let mut file = NamedTempFile::new_in(folder)?;
    file.as_file()
        .set_permissions(Permissions::from_mode(mode))?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    match replaces {
        true => file.persist(&path)?,
        false => file.persist_noclobber(&path)?,
    };
    fs::File::open(folder)?.sync_all()
}

fn read_key(path: &Path) -> Result<SigningKey, Failure> {
    let bytes =
        wal::whole_file::read(path, FILE_BYTES_MAX).map_err(|error| unusable(path, error))?;
    keys::parse_private(&bytes)
        .ok_or_else(|| unusable(path, "it is no unencrypted Ed25519 key in PEM"))
}

pub(super) fn key(arguments: &KeyArguments, output: Output) -> Result<Answer, Failure> {
    let (path, is_new) = (&arguments.file, !arguments.file.exists());
    if is_new {
        let create = |seed| write(path, &keys::private_text(&seed), 0o600, false);
        wal::cipher::random()
            .and_then(create)
            .map_err(|error| unusable(path, error))?;
    }
    let public_key = keys::public_text(&read_key(path)?.public());
    let key = Key {
        schema_version: SCHEMA_VERSION,
        public_key,
        is_new,
    };
    Ok(Answer::done(formatted(output, &key, |key| {
        format!("{}\n", key.public_key)
    })))
}

fn signatures_path(file: &Path) -> PathBuf {
    file.with_added_extension("sig")
}

/// Reads the signatures that lie beside a file of rules, if there are any.
pub(super) fn read_signatures(file: &Path) -> Result<Vec<Signature>, Failure> {
    let path = signatures_path(file);
    match wal::whole_file::read(&path, FILE_BYTES_MAX) {
        Ok(bytes) => keys::parse_signatures(&bytes).map_err(|line| {
            unusable(
                &path,
                format!("line {line} is no signature, or one too many"),
            )
        }),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(unusable(&path, error)),
    }
}

pub(super) fn sign(arguments: &SignArguments, output: Output) -> Result<Answer, Failure> {
    let (mut version, key) = (
        super::read_file(&arguments.file)?.version,
        read_key(&arguments.key)?,
    );
    let earlier = read_signatures(&arguments.file)?;
    let (valid, outdated): (Vec<_>, Vec<_>) = earlier
        .into_iter()
        .partition(|one| version.is_signed_by(one));
    version.signatures = valid;
    version.sign(&key);
    let path = signatures_path(&arguments.file);
    write(
        &path,
        &keys::signatures_text(&version.signatures),
        0o644,
        true,
    )
    .map_err(|error| unusable(&path, error))?;
    let policy = version.policy();
    let signed = Signed {
        schema_version: SCHEMA_VERSION,
        cluster: policy.cluster,
        version: policy.version,
        hash: ContentHash(version.hash()).to_string(),
        approver: policy
            .approvers
            .iter()
            .find(|one| one.key == key.public())
            .map(|one| one.name.clone()),
        signatures: version.signatures.len(),
        outdated: outdated.len(),
    };
    Ok(Answer::done(formatted(output, &signed, |signed| {
        render(signed, &path)
    })))
}

fn render(signed: &Signed, path: &Path) -> String {
    let Signed {
        cluster,
        version,
        hash,
        signatures,
        ..
    } = signed;
    let approver = signed
        .approver
        .as_deref()
        .unwrap_or("A key that the file does not name");
    let outdated = match signed.outdated {
        0 => String::new(),
        count => {
            format!("Earlier signatures that were removed because the file has changed: {count}.\n")
        }
    };
    format!(
        "{approver} has signed version {version} for cluster {cluster}, with the hash {hash}.\n{outdated}Signatures in {}: {signatures}.\n",
        path.display()
    )
}

//! `quorate keys` creates and rotates the keys for encryption at rest, and checks that they decrypt
//! the data.

use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args, Subcommand};
use cold::key::FileKeeper;
use cold::rewrap;
use cold::store::StoreError;
use engine::clock::SystemClock;
use engine::keys::{KeysError, Provider};
use net::tls::fault::Date;
use serde_json::{Value, json};

use crate::answer::{Answer, SCHEMA_VERSION, to_json};
use crate::catalogue::disk;
use crate::choices::Output;
use crate::failure::Failure;
use crate::keys;
use crate::verbs::cold::Session;

const EXAMPLES: &str = "\
Examples:
  quorate keys new /run/keys/region
  quorate keys rotate --keys file:/run/keys/region --data-dir /var/lib/quorate
  quorate keys rotate --keys command:/usr/local/bin/kms --previous-keys file:/run/keys/region --cold s3://ledger/eu
  quorate keys check --keys file:newest-only --data-dir /var/lib/quorate --cold s3://ledger/eu

The nodes may keep running during these commands. The exit code is 3 if some stored objects \
cannot be decrypted, or if check finds data in clear or no encrypted object in the store.";

/// The hint for a store in which no object is encrypted.
const NOTHING: &str = "  NOTHING was opened with these keys. If the nodes have stored encrypted objects, the address is wrong: compare it with their --cold";

/// The advice for a store with objects that cannot be opened.
const KEEP_OLD_KEYS: &str = "  Destroy NO key yet. Run `quorate keys rotate --cold` with all keys, old and new, and check again.
  A node may have stored an object under an old key after the rotation, and earlier versions did not rotate the volumes.
  If the key of a volume is gone, the running nodes rebuild the volume from the chapters, and the check then passes.";

/// The advice for a store with unencrypted objects.
const AWAIT_ENCRYPTION: &str = "  The nodes encrypt the store in their --cold once all of them have keys, and `quorate status` shows what they wait for.
  They never change another store, such as that in --cold-previous: delete it when you no longer need it.";

/// The number of unencrypted old object versions and temporary files that are listed by name.
const NAMED_MAX: usize = 20;

/// Flags of `quorate keys`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Clone, Debug, Subcommand)]
enum Action {
    /// Add a random key to a key file, and create the file if it is missing
    New {
        /// The key file; keep it off the disks that it protects
        file: PathBuf,
    },
    /// Wrap all data keys with the provider's newest key, without rewriting the data
    Rotate {
        #[command(flatten)]
        targets: Targets,

        /// The previous key provider, when changing to the one that --keys names
        #[arg(long, value_name = "PROVIDER")]
        previous_keys: Option<String>,
    },
    /// Check that the provider's keys decrypt everything, and that nothing is in clear
    Check(Targets),
}

#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("target").required(true).multiple(true)))]
struct Targets {
    /// The key provider: file:PATH or command:PROGRAM
    #[arg(
        long,
        value_name = "PROVIDER",
        env = "QUORATE_KEYS",
        hide_env_values = true
    )]
    keys: String,

    /// The data folder of a node or of a standby
    #[arg(long, group = "target", value_name = "DIR", env = "QUORATE_DATA_DIR")]
    data_dir: Option<PathBuf>,

    /// Address of the cluster's object store
    #[arg(long, group = "target", value_name = "ADDRESS", env = "QUORATE_COLD")]
    cold: Option<String>,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    match &arguments.action {
        Action::New { file } => {
            let location = file.display().to_string();
            let name = add_key(file)
                .map_err(|why| Failure::new(&disk::KEYS_WRONG, why.to_string(), &*location))?;
            Ok(Answer::done(match output {
                Output::Text => format!(
                    "{location}: added the key {name}. Keep a copy: without it the data is lost.\n"
                ),
                Output::Json => to_json(
                    &json!({"schema_version": SCHEMA_VERSION, "file": location, "name": name}),
                ),
            }))
        }
        Action::Rotate {
            targets,
            previous_keys,
        } => {
            let mut provider = keys::provider(&targets.keys)?;
            if let Some(former) = previous_keys {
                provider = provider.replacing(keys::provider(former)?);
            }
            visit(targets, provider, true, output)
        }
        Action::Check(targets) => visit(targets, keys::provider(&targets.keys)?, false, output),
    }
}

/// Appends a random key to a key file, in the file's text encoding, and returns the key's name. The
/// file stays locked against other writers and readers until the key is durable.
fn add_key(path: &Path) -> io::Result<String> {
    let mut options = File::options();
    let mut file = options
        .read(true)
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    file.lock()?;
    let mut before = Vec::new();
    (&file)
        .take(FileKeeper::FILE_BYTES_MAX)
        .read_to_end(&mut before)?;
    if !before.is_empty() {
        FileKeeper::decode(before.clone()).map_err(io::Error::other)?;
    }
    FileKeeper::check_permissions(&file.metadata()?).map_err(io::Error::other)?;
    let (now, random) = (
        Date(SystemClock.wall() / 1_000_000_000),
        wal::cipher::random()?,
    );
    let name = format!("{now}-{:08x}", u32::from_le_bytes(random));
    let is_ended = before.is_empty() || before.ends_with(b"\n");
    let key = hex::encode(wal::cipher::random::<32>()?);
    let line = format!("{}{name} {key}\n", if is_ended { "" } else { "\n" });
    let wide = |unit: fn(u16) -> [u8; 2]| line.encode_utf16().flat_map(unit).collect();
    let bytes: Vec<u8> = match before[..] {
        [0xff, 0xfe, ..] => wide(u16::to_le_bytes),
        [0xfe, 0xff, ..] => wide(u16::to_be_bytes),
        _ => line.into_bytes(),
    };
    if (before.len() + bytes.len()) as u64 >= FileKeeper::FILE_BYTES_MAX {
        let cause =
            "with another key it would have 16 MiB or more: remove keys that are no longer needed";
        return Err(io::Error::other(cause));
    }
    // Undo a partial write, as on a full disk, because half a line would make the older keys
    // unreadable too.
    file.write_all(&bytes)
        .inspect_err(|_| drop(file.set_len(before.len() as u64)))?;
    file.sync_all()?;
    File::open(path.canonicalize()?.with_file_name(""))?.sync_all()?;
    Ok(name)
}

/// Checks or rotates the keyrings of a data folder, and those of the safety copies that the node made there before it
/// accepted a loss. Returns their paths.
fn visit_folder(
    dir: &Path,
    provider: &mut Provider,
    rotates: bool,
) -> Result<Vec<String>, Failure> {
    let act = match rotates {
        true => engine::keys::rotate,
        false => engine::keys::check,
    };
    let mut visit = |dir: &Path| {
        let location = dir.display().to_string();
        act(dir, provider).map_err(|error| keys::failure(&error, &location))?;
        Ok(location)
    };
    let own = visit(dir)?;
    let copies =
        engine::keys::encrypted_copies(dir).map_err(|error| keys::failure(&error, &own))?;
    [Ok(own)]
        .into_iter()
        .chain(copies.iter().map(|copy| visit(copy)))
        .collect()
}

/// Returns a line for each part of a data folder that is still unencrypted.
fn clear_parts(dir: &Path, provider: &mut Provider) -> Result<Vec<String>, KeysError> {
    let own = engine::keys::is_partly_clear(dir, provider)?.then(|| {
        format!(
            "{}: its encryption is incomplete; restart its node",
            dir.display()
        )
    });
    let copies = engine::keys::clear_copies(dir, provider)?.into_iter();
    let copies = copies.map(|copy| {
        format!(
            "{}: a copy from before the encryption; move it away or delete it",
            copy.display()
        )
    });
    Ok(own.into_iter().chain(copies).collect())
}

/// Unwraps all data keys of the data folder and the object store. With `rotates` it also wraps them
/// again with the newest key.
fn visit(
    targets: &Targets,
    mut provider: Provider,
    rotates: bool,
    output: Output,
) -> Result<Answer, Failure> {
    let mut report = json!({"schema_version": SCHEMA_VERSION, "rotated": rotates});
    let (mut text, mut is_whole) = (String::new(), true);
    if let Some(dir) = &targets.data_dir {
        for location in visit_folder(dir, &mut provider, rotates)? {
            let _ = writeln!(text, "{location}: keyring {}", done(rotates));
        }
        let location = dir.display().to_string();
        let clear = clear_parts(dir, &mut provider);
        let clear = clear.map_err(|error| keys::failure(&error, &location))?;
        for line in &clear {
            let _ = writeln!(text, "  IN CLEAR {line}");
        }
        is_whole = rotates || clear.is_empty();
        (report["data_dir"], report["clear"]) = (json!(location), json!(clear));
    }
    if let Some(address) = &targets.cold {
        let session = Session::at(address, Some(Box::new(provider)))?;
        is_whole &= visit_store(session, rotates, &mut text, &mut report["objects"])?;
    }
    if output == Output::Json {
        text = to_json(&report);
    }
    Ok(Answer::looked(text, is_whole))
}

const fn done(rotates: bool) -> &'static str {
    match rotates {
        true => "put under the newest key",
        false => "opened",
    }
}

/// Checks or rotates the keys of an object store, and describes the result in `text` and `report`. Returns whether the
/// store has passed the check.
fn visit_store(
    mut session: Session,
    rotates: bool,
    text: &mut String,
    report: &mut Value,
) -> Result<bool, Failure> {
    let perform = &mut |task| session.perform(&task);
    let objects = match rotates {
        true => rewrap::rewrap(perform, SystemClock.wall() / 1_000_000_000),
        false => rewrap::check(perform),
    };
    let remnants = match objects.is_ok() && !rotates {
        true => rewrap::clear_remnants(perform),
        false => Ok(Vec::new()),
    };
    let objects = objects.map_err(|error| session.failure(&error.into()))?;
    let (opened, clear, unreadable) = (objects.opened, objects.clear, objects.unreadable);
    let (address, done) = (&session.address, done(rotates));
    let _ = writeln!(
        text,
        "{address}: {opened} object(s) {done}, {clear} not encrypted"
    );
    for line in &unreadable {
        let _ = writeln!(text, "  UNREADABLE {line}");
    }
    if !unreadable.is_empty() {
        let _ = writeln!(text, "{KEEP_OLD_KEYS}");
    }
    let (remnants, unchecked) = match remnants {
        Ok(remnants) => (remnants, None),
        Err(StoreError::Denied(cause)) => (Vec::new(), Some(cause)),
        Err(error) => return Err(session.failure(&error.into())),
    };
    if let Some(cause) = &unchecked {
        let _ = writeln!(text, "  UNCHECKED old versions may be in clear: {cause}");
    }
    for name in remnants.iter().take(NAMED_MAX) {
        let _ = writeln!(
            text,
            "  IN CLEAR {name}: an old version or a temporary file"
        );
    }
    let has_clear = clear > 0 || !remnants.is_empty();
    let empty = opened == 0 && unreadable.is_empty();
    if has_clear {
        let count = clear + remnants.len() as u64;
        let _ = writeln!(text, "  IN CLEAR: {count} in all\n{AWAIT_ENCRYPTION}");
    } else if empty {
        let _ = writeln!(text, "{NOTHING}");
    }
    *report = json!({"opened": opened, "clear": clear, "clear_remnants": remnants, "unchecked": unchecked, "unreadable": unreadable, "empty": empty});
    Ok(unreadable.is_empty() && (rotates || !empty && !has_clear && unchecked.is_none()))
}

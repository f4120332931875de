//! Makes `--accept-loss` and `--take-over` act only once. A flag that is left in a systemd unit or a script then cannot
//! affect a later incident.
//!
//! A record in the data folder marks a flag as used. Only a start without that flag removes the record.
//!
//! - An accepted loss is recorded once the affected groups work again. If the node restarts before that, the flag still
//!   applies.
//! - The record of a take-over contains its own file's inode number and creation time. In a copy of the folder, these
//!   no longer match.
//! - A newly formatted folder cannot know whether the flags were used on the disk that it replaces, so
//!   it counts both as used.
//!
//! A flag that is used up is ignored and not refused, because a supervisor must be able to restart the node.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::UNIX_EPOCH;

use shard::setup::{AcceptanceEnd, Accepted};

use crate::config::error::EngineError;
use crate::config::files::{replace_file, sync_dir};
use crate::config::losses::Losses;
use crate::storage::folder::Folder;
use crate::telemetry::notices::TARGET;

const LOSS_ACCEPTED: &str = "loss-accepted";
const TAKEN_OVER: &str = "taken-over";

/// Returns whether no node has run in this folder since it was formatted.
pub(crate) fn is_new(folder: &Folder) -> bool {
    !folder.archive_dir(0).exists()
}

/// Returns `losses` without the declarations that are used up, and updates the folder's records. `wording` adapts
/// the warnings to their reader.
///
/// # Errors
/// Fails if a record cannot be read or changed.
pub(crate) fn unused(
    folder: &Folder,
    is_new: bool,
    mut losses: Losses,
    wording: fn(&str) -> String,
) -> Result<Losses, EngineError> {
    let dir = folder.dir();
    match record_of(&losses.accepted) {
        None => forget(dir, LOSS_ACCEPTED)?,
        Some(groups) => {
            if is_new {
                replace_file(dir, LOSS_ACCEPTED, &groups)?;
            }
            if read(dir, LOSS_ACCEPTED)?.is_some_and(|used| used == groups.as_bytes()) {
                ignore(&wording("--accept-loss"));
                losses.accepted = Accepted::Nothing;
            } else {
                losses.acceptance_end = Some(recording(dir, groups, folder.layout().cores));
            }
        }
    }
    if !losses.takes_over {
        forget(dir, TAKEN_OVER)?;
    } else if !may_take_over(dir, is_new)? {
        ignore(&wording("--take-over"));
        losses.takes_over = false;
    }
    Ok(losses)
}

fn ignore(flag: &str) {
    log::warn!(target: TARGET,
        "{flag} is ignored, because it may be left over from an earlier incident. If you mean it, start the node once \
        without it, and then with it"
    );
}

fn record_of(accepted: &Accepted) -> Option<String> {
    match accepted {
        Accepted::Nothing => None,
        Accepted::Everything => Some("all\n".to_owned()),
        Accepted::Groups(groups) => {
            let numbers = Vec::from_iter(groups.iter().map(|group| group.0.to_string()));
            Some(numbers.join(",") + "\n")
        }
    }
}

/// Returns a callback that each core calls once. The last core's call records the accepted loss as used.
fn recording(dir: &Path, groups: String, cores: u16) -> AcceptanceEnd {
    let (dir, cores_left) = (dir.to_owned(), AtomicU16::new(cores));
    AcceptanceEnd(Arc::new(move || {
        if cores_left.fetch_sub(1, Ordering::AcqRel) == 1
            && let Err(error) = replace_file(&dir, LOSS_ACCEPTED, &groups)
        {
            log::warn!(target: TARGET, "{error}, so the loss would be accepted again at the next start");
        }
    }))
}

/// Returns whether `--take-over` was given for this very folder, and records that if it is the first time.
fn may_take_over(dir: &Path, is_new: bool) -> Result<bool, EngineError> {
    let path = dir.join(TAKEN_OVER);
    if let Some(recorded) = read(dir, TAKEN_OVER)? {
        let own = File::open(&path).and_then(|file| identity(&file));
        return Ok(recorded == own.map_err(EngineError::file("open", &path))?.as_bytes());
    }
    let written = wal::private::create(&path).and_then(|mut file| {
        if !is_new {
            file.write_all(identity(&file)?.as_bytes())?;
        }
        file.sync_all()
    });
    written.map_err(EngineError::file("write", &path))?;
    sync_dir(dir)?;
    Ok(!is_new)
}

/// Returns a line with the inode number and the creation time of a file.
pub(super) fn identity(file: &File) -> io::Result<String> {
    let about = file.metadata()?;
    let created = (about.created().ok()).and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let created_ns = created.unwrap_or_default().as_nanos();
    Ok(format!("{} {created_ns}\n", about.ino()))
}

fn read(dir: &Path, name: &str) -> Result<Option<Vec<u8>>, EngineError> {
    // The size limit is large enough for a record that lists all groups.
    let path = dir.join(name);
    match wal::whole_file::read(&path, 16 << 20) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(EngineError::file("read", &path)),
    }
}

fn forget(dir: &Path, name: &str) -> Result<(), EngineError> {
    let path = dir.join(name);
    match fs::remove_file(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(EngineError::file("remove", &path)(error)),
        Ok(()) => sync_dir(dir),
    }
}

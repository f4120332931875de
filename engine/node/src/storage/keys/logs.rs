//! Replaces the logs of a stopped node by encrypted copies, in steps that a crash may interrupt.
//!
//! A log reuses its files without erasing them, so only new files are sure to hold nothing in clear. The
//! logs are copied as for a [change of cores](core_change). Each core's folder then takes these steps:
//!
//! | step | after a crash |
//! |---|---|
//! | 1. The log is copied into the subfolder `log.copying`. | The next start removes that folder. |
//! | 2. The subfolder is renamed to `log.copied`, and the old log is removed. | The next start takes the remaining steps. |
//! | 3. The subfolder is renamed to `log.moving`, and its files move up. | |

use std::path::Path;
use std::{fs, io};

use wal::offline::StoppedLog;
use wal::{Lost, Recovered, Visit};

use super::FolderKeys;
use crate::config::error::EngineError;
use crate::storage::core_change::{self, entries, is_replaced, move_into, sync};
use crate::storage::folder::Folder;
use crate::telemetry::notices::TARGET;

const COPYING: &str = "log.copying";
const COPIED: &str = "log.copied";
const MOVING: &str = "log.moving";

/// Encrypts the logs. If they cannot be copied, it leaves them as they are and returns the reason.
pub(super) fn encrypt(folder: &Folder, keys: &FolderKeys) -> Result<Option<String>, EngineError> {
    complete(folder)?;
    let cores = 0..folder.layout().cores;
    if cores.clone().all(|core| is_unused(folder, core, keys)) {
        return Ok(None);
    }
    log::info!(target: TARGET, "encrypts its logs, and copies them for that");
    let targets = Vec::from_iter(cores.map(|core| folder.core_dir(core).join(COPYING)));
    let created = targets.iter().try_for_each(wal::private::create_dir_all);
    let copied = created.and_then(|()| core_change::copy_logs(folder, &targets, Some(keys)));
    for target in targets.iter().filter(|_| copied.is_ok()) {
        let renamed = fs::rename(target, target.with_file_name(COPIED));
        renamed.map_err(EngineError::file("rename", target))?;
    }
    complete(folder)?;
    Ok(copied.err().map(|error| error.to_string()))
}

/// Returns whether a core's log has never had a record.
fn is_unused(folder: &Folder, core: u16, keys: &FolderKeys) -> bool {
    struct Ignoring;
    impl Visit for Ignoring {
        fn shown(&mut self, _recovered: &Recovered<'_>) {}
        fn lost(&mut self, _lost: Lost) {}
    }
    core_change::open_log(folder, &folder.core_dir(core), core, Some(keys))
        .and_then(|(device, options)| StoppedLog::read(device, &options, &mut Ignoring))
        .is_ok_and(|log| log.upto == 0 && log.opening.damage.is_empty())
}

/// Discards the unfinished copies, and puts the finished ones in the place of their logs.
fn complete(folder: &Folder) -> Result<(), EngineError> {
    (0..folder.layout().cores).try_for_each(|core| {
        let dir = folder.core_dir(core);
        complete_core(&dir).map_err(EngineError::file("encrypt the log in", &dir))
    })
}

fn complete_core(dir: &Path) -> io::Result<()> {
    let [copying, copied, moving] = [COPYING, COPIED, MOVING].map(|name| dir.join(name));
    if copying.try_exists()? {
        fs::remove_dir_all(copying)?;
    }
    if copied.try_exists()? {
        sync(dir)?;
        let mut old = entries(dir)?.into_iter().filter(|path| is_replaced(path));
        old.try_for_each(fs::remove_file)?;
        sync(dir)?;
        fs::rename(copied, &moving)?;
    }
    if moving.try_exists()? {
        sync(dir)?;
        (entries(&moving)?.iter()).try_for_each(|file| move_into(dir, file))?;
        sync(dir)?;
        fs::remove_dir(moving)?;
        sync(dir)?;
    }
    Ok(())
}

#[test]
fn a_crash_at_any_step_leaves_either_the_whole_old_log_or_the_whole_new_one() {
    let (old, new) = (["marks", "segment-1", "segment-2"], ["marks", "segment-1"]);
    let states: [(&[&str], &[&str]); 4] = [
        (&old, &["log.copying/marks"]),
        (&old, &["log.copied/marks", "log.copied/segment-1"]),
        (&old[2..], &["log.copied/marks", "log.copied/segment-1"]),
        (&[], &["marks", "log.moving/segment-1"]),
    ];
    for (step, (old_files, new_files)) in states.into_iter().enumerate() {
        let dir = tempfile::tempdir().expect("a folder");
        for (files, content) in [(old_files, "old"), (new_files, "new")] {
            for path in files.iter().map(|file| dir.path().join(file)) {
                fs::create_dir_all(path.with_file_name("")).expect("room");
                fs::write(path, content).expect("room");
            }
        }
        complete_core(dir.path()).expect("it is writable");
        let (files, content) = if step == 0 {
            (&old[..], "old")
        } else {
            (&new[..], "new")
        };
        assert_eq!(entries(dir.path()).expect("it is there").len(), files.len());
        for file in files {
            assert_eq!(
                fs::read_to_string(dir.path().join(file)).expect(file),
                content
            );
        }
    }
}

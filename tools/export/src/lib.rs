//! Writes the accounts and transfers of a ledger as Parquet files.
//!
//! ```text
//! accounts/group=0/accounts.parquet                              all accounts, with their balances
//! transfers/group=0/day=2026-06-30/00000000000000000000.parquet  named after its first change
//! account_details/, transfer_details/                            the details of those files' rows
//! ledgers/ledgers.parquet                                        names, currencies and scales
//! ```
//!
//! - A file appears whole or not at all, and is durable before the next one is begun.
//! - Each file's footer records how far the export had got. An export therefore continues after an
//!   interruption, and notices if a restore has removed rows that were already exported.
//! - An export fails if its client may now read earlier transfers that the folder lacks.
//! - After a group is split, a transfer stays with the group that executed it, and an account moves
//!   with its ledger.
//! - The balances are those after the group's last exported transfer, even while payments go on.

mod accounts;
mod columns;
mod details;
mod error;
mod folder;
mod losses;
mod rights;
mod transfers;

use std::path::Path;
use std::sync::{Mutex, PoisonError};

use engine::GroupId;
use engine::changes::Source;
use ledger::cut::GroupCut;

pub use crate::error::ExportError;
use crate::folder::Folder;
use crate::losses::Remains;

/// A folder of exported files. It is locked against other exports while this value exists.
#[derive(Debug)]
pub struct Export(Folder, Mutex<details::Ledgers>);

/// The rows that an update has written.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Written {
    /// The number of accounts, which is 0 if their file was up to date.
    pub accounts: u64,
    /// The number of transfers and expiries that the folder did not have before.
    pub transfers: u64,
    /// The number of the group's rows that are lost, with an operator's acceptance. No export can read them.
    pub rows_lost: u64,
}

impl Export {
    /// Opens a folder, which is created if it is missing.
    ///
    /// # Errors
    /// Returns `File` or `InUse`.
    pub fn open(dir: &Path) -> Result<Self, ExportError> {
        Ok(Self(Folder::open(dir)?, Mutex::default()))
    }

    /// Removes the exported accounts of the groups from this number on, because a restore has undone
    /// the splits that created those groups.
    ///
    /// # Errors
    /// Fails if transfers of such a group were exported, or if a file cannot be used.
    pub fn truncate(&self, groups: u64) -> Result<(), ExportError> {
        let later = |kind| -> Result<Vec<_>, ExportError> {
            let all = folder::newest_first(&self.0.path.join(kind), "group=", "")?;
            let group_of = |dir: &Path| {
                dir.file_name()?
                    .to_str()?
                    .strip_prefix("group=")?
                    .parse::<u64>()
                    .ok()
            };
            Ok(all
                .into_iter()
                .filter_map(|dir| Some((group_of(&dir).filter(|group| *group >= groups)?, dir)))
                .collect())
        };
        if let Some((group, _)) = later("transfers")?.first() {
            return Err(engine::changes::ChangesError::UnknownPosition(GroupId(*group)).into());
        }
        let files = later("accounts")?
            .into_iter()
            .chain(later("account_details")?)
            .map(|(_, dir)| dir.join("accounts.parquet"));
        files
            .filter(|file| file.exists())
            .try_for_each(|file| std::fs::remove_file(&file).map_err(ExportError::at(&file)))
    }

    /// Brings the files of one group up to date.
    ///
    /// `cut` is the group's part of a consistent cut across all groups. If it is given, the files get exactly the rows
    /// in the cut, so that no chain is exported in part. `progress` is called after each read with the number of rows.
    ///
    /// # Errors
    /// Fails if the source cannot be read or lacks what was exported before, or if a file cannot be used. The
    /// folder is then intact, and a later call continues.
    pub fn update(
        &self,
        source: &mut impl Source,
        group: GroupId,
        cut: Option<&GroupCut>,
        progress: &dyn Fn(u64),
    ) -> Result<Written, ExportError> {
        // From here on, reads fail if the group is split, so no file mixes the states before and after a split.
        let directory = source.reassignments(group)?;
        if let Some(directory) = &directory {
            accounts::hand_over_details(&self.0, directory, group)?;
        }
        let split_at = directory
            .as_ref()
            .and_then(|it| it.splits().filter(|one| one.parent == group.0).last())
            .map_or(0, |split| split.time);
        let (version, born_at) =
            directory.map_or((0, 0), |it| (it.version_of(group.0), it.born_at(group.0)));
        let remains = &mut Remains::of(source, group)?;
        let rights = rights::check(&self.0, remains, group)?;
        let (transfers, time) =
            transfers::update(&self.0, remains, group, split_at, cut, progress)?;
        let time = if time == 0 { born_at } else { time };
        let accounts = accounts::update(
            &self.0,
            remains,
            group,
            [version.into(), rights],
            time,
            cut.filter(|cut| !cut.late.is_empty()),
            progress,
        )?;
        // The rules, and with them the client's rights, may have changed during the export.
        rights::check(&self.0, remains, group)?;
        let mut ledgers = self.1.lock().unwrap_or_else(PoisonError::into_inner);
        ledgers.update(&self.0, remains, group)?;
        Ok(Written {
            accounts,
            transfers,
            rows_lost: remains.rows_lost,
        })
    }
}

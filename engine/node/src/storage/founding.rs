//! The file `founding` in a data folder, which says whose data the folder holds.
//!
//! It names the state machine and the cluster's founding id, and is written at the first start.

use std::path::Path;

use shard::founding::{FoundingRecord, NodeFounding};

use crate::config::error::EngineError;
use crate::config::files::replace_file;
use crate::storage::folder::{guarded, noted, read_description, unguarded};
use crate::storage::known_store::KnownStore;

pub(crate) const NAME: &str = "founding";

/// The file that names the state machine of a restored folder. Such a folder has no file `founding` before its first
/// start.
const RESERVATION: &str = "machine";

/// Records the state machine's name in a restored folder, so that no other state machine can start
/// there before the file `founding` exists.
pub(crate) fn reserve(dir: &Path, machine: &str) -> Result<(), EngineError> {
    replace_file(dir, RESERVATION, machine)
}

fn check_machine(dir: &Path, found: String, asked: &str) -> Result<(), EngineError> {
    (found == asked)
        .then_some(())
        .ok_or_else(|| EngineError::WrongMachine {
            dir: dir.to_owned(),
            found,
            asked: asked.to_owned(),
        })
}

fn encode(machine: &str, record: FoundingRecord) -> String {
    let FoundingRecord {
        id,
        level,
        is_founder,
        original_stores,
    } = record;
    let stores = original_stores.map(|store| store.to_string()).join(" ");
    guarded(format!(
        "id {id}\nlevel {level}\nfounder {is_founder}\noriginal-stores {stores}\nmachine {machine}\n"
    ))
}

fn decode(body: &str) -> Option<(String, FoundingRecord)> {
    let stores: String = noted(body, "original-stores ")?;
    let stores: Option<Vec<u64>> = stores.split(' ').map(|one| one.parse().ok()).collect();
    let record = FoundingRecord {
        id: noted(body, "id ")?,
        level: noted(body, "level ")?,
        is_founder: noted(body, "founder ")?,
        original_stores: stores?.try_into().ok()?,
    };
    Some((noted(body, "machine ")?, record))
}

/// Returns the folder's record, or `None` if it has none.
///
/// # Errors
/// Fails if the record is damaged, or names another state machine.
pub(crate) fn read(dir: &Path, machine: &str) -> Result<Option<FoundingRecord>, EngineError> {
    let path = dir.join(NAME);
    if !path
        .try_exists()
        .map_err(EngineError::file("open", &path))?
    {
        let reservation = dir.join(RESERVATION);
        if reservation.exists() {
            check_machine(dir, read_description(&reservation)?, machine)?;
        }
        return Ok(None);
    }
    let text = read_description(&path)?;
    match decode(unguarded(&path, &text)?) {
        Some((found, record)) => check_machine(dir, found, machine).map(|()| Some(record)),
        None => Err(EngineError::FolderMalformed { path }),
    }
}

/// Loads a node's founding id and related facts from its folder. The caller must lock the folder
/// before it changes any of them.
///
/// # Errors
/// Returns the errors of [`read`].
pub(crate) fn open(
    dir: &Path,
    machine: &'static str,
    takes_over: bool,
) -> Result<NodeFounding, EngineError> {
    let (record, folder) = (read(dir, machine)?, dir.to_owned());
    let save = move |record| {
        let saved = replace_file(&folder, NAME, &encode(machine, record));
        saved.map_err(|error| match std::error::Error::source(&error) {
            Some(cause) => format!("{error}: {cause}"),
            None => error.to_string(),
        })
    };
    let node_founding =
        NodeFounding::new(record, KnownStore::last_number(dir), Some(Box::new(save)));
    if takes_over {
        node_founding.take_over();
    }
    Ok(node_founding)
}

#[test]
fn a_record_is_read_back_only_whole_and_by_its_own_state_machine() {
    let dir = tempfile::tempdir().unwrap();
    let record = FoundingRecord {
        id: u64::MAX,
        level: 7,
        is_founder: true,
        original_stores: [9, 8, 0, 0],
    };
    let (path, text) = (dir.path().join(NAME), encode("ledger", record));
    std::fs::write(&path, &text).unwrap();
    assert_eq!(read(dir.path(), "ledger").unwrap(), Some(record));
    let refusal = read(dir.path(), "counter");
    assert!(matches!(refusal, Err(EngineError::WrongMachine { .. })));
    for at in 0..text.len() {
        let mut bytes = text.clone().into_bytes();
        bytes[at] ^= 1;
        std::fs::write(&path, bytes).unwrap();
        assert!(read(dir.path(), "ledger").is_err(), "byte {at}");
    }
}

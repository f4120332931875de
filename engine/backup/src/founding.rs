//! Writes the log with which a core of a restored cluster starts.
//!
//! The log has no entries. Each group's hard state names the restored snapshot as its base, so a node that loses this
//! snapshot knows that it has lost data, and does not act as an empty founding member. The watermarks, which record how
//! far the log was durable, are those of a newly formatted node. So at its first start the node asks its peers whether
//! it was a member before, with another disk.

use raft::config::Damage;
use raft::effects::HardState;
use shard::group::hard_state::{Base, HardStateRecord};
use shard::group::manifest::Manifest;
use wal::offline::NewLog;
use wal::{Device, Kind, Options, Record, WalError};

/// Creates the log on an empty device, for the groups with these manifests. Blocks until the log is
/// durable. `now_ns` is the time of the log's creation.
///
/// # Errors
/// Fails if the device fails or is full.
pub fn found<'a, D: Device>(
    device: D,
    options: Options,
    now_ns: u64,
    manifests: impl IntoIterator<Item = &'a Manifest>,
) -> Result<(), WalError> {
    let mut log = NewLog::create(device, options, now_ns, 0)?;
    for manifest in manifests {
        let head = hard_state(manifest);
        let record = Record {
            group: manifest.group,
            index: 0,
            term: 0,
            kind: Kind::Meta,
            head: &head,
            payload: &[],
            payload_crc: 0,
        };
        log.append(&record)?;
    }
    Ok(log.finish()?)
}

fn hard_state(manifest: &Manifest) -> Vec<u8> {
    let (last, mut head) = (manifest.last, Vec::new());
    let record = HardStateRecord {
        state: HardState {
            term: last.term,
            vote: None,
        },
        commit: last.index,
        damage: Damage::None,
        base: Some(Base {
            last,
            digest: manifest.encode().1,
            is_fetched: false,
        }),
    };
    record.encode(&mut head);
    head
}

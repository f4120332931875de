//! Checks that entries which were truncated from the log stay available and unchanged.
//!
//! - Every applied entry of every group is in a log, in a sealed segment (a file of archived entries),
//!   or in the object store.
//! - A sealed segment never changes except by a redaction, and its entries are the committed ones.
//! - Entries that an upload receipt reports as stored are read back from the object store at the
//!   end of a run, and compared byte for byte.

use std::collections::{BTreeMap, BTreeSet};

use ledger::instruction::operation::PUT_ATTACHMENTS;
use machine::ids::GroupId;
use sealed::{Codec, SegmentReader};
use shard::group::entry::{EntryHead, EntryKind};
use shard::group::packing::Packed;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};
use zerocopy::IntoBytes;

use crate::chronicle::Chronicle;
use crate::node::Node;
use crate::verdict::{Broken, Scope};

/// The hashes of the sealed segments and entries that have been seen so far.
#[derive(Debug, Default)]
pub struct SealedJudges {
    /// The hash and the codec of each sealed segment, by node, group, first index and last index.
    files: BTreeMap<(usize, u64, u64, u64), (u128, Codec)>,
    /// For each range of a group's log: the first node that sealed it, and the hash of the file's
    /// content. The compressed bytes may differ between nodes.
    alike: BTreeMap<(Scope, u64, u64), (usize, [u8; 32])>,
    /// The hash of every sealed entry.
    entries: BTreeMap<(Scope, u64), u64>,
    /// The chapter files of old history that each node had at the last check.
    pub(crate) old_chapters: BTreeMap<usize, BTreeSet<wal::archive::Name>>,
    /// The number of sealed entries that were compared with the applied log.
    pub compared: u64,
    /// The number of files that were read back from the object store.
    pub read_back: u64,
}

impl SealedJudges {
    /// Forgets a node's sealed segments, because a fault has emptied its disks or rolled them back.
    pub(crate) fn excuse(&mut self, node: usize) {
        self.files.retain(|(of, ..), _| *of != node);
        self.old_chapters.remove(&node);
    }

    /// Forgets a cluster after all its nodes were stopped and rolled back to an earlier state.
    pub(crate) fn forget_cluster(&mut self, cluster: usize, nodes: &[usize]) {
        self.alike.retain(|(scope, ..), _| scope.cluster != cluster);
        self.entries
            .retain(|(scope, _), _| scope.cluster != cluster);
        nodes.iter().for_each(|node| self.excuse(*node));
    }

    /// Checks that a node's sealed segments are unchanged. Their entries must equal the committed
    /// entries, and those that other nodes have sealed.
    ///
    /// # Errors
    /// Returns the first violation.
    pub(crate) fn look(&mut self, node: &Node, chronicle: &Chronicle) -> Result<(), Broken> {
        for group in 0..node.groups {
            let scope = Scope::new(node.cluster, group);
            let Some(sealed) = node
                .shard_of(group)
                .and_then(|shard| shard.sealed_of(GroupId(group)))
            else {
                continue;
            };
            for file in sealed.files() {
                let bytes = file.contents.as_ref().as_ref();
                let hash = xxh3_128(bytes);
                let key = (node.number, group, file.first, file.last);
                let known = self.files.get(&key).copied();
                if known.is_some_and(|(known, _)| known == hash) {
                    continue;
                }
                let (contents, codec) = self.entries(scope, node.number, bytes, chronicle)?;
                self.files.insert(key, (hash, codec));
                let Some(contents) = contents else {
                    continue;
                };
                // A later process may seal the same range again with another codec.
                if known.is_some_and(|(_, known)| known == codec) {
                    return Err(Broken::SealedChanged {
                        scope,
                        node: node.number,
                        first: file.first,
                    });
                }
                let range = (scope, file.first, file.last);
                let (other, known) = *self.alike.entry(range).or_insert((node.number, contents));
                if known != contents {
                    return Err(Broken::SealedApart {
                        scope,
                        node: node.number,
                        other,
                        first: file.first,
                        last: file.last,
                    });
                }
            }
        }
        Ok(())
    }

    /// Checks that the entries of a sealed segment equal those that other replicas sealed and applied.
    ///
    /// Returns the hash of the entries and the codec of the segment. The hash is omitted if a redaction
    /// may change the entries.
    fn entries(
        &mut self,
        scope: Scope,
        node: usize,
        bytes: &[u8],
        chronicle: &Chronicle,
    ) -> Result<(Option<[u8; 32]>, Codec), Broken> {
        let otherwise = |index| Broken::SealedOtherwise { scope, node, index };
        let segment = SegmentReader::open(bytes).map_err(|_| otherwise(0))?;
        let (mut next, mut has_keys) = (segment.first(), false);
        for entry in segment.entries(next) {
            let entry = entry.map_err(|_| otherwise(next))?;
            let head = EntryHead::parse(&entry.head).map_err(|_| otherwise(next))?;
            let mut hasher = Xxh3::new();
            hasher.update(&entry.term.to_le_bytes());
            hasher.update(head.blanked(false).as_bytes());
            match head.operation {
                PUT_ATTACHMENTS => has_keys = true,
                _ => hasher.update(&entry.payload),
            }
            let hash = hasher.digest();
            let known = *self.entries.entry((scope, next)).or_insert(hash);
            let is_agreed = head.kind() != EntryKind::Command
                || chronicle.read(|groups| {
                    let applied = groups.get(&scope).and_then(|group| group.get(&next));
                    let mut plain = Vec::new();
                    let payload = match Packed::parse(&entry.payload) {
                        Some(packed) if head.is_packed() => packed.unpack(&mut plain),
                        _ => &entry.payload,
                    };
                    applied.is_none_or(|applied| {
                        (applied.operation, applied.payload.len())
                            == (head.operation, payload.len())
                            && applied.has_bytes(0, payload)
                    })
                });
            if entry.index != next || known != hash || !is_agreed {
                return Err(otherwise(next));
            }
            self.compared += 1;
            next += 1;
        }
        if next != segment.last() + 1 {
            return Err(otherwise(next));
        }
        let hash = segment
            .entries_hash()
            .map_err(|_| otherwise(segment.first()))?;
        Ok(((!has_keys).then_some(hash), segment.spec().codec))
    }

    /// Checks the segments that the manifests in a cluster's object store list.
    ///
    /// Every segment must be readable and contain the committed entries. Together, the segments must
    /// cover all entries that upload receipts have confirmed and that have not expired.
    ///
    /// # Errors
    /// Returns the first violation.
    pub(crate) fn stored(&mut self, nodes: &[&Node], chronicle: &Chronicle) -> Result<(), Broken> {
        let Some((first, object_store)) = nodes
            .first()
            .and_then(|node| Some((node, node.object_store.as_ref()?)))
        else {
            return Ok(());
        };
        let cluster = first.cluster;
        let lost = |why| Broken::StoreUnreadable { cluster, why };
        for (manifest, files) in object_store.read_back(first.groups).map_err(lost)? {
            let group = manifest.group;
            let scope = Scope { cluster, group };
            for (_, bytes) in &files {
                self.entries(scope, usize::MAX, bytes, chronicle)?;
                self.read_back += 1;
            }
            for node in nodes {
                let Some(sealed) = node
                    .shard_of(group)
                    .and_then(|one| one.sealed_of(GroupId(group)))
                else {
                    continue;
                };
                let applied = node.replica(scope).map_or(0, |replica| replica.applied.0);
                let is_reported = |index: &u64| {
                    sealed.stored().holding(*index).is_some()
                        || object_store.reach(group, *index).is_some()
                };
                let missing = (object_store.expired_upto(group) + 1..=applied)
                    .filter(is_reported)
                    .find(|index| manifest.holding(*index).is_none());
                if let Some(index) = missing {
                    return Err(Broken::NotStored {
                        scope,
                        node: node.number,
                        index,
                    });
                }
            }
        }
        Ok(())
    }
}

/// Checks that every applied entry of every group is available on one of these running nodes or in the object
/// store. If `lastingly` is true, the log of a lagging replica does not count, because a snapshot may replace it.
///
/// # Errors
/// Returns the first entry that is not available.
pub(crate) fn within_reach(nodes: &[&Node], lastingly: bool) -> Result<(), Broken> {
    let Some(first) = nodes.first() else {
        return Ok(());
    };
    for group in 0..first.groups {
        let scope = Scope::new(first.cluster, group);
        let applied = nodes
            .iter()
            .filter_map(|node| node.replica(scope))
            .map(|replica| replica.applied.0);
        let applied = applied.max().unwrap_or(0);
        let behind = if lastingly { applied } else { 0 };
        // A group that was restored or split off begins with a snapshot at index 1, so it never had an
        // entry there.
        let mut next = 1 + u64::from(first.is_restored() || group >= first.founding_groups);
        while next <= applied {
            let ends = nodes
                .iter()
                .filter_map(|node| end_of(node, group, next, behind));
            let Some(end) = ends.max() else {
                return Err(Broken::OutOfReach { scope, index: next });
            };
            next = end + 1;
        }
    }
    Ok(())
}

/// Returns how far the entries from `index` on are available in one place: the node's log, one of its
/// sealed segments, or the object store. The log does not count if it ends before `behind`.
fn end_of(node: &Node, group: u64, index: u64, behind: u64) -> Option<u64> {
    let shard = node.shard_of(group)?;
    let log = shard.log_of(GroupId(group));
    let log = log.filter(|(first, last)| first.0 <= index && index <= last.0 && behind <= last.0);
    let sealed = shard.sealed_of(GroupId(group))?;
    let files = sealed.files().iter();
    let files = files.filter(|file| file.first <= index && index <= file.last);
    let stored = node.object_store.as_ref();
    let stored = stored.and_then(|object_store| object_store.reach(group, index));
    let log = log.map(|(_, last)| last.0);
    files.map(|file| file.last).chain(log).chain(stored).max()
}

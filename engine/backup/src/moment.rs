//! A restore point, which is the object that makes a time restorable.
//!
//! A restore point names one log index for each group. A restore to the time T applies a group's
//! entries up to that index, but stops before an entry whose first timestamp is above T. T may be the
//! restore point's own time or any earlier one.

use cold::name::ContentHash;
use machine::ownership::Split;
use rkyv::rancor::Failure;
use rkyv::{Archive, Deserialize, Serialize};
use zerocopy::FromBytes;
use zerocopy::little_endian::{U32, U64};

use crate::error::ObjectError;
use crate::name;
use crate::restorable::Label;
use crate::runner::Store;

pub(crate) const MAGIC: &[u8; 8] = b"QRTMOMT1";

/// The magic number of a restore point whose cluster has split a group. The list of splits precedes the
/// rkyv archive.
const MAGIC_WITH_SPLITS: &[u8; 8] = b"QRTMOMT2";

/// The magic number of a restore point of any application except the built-in ledger.
///
/// It is followed by the application's version and name, and then by a restore point with one of the other magic
/// numbers.
pub(crate) const MAGIC_WITH_LABEL: &[u8; 8] = b"QRTMOMT3";

/// Divides the content of a restore point's object into its application and the rest.
fn labelled(content: &[u8]) -> Option<(Option<Label>, &[u8])> {
    let Some(rest) = content.strip_prefix(MAGIC_WITH_LABEL) else {
        return Some((None, content));
    };
    let ([version, bytes], rest) = <[U32; 2]>::read_from_prefix(rest).ok()?;
    let (name, rest) = rest.split_at_checked(bytes.get() as usize)?;
    let (name, version) = (str::from_utf8(name).ok()?.to_owned(), version.get());
    Some((Some(Label { name, version }), rest))
}

/// Divides the content of a restore point's object into the list of group splits and the rkyv archive.
fn parts(content: &[u8]) -> Option<(Vec<Split>, &[u8])> {
    let (_, content) = labelled(content)?;
    let Some(rest) = content.strip_prefix(MAGIC_WITH_SPLITS) else {
        return Some((Vec::new(), content.strip_prefix(MAGIC)?));
    };
    let (count, rest) = U64::read_from_prefix(rest).ok()?;
    let (splits, archive) =
        <[[U64; 5]]>::ref_from_prefix_with_elems(rest, count.get() as usize).ok()?;
    let split = |fields: &[U64; 5]| {
        let [parent, child, time, first_chapter, volumes] = fields.map(U64::get);
        Split {
            parent,
            child,
            time,
            first_chapter,
            volumes,
        }
    };
    Some((splits.iter().map(split).collect(), archive))
}

/// The settings of the cluster that made a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Source {
    /// The cluster's number.
    pub cluster: u64,
    /// The number of cores on each node.
    pub cores: u32,
    /// The limit on a group's accounts with which the cluster was formatted.
    pub accounts_max: u64,
    /// The limit on a group's transfers with which the cluster was formatted.
    pub transfers_max: u64,
}

/// The last entry of one group that belongs to a restore point. That entry is a backup *barrier*.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Mark {
    /// The index of the entry.
    pub index: u64,
    /// The state's time after the entry, in nanoseconds since the Unix epoch.
    pub time: u64,
    /// The state's digest just before the entry, against which a replay is checked.
    pub digest: u128,
}

/// A restore point. It states that the store has everything that is needed to restore a time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Moment {
    /// The cluster that made the restore point.
    pub source: Source,
    /// The time in nanoseconds since the Unix epoch.
    pub time: u64,
    /// One barrier for each group of the cluster, in the order of the groups.
    pub marks: Vec<Mark>,
}

// The format depends on the workspace's rkyv features: little-endian, unaligned, 32-bit pointers.
const _: () = assert!(size_of::<ArchivedSource>() == 28, "the archive's layout");
const _: () = assert!(size_of::<ArchivedMark>() == 32, "the archive's layout");
const _: () = assert!(size_of::<ArchivedMoment>() == 44, "the archive's layout");
const _: () = assert!(align_of::<ArchivedMoment>() == 1, "the archive's layout");

impl Moment {
    /// Returns the content of the restore point's object.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let archive = rkyv::to_bytes::<Failure>(self).expect("a restore point is far below 2 GiB");
        [&MAGIC[..], &archive].concat()
    }

    /// Validates the content of a restore point's object, and returns the rkyv archive within it.
    #[must_use]
    pub(crate) fn access(content: &[u8]) -> Option<&ArchivedMoment> {
        let (splits, archive) = parts(content)?;
        let restore_point = rkyv::access::<ArchivedMoment, Failure>(archive).ok()?;
        let founding = restore_point.marks.len().saturating_sub(splits.len()) as u64;
        let is_sound = |(child, split): (u64, &Split)| split.child == child && split.parent < child;
        (founding > 0 && (founding..).zip(&splits).all(is_sound)).then_some(restore_point)
    }

    /// Stores the restore point and reads it back.
    ///
    /// # Errors
    /// Fails if the store fails, or has another restore point at this time.
    pub async fn put(&self, store: &Store) -> Result<(), ObjectError> {
        self.put_with(store, &[], None).await
    }

    /// Acts as [`Self::put`], and also records the splits by which the cluster has gained groups, and its
    /// application.
    pub(crate) async fn put_with(
        &self,
        store: &Store,
        splits: &[Split],
        label: Option<&Label>,
    ) -> Result<(), ObjectError> {
        let (name, mut content) = (name::moment(self.time), self.encode());
        if !splits.is_empty() {
            let fields = splits
                .iter()
                .flat_map(|it| [it.parent, it.child, it.time, it.first_chapter, it.volumes]);
            let head = [u64::from_le_bytes(*MAGIC_WITH_SPLITS), splits.len() as u64];
            content.splice(
                ..MAGIC.len(),
                head.into_iter().chain(fields).flat_map(u64::to_le_bytes),
            );
        }
        if let Some(Label { name, version }) = label {
            let numbers = [*version, name.len() as u32].map(u32::to_le_bytes);
            let head = numbers.as_flattened();
            content = [&MAGIC_WITH_LABEL[..], head, name.as_bytes(), &content].concat();
        }
        store.put(&name, &content, ContentHash::of(&content)).await
    }
}

/// A validated restore point from the store, which is read in place.
#[derive(Clone, Debug)]
pub struct StoredMoment(Vec<u8>);

impl StoredMoment {
    /// Reads the restore point at exactly this time.
    ///
    /// # Errors
    /// Fails if the object is missing or damaged, or if the store or the key provider fails.
    pub async fn get(store: &Store, time: u64) -> Result<Self, ObjectError> {
        let name = name::moment(time);
        let content = store.get(&name).await?;
        match Moment::access(&content) {
            Some(restore_point) if restore_point.time == time => {
                Ok(Self(content)).inspect(|it| store.learn_splits(&it.splits()))
            }
            _ => Err(ObjectError::damaged(&name, "it is not this restore point")),
        }
    }

    /// Returns the rkyv archive. Each call validates it again, so callers should keep the result.
    #[must_use]
    pub(crate) fn archive(&self) -> &ArchivedMoment {
        Moment::access(&self.0).expect("it was validated")
    }

    /// Returns the time in nanoseconds since the Unix epoch.
    #[must_use]
    pub fn time(&self) -> u64 {
        self.archive().time.to_native()
    }

    /// Returns the splits by which the cluster has gained groups, in their order.
    #[must_use]
    pub fn splits(&self) -> Vec<Split> {
        parts(&self.0).expect("it was validated").0
    }

    /// Returns the application that has made the restore point, or `None` for the built-in ledger.
    #[must_use]
    pub fn label(&self) -> Option<Label> {
        labelled(&self.0).expect("it was validated").0
    }

    /// Returns the number of groups that the cluster had at this time. For the time 0, that is the number with which it
    /// was formatted.
    #[must_use]
    pub fn groups_at(&self, time: u64) -> u64 {
        (self.marks().len()
            - self
                .splits()
                .iter()
                .filter(|split| split.time > time)
                .count()) as u64
    }

    /// Returns the cluster that made the restore point.
    #[must_use]
    pub fn source(&self) -> Source {
        rkyv::deserialize::<_, Failure>(&self.archive().source).expect("it has only numbers")
    }

    /// Returns the barrier of each group, in the order of the groups.
    pub fn marks(&self) -> impl ExactSizeIterator<Item = Mark> {
        let read = |barrier| rkyv::deserialize::<_, Failure>(barrier).expect("it has only numbers");
        self.archive().marks.iter().map(read)
    }
}

//! The table of all kinds of objects in a store. It determines each object's name, and how the object is encrypted,
//! locked, checked and deleted.
//!
//! A new kind needs a row here and in docs/internals/formats-backup.md, because [`Enforced`] refuses to create objects
//! that have no row. Key rotation, locking and protection from deletion then cover the new kind without further code.

use bytes::Bytes;

use crate::object::{HEAD_BYTES_MAX, read_head};
use crate::store::{Busy, Ended, ObjectStore, StoreError, Task};

/// The placeholder in a directory's name for a group's number in 16 hexadecimal digits.
const GROUP: &str = "{group}";

/// A kind of object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Kind {
    /// The number of the cluster that the store belongs to.
    Owner,
    /// The store's own number, and the timeline whose data the store holds. A timeline is one continuous history of a
    /// cluster, and a restore begins a new timeline.
    Identity,
    /// An empty object that tests whether a bucket honours conditional puts.
    CreatedOnce,
    /// An empty object that is written to read the store's clock from the object's modification time.
    ClockProbe,
    /// The data key of another object, wrapped under a newer key.
    RewrappedKey,
    /// A sealed segment of a group's log.
    Segment,
    /// An edit of a group's manifest.
    Edit,
    /// A complete manifest.
    ManifestSnapshot,
    /// The root of a manifest's pages.
    Root,
    /// A leaf or a branch of a manifest.
    Page,
    /// A restore point, which states that all groups can be restored to one time.
    Moment,
    /// An empty object whose name records a forward jump of the ledger's clock. Retention ignores the skipped time when
    /// it computes ages.
    Leap,
    /// The list of the blocks that make up a stored snapshot and its chapters.
    State,
    /// A block of a stored snapshot.
    Block,
    /// A block of a chapter, which is an immutable file with a finished part of a group's state.
    Chapter,
    /// A block of a volume's file. A volume is an index over old chapters.
    Volume,
    /// An empty object whose name says which files a group shares with the group from which it was
    /// split.
    Split,
    /// An empty object whose name says that another object was found damaged.
    Loss,
    /// A list of the accounts whose attachments (name, description and metadata) were erased. A restore to an earlier
    /// time uses the list to erase them again.
    Erasures,
    /// An empty object whose name records which erasures have been applied to a group's objects. An erasure is applied
    /// by overwriting the key of the erased data.
    Redaction,
    /// An empty object that announces the deletion of a group's old backup, because that backup holds erased data that
    /// cannot be overwritten.
    ///
    /// The object's name has the last affected log index and the delay in seconds.
    Notice,
}

/// Whether an object holds ledger data, which matters for encryption and data residency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Content {
    /// The object has no data of accounts or transfers, and is stored as is, without the header and
    /// chunks of `crate::object`.
    Plain,
    /// The object holds ledger data in the [object format](crate::object), and is encrypted if the node has keys.
    Ledger,
}

/// The lock that an object has under [`crate::offload::Policy::Lock`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Lock {
    /// The object has no lock, because a restore does not need it.
    None,
    /// The object is locked when it is stored. The lock is renewed while a retained restore point needs the object.
    WhileKept,
    /// The object is locked for longer than all other objects, because any of them may need it.
    Longest,
}

/// The procedure that may delete an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Deleter {
    /// The object is never deleted.
    Nobody,
    /// The node that wrote the object deletes it at once. If that does not happen, retention deletes the object.
    Writer,
    /// The group's leader garbage-collects the object once a manifest edit has marked it for deletion.
    Sweep,
    /// Retention deletes the object once no retained restore point needs it.
    Retention,
}

/// The way in which damage to an object is found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Check {
    /// The object is empty.
    None,
    /// The object's content has a checksum, a hash or a tag, which every reader checks.
    Reader,
    /// The nodes also scrub the object, and `quorate backup verify` reads it.
    Scrub,
}

/// What happens to the objects of a kind when a cluster moves to a new store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Move {
    /// The objects stay in the old store, and new ones are created in the new store.
    Anew,
    /// The nodes copy the objects to the new store, because the old store may have the only copy.
    Copied,
}

/// One row of the table.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Row {
    /// The kind that the row describes.
    pub kind: Kind,
    /// The directory with its final slash, or the whole name if the store has one such object.
    pub place: &'static str,
    /// The pattern of the rest of the name.
    pub rest: &'static str,
    /// What the objects hold.
    pub content: Content,
    /// How the objects are locked.
    pub lock: Lock,
    /// What may delete the objects.
    pub deleter: Deleter,
    /// How the objects are checked for damage.
    pub check: Check,
    /// What happens to the objects when the cluster moves to a new store.
    pub moves: Move,
}

macro_rules! table {
    ($($kind:ident $place:literal $rest:literal $content:ident $lock:ident $deleter:ident $check:ident $moves:ident;)*) => {
        /// All kinds of objects.
        pub const TABLE: &[Row] = &[$(Kind::$kind.row()),*];

        impl Kind {
            /// Returns the kind's row of the table.
            #[must_use]
            pub const fn row(self) -> Row {
                match self {
                    $(Self::$kind => Row {
                        kind: self,
                        place: $place,
                        rest: $rest,
                        content: Content::$content,
                        lock: Lock::$lock,
                        deleter: Deleter::$deleter,
                        check: Check::$check,
                        moves: Move::$moves,
                    },)*
                }
            }
        }
    };
}

table! {
    Owner            "owner"                 ""                                Plain  Longest   Nobody    Reader Anew;
    Identity         "identity"              ""                                Plain  Longest   Nobody    Reader Anew;
    CreatedOnce      "created-once"          ""                                Plain  None      Nobody    None   Anew;
    ClockProbe       "clock/"                "{hash}"                          Plain  None      Writer    None   Anew;
    RewrappedKey     "keys/"                 "{hash}/{hash}"                   Plain  Longest   Nobody    Reader Anew;
    Segment          "v1/{group}/segments/"  "{first}-{last}-{hash}[-{copy}]"  Ledger WhileKept Sweep     Scrub  Anew;
    Edit             "v1/{group}/manifest/"  "{number}"                        Plain  None      Nobody    Reader Anew;
    ManifestSnapshot "v1/{group}/snapshots/" "{number}"                        Plain  None      Sweep     Reader Anew;
    Root             "v2/{group}/roots/"     "{number}-{hash}"                 Plain  None      Sweep     Reader Anew;
    Page             "v2/{group}/pages/"     "{first}-{number}-{hash}[-01]"    Plain  None      Sweep     Scrub  Anew;
    Moment           "v2/moments/"           "{hour}/{age}"                    Ledger WhileKept Retention Scrub  Anew;
    Leap             "v2/leaps/"             "{from}-{to}"                     Plain  None      Retention None   Anew;
    State            "v2/{group}/states/"    "{index}-{time}"                  Ledger WhileKept Retention Scrub  Anew;
    Block            "v2/{group}/blocks/"    "{index}-{hash}-{copy}"           Ledger WhileKept Retention Scrub  Anew;
    Chapter          "v2/{group}/chapters/"  "{folder}/{file}-{part}-{copy}"   Ledger WhileKept Nobody    Scrub  Copied;
    Volume           "v2/{group}/volumes/"   "{folder}/{file}-{part}-{copy}"   Ledger WhileKept Nobody    Scrub  Copied;
    Split            "v2/splits/"            "{child}-{parent}-{chapter}-{volumes}" Plain None   Nobody    None   Anew;
    Loss             "v2/losses/"            "{name}"                          Plain  None      Nobody    None   Anew;
    Erasures         "v2/erasures/"          "{time}-{cluster}-{hash}-{copy}"  Ledger Longest   Nobody    Reader Anew;
    Redaction        "v2/{group}/redactions/" "{hash}"                         Plain  None      Nobody    None   Anew;
    Notice           "v2/{group}/notices/"   "{index}-{seconds}"               Plain  None      Writer    None   Anew;
}

impl Kind {
    /// Returns the kind of the object with this name, or `None` if this version knows no such kind.
    #[must_use]
    pub fn of(name: &str) -> Option<Self> {
        Self::split(name).map(|(kind, _)| kind)
    }

    /// Returns the kind of an object, and the part of its name that is the kind's directory.
    pub(crate) fn split(name: &str) -> Option<(Self, &str)> {
        TABLE.iter().find_map(|row| {
            let rest = match row.place.split_once(GROUP) {
                None => name.strip_prefix(row.place)?,
                Some((before, after)) => {
                    let (group, rest) = name.strip_prefix(before)?.split_at_checked(16)?;
                    let is_group = group.bytes().all(|digit| digit.is_ascii_hexdigit());
                    rest.strip_prefix(after).filter(|_| is_group)?
                }
            };
            let directory = &name[..name.len() - rest.len()];
            (rest.is_empty() == row.rest.is_empty()).then_some((row.kind, directory))
        })
    }

    /// Returns the prefix of the names of a group's objects of this kind. `group` has no effect on a
    /// kind that belongs to the whole store.
    #[must_use]
    pub fn prefix(self, group: u64) -> String {
        let directory = self.row().place;
        match directory.split_once(GROUP) {
            Some((before, after)) => format!("{before}{group:016x}{after}"),
            None => directory.to_owned(),
        }
    }
}

/// Splits the object name of a block of old history into the name that all copies of the block share, and the number of
/// this copy.
#[must_use]
pub fn copy_of(name: &str) -> Option<(&str, u64)> {
    Kind::of(name).filter(|kind| matches!(kind, Kind::Chapter | Kind::Volume))?;
    let (shared, copy) = name.rsplit_once('-')?;
    Some((shared, copy.parse().ok()?))
}

/// Splits the name of an [old version or temporary file](Task::ListRemnants) with ledger data into its object's
/// name and its id.
#[must_use]
pub fn remnant_of(name: &str) -> Option<(&str, &str)> {
    name.split_once('#').filter(|(name, _)| holds_ledger(name))
}

/// Returns whether the object with this name has data of the ledger.
pub(crate) fn holds_ledger(name: &str) -> bool {
    Kind::of(name).is_some_and(|kind| kind.row().content == Content::Ledger)
}

/// A store wrapper that refuses every change that the object's [`Kind`] forbids. All writes of a node pass through this
/// wrapper.
pub struct Enforced<S> {
    objects: S,
    is_encrypted: bool,
    refused: Vec<Ended>,
}

impl<S> Enforced<S> {
    /// Wraps a store. If `is_encrypted` is true, it also refuses ledger data without a key.
    pub const fn new(objects: S, is_encrypted: bool) -> Self {
        Self {
            objects,
            is_encrypted,
            refused: Vec::new(),
        }
    }

    /// Returns the wrapped store.
    pub const fn objects(&mut self) -> &mut S {
        &mut self.objects
    }

    /// Returns the reason why the table forbids a task, if it does.
    fn refusal_reason(&self, task: &Task) -> Option<String> {
        let (Task::Create { name, .. }
        | Task::Replace { name, .. }
        | Task::Begin { name }
        | Task::Part { name, .. }
        | Task::Delete { name }) = task
        else {
            return None;
        };
        let cause = match (Kind::of(name).map(Kind::row), task) {
            (None, _) => "is of no known kind",
            (_, Task::Delete { .. }) if remnant_of(name).is_some() => return None,
            (Some(row), Task::Delete { .. }) if row.deleter == Deleter::Nobody => {
                "must never be deleted"
            }
            // To remove an erased key, a stored snapshot's table of blocks is overwritten.
            (Some(row), Task::Replace { .. }) if row.kind == Kind::State && !self.is_encrypted => {
                return None;
            }
            (_, Task::Replace { pieces, .. }) if !holds_ledger(name) || !has_key(pieces) => {
                "may be replaced only by its encrypted form"
            }
            (
                Some(row),
                Task::Create { pieces, .. }
                | Task::Part {
                    pieces, part: 0, ..
                },
            ) if self.is_encrypted && row.content == Content::Ledger && !has_key(pieces) => {
                "has data of the ledger and is not encrypted"
            }
            _ => return None,
        };
        Some(format!(
            "the node has withheld its request, because {name} {cause}; report this as a bug"
        ))
    }
}

fn has_key(pieces: &[Bytes]) -> bool {
    let start = Vec::from_iter(pieces.iter().flatten().copied().take(HEAD_BYTES_MAX));
    read_head(&start).is_ok_and(|head| head.key.is_some())
}

impl<S: ObjectStore> ObjectStore for Enforced<S> {
    fn submit(&mut self, token: u64, task: Task) -> Result<(), Busy> {
        let Some(refusal_reason) = self.refusal_reason(&task) else {
            return self.objects.submit(token, task);
        };
        let result = Err(StoreError::Denied(refusal_reason));
        self.refused.push(Ended { token, result });
        Ok(())
    }

    fn poll(&mut self, ended: &mut Vec<Ended>) {
        ended.append(&mut self.refused);
        self.objects.poll(ended);
    }
}

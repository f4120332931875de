//! The audit trail of a group. It is a hash chain, in which each record contains the hash of the previous record.
//!
//! A record is a [`Head`], one byte with the number of the format, and an rkyv archive of its
//! [`Entry`]. Its hash is the BLAKE3 hash of all these bytes. Whoever keeps the hash of one record
//! can therefore detect whether any earlier record has been altered or removed.

#![expect(
    missing_docs,
    reason = "rkyv derives types whose named fields have none"
)]

use rkyv::rancor::Failure;
use rkyv::{Archive, Deserialize, Serialize};
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::facts::Facts;
use crate::judge::Cause;

const FORMAT: u8 = 1;

/// The hash of a record. A group's first record has zeros as its predecessor's hash.
pub type Hash = [u8; 32];

/// The first 76 bytes of a record.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    FromBytes,
    IntoBytes,
    Immutable,
    KnownLayout,
    Unaligned,
)]
#[repr(C)]
#[non_exhaustive]
pub struct Head {
    /// The size of the record in bytes, including this head.
    pub bytes: U32,
    /// The record's position in its group's history, which is never 0.
    pub position: U64,
    /// The position of the previous record, or 0.
    pub previous: U64,
    /// The position of the newest earlier record that contains a version of the rules, or 0.
    pub previous_version: U64,
    /// The time of the record, in nanoseconds since the Unix epoch.
    pub time: U64,
    /// The number of the version of the rules that judged the event, or that the record is about.
    pub version: U64,
    /// The hash of the previous record.
    pub previous_hash: Hash,
}

/// The content of a record in the audit trail.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Entry {
    /// The caller that caused the event. It is empty when a version of the rules comes into force, and
    /// for a restore.
    pub caller: String,
    /// The event that is recorded.
    pub event: Event,
}

/// Something that the audit trail records.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Event {
    /// The group has accepted a version of the rules.
    Version {
        /// The version's encoding; see [`crate::version`].
        encoded: Vec<u8>,
        /// The names of the approvers whose signatures were valid.
        approved_by: Vec<String>,
    },
    /// A version of the rules has come into force in the group.
    Switch {
        /// The time from which the version is valid according to its file.
        from: u64,
    },
    /// An account or an owner has been changed, or a transfer that a rule held pending has been posted
    /// (released).
    Change(Box<Change>),
    /// An event has been refused.
    Refusal(Box<Refusal>),
    /// A chain of linked transfers, one of which was for another region, has been posted or voided.
    Outgoing {
        /// The transfer for the other region. Its debit account is the payer in this region.
        transfer: Box<Facts>,
        /// True if the chain was posted, and false if it was voided.
        is_posted: bool,
    },
    /// The ledger was restored from a backup. Only group 0 records it.
    Restore(Box<Restore>),
}

/// The source cluster and the target cluster of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Restore {
    /// The number of the cluster that made the backup.
    pub from: u64,
    /// The number of the new cluster.
    pub to: u64,
}

impl Restore {
    /// Creates the record of a restore from the cluster `from` into the cluster `to`.
    #[must_use]
    pub const fn new(from: u64, to: u64) -> Self {
        Self { from, to }
    }
}

/// A change of an account or an owner that moves no money, or the release of a held transfer.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Change {
    /// The kind of the change.
    pub subject: Subject,
    /// The id that the client gave the change.
    pub id: u128,
    /// The id of the account or of the owner.
    pub account: u128,
    /// The account's ledger, or 0 for an owner.
    pub ledger: u32,
    /// The name of the mark that was set or removed, of the rule whose sum was raised, or of the rule
    /// that held the transfer.
    pub name: String,
    /// A value whose meaning depends on `subject`.
    ///
    /// It is the new credit limit, the amount added to a rule's sum, the case number given with a mark, the id of the
    /// released transfer, the time up to which a period was closed, or the time from which it was reopened.
    pub value: u128,
}

impl Change {
    /// Describes a change.
    #[must_use]
    pub fn new(
        subject: Subject,
        id: u128,
        (account, ledger): (u128, u32),
        name: &str,
        value: u128,
    ) -> Self {
        let name = name.to_owned();
        Self {
            subject,
            id,
            account,
            ledger,
            name,
            value,
        }
    }
}

/// The kind of event that a client has sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Subject {
    /// A single-phase or pending transfer of this region.
    Transfer,
    /// The post or the void of a pending transfer.
    Resolution,
    /// A transfer that a chain would send to another region.
    Outgoing,
    /// A new account.
    Account,
    /// A change of a credit limit.
    CreditLimit,
    /// The setting of a mark (a label such as `frozen`) on an account.
    Mark,
    /// The removal of a mark.
    Unmark,
    /// An addition to a customer's running total, on which a rule sets a limit.
    Count,
    /// The setting of a mark on an owner.
    MarkOwner,
    /// The removal of a mark from an owner.
    UnmarkOwner,
    /// The post of a transfer that a rule has held for release.
    Release,
    /// The replacement or the erasure of an account's attachment.
    Attachment,
    /// The definition of a ledger's name, currency and scale.
    Definition,
    /// The closing of a ledger's period.
    Closing,
    /// The reopening of a ledger's period.
    Reopening,
}

/// The explanation of a refusal.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Refusal {
    /// The kind of the refused event.
    pub subject: Subject,
    /// The fields of the refused event. A post or a void has its own id, and takes the other values
    /// from its pending transfer.
    pub facts: Facts,
    /// The index of the refusing rule in its version of the rules, or `None` if the client lacked a
    /// right.
    pub rule: Option<u16>,
    /// The reason for the refusal.
    pub cause: Cause,
    /// The number of the status that the client got.
    pub status: u32,
}

impl Refusal {
    /// Describes a refusal.
    #[must_use]
    pub fn new(
        subject: Subject,
        facts: &Facts,
        rule: Option<usize>,
        cause: Cause,
        status: u32,
    ) -> Self {
        let (facts, rule) = (*facts, rule.map(|rule| rule as u16));
        Self {
            subject,
            facts,
            rule,
            cause,
            status,
        }
    }
}

impl Entry {
    /// Describes an event of a caller.
    #[must_use]
    pub fn new(caller: &str, event: Event) -> Self {
        let caller = caller.to_owned();
        Self { caller, event }
    }

    /// Encodes this entry as a record with this head, and fills in the head's size.
    #[must_use]
    pub fn encode(&self, mut head: Head) -> Vec<u8> {
        let archive = rkyv::to_bytes::<Failure>(self).expect("a record is far below 2 GiB");
        head.bytes
            .set((size_of::<Head>() + 1 + archive.len()) as u32);
        [head.as_bytes(), &[FORMAT], &archive].concat()
    }
}

/// A view of the bytes of one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Record<'a> {
    /// The record's head.
    pub head: &'a Head,
    /// All bytes of the record, including its head.
    pub bytes: &'a [u8],
}

impl<'a> Record<'a> {
    /// Takes the first record off the front of a reply. Returns `None` if no whole record is left.
    pub fn take(records: &mut &'a [u8]) -> Option<Self> {
        let (head, _) = Head::ref_from_prefix(records).ok()?;
        let size = (head.bytes.get() as usize).max(size_of::<Head>());
        let bytes = records.split_off(..size)?;
        Some(Self { head, bytes })
    }

    /// Returns the record's hash.
    #[must_use]
    pub fn hash(&self) -> Hash {
        hash(self.bytes)
    }

    /// Decodes what the record says. Returns `None` if it is malformed.
    #[must_use]
    pub fn entry(&self) -> Option<Entry> {
        let archive = self.bytes[size_of::<Head>()..].strip_prefix(&[FORMAT])?;
        rkyv::from_bytes::<Entry, Failure>(archive).ok()
    }
}

/// Returns the hash of a record's bytes.
#[must_use]
pub fn hash(record: &[u8]) -> Hash {
    blake3::hash(record).into()
}

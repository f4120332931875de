//! The encoding of [details](crate::details) in a write.
//!
//! Details travel as *pieces*: events that stand directly before their transfer or account, have its id and its ledger,
//! and are linked to it. Routing, sessions and two-phase commit therefore treat them like any chain. A group below
//! format level 6 refuses a piece because its timestamp is invalid, which fails the chain.
//!
//! ```text
//! offset  bytes
//!      0     16  the id of the event that the piece belongs to
//!     16     96  the first bytes of the piece's content
//!    112      4  the ledger of that event
//!    116      2  the length of the content, from 1 to 100, or 0 in a piece of terms
//!    118      2  the flag `linked`, and `imported` if that event has it
//!    120      4  the last bytes of the content
//!    124      4  the constant `TAG`
//! ```
//!
//! The first piece may hold [`Terms`], and the others hold the attachment.
//!
//! Earlier releases have fixed the sets of statuses for transfers and accounts, so these sets cannot be extended. A
//! failure that concerns details is therefore reported as an ordinary status *of a piece*, which [`fold`] translates
//! into a [`DetailStatus`].

use xxhash_rust::xxh3::xxh3_128;
use zerocopy::little_endian::{U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned, transmute};

use crate::records::account::{Account, AccountFlags};
use crate::records::details::{ATTACHMENT_BYTES_MAX, Details, LedgerDefinition};
use crate::records::limits::TIMESTAMP_MAX;
use crate::records::status::{
    CreateAccountStatus as A, CreateResult, CreateTransferStatus as T, DetailStatus,
};
use crate::records::transfer::{Transfer, TransferFlags};

/// The bytes of an attachment that one piece holds.
pub const PIECE_BYTES: usize = 100;
/// The most pieces that one event can have.
pub(crate) const PIECES_MAX: usize = 1 + ATTACHMENT_BYTES_MAX.div_ceil(PIECE_BYTES);
/// The upper half of a piece's timestamp. Its highest bit is set, so the timestamp is invalid even for an imported
/// event.
const TAG: u64 = 0xDE7A_1150;

pub(crate) const OTHER_ATTACHMENT: T = T::ExistsWithDifferentUserData128;
pub(crate) const OTHER_VALUE_DATE: T = T::ExistsWithDifferentUserData64;
/// The statuses of a piece whose version condition fails on the debit account or on the credit account. After either,
/// the transfer's id cannot be used again.
pub(crate) const CHANGED: [T; 2] = [T::DebitAccountAlreadyClosed, T::CreditAccountAlreadyClosed];
/// The status of a piece whose value date lies in a closed period. The transfer's id cannot be used again.
pub(crate) const PERIOD_CLOSED: T = T::ExceedsDebits;
pub(crate) const MUST_NOT_LEAVE: T = T::PendingTransferHasDifferentLedger;

/// The details other than the attachment.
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
pub struct Terms {
    /// The debit account and the credit account. Each is set only if the transfer has a condition on that account's
    /// version.
    ///
    /// Without such conditions, the two values may instead be the key and the fingerprint of a
    /// [note](Events::transfer_after_note) that must exist.
    pub accounts: [U128; 2],
    pub(crate) versions: [U64; 2],
    /// Random bytes, from which the key of an account's attachment is derived.
    pub(crate) secret: [u8; 16],
    pub(crate) value_date: U64,
}

impl Terms {
    /// Returns the key and the fingerprint of the note (a write-once value) that must exist for the transfer to be
    /// accepted.
    pub(crate) fn note(&self) -> Option<[u128; 2]> {
        let is_note = self.versions == [U64::ZERO; 2] && !self.accounts.contains(&U128::ZERO);
        is_note.then(|| self.accounts.map(U128::get))
    }
}

/// The content of a piece, in the form in which a row stores it.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct Content {
    bytes: [u8; PIECE_BYTES],
    length: u8,
}

impl Content {
    pub(crate) fn new(part: &[u8]) -> Self {
        let mut bytes = [0; PIECE_BYTES];
        bytes[..part.len()].copy_from_slice(part);
        Self {
            bytes,
            length: part.len() as u8,
        }
    }

    #[inline]
    pub(crate) fn of(piece: &Transfer) -> Self {
        let (mut bytes, event) = ([0; PIECE_BYTES], piece.as_bytes());
        bytes[..96].copy_from_slice(&event[16..112]);
        bytes[96..].copy_from_slice(&event[120..124]);
        Self {
            bytes,
            length: piece.code.get() as u8,
        }
    }

    /// Returns the piece that carries this content for `owner`.
    #[inline]
    fn piece_of(&self, owner: &Transfer, imported_flag: u16) -> Transfer {
        let mut piece = Transfer::new(owner.id.get(), owner.ledger.get(), self.length.into());
        piece.flags = owner.flags & imported_flag | TransferFlags::LINKED.0;
        piece.timestamp.set(TAG << 32);
        self.copy_to(&mut piece);
        piece
    }

    #[inline]
    fn copy_to(&self, piece: &mut Transfer) {
        piece.as_mut_bytes()[16..112].copy_from_slice(&self.bytes[..96]);
        piece.as_mut_bytes()[120..124].copy_from_slice(&self.bytes[96..]);
    }

    /// Joins the contents of several pieces, and returns the terms and the attachment that they hold.
    pub(crate) fn join(all: impl Iterator<Item = Self>) -> (Terms, Vec<u8>) {
        let (mut terms, mut attachment) = (Terms::default(), Vec::new());
        for Self { bytes, length } in all {
            match length {
                0 => {
                    terms = Terms::read_from_prefix(&bytes)
                        .expect("a piece is larger")
                        .0
                }
                _ => attachment.extend_from_slice(&bytes[..PIECE_BYTES.min(length.into())]),
            }
        }
        (terms, attachment)
    }
}

/// Returns whether an event of a write is a piece. An account has the same size as a transfer, so it can be cast to one
/// for this check.
#[inline]
#[must_use]
pub fn is_piece(event: &Transfer) -> bool {
    event.timestamp.get() >> 32 == TAG
        && event.flags.get() & !(TransferFlags::IMPORTED.0 | AccountFlags::IMPORTED.0)
            == TransferFlags::LINKED.0
}

/// Returns the value date and the conditions that a piece holds, or `None` if it holds a part of an attachment.
#[inline]
#[must_use]
pub fn terms_of(piece: &Transfer) -> Option<&Terms> {
    (piece.code == 0).then(|| {
        Terms::ref_from_prefix(&piece.as_bytes()[16..])
            .expect("a piece is larger")
            .0
    })
}

/// Returns the terms and the attachment that these pieces hold.
pub(crate) fn decode(pieces: &[Transfer]) -> (Terms, Vec<u8>) {
    Content::join(pieces.iter().map(Content::of))
}

/// Replaces the attachment in these pieces by other bytes of the same length.
pub(crate) fn overwrite(pieces: &mut [Transfer], mut attachment: &[u8]) {
    for piece in pieces {
        let mut content = Content::of(piece);
        let part;
        (part, attachment) = attachment.split_at(PIECE_BYTES.min(content.length.into()));
        content.bytes[..part.len()].copy_from_slice(part);
        content.copy_to(piece);
    }
}

/// Zeroes the contents of these pieces, and keeps their lengths.
pub(crate) fn blank(pieces: &mut [Transfer]) {
    let zeros = Content::new(&[]);
    pieces.iter_mut().for_each(|piece| zeros.copy_to(piece));
}

/// Returns whether these are valid pieces of details for `owner`, and require no note to exist.
#[inline]
pub(crate) fn are_valid(pieces: &[Transfer], owner: &Transfer) -> bool {
    are_valid_with(pieces, owner, |_, _| false)
}

/// Returns whether these are valid pieces of details for `owner`. If they require a note to exist, `has_note` is called
/// with its key and fingerprint.
#[inline]
pub(crate) fn are_valid_with(
    pieces: &[Transfer],
    owner: &Transfer,
    has_note: impl Fn(u128, u128) -> bool,
) -> bool {
    let terms = pieces.first().and_then(terms_of);
    let has_valid_conditions = |terms: &Terms| {
        if let Some([key, fingerprint]) = terms.note() {
            return has_note(key, fingerprint);
        }
        let own = [owner.debit_account_id, owner.credit_account_id];
        (0..2).all(|side| match terms.versions[side].get() {
            0 => terms.accounts[side] == 0,
            _ => terms.accounts[side] == own[side] && own[side] != 0,
        })
    };
    let mut lengths = pieces[usize::from(terms.is_some())..]
        .iter()
        .map(|piece| usize::from(piece.code.get()));
    pieces.len() <= PIECES_MAX
        && pieces
            .iter()
            .all(|piece| (piece.id, piece.ledger) == (owner.id, owner.ledger))
        && terms
            .is_none_or(|terms| terms.value_date <= TIMESTAMP_MAX && has_valid_conditions(terms))
        && lengths.clone().sum::<usize>() <= ATTACHMENT_BYTES_MAX
        && lengths.all(|length| (1..=PIECE_BYTES).contains(&length))
}

/// Splits events into runs. Each run consists of the pieces of one event, if it has any, followed by that event.
pub(crate) fn runs(events: &[Transfer]) -> impl Iterator<Item = &[Transfer]> {
    events.split_inclusive(|event| !is_piece(event))
}

/// The kind of record to which `put_attachments` and `lookup_details` refer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The transfer with this id.
    Transfer = 1,
    /// The account with this id.
    Account,
    /// The definition of the ledger with this number. Group 0 has all definitions.
    Ledger,
    /// The *note* with this key: bytes that are written once, and belong to no transfer. Group 0 has all notes.
    Note,
    /// The transfer with this number in the group's stream of changes.
    Change,
    /// The definition at this position in the order in which ledgers were first defined.
    NthLedger,
    /// The time at which an attachment of one of the group's accounts last changed. It is not found below format level 6.
    LastReplacement,
    /// A check of permission. The lookup returns an empty result if the caller may read the key's ledger, and no result
    /// otherwise.
    Readable,
    /// The timestamp of the group's newest lost row. Only losses that an operator has accepted count.
    LastLoss,
    /// The [ranges of history](crate::value_dates) in which this account has value dates far from their booking times.
    /// The result holds the ranges in place of an attachment.
    ///
    /// The lookup finds nothing if there are no such ranges.
    DistantDates,
    /// A hash of the set of ledgers that the caller may read, or 0 if the caller may read all. The result holds it in
    /// place of a timestamp.
    ReadRights,
    /// The [state](crate::ledger_state) of the ledger with this number. The result holds it in place of an attachment.
    /// Only the ledger's own group has the state.
    LedgerState,
    /// The [zones](crate::value_dates) of the account with this id. The result holds them in place of an attachment.
    /// The lookup finds nothing if the account has few distant value dates.
    DateZones,
}

impl Subject {
    pub(crate) fn of(number: u16) -> Option<Self> {
        let all = [
            Self::Transfer,
            Self::Account,
            Self::Ledger,
            Self::Note,
            Self::Change,
            Self::NthLedger,
            Self::LastReplacement,
            Self::Readable,
            Self::LastLoss,
            Self::DistantDates,
            Self::ReadRights,
            Self::LedgerState,
            Self::DateZones,
        ];
        all.into_iter().find(|one| *one as u16 == number)
    }
}

/// An event of `put_attachments`. It is either a piece, or the event to which the preceding pieces belong.
///
/// In the second case, `code` holds the [`Subject`], and `user_data_32` holds the ledger in which the caller needs the
/// right.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub struct AttachmentEvent(pub Transfer);

/// The body of a write whose events may have details.
#[derive(Clone, Debug, Default)]
pub struct Events {
    /// The events and their pieces.
    pub bytes: Vec<u8>,
    /// The number of pieces of each event.
    pub counts: Vec<u32>,
}

impl Events {
    #[inline]
    fn push(&mut self, owner: &Transfer, terms: &Terms, attachment: &[u8], imported_flag: u16) {
        let terms = (*terms != Terms::default()).then(|| Content {
            length: 0,
            ..Content::new(terms.as_bytes())
        });
        let mut count = 0;
        for content in terms
            .into_iter()
            .chain(attachment.chunks(PIECE_BYTES).map(Content::new))
        {
            self.bytes
                .extend_from_slice(content.piece_of(owner, imported_flag).as_bytes());
            count += 1;
        }
        self.bytes.extend_from_slice(owner.as_bytes());
        self.counts.push(count);
    }

    /// Adds an event of `create_transfers`.
    pub fn transfer(&mut self, transfer: &Transfer, details: &Details) {
        let versions = [details.debit_version, details.credit_version].map(U64::new);
        let own = [transfer.debit_account_id, transfer.credit_account_id];
        let accounts = [0, 1].map(|side| {
            if versions[side] == 0 {
                U128::ZERO
            } else {
                own[side]
            }
        });
        let terms = Terms {
            accounts,
            versions,
            secret: [0; 16],
            value_date: details.value_date.into(),
        };
        self.push(
            transfer,
            &terms,
            &details.attachment,
            TransferFlags::IMPORTED.0,
        );
    }

    /// Adds an event of `create_transfers` that fails as malformed unless its group already has this note. A client can
    /// therefore send the transfer without waiting for the note's reply.
    ///
    /// Any conditions on account versions are ignored.
    pub fn transfer_after_note(
        &mut self,
        transfer: &Transfer,
        details: &Details,
        key: u128,
        note: &[u8],
    ) {
        let terms = Terms {
            accounts: [key, xxh3_128(note)].map(U128::new),
            value_date: details.value_date.into(),
            ..Terms::default()
        };
        self.push(
            transfer,
            &terms,
            &details.attachment,
            TransferFlags::IMPORTED.0,
        );
    }

    /// Adds an event of `create_accounts`. `secret` must be random.
    pub fn account(&mut self, account: &Account, attachment: &[u8], secret: [u8; 16]) {
        let secret = if attachment.is_empty() {
            [0; 16]
        } else {
            secret
        };
        self.push(
            &transmute!(*account),
            &Terms {
                secret,
                ..Terms::default()
            },
            attachment,
            AccountFlags::IMPORTED.0,
        );
    }

    /// Adds the event of `put_attachments` that replaces an account's attachment. `secret` must be random. If
    /// `changed_at` is not 0, the replacement is conditional: it succeeds only if the attachment last changed at that
    /// time. The value 1 demands that the account has never had an attachment.
    pub fn replacement(
        &mut self,
        account: u128,
        ledger: u32,
        attachment: &[u8],
        secret: [u8; 16],
        changed_at: u64,
    ) {
        let owner = Transfer {
            user_data_64: changed_at.into(),
            ..Transfer::new(account, ledger, Subject::Account as u16)
        };
        self.push(
            &owner,
            &Terms {
                secret,
                ..Terms::default()
            },
            attachment,
            0,
        );
    }

    /// Adds the event of `put_attachments` that defines a ledger. The currency may differ from the stored one only if
    /// `copies_correction` is true.
    ///
    /// The event then copies a correction that the ledger's own group has made in the ledger's
    /// [state](crate::ledger_state). Readers take the currency from that state, and never from the copy.
    pub fn definition(&mut self, definition: &LedgerDefinition, copies_correction: bool) {
        let mut owner = Transfer::new(definition.ledger.into(), 0, Subject::Ledger as u16);
        owner.user_data_64.set(copies_correction.into());
        self.push(&owner, &Terms::default(), &definition.encode(), 0);
    }

    /// Adds the event of `put_attachments` that writes a note about a transfer. Writing the note needs the same right
    /// as creating that transfer.
    ///
    /// If the caller lacks the right, the audit trail records a refusal of the transfer.
    pub fn note(&mut self, key: u128, about: &Transfer, bytes: &[u8]) {
        let owner = Transfer {
            debit_account_id: about.debit_account_id,
            credit_account_id: about.credit_account_id,
            amount: about.amount,
            pending_id: about.id,
            user_data_64: u64::from(about.code.get()).into(),
            user_data_32: about.ledger,
            ..Transfer::new(key, 0, Subject::Note as u16)
        };
        self.push(&owner, &Terms::default(), bytes, 0);
    }
}

/// Returns the key of a note that concerns the whole cluster instead of one ledger. Every client may read such a note.
///
/// Writing the note needs the right to read all ledgers, which a reconciliation needs too.
#[must_use]
pub fn cluster_note_key(purpose: &str, subject: u128) -> u128 {
    let hash = blake3::derive_key(purpose, &subject.to_le_bytes());
    u128::from_le_bytes(std::array::from_fn(|at| hash[at])) | CLUSTER_NOTE_KEY_MIN
}

/// The keys from this one on are those of [`cluster_note_key`].
pub(crate) const CLUSTER_NOTE_KEY_MIN: u128 = u128::MAX << 64;

/// Returns those fields of the transfer passed to [`Events::note`] that the note's event stores.
pub(crate) fn noted_transfer(note: &Transfer) -> Transfer {
    let code = note.user_data_64.get() as u16;
    Transfer::new(note.pending_id.get(), note.user_data_32.get(), code)
        .between(note.debit_account_id.get(), note.credit_account_id.get())
        .with_amount(note.amount.get())
}

/// Merges the results of each event and of its pieces, and returns one result per event.
#[must_use]
pub fn fold(mut results: &[CreateResult], counts: &[u32], has_accounts: bool) -> Vec<CreateResult> {
    let own = |count: &u32| {
        let (owner, pieces) = results.split_off(..=*count as usize)?.split_last()?;
        let is_cause = |result: &&CreateResult| result.status != T::LinkedEventFailed.number();
        let Some(piece) = pieces
            .iter()
            .find(|piece| !is_cause(&owner) && is_cause(piece))
        else {
            return Some(*owner);
        };
        let status = meaning(piece, has_accounts).map_or(piece.status.get(), DetailStatus::number);
        Some(CreateResult::new(piece.timestamp.get(), status))
    };
    counts.iter().map_while(own).collect()
}

/// Translates the status of a piece into a status about details. Returns `None` if the status has its ordinary meaning.
fn meaning(piece: &CreateResult, has_accounts: bool) -> Option<DetailStatus> {
    use DetailStatus as D;
    if has_accounts {
        return match piece.account_status()? {
            A::ExistsWithDifferentUserData128 => Some(D::ExistsWithDifferentAttachment),
            A::TimestampMustBeZero | A::ImportedEventTimestampOutOfRange => {
                Some(D::DetailsNeedUpgrade)
            }
            A::ReservedFlag => Some(D::MalformedDetails),
            _ => None,
        };
    }
    match piece.transfer_status()? {
        OTHER_ATTACHMENT => Some(D::ExistsWithDifferentAttachment),
        OTHER_VALUE_DATE => Some(D::ExistsWithDifferentValueDate),
        PERIOD_CLOSED => Some(D::PeriodClosed),
        MUST_NOT_LEAVE => Some(D::AttachmentMustNotLeaveRegion),
        T::TimestampMustBeZero | T::ImportedEventTimestampOutOfRange => Some(D::DetailsNeedUpgrade),
        T::ReservedFlag => Some(D::MalformedDetails),
        status if status == CHANGED[0] => Some(D::DebitAccountChanged),
        status => (status == CHANGED[1]).then_some(D::CreditAccountChanged),
    }
}

//! Executes `put_attachments`, which replaces the attachments of accounts, defines ledgers, changes their states, and
//! writes *notes* (write-once values under a key).
//!
//! An event's data arrives in *pieces*, which are extra events directly before it.

use rules::facts::Facts;
use rules::rights::Right;
use rules::trail;
use xxhash_rust::xxh3::xxh3_128;
use zerocopy::IntoBytes;

use crate::chapter::event_row::EventRow;
use crate::execute::enforcement::{account_facts, own_facts};
use crate::memory::account_state::AccountState;
use crate::records::change::AttachmentChange;
use crate::records::details::LedgerDefinition;
use crate::records::encryption::{Key, Seal, apply_keystream, fingerprint, key_for};
use crate::records::erasure::Erasure;
use crate::records::ledger_state::StateChange;
use crate::records::pieces::{self, AttachmentEvent, Content, PIECE_BYTES, Subject};
use crate::records::status::{CreateResult, CreateTransferStatus, PutStatus as S};
use crate::records::transfer::Transfer;
use crate::tables::books::Books;
use crate::tables::definitions::OtherCurrency;
use crate::tables::digest::Digest;
use crate::tables::lane::Timestamps;

/// Returns the id of a note's row. It is a one-way hash, so that a note cannot take an id that a transfer needs.
pub(crate) fn note_id(key: u128) -> u128 {
    let hash = blake3::derive_key("quorate note", &key.to_le_bytes());
    u128::from_le_bytes(*hash.first_chunk().expect("it has 32 bytes"))
}

impl Books {
    /// Executes the events of the log entry at `index` in order. A piece gets the result of the event that it belongs to.
    pub(crate) fn put_attachments(
        &mut self,
        digest: &mut Digest,
        events: &[AttachmentEvent],
        mut times: Timestamps,
        index: u64,
        reply: &mut Vec<u8>,
    ) {
        for run in pieces::runs(zerocopy::transmute_ref!(events)) {
            let ((owner, own), at) = (run.split_last().expect("no run is empty"), times.first);
            let is_valid =
                !pieces::is_piece(owner) && owner.flags == 0 && pieces::are_valid(own, owner);
            let status = match (
                Subject::of(owner.code.get()).filter(|_| is_valid),
                owner.ledger.get(),
            ) {
                (Some(Subject::Account), _) => {
                    let status = self.replace(digest, owner, own, at);
                    if status == S::Created {
                        self.account_details.bound_erasure(owner.id.get(), index);
                    }
                    status
                }
                (Some(Subject::Ledger), 0) => self.define(digest, owner, own, at),
                (Some(Subject::Note), 0) if !own.is_empty() => {
                    self.write_note(digest, owner, own, at)
                }
                (Some(Subject::LedgerState), _) if own.is_empty() => {
                    self.put_state(digest, owner, at)
                }
                _ => S::MalformedDetails,
            };
            reply.extend(
                CreateResult::new(at, status.number())
                    .as_bytes()
                    .repeat(run.len()),
            );
            times = times.after(run.len());
        }
    }

    /// Records in the audit trail that the caller lacks the right for an event.
    fn forbid(
        &mut self,
        digest: &mut Digest,
        subject: trail::Subject,
        right: Right,
        facts: &Facts,
        at: u64,
    ) -> S {
        let status = match subject {
            trail::Subject::Transfer => CreateTransferStatus::DebitAccountNotFound.number(),
            _ => S::Forbidden.number(),
        };
        self.rules.deny(subject, facts, right, facts.ledger, status);
        self.record_refusal(digest, at);
        S::Forbidden
    }

    fn replace(&mut self, digest: &mut Digest, owner: &Transfer, own: &[Transfer], at: u64) -> S {
        let (id, ledger) = (owner.id.get(), owner.ledger.get());
        let mut entry = self.account_details.of(id);
        let account = self.present(id);
        let (version, demanded) = (entry.changed_at.get().max(1), owner.user_data_64.get());
        let is_lost =
            entry.position != 0 && self.transfers.is_lost(entry.position.get() as usize - 1);
        if !self.rules.allows(Right::Open, ledger) {
            let facts = account_facts(id, id, ledger, 0);
            self.forbid(digest, trail::Subject::Attachment, Right::Open, &facts, at)
        } else if account.is_none_or(|account| account.ledger != ledger) {
            S::AccountNotFound
        } else if !is_lost && self.has_attachment(id, own) {
            // The attachment's version advances although its content is the same. Otherwise a delayed change that
            // expects the old version could still undo this one.
            if demanded == version {
                entry.changed_at.set(at);
                self.account_details.put(entry);
            }
            S::Exists
        } else if ![0, version].contains(&demanded) {
            S::ExistsWithDifferentAttachment
        } else {
            self.change_attachment(digest, id, own, at);
            S::Created
        }
    }

    /// Repeats erasures of accounts' attachments. Each erases the account's attachment only if the attachment is older
    /// than the erasure. Returns the number of timestamps used.
    pub(crate) fn repeat_erasures(
        &mut self,
        digest: &mut Digest,
        erasures: &[Erasure],
        times: Timestamps,
    ) -> usize {
        let mut count = 0;
        for erasure in erasures {
            let entry = self.account_details.of(erasure.account.get());
            if entry.position != 0 && entry.changed_at < erasure.time {
                // Hash the id, so that nodes that have erased different accounts cannot form a cluster.
                digest.answered(erasure.account.as_bytes());
                self.change_attachment(digest, erasure.account.get(), &[], times.at(count));
                count += 1;
            } else if self.transactions.intents.erase_key(erasure.account.get()) {
                digest.answered(erasure.account.as_bytes());
            }
        }
        self.account_details.leave_log();
        count
    }

    /// If an account's attachment is encrypted, returns the encryption key and the fingerprint that the leader has
    /// added to it.
    pub(crate) fn seal_of<'a>(&self, piece: &'a Transfer) -> Option<&'a Seal> {
        Seal::of(piece).filter(|_| self.features.encrypted_attachments)
    }

    /// Returns whether an account has exactly the attachment in these pieces.
    pub(crate) fn has_attachment(&self, id: u128, own: &[Transfer]) -> bool {
        let (entry, (_, attachment)) = (self.account_details.of(id), pieces::decode(own));
        if entry.position == 0 || attachment.is_empty() {
            return entry.position == 0 && attachment.is_empty();
        }
        match self.seal_of(&own[0]) {
            Some(seal) => seal.fingerprints.contains(&entry.fingerprint),
            None => entry.fingerprint == fingerprint(&entry.key, &attachment),
        }
    }

    /// Returns the encryption key of an account's attachment, or the key that a prepared transaction would give it.
    pub(crate) fn key_of(&self, id: u128) -> Option<Key> {
        let (entry, intents) = (self.account_details.of(id), &self.transactions.intents);
        let key = match entry.position.get() {
            0 => {
                let own = intents.pieces_of_account(id)?;
                let (terms, text) = pieces::decode(own);
                let seal = self.seal_of(&own[0]);
                seal.map_or_else(|| key_for(id, &terms.secret, &text), |seal| seal.key)
            }
            _ => entry.key,
        };
        (key != Key::default()).then_some(key)
    }

    fn present(&self, id: u128) -> Option<AccountState> {
        self.accounts.find(id).map(|row| *self.accounts.row(row))
    }

    /// Replaces or erases the attachment of an existing account, and records that change.
    fn change_attachment(&mut self, digest: &mut Digest, id: u128, own: &[Transfer], at: u64) {
        self.account_details.discards += u64::from(self.account_details.of(id).position != 0);
        self.attach_to_account(digest, id, own, at);
        let Some(account) = self.present(id).filter(|_| self.features.erasures) else {
            return;
        };
        let change = match self.account_details.of(id).position.get() {
            0 => AttachmentChange::Erased,
            _ => AttachmentChange::Replaced,
        };
        if change == AttachmentChange::Erased {
            self.account_details.record_erasure(Erasure::new(id, at));
        }
        let row =
            EventRow::attachment_change(&account, change, at, self.transfers.last_timestamp());
        self.transfers.push_details(digest, row);
    }

    /// Gives an account the attachment in these pieces, and discards the encryption key of its previous attachment.
    pub(super) fn attach_to_account(
        &mut self,
        digest: &mut Digest,
        id: u128,
        own: &[Transfer],
        at: u64,
    ) {
        let ((terms, mut attachment), mut entry) =
            (pieces::decode(own), self.account_details.of(id));
        if attachment.is_empty() && self.features.encrypted_attachments {
            (entry.key, entry.fingerprint) = Default::default();
        } else if let Some(seal) = own.first().and_then(|piece| self.seal_of(piece)) {
            (entry.key, entry.fingerprint) = (seal.key, seal.fingerprints[0]);
        } else {
            entry.key = key_for(id, &terms.secret, &attachment);
            entry.fingerprint = fingerprint(&entry.key, &attachment);
            apply_keystream(&entry.key, &mut attachment);
        }
        entry.position.set(if attachment.is_empty() {
            0
        } else {
            self.transfers.len() as u64 + 1
        });
        entry.changed_at.set(at);
        self.account_details.put(entry);
        self.transfers
            .push_pieces(digest, attachment.chunks(PIECE_BYTES).map(Content::new));
    }

    fn define(&mut self, digest: &mut Digest, owner: &Transfer, own: &[Transfer], at: u64) -> S {
        let bytes = &mut &pieces::decode(own).1[..];
        own.iter().for_each(|piece| digest.attached(piece));
        match LedgerDefinition::take(bytes).filter(|_| bytes.is_empty()) {
            None => S::MalformedDetails,
            Some(new) if !self.rules.allows(Right::Open, new.ledger) => {
                let facts = account_facts(owner.id.get(), 0, new.ledger, 0);
                self.forbid(digest, trail::Subject::Definition, Right::Open, &facts, at)
            }
            Some(new) => {
                // Only the group that keeps a ledger can correct its currency. This event copies that correction here.
                let is_corrected = owner.user_data_64 != 0
                    && (self.ledger_states.of(new.ledger).currency() == new.currency
                        || !self.has_accounts(new.ledger));
                let other = match (self.features.ledger_states, is_corrected) {
                    (false, _) => OtherCurrency::Replaces,
                    (true, false) => OtherCurrency::IsRefused,
                    (true, true) => OtherCurrency::CopiesCorrection,
                };
                // If another region keeps the ledger, the leader has set `amount` to the ledger's scale there plus 1.
                let is_stamped = self.features.ledger_states && owner.id == u128::from(new.ledger);
                let remote_scale = owner.amount.get().checked_sub(1).filter(|_| is_stamped);
                match remote_scale {
                    Some(scale) if scale != u128::from(new.scale) => S::ScaleMustNotChange,
                    _ => (self.definitions).put(new, remote_scale.is_none(), other),
                }
            }
        }
    }

    fn put_state(&mut self, digest: &mut Digest, event: &Transfer, at: u64) -> S {
        let Some(change) = StateChange::of(event).filter(|_| self.features.ledger_states) else {
            return S::MalformedDetails;
        };
        let (ledger, (right, subject)) = (event.ledger.get(), change.right());
        if !self.rules.allows(right, ledger) {
            let facts = account_facts(event.id.get(), 0, ledger, 0);
            return self.forbid(digest, subject, right, &facts, at);
        }
        self.change_state(digest, ledger, change, at)
    }

    /// Returns whether the group has the note with this key and fingerprint, and has never lost a row. After a loss,
    /// the transaction that the note describes might have been booked and then lost.
    pub(super) fn has_note(&self, key: u128, fingerprint: u128) -> bool {
        let row = self.transfers.event_of(note_id(key));
        let known = row.and_then(|row| row.as_trail_key());
        known.is_some_and(|known| known.0 == fingerprint) && self.transfers.last_loss().is_none()
    }

    fn write_note(
        &mut self,
        digest: &mut Digest,
        owner: &Transfer,
        own: &[Transfer],
        at: u64,
    ) -> S {
        let (id, ledger) = (note_id(owner.id.get()), owner.user_data_32.get());
        let fingerprint = xxh3_128(&pieces::decode(own).1);
        let is_allowed = match owner.id.get() {
            pieces::CLUSTER_NOTE_KEY_MIN.. => {
                (self.rules.acting.as_ref()).is_none_or(|acting| acting.permit.shows_all())
            }
            _ => self.rules.allows(Right::Pay, ledger),
        };
        match self.transfers.event_of(id).map(|row| row.as_trail_key()) {
            Some(Some((known, _))) if known == fingerprint => S::Exists,
            _ if !is_allowed => {
                let facts = own_facts(&pieces::noted_transfer(owner));
                self.forbid(digest, trail::Subject::Transfer, Right::Pay, &facts, at)
            }
            Some(_) => S::ExistsWithDifferentAttachment,
            None if self.transfers.full() || self.transactions.has_promised(id) => S::Full,
            None => {
                let key = EventRow::trail_key(id, fingerprint, at, self.transfers.last_timestamp());
                self.transfers
                    .push_spent(key.of_note_in(ledger), id, self.hasher.hash(id));
                self.transfers
                    .push_pieces(digest, own.iter().map(Content::of));
                S::Created
            }
        }
    }
}

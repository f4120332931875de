//! Encrypts the attachments of accounts in a request before it enters the log.
//!
//! The log entry also contains each attachment's encryption key, so that a backup is complete in itself. After an
//! erasure, a [redaction](crate::redaction) zeroes that key. If a request must fail because of an earlier erasure, its
//! key is not written at all.

use std::sync::Arc;

use zerocopy::{FromBytes, IntoBytes};

use crate::instruction::operation::{CREATE_ACCOUNTS, PUT_ATTACHMENTS, RESERVE};
use crate::ledger::Ledger;
use crate::ledger::redaction::{MovedErasures, Redaction};
use crate::records::directory::Directory;
use crate::records::encryption::{encrypt, zero_key};
use crate::records::pieces::{self, Subject};
use crate::records::transaction::{Context, Framed, Reserve, Reserves, hash_of};
use crate::records::transfer::Transfer;

impl Ledger {
    /// Sets the random secret from which this replica derives the keys of attachments while it leads. Each replica has
    /// its own secret, which must not be stored.
    ///
    /// Without this secret, a key is derived from the client's secret. If two clients then send the same attachment at
    /// once, their copies count as two different attachments.
    pub const fn encrypt_with(&mut self, secret: [u8; 16]) {
        self.secret = Some(secret);
    }

    /// Gives this replica the node's list of erasures for accounts that splits have moved away. The replica needs the
    /// list, because its log still contains the keys of the erased attachments.
    pub fn follow_erasures(&mut self, moved: Arc<MovedErasures>) {
        self.moved_erasures = Some(moved);
    }

    /// Returns how many erasures of moved accounts this replica has learned of, or 0 if no split has moved an account
    /// out of the group.
    pub(super) fn moved_discards(&self) -> u64 {
        let count = self.moved_erasures.as_ref().map_or(0, |all| all.count());
        let own = self.books.ownership.own.as_ref().filter(|_| count > 0);
        let mut splits = own.into_iter().flat_map(|own| own.directory.splits());
        u64::from(splits.any(|split| split.parent == self.group)) * count
    }

    /// Returns a copy of the payload in which the attachments of these parts are encrypted, or `None` if the parts have
    /// no attachments.
    #[inline]
    pub(super) fn encrypted(&self, payload: &[u8], parts: Vec<Part<'_>>) -> Option<Vec<u8>> {
        let mut copy = None;
        for part in parts {
            let mut events_hash = None;
            for Attachment { at, own, version } in part.attachments() {
                let events_hash = *events_hash.get_or_insert_with(|| hash_of(part.events));
                let bytes = &mut copy.get_or_insert_with(|| payload.to_vec())[at..];
                let (pieces, _) = <[Transfer]>::mut_from_prefix_with_elems(bytes, own.len())
                    .expect("the original has them");
                let (id, details) = (own[0].id.get(), &self.books.account_details);
                // A different text needs a different key. Otherwise somebody who has the old key could test guesses of
                // the new text against its fingerprint.
                let may_be_same =
                    details.of(id).position == 0 || self.books.has_attachment(id, own);
                let known = self.books.key_of(id).filter(|_| may_be_same);
                let events_hash = if part.operation == RESERVE {
                    events_hash
                } else {
                    1
                };
                encrypt(pieces, self.secret.as_ref(), known, events_hash);
                if (details.erasures.find(id)).is_some_and(|erasure| erasure.time > version) {
                    zero_key(&mut pieces[0]);
                }
            }
        }
        copy
    }

    /// Returns the group's erasures after this time.
    pub(super) fn redaction(&self, after: u64) -> Redaction {
        let (details, mut redaction) = (&self.books.account_details, Redaction::default());
        let has_moved = after < u64::MAX && self.moved_discards() > 0;
        if details.erased_at > after || has_moved {
            let later = details.erasures.iter().filter(|one| one.time > after);
            let unsplit = Directory::new(self.founding_groups);
            let own = self.books.ownership.own.as_ref();
            let directory = own.map_or(&unsplit, |own| &own.directory);
            redaction.add(self.group, directory, &Vec::from_iter(later.copied()));
        }
        if let Some(moved) = self.moved_erasures.as_ref().filter(|_| has_moved) {
            redaction.add_moved(self.group, moved, after);
        }
        redaction
    }
}

/// The events that carry one account's attachment within a request.
pub(crate) struct Attachment<'a> {
    /// The position of these events in the request's body.
    pub(crate) at: usize,
    pub(crate) own: &'a [Transfer],
    /// The request fails if the account's attachment has changed after this time.
    pub(crate) version: u64,
}

/// A run of adjacent events in a request, which may contain attachments of accounts.
pub(crate) struct Part<'a> {
    operation: u8,
    /// The position of the events in the request's body.
    start: usize,
    events: &'a [Transfer],
}

impl<'a> Part<'a> {
    /// Returns the parts of a request's body.
    #[inline]
    pub(crate) fn all_of(operation: u8, body: &'a [u8]) -> Vec<Self> {
        let (mut parts, mut start) = (Vec::new(), 0);
        let part = |start, events| Self {
            operation,
            start,
            events,
        };
        match operation {
            CREATE_ACCOUNTS | PUT_ATTACHMENTS => {
                parts.push(part(0, FromBytes::ref_from_bytes(body).unwrap_or_default()));
            }
            RESERVE => {
                for (head, events) in Reserves::parse(body).unwrap_or_default() {
                    start += size_of::<Reserve>();
                    // A request without a fingerprint is always executed as transfers, so it has no accounts.
                    if head.context().has(Context::ACCOUNTS) && head.context().fingerprint != 0 {
                        parts.push(part(start, &events[..head.own_events()]));
                    }
                    start += events.as_bytes().len();
                }
            }
            _ => {}
        }
        parts
    }

    /// Returns the attachment of each account that has one.
    pub(crate) fn attachments(&self) -> impl Iterator<Item = Attachment<'a>> {
        let mut end = self.start;
        pieces::runs(self.events).filter_map(move |run| {
            end += size_of_val(run);
            let (last, before) = run.split_last()?;
            let own = if pieces::is_piece(last) { run } else { before };
            let is_other = self.operation == PUT_ATTACHMENTS
                && [Subject::Ledger, Subject::Note]
                    .map(Some)
                    .contains(&Subject::of(last.code.get()))
                && !pieces::is_piece(last);
            let version = match (self.operation, last.user_data_64.get()) {
                (PUT_ATTACHMENTS, 0) => u64::MAX,
                (PUT_ATTACHMENTS, demanded) => demanded,
                _ => 0,
            };
            let at = end - size_of_val(run);
            (!own.is_empty() && !is_other).then_some(Attachment { at, own, version })
        })
    }
}

//! Encrypts the attachments of accounts in a request before it enters the log.
//!
//! The entry has each attachment's key too, so that a backup is complete in itself. After an erasure, a
//! [redaction](crate::redaction) zeroes that key.

use zerocopy::{FromBytes, IntoBytes};

use crate::instruction::operation::{CREATE_ACCOUNTS, PUT_ATTACHMENTS, RESERVE};
use crate::ledger::Ledger;
use crate::ledger::redaction::Redaction;
use crate::records::directory::Directory;
use crate::records::encryption::encrypt;
use crate::records::pieces::{self, Subject};
use crate::records::transaction::{Context, Framed, Reserve, Reserves, hash_of};
use crate::records::transfer::Transfer;

impl Ledger {
    /// Sets the random secret from which this replica derives the keys of attachments while it leads. Each replica
    /// has its own, which must not be stored.
    ///
    /// Without it, a key is derived from the client's secret. If two clients then send the same attachment at once,
    /// it counts as two different ones.
    pub const fn encrypt_with(&mut self, secret: [u8; 16]) {
        self.secret = Some(secret);
    }

    /// Returns a payload with the attachments in these parts encrypted, or `None` if there are none.
    #[inline]
    pub(super) fn encrypted(&self, payload: &[u8], parts: Vec<Part<'_>>) -> Option<Vec<u8>> {
        let mut copy = None;
        for part in parts {
            let mut events_hash = None;
            for (at, own) in part.attachments() {
                let events_hash = *events_hash.get_or_insert_with(|| hash_of(part.events));
                let bytes = &mut copy.get_or_insert_with(|| payload.to_vec())[at..];
                let (pieces, _) = <[Transfer]>::mut_from_prefix_with_elems(bytes, own.len())
                    .expect("the original has them");
                let known = self.books.key_of(own[0].id.get());
                let events_hash = if part.operation == RESERVE {
                    events_hash
                } else {
                    1
                };
                encrypt(pieces, self.secret.as_ref(), known, events_hash);
            }
        }
        copy
    }

    /// Returns the group's erasures after this time.
    pub(super) fn redaction(&self, after: u64) -> Redaction {
        let (details, mut redaction) = (&self.books.account_details, Redaction::default());
        if details.erased_at > after {
            let later = details.erasures.iter().filter(|one| one.time > after);
            let unsplit = Directory::new(self.founding_groups);
            let own = self.books.ownership.own.as_ref();
            let directory = own.map_or(&unsplit, |own| &own.directory);
            redaction.add(self.group, directory, &Vec::from_iter(later.copied()));
        }
        redaction
    }
}

/// Adjacent events of a request, which may have the attachments of accounts.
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
                    // Without a fingerprint, the group takes the events for transfers.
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

    /// Returns the position in the body and the pieces of each account that has some.
    pub(crate) fn attachments(&self) -> impl Iterator<Item = (usize, &'a [Transfer])> {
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
            (!own.is_empty() && !is_other).then_some((end - size_of_val(run), own))
        })
    }
}

//! Reassembles the handshake messages of an open connection, which may be split over records at any
//! byte (RFC 8446, section 5.1).
//!
//! Only two messages can follow the handshake. A KeyUpdate has five bytes. A session ticket is
//! skipped without being stored, because sessions are never resumed.

use rustls::AlertDescription;

const TICKET: u8 = 4;
pub(super) const KEY_UPDATE: u8 = 24;

/// A complete KeyUpdate message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeyUpdate {
    /// True if the other side asks this side to update its key as well.
    pub(super) wants_ours: bool,
}

/// The part of a message that earlier records have brought.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Messages {
    /// The message's type, its length of three bytes, and its first byte, as far as `filled`.
    start: [u8; 5],
    filled: usize,
    /// The number of bytes of a ticket that are still to come.
    skipping: usize,
}

impl Messages {
    /// Returns whether a message is incomplete, so that the next record must continue it.
    pub(super) fn is_midway(&self) -> bool {
        self.filled > 0 || self.skipping > 0
    }

    /// Consumes the content of a handshake record. An error is the alert to send.
    pub(super) fn take(
        &mut self,
        mut fragment: &[u8],
        takes_tickets: bool,
    ) -> Result<Option<KeyUpdate>, AlertDescription> {
        loop {
            let skipped = self.skipping.min(fragment.len());
            self.skipping -= skipped;
            let Some((byte, rest)) = fragment[skipped..].split_first() else {
                return Ok(None);
            };
            (self.start[self.filled], fragment) = (*byte, rest);
            self.filled += 1;
            match self.start[..self.filled] {
                [KEY_UPDATE, 0, 0, 1, request @ (0 | 1)] if rest.is_empty() => {
                    self.filled = 0;
                    let wants_ours = request == 1;
                    return Ok(Some(KeyUpdate { wants_ours }));
                }
                // The next key applies from the next record on, so nothing may follow in this one.
                [KEY_UPDATE, 0, 0, 1, 0 | 1] => return Err(AlertDescription::UnexpectedMessage),
                [KEY_UPDATE, 0, 0, 1, _] => return Err(AlertDescription::IllegalParameter),
                [KEY_UPDATE, 0, 0, 1] => {}
                [KEY_UPDATE, _, _, _] => return Err(AlertDescription::DecodeError),
                [KEY_UPDATE, ..] => {}
                [TICKET, high, middle, low] => {
                    self.skipping = u32::from_be_bytes([0, high, middle, low]) as usize;
                    self.filled = 0;
                }
                [TICKET, ..] if takes_tickets => {}
                _ => return Err(AlertDescription::UnexpectedMessage),
            }
        }
    }
}

/// Checks, for the fuzz target, that the first result does not depend on where records end.
pub(super) fn check(bytes: &[u8]) {
    let whole = Messages::default().take(bytes, true);
    let mut messages = Messages::default();
    let mut results = bytes.chunks(1).map(|byte| messages.take(byte, true));
    match results.find(|result| *result != Ok(None)) {
        Some(Ok(update)) if results.len() == 0 => assert_eq!(whole, Ok(update)),
        Some(Ok(_)) => assert_eq!(whole, Err(AlertDescription::UnexpectedMessage)),
        Some(Err(alert)) => assert_eq!(whole, Err(alert)),
        None => assert_eq!(whole, Ok(None)),
    }
}

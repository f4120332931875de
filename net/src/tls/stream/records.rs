//! The TLS 1.3 record layer of an open connection, which encrypts and decrypts in place.
//!
//! It copies each byte once and does not allocate.
//!
//! ```text
//! record   23 03 03 | u16 length of the rest | encrypted plaintext and content type | 16-byte tag
//! ```
//!
//! - rustls performs the handshake and derives all keys (RFC 8446, sections 5 and 7.2). The
//!   ciphers, AES-GCM and ChaCha20-Poly1305, come from ring.
//! - Each record has its own sequence number, and thus its own nonce. Keys are updated long before
//!   the usage limit of AES-GCM.
//! - An invalid record is answered with the alert that sections 5 and 6 name. Nothing is sent after
//!   an alert.

use std::io::IoSlice;
use std::ops::Range;

use ring::aead::{
    AES_128_GCM, AES_256_GCM, Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey,
};
use rustls::client::ClientConnectionData;
use rustls::kernel::KernelConnection;
use rustls::server::ServerConnectionData;
use rustls::{AlertDescription, ConnectionTrafficSecrets, ExtractedSecrets};

use crate::tls::fault::Fault;
use crate::tls::stream::messages::{self, KEY_UPDATE, Messages};

/// The size in bytes of a record's unencrypted header.
const HEADER_BYTES: usize = 5;
const TAG_BYTES: usize = 16;
/// The maximum number of plaintext bytes in a record.
pub(super) const CLEAR_BYTES_MAX: usize = 16 << 10;
/// The maximum number of bytes after a record's header. It allows for padding by other
/// implementations.
const SEALED_BYTES_MAX: usize = CLEAR_BYTES_MAX + 256;
/// The maximum size of a record in bytes, including its header.
pub(super) const RECORD_BYTES_MAX: usize = HEADER_BYTES + SEALED_BYTES_MAX;
/// The number of records after which the sending key is updated. AES-GCM allows sixteen times as
/// many. Debug builds use a small number, so that tests exercise key updates.
const RECORDS_PER_KEY: u64 = if cfg!(debug_assertions) {
    1 << 6
} else {
    1 << 20
};

const ALERT: u8 = 21;
const HANDSHAKE: u8 = 22;
const DATA: u8 = 23;
const WARNING: u8 = 1;
const FATAL: u8 = 2;
const CLOSE_NOTIFY: u8 = 0;
const USER_CANCELED: u8 = 90;

/// The maximum number of consecutive records without application data. More end the connection,
/// because they would only waste processor time.
const IDLE_MAX: u8 = 32;

/// The content of a record.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Content {
    /// Application data, which occupies this range of the decrypted record.
    Data(Range<usize>),
    /// A message of the TLS protocol itself.
    Nothing,
    /// The other end has finished sending.
    End,
    /// The other end has sent this error alert.
    Alert(u8),
}

/// The rustls state that derives the next traffic keys.
pub(super) enum Keys {
    Client(KernelConnection<ClientConnectionData>),
    Server(KernelConnection<ServerConnectionData>),
}

impl Keys {
    fn next(&mut self, is_ours: bool) -> Result<(u64, ConnectionTrafficSecrets), rustls::Error> {
        match (self, is_ours) {
            (Keys::Client(keys), true) => keys.update_tx_secret(),
            (Keys::Client(keys), false) => keys.update_rx_secret(),
            (Keys::Server(keys), true) => keys.update_tx_secret(),
            (Keys::Server(keys), false) => keys.update_rx_secret(),
        }
    }
}

/// The key, IV and sequence number for one direction of a connection.
struct Half {
    key: LessSafeKey,
    iv: [u8; 12],
    /// The sequence number of the next record.
    number: u64,
}

impl Half {
    fn new((number, secrets): (u64, ConnectionTrafficSecrets)) -> Result<Half, Fault> {
        let (algorithm, key, iv) = match &secrets {
            ConnectionTrafficSecrets::Aes128Gcm { key, iv } => (&AES_128_GCM, key, iv),
            ConnectionTrafficSecrets::Aes256Gcm { key, iv } => (&AES_256_GCM, key, iv),
            ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv } => (&CHACHA20_POLY1305, key, iv),
            _ => return Err(Fault::Broken),
        };
        let key = UnboundKey::new(algorithm, key.as_ref()).map_err(|_| Fault::Broken)?;
        Ok(Half {
            key: LessSafeKey::new(key),
            iv: iv.as_ref().try_into().map_err(|_| Fault::Broken)?,
            number,
        })
    }

    /// Returns the nonce for the next record, and advances the sequence number so that no nonce is
    /// used twice.
    fn nonce(&mut self) -> Nonce {
        let mut nonce = self.iv;
        for (byte, number) in nonce[4..].iter_mut().zip(self.number.to_be_bytes()) {
            *byte ^= number;
        }
        self.number += 1;
        Nonce::assume_unique_for_key(nonce)
    }
}

/// The encryption state for both directions of an open connection.
pub(super) struct Records {
    keys: Keys,
    ours: Half,
    theirs: Half,
    /// The number of records received since the last one with application data.
    idle: u8,
    /// True if this side has answered a key update request and sent no data since. Further requests
    /// then need no answer.
    is_answered: bool,
    messages: Messages,
    /// True after this side's last record: its own alert has been sent, or an error alert received.
    is_closed: bool,
}

/// Prints no keys.
impl std::fmt::Debug for Records {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Records").finish_non_exhaustive()
    }
}

/// Returns the total size of the record at the start of `bytes`, or `None` if its header is
/// incomplete.
pub(super) fn record_bytes(bytes: &[u8]) -> Option<usize> {
    let header = bytes.first_chunk::<HEADER_BYTES>()?;
    Some(HEADER_BYTES + usize::from(u16::from_be_bytes([header[3], header[4]])))
}

/// Returns whether `bytes` can be the start of a TLS record.
pub(super) fn may_be_record(bytes: &[u8]) -> bool {
    matches!(bytes, [] | [20..=23] | [20..=23, 3, ..])
}

/// Reads any bytes as the header of a record and as handshake messages, for the fuzz target.
pub(crate) fn check(bytes: &[u8]) {
    assert_eq!(record_bytes(bytes).is_some(), bytes.len() >= HEADER_BYTES);
    messages::check(bytes);
}

impl Records {
    /// Creates the record layer from the keys that the handshake produced.
    pub(super) fn new(keys: Keys, secrets: ExtractedSecrets) -> Result<Records, Fault> {
        Ok(Records {
            keys,
            ours: Half::new(secrets.tx)?,
            theirs: Half::new(secrets.rx)?,
            idle: 0,
            is_answered: false,
            messages: Messages::default(),
            is_closed: false,
        })
    }

    /// Returns whether this side may send no more records.
    pub(super) fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Appends an alert to `out` as this side's last record, unless it has already closed.
    pub(super) fn close(&mut self, alert: AlertDescription, out: &mut Vec<u8>) {
        if !std::mem::replace(&mut self.is_closed, true) {
            let is_error = alert != AlertDescription::CloseNotify;
            let level = if is_error { FATAL } else { WARNING };
            // The connection is over, so an error does not matter.
            let _ = self.say(out, ALERT, &[level, alert.into()]);
        }
    }

    /// Appends a record without content to `out`, which the other side ignores.
    pub(super) fn probe(&mut self, out: &mut Vec<u8>) -> Result<(), Fault> {
        self.say(out, DATA, &[])
    }

    /// Encrypts as much of `slices` as fits, and appends the records to `out` without growing it
    /// beyond `bytes_max`. Returns the number of plaintext bytes consumed.
    pub(super) fn seal(
        &mut self,
        slices: &[IoSlice<'_>],
        out: &mut Vec<u8>,
        bytes_max: usize,
    ) -> Result<usize, Fault> {
        if self.ours.number >= RECORDS_PER_KEY {
            self.exchange_ours(out)?;
        }
        let mut slices = slices.iter().map(|slice| &slice[..]);
        let (mut rest, mut taken) = (&[][..], 0);
        loop {
            let begin = out.len();
            if begin + RECORD_BYTES_MAX > bytes_max {
                return Ok(taken);
            }
            out.extend([DATA, 3, 3, 0, 0]);
            let mut room = CLEAR_BYTES_MAX;
            while room > 0 {
                if rest.is_empty() {
                    match slices.next() {
                        Some(next) => rest = next,
                        None => break,
                    }
                }
                let (now, later) = rest.split_at(room.min(rest.len()));
                out.extend_from_slice(now);
                (rest, room) = (later, room - now.len());
            }
            if room == CLEAR_BYTES_MAX {
                out.truncate(begin);
                return Ok(taken);
            }
            taken += CLEAR_BYTES_MAX - room;
            self.finish(out, begin, DATA)?;
            self.is_answered = false;
        }
    }

    /// Encrypts the last record in `out`, which starts at offset `begin`. Everything after its
    /// header is the plaintext.
    fn finish(&mut self, out: &mut Vec<u8>, begin: usize, content: u8) -> Result<(), Fault> {
        out.push(content);
        let sealed = out.len() - begin - HEADER_BYTES + TAG_BYTES;
        let length = u16::try_from(sealed).map_err(|_| Fault::Broken)?;
        out[begin + 3..begin + HEADER_BYTES].copy_from_slice(&length.to_be_bytes());
        let nonce = self.ours.nonce();
        let (header, clear) = out[begin..].split_at_mut(HEADER_BYTES);
        let tag = self
            .ours
            .key
            .seal_in_place_separate_tag(nonce, Aad::from(header), clear)
            .map_err(|_| Fault::Broken)?;
        out.extend_from_slice(tag.as_ref());
        Ok(())
    }

    fn say(&mut self, out: &mut Vec<u8>, content: u8, message: &[u8]) -> Result<(), Fault> {
        let begin = out.len();
        out.extend([DATA, 3, 3, 0, 0]);
        out.extend_from_slice(message);
        self.finish(out, begin, content)
    }

    /// Appends a KeyUpdate message to `out`, and switches to the next sending key.
    fn exchange_ours(&mut self, out: &mut Vec<u8>) -> Result<(), Fault> {
        self.say(out, HANDSHAKE, &[KEY_UPDATE, 0, 0, 1, 0])?;
        self.ours = Half::new(self.keys.next(true)?)?;
        Ok(())
    }

    /// Decrypts the record at the start of `bytes` in place, and returns its size and content, or
    /// `None` if it is incomplete. Any TLS message that must be sent in response is appended to
    /// `out`.
    pub(super) fn open(
        &mut self,
        bytes: &mut [u8],
        out: &mut Vec<u8>,
    ) -> Result<Option<(usize, Content)>, Fault> {
        let Some(size) = record_bytes(bytes) else {
            return Ok(None);
        };
        let opened = if bytes[0] != DATA {
            Err(AlertDescription::UnexpectedMessage)
        } else if size > RECORD_BYTES_MAX {
            Err(AlertDescription::RecordOverflow)
        } else if size > bytes.len() {
            return Ok(None);
        } else {
            self.decrypt(&mut bytes[..size], out)
        };
        self.idle = match &opened {
            Ok(Content::Data(clear)) if !clear.is_empty() => 0,
            _ => self.idle.saturating_add(1),
        };
        let alert = match opened {
            Ok(Content::Alert(alert)) => {
                self.is_closed = true;
                return Err(Fault::Told(alert));
            }
            Ok(content) if self.idle <= IDLE_MAX => return Ok(Some((size, content))),
            Ok(_) => AlertDescription::UnexpectedMessage,
            Err(alert) => alert,
        };
        self.close(alert, out);
        Err(Fault::Broken)
    }

    /// Decrypts and interprets a complete record. An error is the alert to send.
    fn decrypt(
        &mut self,
        record: &mut [u8],
        out: &mut Vec<u8>,
    ) -> Result<Content, AlertDescription> {
        let nonce = self.theirs.nonce();
        let (header, sealed) = record.split_at_mut(HEADER_BYTES);
        let clear = self
            .theirs
            .key
            .open_in_place(nonce, Aad::from(header), sealed)
            .map_err(|_| AlertDescription::BadRecordMac)?;
        if clear.len() > CLEAR_BYTES_MAX + 1 {
            return Err(AlertDescription::RecordOverflow);
        }
        // The content type is the last byte that is not zero. The zeros after it are padding.
        let end = clear.iter().rposition(|byte| *byte != 0);
        let end = end.ok_or(AlertDescription::UnexpectedMessage)?;
        match (clear[end], &clear[..end]) {
            (HANDSHAKE, fragment @ [_, ..]) => self.follow(fragment, out),
            _ if self.messages.is_midway() => Err(AlertDescription::UnexpectedMessage),
            (DATA, _) => Ok(Content::Data(HEADER_BYTES..HEADER_BYTES + end)),
            (ALERT, [_, CLOSE_NOTIFY]) => Ok(Content::End),
            // Ignore this alert, because a `close_notify` follows it.
            (ALERT, [_, USER_CANCELED]) => Ok(Content::Nothing),
            (ALERT, [_, alert]) => Ok(Content::Alert(*alert)),
            (ALERT, [_, ..]) => Err(AlertDescription::DecodeError),
            _ => Err(AlertDescription::UnexpectedMessage),
        }
    }

    /// Handles the content of a handshake record.
    fn follow(&mut self, fragment: &[u8], out: &mut Vec<u8>) -> Result<Content, AlertDescription> {
        // Other servers, such as a proxy in front of a node, send session tickets unrequested.
        let takes_tickets = matches!(self.keys, Keys::Client(_));
        if let Some(update) = self.messages.take(fragment, takes_tickets)? {
            let updated = self.exchange_theirs(update.wants_ours, out);
            updated.map_err(|_| AlertDescription::InternalError)?;
        }
        Ok(Content::Nothing)
    }

    /// Switches to the next receiving key, and to the next sending key if the other side wants it.
    fn exchange_theirs(&mut self, wants_ours: bool, out: &mut Vec<u8>) -> Result<(), Fault> {
        self.theirs = Half::new(self.keys.next(false)?)?;
        if wants_ours && !self.is_answered && !self.is_closed {
            self.exchange_ours(out)?;
            self.is_answered = true;
        }
        Ok(())
    }
}

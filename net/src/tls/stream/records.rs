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

use std::io::IoSlice;
use std::ops::Range;

use ring::aead::{
    AES_128_GCM, AES_256_GCM, Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey,
};
use rustls::client::ClientConnectionData;
use rustls::kernel::KernelConnection;
use rustls::server::ServerConnectionData;
use rustls::{ConnectionTrafficSecrets, ExtractedSecrets};

use crate::tls::fault::Fault;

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
const TICKET: u8 = 4;
const KEY_UPDATE: u8 = 24;
const CLOSE_NOTIFY: u8 = 0;
const BAD_RECORD: u8 = 20;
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
}

/// Prints no keys.
impl std::fmt::Debug for Records {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Records").finish_non_exhaustive()
    }
}

/// Returns the total size of the record at the start of `bytes`, or `None` if its header is
/// incomplete.
pub(super) fn record_bytes(bytes: &[u8]) -> Result<Option<usize>, Fault> {
    let Some(header) = bytes.first_chunk::<HEADER_BYTES>() else {
        return Ok(None);
    };
    let sealed = usize::from(u16::from_be_bytes([header[3], header[4]]));
    let is_tls = (20..=23).contains(&header[0]) && header[1] == 3;
    match (is_tls, sealed <= SEALED_BYTES_MAX) {
        (false, _) => Err(Fault::NotTls),
        (true, false) => Err(Fault::Broken),
        (true, true) => Ok(Some(HEADER_BYTES + sealed)),
    }
}

/// Returns whether `messages` consists of one or more complete session tickets.
fn are_tickets(mut messages: &[u8]) -> bool {
    while let [TICKET, 0, high, low, rest @ ..] = messages {
        match rest.get(usize::from(u16::from_be_bytes([*high, *low]))..) {
            Some([]) => return true,
            Some(next) => messages = next,
            None => break,
        }
    }
    false
}

/// Reads any bytes as the header of a record and as tickets, for the fuzz target.
pub(crate) fn check(bytes: &[u8]) {
    assert!(record_bytes(bytes).unwrap_or(None) <= Some(RECORD_BYTES_MAX));
    assert!(!are_tickets(bytes) || !are_tickets(&bytes[..bytes.len() - 1]));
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
        })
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

    /// Decrypts a complete record in place. Any TLS message that must be sent in response is
    /// appended to `out`.
    pub(super) fn open(&mut self, record: &mut [u8], out: &mut Vec<u8>) -> Result<Content, Fault> {
        let mut opened = self.try_open(record, out);
        self.idle = match &opened {
            Ok(Content::Data(clear)) if !clear.is_empty() => 0,
            _ => self.idle.saturating_add(1),
        };
        if opened.is_ok() && self.idle > IDLE_MAX {
            opened = Err(Fault::Broken);
        }
        if opened == Err(Fault::Broken) {
            // The connection is over, so an error does not matter.
            let _ = self.say(out, ALERT, &[2, BAD_RECORD]);
        }
        opened
    }

    fn try_open(&mut self, record: &mut [u8], out: &mut Vec<u8>) -> Result<Content, Fault> {
        let nonce = self.theirs.nonce();
        let (header, sealed) = record.split_at_mut(HEADER_BYTES);
        if header[0] != DATA {
            return Err(Fault::Broken);
        }
        let clear = self
            .theirs
            .key
            .open_in_place(nonce, Aad::from(header), sealed)
            .map_err(|_| Fault::Broken)?;
        // The content type is the last byte that is not zero. The zeros after it are padding.
        let end = clear.iter().rposition(|byte| *byte != 0);
        let end = end.ok_or(Fault::Broken)?;
        match (clear[end], &clear[..end]) {
            (DATA, _) if end <= CLEAR_BYTES_MAX => {
                Ok(Content::Data(HEADER_BYTES..HEADER_BYTES + end))
            }
            (ALERT, [_, CLOSE_NOTIFY]) => Ok(Content::End),
            // Ignore this alert, because a `close_notify` follows it.
            (ALERT, [_, USER_CANCELED]) => Ok(Content::Nothing),
            (ALERT, [_, alert]) => Err(Fault::Told(*alert)),
            (HANDSHAKE, [KEY_UPDATE, 0, 0, 1, wants_ours @ (0 | 1)]) => {
                let wants_ours = *wants_ours == 1;
                self.theirs = Half::new(self.keys.next(false)?)?;
                if wants_ours && !self.is_answered {
                    self.exchange_ours(out)?;
                    self.is_answered = true;
                }
                Ok(Content::Nothing)
            }
            // Other servers, such as a proxy in front of a node, send session tickets unrequested.
            // Ignore them, because sessions are never resumed.
            (HANDSHAKE, messages)
                if matches!(self.keys, Keys::Client(_)) && are_tickets(messages) =>
            {
                Ok(Content::Nothing)
            }
            _ => Err(Fault::Broken),
        }
    }
}

//! The text forms of approvers' keys, and of the signatures that are stored next to a file of rules.
//!
//! A private key is PKCS #8 in PEM, as `openssl genpkey -algorithm ed25519` writes it too. A file of signatures has one
//! line per signature, which holds the public key and the signature together in base64.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use foundation::text::decode;
use rules::limits::APPROVERS_MAX;
use rules::version::{Signature, SigningKey};
use zerocopy::{FromBytes, IntoBytes};

const SCHEME: &str = "ed25519:";
const BEGIN: &str = "-----BEGIN PRIVATE KEY-----";
const END: &str = "-----END PRIVATE KEY-----";

/// The bytes that precede the seed in the PKCS #8 encoding of an Ed25519 key (RFC 8410, section 7).
const PKCS8_PREFIX: [u8; 16] = [
    0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20,
];

/// Formats a public key in the notation of a rules file.
#[must_use]
pub fn public_text(key: &[u8; 32]) -> String {
    format!("{SCHEME}{}", blake3::Hash::from_bytes(*key))
}

pub(crate) fn parse_public(text: &str) -> Option<[u8; 32]> {
    Some(
        blake3::Hash::from_hex(text.trim().strip_prefix(SCHEME)?)
            .ok()?
            .into(),
    )
}

/// Returns the content of the file for the private key with this seed.
#[must_use]
pub fn private_text(seed: &[u8; 32]) -> String {
    format!(
        "{BEGIN}\n{}\n{END}\n",
        BASE64_STANDARD.encode([&PKCS8_PREFIX[..], seed].concat())
    )
}

/// Reads the file of a private key. Returns `None` unless it has an unencrypted Ed25519 key.
#[must_use]
pub fn parse_private(bytes: &[u8]) -> Option<SigningKey> {
    let text = decode(bytes).ok()?;
    let encoded: String = text
        .split_once(BEGIN)?
        .1
        .split_once(END)?
        .0
        .split_whitespace()
        .collect();
    SigningKey::from_pkcs8(&BASE64_STANDARD.decode(encoded).ok()?)
}

/// Returns the content of a file of signatures.
#[must_use]
pub fn signatures_text(signatures: &[Signature]) -> String {
    signatures
        .iter()
        .map(|one| BASE64_STANDARD.encode(one.as_bytes()) + "\n")
        .collect()
}

/// Reads a file of signatures. Approvers who sign separately may concatenate their files in any order.
///
/// # Errors
/// Returns the number of the first line that is not a signature, or that exceeds the limit on signatures.
pub fn parse_signatures(bytes: &[u8]) -> Result<Vec<Signature>, usize> {
    let mut all = Vec::new();
    for (text, line) in decode(bytes)
        .map_err(|error| error.line)?
        .lines()
        .zip(1_usize..)
    {
        // If several files were concatenated, each may have begun with a byte order mark.
        let text = text.trim().trim_start_matches('\u{feff}');
        if !text.is_empty() {
            let bytes = BASE64_STANDARD.decode(text).map_err(|_| line)?;
            let signature = Signature::read_from_bytes(&bytes).map_err(|_| line)?;
            all.retain(|other| *other != signature);
            all.push(signature);
        }
        if all.len() > APPROVERS_MAX {
            return Err(line);
        }
    }
    Ok(all)
}

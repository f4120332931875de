//! A version of a region's file of rules with its signatures, and the check that it may follow the
//! previous version.
//!
//! ```text
//! bytes  field
//!     4  the length of the text, little-endian
//!     4  the length of the policy
//!     n  the text of the file, in UTF-8
//!     n  the policy that was compiled from it
//!    96  for each signature: the public Ed25519 key, and the signature of the version's hash
//! ```
//!
//! The hash covers everything before the signatures. That includes the cluster number and the version
//! number, so a signature is valid for no other cluster or version.

use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::limits::{APPROVERS_MAX, POLICY_BYTES_MAX, SIGNATURES_NEEDED, TEXT_BYTES_MAX};
use crate::policy::{Approver, Policy};

/// The context string for BLAKE3's key derivation. It provides domain separation, so that a version's signature is
/// valid for no other kind of message.
const CONTEXT: &str = "quorate 2026-12 version of a file of rules";

/// One approver's signature.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
#[non_exhaustive]
pub struct Signature {
    /// The approver's public key.
    pub key: [u8; 32],
    bytes: [u8; 64],
}

/// An approver's private key.
#[derive(Debug)]
pub struct SigningKey(Ed25519KeyPair);

impl SigningKey {
    /// Returns the key with this seed, which is the secret of RFC 8032.
    #[must_use]
    pub fn from_seed(seed: &[u8; 32]) -> Self {
        Self(Ed25519KeyPair::from_seed_unchecked(seed).expect("any 32 bytes are a seed"))
    }

    /// Reads a key in the PKCS #8 encoding. Returns `None` if it is not an Ed25519 key.
    #[must_use]
    pub fn from_pkcs8(der: &[u8]) -> Option<Self> {
        Ed25519KeyPair::from_pkcs8_maybe_unchecked(der)
            .ok()
            .map(Self)
    }

    /// Returns the public key.
    #[must_use]
    pub fn public(&self) -> [u8; 32] {
        (self.0.public_key().as_ref().try_into()).expect("an Ed25519 key has 32 bytes")
    }
}

/// A file, its compiled policy and the signatures of both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    /// The encoding without the signatures.
    signed: Vec<u8>,
    text: String,
    policy: Policy,
    /// The signatures, which need not be valid.
    pub signatures: Vec<Signature>,
}

/// The reason why a version cannot follow the newest one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Rejection {
    /// The version does not have the next number.
    #[error("the next version must have the number {0}")]
    Number(u64),
    /// Only this many approvers have signed exactly this version.
    #[error("{SIGNATURES_NEEDED} approvers must sign it, and {0} have signed it as it is now")]
    Signatures(usize),
    /// The approver with this index is new and has not signed, or has a weak key whose signatures anybody can forge.
    #[error("a new approver must sign it, to prove that they have their key")]
    Unproven(usize),
}

/// The weak Ed25519 public keys, for which anybody can forge a signature. They are the eight curve
/// points of small order, which give five values once the sign bit is cleared, and two non-canonical
/// encodings.
const WEAK_KEYS: [&str; 7] = [
    "0000000000000000000000000000000000000000000000000000000000000000",
    "0100000000000000000000000000000000000000000000000000000000000000",
    "26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05",
    "c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a",
    "ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
    "edffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
    "eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
];

/// Returns whether anybody can make signatures that are valid for this public key.
#[must_use]
pub fn is_weak(key: &[u8; 32]) -> bool {
    let mut unsigned = *key;
    unsigned[31] &= 0x7f;
    WEAK_KEYS.contains(&blake3::Hash::from_bytes(unsigned).to_hex().as_str())
}

impl Version {
    /// Returns the unsigned version of a file, or `None` if the file or its policy is too large or
    /// the policy has a flaw.
    #[must_use]
    pub fn new(text: &str, policy: &Policy) -> Option<Self> {
        let compiled = policy.encode();
        let lengths = [text.len(), compiled.len()].map(|bytes| U32::new(bytes as u32));
        Self::decode(&[lengths.as_bytes(), text.as_bytes(), &compiled].concat())
    }

    /// Decodes a version without verifying its signatures. Returns `None` if it is malformed.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (lengths, rest) = <[U32; 2]>::read_from_prefix(bytes).ok()?;
        let (text, rest) = rest.split_at_checked(lengths[0].get() as usize)?;
        let (compiled, rest) = rest.split_at_checked(lengths[1].get() as usize)?;
        let signatures = <[Signature]>::ref_from_bytes(rest).ok()?;
        let fits = text.len() <= TEXT_BYTES_MAX
            && compiled.len() <= POLICY_BYTES_MAX
            && signatures.len() <= APPROVERS_MAX;
        fits.then_some(())?;
        Some(Self {
            signed: bytes[..bytes.len() - rest.len()].to_vec(),
            text: std::str::from_utf8(text).ok()?.to_owned(),
            policy: Policy::decode(compiled)?,
            signatures: signatures.to_vec(),
        })
    }

    /// Returns the version's encoding.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        [&self.signed, self.signatures.as_bytes()].concat()
    }

    /// Returns the text of the file.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the rules that were compiled from the file's text.
    #[must_use]
    pub const fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Returns the hash that approvers sign.
    #[must_use]
    pub fn hash(&self) -> [u8; 32] {
        blake3::derive_key(CONTEXT, &self.signed)
    }

    /// Adds a signature, in place of an earlier one by the same key.
    pub fn sign(&mut self, key: &SigningKey) {
        let bytes = key.0.sign(&self.hash()).as_ref().try_into();
        let signature = Signature {
            key: key.public(),
            bytes: bytes.expect("an Ed25519 signature has 64 bytes"),
        };
        self.signatures.retain(|other| other.key != signature.key);
        self.signatures.push(signature);
    }

    /// Returns whether a signature is valid for exactly this version.
    #[must_use]
    pub fn is_signed_by(&self, signature: &Signature) -> bool {
        verifies(signature, &self.hash())
    }

    /// Returns the names of those among `approvers` who have signed exactly this version.
    #[must_use]
    pub fn signers(&self, approvers: &[Approver]) -> Vec<String> {
        let hash = self.hash();
        let has_signed = |approver: &&Approver| {
            let mut all = self.signatures.iter();
            all.any(|one| one.key == approver.key && verifies(one, &hash))
        };
        approvers
            .iter()
            .filter(has_signed)
            .map(|one| one.name.clone())
            .collect()
    }

    /// Checks that this version may follow the region's newest version, or may be the region's first version. Returns
    /// the names of the approvers who have signed it.
    ///
    /// # Errors
    /// Fails if the number is not the next one, or if too few approvers have signed.
    pub fn follows(&self, newest: Option<&Policy>) -> Result<Vec<String>, Rejection> {
        if let Some(next) = newest.map(|newest| newest.version.saturating_add(1))
            && next != self.policy.version
        {
            return Err(Rejection::Number(next));
        }
        let signers = self.signers(&newest.unwrap_or(&self.policy).approvers);
        match signers.len() {
            SIGNATURES_NEEDED.. => Ok(signers),
            count => Err(Rejection::Signatures(count)),
        }
    }

    /// Acts as [`Self::follows`] with the extra checks of format level 6. Signatures by weak
    /// (forgeable) keys are ignored, and no approver may have a weak key. Every newly added approver
    /// must have signed too, which proves possession of the key.
    ///
    /// # Errors
    /// Fails as `follows` does, or for the first approver whose key is not proven.
    pub fn follows_with_proofs(&self, newest: Option<&Policy>) -> Result<Vec<String>, Rejection> {
        let mut strong = self.clone();
        strong.signatures.retain(|one| !is_weak(&one.key));
        let approved_by = strong.follows(newest)?;
        let known = &newest.unwrap_or(&self.policy).approvers;
        let is_unproven = |one: &Approver| {
            let is_new = known.iter().all(|other| other.key != one.key);
            is_weak(&one.key) || is_new && self.signers(std::slice::from_ref(one)).is_empty()
        };
        let unproven = self.policy.approvers.iter().position(is_unproven);
        unproven.map_or(Ok(approved_by), |at| Err(Rejection::Unproven(at)))
    }
}

fn verifies(signature: &Signature, hash: &[u8; 32]) -> bool {
    let key = UnparsedPublicKey::new(&ED25519, &signature.key);
    key.verify(hash, &signature.bytes).is_ok()
}

#[test]
fn a_signature_under_each_weak_key_can_be_forged() {
    for text in WEAK_KEYS {
        let key = *blake3::Hash::from_hex(text).expect("64 digits").as_bytes();
        // This forged signature consists of the curve's neutral point, followed by the scalar 0.
        let bytes = std::array::from_fn(|at| u8::from(at == 0));
        let is_forged = |message| verifies(&Signature { key, bytes }, &[message; 32]);
        assert!(is_weak(&key) && (0..=u8::MAX).any(is_forged), "{text}");
    }
    assert!(!is_weak(&SigningKey::from_seed(&[1; 32]).public()));
}

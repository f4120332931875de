//! Reads and edits the token file. That file names the identity provider and lists the hashes of the cluster's own
//! tokens.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use engine::Holder;
use ring::rand::{SystemRandom, generate};
use rulebook::subjects;
use serde::Deserialize;
use tables::notation::{of_iso, to_iso};
use toml::Spanned;

use super::provider::Provider;

/// The size limit of the file, which has room for 8,000 tokens.
pub const BYTES_MAX: u64 = 1 << 20;
/// The roles that a token can have.
pub const ROLES: [&str; 3] = ["client", "auditor", "operator"];
/// The prefix of the cluster's own tokens, which lets secret scanners find a leaked token.
pub(super) const PREFIX: &str = "quorate_";
/// The word that replaces the hash of a revoked token in the file.
const REVOKED: &str = "revoked";
/// The start of a line that has the hash of a revoked token. It is a comment, because nodes of earlier versions
/// would refuse a file with an unknown key, and go on accepting the token.
const REVOKED_HASH: &str = "# revoked: ";
/// The number of digits of a token's hash that are its id.
const ID_DIGITS: usize = 8;

const NO_HOLDER: &str = "expected client/NAME, auditor/NAME or operator/NAME";
const TOO_LONG: &str = "it would be longer than 1 MiB; delete the entries of revoked tokens";

pub(super) type Digest = [u8; 32];

/// The holder that a token names, and the token's expiry in nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Grant {
    pub(super) holder: Holder,
    pub(super) until: u64,
}

#[derive(Default)]
pub(crate) struct TokenFile {
    pub(crate) provider: Option<Provider>,
    pub(super) own: BTreeMap<Digest, Grant>,
    /// The hashes of the revoked tokens.
    pub(super) revoked: BTreeSet<Digest>,
    /// The holders whose tokens are all refused.
    pub(super) refused: BTreeSet<Holder>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    provider: Option<Spanned<Provider>>,
    #[serde(default)]
    token: Vec<Entry>,
    #[serde(default)]
    refused: Vec<Spanned<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    holder: Spanned<String>,
    sha256: Spanned<String>,
    expires: Option<Spanned<toml::Value>>,
}

pub(super) fn digest(token: &str) -> Digest {
    ring::digest::digest(&ring::digest::SHA256, token.as_bytes())
        .as_ref()
        .try_into()
        .expect("SHA-256 has 32 bytes")
}

/// Prefixes an error message with its line number. The line itself is not quoted, because somebody may have pasted a
/// token there.
fn at(text: &str, span: Range<usize>, cause: &str) -> String {
    let line = 1 + text
        .bytes()
        .take(span.start)
        .filter(|byte| *byte == b'\n')
        .count();
    format!("line {line}: {cause}")
}

impl Written {
    fn parse(text: &str) -> Result<Self, String> {
        toml::from_str(text).map_err(|error| {
            let cause = Some(error.message()).filter(|cause| !cause.contains(PREFIX));
            at(
                text,
                error.span().unwrap_or_default(),
                cause.unwrap_or("the file must not hold a token, but only its hash"),
            )
        })
    }
}

impl TokenFile {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        // A file is empty for a moment while `cp` overwrites it.
        if text.is_empty() {
            return Err("it is empty; to accept no token, leave a comment in it".to_owned());
        }
        let holder_in = |name: &Spanned<String>| {
            let holder = name
                .get_ref()
                .parse()
                .ok()
                .filter(|holder: &Holder| !holder.listens());
            holder.ok_or_else(|| at(text, name.span(), NO_HOLDER))
        };
        let (written, mut own) = (Written::parse(text)?, BTreeMap::new());
        if let Some(provider) = &written.provider {
            provider
                .get_ref()
                .check()
                .map_err(|cause| at(text, provider.span(), cause))?;
        }
        for Entry {
            holder,
            sha256,
            expires,
        } in written
            .token
            .iter()
            .filter(|entry| entry.sha256.get_ref() != REVOKED)
        {
            let holder = holder_in(holder)?;
            let until = expires.as_ref().map_or(Ok(u64::MAX), |time| {
                let written = text[time.span()].trim_matches(['"', '\'']);
                of_iso(written, true).ok_or_else(|| {
                    at(
                        text,
                        time.span(),
                        "expected a date, or a time with an offset, before the year 2262",
                    )
                })
            })?;
            let digest = <Digest as hex::FromHex>::from_hex(sha256.get_ref()).map_err(|_| {
                at(
                    text,
                    sha256.span(),
                    "expected the 64 digits of a token's SHA-256 hash",
                )
            })?;
            if own.insert(digest, Grant { holder, until }).is_some() {
                return Err(at(text, sha256.span(), "this token is listed twice"));
            }
        }
        let provider = written.provider.map(Spanned::into_inner);
        let mut refused = BTreeSet::new();
        for name in &written.refused {
            let holders = refused_by(name.get_ref(), provider.as_ref());
            refused.extend(holders.ok_or_else(|| at(text, name.span(), NO_HOLDER))?);
        }
        Ok(Self {
            revoked: revoked_hashes(text),
            provider,
            own,
            refused,
        })
    }
}

/// Returns the holders that an entry of `refused` stands for. The entry may name a token's subject, which
/// `[provider.holders]` can map to another holder.
fn refused_by(entry: &str, provider: Option<&Provider>) -> Option<Vec<Holder>> {
    let (role, name) = entry.split_once('/')?;
    let listed = provider.and_then(|provider| provider.listed_holder(name));
    let named = subjects::written(role, name)?;
    let others = subjects::holder(role, name).into_iter().chain(listed);
    Some(others.chain([named]).collect())
}

fn revoked_hashes(text: &str) -> BTreeSet<Digest> {
    let hashes = (text.lines()).filter_map(|line| line.trim().strip_prefix(REVOKED_HASH));
    hashes
        .filter_map(|hash| hex::FromHex::from_hex(hash).ok())
        .collect()
}

/// Adds a new token to the text of a file, and returns the token and its id.
///
/// # Errors
/// Fails if the resulting text is not a valid token file.
pub fn add(
    text: &mut String,
    holder: Holder,
    until: Option<u64>,
) -> Result<(String, String), String> {
    let random = generate::<[u8; 32]>(&SystemRandom::new())
        .map_err(|_| "the system has no random numbers")?;
    let token = format!("{PREFIX}{}", hex::encode(random.expose()));
    let hash = hex::encode(digest(&token));
    *text += &format!("\n[[token]]\nholder = \"{holder}\"\n");
    text.extend(until.map(|until| format!("expires = {}Z\n", &to_iso(until)[..19])));
    // The hash is written last, so that a truncated copy of the file cannot contain a valid token without its expiry.
    *text += &format!("sha256 = \"{hash}\"\n");
    if text.len() as u64 > BYTES_MAX {
        return Err(TOO_LONG.to_owned());
    }
    TokenFile::parse(text).map(|_| (token, hash[..ID_DIGITS].to_owned()))
}

/// Revokes tokens in the text of a token file, and returns how many. `holder_or_id` is a token, a token's id, or a
/// holder whose tokens are all revoked.
///
/// # Errors
/// Fails if the resulting text is not a valid token file, which the nodes would not load.
pub fn revoke(text: &mut String, holder_or_id: &str) -> Result<usize, String> {
    let hash = holder_or_id
        .trim()
        .starts_with(PREFIX)
        .then(|| hex::encode(digest(holder_or_id.trim())));
    let holder_or_id = hash.as_deref().unwrap_or(holder_or_id);
    let mut entries = Written::parse(text)?.token;
    entries.retain(|Entry { holder, sha256, .. }| {
        let has_id = holder_or_id.len() >= ID_DIGITS
            && sha256
                .get_ref()
                .to_lowercase()
                .starts_with(&holder_or_id.to_lowercase());
        has_id || holder.get_ref() == holder_or_id && sha256.get_ref() != REVOKED
    });
    for entry in entries.iter().rev() {
        text.replace_range(entry.sha256.span(), &format!("\"{REVOKED}\""));
        if !text.ends_with('\n') {
            text.push('\n');
        }
        *text += &format!("{REVOKED_HASH}{}\n", entry.sha256.get_ref());
    }
    if text.len() as u64 > BYTES_MAX {
        return Err(TOO_LONG.to_owned());
    }
    TokenFile::parse(text).map(|_| entries.len())
}

#[cfg(test)]
proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..Default::default()
    })]

    #[test]
    fn revoking_one_token_keeps_the_other_and_no_edit_causes_a_panic(comment in "[ -~é]*", edit in ".{0,9}", at in 0..250_usize) {
        let (mut text, holder) = (format!("# {comment}"), "client/shop".parse().expect("a holder"));
        let [old, new] = [None, Some(1 << 62)].map(|until| add(&mut text, holder, until).expect("it is valid"));
        assert_eq!(revoke(&mut text, [&old.0, &old.1][at % 2]), Ok(1));
        let file = TokenFile::parse(&text).expect("it is valid");
        assert!(text.contains(&comment) && file.own.into_keys().eq([digest(&new.0)]));
        assert!(file.revoked.into_iter().eq([digest(&old.0)]));
        text.insert_str(text.floor_char_boundary(at), &edit);
        crate::fuzz::check_tokens(&text);
    }
}

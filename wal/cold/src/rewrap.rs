//! Rewrapping, which wraps the data keys of stored objects under the provider's newest key, so that
//! older keys can be destroyed.
//!
//! ```text
//! keys/{hash of the object's wrapped key}/{own hash}   "QRTWRAP1" | 12 B nonce | the object's key, encrypted | 16 B tag
//!                                                      | the wrapped key that it is encrypted with
//! ```
//!
//! - Objects may be locked, so they are not changed, and the rewrapped key is stored as a separate
//!   object. A reader searches for it if the object's own wrapped key cannot be unwrapped.
//! - Nothing is overwritten or deleted. Rewrapping may therefore be interrupted, be repeated and
//!   run while nodes are running.

use ring::aead::{Aad, NONCE_LEN, Nonce};

use crate::key::{DataKey, KeyError, KeyKeeper, WrappedKey, cipher};
use crate::limits::WRAPPED_KEY_BYTES_MAX;
use crate::name::ContentHash;
use crate::object::{HEAD_BYTES_MAX, read_head};
use crate::store::{Outcome, StoreError, Task};

const MAGIC: &[u8; 8] = b"QRTWRAP1";
const SECRET_BYTES: usize = 32 + 16;

/// The maximum size in bytes of a rewrapped key.
pub(crate) const BYTES_MAX: usize = MAGIC.len() + NONCE_LEN + SECRET_BYTES + WRAPPED_KEY_BYTES_MAX;

/// A function that performs a task on a store and waits for its result.
pub type Perform<'a> = &'a mut dyn FnMut(Task) -> Result<Outcome, StoreError>;

/// Returns the name prefix of all rewrapped forms of the wrapped key `original`.
pub(crate) fn prefix(original: &WrappedKey) -> String {
    format!("keys/{}/", ContentHash::of(&original.0))
}

/// Encrypts an object's data key with the key `under`, and returns the rewrapped key as it is
/// stored.
pub(crate) fn encode(
    key: &DataKey,
    original: &WrappedKey,
    under: &(DataKey, WrappedKey),
) -> Vec<u8> {
    // A wrapped key belongs to exactly one data key, so a nonce repeats only with the same
    // plaintext.
    let mut nonce = [0; NONCE_LEN];
    nonce.copy_from_slice(&ContentHash::of(&original.0).0[..NONCE_LEN]);
    let mut secret = key.0.to_vec();
    cipher(&under.0.0)
        .seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(&original.0),
            &mut secret,
        )
        .expect("a key is far below the cipher's bound");
    [&MAGIC[..], &nonce, &secret, &under.1.0].concat()
}

/// Recovers the data key from a rewrapped form of `original`.
pub(crate) fn open(
    bytes: &[u8],
    original: &WrappedKey,
    keeper: &mut dyn KeyKeeper,
) -> Result<DataKey, KeyError> {
    let rest = bytes.strip_prefix(MAGIC).ok_or(KeyError::Damaged)?;
    let (nonce, rest) = rest.split_first_chunk().ok_or(KeyError::Damaged)?;
    let (secret, wrapped) = rest
        .split_at_checked(SECRET_BYTES)
        .ok_or(KeyError::Damaged)?;
    let under = keeper.open(&WrappedKey(wrapped.to_vec()))?;
    let (nonce, mut secret) = (Nonce::assume_unique_for_key(*nonce), secret.to_vec());
    let key = cipher(&under.0).open_in_place(nonce, Aad::from(&original.0), &mut secret);
    let key = key.ok().and_then(|key| key.try_into().ok());
    key.map(DataKey).ok_or(KeyError::Damaged)
}

/// The objects of a store, classified by whether their keys can be unwrapped.
#[derive(Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Objects {
    /// The number of objects whose key could be unwrapped.
    pub opened: u64,
    /// The number of objects that are not encrypted.
    pub clear: u64,
    /// The name of each object whose header or key is unreadable, with the reason.
    pub unreadable: Vec<String>,
}

/// Tries to unwrap the key of every segment, state, block and moment in the store.
///
/// # Errors
/// Fails if the store or the key provider cannot be reached.
pub fn check(perform: Perform<'_>) -> Result<Objects, StoreError> {
    each_key(perform, &mut |_, _, _, _| Ok(()))
}

/// Stores the key of every segment, state, block and moment under the provider's newest key. If an
/// object is locked beyond the Unix time `second`, its rewrapped key gets the same lock.
///
/// # Errors
/// Fails if the store or the key provider cannot be reached or refuses a request.
pub fn rewrap(perform: Perform<'_>, second: u64) -> Result<Objects, StoreError> {
    let Outcome::Key(key, wrapped) = perform(Task::NewKey)? else {
        return Err(StoreError::Unsupported);
    };
    let under = (key, wrapped);
    each_key(perform, &mut |perform, object, key, original| {
        let bytes = encode(key, original, &under);
        let name = format!("{}{}", prefix(original), ContentHash::of(&bytes));
        let pieces = vec![bytes.clone().into()];
        match perform(Task::Create {
            name: name.clone(),
            pieces,
        }) {
            Ok(_) | Err(StoreError::Exists) => {}
            Err(error) => return Err(error),
        }
        if perform(beginning(&name, BYTES_MAX))? != Outcome::Bytes(bytes.into()) {
            return Err(StoreError::Unknown(format!(
                "{name} differs from what was written"
            )));
        }
        match perform(Task::LockOf {
            name: object.to_owned(),
        }) {
            Ok(Outcome::LockedUntil(until)) if until > second => {
                perform(Task::Lock { name, until }).map(drop)
            }
            Err(error) if error.is_passing() => Err(error),
            // A refusal is ignored, because users of a bucket without locks need no permission to
            // read locks.
            _ => Ok(()),
        }
    })
}

/// Returns the task that reads the first `bytes` of an object.
pub(crate) fn beginning(name: &str, bytes: usize) -> Task {
    Task::Get {
        name: name.to_owned(),
        range: 0..bytes as u64,
    }
}

/// Returns the name after which a listing continues. Edits have no keys and never go away, so the
/// rest of a group's edits is skipped.
fn past_edits(name: &str) -> String {
    match name.split_once("/manifest/") {
        Some((group, _)) => format!("{group}/manifest/{}", u64::MAX).max(name.to_owned()),
        None => name.to_owned(),
    }
}

/// The directories whose objects have an envelope, and so may have a key.
const ENVELOPED: [&str; 5] = [
    "/segments/",
    "/moments/",
    "/states/",
    "/blocks/",
    "/chapters/",
];

fn each_key(
    perform: Perform<'_>,
    visit: &mut impl FnMut(Perform<'_>, &str, &DataKey, &WrappedKey) -> Result<(), StoreError>,
) -> Result<Objects, StoreError> {
    let (mut objects, mut after) = (Objects::default(), String::new());
    let mut prefixes = vec!["v2/", "v1/"];
    while let Some(prefix) = prefixes.last() {
        let prefix = (*prefix).to_owned();
        let Outcome::Listed(listed, has_more) = perform(Task::List { prefix, after })? else {
            return Err(StoreError::Unsupported);
        };
        let names = listed.iter().map(|object| &object.name);
        for name in names.filter(|name| ENVELOPED.iter().any(|kind| name.contains(kind))) {
            let head = match perform(beginning(name, HEAD_BYTES_MAX)) {
                Ok(Outcome::Bytes(start)) => read_head(&start),
                // The object has expired or was merged since the listing.
                Err(StoreError::NotFound) => continue,
                other => return other.and(Err(StoreError::Unsupported)),
            };
            match head.map(|head| head.key.map(|key| perform(Task::OpenKey(key)))) {
                Ok(None) => objects.clear += 1,
                Ok(Some(Ok(Outcome::Key(key, original)))) => {
                    visit(perform, name, &key, &original)?;
                    objects.opened += 1;
                }
                Ok(Some(Err(error))) if !error.is_passing() => {
                    objects.unreadable.push(format!("{name}: {error}"))
                }
                Ok(Some(other)) => return other.and(Err(StoreError::Unsupported)),
                Err(error) => objects.unreadable.push(format!("{name}: {error}")),
            }
        }
        after = match listed.last().filter(|_| has_more) {
            Some(last) => past_edits(&last.name),
            None => {
                prefixes.pop();
                String::new()
            }
        };
    }
    Ok(objects)
}

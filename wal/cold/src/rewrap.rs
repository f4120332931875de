//! Rewrapping, which wraps the data keys of stored objects under the provider's newest key, so that
//! older keys can be destroyed.
//!
//! ```text
//! keys/{hash of the object's wrapped key}/{own hash}   "QRTWRAP1" | 12 B nonce | the object's key, encrypted | 16 B tag
//!                                                      | the wrapped key that it is encrypted with
//! ```
//!
//! - Objects may be locked, so they are not changed. Instead, the rewrapped key is stored as a separate object. A
//!   reader searches for that separate object if the object's own wrapped key cannot be unwrapped.
//! - Nothing is overwritten or deleted. Rewrapping may therefore be interrupted, be repeated and
//!   run while nodes are running.
//! - The whole store is listed, and an object of an unknown kind counts as unreadable, because it
//!   may need an older key.

use std::collections::BTreeMap;

use ring::aead::{Aad, NONCE_LEN, Nonce};

use crate::key::{DataKey, KeyError, KeyKeeper, WrappedKey, cipher, derived};
use crate::kinds::{Content, Kind, copy_of, holds_ledger};
use crate::limits::WRAPPED_KEY_BYTES_MAX;
use crate::mutants::skips_volumes;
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
#[must_use]
pub fn prefix(original: &WrappedKey) -> String {
    let directory = Kind::RewrappedKey.row().place;
    format!("{directory}{}/", ContentHash::of(&original.0))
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
pub fn open(
    bytes: &[u8],
    original: &WrappedKey,
    provider: &mut dyn KeyKeeper,
) -> Result<DataKey, KeyError> {
    let rest = bytes.strip_prefix(MAGIC).ok_or(KeyError::Damaged)?;
    let (nonce, rest) = rest.split_first_chunk().ok_or(KeyError::Damaged)?;
    let (secret, wrapped) = rest
        .split_at_checked(SECRET_BYTES)
        .ok_or(KeyError::Damaged)?;
    let under = provider.open(&WrappedKey(wrapped.to_vec()))?;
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
    /// The names of the unreadable objects, each with the reason: an unknown kind, or an unreadable header or key. An
    /// object is omitted if a later copy supersedes it.
    pub unreadable: Vec<String>,
}

/// Tries to unwrap the key of every object in the store.
///
/// # Errors
/// Fails if the store or the key provider cannot be reached.
pub fn check(perform: Perform<'_>) -> Result<Objects, StoreError> {
    each_key(perform, &mut |_, _, _, _| Ok(()))
}

/// Returns the names of the [remnants](Task::ListRemnants) (old versions and temporary files) that hold unencrypted
/// ledger data.
///
/// # Errors
/// Fails if the store cannot be reached, or does not show its remnants to these credentials.
pub fn clear_remnants(perform: Perform<'_>) -> Result<Vec<String>, StoreError> {
    let (mut clear, mut next) = (Vec::new(), Some(String::new()));
    while let Some(after) = next {
        let Outcome::Listed(listed, has_more) = perform(Task::ListRemnants { after })? else {
            return Err(StoreError::Unsupported);
        };
        next = (listed.last().filter(|_| has_more)).map(|last| last.name.clone());
        for remnant in listed.into_iter().filter(|one| holds_ledger(&one.name)) {
            match perform(beginning(&remnant.name, HEAD_BYTES_MAX)) {
                Ok(Outcome::Bytes(start)) if read_head(&start).is_ok_and(|it| it.key.is_none()) => {
                    clear.push(remnant.name);
                }
                Ok(_) | Err(StoreError::NotFound) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(clear)
}

/// Wraps the data key of every object with the provider's newest key, and stores the results.
///
/// A rewrapped key stays locked as long as its object or the store's `Kind::Owner` object, whichever is longer. Locks
/// that end by the Unix time `second` are ignored.
///
/// # Errors
/// Fails if the store or the key provider cannot be reached or refuses a request.
pub fn rewrap(perform: Perform<'_>, second: u64) -> Result<Objects, StoreError> {
    let Outcome::Key(key, wrapped) = perform(Task::NewKey)? else {
        return Err(StoreError::Unsupported);
    };
    let under = (key, wrapped);
    // The retention job extends the locks of rewrapped keys only when the lock of the `Owner` object ends too soon. So
    // each key must be locked at least as long as the `Owner` object.
    let longest = lock_of(perform, Kind::Owner.row().place)?;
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
        match lock_of(perform, object)?.max(longest) {
            until if until > second => perform(Task::Lock { name, until }).map(drop),
            _ => Ok(()),
        }
    })
}

/// Returns the end of an object's lock in Unix seconds, or 0.
fn lock_of(perform: Perform<'_>, name: &str) -> Result<u64, StoreError> {
    let name = name.to_owned();
    match perform(Task::LockOf { name }) {
        Ok(Outcome::LockedUntil(until)) => Ok(until),
        Err(error) if error.is_passing() => Err(error),
        // A refusal is ignored, because users of a bucket without locks need no permission to read
        // locks.
        _ => Ok(0),
    }
}

/// Returns the task that reads the first `bytes` of an object.
pub(crate) fn beginning(name: &str, bytes: usize) -> Task {
    Task::Get {
        name: name.to_owned(),
        range: 0..bytes as u64,
    }
}

/// Returns the name after which a listing continues. If `last` is in a directory of objects without keys, the listing
/// skips the rest of that directory, which can hold millions of objects.
pub(crate) fn continuation(last: &str) -> String {
    let plain = Kind::split(last).filter(|(kind, _)| kind.row().content == Content::Plain);
    match plain.and_then(|(_, kind_prefix)| kind_prefix.strip_suffix('/')) {
        // `0` sorts directly after `/`, and so after every name in the directory.
        Some(directory) => format!("{directory}0"),
        None => last.to_owned(),
    }
}

/// A function that gets an object's name, its data key and its own wrapped key.
type Visit<'a> =
    &'a mut dyn FnMut(Perform<'_>, &str, &DataKey, &WrappedKey) -> Result<(), StoreError>;

fn each_key(perform: Perform<'_>, visit: Visit<'_>) -> Result<Objects, StoreError> {
    let (mut objects, mut next) = (Objects::default(), Some(String::new()));
    let mut unreadable = BTreeMap::<String, String>::new();
    // The copies of a block are listed together, but copy 10 comes before copy 2, so track the highest
    // copy number seen.
    let (mut block, mut highest) = (String::new(), 0);
    while let Some(after) = next {
        let prefix = String::new();
        let Outcome::Listed(listed, has_more) = perform(Task::List { prefix, after })? else {
            return Err(StoreError::Unsupported);
        };
        for name in listed.iter().map(|object| &object.name) {
            let defect = match Kind::of(name).map(|kind| kind.row().content) {
                Some(Content::Plain) => None,
                Some(_) if skips_volumes() && Kind::of(name) == Some(Kind::Volume) => None,
                Some(Content::Ledger) => open_object(perform, name, &mut objects, visit)?,
                None => Some(UNKNOWN.to_owned()),
            };
            unreadable.extend(defect.map(|defect| (name.clone(), defect)));
            if let Some((shared, copy)) = copy_of(name) {
                if shared != block {
                    (block, highest) = (shared.to_owned(), 0);
                }
                highest = highest.max(copy.min(u8::MAX.into()));
                for earlier in 0..highest {
                    unreadable.remove(&format!("{shared}-{earlier}"));
                }
            }
        }
        let last = listed.last().filter(|_| has_more);
        next = last.map(|last| continuation(&last.name));
    }
    let lines = unreadable.iter();
    objects.unreadable = Vec::from_iter(lines.map(|(name, defect)| format!("{name}: {defect}")));
    Ok(objects)
}

const UNKNOWN: &str = "this version knows no such kind of object; use the version that the nodes \
                       run, or move the object out of the store if they did not write it";

/// Counts an object that holds ledger data, and passes its key to `visit`. If the key is unavailable,
/// returns the reason.
fn open_object(
    perform: Perform<'_>,
    name: &str,
    objects: &mut Objects,
    visit: Visit<'_>,
) -> Result<Option<String>, StoreError> {
    let head = match perform(beginning(name, HEAD_BYTES_MAX)) {
        Ok(Outcome::Bytes(start)) => read_head(&start),
        // The object has expired or was merged since the listing.
        Err(StoreError::NotFound) => return Ok(None),
        other => return other.and(Err(StoreError::Unsupported)),
    };
    // For a derived key, rewrap its parent key. That also covers the objects that a node stores under
    // the same parent later.
    let open = |key| perform(Task::OpenKey(derived::parent_of(&key)));
    match head.map(|head| head.key.map(open)) {
        Ok(None) => objects.clear += 1,
        Ok(Some(Ok(Outcome::Key(key, original)))) => {
            visit(perform, name, &key, &original)?;
            objects.opened += 1;
        }
        Ok(Some(Err(error))) if !error.is_passing() => return Ok(Some(error.to_string())),
        Ok(Some(other)) => return other.and(Err(StoreError::Unsupported)),
        Err(error) => return Ok(Some(error.to_string())),
    }
    Ok(None)
}

//! Envelope encryption for objects: each object has its own data key, which is stored with it in
//! wrapped form.
//!
//! The wrapping key never leaves its provider.
//!
//! - Destroying the provider's key makes all data under it unreadable, including copies.
//! - Rotating the provider's key changes no stored object, because each wrapped key identifies the
//!   key that wrapped it.
//! - The provider is a trait. `FileKeeper` reads keys from a file, and [`command`] reaches a key
//!   service.

pub mod command;
pub(crate) mod derived;

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fmt, fs};

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};
use thiserror::Error;

/// A key for the data of one object: 32 bytes for AES-256-GCM.
#[derive(Clone, PartialEq, Eq)]
pub struct DataKey(pub [u8; 32]);

impl fmt::Debug for DataKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DataKey(secret)")
    }
}

/// A data key, wrapped by its provider; it is opaque and not secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrappedKey(pub Vec<u8>);

/// The reason why a key could not be created or unwrapped.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum KeyError {
    /// The key file cannot be read.
    #[error("the key file cannot be read: {0}")]
    File(String),
    /// The key file's mode, which is the field, is too permissive: other users have access, or the file's Unix group
    /// may do more than read.
    #[error(
        "the key file is accessible to other users (mode {0:03o}): chmod 600 it, or give a Kubernetes secret volume defaultMode: 0440 and its pod an fsGroup"
    )]
    Exposed(u32),
    /// The line with this number does not hold a valid key.
    #[error("line {0} of the key file is not a name and 64 hexadecimal digits")]
    Line(usize),
    /// The line with this number repeats the name of an earlier key.
    #[error("line {0} of the key file repeats a key's name")]
    Twice(usize),
    /// The file holds no key.
    #[error("the key file holds no key")]
    Empty,
    /// The wrapping key with this name is missing, because it was destroyed or is not configured.
    #[error("the key {0} is missing")]
    Missing(String),
    /// The wrapped key is damaged or comes from another provider.
    #[error("the wrapped key is damaged")]
    Damaged,
    /// The key provider is temporarily unreachable.
    #[error("the key provider cannot be reached")]
    Unavailable,
    /// The object is encrypted, but no key provider is configured.
    #[error("the object is encrypted and no keys were given")]
    NoKeeper,
}

/// A key provider, which holds the keys that wrap data keys. Only the store's background threads
/// call it, one at a time.
pub trait KeyKeeper: Send {
    /// Generates a data key, and returns it both in plaintext and wrapped.
    ///
    /// # Errors
    /// Fails if the provider cannot be reached.
    fn generate(&mut self) -> Result<(DataKey, WrappedKey), KeyError>;

    /// Unwraps a data key that this provider wrapped.
    ///
    /// # Errors
    /// Fails if the wrapping key is gone, or if the bytes are not a key that this provider wrapped.
    fn open(&mut self, wrapped: &WrappedKey) -> Result<DataKey, KeyError>;

    /// Returns whether calls to the provider are slow or cost money. If so, the store derives the keys of many objects
    /// from one data key, and caches unwrapped keys for an hour.
    fn is_service(&self) -> bool {
        false
    }
}

/// A key provider that reads its keys from a text file with one `name hexkey` per line. The last
/// key wraps new data keys.
///
/// A wrapped key is `name length u8 | name | nonce 12 B | 32 B + tag 16 B`.
#[derive(Clone)]
pub struct FileKeeper {
    keys: BTreeMap<String, [u8; 32]>,
    newest: String,
    random: SystemRandom,
}

/// Prints only the number of keys, so that no key reaches a log.
impl fmt::Debug for FileKeeper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FileKeeper({} keys)", self.keys.len())
    }
}

impl FileKeeper {
    /// A key file must be smaller than this many bytes.
    pub const FILE_BYTES_MAX: u64 = 16 << 20;

    /// The permission bits that a key file must not have. The file's Unix group may read it, because that
    /// is how Kubernetes and systemd give a root-owned file to a service.
    const FORBIDDEN_BITS: u32 = 0o037;

    /// Reads a key file.
    ///
    /// It waits while a writer holds the file's lock, so that it returns no key that is incomplete or not yet durable.
    /// A pipe can be read only once, so callers should share the returned provider.
    ///
    /// # Errors
    /// Fails if the file cannot be read, is a pipe that times out, is not a valid key file, or is open to
    /// other users.
    pub fn open(path: &Path) -> Result<Self, KeyError> {
        let unreadable = |error: std::io::Error| KeyError::File(error.to_string());
        let bytes = wal::whole_file::read_locked(path, Self::FILE_BYTES_MAX);
        let keys = Self::decode(bytes.map_err(unreadable)?)?;
        Self::check_permissions(&fs::metadata(path).map_err(unreadable)?)?;
        Ok(keys)
    }

    /// Checks that a file has permissions that are strict enough for keys.
    ///
    /// # Errors
    /// Fails with `Exposed`.
    pub fn check_permissions(file: &fs::Metadata) -> Result<(), KeyError> {
        match file.mode() & 0o777 {
            mode if mode & Self::FORBIDDEN_BITS == 0 => Ok(()),
            mode => Err(KeyError::Exposed(mode)),
        }
    }

    /// Parses the content of a key file, which is text in UTF-8 or UTF-16.
    ///
    /// # Errors
    /// Fails if the content is too long or is not that of a valid key file.
    pub fn decode(bytes: Vec<u8>) -> Result<Self, KeyError> {
        if bytes.len() as u64 >= Self::FILE_BYTES_MAX {
            return Err(KeyError::File("it has 16 MiB or more".into()));
        }
        let text = text_of(bytes);
        let text =
            text.ok_or_else(|| KeyError::File("it is not text in UTF-8 or UTF-16".into()))?;
        Self::parse(&text)
    }

    /// Parses the text of a key file. Empty lines and lines that start with `#` are ignored.
    ///
    /// # Errors
    /// Fails if a line is not a key, if a name repeats, or if there is no key.
    pub fn parse(text: &str) -> Result<Self, KeyError> {
        let mut keys = BTreeMap::new();
        let mut newest = None;
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        for (nth, line) in text.lines().enumerate() {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (name, key) = parse_line(line).ok_or(KeyError::Line(nth + 1))?;
            if keys.insert(name.to_owned(), key).is_some() {
                return Err(KeyError::Twice(nth + 1));
            }
            newest = Some(name.to_owned());
        }
        Ok(Self {
            keys,
            newest: newest.ok_or(KeyError::Empty)?,
            random: SystemRandom::new(),
        })
    }

    fn wrap(&self, data: &DataKey, nonce: [u8; NONCE_LEN]) -> Result<WrappedKey, KeyError> {
        let name = self.newest.as_bytes();
        let mut sealed = data.0.to_vec();
        cipher(&self.keys[&self.newest])
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(name),
                &mut sealed,
            )
            .map_err(|_| KeyError::Damaged)?;
        let mut wrapped = vec![u8::try_from(name.len()).map_err(|_| KeyError::Damaged)?];
        wrapped.extend_from_slice(name);
        wrapped.extend_from_slice(&nonce);
        wrapped.extend_from_slice(&sealed);
        Ok(WrappedKey(wrapped))
    }
}

/// Decodes text in UTF-8, or in UTF-16 with a byte order mark, which Windows PowerShell writes.
pub(crate) fn text_of(bytes: Vec<u8>) -> Option<String> {
    let wide = |unit: fn([u8; 2]) -> u16| {
        let (pairs, _) = bytes[2..].as_chunks();
        let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        String::from_utf16(&units).ok()
    };
    match bytes.get(..2) {
        Some([0xff, 0xfe]) => wide(u16::from_le_bytes),
        Some([0xfe, 0xff]) => wide(u16::from_be_bytes),
        _ => String::from_utf8(bytes).ok(),
    }
}

fn parse_line(line: &str) -> Option<(&str, [u8; 32])> {
    let (name, digits) = line.split_once(char::is_whitespace)?;
    let digits = digits.trim();
    if name.len() > 64 || digits.len() != 64 || !digits.is_ascii() {
        return None;
    }
    let mut key = [0; 32];
    for (nth, byte) in key.iter_mut().enumerate() {
        *byte = u8::from_str_radix(&digits[nth * 2..nth * 2 + 2], 16).ok()?;
    }
    Some((name, key))
}

pub(crate) fn cipher(key: &[u8; 32]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("the key has the cipher's length"))
}

impl KeyKeeper for FileKeeper {
    fn generate(&mut self) -> Result<(DataKey, WrappedKey), KeyError> {
        let (mut key, mut nonce) = ([0; 32], [0; NONCE_LEN]);
        self.random
            .fill(&mut key)
            .and_then(|()| self.random.fill(&mut nonce))
            .map_err(|_| KeyError::Unavailable)?;
        let key = DataKey(key);
        let wrapped = self.wrap(&key, nonce)?;
        Ok((key, wrapped))
    }

    fn open(&mut self, wrapped: &WrappedKey) -> Result<DataKey, KeyError> {
        let (&length, rest) = wrapped.0.split_first().ok_or(KeyError::Damaged)?;
        let (name, rest) = rest
            .split_at_checked(usize::from(length))
            .ok_or(KeyError::Damaged)?;
        let (nonce, sealed) = rest
            .split_first_chunk::<NONCE_LEN>()
            .ok_or(KeyError::Damaged)?;
        let text = std::str::from_utf8(name).map_err(|_| KeyError::Damaged)?;
        let key = self
            .keys
            .get(text)
            .ok_or_else(|| KeyError::Missing(text.to_owned()))?;
        let mut sealed = sealed.to_vec();
        let open = cipher(key)
            .open_in_place(
                Nonce::assume_unique_for_key(*nonce),
                Aad::from(name),
                &mut sealed,
            )
            .map_err(|_| KeyError::Damaged)?;
        open.try_into().map(DataKey).map_err(|_| KeyError::Damaged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(name: &str, digit: char) -> String {
        format!("{name} {}\n", digit.to_string().repeat(64))
    }

    #[test]
    fn what_is_wrapped_is_opened_by_who_has_the_key() {
        let mut old = FileKeeper::parse(&line("2026-10", 'a')).expect("a key");
        let (key, wrapped) = old.generate().expect("random");
        assert_eq!(old.open(&wrapped), Ok(key.clone()));
        let text = line("2026-10", 'a') + "# rotated\n" + &line("2026-11", 'b');
        let mut rotated = FileKeeper::parse(&text).expect("two keys");
        assert_eq!(rotated.open(&wrapped), Ok(key), "old keys still open");
        let (_, newer) = rotated.generate().expect("random");
        assert_eq!(old.open(&newer), Err(KeyError::Missing("2026-11".into())));
        let mut other = FileKeeper::parse(&line("2026-10", 'c')).expect("a key");
        assert_eq!(other.open(&wrapped), Err(KeyError::Damaged));
    }

    #[test]
    fn a_damaged_wrapped_key_is_told() {
        let mut provider = FileKeeper::parse(&line("k", '1')).expect("a key");
        let (_, wrapped) = provider.generate().expect("random");
        for nth in 0..wrapped.0.len() {
            let mut damaged = wrapped.clone();
            damaged.0[nth] ^= 1;
            assert!(provider.open(&damaged).is_err(), "byte {nth}");
            damaged.0.truncate(nth);
            assert!(provider.open(&damaged).is_err(), "cut at {nth}");
        }
    }

    #[test]
    fn a_file_that_was_saved_on_windows_holds_the_same_keys() {
        let text = line("2026-10", 'a') + "# rotated\n" + &line("2026-11", 'b');
        let saved = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let saved = FileKeeper::parse(&saved).expect("the same keys");
        let plain = FileKeeper::parse(&text).expect("two keys");
        assert_eq!((&saved.keys, &saved.newest), (&plain.keys, &plain.newest));
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let wide: Vec<u8> = ("\u{feff}".to_owned() + &text)
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        fs::write(file.path(), wide).expect("room for a file");
        let wide = FileKeeper::open(file.path()).expect("the same in UTF-16");
        assert_eq!((wide.keys, wide.newest), (plain.keys, plain.newest));
    }

    #[test]
    fn files_that_are_no_keys_are_refused() {
        let parse = |text: &str| FileKeeper::parse(text).err();
        assert_eq!(parse("# nothing\n"), Some(KeyError::Empty));
        assert_eq!(parse("\nname 12\n"), Some(KeyError::Line(2)));
        assert_eq!(parse("name\n"), Some(KeyError::Line(1)));
        let twice = line("a", '1') + &line("a", '2');
        assert_eq!(parse(&twice), Some(KeyError::Twice(2)));
        assert!(matches!(
            FileKeeper::open(Path::new("/nowhere")).err(),
            Some(KeyError::File(_))
        ));
        let endless = FileKeeper::open(Path::new("/dev/zero")).err();
        let cause = "it is longer than 16 MiB".to_owned();
        assert_eq!(endless, Some(KeyError::File(cause)));
    }

    /// Panic messages use the `Debug` form, so that form must not contain keys.
    #[test]
    fn debug_output_has_no_key() {
        let mut provider = FileKeeper::parse(&line("one", 'a')).expect("a key");
        let (key, _) = provider.generate().expect("a key");
        let all = format!("{provider:?} {key:?}");
        assert!(all.len() < 40, "too short for 32 bytes: {all}");
    }
}

//! The entry point for fuzzing and property tests of encrypted records, files and keyrings.
//!
//! It tampers with the stored bytes and then corrects the checksums, so that only authentication
//! can detect the change.

use std::fs::File;
use std::io::Write;

use rustix::fs::{MemfdFlags, memfd_create};

use crate::archive::{FileKind, Name};
use crate::cipher::DataKeys;
use crate::cipher::file::{EncryptedFile, Encryptor, HEADER_BYTES, STORED_CHUNK_BYTES};
use crate::cipher::keyring::{Keyring, StoredKeyring};
use crate::cipher::log::{LogCipher, LogKeys, OVERHEAD_BYTES};
use crate::identity::{Identity, Life, Seeds};
use crate::record::{self, Kind, Record};

const KEY: [u8; 32] = [7; 32];

/// Encrypts `clear` in each format, tampers with the result and reads it back. It XORs the bytes at
/// the offsets in `edits`, removes `cut` bytes from the end and corrects the checksums. It also
/// parses `clear` itself as each format.
///
/// # Panics
/// Panics if unchanged data is rejected, or if a read returns anything other than the original.
pub fn check(clear: &[u8], edits: &[(u32, u8)], cut: u8) {
    let change = |stored: &[u8]| {
        let mut changed = stored.to_vec();
        for &(at, bits) in edits {
            changed[at as usize % stored.len()] ^= bits;
        }
        changed.truncate(stored.len().saturating_sub(cut.into()));
        changed
    };
    check_record(&clear[..clear.len().min(4096)], &change);
    check_file(clear, &change);
    check_keyring(&clear[..clear.len().min(512)], &change);
}

type Change<'a> = &'a dyn Fn(&[u8]) -> Vec<u8>;

fn check_record(clear: &[u8], change: Change<'_>) {
    let identity = Identity {
        cluster: 1,
        node: 2,
        log: 3,
    };
    let keys = LogKeys::new(DataKeys::new(&KEY, &[]), [1; _]);
    let mut cipher = LogCipher::new(Some(keys), Life { identity, birth: 4 });
    let record = Record {
        group: 5,
        index: 6,
        term: 7,
        kind: Kind::Entry,
        head: b"head",
        payload: clear,
        payload_crc: crc32fast::hash(clear),
    };
    let mut stored = vec![0; record::record_bytes(4, clear.len() + OVERHEAD_BYTES)];
    let key = cipher.writing(1).expect("it has keys");
    key.encode(&record, 0, Seeds::of(0), 8, &mut stored);
    let mut read = |bytes: &[u8], segment, offset| {
        let found = record::decode_trusting(bytes, offset)?;
        let opened = cipher.open(&found, bytes, segment)?;
        Some((opened.to_owned_record(), found.flags()))
    };
    let written = (record.to_owned_record(), 0);
    assert_eq!(read(&stored, 1, 8).as_ref(), Some(&written));
    assert!(read(&change(&stored), 1, 8).is_none_or(|read| read == written));
    assert_eq!(read(&stored, 2, 8).or(read(&stored, 1, 16)), None);
    let _ = read(clear, 1, 8);
}

/// Recomputes the checksum in the last four bytes, and returns it.
fn reseal(bytes: &mut [u8], seed: u32) -> u32 {
    let Some((covered, end)) = bytes.split_last_chunk_mut() else {
        return 0;
    };
    let mut hasher = crc32fast::Hasher::new_with_initial(seed);
    hasher.update(covered);
    *end = hasher.finalize().to_le_bytes();
    u32::from_le_bytes(*end)
}

/// Recomputes all checksums of an encrypted file.
pub fn reseal_file(bytes: &mut [u8]) {
    if let Some((header, chunks)) = bytes.split_at_mut_checked(HEADER_BYTES) {
        let seed = reseal(header, 0);
        for (number, chunk) in (0..).zip(chunks.chunks_mut(STORED_CHUNK_BYTES)) {
            reseal(chunk, seed ^ number);
        }
    }
}

fn check_file(clear: &[u8], change: Change<'_>) {
    let keys = DataKeys::new(&KEY, &[]);
    let name = Name {
        group: 1,
        kind: FileKind::Chapter,
        number: 2,
    };
    let open = |bytes: &[u8]| {
        let file = memfd_create("fuzz", MemfdFlags::CLOEXEC).expect("a file in memory");
        let mut file = File::from(file);
        file.write_all(bytes).expect("memory");
        EncryptedFile::open(file, Some(name)).ok()
    };
    let read = |bytes: &[u8]| {
        let file = open(bytes)?.with_keys(&keys).ok()?;
        file.read(0, file.bytes() as usize).ok()
    };
    let mut stored = Vec::new();
    let mut encryptor = Encryptor::new(&keys, name).expect("random bytes");
    let (first, last) = clear.split_at(clear.len() / 3);
    encryptor.write(first, false, &mut stored).expect("memory");
    encryptor.write(last, true, &mut stored).expect("memory");
    let mut changed = change(&stored);
    let _ = open(&changed).map(|file| file.damage());
    reseal_file(&mut changed);
    assert!(read(&changed).as_deref() == (changed == stored).then_some(clear));
    let _ = read(clear);
}

fn check_keyring(wrapped: &[u8], change: Change<'_>) {
    let mut keyring = Keyring::new([1; _], Vec::new());
    assert!(keyring.add(KEY, wrapped.to_vec()));
    let stored = keyring.encode((1, 2), [0; _]);
    let read = |bytes: &[u8], node| {
        let keyring = StoredKeyring::parse(bytes)?.open(KEY, (1, node))?;
        Some(keyring.encode((1, 2), [0; _]))
    };
    let mut changed = change(&stored);
    reseal(&mut changed, 0);
    assert_eq!(read(&stored, 3), None);
    assert_eq!(read(&changed, 2), (changed == stored).then_some(stored));
    let _ = read(wrapped, 2);
}

//! Tests encrypted files that are read in parts or through a mapping, exceed their cache, or are
//! damaged or forged.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;

use wal::archive::{FileKind, Name, encrypting};
use wal::cipher::DataKeys;
use wal::cipher::file::{
    CHUNK_BYTES, Decryptor, EncryptedFile, Encryptor, HEADER_BYTES, STORED_CHUNK_BYTES,
};
use wal::cipher::fuzz::reseal_file;
use wal::mapping;

const NAME: Name = Name {
    group: 1,
    kind: FileKind::Chapter,
    number: 2,
};

fn keys() -> DataKeys {
    DataKeys::new(&[1; _], &[])
}

fn clear(bytes: usize) -> Vec<u8> {
    (1_u32..).flat_map(u32::to_le_bytes).take(bytes).collect()
}

fn encrypted(clear: &[u8]) -> Vec<u8> {
    let (mut encryptor, mut stored) = (Encryptor::new(&keys(), NAME).expect("a salt"), Vec::new());
    for piece in clear.chunks(100_000).chain([&[][..]]) {
        encryptor
            .write(piece, piece.is_empty(), &mut stored)
            .expect("memory");
    }
    stored
}

fn file(stored: &[u8]) -> File {
    let mut file = tempfile::tempfile().expect("a temporary file");
    file.write_all(stored).expect("room");
    file
}

fn open(stored: &[u8]) -> std::io::Result<Decryptor> {
    EncryptedFile::open(file(stored), Some(NAME))?.with_keys(&keys())
}

#[test]
fn files_of_any_length_are_read_in_parts_and_in_place() {
    for bytes in [
        0,
        1,
        CHUNK_BYTES - 1,
        CHUNK_BYTES,
        CHUNK_BYTES + 1,
        3 * CHUNK_BYTES,
    ] {
        let clear = clear(bytes);
        let file = open(&encrypted(&clear)).expect("it is sound");
        for (from, to) in [
            (0, bytes),
            (bytes / 3, bytes / 2),
            (bytes / 2, bytes),
            (bytes, bytes),
        ] {
            assert!(file.read(from as u64, to - from).expect("it is sound") == clear[from..to]);
        }
        assert!(file.read(1, bytes).is_err());
        let map = mapping::map_encrypted(file).expect("a mapping");
        assert!(map.as_ref() == clear, "{bytes}");
    }
}

#[test]
fn every_flipped_byte_is_found_without_keys_and_behind_right_checksums_by_the_tag() {
    let stored = encrypted(&clear(100));
    let is_intact = |bytes: &[u8]| {
        EncryptedFile::open(file(bytes), Some(NAME)).is_ok_and(|it| it.damage().is_empty())
    };
    assert!(is_intact(&stored));
    for at in 0..stored.len() {
        let mut damaged = stored.clone();
        damaged[at] ^= 1;
        assert!(
            !is_intact(&damaged) && !is_intact(&stored[..at]),
            "byte {at}"
        );
        wal::cipher::fuzz::check(&clear(100), &[(at as u32, 1)], 0);
    }
}

#[test]
fn chunks_that_are_moved_or_left_out_behind_right_checksums_are_refused() {
    let [one, other] = [(); 2].map(|()| encrypted(&clear(2 * CHUNK_BYTES)));
    let (header, chunks) = one.split_at(HEADER_BYTES);
    let own: Vec<&[u8]> = chunks.chunks(STORED_CHUNK_BYTES).collect();
    let foreign = &other[HEADER_BYTES..][..STORED_CHUNK_BYTES];
    let passes = |chunks: &[&[u8]]| {
        let mut forged = [header, &chunks.concat()].concat();
        reseal_file(&mut forged);
        let file = EncryptedFile::open(file(&forged), None);
        assert!(
            !file.is_ok_and(|file| !file.damage().is_empty()),
            "its checksums are right"
        );
        open(&forged)
            .and_then(|file| file.verify(&mut |_| {}))
            .is_ok()
    };
    assert!(passes(&own));
    assert!(!passes(&[own[1], own[0], own[2]]) && !passes(&[foreign, own[1], own[2]]));
    assert!(!passes(&[own[0], own[2]]) && !passes(&own[..2]));
}

/// Returns how many bytes of a range are resident in memory, according to the kernel.
fn resident(bytes: &[u8]) -> usize {
    let table = File::open("/proc/self/pagemap").expect("Linux");
    let size = std::process::Command::new("getconf")
        .arg("PAGESIZE")
        .output()
        .expect("Linux");
    let size: usize = String::from_utf8_lossy(&size.stdout)
        .trim()
        .parse()
        .expect("a number");
    let mut pages = vec![0; bytes.len() / size * 8];
    table
        .read_exact_at(&mut pages, (bytes.as_ptr() as usize / size * 8) as u64)
        .expect("our own");
    pages.chunks(8).filter(|page| page[7] & 0x80 != 0).count() * size
}

#[test]
fn threads_read_a_file_that_is_larger_than_its_memory() {
    const MEMORY: usize = 4 << 20;
    let _turn = crate::chapters::cache_of(MEMORY);
    let clear = clear(6 * MEMORY);
    let map = mapping::map_encrypted(open(&encrypted(&clear)).expect("it is sound"));
    let (map, clear) = (&map.expect("a mapping"), &clear);
    std::thread::scope(|scope| {
        // Two threads have the same stride, so that they fault on the same chunks at the same time.
        for stride in [1_000_003, 1_000_003, 77_777, 9_999_991] {
            scope.spawn(move || {
                for nth in 1..1_500 {
                    let at = nth * stride % (clear.len() - 9_000);
                    assert!(
                        map.as_ref()[at..][..9_000] == clear[at..][..9_000],
                        "at {at}"
                    );
                    if nth % 400 == 0 {
                        map.evict();
                    }
                }
            });
        }
    });
    assert!(map.as_ref() == clear);
    assert!((1..=MEMORY).contains(&resident(map.as_ref())));
    map.evict();
    assert_eq!(resident(map.as_ref()), 0);
}

#[test]
fn a_damaged_chunk_that_is_read_in_place_is_zeros() {
    let mut stored = encrypted(&vec![7; 3 * CHUNK_BYTES]);
    stored[HEADER_BYTES + STORED_CHUNK_BYTES] ^= 1;
    let map = mapping::map_encrypted(open(&stored).expect("a header")).expect("a mapping");
    assert!(map.read_through(&mut |_| {}).is_err());
    let bytes = [0, CHUNK_BYTES + 9, 2 * CHUNK_BYTES].map(|at| map.as_ref()[at]);
    assert_eq!(bytes, [7, 0, 7]);
}

#[test]
fn a_clear_file_is_encrypted_once_even_if_it_looks_encrypted() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (path, mut clear) = (folder.path().join(NAME.to_string()), Vec::new());
    let mut other = Encryptor::new(&DataKeys::new(&[2; _], &[]), NAME).expect("a salt");
    other
        .write(b"chosen by a client", true, &mut clear)
        .expect("memory");
    fs::write(&path, &clear).expect("room");
    for _ in 0..2 {
        encrypting::encrypt(&path, NAME, &keys()).expect("room");
        let file = open(&fs::read(&path).expect("it is there")).expect("it is encrypted");
        assert_eq!(
            file.read(0, file.bytes() as usize).expect("it is sound"),
            clear
        );
    }
}

//! Entry points for fuzz targets and property tests, which run every parser of this crate on
//! arbitrary bytes.
//!
//! No input may make a parser panic, even if its checksums are valid. [`reseal_object`],
//! [`reseal_text`] and [`reseal_page`] correct the checksums, so that the fuzzer reaches the
//! consistency checks that follow them.

use crate::key::{DataKey, FileKeeper, KeyKeeper, WrappedKey, command, derived, text_of};
use crate::limits::{CHUNK_BYTES, WRAPPED_KEY_BYTES_MAX};
use crate::manifest::page::{self, Page};
use crate::manifest::{Edit, Manifest, PageSizes};
use crate::name::ContentHash;
use crate::object::{Decoder, HEAD_BYTES, read_head};
use crate::rewrap;

const CRC_BYTES: usize = 4;

/// Parses the bytes as a manifest edit and as a manifest snapshot, and checks that valid ones
/// survive a round trip.
pub fn manifest(bytes: &[u8], group: u64, number: u64) {
    if let Ok(edit) = Edit::decode(bytes, group, number) {
        assert_eq!(
            Edit::decode(&edit.encode(), group, number).as_ref(),
            Ok(&edit)
        );
        let mut before = Manifest::empty(group);
        before.number = number.saturating_sub(1);
        // The edit may be refused, but must not cause a panic.
        let _ = before.apply(&edit);
    }
    if let Ok(manifest) = Manifest::decode(bytes, group, number) {
        let again = Manifest::decode(&manifest.encode(), group, number);
        assert_eq!(again.as_ref(), Ok(&manifest));
        let segments = manifest.segments().windows(2);
        assert!(
            segments
                .into_iter()
                .all(|pair| pair[0].segment.last < pair[1].segment.first),
            "segments do not overlap"
        );
        for stored in manifest.segments().iter().take(64) {
            assert_eq!(manifest.holding(stored.segment.first), Some(stored));
            let _ = stored.is_over(number);
        }
    }
}

/// Parses the bytes as a page of a manifest. A valid root must survive a round trip, and must keep all of its segments
/// when it is split into pages and read back.
pub fn page(bytes: &[u8], group: u64, number: u64) {
    if let Ok(page) = Page::parse(bytes, group, number) {
        let mut lines = page.lines();
        assert!(lines.all(|line| line.segment.first <= line.segment.last));
        assert!(page.links().all(|link| link.first <= link.last));
    }
    let Ok((_, root)) = Manifest::decode_root(bytes, group, number) else {
        return;
    };
    let again = Manifest::decode(&root.encode(), group, number);
    assert_eq!(again.as_ref(), Ok(&root));
    for line in root.segments().iter().take(64) {
        let first = line.segment.first;
        assert!(root.names_object(&line.segment.object()) && root.link_in(first, first).is_none());
        let _ = (root.unbroken_before(first), root.first_after(first));
    }
    let mut packed = root.clone();
    let objects = packed.pack(PageSizes::new(2, 2)).objects;
    assert_eq!(packed.segment_count(), root.segment_count());
    while let Some(&link) = (packed.links().iter()).find(|link| !root.links().contains(link)) {
        let name = &link.objects(group)[0];
        let object = objects.iter().find(|object| object.0 == *name);
        let page = Page::linked(&object.expect("it was written").1, group, &link);
        let page = page.expect("a new page is valid");
        packed.open(&link, page.lines(), page.links());
    }
    assert_eq!(packed, root);
}

/// Decodes the bytes as an object: once without a key, and once with `key` in pieces of `piece`
/// bytes.
pub fn object(bytes: &[u8], piece: usize, key: Option<&DataKey>) {
    let Ok(headed) = read_head(bytes) else {
        return;
    };
    let mut keyless = Decoder::without_key(headed, bytes);
    let _ = keyless.take(bytes).and_then(|()| keyless.finish());
    let Ok(mut decoder) = Decoder::new(bytes, key, true) else {
        return;
    };
    let whole = bytes
        .chunks(piece.max(1))
        .all(|piece| decoder.take(piece).is_ok());
    if whole && let Ok(Some(file)) = decoder.finish() {
        assert!(file.len() <= bytes.len(), "nothing comes of nothing");
    }
}

/// Parses the bytes as a key file, as a wrapped key and as a key program's output. Also uses the bytes to alter a
/// rewrapped key.
pub fn keys(bytes: &[u8]) {
    let parsed = text_of(bytes.to_vec()).and_then(|text| FileKeeper::parse(&text).ok());
    let usual = || FileKeeper::parse(&format!("k {:064}", 7)).expect("a key");
    let (mut provider, original) = (parsed.unwrap_or_else(usual), WrappedKey(bytes.to_vec()));
    let _ = (
        provider.open(&original),
        rewrap::open(bytes, &original, &mut provider),
    );
    let _ = command::key_of(bytes.to_vec());
    let parent = derived::parent_of(&original);
    assert_eq!(derived::parent_of(&parent), parent);
    if let Some((key, wrapped)) = derived::generate(&DataKey([9; 32]), &parent)
        && derived::parent_of(&wrapped) == parent
    {
        assert_eq!(derived::open(DataKey([9; 32]), &wrapped), key);
    }
    if let Some(line) = command::line_of(bytes.to_vec()) {
        assert_eq!(command::line_of(line.0.clone()), Some(line));
    }
    let (key, under) = (DataKey([9; 32]), provider.generate().expect("random bytes"));
    let stored = rewrap::encode(&key, &original, &under);
    assert_eq!(rewrap::open(&stored, &original, &mut provider), Ok(key));
    let mut changed = stored.clone();
    for [at, bits] in bytes.as_chunks().0 {
        changed[usize::from(*at) % stored.len()] ^= bits;
    }
    assert_eq!(
        rewrap::open(&changed, &original, &mut provider).is_ok(),
        changed == stored
    );
}

/// Parses a text as the address of a store, as the name of an object and as a listing of versions.
pub fn names(text: &str) {
    crate::store::fuzz_versions(text);
    let _ = text
        .parse::<crate::location::Location>()
        .map(|location| location.to_string());
    for row in crate::kinds::TABLE {
        let name = row.kind.prefix(1) + text;
        let is_named = text.is_empty() == row.rest.is_empty();
        assert_eq!(crate::kinds::Kind::of(&name), is_named.then_some(row.kind));
        let _ = crate::kinds::copy_of(&name);
    }
    let _ = crate::kinds::Kind::of(&format!("v1/{text}"));
    let _ = crate::name::last_of(1, &(crate::name::segments_of(1) + text));
    let _ = crate::name::number_of_edit(1, &(crate::name::edits_of(1) + text));
    let _ = crate::name::number_of_root(1, &(crate::name::roots_of(1) + text));
    let _ = crate::name::parts_of_page(1, &(crate::name::pages_of(1) + text));
}

/// Recomputes the hash at the end of an edit or a snapshot, so that the fuzzer reaches the parser.
pub fn reseal_text(bytes: &mut Vec<u8>) {
    let Some(end) = bytes.iter().rposition(|byte| *byte == b'\n') else {
        return;
    };
    let line = bytes[..end].iter().rposition(|byte| *byte == b'\n');
    let body = line.map_or(end + 1, |line| line + 1);
    bytes.truncate(body);
    let hash = ContentHash::of(bytes);
    bytes.extend_from_slice(format!("{{\"blake3\":\"{hash}\"}}\n").as_bytes());
}

/// Restores the magic and the hash at the start of a page, so that the fuzzer reaches the rkyv data
/// after them.
pub fn reseal_page(bytes: &mut [u8]) {
    if let Some((head, archive)) = bytes.split_at_mut_checked(page::HEAD_BYTES) {
        head.copy_from_slice(&[&page::MAGIC[..], &ContentHash::of(archive).0].concat());
    }
}

/// Recomputes the checksums of an object, as far as its parts can be located.
pub fn reseal_object(bytes: &mut [u8]) {
    let Some(key_bytes) = bytes.get(12..16).and_then(|field| field.first_chunk()) else {
        return;
    };
    let key_bytes = u32::from_le_bytes(*key_bytes) as usize;
    let body = HEAD_BYTES + key_bytes.min(WRAPPED_KEY_BYTES_MAX);
    if bytes.len() < body {
        return;
    }
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&bytes[..HEAD_BYTES - CRC_BYTES]);
    hasher.update(&bytes[HEAD_BYTES..body]);
    let crc = hasher.finalize().to_le_bytes();
    bytes[HEAD_BYTES - CRC_BYTES..HEAD_BYTES].copy_from_slice(&crc);
    let tag = if key_bytes > 0 { 16 } else { 0 };
    for chunk in bytes[body..].chunks_mut(CRC_BYTES + CHUNK_BYTES + tag) {
        if let Some((crc, rest)) = chunk.split_at_mut_checked(CRC_BYTES) {
            crc.copy_from_slice(&crc32fast::hash(rest).to_le_bytes());
        }
    }
}

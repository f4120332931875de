//! Entry points for fuzz targets and property tests, which run this crate's parsers on arbitrary
//! input. No input may make a parser panic.

use rkyv::rancor::Failure;

use crate::catalog::old_history;
use crate::identity::Identity;
use crate::moment::{self, Moment};
use crate::name::{self, StateName};
use crate::state::{self, State};

/// Parses the bytes as a serialized restore point and as a serialized stored snapshot, and checks that
/// valid ones survive a round trip. Returns the number of parsers that accepted them.
///
/// # Panics
/// Panics if a check fails.
pub fn archives(archive: &[u8]) -> usize {
    let mut accepted = 0;
    for magic in [moment::MAGIC, moment::MAGIC_WITH_LABEL] {
        let content = [&magic[..], archive].concat();
        let Some(read) = Moment::access(&content) else {
            continue;
        };
        let restore_point = rkyv::deserialize::<Moment, Failure>(read).expect("it was validated");
        let content = restore_point.encode();
        let again = Moment::access(&content).map(rkyv::deserialize::<Moment, Failure>);
        assert_eq!(again, Some(Ok(restore_point)));
        accepted += 1;
    }
    if let Some(read) = State::access(&[&state::MAGIC[..], archive].concat()) {
        let state = rkyv::deserialize::<State, Failure>(read).expect("it was validated");
        for (owner, block) in read.blocks() {
            assert!(block.bytes as usize <= state::BLOCK_BYTES);
            names(&block.object(state.group, owner));
        }
        let content = state.encode();
        let again = State::access(&content).map(rkyv::deserialize::<State, Failure>);
        assert_eq!(again, Some(Ok(state)));
        accepted += 1;
    }
    accepted
}

/// Parses a text as an object's name, as the part of a name after each known prefix, and as a store's
/// identity. Checks that whatever is accepted encodes to the same text again.
///
/// # Panics
/// Panics if a check fails.
pub fn names(text: &str) {
    if let Some(identity) = Identity::parse(text.as_bytes()) {
        assert_eq!(identity.encode(), text);
    }
    let chapters = name::chapters_of(1) + "000000000000/";
    let prefixes = cold::kinds::TABLE.iter().map(|row| row.kind.prefix(1));
    for prefix in prefixes.chain([String::new(), chapters]) {
        let text = prefix + text;
        if let Some(span) = name::span_of_leap(&text) {
            assert_eq!(name::leap(&span), text);
        }
        if let Some(time) = name::time_of_moment(&text) {
            assert_eq!(name::moment(time), text);
        }
        if let Some(state) = StateName::parse(1, &text) {
            assert_eq!(state.object(), text);
        }
        if let Some((file, part, copy)) = old_history::parse(1, &text) {
            assert_eq!(name::history_block(1, file, part, copy), text);
        }
        if let Some(index) = name::index_of_block(1, &text) {
            assert!(text.starts_with(&format!("{}{index:020}-", name::blocks_of(1))));
        }
    }
}

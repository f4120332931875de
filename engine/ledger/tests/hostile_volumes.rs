//! Checks that corrupt files of old history cause no panic. A property test and a fuzz target share this check.
//!
//! The index volumes' head files get valid checksums, so that the damage reaches the code behind the checksum tests.

use ledger::account::Account;
use ledger::change::ChangesFilter;
use ledger::filter::AccountFilter;
use ledger::instruction::operation;
use ledger::limits::Limits;
use ledger::transfer::Transfer;
use machine::old_history::INDEX_FILES;
use xxhash_rust::xxh3::xxh3_64_with_seed;
use zerocopy::{FromZeros, IntoBytes};

use crate::aged::Aged;

/// Returns transfers whose ids do not rise.
fn transfers(batch: u128) -> Vec<Transfer> {
    let id = |nth: u128| (batch * 40 + nth).wrapping_mul(0x9E37_79B9_7F4A_7C15_F39C_C060_5CED_C835);
    Vec::from_iter((1..=40).map(|nth| Transfer::new(id(nth), 1, 1).between(1, 2).with_amount(nth)))
}

/// The first byte of the input selects a file. Each further group of three bytes overwrites one byte of
/// that file.
pub(crate) fn check_volume(input: &[u8]) {
    let Some((selector, edits)) = input.split_first() else {
        return;
    };
    let limits = Limits {
        chapter_rows: 16,
        accounts_max: 10,
        pendings_max: 10,
        ..Limits::default()
    };
    let mut aged = Aged::new(limits, 1, 1 << 20, None);
    aged.conditions.has_store = false;
    let accounts = [1, 2].map(|id| Account::new(id, 1, 1));
    _ = aged.propose(1, operation::CREATE_ACCOUNTS, accounts.as_bytes());
    for batch in 0..36 {
        _ = aged.propose(2, operation::CREATE_TRANSFERS, transfers(batch).as_bytes());
    }
    aged.settle();
    let is_head = |file: u64| file >> 57 & 3 == 2;
    let files = aged.disk.range_mut(INDEX_FILES..);
    let mut files =
        Vec::from_iter(files.filter(|(file, _)| is_head(**file) || **file == INDEX_FILES));
    let (file, bytes) = files.swap_remove(usize::from(*selector) % files.len());
    let (content, checksum) = bytes.split_last_chunk_mut().expect("it has a checksum");
    for [low, high, byte] in edits.as_chunks().0 {
        content[usize::from(u16::from_le_bytes([*low, *high])) % content.len()] = *byte;
    }
    let seed = if is_head(*file) { *file } else { 0 };
    *checksum = xxh3_64_with_seed(content, seed).to_le_bytes();
    aged.restart();
    let (mut changes, mut account) = (ChangesFilter::new_zeroed(), AccountFilter::new_zeroed());
    (changes.limit, changes.timestamp_min) = (2_000.into(), 5.into());
    (account.account_id, account.limit, account.flags) = (1.into(), 2_000.into(), 1.into());
    let ids = Vec::from_iter((0..36).map(|batch| transfers(batch)[0].id));
    _ = aged.read(operation::GET_CHANGES, changes.as_bytes());
    _ = aged.read(operation::GET_ACCOUNT_TRANSFERS, account.as_bytes());
    _ = aged.read(operation::LOOKUP_TRANSFERS, ids.as_bytes());
}

//! Checks that arbitrary bytes in a request, a snapshot or a chapter cause a reply or an error, and
//! never a panic.
//!
//! Each `check_` function takes input from a random generator or a fuzzer. It corrupts a valid
//! snapshot or chapter and then recomputes all checksums, so that the validation behind the
//! checksums is exercised too.

use ledger::instruction::operation;
use ledger::ledger::Ledger;
use ledger::limits::Limits;
use ledger::lost_rows::LostRows;
use ledger::snapshot::frame_checksum;
use machine::caller;
use machine::state_machine::StateMachine;
use xxhash_rust::xxh3::xxh3_128;

use crate::commands::{apply, attach_due, restore_pieces, take_snapshot};

const LIMITS: Limits = Limits {
    accounts_max: 50,
    transfers_max: 2_000,
    pendings_max: 40,
    chapter_rows: 16,
    unshelved_max: 2_000,
};

/// The size of a chapter's footer, and the offset of the content checksum within it.
const FOOTER: usize = 256;
const CONTENT: usize = 160;

fn new() -> Ledger {
    Ledger::new(LIMITS).expect("the limits are sound")
}

fn put<const N: usize>(event: &mut [u8], offset: usize, bytes: [u8; N]) {
    event[offset..offset + N].copy_from_slice(&bytes);
}

/// Returns a small ledger with pending transfers, an expiry and a spent id, together with its two
/// chapters and its snapshot.
pub(crate) fn sample() -> (Ledger, Vec<Vec<u8>>, Vec<u8>) {
    let mut ledger = new();
    let mut accounts = vec![0; 4 * 128];
    for (id, account) in (1_u8..).zip(accounts.chunks_mut(128)) {
        put(account, 0, [id]);
        put(account, 112, [1]);
        put(account, 116, [1]);
        put(account, 118, [[0, 0, 8, 0, 2][usize::from(id)]]);
    }
    apply(&mut ledger, 1_000, operation::CREATE_ACCOUNTS, &accounts);
    let mut transfers = vec![0; 40 * 128];
    for (id, transfer) in (1_u8..).zip(transfers.chunks_mut(128)) {
        put(transfer, 0, [id]);
        put(transfer, 16, [1 + id % 3]);
        put(transfer, 32, [if id == 5 { 9 } else { 1 + (id + 1) % 3 }]);
        put(transfer, 48, [id]);
        put(transfer, 96, [id % 4]);
        put(transfer, 108, [u8::from(id % 8 == 0)]);
        put(transfer, 112, [1]);
        put(transfer, 116, [1]);
        put(transfer, 118, [if id % 4 == 0 { 2 } else { 0 }]);
    }
    apply(&mut ledger, 2_000, operation::CREATE_TRANSFERS, &transfers);
    let mut limit = [0; 64];
    (limit[0], limit[16], limit[32], limit[56]) = (200, 4, 9, 1);
    apply(&mut ledger, 3_000, operation::SET_CREDIT_LIMITS, &limit);
    apply(&mut ledger, 9_000_000_000, operation::PULSE, &[]);
    let chapters = attach_due(&mut ledger, 4_096);
    let snapshot = take_snapshot(&mut ledger, 4_096);
    (ledger, chapters, snapshot)
}

/// Runs the input as a request whose first byte is the operation.
pub(crate) fn check_instruction(input: &[u8]) {
    let (mut ledger, _, _) = sample();
    ledger.raise(u8::MAX);
    let Some((operation, body)) = input.split_first() else {
        return;
    };
    let (before, totals) = (ledger.digest(), ledger.totals());
    let admitted = ledger.admit(*operation, body);
    let mut reply = Vec::new();
    ledger.query(*operation, body, &mut reply);
    assert_eq!(ledger.digest(), before, "a query changes nothing");
    let applied = apply(&mut ledger, 10_000_000_000, *operation, body);
    if admitted.is_err() {
        // Only the leader knows which rows it has searched for. So a replica applies every request to accept a loss
        // that it can parse. The digest counts that entry like any other.
        let (_, operation, records) = caller::split(*operation, body);
        let is_loss = operation == operation::ACCEPT_LOSS
            && records.len().is_multiple_of(size_of::<LostRows>());
        assert!(applied.is_empty() && (is_loss || ledger.digest() == before));
        assert_eq!(ledger.totals(), totals);
    }
    assert!(ledger.totals().conservation_holds());
}

/// Corrupts `bytes`. Every four bytes of `edits` describe one edit: a two-byte offset, an operation
/// and a value.
fn edit(bytes: &mut [u8], edits: &[u8]) {
    for edit in edits.as_chunks::<4>().0.iter().take(16) {
        let at = usize::from(u16::from_le_bytes([edit[0], edit[1]])) % bytes.len();
        bytes[at] = match edit[2] % 3 {
            0 => edit[3],
            1 => bytes[at].wrapping_add(edit[3]),
            _ => bytes[at] ^ edit[3],
        };
    }
}

/// Recomputes the checksums of a snapshot's frames, up to the first frame that is truncated.
fn seal_snapshot(snapshot: &mut [u8]) {
    let (mut rest, mut frame) = (snapshot, 0);
    while rest.len() > 16 {
        let bytes = u32::from_le_bytes([rest[0], rest[1], rest[2], rest[3]]) as usize;
        let section = u32::from_le_bytes([rest[4], rest[5], rest[6], rest[7]]);
        if rest.len() < 16 + bytes {
            return;
        }
        let sum = frame_checksum(frame, section, &rest[16..16 + bytes]);
        rest[8..16].copy_from_slice(&sum.to_le_bytes());
        rest = &mut rest[16 + bytes..];
        frame += 1;
    }
}

/// Runs the history queries and the audit against the ledger.
fn query_everything(ledger: &Ledger) {
    let mut reply = Vec::new();
    let mut account = [0; 128];
    account[120..128].copy_from_slice(&[100, 0, 0, 0, 3, 0, 0, 0]);
    let mut query = [0; 64];
    query[56] = 100;
    let mut events = [0; 64];
    events[16] = 100;
    let mut sums = [0; 64];
    sums[40] = 100;
    for id in 0..10_u8 {
        account[0] = id;
        query[16] = id % 4;
        sums[0] = id;
        for operation in [
            operation::GET_ACCOUNT_TRANSFERS,
            operation::GET_ACCOUNT_BALANCES,
        ] {
            ledger.query(operation, &account, &mut reply);
        }
        ledger.query(operation::QUERY_TRANSFERS, &query, &mut reply);
        let mut common = [0; 96];
        (common[28], common[32], common[56], common[64]) = (id % 3, id % 2, 100, id % 5);
        ledger.query(operation::FIND_TRANSFERS, &common, &mut reply);
        ledger.query(operation::GET_ACCOUNT_SUMS, &sums, &mut reply);
        let mut instant = [0; 32];
        instant[0] = id;
        ledger.query(operation::GET_BALANCES_AT, &instant, &mut reply);
        let ids: Vec<u8> = (0..50_u128).flat_map(u128::to_le_bytes).collect();
        ledger.query(operation::LOOKUP_TRANSFERS, &ids, &mut reply);
    }
    let mut limits = [0; 32];
    (limits[0], limits[24]) = (4, 9);
    ledger.query(operation::GET_CREDIT_LIMITS, &limits, &mut reply);
    for operation in [operation::GET_CHANGE_EVENTS, operation::GET_CHANGES] {
        ledger.query(operation, &events, &mut reply);
    }
    ledger.query(operation::AUDIT, &[], &mut reply);
}

/// Tries to restore a snapshot with its chapters. If that succeeds, the ledger must answer queries.
/// In either case, a valid snapshot must still restore afterwards.
fn check_restore(chapters: &[Vec<u8>], snapshot: &[u8], cut: usize) {
    let mut ledger = new();
    if restore_pieces(&mut ledger, chapters, snapshot.chunks(1 + cut)).is_ok() {
        query_everything(&ledger);
        take_snapshot(&mut ledger, 1_000);
    }
    let (whole, chapters, snapshot) = sample();
    restore_pieces(&mut ledger, &chapters, [&snapshot[..]]).expect("everything is there");
    assert_eq!(ledger.digest(), whole.digest());
}

/// Restores a corrupted snapshot. The input's first byte chooses the format version and the piece
/// size, and the other bytes are edits.
pub(crate) fn check_snapshot(input: &[u8]) {
    let Some((cut, edits)) = input.split_first() else {
        return;
    };
    let (mut ledger, chapters, mut snapshot) = sample();
    if cut % 2 == 1 {
        ledger.raise(u8::MAX);
        snapshot = take_snapshot(&mut ledger, 4_096);
    }
    edit(&mut snapshot, edits);
    seal_snapshot(&mut snapshot);
    check_restore(&chapters, &snapshot, usize::from(*cut));
}

/// Restores a snapshot with one corrupted chapter. The input's first byte chooses the chapter, and
/// the other bytes are edits.
pub(crate) fn check_chapter(input: &[u8]) {
    let Some((which, edits)) = input.split_first() else {
        return;
    };
    let (_, mut chapters, mut snapshot) = sample();
    let which = usize::from(*which) % chapters.len();
    edit(&mut chapters[which], edits);
    // Recompute the checksums of the chapters and of the snapshot, which form one hash chain.
    let mut previous = [0; 16];
    for bytes in &mut chapters {
        let start = bytes.len() - FOOTER;
        let content = xxh3_128(&bytes[..start]);
        let footer = &mut bytes[start..];
        footer[CONTENT..CONTENT + 16].copy_from_slice(&content.to_le_bytes());
        footer[CONTENT + 16..CONTENT + 32].copy_from_slice(&previous);
        let sum = xxh3_128(&footer[..FOOTER - 16]).to_le_bytes();
        footer[FOOTER - 16..].copy_from_slice(&sum);
        previous = sum;
    }
    let chain = snapshot.len() - 48 + 16;
    snapshot[chain..chain + 16].copy_from_slice(&previous);
    seal_snapshot(&mut snapshot);
    check_restore(&chapters, &snapshot, 255);
}

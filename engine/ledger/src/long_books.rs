//! Tests that a ledger that grows past 2^32 rows, or nears 2^48 rows, gives the same replies as a ledger that starts
//! empty.
//!
//! The large ledger is restored from a synthetic snapshot whose chapters contain only footers.

use std::sync::Arc;

use journal::chapter::chapter_order::Shape;
use journal::chapter::{CHAPTER_VERSION, Footer, MAGIC, Section};
use machine::state_machine::StateMachine;
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use crate::chapter::Chapter;
use crate::chapter::packed_rows::PackedRows;
use crate::commands::{attach_due, command, execute, query, take_snapshot};
use crate::instruction::operation as op;
use crate::ledger::Ledger;
use crate::operations::records::*;
use crate::persist::snapshot::{self, End, FrameHead, Head, HorizonFrame, frame_checksum};
use crate::records::account::AccountFlags;
use crate::records::limits::{
    HORIZON_LEVEL, LONG_BOOKS_LEVEL, Limits, TRANSFERS_MAX_UNSAID, TRANSFERS_MAX_WITH_HORIZON,
};
use crate::records::transfer::TransferFlags;
use crate::tables::digest::Digest;

const ROW_BITS: u32 = 16;
const BATCH: u64 = 4_000;
const SECOND: u64 = 1_000_000_000;

fn new() -> Ledger {
    let limits = Limits {
        transfers_max: TRANSFERS_MAX_UNSAID,
        ..Limits::default()
    };
    Ledger::new(limits).expect("valid limits")
}

fn raised() -> Ledger {
    let mut ledger = new();
    ledger.raise(LONG_BOOKS_LEVEL);
    ledger
}

/// Restores a ledger from a snapshot and its chapters, starting with chapter number `first`.
fn restored(snapshot: &[u8], first: u64, chapters: &[Arc<Vec<u8>>]) -> Ledger {
    let mut ledger = new();
    ledger.begin_restore();
    ledger.restore_piece(snapshot).expect("a whole snapshot");
    for (number, bytes) in (first..).zip(chapters) {
        // The stubs have no content that could be verified.
        let stub = Chapter::open(Arc::clone(bytes) as _).expect("a sound footer");
        let restore = ledger.restore.as_mut().expect("it has begun");
        restore.attach_chapter(number, stub).expect("its number");
    }
    ledger.end_restore().expect("everything is there");
    ledger
}

/// Returns the stub chapters that follow `shape` up to `rows`, and the checksum of the last one.
fn old_chapters(mut shape: Shape, rows: u64) -> (Vec<Arc<Vec<u8>>>, U128) {
    let mut previous = U128::ZERO;
    let count = shape.count()..shape.finished(rows as usize, Some(ROW_BITS)).count();
    let chapters = count.map(|_| {
        let name = shape.next();
        shape.add(name);
        let end = if name.tier == 0 {
            PackedRows::starts_bytes(ROW_BITS)
        } else {
            0
        };
        let mut footer = Footer {
            magic: MAGIC,
            version: CHAPTER_VERSION.into(),
            tier: (name.tier as u32).into(),
            ordinal: name.ordinal.into(),
            row_bits: ROW_BITS.into(),
            id_min: U128::MAX_VALUE,
            sections: [Section::between(end as u64, end as u64); 5],
            previous,
            ..Footer::new_zeroed()
        };
        footer.sections[0] = Section::between(0, end as u64);
        previous = footer.sum().into();
        footer.checksum = previous;
        Arc::new([&vec![0xFF; end], footer.as_bytes()].concat())
    });
    (chapters.collect(), previous)
}

/// Returns the snapshot of an empty ledger, patched so that it refers to the stub chapters.
fn old_snapshot(rows: u64, chapters: u64, chain: U128, horizon: Option<HorizonFrame>) -> Vec<u8> {
    let mut empty = raised();
    empty.raise(horizon.map_or(0, |_| HORIZON_LEVEL));
    let (bytes, mut frames) = (take_snapshot(&mut empty, 1 << 20), Vec::new());
    let mut rest = &bytes[..];
    while let Ok((frame, after)) = FrameHead::read_from_prefix(rest) {
        let (elements, after) = after.split_at(frame.bytes.get() as usize);
        frames.push((frame.section.get(), elements.to_vec()));
        rest = after;
    }
    let horizon = horizon.map(|it| (snapshot::Section::Horizon as u32, it.as_bytes().to_vec()));
    frames.splice(2..2, horizon);
    let head = Head::mut_from_bytes(&mut frames[0].1).expect("the head");
    (head.rows, head.transfers, head.chapters) = (rows.into(), rows.into(), chapters.into());
    let last = frames.len() - 1;
    let end = End::mut_from_bytes(&mut frames[last].1).expect("the end");
    (end.chain, end.frames) = (chain, (last as u64).into());
    end.digest = Digest::default().value(&[0, 0, rows, 0, 0]).into();
    let sealed = (0..).zip(frames).flat_map(|(number, (section, elements))| {
        let frame = FrameHead {
            bytes: (elements.len() as u32).into(),
            section: section.into(),
            checksum: frame_checksum(number, section, &elements).into(),
        };
        [frame.as_bytes(), &elements].concat()
    });
    sealed.collect()
}

/// Returns the id of the nth transfer. Two out of three ids increase, and the third is
/// pseudo-random.
fn id(nth: u64) -> U128 {
    let scattered = nth.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    u128::from(if nth.is_multiple_of(3) {
        scattered
    } else {
        nth
    })
    .into()
}

/// Returns the nth transfer of a mixed workload. It has pending transfers that stay open or expire,
/// posts of the previous batch, voids of the batch before that, failing chains and repeated ids.
fn transfer(nth: u64) -> Transfer {
    let (flags, timeout, pending_id) = match nth % 10 {
        0 => (TransferFlags::PENDING, nth as u32 % 3, U128::ZERO),
        1 => (
            TransferFlags::POST_PENDING_TRANSFER,
            0,
            id(nth.saturating_sub(BATCH + 1)),
        ),
        2 => (TransferFlags::LINKED, 0, U128::ZERO),
        3 => (
            TransferFlags::VOID_PENDING_TRANSFER,
            0,
            id(nth.saturating_sub(2 * BATCH + 3)),
        ),
        _ => (TransferFlags::NONE, 0, U128::ZERO),
    };
    Transfer {
        id: id(if nth % 10 == 4 { nth / 2 } else { nth }),
        debit_account_id: 1.into(),
        credit_account_id: 2.into(),
        amount: 1.into(),
        pending_id,
        timeout: timeout.into(),
        ledger: 1.into(),
        code: 1.into(),
        flags: flags.0.into(),
        ..Transfer::default()
    }
}

/// Applies a command to both ledgers, checks that their replies are equal, and returns the reply.
fn apply(both: &mut [Ledger; 2], time: u64, operation: u8, payload: &[u8]) -> Vec<u8> {
    let command = command(1, time, operation, payload);
    let [old, young] = both.each_mut().map(|ledger| execute(ledger, command));
    assert!(
        old == young && !old.is_empty(),
        "operation {operation} at {time}"
    );
    old
}

fn read(both: &mut [Ledger; 2], since: u64) {
    let (account_id, timestamp_min, limit) = (1.into(), since.into(), 2_000.into());
    let changes = ChangeEventsFilter {
        timestamp_min,
        limit,
        ..FromZeros::new_zeroed()
    };
    apply(both, since, op::GET_CHANGE_EVENTS, changes.as_bytes());
    let debits = AccountFilter {
        account_id,
        timestamp_min,
        limit,
        flags: 1.into(),
        ..FromZeros::new_zeroed()
    };
    apply(both, since, op::GET_ACCOUNT_TRANSFERS, debits.as_bytes());
    let limits = CreditLimitFilter {
        account_id,
        limit,
        ..FromZeros::new_zeroed()
    };
    apply(both, since, op::GET_CREDIT_LIMITS, limits.as_bytes());
}

#[test]
fn a_group_goes_on_beyond_four_billion_rows() {
    go_on(Shape::empty(Some(0)), (1 << 32) - (1 << ROW_BITS), None);
}

#[test]
fn a_group_with_a_horizon_holds_2_to_the_48_rows() {
    let first_row = TRANSFERS_MAX_WITH_HORIZON as u64 - (8 << ROW_BITS);
    let (mut horizon, mut shape) = (HorizonFrame::new_zeroed(), Shape::empty(Some(0)));
    (horizon.horizon.rows, horizon.first_row) = (first_row.into(), first_row.into());
    shape.indexed = 0;
    let rows = first_row + (1 << ROW_BITS);
    go_on(shape.after(first_row >> ROW_BITS), rows, Some(horizon));
}

/// Compares an empty ledger with a ledger that has `rows` rows and the chapters that follow `shape`.
fn go_on(shape: Shape, rows: u64, horizon: Option<HorizonFrame>) {
    let ((mut chapters, chain), first) = (old_chapters(shape, rows), shape.count());
    let old = old_snapshot(rows, first + chapters.len() as u64, chain, horizon);
    let mut both = [restored(&old, first, &chapters), raised()];
    for ledger in both.iter_mut().filter(|_| horizon.is_some()) {
        ledger.raise(HORIZON_LEVEL);
    }
    let flags = AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS;
    let accounts = [1, 2].map(|id| Account::new(id, 1, 1).with_flags(flags));
    apply(&mut both, 1, op::CREATE_ACCOUNTS, accounts.as_bytes());
    for batch in 1..=56 {
        let time = batch * 3 * SECOND / 2;
        let limit = CreditLimit {
            id: (u128::from(batch) << 64).into(),
            account_id: 1.into(),
            amount: u128::from(batch * BATCH).into(),
            ledger: 1.into(),
            ..CreditLimit::default()
        };
        apply(&mut both, time, op::SET_CREDIT_LIMITS, limit.as_bytes());
        let transfers: Vec<Transfer> = (batch * BATCH..(batch + 1) * BATCH).map(transfer).collect();
        apply(&mut both, time, op::CREATE_TRANSFERS, transfers.as_bytes());
        read(&mut both, time);
        read(&mut both, time / 2);
        chapters.extend(attach_due(&mut both[0], 1 << 20).into_iter().map(Arc::new));
        if batch % 17 == 0 {
            both[0] = restored(&take_snapshot(&mut both[0], 1 << 20), first, &chapters);
        }
    }
    let mut filter = ChangesFilter::new_zeroed();
    (filter.number_min, filter.limit) = ((rows + 140_000).into(), 1.into());
    let changes: Vec<Change> = query(&both[0], op::GET_CHANGES, filter.as_bytes());
    let change = changes.first().expect("a change beyond the next chapter");
    assert_eq!(change.number, filter.number_min);
    assert!(both[0].bytes() < 200 << 20, "{}", both[0].bytes());
}

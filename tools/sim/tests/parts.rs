//! Tests the simulator's random numbers, its clocks and two of its checkers by themselves.

use std::collections::BTreeMap;

use ledger::instruction::operation;
use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transfer::Transfer;
use machine::ids::Index;
use shard::group::entry::{EntryHead, EntryKind};
use shard::log_archive::{AnswerHead, Cursor, PieceHead};
use sim::archived_log_judge::wrong;
use sim::chance::Chance;
use sim::chronicle::Applied;
use sim::clock::NodeClock;
use sim::clocks::Clocks;
use sim::verdict::{Broken, Scope};
use zerocopy::{FromZeros, IntoBytes};

#[test]
fn streams_of_one_seed_differ_and_repeat() {
    let draws = |name| {
        let mut chance = Chance::named(42, name);
        [
            chance.roll(),
            chance.between(3, 5),
            chance.magnitude(1, 1 << 20),
        ]
    };
    assert_eq!(draws("network"), draws("network"));
    assert_ne!(draws("network")[0], draws("clients")[0]);
    assert!((3..=5).contains(&draws("network")[1]));
}

#[test]
fn an_alarm_rings_at_the_first_instant_that_shows_it() {
    for fast_ppm in [0, 1, 77, 2500, 5000] {
        let clock = NodeClock {
            start_ns: 12_345,
            fast_ppm,
            wall_ahead_ns: 0,
        };
        for at in (0..100_u64).map(|step| step * step * 7_777_777_771 / 13) {
            let shown = clock.local(at);
            let rings = clock.world(shown);
            assert!(rings <= at && clock.local(rings) >= shown);
            assert!(rings == 0 || clock.local(rings - 1) < shown);
        }
    }
}

#[test]
fn a_timestamp_that_does_not_rise_is_seen_in_its_ledger() {
    let scope = Scope {
        cluster: 0,
        group: 0,
    };
    let mut clocks = Clocks::default();
    let mut create = |index: u64, ledger: u32, timestamp: u64, status: CreateTransferStatus| {
        let mut transfer = Transfer::new_zeroed();
        transfer.ledger.set(ledger);
        let result = CreateResult {
            timestamp: timestamp.into(),
            status: status.number().into(),
            reserved: 0.into(),
        };
        let applied = Applied {
            level: 0,
            client: 1,
            time: 0,
            seen_at: 0,
            operation: operation::CREATE_TRANSFERS,
            payload: transfer.as_bytes().to_vec(),
            reply: 0,
            digest: 0,
        };
        clocks.rise(scope, index, &applied, result.as_bytes())
    };
    let created = CreateTransferStatus::Created;
    assert_eq!(create(1, 7, 10, created), Ok(()));
    assert_eq!(create(2, 8, 11, created), Ok(()));
    assert_eq!(create(3, 7, 5, CreateTransferStatus::Exists), Ok(()));
    let stood = |index, ledger, before, after| {
        Err(Broken::TimeStoodStill {
            scope,
            index,
            ledger,
            before,
            after,
        })
    };
    assert_eq!(create(4, 8, 11, created), stood(4, 8, 11, 11));
    assert_eq!(create(5, 9, 11, created), stood(5, 0, 11, 11));
}

fn at(index: u64, offset: u64) -> Cursor {
    Cursor {
        index: index.into(),
        offset: offset.into(),
    }
}

/// Checks an answer made of these pieces, each given as index, offset and length within an
/// entry of ten bytes.
fn judged(requested: Cursor, pieces: &[(u64, u32, u32)], next: Cursor) -> Option<&'static str> {
    let head = AnswerHead {
        next,
        applied: 9.into(),
    };
    let mut reply = head.as_bytes().to_vec();
    for &(index, from, here) in pieces {
        let mut head = PieceHead::new_zeroed();
        head.index = index.into();
        (head.bytes, head.from, head.here) = (10.into(), from.into(), here.into());
        // The entry is not a command, so its bytes are not compared with the applied log.
        let entry = EntryHead::made(Index(0), 0, EntryKind::Empty);
        head.head.copy_from_slice(entry.as_bytes());
        reply.extend_from_slice(head.as_bytes());
        reply.resize(reply.len() + here as usize, 0);
    }
    wrong(&BTreeMap::new(), requested.as_bytes(), &reply)
}

#[test]
fn nothing_may_be_left_out_within_an_answer() {
    let whole = |index| (index, 0, 10);
    assert_eq!(judged(at(3, 0), &[whole(3), whole(4)], at(5, 0)), None);
    assert_eq!(judged(at(3, 4), &[(3, 4, 6), (4, 0, 7)], at(4, 7)), None);
    let left_out = Some("something is left out between two entries");
    assert_eq!(judged(at(3, 0), &[whole(3), whole(5)], at(6, 0)), left_out);
    assert_eq!(judged(at(3, 0), &[whole(4)], at(5, 0)), left_out);
    assert_eq!(judged(at(3, 0), &[(3, 2, 8)], at(4, 0)), left_out);
    let behind = Some("it goes on behind what it left out");
    assert_eq!(judged(at(3, 0), &[whole(3)], at(5, 0)), behind);
    assert_eq!(judged(at(3, 0), &[(3, 0, 6)], at(4, 0)), behind);
    let twice = Some("an entry is out of its order");
    assert_eq!(judged(at(3, 0), &[whole(3), whole(3)], at(4, 0)), twice);
    assert_eq!(
        judged(at(3, 0), &[whole(3)], at(3, 0)),
        Some("it would go back")
    );
    // An answer that reports a gap has no entries.
    assert_eq!(judged(at(3, 0), &[], at(7, 0)), None);
    assert_eq!(judged(at(3, 0), &[], at(2, 0)), Some("it would go back"));
}

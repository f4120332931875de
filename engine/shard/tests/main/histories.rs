//! Tests that a group's archived log can be read from any index, wherever its entries are stored, and that gaps and
//! unavailable entries are reported.

use machine::ids::GroupId;
use net::request::Status;
use shard::group::sealed_segments::History;
use shard::limits;
use shard::log_archive::{ENTRIES, PieceHead, parse};
use wal::archive::FileKind;
use wal::device::memory::Crash;

use crate::sealed_segments::TINY;
use crate::snapshots::{SMALL, add_many, noise, numbers, payload};
use crate::vault::Vault;
use crate::world::{SECOND, World};

/// Sends one read of the archived log to a node, and returns the status and the body of the reply.
fn read_once(
    world: &mut World,
    node: u32,
    group: u64,
    index: u64,
    offset: u64,
) -> (Status, Vec<u8>) {
    let body = [index, offset].map(u64::to_le_bytes).concat();
    let id = world.request(node, group, ENTRIES, &body, true);
    let (head, body) = world.await_reply(20 * SECOND, id);
    (head.status, body)
}

/// The index and the payload of each entry that was read.
type Read = Vec<(u64, Vec<u8>)>;
/// The first and the last index of each gap in the archived log.
type Gaps = Vec<(u64, u64)>;

/// Reads a node's entire archived log from the index `from` on, and returns its entries and its
/// gaps.
fn read_all(world: &mut World, node: u32, from: u64) -> (Read, Gaps) {
    let (mut found, mut gaps) = (Read::new(), Gaps::new());
    let (mut index, mut offset) = (from, 0);
    loop {
        let (status, body) = read_once(world, node, 0, index, offset);
        assert_eq!(status, Status::Ok, "node {node}, entry {index}");
        let (head, pieces) = parse(&body).expect("an answer");
        let is_of_old = |piece: &PieceHead| piece.head[42..] == [0; 6];
        assert!(
            pieces.iter().all(|(piece, _)| is_of_old(piece)),
            "levels are not told"
        );
        let next = (head.next.index.get(), head.next.offset.get());
        for (piece, bytes) in &pieces {
            let of = piece.index.get();
            if piece.from.get() == 0 {
                found.push((of, Vec::new()));
            }
            let (last, payload) = found.last_mut().expect("a beginning");
            assert_eq!((*last, payload.len()), (of, piece.from.get() as usize));
            payload.extend_from_slice(bytes);
            if payload.len() == piece.bytes.get() as usize {
                assert_eq!(crc32fast::hash(payload), piece.crc.get(), "entry {of}");
            }
        }
        if pieces.is_empty() {
            if next.0 > head.applied.get() && index > head.applied.get() {
                return (found, gaps);
            }
            if next.0 > index {
                gaps.push((index, next.0 - 1));
            }
        }
        assert!(next > (index, offset), "it goes on from {index}");
        (index, offset) = next;
    }
}

/// Returns the numbers of the clients' payloads among the entries that were read.
fn payload_numbers(found: &[(u64, Vec<u8>)]) -> Vec<u32> {
    let payloads = found.iter().map(|(_, payload)| payload.clone());
    let large: Vec<_> = payloads.filter(|payload| payload.len() > 80).collect();
    numbers(&large)
}

fn is_in_order(found: &[(u64, Vec<u8>)]) -> bool {
    found.windows(2).all(|pair| pair[1].0 == pair[0].0 + 1)
}

#[test]
fn entries_are_read_from_any_index_from_log_files_and_store_on_every_node() {
    for vault in [None, Some(Vault::default())] {
        let mut world = World::retention(3, 2, SMALL, Some(TINY), vault.clone());
        world.elect();
        add_many(&mut world, 0..160, 50_000);
        world.settle(0);
        world.run_for(2 * SECOND);
        for node in 1..=3 {
            let (found, gaps) = read_all(&mut world, node, 1);
            assert_eq!(gaps, [], "node {node}");
            assert!(is_in_order(&found) && found[0].0 == 1, "node {node}");
            assert_eq!(
                payload_numbers(&found),
                (0..160).collect::<Vec<u32>>(),
                "node {node}"
            );
            let counts = world.shard(node).history_counts();
            assert!(counts.history_from_log > 0, "{counts:?}");
            let from_files = counts.history_from_files > 20;
            let from_store = counts.history_from_store > 20;
            assert_eq!(
                (from_files, from_store),
                (vault.is_none(), vault.is_some()),
                "{counts:?}"
            );
            for from in [[2, 17, 63][node as usize - 1], found.len() as u64] {
                let (some, gaps) = read_all(&mut world, node, from);
                assert_eq!((&some[..], gaps), (&found[from as usize - 1..], Vec::new()));
            }
        }
    }
}

#[test]
fn an_entry_that_does_not_fit_an_answer_comes_in_pieces() {
    let mut world = World::retention(1, 1, SMALL, Some(TINY), None);
    world.elect();
    add_many(&mut world, 0..60, 60_000);
    world.settle(0);
    world.run_for(2 * SECOND);
    let (mut index, mut cut) = (1, 0);
    while index < 30 {
        let (_, body) = read_once(&mut world, 1, 0, index, 0);
        let (head, pieces) = parse(&body).expect("an answer");
        assert!(body.len() <= limits::HISTORY_REPLY_BYTES && !pieces.is_empty());
        let (last, _) = pieces.last().expect("one");
        let is_cut = last.here < last.bytes;
        assert_eq!(is_cut, head.next.offset.get() > 0);
        cut += u32::from(is_cut);
        index += 1;
    }
    assert!(cut > 5, "{cut} answers ended within an entry");
    let (found, gaps) = read_all(&mut world, 1, 1);
    assert_eq!(
        (payload_numbers(&found), gaps),
        ((0..60).collect::<Vec<u32>>(), Vec::new())
    );
}

#[test]
fn what_is_kept_nowhere_is_told_as_a_gap() {
    // The cases are a local archived log with a size limit, a store that deleted the oldest
    // entries, and no archived log at all.
    let archived_log = History {
        bytes_max: 100 << 10,
        ..TINY
    };
    let vault = Vault::default();
    let cases = [
        (Some(archived_log), None),
        (Some(TINY), Some(vault.clone())),
        (None, None),
    ];
    for (archived_log, with) in cases {
        let mut world = World::retention(1, 1, SMALL, archived_log, with.clone());
        world.elect();
        for number in 0..300_u32 {
            let mut body = noise(u64::from(number) + 1, 9_000);
            body[..4].copy_from_slice(&number.to_le_bytes());
            world.add(0, &body);
        }
        world.run_for(2 * SECOND);
        if with.is_some() {
            vault.expire(0, 100);
        }
        let (found, gaps) = read_all(&mut world, 1, 1);
        assert_eq!(gaps.len(), 1, "{gaps:?}");
        assert_eq!((gaps[0].0, gaps[0].1 + 1), (1, found[0].0));
        assert!(is_in_order(&found), "one gap only");
        let last = found.last().expect("some").1.first_chunk().copied();
        assert_eq!(last.map(u32::from_le_bytes), Some(299));
        assert!(world.shard(1).history_counts().history_gaps > 0);
    }
}

#[test]
fn a_store_that_does_not_answer_holds_nobody_up_and_reads_are_bounded() {
    let vault = Vault::default();
    let mut world = World::retention(1, 1, SMALL, Some(TINY), Some(vault.clone()));
    world.elect();
    add_many(&mut world, 0..160, 50_000);
    world.run_for(2 * SECOND);
    vault.silence(true, false);
    let body: Vec<u8> = [1_u64, 0].iter().flat_map(|n| n.to_le_bytes()).collect();
    let ids: Vec<u64> = (0..limits::HISTORY_READS_MAX + 3)
        .map(|_| world.request(1, 0, ENTRIES, &body, true))
        .collect();
    world.run_for(SECOND);
    let count = |world: &World, status| {
        let has_status = |id: &&u64| world.status(**id) == Some(status);
        ids.iter().filter(has_status).count()
    };
    let busy = count(&world, Status::Busy);
    assert_eq!(busy, 3, "more than may be are busy at once");
    // Meanwhile writes continue, and the log can be read as usual.
    world.add(0, &payload(160, 50_000));
    world.run_for(12 * SECOND);
    let late = count(&world, Status::Unavailable);
    assert_eq!(late, limits::HISTORY_READS_MAX);
    vault.silence(false, true);
    assert_eq!(read_once(&mut world, 1, 0, 1, 0).0, Status::Unavailable);
    vault.silence(false, false);
    let (found, _) = read_all(&mut world, 1, 1);
    assert_eq!(payload_numbers(&found).len(), 161);
}

#[test]
fn a_corrupt_file_is_no_gap_and_its_neighbours_are_read() {
    let mut world = World::retention(1, 1, SMALL, Some(TINY), None);
    world.elect();
    add_many(&mut world, 0..160, 50_000);
    world.run_for(SECOND);
    let sealed = world.shard(1).sealed_of(GroupId(0)).expect("a group");
    let corrupt = sealed.files()[1].clone();
    let mut names = world.files(1, FileKind::Sealed).into_iter();
    let name = names.find(|name| name.number == corrupt.first).expect("it");
    world.kill(1, Crash::Nothing);
    // Corrupt a block in the middle of the file, so that its header and footer stay valid.
    world.stores[0].edit(name, |bytes| {
        let at = bytes.len() / 3;
        bytes[at] ^= 1;
    });
    world.start(1);
    world.elect();
    let mut index = 1;
    let (mut given, mut refused) = (0, 0);
    while index <= corrupt.last + 5 {
        let (status, body) = read_once(&mut world, 1, 0, index, 0);
        if status == Status::Unavailable {
            assert!(
                (corrupt.first..=corrupt.last).contains(&index),
                "entry {index}"
            );
            (refused, index) = (refused + 1, index + 1);
            continue;
        }
        let (head, pieces) = parse(&body).expect("an answer");
        assert!(!pieces.is_empty(), "entry {index} is no gap");
        given += pieces.len();
        index = head.next.index.get();
    }
    assert!(
        refused > 0 && given as u64 > corrupt.first,
        "{refused}, {given}"
    );
}

#[test]
fn questions_that_are_none_are_refused_and_the_future_is_not_there_yet() {
    let mut world = World::retention(1, 1, SMALL, Some(TINY), None);
    world.elect();
    add_many(&mut world, 0..3, 100);
    for body in [&[][..], &[0; 16], &[1; 15]] {
        let id = world.request(1, 0, ENTRIES, body, true);
        world.run_for(SECOND / 10);
        let status = world.status(id);
        assert_eq!(status, Some(Status::Malformed));
    }
    for index in [1_000, u64::MAX] {
        let (status, body) = read_once(&mut world, 1, 0, index, 0);
        let (head, pieces) = parse(&body).expect("an answer");
        assert_eq!((status, pieces.len()), (Status::Ok, 0));
        assert_eq!(head.next.index.get(), index, "ask again for the same");
        // A non-zero offset means that the client got the entry's beginning from a node that is further
        // ahead, so this node answers "unavailable".
        let (status, _) = read_once(&mut world, 1, 0, index, 1);
        assert_eq!(status, Status::Unavailable);
    }
    let (_, body) = read_once(&mut world, 1, 0, 1, u64::MAX);
    let (_, pieces) = parse(&body).expect("an answer");
    assert_eq!(
        pieces[0].0.here.get(),
        0,
        "behind the payload there is nothing"
    );
}

#[test]
fn who_leads_a_group_has_its_store_looked_after() {
    let vault = Vault::default();
    let mut world = World::retention(3, 2, SMALL, Some(TINY), Some(vault.clone()));
    world.elect();
    world.run_for(5 * SECOND);
    for group in 0..2 {
        let times = vault.tended(group);
        assert!((3..=8).contains(&times), "about once a second: {times}");
    }
}

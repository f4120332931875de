//! The names and formats of blocks, stored snapshots and restore points.

use backup::error::ObjectError;
use backup::fuzz;
use backup::moment::{Mark, Moment, StoredMoment};
use backup::name::{self, HOUR_NS, Owner, StateName};
use backup::runner::{InOrder, Runner, Store};
use backup::state::{self, Block, State, StoredState};
use cold::name::ContentHash;
use cold::store::memory::{Faults, Memory};
use proptest::prelude::*;

use crate::fake_backup::{FakeBackup, with_key};
use crate::simulated_time::{EPOCH, finish};

fn encrypted() -> Runner<Memory> {
    Runner::new(with_key(Memory::new(), "first", "ab"), true)
}

fn restore_point(time: u64) -> Moment {
    let mut restore_point = Moment::default();
    (restore_point.time, restore_point.marks) = (time, vec![Mark::default(); 2]);
    restore_point.marks[1].index = 7;
    restore_point
}

/// Returns a stored snapshot whose snapshot file and only chapter have one block each.
fn state() -> State {
    let mut fixture = FakeBackup::new(1);
    fixture.last[0] = 9;
    fixture.blocks(0)
}

#[test]
fn the_archives_have_the_documented_layout() {
    let number =
        |bytes: &[u8], at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap());
    let list = |distance: i32, length: u32| [distance.to_le_bytes(), length.to_le_bytes()].concat();
    let content = restore_point(EPOCH).encode();
    assert_eq!(
        (&content[..8], content.len()),
        (&b"QRTMOMT1"[..], 8 + 2 * 32 + 44)
    );
    assert_eq!(
        (number(&content, 8 + 32), number(&content, 72 + 28)),
        (7, EPOCH)
    );
    assert_eq!(content[72 + 36..], list(-100, 2));
    let (state, root) = (state(), 8 + 2 * 45 + 32);
    let content = state.encode();
    assert_eq!(
        (&content[..8], content.len()),
        (&b"QRTSTAT1"[..], root + 112)
    );
    assert_eq!(content[8..40], state.snapshot.blocks[0].hash);
    let fields = [16, 32, 64].map(|at| number(&content, root + at));
    assert_eq!(fields, [9, state.time, 4]);
    assert_eq!(
        content[root + 88..],
        [list(-210, 1), vec![0; 8], list(-136, 1)].concat()
    );
}

#[test]
fn a_state_and_its_blocks_are_read_back_and_the_store_sees_none_of_their_bytes() {
    let (mut runner, file) = (encrypted(), b"a secret balance ".repeat(1_000));
    let (store, owner) = (runner.store(), Owner::Snapshot(9));
    let read = finish(&mut runner, async {
        let mut state = State::default();
        (state.group, state.index, state.time) = (3, 9, EPOCH);
        state.snapshot.bytes = file.len() as u64;
        for (part, bytes) in (0..).zip(file.chunks(6_000)) {
            let block = Block::put(&store, 3, (owner, part), bytes).await.unwrap();
            assert!(block.stored_bytes < block.bytes);
            state.snapshot.blocks.push(block);
        }
        state.put(&store).await.unwrap();
        assert_eq!(state::list(&store, 3).await.unwrap(), [state.name()]);
        let stored = StoredState::get(&store, state.name()).await.unwrap();
        let rows = stored.archive().snapshot.rows();
        let mut blocks = InOrder::new(rows.map(|block| block.get(&store, 3, owner)), 2);
        let mut read = Vec::new();
        while let Some(block) = blocks.next_result().await {
            read.extend(block.unwrap());
        }
        read
    });
    assert_eq!(read, file);
    for (name, object) in runner.objects().objects() {
        assert!(!object.windows(6).any(|bytes| bytes == b"secret"), "{name}");
    }
}

#[test]
fn stored_snapshots_are_compared_by_their_files_and_not_by_their_compressed_blocks() {
    // This LZ4 block has nine literals, a match of 86 bytes and five more literals.
    let foreign = [&[0x9f][..], &[7; 9], &[1, 0, 67, 0x50], &[7; 5]].concat();
    let (mut runner, file) = (encrypted(), [7; 100]);
    let (store, owner) = (runner.store(), Owner::Snapshot(9));
    finish(&mut runner, async {
        let mut own = State::default();
        (own.index, own.time, own.digest) = (9, EPOCH, 5);
        (own.snapshot.bytes, own.snapshot.hash) = (100, xxhash_rust::xxh3::xxh3_128(&file));
        own.snapshot.blocks = vec![Block::put(&store, 0, (owner, 0), &file).await.unwrap()];

        let (mut first, hash) = (own.clone(), ContentHash::of(&foreign));
        let block = &mut first.snapshot.blocks[0];
        (block.hash, block.stored_bytes) = (hash.0, foreign.len() as u32);
        let name = block.object(0, owner);
        store.put(&name, &foreign, hash).await.unwrap();
        assert_ne!(first, own);
        first.put(&store).await.unwrap();

        assert_eq!(own.put(&store).await, Ok(()));
        let stored = StoredState::get(&store, own.name()).await.unwrap();
        let block = stored.archive().snapshot.rows().next().unwrap();
        assert_eq!(block.object(0, owner), name);
        assert_eq!(block.get(&store, 0, owner).await.unwrap(), file);

        let changes: [fn(&mut State); 3] = [
            |state| state.snapshot.hash ^= 1,
            |state| state.digest ^= 1,
            |state| state.term ^= 1,
        ];
        for change in changes {
            let mut diverged = own.clone();
            change(&mut diverged);
            let refused = diverged.put(&store).await;
            assert!(matches!(refused, Err(ObjectError::Damaged { .. })));
        }
    });
}

#[test]
fn a_damaged_block_is_reported_and_stored_again_under_another_name() {
    let mut runner = encrypted();
    let (store, owner) = (runner.store(), Owner::Chapter(0));
    let first = finish(&mut runner, Block::put(&store, 0, (owner, 0), b"rows")).unwrap();
    let flip = |object: &mut Vec<u8>| *object.last_mut().unwrap() ^= 1;
    runner.objects().damage(&first.object(0, owner), flip);
    let read = finish(&mut runner, first.get(&store, 0, owner));
    assert!(matches!(read, Err(ObjectError::Damaged { .. })), "{read:?}");
    let second = finish(&mut runner, Block::put(&store, 0, (owner, 0), b"rows")).unwrap();
    assert_eq!(second.copy, 1);
    let read = finish(&mut runner, second.get(&store, 0, owner));
    assert_eq!(read.unwrap(), b"rows");
}

#[test]
fn a_listing_begins_with_the_newest_moment() {
    let mut runner = encrypted();
    let (store, times) = (runner.store(), [EPOCH + HOUR_NS, EPOCH + 1, EPOCH]);
    finish(&mut runner, async {
        for time in times {
            restore_point(time).put(&store).await.unwrap();
        }
        let listed = store.list_all(name::MOMENTS).await.unwrap();
        let listed = listed.iter().map(|one| name::time_of_moment(&one.name));
        assert_eq!(Vec::from_iter(listed), times.map(Some));
        let stored = StoredMoment::get(&store, EPOCH).await.unwrap();
        assert_eq!(Vec::from_iter(stored.marks()), restore_point(EPOCH).marks);
    });
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_changed_archive_is_refused_or_survives_a_round_trip(at: prop::sample::Index, byte: u8) {
        for mut content in [restore_point(EPOCH).encode(), state().encode()] {
            prop_assert!(fuzz::archives(&content[8..]) > 0);
            *at.get_mut(&mut content[8..]) = byte;
            fuzz::archives(&content[8..]);
            fuzz::archives(&content[at.index(content.len())..]);
        }
    }

    #[test]
    fn a_name_has_one_meaning(time: u64, index: u64, at: prop::sample::Index, other in "[-+/0-9é]?") {
        let state = StateName::new(1, index, time);
        let block = name::snapshot_block(1, index, &ContentHash([7; 32]), 0);
        prop_assert_eq!(name::time_of_moment(&name::moment(time)), Some(time));
        prop_assert_eq!(StateName::parse(1, &state.object()), Some(state));
        prop_assert_eq!(name::index_of_block(1, &block), Some(index));
        for mut text in [name::moment(time), state.object(), block] {
            let at = at.index(text.len());
            text.replace_range(at..=at, &other);
            fuzz::names(&text);
        }
    }
}

#[test]
fn a_spell_of_bad_reads_uses_up_no_copy_numbers() {
    let put = async |store: &Store| Block::put(store, 0, (Owner::Chapter(7), 0), &[5; 9_000]).await;
    let faults = Faults {
        flipped: u8::MAX,
        ..Faults::default()
    };
    let mut rolls = (1..).map(|roll| roll * 257);
    let memory = Memory::with_faults(faults, Box::new(move || rolls.next().unwrap()));
    let mut fixture = FakeBackup::on(Runner::new(memory, false), 1);
    let error = fixture.run(put).expect_err("no read shows the block");
    assert!(!error.is_permanent(), "{error}");
    fixture.runner.objects().set_faults(Faults::default());
    fixture.run(put).expect("the reads are right again");
    assert_eq!(fixture.names("v2/").len(), 1);
}

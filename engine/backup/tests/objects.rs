//! The names and formats of blocks, states and moments.

use backup::error::ObjectError;
use backup::moment::{Mark, Moment, StoredMoment};
use backup::name::{self, HOUR_NS, Owner};
use backup::runner::{InOrder, Runner};
use backup::state::{self, Block, State, StoredState};
use cold::key::FileKeeper;
use cold::store::memory::Memory;
use proptest::prelude::*;

use crate::common::{EPOCH, finish};

fn encrypted() -> Runner<Memory> {
    let keeper = FileKeeper::parse(&format!("first {}", "ab".repeat(32))).unwrap();
    Runner::new(Memory::new().with_keeper(Box::new(keeper)), true)
}

fn moment(time: u64) -> Moment {
    let mut moment = Moment::default();
    (moment.time, moment.marks) = (time, vec![Mark::default(); 2]);
    moment.marks[1].index = 7;
    moment
}

#[test]
fn a_state_and_its_blocks_are_read_back_and_the_store_sees_none_of_their_bytes() {
    let (mut runner, file) = (encrypted(), b"a secret balance ".repeat(1_000));
    let (store, owner) = (runner.store(), Owner::Snapshot(9));
    let read = finish(&mut runner, async {
        let mut state = State::default();
        (state.group, state.index, state.time) = (3, 9, EPOCH);
        state.snapshot.bytes = file.len() as u64;
        for part in file.chunks(6_000) {
            let block = Block::put(&store, 3, owner, part).await.unwrap();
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
fn a_damaged_block_is_reported_and_stored_again_under_another_name() {
    let mut runner = encrypted();
    let (store, owner) = (runner.store(), Owner::Chapter(0));
    let first = finish(&mut runner, Block::put(&store, 0, owner, b"rows")).unwrap();
    let flip = |object: &mut Vec<u8>| *object.last_mut().unwrap() ^= 1;
    runner.objects().damage(&first.object(0, owner), flip);
    let read = finish(&mut runner, first.get(&store, 0, owner));
    assert!(matches!(read, Err(ObjectError::Damaged { .. })), "{read:?}");
    let second = finish(&mut runner, Block::put(&store, 0, owner, b"rows")).unwrap();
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
            moment(time).put(&store).await.unwrap();
        }
        let listed = store.list_all(name::MOMENTS).await.unwrap();
        let listed = listed.iter().map(|one| name::time_of_moment(&one.name));
        assert_eq!(Vec::from_iter(listed), times.map(Some));
        let stored = StoredMoment::get(&store, EPOCH).await.unwrap();
        assert_eq!(Vec::from_iter(stored.marks()), moment(EPOCH).marks);
    });
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_changed_archive_is_refused_or_stays_within_its_bytes(at: prop::sample::Index, byte: u8) {
        let (mut moment, mut state) = (moment(EPOCH).encode(), State::default().encode());
        *at.get_mut(&mut moment) = byte;
        *at.get_mut(&mut state) = byte;
        if let Some(read) = Moment::access(&moment) {
            prop_assert!(size_of_val(read.marks.as_slice()) < moment.len());
        }
        if let Some(read) = State::access(&state) {
            prop_assert_eq!(read.snapshot.bytes, 0);
        }
    }
}

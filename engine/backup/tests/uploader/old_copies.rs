//! Tests that a damaged block of old history is stored again as a new copy.

use backup::name::history_block;
use backup::state::BLOCK_BYTES;
use backup::uploader::Answer;
use cold::offload::Policy;
use cold::store::memory::Memory;
use machine::old_history::{FileAnswer, FileError};
use shard::log_archive::orders::{Event, Order};

use super::Leader;

impl Leader {
    fn old(&mut self, command: Order) -> FileAnswer {
        self.uploader.order(0, command);
        let Some(Answer::Event(Event::Old(_, answer))) = self.run() else {
            panic!("every order is answered");
        };
        answer
    }

    fn store_old(&mut self, file: u64, content: &[u8]) {
        let (token, pieces) = (1, vec![content.to_vec()]);
        assert_eq!(
            self.old(Order::StoreOld {
                token,
                file,
                pieces
            }),
            Ok(Vec::new())
        );
    }

    fn read_old(&mut self, file: u64) -> FileAnswer {
        let (token, is_previous, offset, bytes) = (1, false, 0, 100);
        self.old(Order::ReadOld {
            token,
            is_previous,
            file,
            offset,
            bytes,
        })
    }

    fn lose_old(&mut self, file: u64, part: u32, copy: u8) {
        self.uploader
            .objects()
            .lose(&history_block(0, file, part, copy));
    }
}

#[test]
fn a_block_that_is_stored_again_is_the_one_that_readers_get() {
    let mut leader = Leader::new(Memory::new(), Policy::Keep, 0);
    for content in [&b"swapped"[..], b"right", b"swapped again", b"right"] {
        leader.store_old(5, content);
        assert_eq!(leader.read_old(5).as_deref(), Ok(content));
    }
    leader.lose_old(5, 0, 0);
    assert_eq!(leader.read_old(5).as_deref(), Ok(&b"right"[..]));
    leader
        .uploader
        .objects()
        .damage(&history_block(0, 5, 0, 3), |bytes| bytes[20] ^= 1);
    leader.store_old(5, b"right");
    assert_eq!(leader.read_old(5).as_deref(), Ok(&b"right"[..]));
}

#[test]
fn a_read_from_the_start_of_a_file_trusts_nothing_that_was_read_before() {
    let mut leader = Leader::new(Memory::new(), Policy::Keep, 0);
    leader.store_old(5, b"small");
    assert!(leader.read_old(5).is_ok());
    leader.lose_old(5, 0, 0);
    assert_eq!(leader.read_old(5), Err(FileError::Missing));
}

#[test]
fn a_listing_leaves_out_the_chapters_that_lack_a_block() {
    let mut leader = Leader::new(Memory::new(), Policy::Keep, 0);
    (1..4).for_each(|file| leader.store_old(file, &vec![7; BLOCK_BYTES + 1]));
    (4..1_500).for_each(|file| leader.store_old(file, b"small"));
    leader.lose_old(2, 0, 0);
    leader.lose_old(3, 1, 0);
    let (mut file, mut listed) = (0, Vec::new());
    while file < u64::MAX {
        let answer = leader.old(Order::ListOld { token: 1, file }).unwrap();
        let mut numbers = answer.as_chunks().0.iter().copied().map(u64::from_le_bytes);
        file = numbers.next().unwrap();
        listed.extend(numbers.filter(|number| *number < file));
    }
    assert!(listed.into_iter().eq([1].into_iter().chain(4..1_500)));
}

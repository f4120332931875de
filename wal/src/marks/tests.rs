//! Tests that watermarks survive the process that stored them, and that damaged watermarks are ignored.

use crate::device::Device;
use crate::device::memory::MemoryDisk;

use super::*;

fn open(disk: &MemoryDisk) -> Watermarks {
    Watermarks::open(disk.device().marks())
}

#[test]
fn reports_beyond_the_first_128_follow_the_groups_and_are_not_mistaken_for_them() {
    let disk = MemoryDisk::new(1 << 20, 0);
    let mut watermarks = open(&disk);
    watermarks.begin(7, 1, true);
    watermarks.reserve_groups(1);
    watermarks.put_group(0, &GroupMark::default());
    let peers = Vec::from_iter((0..300).map(|node| PeerMark {
        node,
        birth: 1,
        lsn: 7,
    }));
    (peers.iter().enumerate()).for_each(|(index, peer)| watermarks.put_peer(index, peer));
    let mut again = open(&disk);
    again.begin(7, 2, true);
    assert_eq!(Vec::from_iter(again.peers()), peers);
    assert_eq!(
        (again.group(0, 0), again.group(1, 128)),
        (Some(GroupMark::default()), None)
    );
}

#[test]
fn marks_are_found_again_and_damaged_ones_are_none() {
    let disk = MemoryDisk::new(1 << 20, 0);
    let mut watermarks = open(&disk);
    assert_eq!(watermarks.log(), None);
    watermarks.begin(7, 3, true);
    watermarks.reserve_groups(2);
    let tally = Tally { metas: 5, turns: 6 };
    watermarks.put_log(10, 100, tally);
    watermarks.put_log(11, 110, tally);
    let group = GroupMark {
        group: 4,
        term: 2,
        vote: 1,
        last_term: 2,
        last_index: 9,
        base: 0,
        loss: GroupLoss::EntriesUptoLast,
    };
    watermarks.put_group(1, &group);
    watermarks.put_group(2, &group);
    let peer = PeerMark {
        node: 3,
        birth: 8,
        lsn: 77,
    };
    watermarks.put_peer(0, &peer);
    let mut again = open(&disk);
    let log = again.log().expect("it was stored");
    assert_eq!((log.birth, log.incarnation), (7, 3));
    assert_eq!((log.block, log.next_lsn, log.tally), (11, 110, tally));
    assert!(again.saw_all(&log));
    again.begin(7, 4, true);
    assert_eq!(again.group(1, 4), Some(group));
    assert_eq!(again.group(1, 5), None, "another group's");
    assert_eq!(again.group(2, 4), None, "there was no room for it");
    assert_eq!(again.peers().collect::<Vec<_>>(), [peer]);
    again.begin(8, 1, true);
    assert_eq!(again.group(1, 4), None, "another log's");
    for at in LOG_AT..LOG_AT + 2 * WATERMARK_BYTES {
        let mut corrupt = open(&disk);
        corrupt.found[at] ^= 1;
        let expected = if at < LOG_AT + WATERMARK_BYTES {
            11
        } else {
            10
        };
        assert_eq!(corrupt.log().map(|mark| mark.block), Some(expected));
    }
}

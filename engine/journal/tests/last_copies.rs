//! Damaged and lost files of a journal's old history.

use journal::lost_rows::{ACCEPT_LOSS, GET_LOST_ROWS, LossReport, LostRows};
use journal::{Order, ReadError};
use machine::old_history::{INDEX_FILES, OldHistory};
use machine::state_machine::{Admission, Refusal};
use zerocopy::{FromBytes, IntoBytes};

use crate::replica::{Refused, Replica};

fn read_all(replica: &mut Replica) {
    for key in [None, Some(&b"all"[..])] {
        replica.compare(key, 0..u64::MAX, Order::OldestFirst, usize::MAX);
    }
}

fn found_losses(replica: &Replica) -> Vec<LostRows> {
    let mut reply = Vec::new();
    assert!(replica.journal.query_own(GET_LOST_ROWS, &mut reply));
    let (report, losses) = LossReport::read_from_prefix(&reply).unwrap();
    <[LostRows]>::ref_from_bytes(losses).unwrap()[report.accepted.get() as usize..].to_vec()
}

#[test]
fn a_damaged_chapter_on_the_disk_is_read_from_the_store_and_replaced() {
    let mut replica = Replica::with_chapters(80, None);
    let intact = replica.disk[&3].clone();
    replica.disk.get_mut(&3).unwrap()[20] ^= 1;
    read_all(&mut replica);
    replica.settle();
    assert_eq!(replica.disk[&3], intact);
}

#[test]
fn a_chapter_that_the_store_has_lost_is_uploaded_again_from_the_disk() {
    let mut replica = Replica::with_chapters(80, None);
    let intact = replica.store.remove(&3);
    replica.restart();
    replica.settle();
    assert!(intact.is_some() && replica.store.get(&3) == intact.as_ref());
}

#[test]
fn lost_volumes_are_built_again_from_the_chapters() {
    let mut replica = Replica::with_chapters(80, None);
    replica.disk.retain(|file, _| *file < INDEX_FILES);
    replica.store.retain(|file, _| *file < INDEX_FILES);
    replica.restart();
    replica.settle();
    read_all(&mut replica);
}

#[test]
fn a_lost_record_is_an_error_before_and_after_its_loss_is_accepted() {
    for is_damaged in [false, true] {
        let mut replica = Replica::with_chapters(80, Some(0));
        assert!(!replica.disk.contains_key(&3));
        match is_damaged {
            true => replica.store.get_mut(&3).unwrap()[20] ^= 1,
            false => _ = replica.store.remove(&3),
        }
        let key = 50_u64.to_le_bytes();
        let check = |replica: &mut Replica, refused: Refused| {
            let found = [
                replica.query(|at| at.get(48).map(Vec::from_iter)),
                replica.query(|at| at.get(63).map(Vec::from_iter)),
                replica.query(|at| at.range(40.., Order::OldestFirst, 9)),
                replica.query(|at| at.with_key(&key, .., Order::NewestFirst, 1)),
            ];
            assert!(
                found.iter().all(|one| one.as_ref() == Err(&refused)),
                "{found:?}"
            );
            for key in [None, Some(&b"all"[..])] {
                assert_eq!(replica.compare(key, 0..48, Order::NewestFirst, 99), 48);
                assert_eq!(replica.compare(key, 64..999, Order::OldestFirst, 99), 99);
            }
            replica.compare(Some(&7_u64.to_le_bytes()), 0..999, Order::NewestFirst, 9);
        };
        check(&mut replica, Refused::OutOfReach);
        replica.settle();
        let (losses, digest) = (found_losses(&replica), replica.journal.digest());
        assert!(
            losses.len() == 1 && losses[0].positions() == (48..64),
            "{losses:?}"
        );
        let mut invented = losses[0];
        invented.end += 1;
        assert_eq!(
            replica.journal.admit_own(ACCEPT_LOSS, invented.as_bytes()),
            Err(Refusal::MalformedBody)
        );
        assert_eq!(
            replica.journal.admit_own(ACCEPT_LOSS, losses.as_bytes()),
            Ok(Admission::Write)
        );
        replica.apply(ACCEPT_LOSS, losses.as_bytes());
        replica.restart();
        replica.settle();
        check(&mut replica, Refused::Final(ReadError::Lost));
        let report = replica.journal.report();
        assert_eq!((report.rows_lost, report.rows_given_up), (0, 16));
        assert_eq!(replica.journal.digest(), digest);
    }
}

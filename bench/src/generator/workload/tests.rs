//! Tests that a key always generates the same transfers, and that an id can be mapped back to its
//! key.

use super::*;

fn workload(zipf: Option<f64>) -> Workload {
    let options = Options {
        batch: 100,
        accounts: 7,
        zipf,
        ..Options::default()
    };
    Workload::new(&options, 1_700_000_000_000)
}

#[test]
fn a_batch_is_its_transfers_one_by_one() {
    for zipf in [None, Some(0.99)] {
        let workload = workload(zipf);
        let key = BatchKey {
            stream: 5,
            sequence: 9,
        };
        let mut records = vec![0xFF; 100 * RECORD_SIZE];
        workload.fill(2, key, &mut records);
        for (position, record) in (0..).zip(records.chunks(RECORD_SIZE)) {
            let expected = workload.transfer(key, position);
            assert_ne!(expected.debit, expected.credit);
            assert!(expected.debit < 7 && expected.credit < 7 && expected.amount > 0);
            assert_eq!(
                record[0..16],
                workload.transfer_id(key, position).to_le_bytes()
            );
            assert_eq!(record[16..32], account_id(2, expected.debit).to_le_bytes());
            assert_eq!(record[32..48], account_id(2, expected.credit).to_le_bytes());
            assert_eq!(record[48..64], u128::from(expected.amount).to_le_bytes());
            assert_eq!(record[112..116], LEDGER.to_le_bytes());
            assert_eq!(record[118..128], [0; 10], "no flags, no timestamp");
            let record: [u8; RECORD_SIZE] = record.try_into().expect("a record");
            assert!(workload.is_stored_as(2, expected, &record));
            for at in 16..120 {
                let mut altered = record;
                altered[at] ^= 1;
                assert!(!workload.is_stored_as(2, expected, &altered), "byte {at}");
            }
        }
    }
}

#[test]
fn ids_tell_their_batch_and_grow() {
    let workload = workload(None);
    let key = BatchKey {
        stream: 65_534,
        sequence: u32::MAX,
    };
    assert_eq!(
        workload.key_of(workload.transfer_id(key, 99)),
        Some((key, 99))
    );
    assert_eq!(
        workload.key_of(workload.transfer_id(key, 100)),
        None,
        "past the batch"
    );
    assert_eq!(workload.key_of(7), None, "another run");
    let earlier = BatchKey {
        stream: 65_534,
        sequence: 3,
    };
    let later = BatchKey {
        stream: 0,
        sequence: 4,
    };
    assert!(workload.transfer_id(earlier, 99) < workload.transfer_id(later, 0));
}

#[test]
fn random_ids_tell_their_batch_and_have_no_order() {
    let workload = workload(None).with_random_ids(true);
    let key = BatchKey {
        stream: 3,
        sequence: 9,
    };
    let ids: Vec<u128> = (0..100).map(|at| workload.transfer_id(key, at)).collect();
    for (position, id) in (0..).zip(&ids) {
        assert_eq!(workload.key_of(*id), Some((key, position)));
    }
    let rises = ids.windows(2).filter(|pair| pair[0] < pair[1]).count();
    assert!((35..65).contains(&rises), "{rises}");
    let varying = ids.iter().fold(0, |bits, id| bits | (id ^ ids[0]));
    assert_eq!(varying, u128::MAX);
}

#[test]
fn a_chain_moves_money_in_two_groups_under_ids_of_no_batch() {
    let options = Options {
        groups: 3,
        accounts: 7,
        ..Options::default()
    };
    let workload = Workload::new(&options, 1);
    let mut seen = [0; 3];
    for sequence in 0..100 {
        let key = BatchKey {
            stream: 2,
            sequence,
        };
        let [(first, one), (second, other)] = workload.chain_transfers(key);
        assert!(first != second && first < 3 && second < 3);
        (seen[first as usize], seen[second as usize]) = (1, 1);
        assert!(one.flags() == TransferFlags::LINKED && other.flags() == TransferFlags::NONE);
        for transfer in [one, other] {
            assert_eq!(workload.key_of(transfer.id.get()), None);
            assert_ne!(transfer.debit_account_id, transfer.credit_account_id);
        }
    }
    assert_eq!(seen, [1; 3], "every group takes part");
}

#[test]
fn another_seed_is_another_workload() {
    let key = BatchKey {
        stream: 0,
        sequence: 0,
    };
    let draws = |seed| {
        let workload = Workload::new(
            &Options {
                seed,
                ..Options::default()
            },
            1,
        );
        (0..50)
            .map(|position| workload.transfer(key, position))
            .collect::<Vec<_>>()
    };
    assert_eq!(draws(1), draws(1));
    assert_ne!(draws(1), draws(2));
}

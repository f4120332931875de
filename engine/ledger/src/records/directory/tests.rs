//! Compares the directory with a plain table of each ledger's group, and parses damaged encodings.

use foundation::split_mix::SplitMix64;

use super::{Directory, Flaw, Listing};

#[test]
fn every_version_agrees_with_a_table_and_no_damage_gives_a_ledger_an_unknown_group() {
    for seed in 0..200 {
        let mut random = SplitMix64::new(seed);
        let mut below = |bound: u64| random.next_u64() % bound;
        let mut directory = Directory::new(1 + below(3));
        let mut tables = vec![Vec::from_iter(
            (0..12).map(|ledger| ledger % directory.groups()),
        )];
        for _ in 0..40 {
            let (ledgers, to) = (
                [below(12) as u32, below(12) as u32],
                below(directory.groups() + 1),
            );
            if let Ok(next) =
                directory.with(&ledgers, Some(to).filter(|to| *to < directory.groups()))
            {
                let mut table = tables[tables.len() - 1].clone();
                ledgers
                    .iter()
                    .for_each(|ledger| table[*ledger as usize] = to);
                tables.push(table);
                directory = next;
            }
        }
        assert!(tables.len() > 1, "seed {seed}");
        for (version, table) in (0..).zip(&tables) {
            assert_eq!(
                &Vec::from_iter((0..12).map(|ledger| directory.group_at(ledger, version))),
                table,
                "seed {seed}"
            );
        }
        let encoded = directory.encode(1);
        assert_eq!(Directory::decode(&encoded), Some((1, directory)));
        for at in 0..encoded.len() {
            let mut damaged = encoded.clone();
            damaged[at] ^= 1 << below(8);
            for Listing { published, .. } in [&damaged[..], &encoded[..at]]
                .into_iter()
                .filter_map(Listing::decode)
            {
                assert!(
                    (0..12).all(|ledger| published.group_of(ledger) < published.groups()),
                    "seed {seed}"
                );
            }
        }
    }
}

#[test]
fn a_split_that_would_leave_too_few_timestamps_is_refused() {
    let split = Directory::new(1 << 19)
        .with(&[1], None)
        .expect("one halving");
    assert_eq!(split.with(&[1], None), Err(Flaw::LaneTooNarrow));
    assert!(split.with(&[2], None).is_ok());
}

//! Checks of the reader that must hold for any input, shared by a property test and the fuzz target.

use ledger::account::Account;
use ledger::transfer::Transfer;
use zerocopy::IntoBytes;

use crate::events::{BATCH_MAX, Events, Options};
use crate::fields::Event;

/// Reads the bytes as accounts and as transfers, and panics if an invariant fails.
pub fn check(bytes: &[u8]) {
    let mut options = Options::default();
    check_as::<Transfer>(bytes, &options);
    (options.ledger, options.code, options.notation.decimals) = (Some(1), Some(1), Some(2));
    check_as::<Transfer>(bytes, &options);
    check_as::<Account>(bytes, &options);
}

fn check_as<T: Event>(bytes: &[u8], options: &Options) {
    let lines = 1..=bytes.split(|byte| b"\n\r".contains(byte)).count();
    let whole = T::read(bytes, options);
    // The result must not depend on how the file is split into pieces for decoding.
    let rows = |events: &Events<T>| (events.all.as_bytes().to_vec(), events.lines.clone());
    let in_pieces = crate::read_whole::<T>(bytes, 4 + bytes.len() % 7, options);
    assert_eq!(
        in_pieces.as_ref().ok().map(rows),
        whole.as_ref().ok().map(rows)
    );
    match whole {
        Ok(events) => {
            assert!(events.lines.is_sorted() && events.lines.iter().all(|one| lines.contains(one)));
            let is_elsewhere =
                |line| lines.contains(line) && events.lines.binary_search(line).is_err();
            assert!(
                events
                    .remarks
                    .ignored
                    .iter()
                    .all(|(line, _)| is_elsewhere(line))
            );
            let batches = events.batches();
            assert!(batches.iter().cloned().flatten().eq(0..events.all.len()));
            for batch in batches {
                assert!(batch.len() <= BATCH_MAX && !events.all[batch.end - 1].has("linked"));
            }
        }
        Err(faults) => {
            assert!(!faults.is_empty());
            assert!(
                faults
                    .iter()
                    .filter_map(|one| one.line)
                    .all(|one| lines.contains(&one))
            );
        }
    }
}

//! Measures the time to pack and to unpack a row, in batches like those that clients send.
//!
//! Run it with `cargo bench -p quorate-rows`.

use std::hint::black_box;
use std::io::Write;

use rows::{BLOCK_ROWS, Block, ROW_BYTES, Row, SLACK, pack};

const BATCH: usize = 8_189;
const ROUNDS: usize = 2_000;

#[expect(clippy::disallowed_methods, reason = "a benchmark reads the clock")]
fn now() -> std::time::Instant {
    std::time::Instant::now()
}

/// Returns a batch of transfers among a million accounts, with either increasing or random ids.
fn batch(random_ids: bool) -> Vec<Row> {
    let mut state = 1_u64;
    let mut random = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        state >> 32
    };
    let row = |number: usize| {
        let mut row = [0; ROW_BYTES];
        let mut put = |at: usize, value: u64| row[at..at + 8].copy_from_slice(&value.to_le_bytes());
        put(0, number as u64);
        if random_ids {
            put(0, random() << 32 | random());
            put(8, random() << 32 | random());
        }
        put(16, random() % 1_000_000);
        put(32, random() % 1_000_000);
        put(48, random() % 10_000);
        put(112, 0x1_0000_02BC);
        row
    };
    (0..BATCH).map(row).collect()
}

fn main() -> std::io::Result<()> {
    let mut out = std::io::stdout();
    for random_ids in [false, true] {
        let rows = batch(random_ids);
        let mut packed = Vec::new();
        let begun = now();
        for _ in 0..ROUNDS {
            packed.clear();
            for rows in black_box(&rows).chunks(BLOCK_ROWS) {
                pack(rows, &mut packed);
            }
        }
        let packing = begun.elapsed().as_nanos() as f64 / (ROUNDS * BATCH) as f64;
        let bytes = packed.len() as f64 / BATCH as f64;
        packed.extend_from_slice(&[0; SLACK]);
        let mut back = vec![0; BATCH * ROW_BYTES];
        let begun = now();
        for _ in 0..ROUNDS {
            let mut rest = &black_box(&packed)[..];
            for rows in back.chunks_mut(BLOCK_ROWS * ROW_BYTES) {
                let block = Block::parse(rest, rows.len() / ROW_BYTES).expect("packed above");
                block.unpack(rows);
                rest = &rest[block.bytes()..];
            }
        }
        let unpacking = begun.elapsed().as_nanos() as f64 / (ROUNDS * BATCH) as f64;
        assert_eq!(back, rows.as_flattened());
        let ids = if random_ids {
            "random ids"
        } else {
            "rising ids"
        };
        writeln!(
            out,
            "{ids}: {bytes:.1} bytes a row, {packing:.1} ns to pack, {unpacking:.1} ns to unpack"
        )?;
    }
    Ok(())
}

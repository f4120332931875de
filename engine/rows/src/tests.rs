//! Tests that packing round-trips any rows, and that parsing arbitrary bytes never panics.

use proptest::prelude::*;

use super::{
    BLOCK_ROWS, Block, HEADER_BYTES, Ids, ROW_BYTES, Row, SLACK, WORDS, pack, packed_bytes,
};

fn check(rows: &[Row]) -> usize {
    let mut packed = vec![0xEE; 3];
    pack(rows, &mut packed);
    let bytes = packed.len() - 3;
    assert_eq!(bytes, packed_bytes(rows));
    packed.extend_from_slice(&[0xDD; SLACK]);
    let block = Block::parse(&packed[3..], rows.len()).expect("a block that was just made");
    assert_eq!(block.bytes(), bytes);
    let mut back = vec![0xCC; size_of_val(rows)];
    block.unpack(&mut back);
    assert_eq!(back, rows.as_flattened());
    check_portable_code(&block, rows);
    let ids = Ids::parse(&packed[3..], rows.len()).expect("it is a block");
    for (number, row) in rows.iter().enumerate() {
        assert_eq!(block.row(number), *row, "row {number}");
        assert_eq!(ids.get(number).to_le_bytes(), row[..16], "row {number}");
    }
    for number in 0..WORDS {
        assert!(
            block
                .column(number)
                .eq(rows.iter().map(|row| super::word(row, number)))
        );
    }
    bytes
}

/// Checks that a processor without AVX-512 would pack and unpack the same bytes as this one.
fn check_portable_code(block: &Block<'_>, rows: &[Row]) {
    let (spans, bytes) = (block.spans, block.bytes() - HEADER_BYTES);
    let mut packed = vec![0; bytes + SLACK];
    super::gather_words(&spans.spans[..spans.count], rows, &mut packed);
    assert_eq!(packed[..bytes], block.packed[..bytes]);
    assert_eq!(unpacked_by_words(block), rows);
}

fn unpacked_by_words(block: &Block<'_>) -> Vec<Row> {
    let mut rows = vec![[0xCC; ROW_BYTES]; block.rows];
    block.unpack_words(&mut rows);
    rows
}

#[test]
fn rows_in_which_a_whole_half_varies_come_back_as_they_were() {
    for varying in [0..64, 64..ROW_BYTES, 0..ROW_BYTES] {
        let mut rows = [[7; ROW_BYTES]; 3];
        rows[1][varying.clone()].fill(9);
        assert_eq!(check(&rows), HEADER_BYTES + 3 * varying.len());
    }
}

#[test]
fn a_header_with_bits_in_its_varying_bytes_is_read_alike_by_all_processors() {
    let mut bytes = vec![0x0F; HEADER_BYTES + 2 * 3 * WORDS + SLACK];
    bytes[..WORDS].fill(0x32);
    bytes[HEADER_BYTES..].fill(0xA0);
    let block = Block::parse(&bytes, 2).expect("every span is valid");
    assert_eq!([block.row(0), block.row(1)][..], unpacked_by_words(&block));
}

#[test]
fn what_is_the_same_in_all_rows_is_stored_once() {
    let mut rows = vec![[7; ROW_BYTES]; 300];
    assert_eq!(check(&rows), HEADER_BYTES);
    for (number, row) in rows.iter_mut().enumerate() {
        row[..2].copy_from_slice(&(number as u16).to_le_bytes());
        row[127] = number as u8;
    }
    assert_eq!(check(&rows), HEADER_BYTES + 300 * 3);
    assert_eq!(check(&rows[..1]), HEADER_BYTES);
    assert_eq!(check(&rows[..2]), HEADER_BYTES + 2 * 2);
}

proptest! {
    #[test]
    fn rows_come_back_as_they_were(
        count in 1..=BLOCK_ROWS,
        varying in prop::collection::vec(0..ROW_BYTES, 0..40),
        seed: u64,
    ) {
        let mut state = seed | 1;
        let mut dice = || {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            (state >> 32) as u8
        };
        let template: Row = core::array::from_fn(|_| dice());
        let rows: Vec<Row> = (0..count).map(|_| {
            let mut row = template;
            varying.iter().for_each(|byte| row[*byte] = dice());
            row
        }).collect();
        let bytes = check(&rows);
        prop_assert!(bytes <= HEADER_BYTES + count * ROW_BYTES);
    }

    #[test]
    fn any_bytes_are_a_block_or_none(
        mut bytes in prop::collection::vec(any::<u8>(), 0..2_000),
        zeros in 0..=WORDS,
        rows in 0..=BLOCK_ROWS,
    ) {
        for byte in bytes.iter_mut().take(zeros) {
            *byte = 0;
        }
        let last = Ids::parse(&bytes, rows).and_then(|ids| Some(ids.get(rows.checked_sub(1)?)));
        if let Some(block) = Block::parse(&bytes, rows) {
            prop_assert!(block.bytes() + SLACK <= bytes.len());
            let mut back = vec![0; rows * ROW_BYTES];
            block.unpack(&mut back);
            if rows > 0 {
                prop_assert_eq!(last.map(u128::to_le_bytes), block.row(rows - 1).first_chunk().copied());
                prop_assert_eq!(&block.row(rows - 1)[..], &back[(rows - 1) * ROW_BYTES..]);
            }
        }
    }
}

//! Measures the time to append a record of 64 bytes with two keys, and to write it to a chapter.
//!
//! Run it with `cargo bench -p quorate-journal`.
#![expect(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "a benchmark reads the clock and prints its results"
)]

use std::sync::Arc;
use std::time::{Duration, Instant};

use journal::{ChapterSize, Journal, PageCache};

const RECORDS: u64 = 1 << 22;

fn main() {
    let mut journal = Journal::new(ChapterSize::default(), PageCache::new(0));
    let [mut appending, mut writing] = [Duration::ZERO; 2];
    while journal.len() < RECORDS {
        let began = Instant::now();
        while journal.due_chapter().is_none() {
            let keys = [7_919, 104_729].map(|step| (journal.len() * step % 10_000).to_le_bytes());
            let appended = journal.append(keys, std::hint::black_box(&[7; 64]));
            appended.expect("the record is small");
        }
        appending += began.elapsed();
        let (began, mut chapter) = (Instant::now(), Vec::with_capacity(8 << 20));
        while !journal.next_chapter_piece(1 << 20, &mut chapter) {}
        writing += began.elapsed();
        let attached = journal.attach_chapter(journal.chapters(), Arc::new(chapter));
        attached.expect("the chapter is the journal's own");
    }
    let [appending, writing] = [appending, writing].map(|all| all.as_nanos() / u128::from(RECORDS));
    println!(
        "append: {appending} ns for each record; write a chapter: {writing} ns for each record"
    );
}

//! The checks that a slow or absent object store delays only the requests that need it.

use std::sync::atomic::{AtomicBool, Ordering};

use ledger::status::CreateTransferStatus::Exists;

use super::Run;
use super::books::{Books, CHAPTER};
use super::site::Site;
use crate::error::BenchError;
use crate::payments::{self, scatter};
use crate::text::{duration, grouped};

const SECOND: u64 = 1_000_000_000;

/// The flags of a node that keeps as little as possible on its disk.
pub(super) const SMALL_DISK: &str = "--cold-disk=0 --snapshot-after=64MiB --log-keep=128MiB";

/// Fills the books, waits until their first half is only in the store, and empties the node's cache.
fn age(run: &Run<'_>, site: &mut Site) -> Result<Books, BenchError> {
    site.found(&[])?;
    let mut books = Books::open(site.client()?, false)?;
    books.fill(run.size, || ())?;
    site.until_evicted(run.size / 4)?;
    site.restart()?;
    Ok(books)
}

pub(super) fn retries(run: &mut Run<'_>) -> Result<(), BenchError> {
    let bucket = run.settings.bucket.as_ref().ok_or(BenchError::Option {
        option: "--bucket",
        given: "nothing".to_owned(),
        wanted: "a bucket at an endpoint on this machine, which a relay can slow down",
    })?;
    let mut site = Site::new(run.settings, 1, Some(bucket), SMALL_DISK)?;
    let mut books = age(run, &mut site)?;
    site.store.relay(100.0)?;
    site.restart()?;
    let (payer, old) = (site.client()?, books.through(site.client()?));
    let (quiet, is_over) = (
        if run.settings.is_quick { 2 } else { 15 },
        AtomicBool::new(false),
    );
    let mut pay = |goes_on: &dyn Fn(u64) -> bool| books.pay((&payer, site.clock), false, goes_on);
    pay(&|elapsed| elapsed < quiet * SECOND / 2)?;
    let mut alone = pay(&|elapsed| elapsed < quiet * SECOND)?;
    let (began, rows) = (site.clock.now(), run.size / 4);
    let count = if run.settings.is_quick {
        3_000
    } else {
        100_000
    };
    let beside = std::thread::scope(|scope| {
        let retries = scope.spawn(|| {
            let repeated = old.repeat((0..count).map(|nth| scatter(nth, rows)));
            is_over.store(true, Ordering::Relaxed);
            repeated
        });
        let beside = pay(&|_| !is_over.load(Ordering::Relaxed));
        let panicked = |_| BenchError::Thread { thread: "retries" };
        retries.join().map_err(panicked)?.and(beside)
    })?;
    let took = duration(site.clock.now() - began);
    alone += pay(&|elapsed| elapsed < quiet * SECOND)?;
    let reads = site.number(0, "/history/remote_reads");
    let text = format!(
        "{} old transfers answered `exists` in {took}, with {reads} reads from the store",
        grouped(count)
    );
    run.demand(reads > 0, &text);
    let [alone, beside] = [alone, beside].map(|it| it.value_at_quantile(0.99));
    let text = format!(
        "the p99 of payments was {} beside them, and {} alone",
        duration(beside),
        duration(alone)
    );
    run.expect(5 * beside < 6 * alone, &text);
    site.nodes.close()
}

pub(super) fn outage(run: &mut Run<'_>) -> Result<(), BenchError> {
    let mut site = Site::new(run.settings, 1, None, SMALL_DISK)?;
    site.store.allow_outages()?;
    let mut books = age(run, &mut site)?;
    let (before, seconds) = (books.next, if run.settings.is_quick { 5 } else { 600 });
    site.store.set_away(true)?;
    let payer = (&site.client()?, site.clock);
    // These need the store, and share the payments' client as the callers of the HTTP API do.
    let repeats = books.begin_repeats(payer.0, (1..=16).map(|nth| scatter(nth, run.size / 4)))?;
    let latencies = books.pay(payer, true, |elapsed| elapsed < seconds * SECOND)?;
    let text = format!(
        "{} transfers, among them posts of the oldest holds, were created in {seconds} s without the store; p99 {}",
        grouped(books.next - before),
        duration(latencies.value_at_quantile(0.99))
    );
    run.demand(true, &text);
    site.store.set_away(false)?;
    for repeat in repeats {
        payments::expect(repeat, Exists)?;
    }
    books.prove(0..run.size)?;
    let rows = books.next - 32 * CHAPTER;
    site.until("the store catching up", |site| {
        site.number(0, "/history/rows_stored") >= rows
    })?;
    run.demand(
        true,
        "the store has caught up, and the oldest transfers answer again",
    );
    site.nodes.close()
}

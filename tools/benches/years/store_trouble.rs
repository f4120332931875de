//! The checks that a slow or absent object store delays only the requests that need it.

use std::time::Duration;

use crate::books::{Books, CHAPTER, all_exist, steady};
use crate::checks::CheckRun;
use crate::site::Site;
use bench::driver::scatter;
use bench::driver::session::{TIMEOUT, failed};
use bench::error::BenchError;
use bench::text::{duration, grouped};

/// The flags of a node that keeps as little as possible on its disk.
pub(crate) const SMALL_DISK: &str = "--cold-disk=0 --snapshot-after=64MiB --log-keep=128MiB";

/// Fills the ledger, waits until its first half is only in the store, and empties the node's cache.
fn age(run: &CheckRun<'_>, site: &mut Site) -> Result<Books, BenchError> {
    site.found(&[])?;
    let mut books = Books::open(site.session()?, false)?;
    books.fill(run.size, || ())?;
    site.until_evicted(run.size / 4)?;
    site.restart()?;
    Ok(books)
}

pub(crate) fn retries(run: &mut CheckRun<'_>) -> Result<(), BenchError> {
    let bucket = run.settings.bucket.as_ref().ok_or(BenchError::Option {
        option: "--bucket",
        given: "nothing".to_owned(),
        wanted: "a bucket at an endpoint on this machine, which a relay can slow down",
    })?;
    let mut site = Site::new(run.settings, 1, Some(bucket), SMALL_DISK)?;
    let mut books = age(run, &mut site)?;
    site.store.relay(100.0)?;
    site.restart()?;
    let (payer, old) = (site.session()?, books.through(site.session()?));
    let quiet = Duration::from_secs(if run.settings.is_quick { 2 } else { 15 });
    let mut pay = |driver| books.pay(&payer, &driver, false);
    pay(steady(site.clock).lasting(quiet / 2))?;
    let mut alone = pay(steady(site.clock).lasting(quiet))?;
    let (began, rows) = (site.clock.now(), run.size / 4);
    let count = if run.settings.is_quick {
        3_000
    } else {
        100_000
    };
    let driver = steady(site.clock);
    let beside = std::thread::scope(|scope| {
        let retries = scope.spawn(|| {
            let repeated = old.repeat((0..count).map(|nth| scatter(nth, rows)));
            driver.finish();
            repeated
        });
        let beside = pay(driver.clone());
        let panicked = |_| BenchError::Thread { thread: "retries" };
        retries.join().map_err(panicked)?.and(beside)
    })?;
    let took = duration(site.clock.now() - began);
    alone += pay(steady(site.clock).lasting(quiet))?;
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

pub(crate) fn outage(run: &mut CheckRun<'_>) -> Result<(), BenchError> {
    let mut site = Site::new(run.settings, 1, None, SMALL_DISK)?;
    site.store.allow_outages()?;
    let mut books = age(run, &mut site)?;
    let (before, seconds) = (books.next, if run.settings.is_quick { 5 } else { 600 });
    site.store.set_away(true)?;
    let payer = site.client()?;
    // These repeats of old transfers need the object store. They share one client with the
    // payments, as callers of the HTTP API do.
    let repeat = |nth| payer.create_transfers(&[books.transfer(scatter(nth, run.size / 4))]);
    let repeats: Result<Vec<_>, _> = (1..=16).map(repeat).collect();
    let driver = steady(site.clock).lasting(Duration::from_secs(seconds));
    let latencies = books.pay(&payer.clone().into(), &driver, true)?;
    let text = format!(
        "{} transfers, among them posts of the oldest holds, were created in {seconds} s without the store; p99 {}",
        grouped(books.next - before),
        duration(latencies.value_at_quantile(0.99))
    );
    run.demand(true, &text);
    site.store.set_away(false)?;
    for repeat in repeats.map_err(failed)? {
        all_exist(&repeat.wait_for(TIMEOUT).map_err(failed)?)?;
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

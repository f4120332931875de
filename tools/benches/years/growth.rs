//! The checks that the costs of one node do not grow with its history.

use ledger::account::Account;

use crate::books::{Books, CHAPTER};
use crate::checks::CheckRun;
use crate::site::{Footprint, KEPT_EVERY, Site};
use bench::driver::fill;
use bench::error::BenchError;
use bench::text::{bytes, duration, grouped, short};

const SECOND: u64 = 1_000_000_000;
const GB: u64 = 1_000_000_000;

/// The number of restarts in a full run, which reports their median time.
const RESTARTS: usize = 7;

/// The flags that make a node's uploaded log expire soon from the object store, so that a long run fits on a small
/// disk.
const FLAGS: &str = "--cold-disk=4GiB --snapshot-after=1GiB --log-keep=2GiB --cold-compression=lz4 \
    --cold-retention=expire:20s --cold-chores-every=10s --cold-grace=60s";

/// The flags that replace the first three of `FLAGS` in a quick run.
const QUICK_FLAGS: &str = "--cold-disk=64MiB --snapshot-after=32MiB --log-keep=64MiB";

/// The measurements taken while one range of transfers was sent.
#[derive(Clone, Copy)]
struct Stretch {
    rate: f64,
    processor_ns: f64,
    mean_resident_bytes: u64,
    peak: Footprint,
}

fn open(run: &CheckRun<'_>, has_keys: bool, more: &str) -> Result<Site, BenchError> {
    let flags = if run.settings.is_quick {
        QUICK_FLAGS
    } else {
        FLAGS
    };
    let mut site = Site::new(run.settings, 1, None, &format!("{flags} {more}"))?;
    if has_keys {
        site.use_keys()?;
    }
    site.found(&[]).map(|()| site)
}

/// Sends transfers until the ledger has `end` of them, and samples the node's resource usage once a
/// second.
fn stretch(
    run: &CheckRun<'_>,
    site: &Site,
    books: &mut Books,
    end: u64,
) -> Result<Stretch, BenchError> {
    let (count, began, used) = (end - books.next, site.clock.now(), site.processor_ns());
    let (mut peak, mut resident, mut looks) = (Footprint::default(), 0, 0);
    books.fill(end, || {
        if site.clock.now() >= began + looks * SECOND {
            let now = site.footprint();
            (peak, resident, looks) = (peak.max(now), resident + now.resident_bytes, looks + 1);
            site.forget();
        }
    })?;
    let stretch = Stretch {
        rate: count as f64 * 1e9 / (site.clock.now() - began) as f64,
        processor_ns: (site.processor_ns() - used) as f64 / count as f64,
        mean_resident_bytes: resident / looks.max(1),
        peak,
    };
    run.note(&format!(
        "{:>13} transfers: {}/s, {:.0} ns of processor time each, {} resident, {} of files, {} mappings",
        grouped(end),
        short(stretch.rate),
        stretch.processor_ns,
        bytes(stretch.mean_resident_bytes),
        bytes(peak.file_bytes),
        peak.mappings,
    ));
    Ok(stretch)
}

/// Restarts the node directly after each of its next snapshots, and returns the median time.
///
/// A restart reads the log and the snapshot. Under full load their sizes differ by a factor of two
/// from one snapshot to the next, so that a single restart says little.
fn restart_ns(run: &CheckRun<'_>, site: &mut Site, books: &mut Books) -> Result<u64, BenchError> {
    let snapshots = |site: &Site| site.number(0, "/counters/images");
    let mut times = Vec::new();
    for _ in 0..if run.settings.is_quick { 2 } else { RESTARTS } {
        let before = snapshots(site);
        while snapshots(site) == before {
            books.fill(books.next + 4 * CHAPTER, || ())?;
            site.forget();
        }
        let time = site.restart()?;
        run.note(&format!(
            "{:>13} transfers: a restart takes {} and {} of processor time, and reads {} from the disk",
            grouped(books.next),
            duration(time),
            duration(site.processor_ns()),
            bytes(site.disk_read_bytes()),
        ));
        times.push(time);
    }
    times.sort_unstable();
    Ok(times[times.len() / 2])
}

pub(crate) fn rising(run: &mut CheckRun<'_>) -> Result<(), BenchError> {
    let mut site = open(run, true, "")?;
    let mut books = Books::open(site.session()?, false)?;
    let (step, mut peak, mut measured) = (run.size / 40, Footprint::default(), Vec::new());
    for nth in 1..=40 {
        let end = (nth * step).max(books.next + step / 2);
        let last = stretch(run, &site, &mut books, end)?;
        peak = peak.max(last.peak);
        if nth == 2 || nth == 40 {
            measured.push((last, restart_ns(run, &mut site, &mut books)?));
        }
    }
    let kept = if run.settings.is_quick {
        0
    } else {
        run.size / 2 / CHAPTER / KEPT_EVERY
    };
    let first = kept * KEPT_EVERY * CHAPTER + CHAPTER;
    site.until_evicted(first + CHAPTER)?;
    books.prove(first..first + CHAPTER)?;
    run.demand(
        true,
        "the oldest transfers answer from the store as they were sent",
    );
    let ((early, early_restart), (late, late_restart)) = (measured[0], measured[1]);
    let rate = late.rate / early.rate;
    run.expect(
        rate >= 0.9,
        &format!("the rate is {rate:.2} times the early one"),
    );
    let memory = late.mean_resident_bytes as f64 / early.mean_resident_bytes as f64;
    run.expect(
        memory <= 1.1,
        &format!("the memory is {memory:.2} times the early one"),
    );
    let restarts = [late_restart, early_restart].map(duration);
    let text = format!(
        "a restart takes {}, and took {} early",
        restarts[0], restarts[1]
    );
    run.expect(late_restart * 10 <= early_restart * 11, &text);
    let text = format!(
        "at most {} of files were beside the log",
        bytes(peak.file_bytes)
    );
    run.demand((1..15 * GB).contains(&peak.file_bytes), &text);
    let Footprint {
        chapters,
        mappings,
        descriptors,
        ..
    } = peak;
    let text = format!(
        "at most {chapters} chapters were mapped, with {mappings} mappings and {descriptors} descriptors"
    );
    run.demand(
        (1..2_200).contains(&chapters) && mappings < 65_530 / 4,
        &text,
    );
    site.nodes.close()
}

pub(crate) fn random(run: &mut CheckRun<'_>) -> Result<(), BenchError> {
    let (tenth, mut rates) = (run.size / 10, Vec::new());
    // The cache has room for the index entries of all ids, and for merging a quarter of those
    // entries.
    let cache = format!("--history-cache={}", run.size * 13 + (64 << 20));
    for (has_random_ids, tenths) in [(false, 2), (true, 10)] {
        let site = open(run, false, &cache)?;
        let mut books = Books::open(site.session()?, has_random_ids)?;
        for nth in 1..=tenths {
            rates.push(stretch(run, &site, &mut books, nth * tenth)?.rate);
        }
        books.prove(0..7 * CHAPTER)?;
        site.nodes.close()?;
    }
    let (of_second, of_rising) = (rates[11] / rates[3], rates[11] / rates[1]);
    let text = format!("the last tenth has {of_second:.2} times the rate of the second");
    run.expect(of_second >= 0.8, &text);
    let text = format!("the last tenth has {of_rising:.2} times the rate of rising ids");
    run.expect(of_rising >= 0.5, &text);
    Ok(())
}

pub(crate) fn accounts(run: &mut CheckRun<'_>) -> Result<(), BenchError> {
    let mut site = Site::new(
        run.settings,
        1,
        None,
        "--snapshot-after=16MiB --log-keep=1GiB",
    )?;
    site.found(&[&format!("--accounts-max={}", run.size + 1)])?;
    let mut books = Books::open(site.session()?, false)?;
    let account = |id: u64| Account::new(id.into(), 1, 1);
    fill(&books.session, (10_001..=run.size).map(account), || Ok(()))?;
    // Wait for three snapshots, because only the last two are certain to have begun after all accounts were
    // created.
    let mut ends = Vec::new();
    while ends.len() < 4 {
        let written = site.number(0, "/counters/image_bytes");
        if ends.last().is_none_or(|(before, _)| *before < written) {
            ends.push((written, books.next));
        }
        books.spread(run.size, CHAPTER)?;
        site.forget();
    }
    let (size, transfers) = (ends[3].0 - ends[2].0, ends[3].1 - ends[2].1);
    let text = format!(
        "a snapshot of {} accounts has {}",
        grouped(run.size),
        bytes(size)
    );
    run.expect(size < 40 * run.size, &text);
    let text = format!("snapshots cost {} bytes a transfer", size / transfers);
    run.expect(size <= 64 * transfers, &text);
    let restart = site.restart()?;
    run.expect(
        restart < 120 * SECOND,
        &format!("a restart takes {}", duration(restart)),
    );
    let found = books.session.lookup_accounts(&[run.size.into()])?.len();
    run.demand(found == 1, "the last account is there after the restart");
    site.nodes.close()
}

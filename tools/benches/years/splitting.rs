//! The check that the cost of splitting a group does not grow with the number of its past transfers.

use crate::books::Books;
use crate::checks::CheckRun;
use crate::site::Site;
use crate::store_trouble::SMALL_DISK;
use bench::error::BenchError;
use bench::host::bytes_below;
use bench::text::{bytes, duration};

/// The number of transfers in the small group that serves as the baseline.
const FEW: u64 = 1_000_000;

/// The number of splits. The check uses their median duration.
const SPLITS: u32 = 5;

pub(crate) fn split(run: &mut CheckRun<'_>) -> Result<(), BenchError> {
    let (few, many) = (median_split(run, FEW)?, median_split(run, run.size)?);
    run.expect(
        many <= 2 * few,
        &format!(
            "the long history takes {:.2} times as long",
            many as f64 / few as f64
        ),
    );
    Ok(())
}

/// Fills a ledger with this many transfers, and splits it off into a new group several times. Returns
/// the median duration of a split, in nanoseconds.
fn median_split(run: &mut CheckRun<'_>, transfers: u64) -> Result<u64, BenchError> {
    let mut site = Site::new(run.settings, 1, None, SMALL_DISK)?;
    site.found(&[])?;
    let mut books = Books::open(site.session()?, false)?;
    books.fill(transfers, || ())?;
    site.until_evicted(transfers.saturating_sub(FEW) / 2)?;
    site.command(&["status", "--until=healthy"])?;
    let mut times = Vec::new();
    for last in (1..=SPLITS).rev() {
        let began = site.clock.now();
        site.command(&["cluster", "split", &format!("--ledgers=1..{last}")])?;
        times.push(site.clock.now() - began);
    }
    run.note(&format!(
        "with {transfers} transfers, the splits take {}",
        Vec::from_iter(times.iter().copied().map(duration)).join(", ")
    ));
    books.prove(0..transfers)?;
    let now = site.clock.started_unix_ms() * 1_000_000 + site.clock.now();
    books.fill(transfers + 2 * crate::books::HOLDS, || ())?;
    site.until("a restore point", |site| {
        site.command(&["status"])
            .is_ok_and(|it| it["backup"]["newest_ns"].as_u64() > Some(now))
    })?;
    if let cold::location::Location::Folder(store) = &site.store.location
        && transfers > FEW
    {
        let [old, new] =
            [0, SPLITS].map(|group| bytes_below(&store.join(format!("v2/{group:016x}/chapters"))));
        // The new group shares the old history with its parent. It uploads its own copy only of the
        // recent chapter files, which hold fewer than two million rows.
        run.demand(
            new < old / transfers * 2 * FEW,
            &format!(
                "the store has {} of chapters for the old group, and {} for the new one",
                bytes(old),
                bytes(new)
            ),
        );
    }
    times.sort_unstable();
    Ok(times[times.len() / 2])
}

//! The checks that the oldest transfers stay readable after disk replacements, upgrades and
//! restores.

use super::CheckRun;
use super::books::{Books, CHAPTER};
use super::site::Site;
use super::store_trouble::SMALL_DISK;
use crate::basics::error::BenchError;
use crate::basics::host::bytes_below;
use crate::basics::text::{bytes, duration};
use crate::driver::Driver;

const SECOND: u64 = 1_000_000_000;

/// The flags that every version knows.
const OLD_FLAGS: &str = "--image-after=64MiB --log-keep=128MiB";

/// Waits until every running node has applied what was committed before the call.
fn until_equal(site: &mut Site) -> Result<u64, BenchError> {
    let commits = site
        .nodes
        .running()
        .map(|node| site.number(node, "/groups/0/commit"));
    let commit = commits.max().unwrap_or(0);
    site.until("the nodes catching up", |site| {
        site.nodes
            .running()
            .all(|node| site.has_caught_up(node, commit))
    })
}

pub(super) fn newcomer(run: &mut CheckRun<'_>) -> Result<(), BenchError> {
    let mut site = Site::new(run.settings, 3, None, SMALL_DISK)?;
    site.found(&[])?;
    let mut books = Books::open(site.session()?, false)?;
    books.fill(run.size, || ())?;
    site.until_evicted(run.size / 4)?;
    let answers = books.prove(0..run.size)?;
    site.nodes.kill(&[2])?;
    site.nodes.wipe(2)?;
    site.nodes.format(2, &[])?;
    site.start(2, &["--lost-disk"])?;
    let took = until_equal(&mut site)?;
    let size = bytes(bytes_below(&site.nodes.folder_of(2)));
    let text = format!(
        "the newcomer votes after {}, with {size} on its disk",
        duration(took)
    );
    run.expect(took < 60 * SECOND, &text);
    // Node 0 misses the next writes, and then node 1 is killed. Only the new node then has the
    // newest entries, so it must become leader when node 0 returns.
    site.nodes.kill(&[0])?;
    books.fill(books.next + CHAPTER, || ())?;
    site.nodes.kill(&[1])?;
    site.start(0, &[])?;
    let reads = |site: &Site| {
        [0, 2]
            .map(|it| site.number(it, "/history/remote_reads"))
            .iter()
            .sum::<u64>()
    };
    books.look_up([12_345].into_iter())?;
    let of_lookup = reads(&site);
    books.statement()?;
    let of_statement = reads(&site) - of_lookup;
    let text = format!(
        "the oldest lookup took {of_lookup} reads from the store, and a statement with 45 lines {of_statement}"
    );
    // In a quick run the new node may have received everything through the log, and so may need no
    // read from the object store.
    let least = u64::from(!run.settings.is_quick);
    run.demand((least..=12).contains(&of_lookup), &text);
    run.demand(
        books.prove(0..run.size)? == answers,
        "the answers are the same as before",
    );
    site.nodes.close()
}

pub(super) fn upgrade(run: &mut CheckRun<'_>) -> Result<(), BenchError> {
    let older = run.settings.older.clone().ok_or(BenchError::Option {
        option: "--older",
        given: "nothing".to_owned(),
        wanted: "the binary of a released version",
    })?;
    let mut site = Site::new(run.settings, 3, None, OLD_FLAGS)?;
    let newer = std::mem::replace(&mut site.nodes.program, older);
    site.found(&[])?;
    let client = site.client()?;
    let mut books = Books::open(client.clone().into(), true)?;
    books.fill(run.size, || ())?;
    let answers = books.prove(0..run.size)?;
    site.nodes.program = newer;
    site.nodes.flags.push("--cold-disk=0".to_owned());
    let (driver, payer) = (Driver::new(site.clock, None), client.into());
    std::thread::scope(|scope| {
        let paid = scope.spawn(|| books.pay(&payer, &driver, false));
        let rolled = roll(&mut site);
        driver.finish();
        let panicked = |_| BenchError::Thread { thread: "payer" };
        rolled.and(paid.join().map_err(panicked)?)
    })?;
    books.fill(books.next + 64 * CHAPTER, || ())?;
    site.until_evicted(run.size)?;
    let text = "the old version's transfers are only in the store, and answer the same";
    run.demand(books.prove(0..run.size)? == answers, text);
    site.command(&["status", "--until=healthy"])?;
    site.nodes.stop(&[0, 1, 2])?;
    for (flags, how) in [
        (&[][..], "with a copy of its history"),
        (&["--in-place"], "in place"),
    ] {
        let mut restored = Site::new(run.settings, 1, None, SMALL_DISK)?;
        restored.nodes.restore(&site.store.address(), None, flags)?;
        let previous = flags
            .first()
            .map(|_| format!("--cold-previous={}", site.store.address()));
        restored.nodes.flags.extend(previous);
        restored.start_all()?;
        let mut books = books.through(restored.session()?);
        let text = format!("a cluster that was restored {how} answers the same");
        run.demand(books.prove(0..run.size)? == answers, &text);
        let has_copied = |site: &Site| site.number(0, "/history/rows_stored") >= run.size;
        restored.until("the new store getting the old history", has_copied)?;
        restored.nodes.close()?;
    }
    site.nodes.close()
}

/// Restarts each node with the new version, and raises the cluster's format level.
fn roll(site: &mut Site) -> Result<(), BenchError> {
    for node in 0..site.nodes.count() {
        site.nodes.stop(&[node])?;
        site.start(node, &[])?;
        until_equal(site)?;
    }
    site.command(&["upgrade"]).map(drop)
}

//! The check that the oldest transfers stay readable after the replacement of a disk.

use crate::books::{Books, CHAPTER};
use crate::checks::CheckRun;
use crate::site::Site;
use crate::store_trouble::SMALL_DISK;
use bench::error::BenchError;
use bench::host::bytes_below;
use bench::text::{bytes, duration};

const SECOND: u64 = 1_000_000_000;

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

pub(crate) fn newcomer(run: &mut CheckRun<'_>) -> Result<(), BenchError> {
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

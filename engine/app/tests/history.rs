//! Tests of a journal with old records in an object store (a folder). The records are read by key and by position,
//! damaged, and repaired.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_app::{App, ByteSize, Context, Host, Order, Unavailable, View};
use rkyv::{Archive, Archived, Deserialize, Serialize};

use crate::cluster::{Cluster, done, wait_until};

/// The number of records after which the first eight chapters (files of 64 records each) count as old history.
const RECORDS: u64 = 26 * 64;

/// An application that appends each given number to its journal under two keys: "all", and the number's last digit.
#[derive(Archive, Serialize, Deserialize, Default, Hash)]
struct Numbers {
    count: u64,
}

#[derive(Archive, Serialize, Deserialize)]
enum Query {
    At(u64),
    Newest { key: String, before: u64 },
}

impl App for Numbers {
    const NAME: &'static str = "numbers";
    const VERSION: u32 = 1;
    /// A number to append, or `None` with padding that only lengthens the log.
    type Command = (Option<u64>, Vec<u8>);
    type Reply = u64;
    type Query = Query;
    type Answer = Vec<u64>;
    type Record = u64;

    fn apply(&mut self, at: &mut Context<'_, Self>, command: &Archived<Self::Command>) -> u64 {
        if let Some(number) = command.0.as_ref().map(|number| number.to_native()) {
            let digit = (number % 10).to_string();
            at.append(["all", digit.as_str()], &number)
                .expect("a number is small");
            self.count += 1;
        }
        self.count
    }

    fn query(&self, at: &View<'_, Self>, query: &Archived<Query>) -> Result<Vec<u64>, Unavailable> {
        let found = match query {
            ArchivedQuery::At(position) => Vec::from_iter(at.record(position.to_native())?),
            ArchivedQuery::Newest { key, before } => {
                at.records_of(key, ..before.to_native(), Order::NewestFirst, 100)?
            }
        };
        Ok(found.into_iter().map(|stored| stored.record).collect())
    }
}

fn find(folder: &Path, ending: &str) -> Option<PathBuf> {
    let mut paths = folder.read_dir().ok()?.flatten().map(|entry| entry.path());
    paths.find_map(|path| match path.ends_with(ending) {
        true => Some(path),
        false => find(&path, ending),
    })
}

/// The only node of a cluster, and its store.
struct Site(Cluster);

impl Site {
    /// Returns a stopped node whose first eight chapters are only in the store.
    fn evicted() -> Self {
        let site = Self(Cluster::new(1, 1));
        fs::create_dir(site.store()).expect("a folder");
        let host = site.start(Some(ByteSize(0)));
        let commands = (0..RECORDS).map(|number| (Some(number), Vec::<u8>::new()));
        assert_eq!(
            done(host.client().submit_all(commands)).pop(),
            Some(Ok(RECORDS))
        );
        wait_until("the oldest chapters are evicted", || {
            // A chapter (a file of old records) stays on the disk until no snapshot needs it, so write padding that
            // causes new snapshots.
            let padding = (None::<u64>, vec![0_u8; 8 << 10]);
            assert_eq!(done(host.client().submit(padding)), Ok(RECORDS));
            (0..8)
                .all(|chapter| site.on_disk(chapter).is_none() && site.in_store(chapter).is_some())
        });
        drop(host);
        site
    }

    fn store(&self) -> PathBuf {
        self.0.dir.path().join("store")
    }

    fn start(&self, disk: Option<ByteSize>) -> Host<Numbers> {
        let builder = self
            .0
            .builder(1)
            .cold(format!("file://{}", self.store().display()));
        let builder = builder.cold_every(Duration::from_millis(100));
        let builder = match disk {
            None => builder,
            Some(disk) => builder.cold_disk(disk),
        };
        builder.start().expect("the node starts")
    }

    fn on_disk(&self, chapter: u64) -> Option<PathBuf> {
        find(
            &self.0.folder(1),
            &format!("chapter-00000000-{chapter:020}"),
        )
    }

    fn in_store(&self, chapter: u64) -> Option<PathBuf> {
        find(&self.store(), &format!("{:012x}/{chapter:020}-0-0", 0))
    }
}

/// Reads a record of every chapter by its position, and all records of two keys in pages.
fn read_back(host: &Host<Numbers>) {
    let client = host.client();
    for position in (0..RECORDS).step_by(63) {
        assert_eq!(done(client.query(Query::At(position))), Ok(vec![position]));
    }
    assert_eq!(done(client.query(Query::At(RECORDS))), Ok(Vec::new()));
    for (key, first, step) in [("all", 0, 1), ("3", 3, 10), ("none", RECORDS, 1)] {
        let mut found = Vec::new();
        loop {
            let (key, before) = (key.to_owned(), found.last().copied().unwrap_or(u64::MAX));
            let page = done(client.query(Query::Newest { key, before })).expect("a page");
            if page.is_empty() {
                break;
            }
            found.extend(page);
        }
        found.reverse();
        assert_eq!(
            found,
            Vec::from_iter((first..RECORDS).step_by(step)),
            "{key}"
        );
    }
}

#[test]
fn evicted_records_are_read_from_the_store_and_each_copy_repairs_the_other() {
    let site = Site::evicted();
    let host = site.start(Some(ByteSize(0)));
    read_back(&host);
    drop(host);

    let host = site.start(None);
    wait_until("a disk without a limit has the chapters again", || {
        (0..8).all(|chapter| site.on_disk(chapter).is_some())
    });
    drop(host);
    let damaged = site.on_disk(2).expect("it was fetched");
    let intact = fs::read(&damaged).expect("it can be read");
    let mut bytes = intact.clone();
    bytes[100] ^= 1;
    fs::write(&damaged, bytes).expect("no node uses it");
    fs::remove_file(site.in_store(5).expect("it was stored")).expect("no node uses it");

    let host = site.start(None);
    read_back(&host);
    wait_until("the disk and the store are repaired", || {
        fs::read(&damaged).is_ok_and(|bytes| bytes == intact) && site.in_store(5).is_some()
    });
}

#[test]
fn a_lost_last_copy_is_rebuilt_from_the_stored_log_and_never_taken_for_absent() {
    let site = Site::evicted();
    fs::remove_file(site.in_store(3).expect("it was stored")).expect("no node uses it");
    let host = site.start(Some(ByteSize(0)));
    read_back(&host);
    wait_until("the store has it again", || site.in_store(3).is_some());
}

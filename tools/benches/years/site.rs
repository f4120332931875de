//! The nodes and the object store of one check, and the machine's resources that they use.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use cold::location::Location;
use engine::LedgerClient;
use serde_json::Value;

use crate::checks::Settings;
use bench::clock::Clock;
use bench::driver::session::{Session, failed};
use bench::error::BenchError;
use bench::host::bytes_below;
use bench::options::Options;
use bench::progress::Phase;
use bench::testbed::store::Store;
use bench::testbed::{Cluster, PERIOD, poll, report_of, unique_cluster};

/// The time within which anything that a check waits for must happen.
const TIMEOUT: Duration = Duration::from_secs(300);

/// The age at which a check may delete an object from the store. Its upload has been verified by
/// then.
const FORGET_AFTER: Duration = Duration::from_secs(20);

/// When `forget` deletes chapters (files of past transfers) from the object store, it keeps the first
/// `KEPT` of every `KEPT_EVERY`.
pub(crate) const KEPT_EVERY: u64 = 512;
const KEPT: u64 = 16;

pub(crate) struct Site {
    // This field is dropped first, so that the nodes have ended when the store's folder is removed.
    pub(crate) nodes: Cluster,
    pub(crate) store: Store,
    pub(crate) clock: Clock,
}

/// The memory, mappings, file descriptors and disk space that a node's process uses.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Footprint {
    pub(crate) resident_bytes: u64,
    /// The number of memory-mapped chapter files, and the number of all memory mappings.
    pub(crate) chapters: u64,
    pub(crate) mappings: u64,
    pub(crate) descriptors: u64,
    /// The bytes of the data folder without the log.
    pub(crate) file_bytes: u64,
}

impl Footprint {
    /// Returns the larger value of each figure.
    pub(crate) fn max(self, other: Self) -> Self {
        Self {
            resident_bytes: self.resident_bytes.max(other.resident_bytes),
            chapters: self.chapters.max(other.chapters),
            mappings: self.mappings.max(other.mappings),
            descriptors: self.descriptors.max(other.descriptors),
            file_bytes: self.file_bytes.max(other.file_bytes),
        }
    }
}

impl Site {
    /// Prepares this many nodes without formatting them. The store is a folder unless `location` is given.
    pub(crate) fn new(
        settings: &Settings,
        replicas: u32,
        location: Option<&Location>,
        flags: &str,
    ) -> Result<Self, BenchError> {
        let (clock, data_dir) = (Clock::start(), settings.data_dir.as_deref());
        let options = Options {
            replicas,
            program: Some(env!("CARGO_BIN_EXE_quorate").into()),
            data_dir: settings.data_dir.clone(),
            io: settings.io,
            ..Options::default()
        };
        let cluster = unique_cluster(clock);
        let mut nodes = Cluster::new(&options, cluster)?;
        nodes.ignores_variables = true;
        nodes.flags = flags.split_whitespace().map(str::to_owned).collect();
        Ok(Self {
            nodes,
            store: Store::new(location, data_dir, cluster)?,
            clock,
        })
    }

    /// Formats and starts all nodes, with these flags for `quorate format`.
    pub(crate) fn found(&mut self, flags: &[&str]) -> Result<(), BenchError> {
        self.nodes.format_all(flags)?;
        self.start_all()
    }

    pub(crate) fn start_all(&mut self) -> Result<(), BenchError> {
        (0..self.nodes.count()).try_for_each(|node| self.start(node, &[]))
    }

    /// Starts a node with at most 4,096 descriptors.
    pub(crate) fn start(&mut self, node: usize, more: &[&str]) -> Result<(), BenchError> {
        let mut command = Command::new("sh");
        command.args(["-c", r#"ulimit -n 4096 && exec "$0" "$@""#]);
        command.arg(&self.nodes.program);
        let cold = format!("--cold={}", self.store.address());
        let flags = [&[cold.as_str()], more].concat();
        self.nodes.start_as(command, node, &flags)
    }

    /// Makes the nodes encrypt their disks.
    pub(crate) fn use_keys(&mut self) -> Result<(), BenchError> {
        let file = self.nodes.folder().join("keys");
        report_of(self.nodes.command().args(["keys", "new"]).arg(&file))?;
        self.nodes
            .flags
            .push(format!("--keys=file:{}", file.display()));
        Ok(())
    }

    pub(crate) fn command(&self, words: &[&str]) -> Result<Value, BenchError> {
        report_of(&mut self.nodes.remote_command(words))
    }

    pub(crate) fn client(&self) -> Result<LedgerClient, BenchError> {
        LedgerClient::new(self.nodes.layout()).map_err(failed)
    }

    pub(crate) fn session(&self) -> Result<Session, BenchError> {
        self.client().map(Session::from)
    }

    /// Returns the number at a JSON pointer in a node's status, or 0 if there is none.
    pub(crate) fn number(&self, node: usize, pointer: &str) -> u64 {
        let status = self.nodes.status(node).unwrap_or_default();
        let number = status.first().and_then(|it| it.pointer(pointer)?.as_u64());
        number.unwrap_or(0)
    }

    /// Returns whether a node has everything that was committed just before the call, and may vote.
    pub(crate) fn has_caught_up(&self, node: usize, commit: u64) -> bool {
        let group = self.nodes.groups(node).and_then(|mut all| all.pop());
        group.is_some_and(|group| {
            group["applied"].as_u64() >= Some(commit.max(1))
                && group["damage"] == "none"
                && group["unconfirmed"] != true
        })
    }

    /// Waits until `has_happened` returns true, and returns the nanoseconds that this took.
    pub(crate) fn until(
        &mut self,
        what: &str,
        mut has_happened: impl FnMut(&Self) -> bool,
    ) -> Result<u64, BenchError> {
        let began = self.clock.now();
        poll(TIMEOUT, PERIOD, || match has_happened(self) {
            true => Ok(Ok(())),
            false => (self.nodes.check(Phase::Settle)).map(|()| Err(what.to_owned())),
        })?;
        Ok(self.clock.now() - began)
    }

    /// Waits until the first node has evicted this many of the oldest rows from its disk.
    pub(crate) fn until_evicted(&mut self, rows: u64) -> Result<(), BenchError> {
        let has_left = |site: &Self| site.number(0, "/history/rows_elsewhere") >= rows;
        self.until("old history leaving the disk", has_left)
            .map(drop)
    }

    /// Kills the only node, and returns the nanoseconds from its start until it answers.
    pub(crate) fn restart(&mut self) -> Result<u64, BenchError> {
        let commit = self.number(0, "/groups/0/commit");
        self.nodes.kill(&[0])?;
        let began = self.clock.now();
        self.start(0, &[])?;
        self.until("a restart", |site| site.has_caught_up(0, commit))?;
        self.session()?.lookup_accounts(&[1])?;
        Ok(self.clock.now() - began)
    }

    /// Returns the resources that the first node uses now.
    pub(crate) fn footprint(&self) -> Footprint {
        let process = PathBuf::from(format!("/proc/{}", self.nodes.pid(0).as_raw_nonzero()));
        let text = |name| text_of(&process.join(name));
        let pages = text("statm")
            .split(' ')
            .nth(1)
            .and_then(|it| it.parse().ok());
        let folder = self.nodes.folder_of(0);
        let logs = files_in(&folder).filter(|path| path.join("archive").is_dir());
        Footprint {
            resident_bytes: pages.unwrap_or(0_u64) * rustix::param::page_size() as u64,
            chapters: self.number(0, "/history/chapters_mapped"),
            mappings: text("maps").lines().count() as u64,
            descriptors: files_in(&process.join("fd")).count() as u64,
            file_bytes: logs.map(|core| bytes_below(&core.join("archive"))).sum(),
        }
    }

    /// Returns the nanoseconds of processor time that the first node has used.
    pub(crate) fn processor_ns(&self) -> u64 {
        let stat = format!("/proc/{}/stat", self.nodes.pid(0).as_raw_nonzero());
        let stat = text_of(Path::new(&stat));
        let times = stat.rsplit(") ").next().unwrap_or_default().split(' ');
        let ticks: u64 = times.skip(11).take(2).flat_map(str::parse::<u64>).sum();
        ticks * 1_000_000_000 / rustix::param::clock_ticks_per_second()
    }

    /// Returns the bytes that the first node has read from the disk since its start.
    pub(crate) fn disk_read_bytes(&self) -> u64 {
        let counts = format!("/proc/{}/io", self.nodes.pid(0).as_raw_nonzero());
        let counts = text_of(Path::new(&counts));
        let mut lines = counts.lines();
        let read = lines.find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok());
        read.unwrap_or(0)
    }

    /// Deletes most files of old transfers from the object store if it is a folder, so that a long run
    /// fits on a small disk. The checks read only rows that are kept.
    /// `docs/internals/formats-backup.md` describes the files' names.
    pub(crate) fn forget(&self) {
        let Location::Folder(store) = &self.store.location else {
            return;
        };
        let now = self.clock.started_unix_ms() / 1_000 + self.clock.now() / 1_000_000_000;
        let before = (now - FORGET_AFTER.as_secs()) as i64;
        let kinds =
            ["chapters", "volumes"].map(|kind| store.join("v2/0000000000000000").join(kind));
        let folders = kinds.iter().flat_map(|kind| files_in(kind));
        for object in folders.flat_map(|folder| files_in(&folder)) {
            let name = object.file_name().and_then(|name| name.to_str());
            let file = name.and_then(|name| name.split('-').next()?.parse().ok());
            let is_old = || object.metadata().is_ok_and(|it| it.mtime() < before);
            if file.is_some_and(is_forgotten) && is_old() {
                _ = std::fs::remove_file(object);
            }
        }
    }
}

/// Returns whether `forget` deletes this file.
///
/// It deletes most chapters (files of past transfers), and the id tables of most volumes. Volumes form a tree of
/// indexes over the chapters, and the first volume at each height is kept.
const fn is_forgotten(file: u64) -> bool {
    let (height, kind, index) = (file >> 59 & 15, file >> 57 & 3, file & ((1 << 57) - 1));
    match height {
        0 => file % KEPT_EVERY >= KEPT,
        _ => kind == 0 && index >> (3 * height + 6) > 0,
    }
}

fn files_in(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

/// Returns the text of a file under `/proc`, or nothing if its process has ended.
fn text_of(path: &Path) -> String {
    let bytes = wal::whole_file::read(path, 64 << 20).unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}

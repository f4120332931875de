//! The data folder of one node, which is formatted once, locked while in use, and validated before
//! anything is read.
//!
//! ```text
//! DIR/
//!   LOCK            held with flock(2) while a process has the folder open; names that process
//!   quorate.toml    this node's id and the cluster's layout; written last by `format`
//!   founding        the state machine and the cluster's founding id; written by the first start
//!   core-000/       the log of core 0
//!   core-001/ ..    one for each core
//! ```
//!
//! - `quorate.toml` is the folder's *description*. A folder without it is never started.
//! - `format` first writes the description as `quorate.toml.formatting`, and renames it last. A folder
//!   with that file has never held data, so another `format` may discard what the first one left.
//! - A folder with `restore.json` and no description is an unfinished restore, which neither a start
//!   nor `format` accepts.
//! - A folder `cores-N.*` belongs to an interrupted change of cores, which the next start completes or discards.
//! - The description's first line is the format version, which is read before anything else. Its
//!   last line is the CRC-32 of all bytes before that line.
//! - At most one process has a folder open. The lock is released when that process ends.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use machine::ids::NodeId;
use machine::levels::LEVEL_MIN;
use rustix::fs::{FlockOperation, flock};
use wal::archive::{FileKind, Name};

use crate::config::error::EngineError;
use crate::config::files::{replace_file, sync_dir};
use crate::config::origin::Origin;
use crate::config::{CORES_MAX, ConfigError, Layout, within};
use crate::network::addresses::place::Place;
use crate::network::addresses::{self, Addresses};
use crate::storage::core_change;

pub use crate::storage::core_change::CHANGE_CORES;
pub use shard::recovery::core_change::CoreChangeError;

/// The format that `format` writes.
pub(crate) const FORMAT_VERSION: u64 = 1;
/// The format of an encrypted folder.
const FORMAT_ENCRYPTED: u64 = 2;
/// The format of a restored cluster's folder. Older versions must refuse it, because they would
/// ignore which backup it came from, and join nodes with a different history.
const FORMAT_RESTORED: u64 = 3;
/// The format of a restored and encrypted folder.
const FORMAT_RESTORED_ENCRYPTED: u64 = 4;
/// This amount is added to any of these format versions if the node's number of cores differs from that
/// in the layout.
const FORMAT_STEP_OF_CORES: u64 = 4;
/// The newest format that `Folder::open` reads.
const FORMAT_MAX: u64 = FORMAT_RESTORED_ENCRYPTED + FORMAT_STEP_OF_CORES;

const DESCRIPTION: &str = "quorate.toml";
/// The name of the description until `format` has finished.
const FORMATTING: &str = "quorate.toml.formatting";
/// Folder of snapshots and chapters in a core's folder.
pub const ARCHIVE: &str = "archive";
/// The name of the lock file.
pub const LOCK: &str = "LOCK";
const VERSION_LINE: &str = "# quorate data folder, format ";
const NODE_LINE: &str = "# node ";
/// Only version 0.1.3 reads this line. That version needs the line if a node is downgraded to it before the cluster's
/// format level is raised.
const LEVEL_LINE: &str = "# level ";
const FOUNDERS_LINE: &str = "# founders ";
/// The empty file that marks a folder as formatted for a cluster that keeps each group on only some of
/// its nodes.
pub(crate) const POOL_FILE: &str = "pool";
const CORES_LINE: &str = "# cores ";
const CHECKSUM_LINE: &str = "# crc32 ";
/// The size limit of a description file. A valid one has at most a few hundred bytes per node.
const DESCRIPTION_BYTES_MAX: u64 = 64 << 10;

/// The options for formatting a data folder.
#[derive(Clone, Debug)]
pub struct FormatOptions {
    /// The cluster's layout.
    pub layout: Layout,
    /// The id of the node that will use the folder.
    pub node: u32,
    /// The bytes of log to preallocate with zeros for each core, in complete segments and at least
    /// two. Preallocation helps because writes to a growing log are slower.
    pub prewrite_bytes: u64,
}

impl FormatOptions {
    /// Returns the options for `node` of this layout, with the minimum of preallocated log.
    #[must_use]
    pub fn new(layout: Layout, node: u32) -> Self {
        Self {
            layout,
            node,
            prewrite_bytes: 0,
        }
    }
}

/// An open, locked data folder. Dropping it releases the lock.
#[derive(Debug)]
pub struct Folder {
    dir: PathBuf,
    node: NodeId,
    layout: Layout,
    /// The number of cores with which the cluster was founded.
    pub(crate) founding_cores: u16,
    /// The number of founders, which are the nodes at the front of the layout that founded the cluster. If this node
    /// joined later, the layout has one more node than that.
    pub(crate) founders: usize,
    origin: Option<Origin>,
    _lock: Lock,
}

/// Makes `dir` the data folder of a node; creates it when it is missing, and discards the remains of
/// an interrupted `format`.
///
/// `make_log` is called with each core's new folder and prepares its log there.
///
/// # Errors
/// `Config`, `FolderNotEmpty`, `FolderInUse`, `File`, and whatever `make_log` returns.
pub(crate) fn format_with<E: From<EngineError>>(
    dir: &Path,
    options: &FormatOptions,
    founders: usize,
    origin: Option<Origin>,
    mut make_log: impl FnMut(u16, &Path) -> Result<(), E>,
) -> Result<(), E> {
    let (layout, node) = (&options.layout, options.node);
    check_founding(options, founders).map_err(EngineError::from)?;
    wal::private::create_dir_all(dir).map_err(EngineError::file("create", dir))?;
    // Check before locking, so that no lock file is created in an unrelated folder. Check again
    // under the lock, because another `format` may be running.
    remains(dir)?;
    let _lock = lock(dir)?;
    for path in remains(dir)? {
        match path.is_dir() {
            true => fs::remove_dir_all(&path),
            false => fs::remove_file(&path),
        }
        .map_err(EngineError::file("remove", &path))?;
    }
    let formatting = dir.join(FORMATTING);
    let mut file =
        wal::private::create(&formatting).map_err(EngineError::file("create", &formatting))?;
    file.write_all(describe(layout, node, founders, origin).as_bytes())
        .and_then(|()| file.sync_all())
        .map_err(EngineError::file("write", &formatting))?;
    sync_dir(dir)?;
    for core in 0..layout.cores {
        let path = core_dir(dir, core);
        wal::private::create_dir_all(&path).map_err(EngineError::file("create", &path))?;
        make_log(core, &path)?;
        sync_dir(&path)?;
    }
    sync_dir(dir)?;
    let path = dir.join(DESCRIPTION);
    fs::rename(&formatting, &path).map_err(EngineError::file("rename", &path))?;
    Ok(sync_dir(dir)?)
}

/// Checks that the first `founders` nodes of the layout can found a cluster, and that the layout has this node.
pub fn check_founding(options: &FormatOptions, founders: usize) -> Result<(), ConfigError> {
    options.layout.check()?;
    let voters_max = raft::quorum::VOTERS_MAX as u64;
    within("number of founding nodes", founders as u64, 1, voters_max)?;
    let id = options.node;
    let address = options.layout.address_of(NodeId(id), 0);
    address.map(drop).ok_or(ConfigError::UnknownNode { id })
}

/// Writes `quorate.toml` of a restored node, after which the folder can be started.
pub fn describe_restored(
    dir: &Path,
    FormatOptions { layout, node, .. }: &FormatOptions,
    origin: Origin,
    is_encrypted: bool,
) -> Result<(), EngineError> {
    let text = describe(layout, *node, layout.nodes.len(), Some(origin));
    let text = if is_encrypted { encrypted(&text) } else { text };
    replace_file(dir, DESCRIPTION, &text)
}

/// Returns whether a folder has `quorate.toml`, valid or not.
pub fn is_described(dir: &Path) -> bool {
    dir.join(DESCRIPTION).exists()
}

/// Returns the backup from which a folder was restored, without locking the folder.
pub fn origin_of(dir: &Path) -> Option<Origin> {
    Origin::noted_in(&read_description(&dir.join(DESCRIPTION)).ok()?)
}

/// Returns what an interrupted `format` has left in a folder, besides the lock and the description.
/// Fails with `FolderNotEmpty` if the folder contains anything else.
pub(super) fn remains(dir: &Path) -> Result<Vec<PathBuf>, EngineError> {
    let is_interrupted = dir.join(FORMATTING).is_file();
    let mut remains = Vec::new();
    for entry in fs::read_dir(dir).map_err(EngineError::file("read", dir))? {
        let entry = entry.map_err(EngineError::file("read", dir))?;
        let name = entry.file_name();
        if name == LOCK || name == FORMATTING || is_of_file_system(&name) {
            continue;
        }
        let name = name.to_string_lossy();
        let core = name
            .strip_prefix("core-")
            .and_then(|core| core.parse().ok());
        let is_ours = core.is_some_and(|core| core_dir(dir, core) == entry.path())
            || name.trim_end_matches(".partial") == addresses::FILE;
        if !(is_interrupted && is_ours) {
            return Err(EngineError::FolderNotEmpty {
                dir: dir.to_owned(),
            });
        }
        remains.push(entry.path());
    }
    Ok(remains)
}

impl Folder {
    /// Opens and locks the data folder at `dir`. It writes the process id into `LOCK`, closes the folder to other
    /// users, and completes a change of cores that was interrupted after it had taken effect. Nothing else is changed.
    ///
    /// # Errors
    /// Returns `FolderNotFormatted`, `FolderInUse`, `FolderNewer`, `FolderDamaged`,
    /// `FolderMalformed`, `WrongCluster` (when `cluster` is given), `Config` or `File`.
    pub fn open(dir: &Path, cluster: Option<u64>) -> Result<Self, EngineError> {
        let (node, founding, text, lock) = Self::read(dir, cluster, lock)?;
        let (founding_cores, layout) = (founding.cores, with_own_cores(founding, &text));
        core_change::complete(dir, layout.cores)?;
        Ok(Self {
            dir: dir.to_owned(),
            node,
            founding_cores,
            founders: noted(&text, FOUNDERS_LINE)
                .unwrap_or(usize::MAX)
                .clamp(1, layout.nodes.len()),
            origin: Origin::noted_in(&text),
            layout,
            _lock: lock,
        })
    }

    /// Reads the layout of a folder without locking it, so its node may be running.
    ///
    /// # Errors
    /// Returns the errors of `open`, except `FolderInUse`.
    pub fn peek(dir: &Path, cluster: Option<u64>) -> Result<Layout, EngineError> {
        Ok(Self::peek_with_founding_cores(dir, cluster)?.0)
    }

    /// Acts as [`Self::peek`], and also returns the number of cores with which the cluster was founded.
    pub(crate) fn peek_with_founding_cores(
        dir: &Path,
        cluster: Option<u64>,
    ) -> Result<(Layout, u16), EngineError> {
        let (_, founding, text, ()) = Self::read(dir, cluster, |_| Ok(()))?;
        let cores = founding.cores;
        Ok((with_own_cores(founding, &text), cores))
    }

    /// Returns the cluster's number, and the addresses at which a program on this machine should look for the cluster's
    /// nodes. The folder's own node comes first.
    ///
    /// `given` has the addresses with which that node is started. The folder is not locked, so the node may be running.
    ///
    /// # Errors
    /// Returns the errors of `peek`, and those of [`Addresses::read`].
    pub fn contacts(
        dir: &Path,
        given: Addresses,
        listen: Option<&Place>,
    ) -> Result<(u64, Vec<Place>), EngineError> {
        let (own, mut layout, ..) = Self::read(dir, None, |_| Ok(()))?;
        let mut endpoints = Vec::from_iter(listen.cloned());
        if let Some(all) = listen
            .and_then(Place::fixed)
            .filter(|address| address.ip().is_unspecified())
        {
            endpoints = vec![SocketAddr::from((Ipv4Addr::LOCALHOST, all.port())).into()];
            endpoints.extend(
                all.is_ipv6()
                    .then(|| Place::from(SocketAddr::from((Ipv6Addr::LOCALHOST, all.port())))),
            );
        }
        let addresses = given.or(Addresses::read(dir)?);
        layout.nodes.sort_by_key(|node| node.id != own.0);
        for node in &layout.nodes {
            let named = addresses.endpoints().find(|(id, _)| id.0 == node.id);
            endpoints
                .push(named.map_or_else(|| node.address.into(), |(_, endpoint)| endpoint.clone()));
        }
        Ok((layout.cluster, endpoints))
    }

    fn read<L>(
        dir: &Path,
        cluster: Option<u64>,
        lock: fn(&Path) -> Result<L, EngineError>,
    ) -> Result<(NodeId, Layout, String, L), EngineError> {
        let path = dir.join(DESCRIPTION);
        let found = match fs::metadata(&path) {
            Err(error) if wal::Shortage::of_io(&error).is_some() => {
                return Err(EngineError::file("open", &path)(error));
            }
            found => found,
        };
        if !found.is_ok_and(|found| found.is_file()) {
            let interrupted = dir.join(LOCK).is_file();
            return Err(EngineError::FolderNotFormatted {
                dir: dir.to_owned(),
                interrupted,
            });
        }
        let lock = lock(dir)?;
        let text = read_description(&path)?;
        let (node, layout) = undescribe(dir, &path, &text)?;
        if let Some(requested) = cluster.filter(|&requested| requested != layout.cluster) {
            let found = layout.cluster;
            return Err(EngineError::WrongCluster {
                dir: dir.to_owned(),
                found,
                asked: requested,
            });
        }
        Ok((node, layout, text, lock))
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Records the node's new number of cores in `quorate.toml`. This write is the commit point of the
    /// change.
    pub(super) fn record_cores(&self, cores: u16) -> Result<(), EngineError> {
        let text = read_description(&self.dir.join(DESCRIPTION))?;
        let is_kept =
            |line: &&str| !line.starts_with(CORES_LINE) && !line.starts_with(CHECKSUM_LINE);
        let body = String::from_iter(text.split_inclusive('\n').skip(1).filter(is_kept));
        let (step, line) = match cores == self.founding_cores {
            true => (0, String::new()),
            false => (FORMAT_STEP_OF_CORES, format!("{CORES_LINE}{cores}\n")),
        };
        let version = without_cores(version_of(&text)) + step;
        let text = format!("{VERSION_LINE}{version}\n{line}{body}");
        replace_file(&self.dir, DESCRIPTION, &guarded(text))
    }

    /// Returns the id of the node that owns this folder.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Returns the cluster's layout at the time of formatting, with this node's present number of cores.
    #[must_use]
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Returns the layout with the founding nodes and cores. Its digest is what nodes compare in the
    /// handshake, so it must not change when nodes join.
    pub(crate) fn founding(&self) -> Layout {
        let mut layout = self.layout.clone();
        layout.nodes.truncate(self.founders);
        layout.cores = self.founding_cores;
        layout
    }

    /// Returns the backup from which the cluster was restored, or `None` if it began empty.
    #[must_use]
    pub const fn origin(&self) -> Option<Origin> {
        self.origin
    }

    /// Returns the digest that nodes compare in the handshake.
    pub(crate) fn founding_digest(&self, application: Option<&str>) -> u64 {
        let digest = self.founding().layout_digest();
        let with_name = |name: &str| xxhash_rust::xxh3::xxh3_64_with_seed(name.as_bytes(), digest);
        let digest = application.map_or(digest, with_name);
        self.origin.map_or(digest, |origin| origin.mix(digest))
    }

    /// Returns true if this node is a founder of a restored cluster but the core has no snapshot at all.
    ///
    /// That means that the node's disk has been replaced. Such nodes must not elect one another and begin an empty
    /// ledger.
    pub(crate) fn lacks_restored_state(&self, core: u16) -> bool {
        let is_manifest = |file: fs::DirEntry| {
            let name = file.file_name().to_str().and_then(Name::parse);
            name.is_some_and(|name| name.kind == FileKind::Manifest)
        };
        let has_state = || match fs::read_dir(self.archive_dir(core)) {
            Ok(files) => files.flatten().any(is_manifest),
            // The core reports any other error when it opens the folder.
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        };
        let is_founder = self.founding().address_of(self.node, 0).is_some();
        // A core that runs none of the cluster's initial groups may have had nothing to restore, and
        // gets its first group by a split. Such a core does not count as lacking its state.
        self.origin.is_some() && is_founder && u64::from(core) < self.layout.groups && !has_state()
    }

    /// Returns the identity that a core's log must carry.
    #[must_use]
    pub fn log_identity(&self, core: u16) -> wal::Identity {
        crate::storage::log::identity(&self.layout, self.node, core)
    }

    /// Returns the folder of a core's log.
    #[must_use]
    pub fn core_dir(&self, core: u16) -> PathBuf {
        core_dir(&self.dir, core)
    }

    /// Returns the folder of a core's snapshots, chapters and sealed segments.
    #[must_use]
    pub fn archive_dir(&self, core: u16) -> PathBuf {
        self.core_dir(core).join(ARCHIVE)
    }

    /// Raises the folder's format version to that of encrypted folders, so that versions without
    /// encryption refuse to open it.
    pub(crate) fn mark_encrypted(&self) -> Result<(), EngineError> {
        if is_marked_encrypted(&self.dir) {
            return Ok(());
        }
        let text = read_description(&self.dir.join(DESCRIPTION))?;
        replace_file(&self.dir, DESCRIPTION, &encrypted(&text))
    }
}

fn with_own_cores(founding: Layout, description: &str) -> Layout {
    let cores = noted(description, CORES_LINE).unwrap_or(founding.cores);
    Layout { cores, ..founding }
}

fn version_of(description: &str) -> u64 {
    noted(description, VERSION_LINE).unwrap_or(0)
}

/// Returns the format version that a folder would have if its number of cores had never changed.
const fn without_cores(version: u64) -> u64 {
    match version {
        ..=FORMAT_RESTORED_ENCRYPTED => version,
        _ => version - FORMAT_STEP_OF_CORES,
    }
}

/// Returns a description with the format version of encrypted folders.
fn encrypted(text: &str) -> String {
    let (from, to) = (text.find('\n'), text.rfind(CHECKSUM_LINE));
    let body = &text[from.unwrap_or(0)..to.unwrap_or(text.len())];
    let version = Origin::noted_in(text).map_or(FORMAT_ENCRYPTED, |_| FORMAT_RESTORED_ENCRYPTED);
    let version = version + version_of(text) - without_cores(version_of(text));
    guarded(format!("{VERSION_LINE}{version}{body}"))
}

/// Returns whether the folder has the format version of encrypted folders.
pub(crate) fn is_marked_encrypted(dir: &Path) -> bool {
    let text = read_description(&dir.join(DESCRIPTION)).unwrap_or_default();
    matches!(
        without_cores(version_of(&text)),
        FORMAT_ENCRYPTED | FORMAT_RESTORED_ENCRYPTED
    )
}

/// The name of the file that describes an unfinished restore.
pub const RESTORE_RECORD: &str = "restore.json";

/// Returns the cluster number and the node id of a folder or a standby, without locking it.
pub(crate) fn owner(dir: &Path) -> Result<(u64, u32), EngineError> {
    #[derive(serde::Deserialize)]
    struct Restoring {
        cluster: u64,
        node: u32,
    }
    let path = dir.join(DESCRIPTION);
    if !path.exists()
        && let Ok(record) = File::open(dir.join(RESTORE_RECORD))
        && let Ok(Restoring { cluster, node }) =
            serde_json::from_reader(std::io::BufReader::new(record))
    {
        return Ok((cluster, node));
    }
    let (node, layout) = undescribe(dir, &path, &read_description(&path)?)?;
    Ok((layout.cluster, node.0))
}

/// Returns the folder of a core's log.
pub fn core_dir(dir: &Path, core: u16) -> PathBuf {
    dir.join(format!("core-{core:03}"))
}

/// Returns true for names that file systems, desktops and storage devices create on every new
/// mount. A folder that contains only such files counts as empty.
#[must_use]
pub fn is_of_file_system(name: &OsStr) -> bool {
    const NAMES: [&str; 14] = [
        "lost+found",
        ".snapshot",
        ".snapshots",
        "#snapshot",
        ".zfs",
        ".Trash",
        ".Trashes",
        "#recycle",
        "@Recycle",
        "@eaDir",
        ".DS_Store",
        ".fseventsd",
        "System Volume Information",
        "$RECYCLE.BIN",
    ];
    let name = name.to_str().unwrap_or_default();
    // Trash folders carry a user id, as in `.Trash-0` for root.
    let is_trash =
        |user: &str| !user.is_empty() && user.bytes().all(|digit| digit.is_ascii_digit());
    NAMES.iter().any(|one| one.eq_ignore_ascii_case(name))
        || name.strip_prefix(".Trash-").is_some_and(is_trash)
}

/// The lock of a data folder, which is released when this value is dropped.
#[derive(Debug)]
pub struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // Unlock explicitly. Closing the file would not release the lock while a starting child process has a copy of
        // the descriptor.
        let _ = flock(&self.0, FlockOperation::Unlock);
    }
}

/// Takes the folder's lock, records this process's id in the lock file, and closes the folder to other users.
pub fn lock(dir: &Path) -> Result<Lock, EngineError> {
    use io::ErrorKind::{PermissionDenied, ReadOnlyFilesystem};
    let path = dir.join(LOCK);
    // A read-only folder can still be locked for inspection, without recording the process id. A
    // node would fail later, when it opens its log.
    let opened = wal::private::options().read(true).open(&path);
    let is_writable = opened.is_ok();
    let opened = opened.or_else(|error| match error.kind() {
        PermissionDenied | ReadOnlyFilesystem => File::open(&path).map_err(|_| error),
        _ => Err(error),
    });
    let mut file = opened.map_err(EngineError::file("open", &path))?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {}
        Err(rustix::io::Errno::WOULDBLOCK) => {
            let mut holder = String::new();
            // The process id is optional: without it the error is still right.
            let read = file.take(32).read_to_string(&mut holder);
            let pid = read.ok().and_then(|_| holder.trim().parse().ok());
            return Err(EngineError::FolderInUse {
                dir: dir.to_owned(),
                pid,
            });
        }
        Err(errno) => return Err(EngineError::file("lock", &path)(io::Error::from(errno))),
    }
    let name = format!("{}\n", std::process::id());
    // Recording the id is best effort, because the disk may be full or read-only. The old id is
    // overwritten in place, which needs no new space.
    let _ = file
        .write_all(name.as_bytes())
        .and_then(|()| file.set_len(name.len() as u64));
    if is_writable {
        close_to_others(dir).map_err(EngineError::file("take other users' access from", dir))?;
    }
    Ok(Lock(file))
}

/// Removes all permissions on a folder for users that are neither its owner nor in its group.
fn close_to_others(dir: &Path) -> io::Result<()> {
    match dir.metadata()?.mode() & 0o7777 {
        mode if mode & 0o007 == 0 => Ok(()),
        mode => fs::set_permissions(dir, fs::Permissions::from_mode(mode & !0o007)),
    }
}

/// Finds the first line of a description that begins with `start`, and parses the rest of that line.
pub(super) fn noted<T: std::str::FromStr>(text: &str, start: &str) -> Option<T> {
    text.lines()
        .find_map(|line| line.strip_prefix(start))?
        .parse()
        .ok()
}

fn describe(layout: &Layout, node: u32, founders: usize, origin: Option<Origin>) -> String {
    let version = origin.map_or(FORMAT_VERSION, |_| FORMAT_RESTORED);
    let origin = origin.map(Origin::line).unwrap_or_default();
    let text = format!(
        "{VERSION_LINE}{version}\n# Written by format; the last line guards every byte above it.\n\
         {NODE_LINE}{node}\n{FOUNDERS_LINE}{founders}\n{LEVEL_LINE}{LEVEL_MIN}\n{origin}\n{}\n",
        layout.to_toml()
    );
    guarded(text)
}

/// Appends the line with the checksum.
pub(super) fn guarded(mut text: String) -> String {
    let crc = crc32fast::hash(text.as_bytes());
    text.push_str(&format!("{CHECKSUM_LINE}{crc:08x}\n"));
    text
}

/// Returns the text before the line with the checksum, if the checksum matches.
pub(super) fn unguarded<'a>(path: &Path, text: &'a str) -> Result<&'a str, EngineError> {
    let malformed = || EngineError::FolderMalformed {
        path: path.to_owned(),
    };
    let guarded = text.rfind(CHECKSUM_LINE).ok_or_else(malformed)?;
    let (body, guard) = text.split_at(guarded);
    let guard = guard
        .strip_prefix(CHECKSUM_LINE)
        .and_then(|guard| guard.strip_suffix('\n'));
    let guard = guard.and_then(|guard| u32::from_str_radix(guard, 16).ok());
    let expected = guard.ok_or_else(malformed)?;
    let found = crc32fast::hash(body.as_bytes());
    if found != expected {
        return Err(EngineError::FolderDamaged {
            path: path.to_owned(),
            found,
            expected,
        });
    }
    Ok(body)
}

pub(super) fn read_description(path: &Path) -> Result<String, EngineError> {
    let file = File::open(path).map_err(EngineError::file("open", path))?;
    let mut bytes = Vec::new();
    file.take(DESCRIPTION_BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(EngineError::file("read", path))?;
    let malformed = || EngineError::FolderMalformed {
        path: path.to_owned(),
    };
    if bytes.len() as u64 > DESCRIPTION_BYTES_MAX {
        return Err(malformed());
    }
    String::from_utf8(bytes).map_err(|_| malformed())
}

/// Parses arbitrary text as a description, both as it is and with a valid version line and checksum
/// added. This is for fuzzing.
#[cfg(feature = "testing")]
pub fn check_description(text: &str) {
    let (path, sealed) = (Path::new(""), guarded(format!("{VERSION_LINE}1\n{text}")));
    let _ = [text, &sealed].map(|text| undescribe(path, path, text));
}

/// Parses a description. Checks the version first, then the checksum, then the content.
fn undescribe(dir: &Path, path: &Path, text: &str) -> Result<(NodeId, Layout), EngineError> {
    let malformed = || EngineError::FolderMalformed {
        path: path.to_owned(),
    };
    let version = text
        .lines()
        .next()
        .and_then(|line| line.strip_prefix(VERSION_LINE));
    let found: u64 = version
        .and_then(|version| version.parse().ok())
        .ok_or_else(malformed)?;
    let is_restored = without_cores(found) >= FORMAT_RESTORED;
    let has_own_cores = found > FORMAT_RESTORED_ENCRYPTED;
    if found > FORMAT_MAX {
        let supported = FORMAT_MAX;
        return Err(EngineError::FolderNewer {
            dir: dir.to_owned(),
            found,
            supported,
        });
    }
    let body = unguarded(path, text)?;
    let node: u32 = noted(body, NODE_LINE).ok_or_else(malformed)?;
    let cores = noted::<u16>(body, CORES_LINE).map(|cores| (1..=CORES_MAX).contains(&cores));
    if Origin::noted_in(body).is_some() != is_restored || cores != has_own_cores.then_some(true) {
        return Err(malformed());
    }
    let layout = Layout::parse(body)?;
    if layout.address_of(NodeId(node), 0).is_none() {
        return Err(ConfigError::UnknownNode { id: node }.into());
    }
    Ok((NodeId(node), layout))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use machine::ids::NodeId;

    use super::{FORMAT_MAX, Folder, FormatOptions, format_with};
    use crate::config::error::EngineError;
    use crate::config::{ConfigError, Layout, NodeAddress};

    fn options() -> FormatOptions {
        let address = |id, port| NodeAddress {
            id,
            address: ([127, 0, 0, 1], port).into(),
        };
        let layout = Layout::new(42, vec![address(1, 7000), address(2, 7100)], 2, 8);
        FormatOptions::new(layout, 2)
    }

    fn format_here(dir: &Path, options: &FormatOptions) -> Result<(), EngineError> {
        format_with(dir, options, options.layout.nodes.len(), None, |_, path| {
            fs::write(path.join("log"), b"log").map_err(EngineError::file("write", path))
        })
    }

    fn formatted() -> tempfile::TempDir {
        let dir = tempfile::tempdir().expect("a temporary folder");
        format_here(dir.path(), &options()).expect("an empty folder can be formatted");
        dir
    }

    /// Edits the description and, if requested, updates its checksum.
    fn edit(dir: &Path, from: &str, to: &str, guard: bool) {
        let path = dir.join("quorate.toml");
        let text = fs::read_to_string(&path).expect("it was formatted");
        assert!(text.contains(from), "{from:?} is in the description");
        let mut text = text.replacen(from, to, 1);
        if guard {
            text.truncate(text.rfind("# crc32").expect("the guard is there"));
            let crc = crc32fast::hash(text.as_bytes());
            text.push_str(&format!("# crc32 {crc:08x}\n"));
        }
        fs::write(path, text).expect("the description can be written");
    }

    #[test]
    fn a_formatted_folder_opens_with_what_was_asked_for() {
        let dir = formatted();
        let folder = Folder::open(dir.path(), Some(42)).expect("it was formatted");
        assert_eq!(folder.node(), NodeId(2));
        assert_eq!(*folder.layout(), options().layout);
        assert!(folder.core_dir(1).join("log").is_file());
        assert!(!folder.core_dir(2).exists());
    }

    #[test]
    fn a_founder_of_a_restored_cluster_without_its_state_counts_as_a_new_disk() {
        let origin = crate::config::origin::Origin::noted_in("# restored 7 8 9");
        for (founders, origin, lacks) in [(2, origin, true), (1, origin, false), (2, None, false)] {
            let dir = tempfile::tempdir().expect("a temporary folder");
            format_with::<EngineError>(dir.path(), &options(), founders, origin, |_, _| Ok(()))
                .expect("an empty folder can be formatted");
            let folder = Folder::open(dir.path(), None).expect("it was formatted");
            folder.mark_encrypted().expect("it can be written");
            assert!(super::is_marked_encrypted(dir.path()));
            assert_eq!(super::origin_of(dir.path()), origin);
            fs::create_dir(folder.archive_dir(1)).expect("room for a folder");
            let manifest = shard::group::manifest::manifest_name(1, machine::ids::Index(1));
            fs::write(folder.archive_dir(1).join(manifest.to_string()), "").expect("room");
            let found = [0, 1].map(|core| folder.lacks_restored_state(core));
            assert_eq!(found, [lacks, false]);
        }
    }

    /// The worked example of docs/internals/formats-folder.md is what `format` writes.
    #[test]
    fn the_documented_example_is_true() {
        let document = include_str!("../../../../docs/internals/formats-folder.md");
        let text = super::describe(&options().layout, 2, options().layout.nodes.len(), None);
        assert!(
            document.contains(&format!("```toml\n{text}```\n")),
            "{text}"
        );
        let guarded = text.rfind("# crc32").expect("the guard is there");
        assert!(
            document.contains(&format!("guards the {guarded} bytes above it")),
            "{guarded}"
        );
    }

    #[test]
    fn a_folder_that_holds_something_is_not_formatted() {
        let dir = formatted();
        let again = format_here(dir.path(), &options());
        assert!(
            matches!(again, Err(EngineError::FolderNotEmpty { .. })),
            "{again:?}"
        );
    }

    #[test]
    fn only_the_remains_of_an_interrupted_format_are_discarded() {
        let is_refused = |dir: &Path| {
            let again = format_here(dir, &options());
            matches!(again, Err(EngineError::FolderNotEmpty { .. }))
                && dir.join("core-001/log").exists()
        };
        let dir = formatted();
        let path = |name| dir.path().join(name);
        fs::remove_file(path("quorate.toml")).expect("it was formatted");
        assert!(
            is_refused(dir.path()),
            "a node that has lost its description has data"
        );
        for name in ["quorate.toml.formatting", "addresses.toml", "core-notes"] {
            fs::write(path(name), "").expect("room for a file");
        }
        assert!(is_refused(dir.path()), "format has not written the notes");
        fs::rename(path("core-notes"), path("core-002")).expect("it is there");
        format_here(dir.path(), &options()).expect("only remains are left");
        Folder::open(dir.path(), Some(42)).expect("it is complete");
        assert_eq!(fs::read_dir(dir.path()).expect("it is there").count(), 4);
    }

    #[test]
    fn a_node_outside_the_layout_is_not_formatted() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let stranger = FormatOptions {
            node: 3,
            ..options()
        };
        let refused = format_here(dir.path(), &stranger);
        assert!(matches!(
            refused,
            Err(EngineError::Config(ConfigError::UnknownNode { id: 3 }))
        ));
        assert_eq!(fs::read_dir(dir.path()).expect("it is there").count(), 0);
    }

    #[test]
    fn an_interrupted_format_is_never_started() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let broken = format_with(dir.path(), &options(), 1, None, |core, path| match core {
            0 => Ok(()),
            _ => Err(EngineError::file("write", path)(std::io::Error::other(
                "disk full",
            ))),
        });
        assert!(matches!(
            broken,
            Err(EngineError::File {
                action: "write",
                ..
            })
        ));
        let opened = Folder::open(dir.path(), None);
        assert!(matches!(
            opened,
            Err(EngineError::FolderNotFormatted {
                interrupted: true,
                ..
            })
        ));
        let empty = tempfile::tempdir().expect("a temporary folder");
        let opened = Folder::open(empty.path(), None);
        assert!(matches!(
            opened,
            Err(EngineError::FolderNotFormatted {
                interrupted: false,
                ..
            })
        ));
    }

    #[test]
    fn a_second_opener_is_told_who_holds_the_folder() {
        let dir = formatted();
        let first = Folder::open(dir.path(), None).expect("nobody holds it");
        match Folder::open(dir.path(), None) {
            Err(EngineError::FolderInUse { pid, .. }) => assert_eq!(pid, Some(std::process::id())),
            other => panic!("the folder is in use: {other:?}"),
        }
        let _as_in_a_child = first._lock.0.try_clone().expect("a free descriptor");
        drop(first);
        Folder::open(dir.path(), None).expect("it was released");
    }

    #[test]
    fn a_newer_format_is_refused_before_its_checksum_is_judged() {
        let dir = formatted();
        edit(dir.path(), "format 1\n", "format 9\n", false);
        match Folder::open(dir.path(), None) {
            Err(EngineError::FolderNewer {
                found: 9,
                supported: FORMAT_MAX,
                ..
            }) => {}
            other => panic!("a newer format was expected: {other:?}"),
        }
    }

    #[test]
    fn every_flipped_byte_of_the_description_is_noticed() {
        let dir = formatted();
        let path = dir.path().join("quorate.toml");
        let good = fs::read(&path).expect("it was formatted");
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 0x02;
            fs::write(&path, &bad).expect("the description can be written");
            let opened = Folder::open(dir.path(), None);
            assert!(
                opened.is_err(),
                "byte {at} of {:?}",
                String::from_utf8_lossy(&bad)
            );
        }
        for length in 0..good.len() {
            fs::write(&path, &good[..length]).expect("the description can be written");
            assert!(Folder::open(dir.path(), None).is_err(), "cut at {length}");
        }
    }

    #[test]
    fn another_cluster_and_a_forged_description_are_refused() {
        let dir = formatted();
        let other = Folder::open(dir.path(), Some(43));
        assert!(matches!(
            other,
            Err(EngineError::WrongCluster {
                found: 42,
                asked: 43,
                ..
            })
        ));
        edit(dir.path(), "cores = 2", "cores = 0", true);
        let forged = Folder::open(dir.path(), None);
        assert!(matches!(
            forged,
            Err(EngineError::Config(ConfigError::OutOfRange { .. }))
        ));
        edit(dir.path(), "cores = 0", "cores = 2", false);
        let unguarded = Folder::open(dir.path(), None);
        assert!(
            matches!(unguarded, Err(EngineError::FolderDamaged { .. })),
            "{unguarded:?}"
        );
    }
}

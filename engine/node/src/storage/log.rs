//! Creates a core's write-ahead log during `format`, and opens it on the device that matches the
//! driver.

use std::io;
use std::path::Path;

use machine::ids::NodeId;
use shard::group::manifest::Manifest;
use wal::cipher::log::LogKeys;
use wal::device::Action;
use wal::device::file::FileDevice;
use wal::device::uring::UringDevice;
use wal::{DeviceError, Identity, WalError};

use crate::config::Layout;
use crate::config::clock::SystemClock;
use crate::config::error::EngineError;
use crate::config::origin::Origin;
use crate::network::addresses::Addresses;
use crate::runtime::driver::wake::Wake;
use crate::storage::folder::{self, FormatOptions};

/// The number of writer threads per core when io_uring is not used. It equals the number of writes
/// that may be in flight.
const WRITERS: usize = 4;
/// The minimum number of segments that `format` preallocates.
const SEGMENTS_PREWRITTEN_MIN: u64 = 2;

/// Formats `dir` as the data folder of a node, and creates the directory if it is missing. An
/// interrupted call can be repeated.
///
/// # Errors
/// Returns `Config`, `FolderNotEmpty`, `FolderInUse`, `File`, or `Log` (for example if the disk is
/// full).
pub fn format(dir: &Path, options: &FormatOptions) -> Result<(), EngineError> {
    format_at(dir, options, &Addresses::default())
}

/// Formats a data folder like `format`, and also stores the host names of nodes.
///
/// # Errors
/// Returns the errors of `format`.
pub fn format_at(
    dir: &Path,
    options: &FormatOptions,
    names: &Addresses,
) -> Result<(), EngineError> {
    format_among(dir, options, names, options.layout.nodes.len(), None)
}

/// Formats a data folder like `format_at`. The first `founders` nodes of the layout founded
/// the cluster, and `origin` is the backup from which it was restored, if any.
pub(crate) fn format_among(
    dir: &Path,
    options: &FormatOptions,
    names: &Addresses,
    founders: usize,
    origin: Option<Origin>,
) -> Result<(), EngineError> {
    check_space(dir, options)?;
    folder::format_with(dir, options, founders, origin, |core, path| {
        if core == 0 && !names.is_empty() {
            names.write(dir)?;
        }
        create(path, options, core, None, &[])
    })
}

fn prewritten_segments(options: &FormatOptions) -> u32 {
    let segments = (options.prewrite_bytes).div_ceil(options.layout.segment_bytes.max(1));
    u32::try_from(segments.max(SEGMENTS_PREWRITTEN_MIN)).unwrap_or(u32::MAX)
}

/// Fails if the new logs of all cores would not fit on the disk.
pub fn check_space(dir: &Path, options: &FormatOptions) -> Result<(), EngineError> {
    super::space::check(dir, &options.layout, prewritten_segments(options))
}

/// Creates a core's log in the folder `path`. `restored` has the snapshots with which its groups begin.
pub fn create(
    path: &Path,
    options: &FormatOptions,
    core: u16,
    keys: Option<LogKeys>,
    restored: &[Manifest],
) -> Result<(), EngineError> {
    let (layout, segments) = (&options.layout, prewritten_segments(options));
    let log = |source| EngineError::Log { core, source };
    let mut wal_options = wal::Options::new(identity(layout, NodeId(options.node), core));
    wal_options.preallocate_segments = segments;
    wal_options.segments_max = wal_options.segments_max.max(segments);
    let device = FileDevice::open(path, layout.segment_bytes, 1, None);
    let device = device.map_err(|error| log(WalError::from(error)))?;
    let now = SystemClock.wall();
    backup::founding::found(device.with_keys(keys), wal_options, now, restored).map_err(log)
}

/// Returns the options for opening a core's log.
#[must_use]
pub fn options(
    layout: &Layout,
    node: NodeId,
    core: u16,
    bytes_max: u64,
    scrub_bytes_per_second: u64,
) -> wal::Options {
    let segments_max = u32::try_from(bytes_max / layout.segment_bytes).unwrap_or(u32::MAX);
    wal::Options {
        segments_max,
        scrub_bytes_per_second,
        ..wal::Options::new(identity(layout, node, core))
    }
}

/// Returns the identity of a core's log: its cluster, node and core.
pub(crate) fn identity(layout: &Layout, node: NodeId, core: u16) -> Identity {
    Identity {
        cluster: layout.cluster.into(),
        node: node.0.into(),
        log: core.into(),
    }
}

/// Opens the io_uring device of a log, whose ring wakes the core through the core's epoll.
///
/// # Errors
/// Returns the errors of `UringDevice::open` and `Wake::watch`.
pub(crate) fn ring(
    path: &Path,
    segment_bytes: u64,
    wake: &Wake,
) -> Result<UringDevice, DeviceError> {
    const EIO: i32 = 5;
    let failed = |error: io::Error| {
        DeviceError::from_errno(Action::Open, None, error.raw_os_error().unwrap_or(EIO))
    };
    let device = UringDevice::open(path, segment_bytes, Some(wake.function()))?;
    wake.watch(&device).map_err(failed)?;
    Ok(device)
}

/// Opens the thread-based device of a log, which wakes the core through a callback.
///
/// # Errors
/// Returns the errors of `FileDevice::open`.
pub fn threads(path: &Path, segment_bytes: u64, wake: &Wake) -> Result<FileDevice, DeviceError> {
    FileDevice::open(path, segment_bytes, WRITERS, Some(wake.function()))
}

//! Shared helpers: disks that can be opened again, records made from numbers, and a loop that polls
//! a log until it is idle.

use std::any::Any;
use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::sync::LazyLock;

use tempfile::TempDir;
use wal::cipher::DataKeys;
use wal::cipher::log::{LogKeys, OVERHEAD_BYTES};
use wal::device::file::FileDevice;
use wal::device::memory::{MemoryDevice, MemoryDisk};
use wal::device::uring::UringDevice;
use wal::{
    AppendError, Device, DeviceError, Identity, Kind, Lost, Lsn, Opening, Options, Record,
    Recovered, Visit, Wal, WalError,
};

pub(crate) const SEGMENT_BYTES: u64 = 64 << 10;

pub(crate) fn identity() -> Identity {
    Identity {
        cluster: 0xC1,
        node: 7,
        log: 3,
    }
}

/// Returns options with blocks of 16 KiB.
pub(crate) fn options() -> Options {
    Options::small(identity(), 11 << 10)
}

/// A disk that can be reopened.
pub(crate) trait Disk {
    type Device: Device + 'static;
    fn device(&self) -> Result<Self::Device, DeviceError>;
}

impl Disk for MemoryDisk {
    type Device = MemoryDevice;
    fn device(&self) -> Result<MemoryDevice, DeviceError> {
        Ok(Self::device(self))
    }
}

pub(crate) struct FileDisk(pub(crate) TempDir);

impl FileDisk {
    pub(crate) fn new() -> Self {
        Self(TempDir::new().expect("a temporary folder"))
    }
}

impl Disk for FileDisk {
    type Device = FileDevice;
    fn device(&self) -> Result<FileDevice, DeviceError> {
        FileDevice::open(self.0.path(), SEGMENT_BYTES, 4, None)
    }
}

pub(crate) struct UringDisk(pub(crate) TempDir);

impl UringDisk {
    /// Creates a disk for io_uring. Returns `None` and prints a notice where io_uring is not
    /// available.
    pub(crate) fn new() -> Option<Self> {
        let folder = TempDir::new().expect("a temporary folder");
        match UringDevice::open(&folder.path().join("probe"), SEGMENT_BYTES, None) {
            Err(error @ DeviceError::Barred(_)) => {
                crate::skipping::skip("io_uring", format!("{error:?}"));
                None
            }
            opened => {
                drop(opened.expect("a fresh folder opens"));
                Some(Self(folder))
            }
        }
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("log")
    }
}

impl Disk for UringDisk {
    type Device = UringDevice;
    fn device(&self) -> Result<UringDevice, DeviceError> {
        UringDevice::open(&self.path(), SEGMENT_BYTES, None)
    }
}

/// A test record whose bytes are derived from its group, index and term.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Made {
    pub(crate) group: u64,
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) kind: Kind,
    pub(crate) head: Vec<u8>,
    pub(crate) payload: Vec<u8>,
}

impl Made {
    pub(crate) fn entry(group: u64, index: u64, term: u64, bytes: usize) -> Self {
        Self::new(group, index, term, Kind::Entry, bytes)
    }

    pub(crate) fn meta(group: u64, index: u64, term: u64, bytes: usize) -> Self {
        Self::new(group, index, term, Kind::Meta, bytes)
    }

    fn new(group: u64, index: u64, term: u64, kind: Kind, bytes: usize) -> Self {
        let seed = group << 32 ^ index << 8 ^ term;
        let byte = |nth: usize| {
            let mixed = (seed ^ (nth as u64) << 40).wrapping_mul(0x2545_F491_4F6C_DD1D);
            ((mixed ^ mixed >> 29).wrapping_mul(0xBF58_476D_1CE4_E5B9) >> 56) as u8
        };
        let head = (0..(index % 5) as usize * 3).map(byte).collect();
        Self {
            group,
            index,
            term,
            kind,
            head,
            payload: (0..bytes).map(|nth| byte(nth + 99)).collect(),
        }
    }

    pub(crate) fn of(record: &Record<'_>) -> Self {
        Self {
            group: record.group,
            index: record.index,
            term: record.term,
            kind: record.kind,
            head: record.head.to_vec(),
            payload: record.payload.to_vec(),
        }
    }

    pub(crate) fn record(&self) -> Record<'_> {
        Record {
            group: self.group,
            index: self.index,
            term: self.term,
            kind: self.kind,
            head: &self.head,
            payload: &self.payload,
            payload_crc: crc32fast::hash(&self.payload),
        }
    }
}

/// A log that was just opened, with the records and losses that recovery returned.
pub(crate) struct Opened<D: Device> {
    pub(crate) wal: Wal<D>,
    pub(crate) shown: Vec<(Lsn, Made)>,
    /// Reported losses, with the number of records returned before each.
    pub(crate) lost: Vec<(usize, Lost)>,
    pub(crate) report: Opening,
}

/// A visitor that collects the records and losses of a recovery.
#[derive(Default)]
struct Notes {
    shown: Vec<(Lsn, Made)>,
    lost: Vec<(usize, Lost)>,
}

impl Visit for Notes {
    fn shown(&mut self, recovered: &Recovered<'_>) {
        self.shown
            .push((recovered.lsn, Made::of(&recovered.record)));
    }

    fn lost(&mut self, lost: Lost) {
        self.lost.push((self.shown.len(), lost));
    }
}

/// The keys of all in-memory logs, if `QUORATE_LOG_KEYS` is set.
static KEYS: LazyLock<Option<DataKeys>> =
    LazyLock::new(|| std::env::var_os("QUORATE_LOG_KEYS").map(|_| DataKeys::new(&[1; _], &[])));

pub(crate) fn try_open<D: Device + 'static>(
    device: D,
    options: Options,
) -> Result<Opened<D>, WalError> {
    let mut device = Some(device);
    if let Some(memory) = (&mut device as &mut dyn Any).downcast_mut::<Option<MemoryDevice>>() {
        let keys = KEYS
            .clone()
            .map(|keys| LogKeys::new(keys, wal::cipher::random().expect("a salt")));
        *memory = memory.take().map(|memory| memory.with_keys(keys));
    }
    open_as_it_is(device.expect("it was put back"), options)
}

/// Returns the slot and offset of a record's payload, by searching the image for the record's
/// header.
pub(crate) fn payload_location(image: &BTreeMap<u32, Vec<u8>>, made: &Made) -> (u32, u64) {
    let stored = made.payload.len() + KEYS.as_ref().map_or(0, |_| OVERHEAD_BYTES);
    let header = [made.group, made.index, made.term, stored as u64].map(u64::to_le_bytes);
    let found = image.iter().find_map(|(&slot, bytes)| {
        let at = bytes
            .windows(28)
            .position(|it| *it == header.as_flattened()[..28])?;
        Some((slot, (at + 40 + made.head.len().next_multiple_of(8)) as u64))
    });
    found.expect("it is on the disk")
}

/// Opens the log with the keys that its device has.
pub(crate) fn open_as_it_is<D: Device>(device: D, options: Options) -> Result<Opened<D>, WalError> {
    let mut notes = Notes::default();
    let (wal, report) = Wal::open_with(device, options, 1_000, &mut notes)?;
    let Notes { shown, lost } = notes;
    Ok(Opened {
        wal,
        shown,
        lost,
        report,
    })
}

pub(crate) fn open<K: Disk>(disk: &K) -> Opened<K::Device> {
    try_open(disk.device().expect("the disk opens"), options()).expect("the log opens")
}

/// Prints the number of cases that a test tried, bypassing the test runner's capture of output.
pub(crate) fn report_cases(search: &str, cases: u64) {
    let line = format!("{search}: {cases} cases\n");
    std::io::stderr()
        .write_all(line.as_bytes())
        .expect("stderr is open");
}

/// Submits and polls until everything appended is durable and every read is answered.
pub(crate) fn settle<D: Device>(wal: &mut Wal<D>) {
    let mut now_ns = 1_000_000;
    while !wal.idle() || wal.durable() < wal.appended() {
        wal.submit(now_ns);
        let progress = wal.poll(now_ns);
        assert_eq!(progress.failed, None, "the disk is sound");
        now_ns += 1_000;
        std::thread::yield_now();
    }
    wal.submit(now_ns);
    wal.poll(now_ns);
}

/// Appends a record, and submits and polls for as long as the log is busy.
pub(crate) fn put<D: Device>(wal: &mut Wal<D>, made: &Made) -> Lsn {
    let mut now_ns = 1_000;
    loop {
        match wal.append(&made.record()) {
            Ok(lsn) => return lsn,
            Err(AppendError::Busy) => {
                wal.submit(now_ns);
                wal.poll(now_ns);
                now_ns += 1_000;
                std::thread::yield_now();
            }
            Err(error) => panic!("append: {error:?}"),
        }
    }
}

/// Returns the recovered records without their LSNs.
pub(crate) fn shown<D: Device>(opened: &Opened<D>) -> Vec<Made> {
    opened.shown.iter().map(|(_, made)| made.clone()).collect()
}

/// Returns the indexes of the recovered entries of a group, in log order.
pub(crate) fn shown_indexes<D: Device>(opened: &Opened<D>, group: u64) -> Vec<u64> {
    let records = opened.shown.iter().map(|(_, made)| made);
    let entries = records.filter(|made| made.group == group && made.kind == Kind::Entry);
    entries.map(|made| made.index).collect()
}

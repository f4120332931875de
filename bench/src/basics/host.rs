//! Reads facts about the machine that runs the benchmark: CPU time, load, disk flushes and
//! hardware.
//!
//! - Everything comes from /proc and /sys. A value that cannot be read is `None`, never a guess.

use crate::basics::error::BenchError;
use rustix::fs::{major, minor};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Returns the CPU time that a process has used, in nanoseconds. Its resolution is the kernel's
/// tick, usually 10 ms.
pub fn process_cpu_ns(pid: u32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    parse_process_cpu(&stat, rustix::param::clock_ticks_per_second())
}

fn parse_process_cpu(stat: &str, ticks_per_s: u64) -> Option<u64> {
    // The process name in parentheses may contain any character, so fields are counted from its
    // closing parenthesis. The 12th is utime, and the 13th is stime.
    let fields: Vec<&str> = stat
        .get(stat.rfind(')')? + 1..)?
        .split_ascii_whitespace()
        .collect();
    let user: u64 = fields.get(11)?.parse().ok()?;
    let system: u64 = fields.get(12)?.parse().ok()?;
    Some((user + system) * (1_000_000_000 / ticks_per_s.max(1)))
}

pub(crate) fn process_resident(pid: u32) -> Option<u64> {
    let statm = fs::read_to_string(format!("/proc/{pid}/statm")).ok()?;
    let pages: u64 = statm.split_ascii_whitespace().nth(1)?.parse().ok()?;
    Some(pages * rustix::param::page_size() as u64)
}

/// Returns the name and the CPU time in nanoseconds of each thread of a process, by the thread's id.
pub(crate) fn threads(pid: u32) -> BTreeMap<u32, (String, u64)> {
    let thread = |entry: fs::DirEntry| {
        let read = |name| fs::read_to_string(entry.path().join(name)).ok();
        // A kernel without the scheduler's statistics has only the coarser ticks.
        let exact = read("schedstat").and_then(|text| text.split(' ').next()?.parse().ok());
        let coarse = || parse_process_cpu(&read("stat")?, rustix::param::clock_ticks_per_second());
        let used = exact.filter(|nanos| *nanos > 0).or_else(coarse)?;
        Some((
            entry.file_name().to_str()?.parse().ok()?,
            (read("comm")?.trim_end().to_owned(), used),
        ))
    };
    let entries = fs::read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten();
    entries.flatten().filter_map(thread).collect()
}

/// Returns whether a process has a thread with this name.
pub(crate) fn has_thread(pid: u32, name: &str) -> bool {
    let threads = fs::read_dir(format!("/proc/{pid}/task"));
    let mut threads = threads.into_iter().flatten().flatten();
    let named = |path: std::path::PathBuf| fs::read_to_string(path.join("comm"));
    threads.any(|thread| named(thread.path()).is_ok_and(|found| found.trim_end() == name))
}

/// The clock ticks since boot, summed over all processors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ProcessorTicks {
    /// The ticks that the hypervisor gave to other virtual machines.
    pub steal: u64,
    /// The idle ticks, including those spent waiting for disks.
    pub idle: u64,
    /// The ticks of all kinds.
    pub total: u64,
}

/// Reads the ticks of all processors.
pub(crate) fn processor_ticks() -> Option<ProcessorTicks> {
    parse_processor_ticks(&fs::read_to_string("/proc/stat").ok()?)
}

fn parse_processor_ticks(stat: &str) -> Option<ProcessorTicks> {
    let line = stat.lines().find(|line| line.starts_with("cpu "))?;
    let ticks: Vec<u64> = line
        .split_ascii_whitespace()
        .skip(1)
        .map_while(|field| field.parse().ok())
        .collect();
    let at = |index: usize| ticks.get(index).copied().unwrap_or(0);
    // The fields from the 9th on are guest time, which the user time already includes.
    Some(ProcessorTicks {
        steal: at(7),
        idle: at(3) + at(4),
        total: ticks.iter().take(8).sum(),
    })
}

/// Returns the one-minute load average.
pub(crate) fn load_average() -> Option<f64> {
    first_number(&fs::read_to_string("/proc/loadavg").ok()?)
}

fn first_number(text: &str) -> Option<f64> {
    text.split_ascii_whitespace().next()?.parse().ok()
}

/// The disk that holds a folder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Disk {
    /// The name of the disk in /proc/diskstats. It is never a partition, because the kernel counts
    /// flushes only for entire disks.
    pub device: Option<String>,
    /// The type of the file system.
    pub file_system: Option<String>,
    /// True if the device reports a volatile write cache.
    pub volatile_cache: Option<bool>,
}

impl Disk {
    /// Finds the disk that holds `path`.
    pub(crate) fn under(path: &Path) -> Result<Self, BenchError> {
        let stat = rustix::fs::stat(path).map_err(|errno| {
            BenchError::io("looking for the disk under the data folder")(errno.into())
        })?;
        let device = whole_disk(major(stat.st_dev), minor(stat.st_dev));
        let volatile_cache = device.as_ref().and_then(|device| {
            let mode = fs::read_to_string(format!("/sys/block/{device}/queue/write_cache")).ok()?;
            Some(mode.trim() == "write back")
        });
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let file_system = file_system_of(&mounts, major(stat.st_dev), minor(stat.st_dev));
        Ok(Self {
            device,
            file_system,
            volatile_cache,
        })
    }

    /// Returns whether the file system is in memory, so that even flushed writes are lost in a
    /// power failure.
    pub(crate) fn in_memory(&self) -> bool {
        matches!(self.file_system.as_deref(), Some("tmpfs" | "ramfs"))
    }

    /// Returns the number of flush requests that the device has completed since boot.
    pub(crate) fn flushes(&self) -> Option<u64> {
        parse_flushes(
            &fs::read_to_string("/proc/diskstats").ok()?,
            self.device.as_deref()?,
        )
    }
}

fn whole_disk(major: u32, minor: u32) -> Option<String> {
    let device = fs::canonicalize(format!("/sys/dev/block/{major}:{minor}")).ok()?;
    let disk = if device.join("partition").exists() {
        device.parent()?
    } else {
        &device
    };
    Some(disk.file_name()?.to_str()?.to_owned())
}

fn file_system_of(mounts: &str, major: u32, minor: u32) -> Option<String> {
    let wanted = format!("{major}:{minor}");
    let line = mounts
        .lines()
        .find(|line| line.split(' ').nth(2) == Some(&wanted))?;
    let (_, after) = line.split_once(" - ")?;
    Some(after.split(' ').next()?.to_owned())
}

fn parse_flushes(diskstats: &str, device: &str) -> Option<u64> {
    // Some RAID devices have a slash in their name, which /sys writes as an exclamation mark.
    let device = device.replace('!', "/");
    let line = diskstats
        .lines()
        .find(|line| line.split_ascii_whitespace().nth(2) == Some(device.as_str()))?;
    line.split_ascii_whitespace().nth(18)?.parse().ok()
}

/// Returns the disk space of a folder's files, in bytes. A file that vanishes meanwhile counts as 0.
pub fn bytes_below(folder: &Path) -> u64 {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let bytes = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes_below(&entry.path()),
        found => found.map_or(0, |found| found.blocks() * 512),
    };
    entries.map(bytes).sum()
}

pub(crate) fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

/// Returns the first value of a key in /proc/cpuinfo or /proc/meminfo.
fn value_of(file: &str, key: &str) -> Option<String> {
    let text = fs::read_to_string(file).ok()?;
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(key)?.trim_start().strip_prefix(':'))?;
    Some(value.trim().to_owned())
}

pub(crate) fn processor_model() -> Option<String> {
    value_of("/proc/cpuinfo", "model name")
}

/// Returns the machine's total memory, in bytes.
pub(crate) fn memory() -> Option<u64> {
    memory_field("MemTotal")
}

/// Returns the memory that is available without swapping, in bytes.
pub(crate) fn memory_available() -> Option<u64> {
    memory_field("MemAvailable")
}

/// Returns a field of `/proc/meminfo`, in bytes.
fn memory_field(name: &str) -> Option<u64> {
    let value = value_of("/proc/meminfo", name)?;
    let kib: u64 = value.strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib * 1024)
}

/// Returns the release of the kernel.
pub fn kernel() -> Option<String> {
    trimmed("/proc/sys/kernel/osrelease")
}

pub(crate) fn clock_source() -> Option<String> {
    trimmed("/sys/devices/system/clocksource/clocksource0/current_clocksource")
}

pub(crate) fn governor() -> Option<String> {
    trimmed("/sys/devices/system/cpu/cpu0/cpufreq/scaling_governor")
}

/// Returns whether the kernel runs under a hypervisor.
pub(crate) fn virtual_machine() -> Option<bool> {
    Some(
        value_of("/proc/cpuinfo", "flags")?
            .split(' ')
            .any(|flag| flag == "hypervisor"),
    )
}

/// Returns a text with the number of CPU vulnerabilities that the kernel mitigates, and the names
/// of those that it does not.
pub(crate) fn mitigations() -> Option<String> {
    let mut found: Vec<(String, String)> = fs::read_dir("/sys/devices/system/cpu/vulnerabilities")
        .ok()?
        .filter_map(|entry| {
            let entry = entry.ok()?;
            Some((
                entry.file_name().to_str()?.to_owned(),
                trimmed(entry.path())?,
            ))
        })
        .collect();
    found.sort();
    let mitigated = found
        .iter()
        .filter(|(_, state)| state.starts_with("Mitigation"))
        .count();
    let open: Vec<&str> = found
        .iter()
        .filter(|(_, state)| state.starts_with("Vulnerable"))
        .map(|(name, _)| name.as_str())
        .collect();
    let open = if open.is_empty() {
        "none".to_owned()
    } else {
        open.join(" ")
    };
    Some(format!("{mitigated} mitigated; vulnerable: {open}"))
}

/// Returns whether this process runs in a container, judging by the files and variables that common
/// runtimes leave.
pub(crate) fn container() -> bool {
    Path::new("/.dockerenv").exists()
        || Path::new("/run/.containerenv").exists()
        || fs::read("/proc/1/environ").is_ok_and(|environ| {
            environ
                .split(|&byte| byte == 0)
                .any(|v| v.starts_with(b"container="))
        })
}

fn trimmed(path: impl AsRef<Path>) -> Option<String> {
    Some(fs::read_to_string(path).ok()?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processor_time_survives_a_name_with_parentheses() {
        let stat = "42 (a) b (c)) S 1 2 3 4 5 6 7 8 9 10 250 50 0 0 20 0 1 0";
        assert_eq!(parse_process_cpu(stat, 100), Some(3_000_000_000));
        assert_eq!(parse_process_cpu("42 (a) S 1", 100), None);
        assert_eq!(parse_process_cpu("", 100), None);
    }

    #[test]
    fn ticks_leave_guests_out() {
        let stat = "cpu  10 20 30 40 50 60 70 80 900 900\ncpu0 1 1 1 1";
        let expected = ProcessorTicks {
            steal: 80,
            idle: 90,
            total: 360,
        };
        assert_eq!(parse_processor_ticks(stat), Some(expected));
    }

    #[test]
    fn flushes_are_the_19th_field() {
        let line = " 254       0 vda 19864 6972 5926370 23888 4602 32481 7909096 27092 0 8820 51384 4188 32 84048 395 160 6";
        assert_eq!(parse_flushes(line, "vda"), Some(160));
        assert_eq!(parse_flushes(line, "vdb"), None);
    }

    #[test]
    fn a_mount_tells_its_file_system() {
        let mounts = "22 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw\n23 22 0:5 / /dev rw - tmpfs dev rw";
        assert_eq!(file_system_of(mounts, 254, 0).as_deref(), Some("ext4"));
        assert_eq!(file_system_of(mounts, 0, 5).as_deref(), Some("tmpfs"));
        assert_eq!(file_system_of(mounts, 9, 9), None);
    }

    #[test]
    fn this_process_has_used_the_processor() {
        assert!(process_cpu_ns(std::process::id()).is_some());
        assert!(process_resident(std::process::id()).is_some_and(|bytes| bytes > 0));
        assert_eq!(process_cpu_ns(u32::MAX), None);
    }
}

//! Determines the memory available to this process: the machine's memory, or less if a control
//! group limits it.
//!
//! - Both cgroup v1 and v2 are supported, also side by side. The limits of all visible ancestor
//!   groups count.
//! - A container may see its own group as the root, in which case the limit is read there.

use std::fs;
use std::path::{Path, PathBuf};

/// Names of the files with a limit in bytes: the hard limit, and the one above which the group is
/// slowed down.
const LIMITS: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];

/// The in-memory copies of chapters (files of old rows) use at most `1 / CHAPTER_SHARE` of the memory.
const CHAPTER_SHARE: u64 = 8;

/// Sets the limit on the memory that holds the copies of chapters.
pub(crate) fn limit_chapters() {
    wal::mapping::cache::limit_memory((bytes() / CHAPTER_SHARE) as usize);
}

/// Returns the bytes of memory that this process may use.
pub fn bytes() -> u64 {
    let machine = rustix::system::sysinfo();
    let all = machine.totalram.saturating_mul(u64::from(machine.mem_unit));
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let (groups, mounts) = (read("/proc/self/cgroup"), read("/proc/self/mountinfo"));
    limit(&groups, &mounts, Path::new("/")).map_or(all, |limit| limit.min(all))
}

/// Returns the lowest memory limit of the process's control groups. `groups` and `mounts` have the
/// formats of `/proc/self/cgroup` and `/proc/self/mountinfo`, and mount points are relative to
/// `root`.
fn limit(groups: &str, mounts: &str, root: &Path) -> Option<u64> {
    let mounts = mounts.lines().filter_map(Mount::parse);
    let limits = mounts.filter_map(|mount| {
        let group = groups.lines().find_map(|line| mount.group_in(line))?;
        // If the group lies outside the mounted subtree, use the mount's root.
        let inside = Path::new(group)
            .strip_prefix(mount.root)
            .unwrap_or(Path::new(""));
        let top = root.join(mount.point.strip_prefix("/").unwrap_or(&mount.point));
        let own = top.join(inside);
        let folders = own
            .ancestors()
            .take_while(|folder| folder.starts_with(&top));
        let files = folders.flat_map(|folder| LIMITS.map(|name| folder.join(name)));
        // There is no limit if the file says "max", or if the group no longer exists.
        files
            .filter_map(|file| fs::read_to_string(file).ok()?.trim().parse().ok())
            .min()
    });
    limits.min()
}

/// A mounted hierarchy of groups that limits memory.
struct Mount<'a> {
    /// The group that is seen as the root.
    root: &'a str,
    point: PathBuf,
    is_second_version: bool,
}

impl<'a> Mount<'a> {
    /// Parses a `mountinfo` line such as `36 35 0:31 /root /point options .. - type source
    /// options`.
    fn parse(line: &'a str) -> Option<Self> {
        let (mount_fields, kind) = line.split_once(" - ")?;
        let mut mount_fields = mount_fields.split(' ').skip(3);
        let (root, point) = (mount_fields.next()?, mount_fields.next()?);
        let mut kind = kind.split(' ');
        let is_second_version = match kind.next()? {
            "cgroup2" => true,
            "cgroup" if kind.nth(1)?.split(',').any(|option| option == "memory") => false,
            _ => return None,
        };
        Some(Self {
            root,
            // The kernel escapes spaces as `\040`.
            point: point.replace("\\040", " ").into(),
            is_second_version,
        })
    }

    /// Returns the group from a line such as `0::/group` or `4:memory:/group`, if the line belongs
    /// to this hierarchy.
    fn group_in<'b>(&self, line: &'b str) -> Option<&'b str> {
        let mut parts = line.splitn(3, ':').skip(1);
        let (controllers, group) = (parts.next()?, parts.next()?);
        let is_it = if self.is_second_version {
            controllers.is_empty()
        } else {
            controllers
                .split(',')
                .any(|controller| controller == "memory")
        };
        is_it.then_some(group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes the given limit files under a temporary root, and checks the resulting limit.
    #[track_caller]
    fn check(groups: &str, mounts: &str, files: &[(&str, &str)], expected: Option<u64>) {
        let root = tempfile::tempdir().expect("a temporary folder");
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().expect("a folder")).expect("room");
            fs::write(path, format!("{text}\n")).expect("room");
        }
        assert_eq!(limit(groups, mounts, root.path()), expected);
    }

    const SECOND: &str =
        "30 24 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate";
    const FIRST: &str = "35 24 0:31 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu,cpuacct
36 24 0:32 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory";

    #[test]
    fn the_least_limit_of_all_groups_above_counts() {
        let files = [
            ("sys/fs/cgroup/a.slice/memory.max", "4096"),
            ("sys/fs/cgroup/a.slice/b.service/memory.max", "max"),
            ("sys/fs/cgroup/a.slice/b.service/memory.high", "8192"),
            ("sys/fs/cgroup/c.slice/memory.max", "1"),
        ];
        check("0::/a.slice/b.service", SECOND, &files, Some(4096));
        check("0::/", SECOND, &files, None);
    }

    #[test]
    fn groups_of_the_first_version_count_as_well() {
        let files = [
            (
                "sys/fs/cgroup/memory/docker/x/memory.limit_in_bytes",
                "7000",
            ),
            (
                "sys/fs/cgroup/memory/memory.limit_in_bytes",
                "9223372036854771712",
            ),
        ];
        let groups = "5:cpu,cpuacct:/docker/x\n4:memory:/docker/x\n0::/";
        let mounts = format!("{FIRST}\n{SECOND}");
        check(groups, &mounts, &files, Some(7000));
    }

    #[test]
    fn a_container_finds_its_limit_where_its_own_group_is_mounted() {
        let files = [("sys/fs/cgroup/memory/memory.limit_in_bytes", "7000")];
        let mount = "36 24 0:32 /docker/x /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory";
        check("4:memory:/docker/x", mount, &files, Some(7000));
        check("4:memory:/elsewhere", mount, &files, Some(7000));
    }

    #[test]
    fn the_machine_has_memory() {
        assert!(bytes() > 1 << 20);
    }
}

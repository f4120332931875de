//! Finds the CPU that handles a disk's interrupts.
//!
//! A thread on any other CPU learns of a completed write some tens of microseconds later.
//!
//! - The search uses the counts in `/proc/interrupts`, not the affinity masks, for the device that
//!   `/sys/dev/block` names.
//! - There is no result if no single CPU handles most interrupts (as with one queue per CPU), if
//!   the file system has no disk of its own, or if the kernel does not expose the data. None of
//!   these is an error.

use std::fs;
use std::os::linux::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// How many layers of devices (a mapper on a partition on a disk) are followed.
const STOREYS_MAX: usize = 8;

/// Returns the CPU that handles most interrupts of the disk that holds `folder`.
pub(super) fn processor_of(folder: &Path) -> Option<usize> {
    let device = fs::metadata(folder).ok()?.st_dev();
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let block = fs::canonicalize(format!("/sys/dev/block/{major}:{minor}")).ok()?;
    let numbers = numbers_of(&disk_below(block))?;
    busiest(&fs::read_to_string("/proc/interrupts").ok()?, &numbers)
}

/// Returns the physical device under a device-mapper device, or `block` itself if it is not mapped.
fn disk_below(mut block: PathBuf) -> PathBuf {
    for _ in 0..STOREYS_MAX {
        let below = fs::read_dir(block.join("slaves")).ok();
        let first = below.and_then(|mut names| names.next()?.ok());
        match first.and_then(|name| fs::canonicalize(name.path()).ok()) {
            Some(path) => block = path,
            None => break,
        }
    }
    block
}

/// Returns the interrupt numbers of the controller to which this disk is attached.
fn numbers_of(block: &Path) -> Option<Vec<u32>> {
    let folders = block.ancestors().map(|above| above.join("msi_irqs"));
    let names = folders.into_iter().find_map(|path| fs::read_dir(path).ok());
    let numbers = names?.filter_map(|name| name.ok()?.file_name().to_str()?.parse().ok());
    Some(numbers.collect())
}

/// Returns the CPU that has handled more than half of the given interrupts, according to a table in
/// the format of `/proc/interrupts`.
fn busiest(table: &str, numbers: &[u32]) -> Option<usize> {
    let mut lines = table.lines();
    let processors: Vec<usize> = lines
        .next()?
        .split_whitespace()
        .filter_map(|name| name.strip_prefix("CPU")?.parse().ok())
        .collect();
    let mut counts = vec![0_u64; processors.len()];
    for line in lines {
        let Some((number, columns)) = line.split_once(':') else {
            continue;
        };
        let number = number.trim().parse();
        if number.is_ok_and(|number| numbers.contains(&number)) {
            let columns = columns.split_whitespace();
            let columns = columns.map_while(|column| column.parse::<u64>().ok());
            for (count, more) in counts.iter_mut().zip(columns) {
                *count = count.saturating_add(more);
            }
        }
    }
    let all = counts
        .iter()
        .fold(0_u64, |all, &count| all.saturating_add(count));
    let position = counts.iter().position(|&count| count > all / 2)?;
    processors.get(position).copied()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{busiest, disk_below, numbers_of};

    const TABLE: &str = "           CPU0       CPU2       CPU3
  24:          1          0          0   IO-APIC   5-edge      ACPI:Ged
  35:          1          0          0   PCI-MSIX-0000:00:02.0   0-edge      virtio1-config
  36:          5         70         20   PCI-MSIX-0000:00:02.0   1-edge      virtio1-req.0
  37:         60         10          0   PCI-MSIX-0000:00:03.0   1-edge      virtio2-req.0
 NMI:          9          9          9   Non-maskable interrupts
";

    #[track_caller]
    fn check(numbers: &[u32], expected: Option<usize>) {
        assert_eq!(busiest(TABLE, numbers), expected);
    }

    #[test]
    fn the_processor_with_most_interrupts_of_the_disk_is_named_as_the_kernel_does() {
        check(&[35, 36], Some(2));
        check(&[37], Some(0));
    }

    #[test]
    fn where_no_processor_takes_most_there_is_no_answer() {
        check(&[36, 37], None);
        check(&[], None);
        check(&[99], None);
    }

    #[test]
    fn a_table_of_another_shape_is_no_answer() {
        assert_eq!(busiest("", &[36]), None);
        assert_eq!(busiest("CPU0\n36\n36: many\n", &[36]), None);
        assert_eq!(busiest("no processor\n36: 7\n", &[36]), None);
    }

    #[test]
    fn the_disk_below_a_mapper_and_a_partition_is_found_whatever_its_name() {
        for disk in ["nvme/nvme0/nvme0n1/nvme0n1p1", "virtio1/block/vda/vda12"] {
            let sys = tempfile::tempdir().expect("a temporary folder");
            let (card, mapper) = (sys.path().join("pci"), sys.path().join("dm-0"));
            for folder in [
                card.join(disk),
                card.join("msi_irqs/36"),
                mapper.join("slaves"),
            ] {
                fs::create_dir_all(folder).expect("room");
            }
            std::os::unix::fs::symlink(card.join(disk), mapper.join("slaves/one")).expect("room");
            assert_eq!(numbers_of(&disk_below(mapper)), Some(vec![36]), "{disk}");
        }
    }
}

//! `quorate debug inspect integrity` verifies every byte of a stopped node's folder, or of all sealed
//! segments below any folder.
//!
//! - A folder with a `quorate.toml` belongs to a node, so its logs and the files in its manifests
//!   are verified too.
//! - Other files are only counted, and symbolic links are not followed.
//! - Folders are visited in the order of their names, so that two runs give the same output.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use clap::Args;
use engine::folder::is_of_file_system;
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use wal::archive::folder::UNFINISHED;

use super::log::{self, DamageLine};
use super::manifest::{self, ManifestLine};
use super::sealed_file::{SegmentReport as FileReport, look, unreadable};
use crate::answer::{Answer, SCHEMA_VERSION, formatted};
use crate::choices::Output;
use crate::failure::Failure;

const EXAMPLES: &str = "\
Examples:
  quorate debug inspect integrity /var/lib/quorate
  quorate debug inspect integrity /mnt/cold --output json

Sealed segments are recognized by their content, whatever their names are. In the data folder of \
a stopped node, the logs, manifests, snapshots and chapters are verified too. The exit code is 3 \
if any file is damaged or unreadable, and each such file is listed. It is also 3 if the folder \
holds nothing to verify.";

/// The number of bytes at each end of a file that are read to recognize a sealed segment.
const ENDS: usize = 128;

/// The file that identifies a node's folder.
const IDENTITY: &str = "quorate.toml";

/// Flags of `quorate debug inspect integrity`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The folder to verify, including all folders below it
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

#[derive(Debug, Default, Serialize)]
struct IntegrityReport {
    schema_version: u32,
    folder: String,
    intact: bool,
    /// True if there was nothing to verify: in a node's folder, a core has no log file, and in any other folder, there
    /// is no sealed segment.
    empty: bool,
    /// The number of sealed segments. `bytes` is their total size.
    files: u64,
    bytes: u64,
    /// The number of files that are not sealed segments.
    others: u64,
    damaged: Vec<FileReport>,
    unreadable: Vec<String>,
    /// The number of records in the logs, if the folder belongs to a node.
    records: u64,
    log_damage: Vec<DamageLine>,
    /// The reports on all manifests, if the folder belongs to a node. Each report lists any damage to
    /// that manifest's files.
    manifests: Vec<ManifestLine>,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let folder = &arguments.folder;
    let mut report = IntegrityReport {
        schema_version: SCHEMA_VERSION,
        folder: folder.display().to_string(),
        ..IntegrityReport::default()
    };
    let mut sealed = Vec::new();
    find(folder, &mut sealed, &mut report).map_err(|error| unreadable(&error, folder))?;
    let is_node = folder.join(IDENTITY).is_file();
    let node = is_node.then(|| log::open(folder)).transpose()?;
    let bar = progress(&sealed);
    for (path, bytes) in sealed {
        match look(&path) {
            Ok(Some(mut found)) => {
                if let Some(node) = &node {
                    found.check_file_name(&path, node.layout().cluster.into());
                }
                if !found.intact {
                    report.damaged.push(found);
                }
            }
            Ok(None) => {}
            Err(error) => report.note_unreadable(&path, &error),
        }
        bar.inc(bytes);
    }
    bar.finish_and_clear();
    let is_encrypted = is_node && engine::keys::is_encrypted(folder);
    if is_encrypted {
        for path in engine::keys::damaged_keyrings(folder) {
            let why = "missing or damaged; a start restores it from the other copy";
            report.note_unreadable(&path, &io::Error::other(why));
        }
    }
    if let Some(node) = &node {
        for core in 0..node.layout().cores {
            let found = log::look_at_core(node, core)?;
            report.empty |= found.is_empty();
            report.records += found.records;
            report.log_damage.extend(found.damage);
            report
                .manifests
                .extend(manifest::of_core(node, core, is_encrypted)?);
        }
    }
    report.empty |= !is_node && report.files == 0;
    report.intact = !report.empty
        && report.damaged.is_empty()
        && report.unreadable.is_empty()
        && report.log_damage.is_empty()
        && report.manifests.iter().all(|line| line.damage.is_empty());
    let text = formatted(output, &report, render);
    Ok(Answer::looked(text, report.intact))
}

impl IntegrityReport {
    fn note_unreadable(&mut self, path: &Path, error: &io::Error) {
        self.unreadable.push(format!("{}: {error}", path.display()));
    }
}

/// Returns a progress bar, which is hidden unless standard error is a terminal.
fn progress(sealed: &[(PathBuf, u64)]) -> ProgressBar {
    if !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{bar:40} {bytes} of {total_bytes}, {eta} left");
    let bar = ProgressBar::new(sealed.iter().map(|file| file.1).sum());
    bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

/// Finds the sealed segments below a folder, with their sizes; the folder itself must be readable.
fn find(
    folder: &Path,
    sealed: &mut Vec<(PathBuf, u64)>,
    report: &mut IntegrityReport,
) -> io::Result<()> {
    let mut entries = folder.read_dir()?.collect::<Result<Vec<_>, _>>()?;
    // Skip the file system's own entries, such as `lost+found`, which may be unreadable.
    entries.retain(|entry| !is_of_file_system(&entry.file_name()));
    entries.sort_by_key(std::fs::DirEntry::file_name);
    for entry in entries {
        let path = entry.path();
        let found = entry.file_type().and_then(|kind| {
            if kind.is_dir() {
                return find(&path, sealed, report).map(|()| None);
            }
            // A temporary file that a crash left incomplete is not in use, so it is not verified.
            let unfinished = path.extension().is_some_and(|end| end == UNFINISHED);
            if kind.is_file() && !unfinished {
                is_sealed(&path)
            } else {
                Ok(None)
            }
        });
        match found {
            Ok(Some(bytes)) => {
                report.files += 1;
                report.bytes += bytes;
                sealed.push((path, bytes));
            }
            Ok(None) => report.others += u64::from(!path.is_dir()),
            Err(error) => report.note_unreadable(&path, &error),
        }
    }
    Ok(())
}

/// Returns the size of a file if it is a sealed segment, judged by its first and last bytes.
fn is_sealed(path: &Path) -> io::Result<Option<u64>> {
    let mut file = File::open(path)?;
    let bytes = file.metadata()?.len();
    let (mut first, mut last) = (Vec::new(), Vec::new());
    file.by_ref().take(ENDS as u64).read_to_end(&mut first)?;
    file.seek(SeekFrom::Start(bytes.saturating_sub(ENDS as u64)))?;
    file.take(ENDS as u64).read_to_end(&mut last)?;
    let is_sealed = sealed::is_sealed(&first, &last) || super::encrypted::is_sealed(path);
    Ok(is_sealed.then_some(bytes))
}

fn render(report: &IntegrityReport) -> String {
    let all = if report.intact { "all " } else { "" };
    let state = super::verdict(report.empty, report.intact);
    let mut lines = vec![format!(
        "{}: {} sealed segments with {} bytes, {all}{state}; {} files of other kinds",
        report.folder, report.files, report.bytes, report.others
    )];
    for file in &report.damaged {
        lines.push(format!("{}  {} bytes", file.file, file.bytes));
        lines.extend(
            file.damage
                .iter()
                .map(|line| format!("  {}", line.render())),
        );
    }
    if !report.manifests.is_empty() || report.records > 0 {
        lines.push(format!(
            "logs: {} records; states: {} manifest(s)",
            report.records,
            report.manifests.len()
        ));
    }
    lines.extend(report.log_damage.iter().map(DamageLine::render));
    let states = report.manifests.iter().flat_map(|line| &line.damage);
    lines.extend(states.map(super::manifest::Damage::render));
    lines.extend(
        report
            .unreadable
            .iter()
            .map(|line| format!("UNREADABLE {line}")),
    );
    lines.join("\n") + "\n"
}

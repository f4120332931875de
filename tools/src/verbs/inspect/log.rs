//! `quorate debug inspect wal` describes the log of each core of a stopped node: its segments, its
//! groups, a torn tail, and the location of any damage.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use engine::folder::Folder;
use serde::Serialize;
use wal::inspect::{self, FileInfo, FileStatus, InspectError};
use wal::{Damage, Identity, Kind};

use crate::answer::{Answer, SCHEMA_VERSION, formatted};
use crate::catalogue::{disk, usage};
use crate::choices::Output;
use crate::failure::Failure;
use crate::refusal;

/// Flags of `quorate debug inspect wal` and `quorate debug inspect manifest`.
#[derive(Clone, Debug, Args)]
pub(super) struct Arguments {
    /// The data folder of a stopped node
    #[arg(long, value_name = "DIR", env = "QUORATE_DATA_DIR")]
    pub(super) data_dir: PathBuf,

    /// Examine only this core, counted from 0
    #[arg(long, value_name = "N")]
    pub(super) core: Option<u16>,
}

pub(super) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    look(&arguments.data_dir, arguments.core, output)
}

/// Opens the data folder of a stopped node.
pub(super) fn open(data_dir: &Path) -> Result<Folder, Failure> {
    let location = data_dir.display().to_string();
    if !data_dir.is_dir() {
        let cause = "there is no such folder";
        return Err(Failure::new(&disk::FOLDER_UNUSABLE, cause, location));
    }
    Folder::open(data_dir, None).map_err(|error| refusal::of_engine(&error, &location))
}

/// Returns all cores of a folder, or the core `only`, which must be one of them.
pub(super) fn cores(folder: &Folder, only: Option<u16>) -> Result<Vec<u16>, Failure> {
    let count = folder.layout().cores;
    match only {
        None => Ok((0..count).collect()),
        Some(core) if core < count => Ok(vec![core]),
        Some(core) => {
            let cause = format!("the node has {count} core(s), counted from 0");
            let failure = Failure::new(&usage::COMMAND_LINE, cause, format!("--core {core}"));
            Err(failure.with_fix(vec!["leave --core out to examine all cores".to_owned()]))
        }
    }
}

/// Reads the logs of all cores, or of the core `only`, and formats the report.
pub(super) fn look(data_dir: &Path, only: Option<u16>, output: Output) -> Result<Answer, Failure> {
    let folder = open(data_dir)?;
    let layout = folder.layout();
    let mut cores = Vec::new();
    for core in self::cores(&folder, only)? {
        cores.push(look_at_core(&folder, core)?);
    }
    let empty = cores.iter().any(CoreLog::is_empty);
    let report = LogReport {
        schema_version: SCHEMA_VERSION,
        cluster: layout.cluster,
        node: folder.node().0,
        format_cores: layout.cores,
        format_groups: layout.groups,
        empty,
        intact: !empty && cores.iter().all(|core| core.damage.is_empty()),
        cores,
    };
    let text = formatted(output, &report, render);
    Ok(Answer::looked(text, report.intact))
}

/// The report on the logs in one data folder.
#[derive(Debug, Serialize)]
struct LogReport {
    schema_version: u32,
    cluster: u64,
    node: u32,
    format_cores: u16,
    format_groups: u64,
    intact: bool,
    /// True if a core has no file of its log, so that nothing was verified there.
    empty: bool,
    cores: Vec<CoreLog>,
}

#[derive(Debug, Serialize)]
pub(super) struct CoreLog {
    core: u16,
    path: String,
    files: Vec<FileLine>,
    pub(super) records: u64,
    bytes: u64,
    /// A description of the incomplete last write, if a crash has left one.
    torn_tail: Option<String>,
    pub(super) damage: Vec<DamageLine>,
    groups: BTreeMap<u64, GroupLine>,
}

impl CoreLog {
    /// Returns whether the log has no file, although no damage was found that would explain the absence.
    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty() && self.damage.is_empty()
    }
}

#[derive(Debug, Serialize)]
struct FileLine {
    file: String,
    bytes: u64,
    status: String,
}

#[derive(Debug, Default, Serialize)]
struct GroupLine {
    entries: u64,
    first_index: u64,
    last_index: u64,
    last_term: u64,
    payload_bytes: u64,
}

pub(super) fn look_at_core(folder: &Folder, core: u16) -> Result<CoreLog, Failure> {
    let path = folder.core_dir(core);
    let location = path.display().to_string();
    let to_failure = |error: InspectError| refusal::of_inspect(&error, &location);
    let files = inspect::files(&path).map_err(to_failure)?;
    is_ours(folder, core, &files)?;
    let mut groups: BTreeMap<u64, GroupLine> = BTreeMap::new();
    let opening = inspect::records_of(&path, folder.log_identity(core), &mut |recovered| {
        let record = recovered.record;
        let line = groups.entry(record.group).or_default();
        if record.kind == Kind::Entry {
            line.entries += 1;
            line.first_index = match line.first_index {
                0 => record.index,
                first => first.min(record.index),
            };
            line.last_index = record.index;
            line.last_term = record.term;
            line.payload_bytes += record.payload.len() as u64;
        }
    });
    let opening = opening.map_err(to_failure)?;
    Ok(CoreLog {
        core,
        path: location,
        files: files.iter().map(describe).collect(),
        records: opening.records,
        bytes: opening.bytes,
        torn_tail: opening.cut.map(|cut| format!("{cut:?}")),
        damage: opening
            .damage
            .iter()
            .map(|damage| DamageLine::new(damage, &path))
            .collect(),
        groups,
    })
}

/// Fails if a log file belongs to another cluster, node or core. That is a mix-up and not damage,
/// so the whole log is refused.
fn is_ours(folder: &Folder, core: u16, files: &[FileInfo]) -> Result<(), Failure> {
    let expected = folder.log_identity(core);
    for file in files {
        let FileStatus::Sound { identity, .. } = file.status else {
            continue;
        };
        if identity != expected {
            let describe = |of: Identity| {
                format!(
                    "core {} of node {} of cluster {}",
                    of.log, of.node, of.cluster
                )
            };
            let cause = format!(
                "the segment at offset 0 belongs to the log of {}; this folder is {}",
                describe(identity),
                describe(expected)
            );
            let location = file.path.display().to_string();
            return Err(Failure::new(&disk::FOLDER_OF_ANOTHER, cause, location));
        }
    }
    Ok(())
}

/// One damaged range of the log.
#[derive(Debug, Serialize)]
pub(super) struct DamageLine {
    /// The file of the damaged segment, if it is known.
    file: Option<String>,
    offset: u64,
    bytes: u64,
    kind: String,
    /// The group of the lost records, or `None` if the records' headers are lost too.
    group: Option<u64>,
    first_index: Option<u64>,
    last_index: Option<u64>,
    what_to_do: &'static str,
}

impl DamageLine {
    fn new(damage: &Damage, folder: &Path) -> Self {
        let path = |slot: u32| folder.join(inspect::file_name(slot)).display().to_string();
        Self {
            file: damage.slot.map(path),
            offset: damage.offset,
            bytes: damage.bytes,
            kind: format!("{:?}", damage.kind),
            group: damage.group,
            first_index: damage.first,
            last_index: damage.last,
            what_to_do: if damage.group.is_some() {
                "start the node: this group neither votes nor counts until its peers have sent these entries again; a node without peers needs a copy of the folder"
            } else {
                "start the node: every group that may have lost something here neither votes nor counts until it has recovered from its peers; a node without peers needs a copy of the folder"
            },
        }
    }

    pub(super) fn render(&self) -> String {
        let file = self.file.as_deref().unwrap_or("no file");
        let whose = self.group.map_or("of unknown groups".to_owned(), |group| {
            let (first, last) = (self.first_index, self.last_index);
            match (first, last) {
                (Some(first), Some(last)) => format!("group {group}, entries {first} to {last}"),
                _ => format!("group {group}"),
            }
        });
        format!(
            "DAMAGE {file}, offset {}, {} bytes: {} ({whose}); {}",
            self.offset, self.bytes, self.kind, self.what_to_do
        )
    }
}

fn describe(file: &FileInfo) -> FileLine {
    let status = match &file.status {
        FileStatus::Blank => "never used".to_owned(),
        FileStatus::Sound {
            segment, first_lsn, ..
        } => format!("segment {segment}, from record {first_lsn}"),
        FileStatus::Newer(version) => format!("format {version}, newer than this version"),
        FileStatus::Damaged => "its header is damaged".to_owned(),
    };
    let name = file.path.file_name().unwrap_or_default();
    FileLine {
        file: name.to_string_lossy().into_owned(),
        bytes: file.bytes,
        status,
    }
}

fn render(report: &LogReport) -> String {
    let mut lines = vec![format!(
        "node {} of cluster {}: {} core(s), {} group(s), {}",
        report.node,
        report.cluster,
        report.format_cores,
        report.format_groups.max(
            report
                .cores
                .iter()
                .map(|core| core.groups.len() as u64)
                .sum()
        ),
        super::verdict(report.empty, report.intact)
    )];
    for core in &report.cores {
        lines.push(format!(
            "core {}  {}  {} records, {} bytes",
            core.core, core.path, core.records, core.bytes
        ));
        for file in &core.files {
            lines.push(format!(
                "  {:<24} {:>12}  {}",
                file.file, file.bytes, file.status
            ));
        }
        for (group, line) in &core.groups {
            lines.push(format!(
                "  group {group:<6} entries {} to {} of term {}, {} records with {} bytes",
                line.first_index, line.last_index, line.last_term, line.entries, line.payload_bytes
            ));
        }
        if let Some(cut) = &core.torn_tail {
            lines.push(format!("  incomplete end, as after a crash: {cut}"));
        }
        lines.extend(
            core.damage
                .iter()
                .map(|damage| format!("  {}", damage.render())),
        );
    }
    lines.join("\n") + "\n"
}

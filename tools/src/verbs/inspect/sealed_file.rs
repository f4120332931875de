//! `quorate debug inspect segment` describes a sealed segment and verifies every byte of it.
//!
//! Every damaged block is reported. A file whose header or footer is damaged is described as far as
//! it can be identified.

use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use sealed::{Codec, Damage, Part, SegmentReader, is_sealed};
use serde::Serialize;
use wal::archive::{FileKind as ArchiveKind, Name};
use wal::cipher::file::STORED_CHUNK_BYTES;

use super::encrypted;
use crate::answer::{Answer, SCHEMA_VERSION, formatted};
use crate::catalogue::disk;
use crate::choices::Output;
use crate::failure::Failure;

const EXAMPLES: &str = "\
Examples:
  quorate debug inspect segment ./000001.segment
  quorate debug inspect segment ./000001.segment --output json

The exit code is 3 if the segment is damaged. The output then shows the offset, group, entries \
and remedy for each damaged part.";

/// Flags of `quorate debug inspect segment`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The file of the sealed segment
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let file = &arguments.file;
    let report = look(file).map_err(|error| unreadable(&error, file))?;
    let report = report.ok_or_else(|| {
        let location = file.display().to_string();
        Failure::new(
            &disk::NOT_SEALED,
            "neither end is that of a sealed segment",
            location,
        )
    })?;
    let text = formatted(output, &report, render);
    Ok(Answer::looked(text, report.damage.is_empty()))
}

pub(super) fn unreadable(error: &io::Error, path: &Path) -> Failure {
    let location = path.display().to_string();
    Failure::new(&disk::FILE_UNREADABLE, error.to_string(), location)
}

#[derive(Debug, Serialize)]
pub(super) struct SegmentReport {
    schema_version: u32,
    pub(super) file: String,
    pub(super) bytes: u64,
    pub(super) intact: bool,
    kind: &'static str,
    content: Option<SegmentContent>,
    pub(super) damage: Vec<DamageLine>,
}

#[derive(Debug, Serialize)]
struct SegmentContent {
    cluster: String,
    group: u64,
    first: u64,
    last: u64,
    terms: Vec<(u64, u64)>,
    time_first: u64,
    time_last: u64,
    blocks: u32,
    payload_bytes: u64,
    codec: String,
    columns: bool,
    root: String,
    /// The hash of the entries, which is the same whichever compressor wrote the file. A damaged file has none.
    entries_hash: Option<String>,
    keys: Vec<String>,
}

/// One damaged part of a sealed segment.
#[derive(Debug, Serialize)]
pub(super) struct DamageLine {
    part: String,
    offset: u64,
    bytes: u64,
    problem: String,
    group: Option<u64>,
    first: Option<u64>,
    last: Option<u64>,
    fix: String,
}

impl DamageLine {
    fn new(damage: &Damage) -> Self {
        Self {
            part: damage.part.to_string(),
            offset: damage.offset,
            bytes: damage.bytes,
            problem: damage.kind.to_string(),
            group: damage.group,
            first: damage.first,
            last: damage.last,
            fix: damage.remedy().to_string(),
        }
    }

    /// Formats the damage and its fix as text.
    pub(super) fn render(&self) -> String {
        let mut line = format!(
            "DAMAGE {} at byte {}, {} bytes: {}",
            self.part, self.offset, self.bytes, self.problem
        );
        if let Some(group) = self.group {
            let _ = write!(line, "; group {group}");
        }
        if let Some(first) = self.first {
            let last = self.last.map_or("?".to_owned(), |last| last.to_string());
            let _ = write!(line, ", entries {first} to {last}");
        }
        let _ = write!(line, "\n    fix: {}", self.fix);
        line
    }
}

impl SegmentReport {
    /// Reports damage if the segment belongs to another cluster, or if its group or first index differs from what its
    /// file name says. Such a file is intact but misplaced.
    pub(super) fn check_file_name(&mut self, path: &Path, cluster: u128) {
        let name = path.file_name().and_then(|name| name.to_str());
        let name = name.and_then(Name::parse);
        let name = name.filter(|name| name.kind == ArchiveKind::Sealed);
        let (Some(name), Some(it)) = (name, &self.content) else {
            return;
        };
        let own = (name.group, name.number, format!("{cluster:x}"));
        if (it.group, it.first, it.cluster.clone()) == own {
            return;
        }
        self.damage.push(DamageLine {
            part: "the whole file".to_owned(),
            offset: 0,
            bytes: self.bytes,
            problem: format!(
                "it holds group {} of cluster {} from entry {} on, which does not match its name",
                it.group, it.cluster, it.first
            ),
            group: Some(name.group),
            first: Some(name.number),
            last: None,
            fix: "give it the name that it had; or remove it, and the node takes these entries from its log or the \
                object store, if they are there, or from a replica's copy of the file"
                .to_owned(),
        });
        self.intact = false;
    }
}

/// Reads and verifies a file. Returns `None` if it is not a sealed segment.
pub(super) fn look(path: &Path) -> io::Result<Option<SegmentReport>> {
    // This is ample, because a node ends a segment at 32 MiB.
    const BYTES_MAX: u64 = 256 << 20;
    let bytes = wal::whole_file::read(path, BYTES_MAX)?;
    if !is_sealed(&bytes, &bytes) {
        return Ok(encrypted::is_sealed(path).then(|| look_at_encrypted(path, bytes.len() as u64)));
    }
    let mut damage = Vec::new();
    let content = look_at_segment(&bytes, &mut damage);
    Ok(Some(SegmentReport {
        schema_version: SCHEMA_VERSION,
        file: path.display().to_string(),
        bytes: bytes.len() as u64,
        intact: damage.is_empty(),
        kind: "segment",
        content,
        damage: damage.iter().map(DamageLine::new).collect(),
    }))
}

fn look_at_encrypted(path: &Path, bytes: u64) -> SegmentReport {
    let name = encrypted::name_of(path);
    let line = |(offset, problem)| DamageLine {
        part: "the encrypted file".to_owned(),
        offset,
        bytes: bytes.saturating_sub(offset).min(STORED_CHUNK_BYTES as u64),
        problem,
        group: name.map(|name| name.group),
        first: name.map(|name| name.number),
        last: None,
        fix: "remove it: the node takes these entries from the object store or its peers"
            .to_owned(),
    };
    let damage: Vec<_> = encrypted::damage(path).into_iter().map(line).collect();
    SegmentReport {
        schema_version: SCHEMA_VERSION,
        file: path.display().to_string(),
        bytes,
        intact: damage.is_empty(),
        kind: "encrypted segment",
        content: None,
        damage,
    }
}

/// Verifies all blocks. It records each damaged block and continues with the next.
fn check_blocks(
    blocks: u32,
    damage: &mut Vec<Damage>,
    mut verify: impl FnMut(u32) -> Result<Option<u32>, Damage>,
) {
    let mut next = Some(0);
    while let Some(number) = next {
        next = match verify(number) {
            Ok(next) => next,
            Err(found) => {
                damage.push(found);
                match found.part {
                    Part::Block(block) => Some(block + 1).filter(|next| *next < blocks),
                    _ => None,
                }
            }
        };
    }
}

fn look_at_segment(bytes: &[u8], damage: &mut Vec<Damage>) -> Option<SegmentContent> {
    let segment = match SegmentReader::open(bytes) {
        Ok(segment) => segment,
        Err(found) => {
            damage.push(found);
            return None;
        }
    };
    check_blocks(segment.blocks(), damage, |from| {
        segment.verify(from, 16 << 20)
    });
    let spec = segment.spec();
    let (time_first, time_last) = segment.time_range();
    Some(SegmentContent {
        cluster: format!("{:x}", spec.cluster),
        group: spec.group,
        first: segment.first(),
        last: segment.last(),
        terms: segment.terms().map(|run| (run.first, run.term)).collect(),
        time_first,
        time_last,
        blocks: segment.blocks(),
        payload_bytes: segment.payload_bytes(),
        codec: match spec.codec {
            Codec::Plain => "none".to_owned(),
            Codec::Lz4 => "lz4".to_owned(),
            Codec::Zstd(level) => format!("zstd {level}"),
        },
        columns: spec.columns,
        root: hex::encode(segment.root()),
        entries_hash: segment.entries_hash().ok().map(hex::encode),
        keys: spec.key_ids.iter().map(|id| format!("{id:x}")).collect(),
    })
}

fn render(report: &SegmentReport) -> String {
    let state = if report.intact { "intact" } else { "DAMAGED" };
    let mut lines = Vec::new();
    lines.push(format!("{}: sealed segment, {state}", report.file));
    if let Some(it) = &report.content {
        let terms: Vec<String> = it
            .terms
            .iter()
            .map(|(first, term)| format!("{term} from {first}"))
            .collect();
        lines.extend([
            format!(
                "  group {} of cluster {}, entries {} to {}, terms {}",
                it.group,
                it.cluster,
                it.first,
                it.last,
                terms.join(", ")
            ),
            format!("  times {} to {}", it.time_first, it.time_last),
            format!(
                "  {} bytes for {} bytes of payload, {} blocks, compression {}{}",
                report.bytes,
                it.payload_bytes,
                it.blocks,
                it.codec,
                if it.columns { " in columns" } else { "" }
            ),
            format!("  root {}", it.root),
            format!(
                "  entries hash {}",
                it.entries_hash.as_deref().unwrap_or("unknown")
            ),
        ]);
    }
    lines.extend(
        report
            .damage
            .iter()
            .map(|line| format!("  {}", line.render())),
    );
    lines.join("\n") + "\n"
}

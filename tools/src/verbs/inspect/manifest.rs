//! `quorate debug inspect manifest` lists the files that hold the state of a stopped node's groups, and
//! verifies that each exists and is intact.

use std::fs;
use std::path::Path;

use engine::folder::Folder;
use engine::manifest::{FileId, Manifest};
use machine::old_history::INDEX_FILES;
use serde::Serialize;
use wal::archive::{FileKind, Name, retired};
use wal::limits::MANIFEST_BYTES_MAX;
use wal::whole_file;

use super::encrypted;
use super::log::{self, Arguments};
use crate::answer::{Answer, SCHEMA_VERSION, formatted};
use crate::catalogue::disk;
use crate::choices::Output;
use crate::failure::Failure;

#[derive(Debug, Serialize)]
struct ManifestReport {
    schema_version: u32,
    node: u32,
    intact: bool,
    /// True if there is no manifest, so that nothing was verified.
    empty: bool,
    manifests: Vec<ManifestLine>,
}

/// The report on one manifest and the files that it lists.
#[derive(Debug, Serialize)]
pub(super) struct ManifestLine {
    file: String,
    core: u16,
    group: u64,
    index: u64,
    /// True if the manifest is encrypted. The term and the digest are then unknown, and the sizes
    /// are those of the files that exist.
    encrypted: bool,
    term: u64,
    digest: String,
    snapshot_bytes: u64,
    chapters: usize,
    chapter_bytes: u64,
    pub(super) damage: Vec<Damage>,
}

/// A missing or damaged file.
#[derive(Debug, Serialize)]
pub(super) struct Damage {
    file: String,
    /// The offset of the damage. It is 0 for an unencrypted file, which has only one hash for its
    /// whole content.
    offset: u64,
    group: u64,
    /// The log index of the snapshot that cannot be loaded without this file.
    index: u64,
    what: String,
    what_to_do: &'static str,
}

impl Damage {
    pub(super) fn render(&self) -> String {
        format!(
            "DAMAGE {}, offset {}: {} (group {}, state up to entry {}); {}",
            self.file, self.offset, self.what, self.group, self.index, self.what_to_do
        )
    }
}

const REMEDY: &str = "start the node: it uses an older intact state, or gets the newest from its peers; a node without peers needs a copy of the file";

pub(super) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let folder = log::open(&arguments.data_dir)?;
    let is_encrypted = engine::keys::is_encrypted(&arguments.data_dir);
    let mut manifests = Vec::new();
    for core in log::cores(&folder, arguments.core)? {
        manifests.extend(of_core(&folder, core, is_encrypted)?);
    }
    let report = ManifestReport {
        schema_version: SCHEMA_VERSION,
        node: folder.node().0,
        empty: manifests.is_empty(),
        intact: !manifests.is_empty() && manifests.iter().all(|line| line.damage.is_empty()),
        manifests,
    };
    let text = formatted(output, &report, render);
    Ok(Answer::looked(text, report.intact))
}

/// Reads all manifests of a core's groups, and verifies the files that they list.
pub(super) fn of_core(
    folder: &Folder,
    core: u16,
    is_encrypted: bool,
) -> Result<Vec<ManifestLine>, Failure> {
    let archive = folder.archive_dir(core);
    if !archive.is_dir() {
        return Ok(Vec::new());
    }
    let failed = |error: std::io::Error| {
        let location = archive.display().to_string();
        Failure::new(&disk::FOLDER_UNUSABLE, error.to_string(), location)
    };
    let mut names = Vec::new();
    for entry in archive.read_dir().map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        names.extend(name.to_str().and_then(Name::parse));
    }
    names.sort_unstable();
    let manifests = names.iter().filter(|name| name.kind == FileKind::Manifest);
    let encrypted = is_encrypted.then_some(&names[..]);
    Ok(manifests
        .map(|name| read(&archive, core, *name, encrypted))
        .collect())
}

/// Checks the files of an encrypted manifest.
///
/// Its list of files cannot be read, so the list is assumed to be the manifest's snapshot and the group's chapters
/// (files of transfers), up to the last chapter that exists.
fn check_encrypted(archive: &Path, manifest: Name, all: &[Name], line: &mut ManifestLine) {
    let of = |kind, number| Name {
        kind,
        number,
        ..manifest
    };
    let mut files = vec![manifest, of(FileKind::Snapshot, manifest.number)];
    // The oldest chapters may have moved out of this folder, so the numbers need not begin at 0.
    let has_retired = retired::folders(archive).is_ok_and(|folders| !folders.is_empty());
    let mut next = None;
    for name in all
        .iter()
        .filter(|name| **name == of(FileKind::Chapter, name.number) && name.number < INDEX_FILES)
    {
        let expected = next.unwrap_or(if has_retired { name.number } else { 0 });
        files.extend((name.number > expected).then(|| of(FileKind::Chapter, expected)));
        files.push(*name);
        (next, line.chapters) = (Some(name.number + 1), line.chapters + 1);
    }
    for name in files {
        let path = archive.join(name.to_string());
        let bytes = fs::metadata(&path).map_or(0, |file| file.len());
        match name.kind {
            FileKind::Snapshot => line.snapshot_bytes = bytes,
            FileKind::Chapter => line.chapter_bytes += bytes,
            _ => {}
        }
        for (offset, what) in encrypted::damage(&path) {
            line.damage.push(Damage {
                file: path.display().to_string(),
                offset,
                group: manifest.group,
                index: manifest.number,
                what,
                what_to_do: REMEDY,
            });
        }
    }
}

/// Reads one manifest and verifies its files. If the data folder is encrypted, `encrypted` lists all
/// files in the folder `archive`.
fn read(archive: &Path, core: u16, name: Name, encrypted: Option<&[Name]>) -> ManifestLine {
    let path = archive.join(name.to_string());
    let mut line = ManifestLine {
        file: path.display().to_string(),
        core,
        group: name.group,
        index: name.number,
        encrypted: encrypted.is_some(),
        term: 0,
        digest: String::new(),
        snapshot_bytes: 0,
        chapters: 0,
        chapter_bytes: 0,
        damage: Vec::new(),
    };
    if let Some(all) = encrypted {
        check_encrypted(archive, name, all, &mut line);
        return line;
    }
    let damage = |file: &Path, what: String| Damage {
        file: file.display().to_string(),
        offset: 0,
        group: name.group,
        index: name.number,
        what,
        what_to_do: REMEDY,
    };
    let parsed = whole_file::read(&path, MANIFEST_BYTES_MAX).map_err(|error| error.to_string());
    let parsed = parsed.and_then(|bytes| {
        let parsed = Manifest::parse(&bytes).map_err(|error| error.to_string())?;
        Ok(parsed.0)
    });
    let manifest = match parsed {
        Ok(manifest) if manifest.name() == name => manifest,
        Ok(_) => {
            line.damage.push(damage(
                &path,
                "it is the manifest of another group".to_owned(),
            ));
            return line;
        }
        Err(what) => {
            line.damage.push(damage(&path, what));
            return line;
        }
    };
    line.term = manifest.last.term.0;
    line.digest = format!("{:032x}", manifest.digest);
    line.snapshot_bytes = manifest.image.length;
    line.chapters = manifest.chapter_files().count();
    line.chapter_bytes = manifest.chapters.iter().map(|file| file.length).sum();
    for (name, expected) in manifest.files() {
        let path = retired::find(archive, name);
        let what = match whole_file::read(&path, expected.length) {
            Err(error) if error.kind() == std::io::ErrorKind::FileTooLarge => {
                let bytes = fs::metadata(&path).map_or(0, |about| about.len());
                format!("{bytes} bytes, {} expected", expected.length)
            }
            Err(error) => error.to_string(),
            Ok(bytes) if bytes.len() as u64 != expected.length => {
                format!("{} bytes, {} expected", bytes.len(), expected.length)
            }
            Ok(bytes) if FileId::of(&bytes) != expected => "its hash does not match".to_owned(),
            Ok(_) => continue,
        };
        line.damage.push(damage(&path, what));
    }
    line
}

fn render(report: &ManifestReport) -> String {
    let state = super::verdict(report.empty, report.intact);
    let count = report.manifests.len();
    let mut lines = vec![format!(
        "node {}: {count} manifest(s), {state}",
        report.node
    )];
    for line in &report.manifests {
        let known = |text: String| {
            if line.encrypted {
                "(encrypted)".to_owned()
            } else {
                text
            }
        };
        lines.push(format!(
            "  group {:<6} state at entry {} of term {}: snapshot of {} bytes, {} chapter(s) of {} bytes, digest {}",
            line.group,
            line.index,
            known(line.term.to_string()),
            line.snapshot_bytes,
            line.chapters,
            line.chapter_bytes,
            known(line.digest.clone())
        ));
        lines.extend(
            line.damage
                .iter()
                .map(|one| format!("    {}", one.render())),
        );
    }
    lines.join("\n") + "\n"
}

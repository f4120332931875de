//! Unfinished multipart uploads, recorded in the data folder so that they resume after a restart.
//!
//! - The file is only a hint. If it is missing, damaged or outdated, some parts are merely uploaded
//!   again.
//! - The file is replaced atomically, by a rename.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use cold::jobs::upload::Resume;
use cold::key::WrappedKey;
use cold::name::Segment;
use machine::ids::GroupId;
use serde::{Deserialize, Serialize};

use crate::config::{CORES_MAX, Layout};

/// The name of core 0's file in the data folder. The other cores append their number.
const NAME: &str = "cold-uploads";
/// The size limit of the file. A longer file is ignored.
const BYTES_MAX: u64 = 16 << 20;

/// The record of one unfinished upload, stored as one line of JSON.
#[derive(Serialize, Deserialize)]
struct UploadLine {
    #[serde(flatten)]
    segment: Segment,
    upload: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<Vec<u8>>,
    parts: Vec<String>,
}

/// Returns the path of a core's file in the data folder `dir`.
pub(crate) fn path(dir: &Path, core: u16) -> PathBuf {
    match core {
        0 => dir.join(NAME),
        _ => dir.join(format!("{NAME}-{core}")),
    }
}

/// Reads the recorded uploads of a core's groups. Earlier releases keep those of all cores in the
/// file of core 0.
pub(crate) fn of_core(dir: &Path, layout: &Layout, core: u16) -> Vec<(Segment, Resume)> {
    let own = Some(path(dir, core)).filter(|own| own.exists());
    let mut uploads = read(&own.unwrap_or_else(|| path(dir, 0)));
    uploads.retain(|(segment, _)| layout.core_of(GroupId(segment.group)) == core);
    uploads
}

/// Divides the recorded uploads among a new number of cores.
pub(crate) fn redistribute(dir: &Path, cores: u16) -> io::Result<()> {
    let files = Vec::from_iter(
        (0..CORES_MAX)
            .map(|core| path(dir, core))
            .filter(|file| file.exists()),
    );
    let all = BTreeMap::from_iter(files.iter().flat_map(|file| read(file)));
    files.iter().try_for_each(fs::remove_file)?;
    for core in (0..cores).filter(|_| !all.is_empty()) {
        let mut own = all.clone();
        own.retain(|segment, _| net::placement::core_of(segment.group, cores) == core);
        write(&path(dir, core), &own)?;
    }
    Ok(())
}

/// Reads the recorded uploads, and ignores lines that cannot be parsed.
fn read(path: &Path) -> Vec<(Segment, Resume)> {
    let text = crate::config::text::read(path, BYTES_MAX).unwrap_or_default();
    let line = |line: &str| {
        let line: UploadLine = serde_json::from_str(line).ok()?;
        let resume = Resume {
            upload: line.upload,
            key: line.key.map(WrappedKey),
            parts: line.parts,
        };
        Some((line.segment, resume))
    };
    text.lines().filter_map(line).collect()
}

/// Replaces the file's content with these uploads.
///
/// # Errors
/// Fails if the file cannot be written.
pub(crate) fn write(path: &Path, uploads: &BTreeMap<Segment, Resume>) -> io::Result<()> {
    let mut text = String::new();
    for (segment, resume) in uploads {
        let line = UploadLine {
            segment: *segment,
            upload: resume.upload.clone(),
            key: resume.key.as_ref().map(|key| key.0.clone()),
            parts: resume.parts.clone(),
        };
        text += &serde_json::to_string(&line)?;
        text.push('\n');
    }
    let new = path.with_extension("new");
    wal::private::create(&new)?.write_all(text.as_bytes())?;
    fs::rename(&new, path)
}

#[cfg(test)]
mod tests {
    use cold::name::ContentHash;

    use super::*;

    #[test]
    fn what_is_written_is_read_and_nonsense_is_forgotten() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join(NAME);
        assert_eq!(read(&path), []);
        let resume = |key: Option<&[u8]>| Resume {
            upload: "an \"upload\"".to_owned(),
            key: key.map(|key| WrappedKey(key.to_vec())),
            parts: vec!["one".to_owned(), "two".to_owned()],
        };
        let segment = |first, copy| Segment {
            group: 3,
            first,
            last: first + 9,
            bytes: 70 << 20,
            hash: ContentHash::of(b"x"),
            copy,
        };
        let uploads: BTreeMap<_, _> = [
            (segment(1, 0), resume(None)),
            (segment(11, 2), resume(Some(&[0, 255]))),
        ]
        .into();
        write(&path, &uploads).expect("written");
        assert_eq!(read(&path), uploads.clone().into_iter().collect::<Vec<_>>());
        let text = fs::read_to_string(&path).expect("text");
        fs::write(&path, format!("nonsense\n{text}{{}}\n")).expect("written");
        assert_eq!(read(&path).len(), 2);
        write(&path, &BTreeMap::new()).expect("written");
        assert_eq!(read(&path), []);
    }
}

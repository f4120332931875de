//! Checks encrypted files by their checksums, without keys.

use std::fs::File;
use std::path::Path;

use wal::archive::Name;
use wal::cipher::file::EncryptedFile;

/// Parses the file name as that of an archive file, such as a chapter or a sealed segment.
pub(super) fn name_of(path: &Path) -> Option<Name> {
    Name::parse(path.file_name()?.to_str()?)
}

/// Returns whether a file is an encrypted sealed segment. The file must be named like a sealed segment, and must either
/// have an encryption header or lie in an encrypted data folder.
pub(super) fn is_sealed(path: &Path) -> bool {
    let is_in_encrypted = || {
        path.ancestors()
            .nth(3)
            .is_some_and(engine::keys::is_encrypted)
    };
    name_of(path).is_some_and(|name| name.kind == wal::archive::FileKind::Sealed)
        && (File::open(path)
            .and_then(|file| EncryptedFile::open(file, None))
            .is_ok()
            || is_in_encrypted())
}

/// Returns the offset and a description of each damaged part of an encrypted file.
pub(super) fn damage(path: &Path) -> Vec<(u64, String)> {
    match File::open(path).and_then(|file| EncryptedFile::open(file, name_of(path))) {
        Ok(file) => {
            let what = |offset| (offset, "an encrypted chunk fails its checksum".to_owned());
            file.damage().into_iter().map(what).collect()
        }
        Err(error) if error.raw_os_error() == Some(libc::EBADMSG) => {
            vec![(
                0,
                "its header or length is not that of this encrypted file".to_owned(),
            )]
        }
        Err(error) => vec![(0, error.to_string())],
    }
}

//! Checks encrypted files by their checksums, without keys.

use std::fs::File;
use std::path::Path;

use wal::archive::Name;
use wal::cipher::file::EncryptedFile;

/// The name that a file has in an archive, if it has one.
pub(super) fn name_of(path: &Path) -> Option<Name> {
    Name::parse(path.file_name()?.to_str()?)
}

/// Whether it is an encrypted sealed segment: by its name, and by its header or the data folder that it lies in.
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

/// Where a file is damaged, and how.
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

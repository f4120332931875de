//! Encrypts the existing files of an archive when encryption is enabled on a node.
//!
//! Each file is replaced atomically by a rename, so an interrupted run can simply be repeated.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use crate::archive::folder::UNFINISHED;
use crate::archive::{Name, PIECE_BYTES_MAX};
use crate::cipher::DataKeys;
use crate::cipher::file::{EncryptedFile, Encryptor};

/// Returns all finished files in an archive's folder, sorted by name, including the retired ones (old files that normal
/// listings skip). The list is empty if the folder does not exist.
///
/// # Errors
/// Fails if the folder cannot be read.
pub fn files(folder: &Path) -> io::Result<Vec<(Name, PathBuf)>> {
    let mut found = listed(folder)?;
    for retired in crate::archive::retired::folders(folder)? {
        found.append(&mut listed(&retired)?);
    }
    found.sort_unstable();
    Ok(found)
}

/// Acts as [`files`], but leaves the retired files out.
///
/// # Errors
/// Fails if the folder cannot be read.
pub fn listed(folder: &Path) -> io::Result<Vec<(Name, PathBuf)>> {
    let mut found = Vec::new();
    if folder.try_exists()? {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            let name = entry.file_name().to_str().and_then(Name::parse);
            found.extend(name.map(|name| (name, entry.path())));
        }
    }
    found.sort_unstable();
    Ok(found)
}

/// Encrypts a file, unless it is already encrypted with these keys. The caller must sync the folder
/// afterwards.
///
/// # Errors
/// Returns the disk's error. The file is unchanged in that case.
pub fn encrypt(path: &Path, name: Name, keys: &DataKeys) -> io::Result<()> {
    let mut clear = File::open(path)?;
    // Clients control the first bytes of a chapter, but cannot use that to make a plaintext file look encrypted. They
    // would need the id of a key that was created after the file.
    match EncryptedFile::open(clear.try_clone()?, Some(name)).and_then(|it| it.with_keys(keys)) {
        Err(error) if matches!(error.raw_os_error(), Some(libc::EBADMSG | libc::ENOKEY)) => {}
        other => return other.map(drop),
    }
    let aside = path.with_extension(UNFINISHED);
    let (file, mut encryptor) = (crate::private::create(&aside)?, Encryptor::new(keys, name)?);
    let mut piece = vec![0; PIECE_BYTES_MAX];
    loop {
        let bytes = clear.read(&mut piece)?;
        encryptor.write(&piece[..bytes], bytes == 0, &file)?;
        if bytes == 0 {
            file.sync_all()?;
            return fs::rename(aside, path);
        }
    }
}

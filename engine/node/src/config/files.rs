//! Durable writes of the small files in which a node keeps its configuration.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

use crate::config::error::EngineError;

/// Writes a file of the folder durably. A crash leaves either the old content or the new one.
pub fn replace_file(dir: &Path, name: &str, text: &str) -> Result<(), EngineError> {
    let aside = dir.join(format!("{name}.partial"));
    let mut file = wal::private::create(&aside).map_err(EngineError::file("create", &aside))?;
    file.write_all(text.as_bytes())
        .and_then(|()| file.sync_all())
        .map_err(EngineError::file("write", &aside))?;
    let path = dir.join(name);
    fs::rename(&aside, &path).map_err(EngineError::file("rename", &path))?;
    sync_dir(dir)
}

/// Makes the entries of a folder durable.
pub fn sync_dir(dir: &Path) -> Result<(), EngineError> {
    File::open(dir)
        .and_then(|file| file.sync_all())
        .map_err(EngineError::file("sync", dir))
}

//! Reads the text files that operators write, in the encodings in which editors save them.

use std::io;
use std::path::Path;

pub use foundation::text::invisible_character;

/// Reads a text file of at most `bytes_max` bytes in UTF-8 or UTF-16, and normalizes its line ends.
///
/// # Errors
/// Returns the errors of [`wal::whole_file::read`], and `InvalidData` for another encoding.
pub fn read(path: &Path, bytes_max: u64) -> io::Result<String> {
    let bytes = wal::whole_file::read(path, bytes_max)?;
    let text = foundation::text::decode(&bytes).map_err(|error| {
        let cause = format!(
            "line {} is neither UTF-8 nor UTF-16; save the file as UTF-8",
            error.line
        );
        io::Error::new(io::ErrorKind::InvalidData, cause)
    })?;
    Ok(text.into_owned())
}

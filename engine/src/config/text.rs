//! Reads the text files that operators write, in the encodings in which editors save them.

use std::io;
use std::path::Path;

pub use transaction::syntax::{duration, invisible_character};

/// Reads a text file of at most `bytes_max` bytes in UTF-8 or UTF-16, and normalizes its line ends.
///
/// # Errors
/// Returns the errors of [`wal::whole_file::read`], and `InvalidData` for another encoding.
pub fn read(path: &Path, bytes_max: u64) -> io::Result<String> {
    transaction::syntax::decode(&wal::whole_file::read(path, bytes_max)?).map_err(|line| {
        let cause = format!("line {line} is neither UTF-8 nor UTF-16; save the file as UTF-8");
        io::Error::new(io::ErrorKind::InvalidData, cause)
    })
}

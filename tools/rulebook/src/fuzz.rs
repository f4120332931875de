//! The check, shared by a property test and a fuzz target, that no file makes a reader panic.

use crate::audit::Checkpoint;
use crate::file::File;
use crate::{differences, keys};

/// Reads the bytes as every kind of file. Returns true if they are a valid file of rules.
///
/// # Panics
/// Panics if an error names a line that the file lacks, or has a control character.
#[must_use]
pub fn check(bytes: &[u8]) -> bool {
    let _ = (keys::parse_private(bytes), keys::parse_signatures(bytes));
    let _ = String::from_utf8_lossy(bytes).parse::<Checkpoint>();
    match File::parse(bytes) {
        Ok(file) => {
            assert!(rules::fuzz::check(&file.policy().encode()));
            assert_eq!(differences::between(Some(file.policy()), file.policy()), []);
            let _ = (
                differences::warnings(None, file.policy(), Some(false)),
                file.check_groups(4),
            );
            true
        }
        Err(error) => {
            let ends = bytes.iter().filter(|byte| b"\r\n".contains(byte)).count();
            assert!(
                (1..=ends + 1).contains(&error.line) && !error.cause.contains(char::is_control),
                "{error:?}"
            );
            false
        }
    }
}

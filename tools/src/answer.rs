//! The result of a subcommand: the text for standard output and the exit code.

use std::io;
use std::process::ExitCode;

use serde::Serialize;

use crate::catalogue::disk;
use crate::choices::Output;
use crate::failure::Failure;

/// The version of every JSON document that the binary prints. Fields may be added under the same
/// version, but removing a field or changing its meaning requires a new one.
pub(crate) const SCHEMA_VERSION: u32 = 1;

/// The exit code of the process. The numbers are part of the public interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// The command succeeded.
    Done = 0,
    /// The operation was attempted and failed.
    Failed = 1,
    /// The command line or the configuration is invalid, and nothing was attempted.
    Usage = 2,
    /// The check ran and found the cluster or the data unhealthy or degraded.
    Unhealthy = 3,
    /// This machine lacks something that the command needs.
    Environment = 4,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// The result of a subcommand that ran to its end.
#[derive(Debug)]
pub(crate) struct Answer {
    /// The text for standard output, including its final line break.
    pub(crate) text: String,
    pub(crate) exit: Exit,
}

impl Answer {
    /// Returns a successful result with this output.
    pub(crate) fn done(text: String) -> Self {
        Self {
            text,
            exit: Exit::Done,
        }
    }

    /// Returns the result of a check, whose exit code is `Unhealthy` unless `is_sound` is true.
    pub(crate) fn looked(text: String, is_sound: bool) -> Self {
        let exit = if is_sound {
            Exit::Done
        } else {
            Exit::Unhealthy
        };
        Self { text, exit }
    }
}

/// Serializes a document as indented JSON with a final line break. An integer that a double cannot hold is also written
/// as a string.
pub(crate) fn to_json(document: &impl Serialize) -> String {
    admin::json::write(document)
}

/// Formats a report in the format `output`: as text with `render`, or as JSON.
pub(crate) fn formatted<R: Serialize>(
    output: Output,
    report: &R,
    render: impl FnOnce(&R) -> String,
) -> String {
    match output {
        Output::Text => render(report),
        Output::Json => to_json(report),
    }
}

/// Checks the result of a write to standard output, and returns false if the reader has closed the pipe.
pub(crate) fn is_still_read(written: io::Result<()>) -> Result<bool, Failure> {
    match written {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(Failure::new(
            &disk::OUTPUT_FAILED,
            error.to_string(),
            "standard output",
        )),
    }
}

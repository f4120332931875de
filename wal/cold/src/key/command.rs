//! A key provider that runs an external program, so that any key service can be used through its
//! vendor's client.
//!
//! | argument | line on standard input | line on standard output |
//! |---|---|---|
//! | `wrap` | a key in base64 | the wrapped key: printable ASCII, 512 bytes at most |
//! | `open` | a line that `wrap` printed | the key in base64 |
//!
//! - Exit code 65 means that the key can never be unwrapped. Any other failure counts as temporary.
//! - The program runs without a shell. Its output may contain keys, so none of it appears in a log
//!   or an error.

use std::io::{self, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use ring::rand::{SecureRandom, SystemRandom};
use rustix::process::{Pid, Signal, kill_process_group};

use crate::key::{DataKey, KeyError, WrappedKey, text_of};
use crate::limits::WRAPPED_KEY_BYTES_MAX;

/// The exit code for a key that can never be unwrapped: `EX_DATAERR` of `sysexits.h`.
const REFUSED: i32 = 65;
/// The limit of the program's output in bytes. A program that prints more is killed.
const OUTPUT_BYTES_MAX: u64 = 64 << 10;

/// The reason why the key program returned no key.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CommandError {
    /// The program could not be started, for example because it is missing or not executable.
    #[error("the program cannot be run: {0}")]
    Start(#[from] io::Error),
    /// The program did not finish within the timeout and was killed.
    #[error("the program did not answer within {0:?}")]
    Silent(Duration),
    /// The program ended with this unsuccessful status.
    #[error("the program failed ({0})")]
    Failed(ExitStatus),
    /// The program ended with code 65, so the key can never be unwrapped.
    #[error("the program refuses the key (exit status: 65)")]
    Refused,
    /// The program's output violates the protocol, or the wrapped key to be passed to the program does.
    #[error("{0}")]
    Answer(&'static str),
}

impl CommandError {
    /// Returns whether the error is temporary, so that a retry may succeed.
    #[must_use]
    pub const fn is_passing(&self) -> bool {
        matches!(self, Self::Silent(_) | Self::Failed(_))
    }
}

impl From<CommandError> for KeyError {
    fn from(error: CommandError) -> Self {
        match error {
            CommandError::Refused => Self::Missing("that the key program needs".to_owned()),
            _ => Self::Unavailable,
        }
    }
}

/// An external program that wraps and unwraps keys.
#[derive(Clone, Debug)]
pub struct KeyCommand {
    program: PathBuf,
    timeout: Duration,
}

/// Parses the program's output as a wrapped key, which must be one line of printable ASCII.
pub(crate) fn line_of(output: Vec<u8>) -> Option<WrappedKey> {
    let text = text_of(output)?;
    let line = text.trim_start_matches('\u{feff}').trim();
    let is_line = line.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    (is_line && (1..=WRAPPED_KEY_BYTES_MAX).contains(&line.len())).then(|| WrappedKey(line.into()))
}

/// Parses the program's output as a data key, which must be one line of base64.
pub(crate) fn key_of(output: Vec<u8>) -> Option<DataKey> {
    let key = BASE64_STANDARD.decode(line_of(output)?.0).ok()?;
    key.try_into().ok().map(DataKey)
}

impl KeyCommand {
    /// Creates the provider. A run of the program that takes longer than `timeout` is killed.
    #[must_use]
    pub const fn new(program: PathBuf, timeout: Duration) -> Self {
        Self { program, timeout }
    }

    /// Generates a data key, and returns it both in plaintext and wrapped. The key is unwrapped
    /// once as a test, so that no data is encrypted with an unrecoverable key.
    ///
    /// # Errors
    /// Fails if the program fails or violates the protocol.
    pub fn generate(&self) -> Result<(DataKey, WrappedKey), CommandError> {
        let mut key = DataKey([0; 32]);
        let filled = SystemRandom::new().fill(&mut key.0);
        filled.map_err(|_| io::Error::other("the operating system provides no random bytes"))?;
        let text = BASE64_STANDARD.encode(key.0);
        let wrapped = line_of(self.run("wrap", text.as_bytes())?).ok_or(CommandError::Answer(
            "`wrap` did not print one line of 1 to 512 ASCII characters",
        ))?;
        if String::from_utf8_lossy(&wrapped.0).contains(&text) {
            return Err(CommandError::Answer("`wrap` printed the key itself"));
        }
        if self.open(&wrapped)? != key {
            return Err(CommandError::Answer(
                "`open` printed another key than the one that `wrap` was given",
            ));
        }
        Ok((key, wrapped))
    }

    /// Unwraps a key that the program wrapped.
    ///
    /// # Errors
    /// The same as for `generate`.
    pub fn open(&self, wrapped: &WrappedKey) -> Result<DataKey, CommandError> {
        // These bytes come from a disk or a store, so pass them on only if they are one printable
        // line.
        if line_of(wrapped.0.clone()).as_ref() != Some(wrapped) {
            return Err(CommandError::Answer("the key was not wrapped by a program"));
        }
        let key = key_of(self.run("open", &wrapped.0)?);
        key.ok_or(CommandError::Answer(
            "`open` did not print one line with 32 bytes in base64",
        ))
    }

    fn run(&self, verb: &str, line: &[u8]) -> Result<Vec<u8>, CommandError> {
        let (input, mut writer) = io::pipe()?;
        // The line fits into the pipe's buffer, so this write cannot block.
        writer.write_all(&[line, b"\n"].concat())?;
        drop(writer);
        let mut command = Command::new(&self.program);
        command.arg(verb).process_group(0).stdin(input);
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        let (group, (sender, ended)) = (Pid::from_child(&child), channel());
        let wait = move || {
            let mut output = Vec::new();
            let stdout = child.stdout.take().expect("it is piped");
            let read = stdout.take(OUTPUT_BYTES_MAX + 1).read_to_end(&mut output);
            if output.len() as u64 > OUTPUT_BYTES_MAX {
                // The call fails if the program has just ended.
                let _ = kill_process_group(group, Signal::KILL);
            }
            // The send fails only if the caller has timed out.
            let _ = sender.send(read.and(child.wait()).map(|status| (status, output)));
        };
        thread::Builder::new()
            .name("key-command".to_owned())
            .spawn(wait)?;
        let Ok(ended) = ended.recv_timeout(self.timeout) else {
            // Kill the program and its children. The call fails if they have just ended.
            let _ = kill_process_group(group, Signal::KILL);
            return Err(CommandError::Silent(self.timeout));
        };
        match ended? {
            (_, output) if output.len() as u64 > OUTPUT_BYTES_MAX => {
                Err(CommandError::Answer("the program printed more than 64 KiB"))
            }
            (status, output) if status.success() => Ok(output),
            (status, _) if status.code() == Some(REFUSED) => Err(CommandError::Refused),
            (status, _) => Err(CommandError::Failed(status)),
        }
    }
}

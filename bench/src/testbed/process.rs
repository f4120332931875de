//! Child processes: those that run in the background, and commands that run to their end.

use crate::basics::error::BenchError;
use serde_json::Value;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

/// The number of bytes at the end of a process's stderr that an error quotes.
const STDERR_MAX: u64 = 4096;

/// A child process whose stderr goes to a file. Dropping it kills the process.
#[derive(Debug)]
pub struct Process {
    /// The process itself.
    pub child: Child,
    stderr: PathBuf,
}

impl Process {
    /// Starts a command, and writes its stderr to a new file at the given path.
    pub fn spawn(command: &mut Command, stderr: PathBuf) -> Result<Self, BenchError> {
        let file = File::create(&stderr).map_err(BenchError::file("creating", &stderr))?;
        command.stdin(Stdio::null()).stdout(Stdio::null());
        let child = command.stderr(file).spawn().map_err(cannot_run(command))?;
        Ok(Self { child, stderr })
    }

    /// Runs `quorate start` for a data folder. `quorate` is a command that runs the binary. The node
    /// has no admin port, unless `flags` name one.
    pub fn start_node(
        mut quorate: Command,
        folder: &Path,
        flags: &[impl AsRef<OsStr>],
        stderr: PathBuf,
    ) -> Result<Self, BenchError> {
        quorate
            .args(["start", "--data-dir"])
            .arg(folder)
            .args(flags);
        Self::spawn(quorate.env("QUORATE_ADMIN", "none"), stderr)
    }

    /// Returns the end of the process's stderr, or nothing if the file cannot be read.
    pub fn stderr(&self) -> String {
        let read = || -> io::Result<String> {
            let mut file = File::open(&self.stderr)?;
            let len = file.metadata()?.len();
            file.seek(SeekFrom::Start(len.saturating_sub(STDERR_MAX)))?;
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes)?;
            Ok(String::from_utf8_lossy(&bytes).trim_end().to_owned())
        };
        read().unwrap_or_default()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both calls can fail only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The processes of a cluster's nodes, with `None` for a node that is down.
#[derive(Debug)]
pub(super) struct Processes(pub(super) Vec<Option<Process>>);

impl Drop for Processes {
    /// Kills all processes before waiting for any of them.
    ///
    /// A thread of idle priority needs a processor even to exit. On a busy machine it may get none for
    /// a minute while the other nodes are still running.
    fn drop(&mut self) {
        for process in self.0.iter_mut().flatten() {
            let _ = process.child.kill();
        }
    }
}

/// Runs a command to its end, and returns its output.
pub(crate) fn output(command: &mut Command) -> Result<Output, BenchError> {
    let output = command.stdin(Stdio::null()).output();
    output.map_err(cannot_run(command))
}

/// Runs a `quorate` command that must succeed, and returns its report.
pub fn report_of(command: &mut Command) -> Result<Value, BenchError> {
    let output = output(command.arg("--output=json"))?;
    let report = serde_json::from_slice(&output.stdout).ok();
    report.filter(|_| output.status.success()).ok_or_else(|| {
        let printed =
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        failed(command, format!("{}; it said:\n{printed}", output.status))
    })
}

pub(super) fn failed(command: &Command, cause: String) -> BenchError {
    let cause = format!("{command:?}: {cause}");
    BenchError::io("a command failed")(io::Error::other(cause))
}

/// Runs a command that prepares the node with this id, and fails unless the command succeeds.
pub(super) fn prepare(command: &mut Command, node: u32) -> Result<(), BenchError> {
    let Output { status, stderr, .. } = output(command)?;
    status.success().then_some(()).ok_or(BenchError::Format {
        node,
        status,
        stderr: String::from_utf8_lossy(&stderr).into_owned(),
    })
}

fn cannot_run(command: &Command) -> impl FnOnce(io::Error) -> BenchError {
    let program = command.get_program().into();
    |source| BenchError::Program { program, source }
}

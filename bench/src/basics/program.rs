//! Finds the `quorate` binary for the commands that test real node processes.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the path of the binary that the nodes run. The default is the one in the folder of
/// this command.
pub fn locate(given: Option<&Path>) -> Result<PathBuf, String> {
    let program = match given {
        Some(program) => program.to_owned(),
        None => {
            build()?;
            let this = std::env::current_exe()
                .map_err(|error| format!("cannot find the path of this command: {error}"))?;
            this.with_file_name("quorate")
        }
    };
    program.canonicalize().map_err(|error| {
        let path = program.display();
        format!("{path}: {error}; build it with `cargo build --release -p quorate`, or name another with --program")
    })
}

/// Under cargo, builds `quorate` with the profile of this command, so that no stale binary is
/// tested.
fn build() -> Result<(), String> {
    let Some(cargo) = std::env::var_os("CARGO") else {
        return Ok(());
    };
    let mut command = Command::new(cargo);
    command.args([
        "build",
        "--quiet",
        "--package",
        "quorate",
        "--bin",
        "quorate",
    ]);
    if !cfg!(debug_assertions) {
        command.arg("--release");
    }
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("quorate could not be built ({status})")),
        Err(error) => Err(format!("cargo: {error}")),
    }
}

//! The error type of all subcommands, which combines an entry of the catalogue with the details of
//! one occurrence.

use std::fmt;

use rustix::process::{Resource, getrlimit};
use serde::Serialize;
use wal::Shortage;

use crate::answer::{self, Exit, SCHEMA_VERSION};
use crate::catalogue::{Entry, cluster, disk, environment};

/// An error for the user, with its code, cause, location and remedies.
#[derive(Debug, thiserror::Error)]
pub(crate) struct Failure {
    entry: &'static Entry,
    cause: String,
    location: String,
    fix: Vec<String>,
}

impl Failure {
    /// Creates an error with the catalogue's remedies. `cause` is the evidence, and `location` names
    /// the file, address or flag concerned.
    pub(crate) fn new(
        entry: &'static Entry,
        cause: impl Into<String>,
        location: impl Into<String>,
    ) -> Self {
        let fix = entry.fix.iter().map(|&line| line.to_owned()).collect();
        Self {
            entry,
            cause: cause.into(),
            location: location.into(),
            fix,
        }
    }

    /// Creates the error for a lack of file descriptors, permissions or memory mappings, and adds
    /// the relevant limits of this process.
    pub(crate) fn of_shortage(shortage: Shortage, error: &str, location: &str) -> Self {
        let mut cause = error.to_owned();
        if !cause.contains(&shortage.to_string()) {
            cause += &format!("\n{shortage}");
        }
        let limit = |resource| {
            let limit = getrlimit(resource).current;
            limit.map_or_else(|| "unlimited".to_owned(), |limit| limit.to_string())
        };
        match shortage {
            Shortage::Descriptors => {
                cause += &format!("\nthe limit of open files is {}", limit(Resource::Nofile));
                Self::new(&environment::OPEN_FILES, cause, location)
            }
            Shortage::Rights => {
                let user = rustix::process::geteuid().as_raw();
                let fix = format!(
                    "give all files to the user that runs this command:  chown -R {user} {location}"
                );
                let mut failure = Self::new(&disk::FOLDER_UNUSABLE, cause, location);
                failure.fix.push(fix);
                failure
            }
            _ => {
                let mappings = std::fs::read_to_string("/proc/sys/vm/max_map_count");
                let mappings = mappings.as_deref().map_or("unknown", str::trim);
                let bytes = limit(Resource::As);
                cause +=
                    &format!("\nvm.max_map_count is {mappings}; bytes of address space: {bytes}");
                Self::new(&environment::MAPPINGS, cause, location)
            }
        }
    }

    /// Replaces the catalogue's remedies by more specific ones.
    pub(crate) fn with_fix(mut self, fix: Vec<String>) -> Self {
        self.fix = fix;
        self
    }

    /// Returns true if this is the error of that entry of the catalogue.
    pub(crate) fn is(&self, entry: &Entry) -> bool {
        self.entry.code == entry.code
    }

    /// If no node answered, adds to the error that the write may still be booked. `retry` says how to
    /// repeat the write.
    pub(crate) fn leaving_open(mut self, retry: &str) -> Self {
        if self.is(&cluster::NOBODY_ANSWERS) {
            self.cause += "\nthe outcome is unknown: the request may still be booked";
            self.fix
                .insert(0, format!("{retry}; that books nothing twice"));
        }
        self
    }

    /// Replaces the `where` field of the error.
    pub(crate) fn at(mut self, location: &str) -> Self {
        location.clone_into(&mut self.location);
        self
    }

    /// Adds a line to the `where` field of the error.
    pub(crate) fn also_at(mut self, location: &str) -> Self {
        self.location.extend(["\n", location]);
        self
    }

    /// Returns the cause and the location as one text.
    pub(crate) fn evidence(&self) -> String {
        format!("{}\n{}", self.cause, self.location)
    }

    pub(crate) fn cause(&self) -> &str {
        &self.cause
    }

    /// Returns the title and the first line of the location, without the cause.
    pub(crate) fn brief(&self) -> String {
        format!(
            "{} ({})",
            self.entry.title,
            self.location.lines().next().unwrap_or_default()
        )
    }

    pub(crate) const fn code(&self) -> &'static str {
        self.entry.code
    }

    pub(crate) fn exit(&self) -> Exit {
        self.entry.exit
    }

    pub(crate) fn to_json(&self) -> String {
        answer::to_json(&Document {
            schema_version: SCHEMA_VERSION,
            error: Described {
                code: self.entry.code,
                title: self.entry.title,
                cause: &self.cause,
                place: &self.location,
                fix: &self.fix,
                more: format!("quorate explain {}", self.entry.code),
            },
        })
    }
}

#[derive(Serialize)]
struct Document<'a> {
    schema_version: u32,
    error: Described<'a>,
}

#[derive(Serialize)]
struct Described<'a> {
    code: &'a str,
    title: &'a str,
    cause: &'a str,
    #[serde(rename = "where")]
    place: &'a str,
    fix: &'a [String],
    more: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "error[{}]: {}", self.entry.code, self.entry.title)?;
        write_field(f, "cause", self.cause.lines())?;
        write_field(f, "where", self.location.lines())?;
        write_field(f, "fix", self.fix.iter().map(String::as_str))?;
        writeln!(f, "  {:<9} quorate explain {}", "more", self.entry.code)
    }
}

fn write_field<'a>(
    f: &mut fmt::Formatter<'_>,
    name: &str,
    lines: impl Iterator<Item = &'a str>,
) -> fmt::Result {
    for (index, line) in lines.enumerate() {
        writeln!(f, "  {:<9} {line}", if index == 0 { name } else { "" })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalogue::environment::RING_BLOCKED_BY_SECCOMP;

    fn example() -> Failure {
        let fix = vec![
            "allow io_uring in the container".to_owned(),
            "or run with --io threads".to_owned(),
        ];
        Failure::new(
            &RING_BLOCKED_BY_SECCOMP,
            "io_uring_setup returned EPERM",
            "pid 1 in a container",
        )
        .with_fix(fix)
    }

    #[test]
    fn a_failure_names_code_cause_place_and_fix() {
        let expected = "\
error[E2104]: io_uring is blocked by seccomp
  cause     io_uring_setup returned EPERM
  where     pid 1 in a container
  fix       allow io_uring in the container
            or run with --io threads
  more      quorate explain E2104
";
        assert_eq!(example().to_string(), expected);
    }

    #[test]
    fn the_same_fields_are_in_the_json() {
        let json: serde_json::Value =
            serde_json::from_str(&example().to_json()).expect("valid JSON");
        assert_eq!(json["schema_version"], 1);
        assert_eq!(json["error"]["code"], "E2104");
        assert_eq!(json["error"]["where"], "pid 1 in a container");
        assert_eq!(json["error"]["fix"][1], "or run with --io threads");
    }
}

//! Runs `quorate` commands that are written as one line, and checks their results.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;

use crate::processes::{
    CHAPTER_ROWS, KillOnDrop, MINIATURE, eventually, has_miniature, outcome, output_of, quorate,
};

/// Splits a line at its spaces. A word such as `@store` becomes the address of the object store in
/// that subfolder of `base`.
pub(crate) fn words(base: &Path, line: &str) -> Vec<String> {
    let expand = |word: &str| match word.strip_prefix('@') {
        Some(name) => format!("file://{}", base.join(name).display()),
        None => word.to_owned(),
    };
    line.split_whitespace().map(expand).collect()
}

/// Runs commands in one folder, each with the same further flags and environment variables.
#[derive(Clone)]
pub(crate) struct Shell {
    pub(crate) base: PathBuf,
    pub(crate) flags: String,
    pub(crate) variables: &'static [(&'static str, &'static str)],
    pub(crate) chapter_rows: u128,
}

impl Shell {
    pub(crate) fn new(base: &Path) -> Self {
        Self {
            base: base.to_owned(),
            flags: String::new(),
            variables: &[],
            chapter_rows: CHAPTER_ROWS,
        }
    }

    /// Returns a shell with these flags instead.
    pub(crate) fn with(&self, flags: &str) -> Self {
        Self {
            flags: flags.to_owned(),
            ..self.clone()
        }
    }

    /// Returns a shell for a cluster whose chapters have this many rows.
    pub(crate) fn with_chapter_rows(self, chapter_rows: u128) -> Self {
        Self {
            chapter_rows,
            ..self
        }
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let words = words(&self.base, &format!("{line} {}", self.flags));
        let words = Vec::from_iter(words.iter().map(String::as_str));
        let mut command = quorate(&words);
        if has_miniature(&words) {
            command.env(MINIATURE, self.chapter_rows.to_string());
        }
        command.envs(self.variables.iter().copied());
        command.current_dir(&self.base);
        command
    }

    pub(crate) fn spawn(&self, line: &str) -> KillOnDrop {
        KillOnDrop(self.command(line).spawn().expect("the binary runs"))
    }

    pub(crate) fn output(&self, line: &str) -> Output {
        output_of(&mut self.command(line))
    }

    /// Runs a command, and returns its exit code and all that it has printed.
    pub(crate) fn run(&self, line: &str) -> (Option<i32>, String) {
        outcome(&mut self.command(line))
    }

    pub(crate) fn succeeds(&self, line: &str) -> bool {
        self.output(line).status.success()
    }

    /// Runs a command that must end with this code and print all of `parts`. Returns all that it has
    /// printed.
    #[track_caller]
    pub(crate) fn ends(&self, line: &str, code: i32, parts: &[&str]) -> String {
        let (found, printed) = self.run(line);
        let is_expected = found == Some(code) && parts.iter().all(|part| printed.contains(part));
        assert!(is_expected, "{line}: {found:?}, {parts:?}\n{printed}");
        printed
    }

    /// Runs a command that must fail with all of `parts` on standard error, and returns that text.
    #[track_caller]
    pub(crate) fn refused(&self, line: &str, parts: &[&str]) -> String {
        let output = self.output(line);
        let printed = String::from_utf8_lossy(&output.stderr).into_owned();
        let has_all = parts.iter().all(|part| printed.contains(part));
        assert!(!output.status.success() && has_all, "{line}\n{printed}");
        printed
    }

    /// Runs a command that must succeed, and returns its standard output.
    #[track_caller]
    pub(crate) fn text(&self, line: &str) -> String {
        let output = self.output(line);
        let [text, log] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        assert!(output.status.success(), "{line}\n{text}{log}");
        text.into_owned()
    }

    /// Runs a command that must succeed, and returns its JSON document.
    #[track_caller]
    pub(crate) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.text(&format!("{line} --output json"))).expect("it is JSON")
    }

    /// Runs a benchmark that must pass, and returns its report.
    ///
    /// On a stalled machine, a short run may complete nothing. So the run is repeated with a longer duration while any
    /// count at these JSON pointers is 0.
    #[track_caller]
    pub(crate) fn measure(&self, line: &str, counts: &[&str]) -> Value {
        for duration in ["500ms", "2s", "8s", "32s"] {
            let line = format!("{line} --warmup 0s --duration {duration} --output json");
            let output = self.output(&line);
            let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
            let is_counted = |at: &&str| report.pointer(at).and_then(Value::as_f64) > Some(0.0);
            let is_wrong = report["correctness"]["findings"][0] != Value::Null;
            if is_wrong || report.is_null() || counts.iter().all(is_counted) {
                assert!(output.status.success(), "{line}: {output:?}");
                assert!(counts.iter().all(is_counted), "{line}: {output:?}");
                return report;
            }
        }
        panic!("{line}: one of {counts:?} is 0 or missing in every run");
    }

    /// Runs a command that may fail. Returns whether it has succeeded, and its JSON document, which
    /// is null if there is none.
    pub(crate) fn report(&self, line: &str) -> (bool, Value) {
        let output = self.output(&format!("{line} --output json"));
        let document = serde_json::from_slice(&output.stdout).unwrap_or_default();
        (output.status.success(), document)
    }

    /// Returns the JSON document of a command that may fail, or null if there is none.
    pub(crate) fn document(&self, line: &str) -> Value {
        self.report(line).1
    }

    /// Repeats a command until its success and its document meet a condition. Returns that document.
    #[track_caller]
    pub(crate) fn until(&self, line: &str, is_so: impl Fn(bool, &Value) -> bool) -> Value {
        eventually(|| match self.report(line) {
            (has_succeeded, document) if is_so(has_succeeded, &document) => Ok(document),
            (_, document) => Err(format!("{line}: {document}")),
        })
    }

    /// Waits until `quorate status` meets a condition, and returns that status.
    #[track_caller]
    pub(crate) fn status_when(&self, is_so: impl Fn(&Value) -> bool) -> Value {
        self.until("status", |_, status| is_so(status))
    }

    /// Waits until `quorate status` calls the cluster healthy.
    #[track_caller]
    pub(crate) fn await_health(&self) {
        self.status_when(|status| status["healthy"] == true);
    }
}

/// Finds a trouble (a lasting problem) in a status. It must be of this kind, and its text must contain `part`.
pub(crate) fn trouble<'a>(status: &'a Value, kind: &str, part: &str) -> Option<&'a Value> {
    let has_part = |one: &Value| one["text"].as_str().is_some_and(|text| text.contains(part));
    let mut troubles = status["troubles"].as_array()?.iter();
    troubles.find(|one| one["what"] == kind && has_part(one))
}

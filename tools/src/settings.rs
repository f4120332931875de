//! Normalizes the input of the command: it trims the values of environment variables, and allows
//! spaces in lists.
//!
//! Container runtimes and service supervisors pass the lines of an environment file unchanged,
//! including quotes and Windows line endings. An empty value means the default.
#![expect(
    unsafe_code,
    reason = "the environment of a process has no safe setter"
)]

pub(crate) mod given;
pub(crate) mod log_format;
pub(crate) mod table;

use std::env;
use std::ffi::{OsStr, OsString};

use clap::{Command, CommandFactory};

use crate::arguments::Cli;

const PREFIX: &str = "QUORATE_";

/// Trims the values of all `QUORATE_` variables, and removes the empty ones. It must be called
/// before a second thread starts.
pub(crate) fn tidy_environment() {
    for (name, value) in env::vars_os() {
        let is_ours = name.to_str().is_some_and(|name| name.starts_with(PREFIX));
        let Some(value) = value.to_str().filter(|_| is_ours) else {
            continue;
        };
        match bare(value) {
            "" => {
                // SAFETY: the process has no other thread yet that could read the environment
                // meanwhile.
                unsafe { env::remove_var(&name) };
            }
            same if same == value => {}
            tidied => {
                // SAFETY: the process has no other thread yet that could read the environment
                // meanwhile.
                unsafe { env::set_var(&name, tidied) };
            }
        }
    }
}

/// Strips white space and one pair of quotes from around a value.
fn bare(value: &str) -> &str {
    let value = value.trim();
    let quoted = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    quoted('"').or_else(|| quoted('\'')).unwrap_or(value).trim()
}

/// Joins the words of a list that was typed with spaces, so that `--nodes a, b` becomes
/// `--nodes a,b`.
pub(crate) fn join_lists(line: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut words: Vec<OsString> = Vec::new();
    let mut lists: Option<Vec<String>> = None;
    let mut flag = String::new();
    for word in line {
        let last = words.last_mut().filter(|last| {
            goes_on(last, &word)
                && (lists.get_or_insert_with(|| list_flags(&Cli::command()))).contains(&flag)
        });
        if let Some(last) = last {
            last.push(word);
            continue;
        }
        let text = word.to_str().unwrap_or_default();
        if text.starts_with("--") {
            text.split('=').next().unwrap_or(text).clone_into(&mut flag);
        }
        words.push(word);
    }
    words
}

fn goes_on(last: &OsStr, word: &OsStr) -> bool {
    let ends = last.as_encoded_bytes().ends_with(b",");
    let begins = word.as_encoded_bytes().starts_with(b",");
    let is_flag = |word: &OsStr| word.as_encoded_bytes().starts_with(b"-");
    (ends && !is_flag(word)) || (begins && (!is_flag(last) || ends))
}

/// Returns the names of all flags whose value is a list, in a command and its subcommands.
fn list_flags(command: &Command) -> Vec<String> {
    let lists = (command.get_arguments()).filter(|flag| flag.get_value_delimiter().is_some());
    let names = lists.filter_map(|flag| flag.get_long());
    let below = command.get_subcommands().flat_map(list_flags);
    names.map(|name| format!("--{name}")).chain(below).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_surrounds_a_value_is_no_part_of_it() {
        for (value, expected) in [
            ("7", "7"),
            ("7\r", "7"),
            ("\"/var/lib/quorate\"", "/var/lib/quorate"),
            ("'a:1, b:2'\r\n", "a:1, b:2"),
            ("\"\"", ""),
            (" ", ""),
            ("it's", "it's"),
            ("\"", "\""),
        ] {
            assert_eq!(bare(value), expected, "{value:?}");
        }
    }

    #[test]
    fn a_list_goes_on_after_a_blank() {
        let join = |line: &str| {
            let words = join_lists(line.split(' ').map(OsString::from));
            let words = words.iter().map(|word| word.to_string_lossy());
            words.collect::<Vec<_>>().join("|")
        };
        for (line, expected) in [
            (
                "q status --addresses a:1, b:2 --cluster 7",
                "q|status|--addresses|a:1,b:2|--cluster|7",
            ),
            ("q start --cpus=2, 3, 4", "q|start|--cpus=2,3,4"),
            ("q start --cpus 2 , 3", "q|start|--cpus|2,3"),
            (
                "q start --cpus 2, --io threads",
                "q|start|--cpus|2,|--io|threads",
            ),
            ("q start --data-dir a, b", "q|start|--data-dir|a,|b"),
        ] {
            assert_eq!(join(line), expected);
        }
    }
}

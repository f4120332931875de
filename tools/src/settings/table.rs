//! The table of a node's settings, which is derived from the flags of `quorate start`.
//!
//! The flag `--log-max` is `log_max` in the file and `QUORATE_LOG_MAX` in the environment. All
//! three share one parser and one help text.

use std::error::Error;
use std::ffi::{OsStr, OsString};

use clap::{Arg, Command, CommandFactory};

use crate::arguments::Cli;

/// The settings that apply to a single start and are accepted only as flags. In a file or the
/// environment they would apply to every later start too.
const ONCE: [&str; 3] = ["lost_disk", "accept_loss", "take_over"];
/// The settings without an environment variable. `QUORATE_CLUSTER` is reserved for the subcommands
/// that query a cluster.
const WITHOUT_VARIABLE: [&str; 1] = ["cluster"];
/// The settings that a reload changes without a restart.
const RELOADED: [&str; 10] = [
    "log",
    "log_format",
    "log_keep",
    "snapshot_after",
    "fetch_rate",
    "admin_token_file",
    "admin_names",
    "location",
    "coordinates",
    "slow_requests",
];
/// The value names of flags that cannot hold a secret. Only such values are shown in the log and
/// the console.
const HARMLESS: &str = "DIR FILE SIZE N TIME ID IO LIST LEVEL FORMAT CODEC CLASS GROUPS TEXT LAT,LON HOST:PORT ID=HOST:PORT";

/// The definition of one setting: its key in the file, and its flag.
#[derive(Clone, Debug)]
pub(crate) struct Definition {
    pub(crate) key: String,
    pub(crate) flag: Arg,
}

/// Returns the definitions of all settings, in the order of the help.
pub(crate) fn all() -> Vec<Definition> {
    let cli = Cli::command();
    let start = cli.find_subcommand("start").expect("a verb");
    let definition = |flag: &Arg| {
        Some(Definition {
            key: flag.get_long()?.replace('-', "_"),
            flag: flag.clone(),
        })
    };
    start
        .get_arguments()
        .chain(cli.get_arguments())
        .filter_map(definition)
        .collect()
}

impl Definition {
    pub(crate) fn long(&self) -> String {
        format!("--{}", self.key.replace('_', "-"))
    }

    pub(crate) fn is_in_file(&self) -> bool {
        !ONCE.contains(&&*self.key) && !matches!(&*self.key, "config" | "output")
    }

    pub(crate) fn variable(&self) -> Option<String> {
        let has_one = self.is_in_file() && !WITHOUT_VARIABLE.contains(&&*self.key);
        let own = self.flag.get_env().map(|name| name.display().to_string());
        own.or_else(|| has_one.then(|| variable_of(&self.key)))
    }

    /// Returns the name and the value of the variable that gives this setting, if one is set.
    pub(crate) fn in_environment(&self) -> Option<(String, OsString)> {
        let name = self.variable()?;
        std::env::var_os(&name).map(|value| (name, value))
    }

    pub(crate) fn is_reloaded(&self) -> bool {
        RELOADED.contains(&&*self.key)
    }

    /// Returns the value name that the help shows, such as `SIZE`, or `None` for a switch.
    pub(crate) fn kind(&self) -> Option<&str> {
        let name = self.flag.get_value_names().and_then(<[_]>::first);
        self.flag
            .get_action()
            .takes_values()
            .then(|| name.map_or("VALUE", |name| name.as_str()))
    }

    pub(crate) fn is_harmless(&self) -> bool {
        self.kind()
            .is_none_or(|kind| HARMLESS.split(' ').any(|harmless| harmless == kind))
    }

    pub(crate) fn takes_list(&self) -> bool {
        self.flag.get_value_delimiter().is_some()
            || self.kind().is_some_and(|kind| kind.contains(','))
    }

    pub(crate) fn help(&self) -> String {
        self.flag
            .get_help()
            .map(ToString::to_string)
            .unwrap_or_default()
    }

    /// Validates a value and returns the flag that sets it, or `None` for a switch that is off. The
    /// error is the reason why the flag's parser rejects the value.
    pub(crate) fn word(&self, value: &OsStr) -> Result<Option<OsString>, String> {
        if self.kind().is_none() {
            return match value.to_ascii_lowercase().to_str() {
                Some("true" | "yes" | "on" | "1") => Ok(Some(self.long().into())),
                Some("false" | "no" | "off" | "0") => Ok(None),
                _ => Err("expected true or false".to_owned()),
            };
        }
        let flag = Arg::new("value")
            .long("value")
            .value_parser(self.flag.get_value_parser().clone());
        let alone = Command::new("quorate")
            .no_binary_name(true)
            .arg(flag.value_delimiter(self.flag.get_value_delimiter()));
        // The items of a list may have spaces between them, as on the command line.
        let list = value
            .to_str()
            .filter(|_| self.flag.get_value_delimiter().is_some());
        let list = list.map(|list| list.split(',').map(str::trim).collect::<Vec<_>>().join(","));
        let value = list.as_ref().map_or(value, OsStr::new);
        let with = |long: &str| [OsStr::new(long), value].join(OsStr::new("="));
        let Err(error) = alone.try_get_matches_from([with("--value")]) else {
            return Ok(Some(with(&self.long())));
        };
        let choices: Vec<String> = self
            .flag
            .get_possible_values()
            .iter()
            .map(|choice| choice.get_name().to_owned())
            .collect();
        Err(match error.source() {
            Some(why) => why.to_string(),
            None if choices.is_empty() => error.kind().to_string(),
            None => format!("expected {}", choices.join(" or ")),
        })
    }
}

fn variable_of(key: &str) -> String {
    format!("QUORATE_{}", key.to_uppercase())
}

#[test]
fn the_lists_name_settings_that_exist() {
    let all = all();
    for key in ONCE.iter().chain(&WITHOUT_VARIABLE).chain(&RELOADED) {
        assert!(all.iter().any(|setting| setting.key == *key), "{key}");
    }
}

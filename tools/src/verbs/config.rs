//! `quorate config` checks and shows the settings that `quorate start` would use.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use serde_json::json;

use crate::answer::{Answer, SCHEMA_VERSION, to_json};
use crate::catalogue::usage;
use crate::choices::Output;
use crate::failure::Failure;
use crate::settings::given::{Setting, USUAL_FILE};
use crate::settings::table;
use crate::verbs::{explain, start};

const EXAMPLES: &str = "\
Examples:
  quorate config default
  quorate config check --config node.toml
  quorate config show --output json";

/// Flags of `quorate config`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The action to perform
    #[arg(value_enum)]
    action: Action,

    /// The settings file [default: /etc/quorate/node.toml]
    #[arg(long, value_name = "FILE", env = "QUORATE_CONFIG")]
    config: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Action {
    /// Check the file and the environment as a start would; the node may be running
    Check,
    /// List the given settings and where each comes from
    Show,
    /// Print a settings file in which every setting is explained and commented out
    Default,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let (text, mut document) = if arguments.action == Action::Default {
        (default_file(), json!({ "file": default_file() }))
    } else {
        // Pass the default file explicitly, so that the error names it if it is missing.
        let usual = std::env::var_os("QUORATE_DATA_DIR")
            .is_none()
            .then(|| USUAL_FILE.into());
        let file = arguments
            .config
            .clone()
            .or(usual)
            .into_iter()
            .flat_map(|file| ["--config".into(), file.into()]);
        let (node, _) = start::operation::read(
            ["quorate", "start"]
                .map(OsString::from)
                .into_iter()
                .chain(file),
        )?;
        let given = node
            .operation
            .settings
            .given
            .iter()
            .filter(|setting| setting.definition.is_in_file());
        let text = if arguments.action == Action::Check {
            check(&node)?
        } else {
            given
                .clone()
                .map(|setting| setting.described() + "\n")
                .collect()
        };
        let shown = given.map(json_row);
        (text, json!({ "settings": shown.collect::<Vec<_>>() }))
    };
    document["schema_version"] = SCHEMA_VERSION.into();
    Ok(Answer::done(match output {
        Output::Text => text,
        Output::Json => to_json(&document),
    }))
}

fn json_row(setting: &Setting) -> serde_json::Value {
    let [key, value, origin] = setting.shown();
    json!({ "key": key, "value": value, "origin": origin })
}

/// Checks the settings as a start would, and says what was examined.
fn check(node: &start::Arguments) -> Result<String, Failure> {
    let settings = &node.operation.settings;
    let file = match &settings.file {
        None => "the environment, without a settings file".to_owned(),
        Some(file) if settings.in_file == 0 => {
            let (cause, location) = ("the file sets nothing", file.display().to_string());
            return Err(Failure::new(&usage::NOTHING_TO_CHECK, cause, location));
        }
        Some(file) => format!("{} and the environment", file.display()),
    };
    let cluster = start::check(node)?.cluster;
    let dir = node.data_dir.display();
    Ok(format!(
        "the settings are valid\nchecked: {file}, against the data folder {dir} of cluster {cluster}\n"
    ))
}

fn default_file() -> String {
    let mut file =
        "# Settings of a Quorate node. Flags and QUORATE_ variables override them.\n".to_owned();
    for setting in table::all().iter().filter(|setting| setting.is_in_file()) {
        let help = setting.help()
            + if setting.is_reloaded() {
                ". A reload changes it."
            } else {
                "."
            };
        file.extend(explain::wrap(&help).lines().flat_map(|line| ["\n# ", line]));
        let usual = setting
            .flag
            .get_default_values()
            .first()
            .and_then(|value| value.to_str());
        let value = setting.kind().map_or("false".to_owned(), |kind| {
            format!("{:?}", usual.unwrap_or(kind))
        });
        file += &format!("\n#{} = {value}\n", setting.key);
    }
    file
}

//! Collects the settings of a node with their origins. A flag overrides the environment, and the
//! environment overrides the settings file.
//!
//! Values from the file and the environment are appended to the command line as flags. Defaults and
//! dependencies between flags are therefore defined only once, for clap.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use admin::settings_file::{self, Entry};
use admin::words::printable;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory, Parser};

use crate::arguments::Cli;
use crate::catalogue::usage;
use crate::failure::Failure;
use crate::settings::table::{self, Definition};

/// The default settings file. It is read only if neither a file nor a data folder is given, so it
/// never affects a second node that somebody starts by hand beside the service.
pub(crate) const USUAL_FILE: &str = "/etc/quorate/node.toml";

/// One setting that the operator has given.
#[derive(Clone, Debug)]
pub(crate) struct Setting {
    pub(crate) definition: Definition,
    pub(crate) value: OsString,
    /// The environment variable, or the file and line, that gave the setting. It is `None` for a
    /// flag.
    origin: Option<String>,
    /// The flag that is appended to the command line for this setting, if one is needed.
    word: Option<OsString>,
}

/// All settings that the operator has given, and the settings file that was read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Settings {
    pub(crate) given: Vec<Setting>,
    pub(crate) file: Option<PathBuf>,
    /// The number of settings in the file, including those that are overridden.
    pub(crate) in_file: usize,
}

impl Setting {
    fn checked(
        definition: &Definition,
        value: OsString,
        origin: String,
    ) -> Result<Self, (String, String)> {
        match definition.word(&value) {
            Ok(word) => Ok(Self {
                definition: definition.clone(),
                value,
                origin: Some(origin),
                word,
            }),
            Err(why) => Err((
                printable(&format!("{} = {value:?}: {why}", definition.key)),
                origin,
            )),
        }
    }

    /// Returns the key, value and origin for display. A value that might be a secret is hidden.
    pub(crate) fn shown(&self) -> [String; 3] {
        let value = if self.definition.is_harmless() {
            printable(&self.value.to_string_lossy())
        } else {
            "(hidden)".to_owned()
        };
        [
            self.definition.key.clone(),
            value,
            self.origin
                .clone()
                .unwrap_or_else(|| self.definition.long()),
        ]
    }

    pub(crate) fn described(&self) -> String {
        let [key, value, origin] = self.shown();
        format!("{key} = {value} ({origin})")
    }
}

impl Settings {
    /// Collects the settings for a command line with `start`. The result is empty for other
    /// subcommands, and for a line that clap will reject or answer with help.
    pub(crate) fn of(line: &[OsString]) -> Result<Self, Failure> {
        // Building the definitions of all flags takes milliseconds, which other subcommands need not pay.
        if line.iter().all(|word| word != "start") {
            return Ok(Self::default());
        }
        let table = table::all();
        let Some(given) = typed(line, &table) else {
            return Ok(Self::default());
        };
        // Unknown variables are ignored, but a node that ignored this one would stop archiving its log.
        if std::env::var_os("QUORATE_KEEP_HISTORY").is_some() {
            let fix = "rename it to QUORATE_LOG_ARCHIVE_MAX".to_owned();
            let cause = "QUORATE_KEEP_HISTORY is not a setting";
            return Err(refused(cause, "the environment", fix));
        }
        let mut settings = Self {
            given,
            ..Self::default()
        };
        for definition in &table {
            if settings.get(&definition.key).is_none()
                && let Some((name, value)) = definition.in_environment()
            {
                let setting =
                    Setting::checked(definition, value, format!("{name} in the environment"));
                settings.given.push(setting.map_err(|(cause, location)| {
                    Failure::new(&usage::COMMAND_LINE, cause, location)
                })?);
            }
        }
        // If the file's existence cannot be checked, assume that it exists, so that the attempt to read it reports the
        // error.
        let is_usual = settings.get("data_dir").is_none()
            && Path::new(USUAL_FILE).try_exists().unwrap_or(true);
        settings.file = settings
            .get("config")
            .map(|file| PathBuf::from(&file.value))
            .or(is_usual.then(|| USUAL_FILE.into()));
        // `tigerbeetle_anywhere` conflicts with `tigerbeetle_users`. If a flag or the environment
        // turns it on, the file's `tigerbeetle_users` is ignored.
        let is_anywhere = (settings.get("tigerbeetle_anywhere"))
            .is_some_and(|switch| switch.origin.is_none() || switch.word.is_some());
        for setting in settings
            .file
            .as_ref()
            .map(|file| read(file, &table))
            .transpose()?
            .into_iter()
            .flatten()
        {
            settings.in_file += 1;
            let key = &setting.definition.key;
            if settings.get(key).is_none() && !(is_anywhere && key == "tigerbeetle_users") {
                settings.given.push(setting);
            }
        }
        Ok(settings)
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Setting> {
        self.given
            .iter()
            .find(|setting| setting.definition.key == key)
    }

    /// Returns the flags to append to the command line for the settings from the file and the
    /// environment.
    pub(crate) fn words(&self) -> impl Iterator<Item = OsString> {
        self.given.iter().filter_map(|setting| setting.word.clone())
    }

    /// Adds to an error the origin of each setting whose key, flag or value appears in the error's text.
    pub(crate) fn blame(&self, failure: Failure) -> Failure {
        let text = failure.evidence();
        let words = || {
            text.split([' ', '\n'])
                .map(|word| word.trim_matches([':', ',', ';', '`', '\'', '(', ')']))
        };
        let is_named = |Setting {
                            definition, value, ..
                        }: &&Setting| {
            // Short keys such as `log`, and short values, are ignored because they are also
            // ordinary words.
            let is_key = |word: &str| {
                (word.contains('_') && word == definition.key) || word == definition.long()
            };
            words().any(is_key) || (value.len() > 5 && text.contains(&*value.to_string_lossy()))
        };
        let named = self
            .given
            .iter()
            .filter(|setting| setting.origin.is_some())
            .filter(is_named);
        named.fold(failure, |failure, setting| {
            failure.also_at(&setting.described())
        })
    }

    /// If clap rejected the line because a required setting is missing, returns an error that names
    /// the settings file.
    pub(crate) fn lack(&self, error: &clap::Error) -> Option<Failure> {
        let (file, flag) = (self.file.as_ref()?, missing(error).into_iter().next()?);
        let key = flag
            .trim_start_matches('-')
            .split(' ')
            .next()?
            .replace('-', "_");
        let needs_it = |setting: &&Setting| {
            let line = ["quorate", "start", "--data-dir=any"]
                .map(OsString::from)
                .into_iter()
                .chain(setting.word.clone());
            Cli::try_parse_from(line).is_err_and(|error| missing(&error).contains(&flag))
        };
        let cause = match self.given.iter().find(needs_it) {
            Some(setting) => format!("{} needs {key}, which is not set", setting.described()),
            None => format!("{key} is not set"),
        };
        Some(refused(
            &cause,
            &file.display().to_string(),
            format!("set {key} in the file, or give {flag}"),
        ))
    }
}

fn missing(error: &clap::Error) -> Vec<String> {
    match (error.kind(), error.get(ContextKind::InvalidArg)) {
        (ErrorKind::MissingRequiredArgument, Some(ContextValue::Strings(flags))) => flags.clone(),
        _ => Vec::new(),
    }
}

/// Returns the flags that were typed on a line with `start`, without checking for required flags.
fn typed(line: &[OsString], table: &[Definition]) -> Option<Vec<Setting>> {
    let alone = |flag: clap::Arg| {
        flag.env(None)
            .required(false)
            .requires(clap::builder::Resettable::Reset)
    };
    let lenient = Cli::command()
        .mut_args(alone)
        .mut_subcommand("start", |start| start.mut_args(alone));
    let matches = lenient.try_get_matches_from(line).ok()?;
    let matches = matches.subcommand_matches("start")?;
    let typed = table.iter().filter_map(|definition| {
        let id = definition.flag.get_id().as_str();
        matches
            .value_source(id)
            .filter(|source| *source == clap::parser::ValueSource::CommandLine)?;
        let value = matches.get_raw(id)?.collect::<Vec<_>>().join(",".as_ref());
        Some(Setting {
            definition: definition.clone(),
            value,
            origin: None,
            word: None,
        })
    });
    Some(typed.collect())
}

fn refused(cause: &str, location: &str, fix: String) -> Failure {
    Failure::new(&usage::CONFIGURATION, printable(cause), printable(location)).with_fix(vec![fix])
}

/// Reads and validates all settings of a file, including those that a flag overrides.
fn read(file: &Path, table: &[Definition]) -> Result<Vec<Setting>, Failure> {
    let location = |line| printable(&format!("{}, line {line}", file.display()));
    let text = settings_file::read_text(file).map_err(|error| {
        let fix = "name a text file that this user may read; `quorate config default` prints one";
        refused(
            &format!("the file cannot be read: {error}"),
            &file.display().to_string(),
            fix.to_owned(),
        )
    })?;
    let entries = settings_file::parse(&text).map_err(|(line, why)| {
        let written: String = text
            .lines()
            .nth(line - 1)
            .unwrap_or_default()
            .chars()
            .take(100)
            .collect();
        let fix =
            "write TOML: each key once, and text in straight quotes, as in  log_max = \"16GiB\"";
        refused(&why, &location(line), fix.to_owned()).also_at(&printable(&written))
    })?;
    let mut settings: Vec<Setting> = Vec::new();
    for entry in entries {
        let location = location(entry.line);
        let definition =
            define(&entry, table).map_err(|(cause, fix)| refused(&cause, &location, fix))?;
        if let Some(first) = settings
            .iter()
            .find(|setting| setting.definition.key == definition.key)
        {
            return Err(refused(
                &format!("{} is set a second time", first.described()),
                &location,
                "remove one of the two".to_owned(),
            ));
        }
        let value = match definition.kind() {
            // An empty value means the default, as in the environment.
            _ if entry.value.is_empty() => continue,
            Some("DIR" | "FILE") => file.with_file_name(&entry.value).into_os_string(),
            Some("PROVIDER") => provider_beside(file, &entry.value),
            _ => entry.value.into(),
        };
        let fix = || format!("correct the value. {}", definition.help());
        settings.push(
            Setting::checked(definition, value, location)
                .map_err(|(cause, location)| refused(&cause, &location, fix()))?,
        );
    }
    Ok(settings)
}

/// Makes the path of a key provider relative to the folder of the settings file. A bare program name is still looked up
/// in `PATH`. A path that exists only in the working directory stays as it is.
fn provider_beside(file: &Path, provider: &str) -> OsString {
    let stays = |path: &str| {
        path.is_empty() || Path::new(path).exists() && !file.with_file_name(path).exists()
    };
    match provider.split_once(':') {
        Some((kind, path)) if !stays(path) && (kind == "file" || path.contains('/')) => {
            [kind.as_ref(), file.with_file_name(path).as_os_str()].join(":".as_ref())
        }
        _ => provider.into(),
    }
}

/// Finds the definition of an entry in the file. On failure it returns a cause and a fix, such as
/// the most similar key.
fn define<'a>(
    Entry {
        key,
        value,
        is_list,
        ..
    }: &Entry,
    table: &'a [Definition],
) -> Result<&'a Definition, (String, String)> {
    match table.iter().find(|definition| definition.key == *key) {
        Some(found) if !found.is_in_file() => Err((
            format!("{key} is for one start, not for a file"),
            format!("remove it, and give {} when it is needed", found.long()),
        )),
        Some(found) if *is_list && !found.takes_list() => Err((
            format!("{key} = [{value}]: it takes one value, not a list"),
            "remove the brackets".to_owned(),
        )),
        Some(found) => Ok(found),
        None => {
            let known = || {
                table
                    .iter()
                    .filter(|known| known.is_in_file())
                    .map(|known| known.key.as_str())
            };
            let typed = key.to_lowercase();
            let typed = typed.trim_start_matches("quorate_");
            let nearest = known()
                .map(|known| (strsim::osa_distance(typed, known), known))
                .min();
            let fix = match (
                nearest,
                known().find(|known| key.ends_with(&format!("_{known}"))),
            ) {
                (Some((distance, known)), _) if 4 * distance <= typed.len() => {
                    format!("write {known}")
                }
                (_, Some(known)) => format!("if {known} is meant, move it above the first [table]"),
                _ => "`quorate config default` lists all settings".to_owned(),
            };
            Err((format!("there is no setting {key}"), fix))
        }
    }
}

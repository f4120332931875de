//! Finds the log format of a node whose settings are invalid, so that the error is logged in the format that the node's
//! log collector expects.

use std::env;
use std::ffi::OsString;
use std::path::PathBuf;

use admin::events::Format;
use admin::settings_file;

use super::given::USUAL_FILE;

/// Returns the log format that an invalid `quorate start` command requests, as far as its command line, the environment
/// and the settings file can be read. Other commands log text.
pub(crate) fn of_refused(line: impl Iterator<Item = OsString>) -> Format {
    let line: Vec<OsString> = line.collect();
    if !line.iter().any(|word| word == "start") {
        return Format::Text;
    }
    let given = |flag: &str, variable: &str| {
        let apart = line.windows(2).find(|pair| pair[0] == flag);
        let joined = |word: &OsString| {
            let value = word.to_str()?.strip_prefix(flag)?.strip_prefix('=')?;
            Some(OsString::from(value))
        };
        let typed = apart.map(|pair| pair[1].clone());
        (typed.or_else(|| line.iter().find_map(joined))).or_else(|| env::var_os(variable))
    };
    let in_file = || {
        let folder = given("--data-dir", "QUORATE_DATA_DIR");
        let usual = folder.is_none().then(|| USUAL_FILE.into());
        let file = PathBuf::from(given("--config", "QUORATE_CONFIG").or(usual)?);
        // Only a regular file is read, because a pipe cannot be read a second time.
        let text = settings_file::read_text(file.is_file().then_some(&file)?).ok()?;
        let entries = settings_file::parse(&text).or_else(|(line, _)| {
            let before: Vec<&str> = text.lines().take(line - 1).collect();
            settings_file::parse(&before.join("\n"))
        });
        let mut entries = entries.ok()?.into_iter();
        Some(
            entries
                .find(|entry| entry.key == "log_format")?
                .value
                .into(),
        )
    };
    let name = given("--log-format", "QUORATE_LOG_FORMAT").or_else(in_file);
    match name.as_ref().and_then(|name| name.to_str()) {
        Some("text") => Format::Text,
        Some("journal") => Format::Journal,
        Some("json") => Format::Json,
        _ => Format::detect(),
    }
}

//! Passes the lines of the crate `log` to [`admin::events`], which writes them to standard error.

use log::{Level, LevelFilter, Log, Metadata, Record};

struct Stderr;

static STDERR: Stderr = Stderr;

/// Installs the logger, which writes lines of at least this level to standard error. `main` calls
/// it once.
pub(crate) fn install(level: LevelFilter) {
    if log::set_logger(&STDERR).is_ok() {
        log::set_max_level(level);
    }
}

impl Log for Stderr {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.level() <= log::max_level()
    }

    fn log(&self, record: &Record<'_>) {
        let message = record.args().to_string();
        let level = level_for_people(record.level(), record.target(), &message);
        admin::events::say_unnamed(level, record.target(), message);
    }

    fn flush(&self) {}
}

/// Lowers one message of glommio to the debug level. glommio logs an error if a virtual disk does not support polled
/// I/O, although it works without polling.
fn level_for_people(level: Level, target: &str, message: &str) -> Level {
    if target.starts_with("glommio") && message.contains("iopoll") {
        Level::Debug
    } else {
        level
    }
}

#[test]
fn the_harmless_line_about_polled_completions_is_no_error() {
    let message = "got unexpected error when probing iopoll support for file";
    assert_eq!(
        level_for_people(Level::Error, "glommio::sys::sysfs", message),
        Level::Debug
    );
    assert_eq!(
        level_for_people(Level::Error, "engine::node", message),
        Level::Error
    );
    assert_eq!(
        level_for_people(Level::Error, "glommio::reactor", "stall"),
        Level::Error
    );
}

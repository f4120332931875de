//! The values of `--output` and `--io`, which several subcommands share.
//!
//! The variants have no doc comments, because clap would then print every help in its long form.

use clap::ValueEnum;

/// The value of `--output`. Only the subcommands that print one table have CSV.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    #[default]
    Text,
    Json,
    Csv,
}

impl Format {
    /// Returns the format for errors. An error is not a table, so CSV falls back to text.
    pub(crate) const fn of_errors(self) -> Output {
        match self {
            Self::Text | Self::Csv => Output::Text,
            Self::Json => Output::Json,
        }
    }
}

/// The output formats that every subcommand supports: text for people, or JSON for programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    Text,
    Json,
}

/// The I/O driver of a node. `Glommio` needs io_uring, and `Threads` works without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Io {
    Glommio,
    Threads,
}

//! The values of `--output` and `--io`, which several subcommands share.
//!
//! The variants have no doc comments, because clap would then print every help in its long form.

use clap::ValueEnum;

/// The format of standard output: text for people, or JSON for programs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    #[default]
    Text,
    Json,
}

/// The I/O driver of a node. `Glommio` needs io_uring, and `Threads` works without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Io {
    Glommio,
    Threads,
}

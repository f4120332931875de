//! `quorate man`: writes the man pages, from the same definitions as `--help`.

use std::fs;
use std::path::PathBuf;

use clap::{Args, CommandFactory};

use crate::answer::Answer;
use crate::arguments::Cli;
use crate::catalogue::usage;
use crate::failure::Failure;

/// Flags of `quorate man`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  quorate man --out /usr/local/share/man/man1")]
pub(crate) struct Arguments {
    /// The folder to which quorate.1, quorate-start.1 and the other pages are written
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

pub(crate) fn run(Arguments { out }: &Arguments) -> Result<Answer, Failure> {
    fs::create_dir_all(out)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), out))
        .map_err(|error| {
            let failure = Failure::new(
                &usage::COMMAND_LINE,
                error.to_string(),
                format!("--out {}", out.display()),
            );
            failure.with_fix(vec!["name a folder that this user may write to".to_owned()])
        })?;
    Ok(Answer::done(String::new()))
}

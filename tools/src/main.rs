//! The `quorate` command, which formats, starts, benchmarks and examines nodes.
//!
//! - Results go to standard output, and everything else to standard error. With `--output json`
//!   standard output holds one JSON document and nothing else.
//! - Every error has a stable code, a cause, a location and a fix (see `failure` and `catalogue`).
//! - The exit codes are 0 (success), 1 (failure), 2 (wrong usage), 3 (unhealthy or degraded) and 4
//!   (unsuitable environment).

mod answer;
mod arguments;
mod authority;
mod catalogue;
mod certificates;
mod choices;
mod client;
mod doctor;
mod ending;
mod failure;
mod keys;
mod logger;
mod membership_change;
mod names;
mod nodes;
mod out_file;
mod panics;
mod polling;
mod private;
mod quantity;
mod refusal;
mod relay;
mod settings;
mod statuses;
mod table;
mod verbs;

use std::env;
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;

use admin::events;
use admin::words::printable_lines;
use tables::instants;

use crate::answer::{Answer, Exit, is_still_read};
use crate::arguments::{Cli, ParsedLine};
use crate::choices::{Format, Output};
use crate::failure::Failure;

fn main() -> ExitCode {
    settings::tidy_environment();
    panics::install();
    let mut is_csv = false;
    let (output, result) = match Cli::read(env::args_os()) {
        ParsedLine::Help(text) => (Output::Text, Ok(Answer::done(text))),
        ParsedLine::Refused(output, failure) => {
            events::set_format(settings::log_format::of_refused(env::args_os()));
            (output, Err(failure))
        }
        ParsedLine::Verb(cli) => {
            logger::install(cli.log.unwrap_or(cli.verb.usual_log()));
            is_csv = cli.output == Format::Csv;
            (cli.output.of_errors(), verbs::run(&cli.verb, cli.output))
        }
    };
    events::flush();
    let answer = result.unwrap_or_else(|failure| report(output, &failure));
    let mut out = io::stdout().lock();
    // The text may quote paths, values and messages of peers, so control characters are escaped. The exception is CSV
    // that does not go to a terminal, where escaping would change the data.
    let text = match is_csv && !out.is_terminal() {
        true => answer.text,
        false => printable_lines(&answer.text),
    };
    match is_still_read(out.write_all(text.as_bytes()).and_then(|()| out.flush())) {
        Ok(_) => answer.exit.into(),
        // The subcommand has already reported this write error. The flush merely failed again on the output that was
        // still buffered.
        Err(_) if text.is_empty() && answer.exit != Exit::Done => answer.exit.into(),
        Err(failure) => report(Output::Text, &failure).exit.into(),
    }
}

/// Writes an error to standard error for people. With JSON output it also returns the error as a
/// document for standard output.
fn report(output: Output, failure: &Failure) -> Answer {
    events::say_last(&failure.to_string());
    let text = match output {
        Output::Text => String::new(),
        Output::Json => failure.to_json(),
    };
    Answer {
        text,
        exit: failure.exit(),
    }
}

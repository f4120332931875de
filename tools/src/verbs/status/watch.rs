//! `quorate status --watch` and `--until` poll the cluster repeatedly, and continue while no node
//! answers.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use admin::cluster::Obstacle;
use admin::words::{printable, timestamp};
use engine::clock::SystemClock;

use super::{Arguments, MemberPoll, look};
use crate::answer::{Answer, Exit, is_still_read};
use crate::choices::Output;
use crate::failure::Failure;
use crate::polling;

/// The polling interval of `--until` without `--watch`.
const PAUSE: Duration = Duration::from_millis(500);
/// The time that a node needs to notice that the file with the map of regions has changed. Until then,
/// the nodes may still agree on the old map.
const FILE_NOTICED_NS: u64 = 3_000_000_000;

pub(super) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let (mut call, mut reached_since) = (MemberPoll::default(), None);
    let steady_ns = match arguments.until.as_deref() {
        Some("same-map") => FILE_NOTICED_NS,
        _ => 0,
    };
    let mut logged = Vec::new();
    loop {
        let (answer, obstacles) = match look(arguments, &mut call, output) {
            Ok(found) => found,
            // Waiting cannot fix a wrong cluster number or a refused certificate.
            Err(failure) if failure.exit() != Exit::Unhealthy => return Err(failure),
            Err(failure) => {
                let text = match output {
                    Output::Text => failure.to_string(),
                    Output::Json => failure.to_json(),
                };
                (
                    Answer::looked(text, false),
                    vec![Obstacle::of(&failure.brief())],
                )
            }
        };
        if let (Some(state), None) = (&arguments.until, arguments.watch) {
            log_change(state, obstacles, &mut logged);
        }
        let (now, holds) = (SystemClock.now(), answer.exit == Exit::Done);
        reached_since = holds.then(|| reached_since.unwrap_or(now));
        let is_steady = reached_since.is_some_and(|since| now.since(since) >= steady_ns);
        let is_reached = arguments.until.is_some() && is_steady;
        if arguments.watch.is_none() && is_reached {
            return Ok(answer);
        }
        if arguments.watch.is_some() && (!is_still_read(show(&answer, output))? || is_reached) {
            return Ok(Answer {
                text: String::new(),
                ..answer
            });
        }
        polling::pause(arguments.watch.unwrap_or(PAUSE));
    }
}

/// Says on standard error what the command waits for, unless these obstacles are the ones in `logged`.
fn log_change(state: &str, obstacles: Vec<Obstacle>, logged: &mut Vec<String>) {
    let (keys, texts): (Vec<String>, Vec<String>) =
        obstacles.into_iter().map(|one| (one.key, one.text)).unzip();
    if !keys.is_empty() && keys != *logged {
        log::info!("waiting until {state}: {}", printable(&texts.join("; ")));
    }
    *logged = keys;
}

/// Prints one report. A terminal is cleared first, a file gets the reports one after the other, and
/// JSON takes one line per report.
fn show(answer: &Answer, output: Output) -> io::Result<()> {
    let (mut out, time) = (io::stdout().lock(), timestamp(SystemClock.wall()));
    let (verdict, rest) = answer.text.split_once('\n').unwrap_or_default();
    let colour = match answer.exit {
        _ if std::env::var_os("NO_COLOR").is_some() => "",
        Exit::Done => ";32",
        _ => ";31",
    };
    let text = match output {
        Output::Json => answer.text.lines().map(str::trim_start).collect(),
        Output::Text if out.is_terminal() => {
            format!("\x1b[H\x1b[J\x1b[1{colour}m{verdict}\x1b[0m\n{rest}\n{time}, Ctrl-C ends")
        }
        Output::Text => format!("{time}\n{}", answer.text),
    };
    writeln!(out, "{text}")
}

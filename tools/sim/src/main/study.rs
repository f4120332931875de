//! Runs a study at its full size, and prints its figures.

use std::fmt::Display;
use std::process::ExitCode;

use serde::Serialize;
use sim::atlas;
use sim::plan::Planted;
use sim::studies::jitter::Size;
use sim::studies::{Study, flapping, jitter, pool, scale};
use sim::verdict::Broken;

use crate::arguments::{Arguments, Output};
use crate::{full, say, usage};

/// The settings of the jitter study: one run with undisturbed links, and two with increasing delays.
const JITTERS: [Size; 3] = [
    Size::new(0, 1, 41),
    Size::new(40, 900, 41),
    Size::new(60, 900, 41),
];
const NODES: usize = 2_000;

pub(crate) fn run(study: Study, arguments: &Arguments, planted: Planted) -> ExitCode {
    let (seed, output) = (arguments.seed(), arguments.output);
    match study {
        Study::Jitter => report(JITTERS.map(|size| jitter::run(seed, planted, size)), output),
        Study::Flapping => {
            let runs = flapping::RHYTHMS.map(|rhythm| flapping::run(seed, planted, rhythm));
            report(runs, output)
        }
        Study::Pool => report([pool::run(seed, planted, 100, 1_000)], output),
        Study::Scale => match atlas::topology("bank20x5", arguments.setup.rtt.as_deref(), 1) {
            Ok(map) => report([scale::run(seed, planted, map, NODES)], output),
            Err(error) => usage(&full(&error)),
        },
    }
}

fn report<T: Display + Serialize>(
    runs: impl IntoIterator<Item = Result<T, Broken>>,
    output: Output,
) -> ExitCode {
    let runs: Vec<T> = match runs.into_iter().collect() {
        Ok(runs) => runs,
        Err(broken) => {
            say(&format!("BROKEN: {broken}\n"));
            return ExitCode::from(1);
        }
    };
    say(&match output {
        Output::Text => runs.iter().map(ToString::to_string).collect(),
        Output::Json => format!(
            "{:#}\n",
            serde_json::json!({"schema_version": 1, "runs": runs})
        ),
    });
    ExitCode::SUCCESS
}

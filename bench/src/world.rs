//! Simulated distances on one machine: regions pay each other over links with measured delays, which can be cut.
//!
//! ```text
//!  customers --> gateways of their region --> nodes, each at its site --> straits: relays that delay --> other regions
//! ```
//!
//! - Open loop: payments follow a schedule, and latency counts from the scheduled time.
//! - Payments abroad have sessions of their own, so that local ones never wait for them.
//! - In the end every payment must be complete or absent, and the debts between regions must match.

pub mod atlas;
mod bank;
pub(crate) mod customer;
mod load;
pub mod outage;
pub mod page;
pub mod picture;
mod proof;
pub(crate) mod strait;

use crate::clock::Clock;
use crate::cluster::tail;
use crate::error::BenchError;
use crate::options::Io;
use crate::progress::Phase;
use crate::world::atlas::Atlas;
use crate::world::bank::Bank;
use crate::world::page::WorldReport;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The options of a run.
#[derive(Clone, Debug)]
pub struct WorldOptions {
    /// Measured round trips: see [`Atlas`].
    pub atlas: PathBuf,
    /// Regions, by the two letters of their countries.
    pub regions: Vec<String>,
    /// Nodes of each, at sites of the country.
    pub replicas: u32,
    /// Nodes of a cluster that decides for them; 0: the payer's region does.
    pub decision_nodes: u32,
    /// Payments a second in each region.
    pub rate: f64,
    /// How many of a hundred go abroad.
    pub abroad: u32,
    /// How long.
    pub duration: Duration,
    /// The region that is cut off for a part of the run.
    pub cut: Option<String>,
    /// A majority of the nodes that decide is dead for a later part.
    pub kills_deciders: bool,
    /// Drives the nodes.
    pub io: Io,
    /// Where to make the folder of the run.
    pub data_dir: Option<PathBuf>,
    /// The program to run; this one by default.
    pub program: Option<PathBuf>,
    /// Once this is true the run stops.
    pub stopped: Arc<AtomicBool>,
}

/// Runs the benchmark.
pub fn run(options: &WorldOptions) -> Result<WorldReport, BenchError> {
    let atlas = Atlas::read(&options.atlas)?;
    let clock = Clock::start();
    let cut = match &options.cut {
        None => None,
        Some(name) => {
            let place = options.regions.iter().position(|region| region == name);
            Some(place.ok_or_else(|| BenchError::Option {
                option: "--cut",
                given: name.clone(),
                wanted: "one of --regions",
            })?)
        }
    };
    if options.kills_deciders && options.decision_nodes == 0 {
        return Err(BenchError::Option {
            option: "--decision-nodes",
            given: "0".to_owned(),
            wanted: "1 or more with --kill-deciders",
        });
    }
    let outages = outage::plan(cut, options.kills_deciders, options.duration);
    let bank = Bank::open(options, &atlas, clock)?;
    let outcome = load::run(options, &bank, &outages, clock).and_then(|payments| {
        let faults = proof::check(&bank, &payments)?;
        Ok(WorldReport::new(
            options, &atlas, &bank, &payments, &outages, faults,
        ))
    });
    outcome.map_err(|error| match error {
        BenchError::Cancelled { .. } => error,
        error => BenchError::WithStderr {
            error: Box::new(error),
            stderr: said(&bank),
        },
    })
}

/// An error once the user has stopped the run.
fn check_stopped(stopped: &AtomicBool) -> Result<(), BenchError> {
    match stopped.load(Ordering::Relaxed) {
        false => Ok(()),
        true => Err(BenchError::Cancelled {
            during: Phase::Load,
        }),
    }
}

/// The end of what each process has written.
fn said(bank: &Bank) -> String {
    let files = std::fs::read_dir(bank.folder())
        .into_iter()
        .flatten()
        .flatten();
    let files = files.filter(|file| file.path().extension().is_some_and(|kind| kind == "stderr"));
    let texts = files.map(|file| {
        let name = file.file_name();
        format!("{}:\n{}\n", name.display(), tail(&file.path()))
    });
    texts.collect()
}

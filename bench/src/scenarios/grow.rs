//! The benchmark of growth, which enlarges a cluster and shrinks it again while the `bank` workload
//! writes to it.
//!
//! ```text
//! 3 nodes, 1 core, 1 group --> 2 cores --> 8 groups --> 6 nodes with 3 copies --> 3 nodes
//! ```
//!
//! The changes are made with an operator's commands. One client runs throughout, and is not informed of
//! any change.

mod report;
mod shares;

use std::sync::atomic::AtomicBool;

pub use self::report::GrowthReport;
use self::shares::Shares;
use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::basics::options::Options;
use crate::scenarios::fleet::Fleet;
use crate::scenarios::steady_mix::SteadyMix;

const LEDGERS: u32 = 8;
const FOUNDERS: u32 = 3;
const CORES: u32 = 2;

/// The default rate in transfers per second. It is low because twelve cores and the client share one machine.
pub const RATE: f64 = 5_000.0;

/// Runs the benchmark. It stops early if `stopped` becomes true.
pub fn run(options: &Options, stopped: &AtomicBool) -> Result<GrowthReport, BenchError> {
    let options = &Options {
        replicas: FOUNDERS,
        cores: 1,
        groups: 1,
        clients: LEDGERS,
        ..options.clone()
    };
    let load = SteadyMix::new(options, options.rate.unwrap_or(RATE))?;
    let mut fleet = Fleet::found(options, None, Clock::start(), stopped)?;
    measure(&mut fleet, &load).map_err(|error| error.with_stderr(fleet.stderr()))
}

fn measure(fleet: &mut Fleet, load: &SteadyMix) -> Result<GrowthReport, BenchError> {
    fleet.await_all()?;
    // Formatting writes many zeros to the disk that all nodes share, so it is done before the load starts.
    let joining = (FOUNDERS + 1..=2 * FOUNDERS).map(|id| Ok(format!("{id}={}", fleet.join()?)));
    let joining = joining.collect::<Result<Vec<_>, BenchError>>()?.join(",");
    let (shares, run) = load.run(fleet, |fleet| change(fleet, &joining, load.account_count()))?;
    Ok(GrowthReport::new(run, shares))
}

fn change(fleet: &mut Fleet, joining: &str, accounts: usize) -> Result<Shares, BenchError> {
    let pause = fleet.nodes.options.duration / 4;
    fleet.wait(pause)?;
    (fleet.nodes.options.start_flags).push(format!("--cores={CORES}"));
    for node in 1..=FOUNDERS {
        fleet.note(format!("node {node} restarts with {CORES} cores"), false);
        fleet.stop(node)?;
        fleet.start(node, None)?;
        fleet.await_all()?;
    }
    for ledger in 2..=LEDGERS {
        fleet.run_command(&format!("cluster split --ledgers {ledger}"))?;
    }
    (fleet.nodes.target.cores, fleet.nodes.target.groups) = (CORES, LEDGERS);
    fleet.wait(pause)?;
    (FOUNDERS + 1..=2 * FOUNDERS).try_for_each(|node| fleet.start(node, None))?;
    fleet.until("the new nodes", |fleet| {
        (fleet.nodes.running()).try_for_each(|node| fleet.nodes.status(node).map(drop))
    })?;
    fleet.run_command(&format!(
        "cluster members --copies {FOUNDERS} --add {joining}"
    ))?;
    fleet.note("six nodes share the groups".to_owned(), false);
    let shares = Shares::measure(fleet, pause, accounts)?;
    fleet.run_command("cluster members --remove 1,2,3")?;
    (1..=FOUNDERS).try_for_each(|node| fleet.stop(node))?;
    fleet.note("three nodes have all groups".to_owned(), false);
    fleet.wait(pause).map(|()| shares)
}

//! Compares Quorate's write-ahead log with other logs and with the bare device.
//!
//! The systems are measured in alternating windows, and the median counts.
//!
//! - In mode `one-each`, every group has one append in flight, and starts the next when its entry
//!   is durable. The other logs get a thread for each group.
//! - In mode `together`, each durable write has one entry of every group.
//! - `bare` writes the same bytes to the same file system without a log. `bare-copied` also copies
//!   each entry once.
//! - CPU time is that of the entire process, including the kernel.
//!
//! `cargo run --release --manifest-path bench/peers/Cargo.toml -- [--bytes 128] [--groups 16]
//! [--mode together] [--window-ms 300] [--windows 5] [--systems quorate,bare] [--folder DIR]`

#![expect(
    clippy::disallowed_methods,
    reason = "it measures, by the clock and for as long as it was told"
)]

mod arguments;
mod bare;
mod cell;
mod ours;
mod peers;
mod reopening;

use std::collections::BTreeMap;
use std::path::Path;

use crate::arguments::Arguments;
use crate::cell::{Reading, System, Work};

/// The summary in the last line covers the cells with at least this many groups.
const MANY_GROUPS: usize = 16;

/// Opens the systems that are measured in a cell, each in its own folder.
fn systems(arguments: &Arguments, work: &Work, folder: &Path) -> Vec<Box<dyn System>> {
    let mut systems: Vec<Box<dyn System>> = Vec::new();
    for name in &arguments.systems {
        let folder = folder.join(name);
        std::fs::create_dir_all(&folder).expect("a folder can be made");
        let system: Option<Box<dyn System>> = match name.as_str() {
            "quorate" => Some(Box::new(ours::Ours::open(&folder, work, false))),
            "quorate-woken" => Some(Box::new(ours::Ours::open(&folder, work, true))),
            "bare" => Some(Box::new(bare::Bare::open(&folder, work, false))),
            "bare-copied" => Some(Box::new(bare::Bare::open(&folder, work, true))),
            name => peers::open(name, &folder, work),
        };
        systems.extend(system);
    }
    systems
}

/// Measures one workload (a cell of the result table) and prints its rows. Returns Quorate's rate as a
/// fraction of the bare device's, if both were measured.
fn measure(arguments: &Arguments, work: Work) -> Option<f64> {
    let folder = tempfile::TempDir::new_in(&arguments.folder).expect("a folder can be made");
    let mut systems = systems(arguments, &work, folder.path());
    let mut readings: Vec<Vec<Reading>> = systems.iter().map(|_| Vec::new()).collect();
    for _ in 0..arguments.windows {
        for (system, readings) in systems.iter_mut().zip(&mut readings) {
            readings.push(system.run(arguments.window));
        }
    }
    let mut rates = BTreeMap::new();
    for (system, readings) in systems.iter().zip(readings) {
        let figures = cell::median(readings);
        println!("{}", figures.row(system.name(), &work));
        rates.insert(system.name(), figures.rate);
    }
    Some(rates.get("quorate")? / rates.get("bare device")?)
}

fn main() {
    let arguments = Arguments::read();
    if arguments.reopen {
        return reopening::measure(&arguments);
    }
    println!("{}", cell::HEADING);
    let mut shares = Vec::new();
    for &bytes in &arguments.bytes {
        for &mode in &arguments.modes {
            for &groups in &arguments.groups {
                let work = Work {
                    bytes,
                    groups,
                    mode,
                };
                shares.extend(measure(&arguments, work).filter(|_| groups >= MANY_GROUPS));
            }
        }
    }
    shares.sort_by(f64::total_cmp);
    if let Some(worst) = shares.first() {
        println!(
            "\nshare of the bare device with {MANY_GROUPS} groups or more: median {:.0} %, worst {:.0} %",
            100.0 * shares[shares.len() / 2],
            100.0 * worst
        );
    }
}

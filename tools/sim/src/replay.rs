//! Builds the command line that repeats a run.

use std::fmt::{Display, Write};

use crate::arguments::Arguments;
use crate::faults::Kind;
use crate::machine::Workload;
use crate::plan::Asked;

/// Returns the command line for this configuration, without the seed.
#[must_use]
pub fn command(options: &Asked, arguments: &Arguments) -> String {
    if arguments.campaign {
        let moving = if arguments.moving { " --moving" } else { "" };
        let mut words = format!("cargo run --release -p sim -- --campaign{moving}");
        if let Some(workload) = arguments.workload {
            word(
                &mut words,
                "workload",
                &format!("{workload:?}").to_lowercase(),
            );
        }
        if let Some(folder) = &arguments.rtt {
            word(&mut words, "rtt", &folder.display());
        }
        return words;
    }
    let build = if arguments.plant.is_some() {
        "--profile exam --features testing"
    } else {
        "--release"
    };
    let mut words = format!("cargo run {build} -p sim --");
    world(&mut words, options, arguments);
    let numbers = [
        ("cores", options.cores.map(u64::from)),
        ("rate", options.rate),
        ("clients", options.clients.map(|clients| clients as u64)),
        ("requests", options.requests_max),
    ];
    for (flag, number) in numbers {
        if let Some(number) = number {
            word(&mut words, flag, &number);
        }
    }
    if let Some(only) = &options.only_faults {
        let numbers = only.iter().map(u64::to_string).collect();
        word(&mut words, "only-faults", &list(numbers));
    }
    if let Some(name) = &arguments.plant {
        word(&mut words, "plant", name);
    }
    let switches = [
        ("all-on", options.all_on),
        ("storm", options.is_storm),
        ("restless", options.is_restless),
    ];
    for (flag, _) in switches.iter().filter(|(_, is_on)| *is_on) {
        let _ = write!(words, " --{flag}");
    }
    words
}

/// Appends the flags for the topology, duration, workload and faults.
fn world(words: &mut String, options: &Asked, arguments: &Arguments) {
    let is_three = options.topology.sites.len() == 1 && options.topology.nodes() == 3;
    let name = if is_three {
        "three"
    } else {
        &arguments.topology
    };
    word(words, "topology", &name);
    word(words, "minutes", &(options.faulty_ns as f64 / 60e9));
    word(words, "groups", &options.topology.clusters[0].groups);
    if options.workload != Workload::Bank {
        let name = format!("{:?}", options.workload).to_lowercase();
        word(words, "workload", &name);
    }
    if options.faults == Kind::of_settled_clusters() {
        word(words, "faults", &"settled");
    } else if options.faults != Kind::ALL {
        let names = options.faults.iter().map(|kind| kind.name().to_owned());
        word(words, "faults", &list(names.collect()));
    }
    if let Some(folder) = &arguments.rtt {
        word(words, "rtt", &folder.display());
    }
}

fn word(words: &mut String, flag: &str, value: &dyn Display) {
    let _ = write!(words, " --{flag} {value}");
}

fn list(items: Vec<String>) -> String {
    if items.is_empty() {
        "none".to_owned()
    } else {
        items.join(",")
    }
}

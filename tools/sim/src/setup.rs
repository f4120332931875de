//! The flags that describe a run. The run's configuration and the command that repeats it are both
//! derived from them.
//!
//! A run depends only on its [`Setup`] and its seed. The shrinker and the exam describe their runs
//! in this form too, so every run can be repeated from the command line.

use std::error::Error;
use std::path::PathBuf;

use clap::{Parser, ValueEnum};

use crate::atlas;
use crate::exam;
use crate::faults::{self, Kind};
use crate::machine::Workload;
use crate::plan::{Asked, Planted};
use crate::traits::{Trait, Traits};
use crate::worlds::WorldName;

const MINUTE: u64 = 60_000_000_000;

/// The traits that `--with` may add if no world is selected with `--world`.
const GENERAL_TRAITS: [Trait; 6] = [
    Trait::Demands,
    Trait::SmallChapters,
    Trait::LongLookups,
    Trait::Actions,
    Trait::Cores,
    Trait::Moves,
];

/// The flags that describe a run.
#[derive(Clone, Debug, Default, PartialEq, Parser)]
#[command(args_override_self = true)]
pub struct Setup {
    /// Run the world with this name. The other flags then replace its settings.
    #[arg(long, value_enum, value_name = "NAME")]
    pub world: Option<WorldName>,
    /// Add these comma-separated traits to the world.
    #[arg(long, value_enum, value_name = "TRAITS", value_delimiter = ',')]
    pub with: Vec<Trait>,
    /// Simulated minutes during which faults are injected. Fractions are allowed [default: 1]
    #[arg(long)]
    pub minutes: Option<f64>,
    /// Nodes and their sites: three, five, sites, bank20x5, bank100, or a CSV file of round-trip
    /// times [default: five]
    #[arg(long)]
    pub topology: Option<String>,
    /// Kind of requests that the clients send [default: bank]
    #[arg(long, value_enum)]
    pub workload: Option<Workload>,
    /// Kinds of fault that may be enabled: all, settled (no nodes are added, removed or upgraded),
    /// none, or a comma-separated list of names. The seed chooses among them [default: all]
    #[arg(long, value_parser = faults::parse)]
    pub faults: Option<Kinds>,
    /// Enable all kinds that --faults permits in every run, instead of a random subset.
    #[arg(long)]
    pub all_on: bool,
    /// Make faults short and frequent, and disks slow.
    #[arg(long)]
    pub storm: bool,
    /// Let clients often send requests to a random node, even if they know the leader.
    #[arg(long)]
    pub restless: bool,
    /// Number of Raft groups in each cluster [default: 4 for the topologies three and five,
    /// otherwise 1]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1024))]
    pub groups: Option<u64>,
    /// Number of cores of every node [default: chosen by the seed]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=8))]
    pub cores: Option<u16>,
    /// Requests per second to each cluster [default: chosen by the seed for the topologies three
    /// and five, otherwise 10]
    #[arg(long)]
    pub rate: Option<u64>,
    /// Number of clients of each cluster [default: chosen by the seed]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1024))]
    pub clients: Option<u64>,
    /// Maximum number of requests of all clients together, not counting the final writes that check
    /// liveness.
    #[arg(long)]
    pub requests: Option<u64>,
    /// Of the faults that the seed draws, inject only those with these comma-separated numbers, or
    /// `none`. `shrink` prints such a list.
    #[arg(long, value_name = "NUMBERS", value_parser = numbers)]
    pub only_faults: Option<FaultNumbers>,
    /// Plant the exam's bug with this name.
    #[arg(long, value_name = "NAME")]
    pub plant: Option<String>,
    /// Folder with CSV files of measured round-trip times, for the topologies bank20x5 and bank100.
    #[arg(long, env = "QUORATE_RTT", value_name = "FOLDER")]
    pub rtt: Option<PathBuf>,
}

/// A list of fault kinds. The alias makes clap parse the list as a single argument.
pub type Kinds = Vec<Kind>;

/// A list of fault numbers. The alias makes clap parse the list as a single argument.
pub type FaultNumbers = Vec<u64>;

impl Setup {
    /// Parses flags that are separated by spaces. Later flags replace earlier ones.
    ///
    /// # Panics
    /// Panics if the flags are invalid.
    #[must_use]
    pub fn of(flags: &str) -> Self {
        let words = ["sim"].into_iter().chain(flags.split_whitespace());
        Self::try_parse_from(words).unwrap_or_else(|error| panic!("{flags}: {error}"))
    }

    /// Returns the configuration that a seed runs.
    ///
    /// # Errors
    /// Fails if the flags do not fit together, or name a map or a bug that does not exist.
    pub fn asked(&self, seed: u64) -> Result<Asked, Box<dyn Error>> {
        self.check_traits()?;
        let (planted, measured) = (self.planted()?, self.rtt.as_deref());
        let mut asked = match self.world {
            Some(world) => world.asked(seed, &self.with, planted, measured)?,
            None => {
                let name = self.topology.as_deref().unwrap_or("five");
                let is_map = !matches!(name, "three" | "five");
                let topology = atlas::topology(name, measured, if is_map { 1 } else { 4 })?;
                Asked {
                    faults: Kind::ALL.to_vec(),
                    rate: is_map.then_some(10),
                    traits: Traits::default().with(&self.with),
                    planted,
                    ..Asked::new(topology, MINUTE)
                }
            }
        };
        let is_fixed = asked.traits.has(Trait::Regions) || asked.traits.has(Trait::OldLevel);
        if is_fixed && (self.topology.is_some() || self.workload.is_some()) {
            return Err("this world has topologies and workloads of its own".into());
        }
        if let (Some(_), Some(name)) = (self.world, &self.topology) {
            asked.topology = atlas::topology(name, measured, asked.topology.clusters[0].groups)?;
        }
        for cluster in &mut asked.topology.clusters {
            cluster.groups = self.groups.unwrap_or(cluster.groups);
        }
        let nanos = |minutes: f64| (minutes.clamp(0.0, 1e6) * MINUTE as f64).round() as u64;
        Ok(Asked {
            faulty_ns: self.minutes.map_or(asked.faulty_ns, nanos),
            faults: self.faults.clone().unwrap_or(asked.faults),
            cores: self.cores.or(asked.cores),
            rate: self.rate.or(asked.rate),
            all_on: self.all_on || asked.all_on,
            is_storm: self.storm || asked.is_storm,
            is_restless: self.restless || asked.is_restless,
            workload: self.workload.unwrap_or(asked.workload),
            only_faults: self.only_faults.clone(),
            clients: self.clients.map(|clients| clients as usize),
            requests_max: self.requests,
            ..asked
        })
    }

    fn check_traits(&self) -> Result<(), String> {
        let allowed = (self.world).map_or(GENERAL_TRAITS.to_vec(), WorldName::optional_traits);
        if let Some(foreign) = self.with.iter().find(|one| !allowed.contains(one)) {
            let (foreign, allowed) = (name_of(foreign), list(allowed.iter().map(name_of)));
            return Err(format!(
                "the trait `{foreign}` cannot be added to this world; these can: {allowed}"
            ));
        }
        if self.with.contains(&Trait::Moves) && self.with.contains(&Trait::RegionSplits) {
            return Err("groups move only in a world with one region; use `splits`".to_owned());
        }
        Ok(())
    }

    /// Returns the bug that `--plant` names.
    ///
    /// # Errors
    /// Fails if the exam has no such bug.
    pub fn planted(&self) -> Result<Planted, String> {
        let Some(name) = &self.plant else {
            return Ok(Planted::default());
        };
        let mut candidates = exam::candidates().into_iter();
        let found = candidates.find(|candidate| candidate.name == name);
        (found.map(|candidate| candidate.planted))
            .ok_or_else(|| format!("no candidate of the exam is called `{name}`"))
    }

    /// Returns the shell command that repeats the run of a seed.
    #[must_use]
    pub fn command(&self, seed: u64) -> String {
        // A planted bug may be caught by an assertion, and only this build profile lets the simulator catch the
        // panic.
        let build = match self.plant {
            Some(_) => "--profile exam",
            None => "--release",
        };
        let mut command = format!("cargo run {build} -p sim -- --seed {seed}");
        let text = |number: Option<u64>| number.map(|number| number.to_string());
        let traits = (!self.with.is_empty()).then(|| list(self.with.iter().map(name_of)));
        let only = (self.only_faults.as_ref()).map(|all| list(all.iter().map(u64::to_string)));
        let rtt = self.rtt.as_ref().map(|path| path.display().to_string());
        let values = [
            ("world", self.world.as_ref().map(name_of)),
            ("with", traits),
            ("topology", self.topology.clone()),
            ("workload", self.workload.as_ref().map(name_of)),
            ("minutes", self.minutes.map(|minutes| minutes.to_string())),
            ("faults", self.faults.as_deref().map(names_of_faults)),
            ("groups", text(self.groups)),
            ("cores", text(self.cores.map(u64::from))),
            ("rate", text(self.rate)),
            ("clients", text(self.clients)),
            ("requests", text(self.requests)),
            ("only-faults", only),
            ("plant", self.plant.clone()),
            ("rtt", rtt),
        ];
        for (flag, value) in values {
            command.extend(value.map(|value| format!(" --{flag} {}", quoted(value))));
        }
        let switches = [
            (" --all-on", self.all_on),
            (" --storm", self.storm),
            (" --restless", self.restless),
        ];
        for (flag, is_on) in switches {
            command.extend(is_on.then_some(flag));
        }
        command
    }
}

fn name_of(value: &impl ValueEnum) -> String {
    let value = value.to_possible_value();
    value.map_or_default(|value| value.get_name().to_owned())
}

fn names_of_faults(kinds: &[Kind]) -> String {
    match kinds {
        _ if kinds == Kind::ALL => "all".to_owned(),
        _ if kinds == Kind::of_settled_clusters() => "settled".to_owned(),
        _ => list(kinds.iter().map(|kind| kind.name().to_owned())),
    }
}

fn list(items: impl Iterator<Item = String>) -> String {
    let joined = items.reduce(|all, one| format!("{all},{one}"));
    joined.unwrap_or_else(|| "none".to_owned())
}

/// Quotes a word if a shell would otherwise change it.
fn quoted(word: String) -> String {
    let is_plain = |one: char| one.is_ascii_alphanumeric() || ",-./_".contains(one);
    match word.chars().all(is_plain) {
        true => word,
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

fn numbers(text: &str) -> Result<FaultNumbers, String> {
    if text == "none" {
        return Ok(Vec::new());
    }
    let number = |word: &str| word.trim().parse::<u64>();
    let numbers: Result<Vec<u64>, _> = text.split(',').map(number).collect();
    numbers.map_err(|_| "numbers with commas, or none".to_owned())
}

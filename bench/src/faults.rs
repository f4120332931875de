//! Injects faults of machines and disks into real processes, and proves that nothing acknowledged is lost.
//!
//! A case is one fault and one seed. It starts nodes on the loopback, has clients write to every group, injects the fault,
//! waits until all nodes are healthy, and compares the ledgers of each with the clients' results: every acknowledged
//! transfer is there once, no refused one is, money is conserved, and the nodes' states are equal.
//!
//! A *procedure* is something that an operator does. Its case runs a bank of two regions whose
//! clients pay with chains over groups and regions, and two judges check the bank's answers and its
//! health reports.
//!
//! | file | holds |
//! |---|---|
//! | `lab`, `nodes` | the cluster of a case: facts to wait for and the proof; its processes |
//! | `writers` | clients that go on whatever happens, and note every answer |
//! | `everyday`, `unwell`, `disks`, `lone` | what each fault does |
//! | `links`, `small_disk`, `damage` | what they do it with |
//! | `bank`, `cluster` | the clusters of a procedure; the processes and addresses of one of them |
//! | `payers`, `monitor` | clients that pay and repeat; observers of health reports and writes |
//! | `regions`, `repairs` | the procedures between regions, and those within one |
//! | `answers`, `health` | the two judges |
//! | `dice`, `trouble` | choices by seed; why a case has not passed |
//!
//! - A seed repeats the same choices. Processes race differently each time: a rare failure may need several runs.
//! - Even seeds run on glommio, odd ones on threads.

mod answers;
mod bank;
mod cluster;
mod damage;
pub(crate) mod dice;
mod disks;
mod everyday;
mod health;
mod lab;
mod links;
mod lone;
mod monitor;
mod nodes;
mod payers;
mod regions;
mod repairs;
mod small_disk;
mod trouble;
mod unwell;
mod writers;

pub use trouble::Trouble;

use bank::{Bank, Plan};
use dice::Dice;
use lab::{Lab, Shape};
use std::fmt;
use std::path::{Path, PathBuf};

/// Something that happens to machines or disks, or that an operator does.
#[derive(Clone, Copy, Debug)]
pub struct Fault {
    /// Its name on the command line.
    pub name: &'static str,
    /// What it does.
    pub does: &'static str,
    /// What must hold afterwards, beside the books.
    pub holds: &'static str,
    strike: Strike,
}

/// How a fault strikes.
#[derive(Clone, Copy, Debug)]
enum Strike {
    /// Nothing acknowledged may be missing afterwards.
    Survived(Shape, fn(&mut Lab) -> Result<(), Trouble>),
    /// Transfers of the group that it returns may be missing.
    Accepted(Shape, fn(&mut Lab) -> Result<u32, Trouble>),
    /// An operator acts on a bank, whose answers and health reports must stay truthful.
    Procedure(Plan, fn(&mut Bank) -> Result<(), Trouble>),
}

const THREE: Shape = Shape {
    nodes: 3,
    batch: 8,
    has_links: false,
    has_small_disks: false,
};
const LINKED: Shape = Shape {
    has_links: true,
    ..THREE
};
/// Large batches fill a disk soon.
const SMALL: Shape = Shape {
    batch: 400,
    has_small_disks: true,
    ..THREE
};
const ONE: Shape = Shape { nodes: 1, ..THREE };

/// Every fault of machines and disks.
pub const FAULTS: &[Fault] = &[
    Fault {
        name: "kill",
        does: "Kills one, two or all nodes and starts them again in any order, some of them late.",
        holds: "A majority takes writes without the others.",
        strike: Strike::Survived(THREE, everyday::kill),
    },
    Fault {
        name: "pause",
        does: "Stands one or two nodes still and lets them go on.",
        holds: "A majority takes writes without the others.",
        strike: Strike::Survived(THREE, everyday::pause),
    },
    Fault {
        name: "cut",
        does: "Cuts the links between two nodes, or all links of one, and heals them.",
        holds: "Every group takes writes meanwhile.",
        strike: Strike::Survived(LINKED, everyday::cut),
    },
    Fault {
        name: "starve",
        does: "Gives a leader a twentieth of a processor, in short turns.",
        holds: "Others lead its groups soon, and go on to lead them.",
        strike: Strike::Survived(THREE, unwell::starve),
    },
    Fault {
        name: "flap",
        does: "Closes all links of a leader and opens them again, each second.",
        holds: "Others lead its groups soon, and go on to lead them.",
        strike: Strike::Survived(LINKED, unwell::flap),
    },
    Fault {
        name: "full-disk",
        does: "Fills the disks of some nodes, and makes room again.",
        holds: "Nodes say that their disks are full, and go on by themselves when there is room.",
        strike: Strike::Survived(SMALL, everyday::full_disk),
    },
    Fault {
        name: "full-disk-restart",
        does: "Fills the disks of some nodes, kills and starts these, and makes room then.",
        holds: "Nodes with full disks start, answer, and go on by themselves when there is room.",
        strike: Strike::Survived(SMALL, everyday::full_disk_restart),
    },
    Fault {
        name: "zeroed-tail",
        does: "Makes the end of a node's newest log file zeros; it and a node that lags start first.",
        holds: "The two of them lead no group without what was acknowledged.",
        strike: Strike::Survived(THREE, disks::zeroed_tail),
    },
    Fault {
        name: "cut-tail",
        does: "Cuts a node's newest log file shorter or removes it; it and a node that lags start first.",
        holds: "The two of them lead no group without what was acknowledged; the node starts and is repaired.",
        strike: Strike::Survived(THREE, disks::cut_tail),
    },
    Fault {
        name: "scattered",
        does: "Damages the logs of all nodes, each in another place.",
        holds: "Every group comes back by itself.",
        strike: Strike::Survived(THREE, disks::scattered),
    },
    Fault {
        name: "old-folder",
        does: "Puts an earlier copy of a node's folder back, or of its logs, or of one core; it and a node that lags \
               start first.",
        holds: "The two of them lead no group without what was acknowledged.",
        strike: Strike::Survived(THREE, disks::old_folder),
    },
    Fault {
        name: "new-disk",
        does: "Empties a node's folder and formats it anew under the same number; it and a node that lags start first.",
        holds: "The two of them lead no group without what was acknowledged.",
        strike: Strike::Survived(THREE, disks::new_disk),
    },
    Fault {
        name: "lost-disk",
        does: "The same, and the node is started with --lost-disk.",
        holds: "The two of them lead no group without what was acknowledged.",
        strike: Strike::Survived(THREE, disks::lost_disk),
    },
    Fault {
        name: "lone-node",
        does: "Damages an entry of a cluster of one node; later the loss is accepted with --accept-loss.",
        holds: "The start and `quorate status` say which group lacks what; the other groups go on meanwhile, and this one \
                once the loss is accepted.",
        strike: Strike::Accepted(ONE, lone::lone_node),
    },
];

const ANY_DECIDER: Plan = Plan {
    deciders: &[0, 1],
    patience: "2s",
    chains_max: 4,
    takes_snapshots: false,
};
const ONE_DECIDER: Plan = Plan {
    deciders: &[1],
    ..ANY_DECIDER
};
const TWO_DECIDERS: Plan = Plan {
    deciders: &[2],
    ..ANY_DECIDER
};
/// No payment expires because the machine is busy.
const PATIENT: Plan = Plan {
    patience: "60s",
    ..ANY_DECIDER
};
const LONG_REQUESTS: Plan = Plan {
    chains_max: 40,
    ..ANY_DECIDER
};
const SNAPSHOTS: Plan = Plan {
    takes_snapshots: true,
    ..ANY_DECIDER
};

/// Every procedure of an operator.
pub const PROCEDURES: &[Fault] = &[
    Fault {
        name: "repeats",
        does: "Strikes nothing: clients repeat their requests from new sessions, also at the same moment.",
        holds: "No valid payment is refused.",
        strike: Strike::Procedure(PATIENT, regions::repeats),
    },
    Fault {
        name: "restore-region",
        does: "Stops and copies a region, lets it pay, and puts the copy back.",
        holds: "Payments go on, and the other region reports region_went_back.",
        strike: Strike::Procedure(ANY_DECIDER, regions::restore_region),
    },
    Fault {
        name: "restore-decider",
        does: "Stops and copies the decision cluster, lets it decide, and puts the copy back.",
        holds: "Payments go on, and a region reports region_went_back.",
        strike: Strike::Procedure(ONE_DECIDER, regions::restore_decider),
    },
    Fault {
        name: "refound",
        does: "Formats all nodes of a region or of the decision cluster again, under the same cluster number.",
        holds: "Payments go on, and a region reports region_went_back.",
        strike: Strike::Procedure(ONE_DECIDER, regions::refound),
    },
    Fault {
        name: "change-map",
        does: "Adds the decision cluster or the payee's region to the map node by node, and kills nodes that have the new map.",
        holds: "All clusters become healthy, and nothing stays reserved.",
        strike: Strike::Procedure(ONE_DECIDER, regions::change_map),
    },
    Fault {
        name: "dead-decider",
        does: "Kills the first of two decision clusters, and later cuts the second one off.",
        holds: "The second one decides while the first is dead.",
        strike: Strike::Procedure(TWO_DECIDERS, regions::dead_decider),
    },
    Fault {
        name: "move-folders",
        does: "Stops a region and moves the folders of two or all nodes to other disks.",
        holds: "The region becomes healthy without any flag.",
        strike: Strike::Procedure(ANY_DECIDER, repairs::move_folders),
    },
    Fault {
        name: "accept-loss",
        does: "Gives two of three nodes new disks, and accepts the loss on these two.",
        holds: "The region continues from the surviving copy.",
        strike: Strike::Procedure(ANY_DECIDER, repairs::accept_loss),
    },
    Fault {
        name: "second-copy",
        does: "Starts old copies of one or all nodes at other addresses while the region runs, and pays through them.",
        holds: "No trial payment reaches the region, and the region goes on.",
        strike: Strike::Procedure(ANY_DECIDER, repairs::second_copy),
    },
    Fault {
        name: "disk-in-request",
        does: "Gives one node after the other a new disk while requests of many chains are under way.",
        holds: "The region becomes healthy.",
        strike: Strike::Procedure(LONG_REQUESTS, repairs::disk_in_request),
    },
    Fault {
        name: "few-descriptors",
        does: "Starts every node of a region with too few file descriptors, with one more each time.",
        holds: "The region becomes healthy once the limit is lifted.",
        strike: Strike::Procedure(SNAPSHOTS, repairs::few_descriptors),
    },
    Fault {
        name: "bad-chapters",
        does: "Flips a bit in a different chapter on each node of a stopped region.",
        holds: "The region becomes healthy without any flag.",
        strike: Strike::Procedure(SNAPSHOTS, repairs::bad_chapters),
    },
];

/// A case that was passed.
#[derive(Clone, Copy, Debug)]
pub struct Passed {
    /// Acknowledged transfers, each found once: on every node, or in its region after a procedure.
    pub transfers: u64,
}

/// A case that was not.
#[derive(Debug)]
pub struct Failed {
    /// The fault.
    pub fault: &'static str,
    /// The seed.
    pub seed: u64,
    /// Why.
    pub trouble: Trouble,
    /// What was done before.
    pub story: Vec<String>,
    /// The nodes' folders, which are kept; none if there were none yet.
    pub folder: Option<PathBuf>,
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (fault, seed) = (self.fault, self.seed);
        writeln!(f, "{fault}, seed {seed}: {}", self.trouble)?;
        if !self.story.is_empty() {
            writeln!(f, "  done:    {}", self.story.join("; "))?;
        }
        if let Some(folder) = &self.folder {
            writeln!(f, "  folders: {}", folder.display())?;
        }
        write!(
            f,
            "  again:   cargo run --release -p quorate-bench --bin faults -- --fault {fault} --seed {seed}"
        )
    }
}

impl Fault {
    /// Lists the faults of machines and disks, and then the procedures.
    pub fn all() -> impl Iterator<Item = &'static Fault> {
        FAULTS.iter().chain(PROCEDURES)
    }

    /// The one of this name.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Fault> {
        Self::all().find(|fault| fault.name == name)
    }

    /// Runs one case with nodes of this program.
    ///
    /// # Errors
    /// A failed check, or something that this machine cannot do (`Trouble::Impossible`).
    pub fn run(&self, program: &Path, seed: u64) -> Result<Passed, Box<Failed>> {
        let mut evidence = Evidence::default();
        let dice = Dice::new(seed, self.name);
        let lab = |shape| Lab::new(program, shape, seed, dice.clone());
        let ended = match self.strike {
            Strike::Survived(shape, strike) => lab(shape).and_then(|lab| {
                in_lab(lab, &mut evidence, |lab| {
                    strike(lab)?;
                    lab.await_health().map(|()| None)
                })
            }),
            Strike::Accepted(shape, strike) => {
                lab(shape).and_then(|lab| in_lab(lab, &mut evidence, |lab| strike(lab).map(Some)))
            }
            Strike::Procedure(plan, procedure) => Bank::new(program, plan, seed, dice)
                .and_then(|bank| in_bank(bank, &mut evidence, procedure)),
        };
        match ended {
            Ok(transfers) => Ok(Passed { transfers }),
            Err(trouble) => Err(Box::new(Failed {
                fault: self.name,
                seed,
                trouble,
                story: evidence.story,
                folder: evidence.folder,
            })),
        }
    }
}

/// The record that a failed case leaves for its reader.
#[derive(Default)]
struct Evidence {
    story: Vec<String>,
    folder: Option<PathBuf>,
}

/// Runs the case of a fault, and returns the number of verified transfers. `strike` returns the
/// group whose transfers may be missing, if there is one.
fn in_lab(
    mut lab: Lab,
    evidence: &mut Evidence,
    strike: impl FnOnce(&mut Lab) -> Result<Option<u32>, Trouble>,
) -> Result<u64, Trouble> {
    let ended = lab.begin().and_then(|()| {
        let forgiven = strike(&mut lab)?;
        let mut logs = lab.end()?;
        if let Some(group) = forgiven {
            logs = lone::forgive(logs, group);
        }
        Ok(lab.prove(&logs)?.verified)
    });
    ended.inspect_err(|_| {
        lab.keep();
        evidence.story = std::mem::take(&mut lab.story);
        evidence.folder = Some(lab.nodes.folder().to_owned());
    })
}

/// Runs the case of a procedure, and returns the number of verified transfers.
fn in_bank(
    mut bank: Bank,
    evidence: &mut Evidence,
    procedure: fn(&mut Bank) -> Result<(), Trouble>,
) -> Result<u64, Trouble> {
    let ended = bank.begin().and_then(|()| procedure(&mut bank));
    let ended = ended.and_then(|()| bank.judge_answers());
    // A false health report comes first, because it explains a wait that has timed out.
    bank.judge_health().and(ended).inspect_err(|_| {
        evidence.folder = Some(bank.keep());
        evidence.story = std::mem::take(&mut bank.story);
    })
}

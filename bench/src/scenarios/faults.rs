//! Injects machine and disk faults into real node processes, and verifies that no acknowledged
//! transfer is lost.
//!
//! A *case* is one fault with one seed. It starts nodes on the loopback interface, lets clients
//! write to every group, and injects the fault. Once all nodes are healthy again, it compares each
//! node's ledger with the results that the clients saw. Every acknowledged transfer must exist
//! once, no refused one may exist, money must be conserved, and the nodes' states must be equal.
//!
//! A *procedure* is something that an operator does, such as restoring a backup. Its case runs a
//! bank of two regions, whose clients pay with cross-group and cross-region transactions. Two
//! checkers then test that the bank's replies and its health reports were truthful.
//!
//! | module | contents |
//! |---|---|
//! | `lab` | the cluster of a fault, the conditions to wait for, and the final verification |
//! | `writers` | clients that keep writing through all faults, and record every reply |
//! | `everyday`, `unwell`, `disks`, `lone` | the steps of each fault |
//! | `small_disk`, `damage` | tools that fill disks and corrupt logs |
//! | `bank`, `cluster` | the clusters of a procedure, and their processes and addresses |
//! | `payers`, `monitor` | clients that pay and retry, and observers of health reports |
//! | `regions`, `repairs` | the procedures between regions, and those within one |
//! | `answers`, `health` | the two checkers |
//! | `trouble` | the reasons why a case fails |
//!
//! - A seed repeats the same choices, but the processes race differently each time. A rare failure
//!   may therefore need several runs to appear again.
//! - Even seeds use the `glommio` driver, and odd seeds the `threads` driver.

mod answers;
mod bank;
mod cluster;
mod damage;
mod disks;
mod everyday;
mod health;
mod lab;
mod lone;
mod monitor;
mod payers;
mod regions;
mod repairs;
mod small_disk;
mod trouble;
mod unwell;
mod writers;

pub use trouble::Trouble;

use crate::basics::random::SeededRandom;
use bank::{Bank, Plan};
use lab::{Lab, Shape};
use std::fmt;
use std::path::{Path, PathBuf};

/// A machine or disk fault, or an operator's procedure, that can be run as a test case.
#[derive(Clone, Copy, Debug)]
pub struct Fault {
    /// The name of the fault on the command line.
    pub name: &'static str,
    /// A description of the fault.
    pub does: &'static str,
    /// A description of what must hold in addition to correct ledgers.
    pub holds: &'static str,
    strike: Strike,
}

/// The kind of a case, with the shape of its cluster and the function that injects the fault.
#[derive(Clone, Copy, Debug)]
enum Strike {
    /// A fault after which no acknowledged transfer may be missing.
    Survived(Shape, fn(&mut Lab) -> Result<(), Trouble>),
    /// A fault that loses data. Its function returns the one group whose transfers may be missing.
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
/// A cluster with small disks. Its batches are large, so that they fill a disk quickly.
const SMALL: Shape = Shape {
    batch: 400,
    has_small_disks: true,
    ..THREE
};
const ONE: Shape = Shape { nodes: 1, ..THREE };

/// All machine and disk faults.
pub const FAULTS: &[Fault] = &[
    Fault {
        name: "kill",
        does: "Kills one, two or all nodes and starts them again in any order, some of them late.",
        holds: "A majority accepts writes without the others.",
        strike: Strike::Survived(THREE, everyday::kill),
    },
    Fault {
        name: "pause",
        does: "Pauses one or two nodes with SIGSTOP and resumes them.",
        holds: "A majority accepts writes without the others.",
        strike: Strike::Survived(THREE, everyday::pause),
    },
    Fault {
        name: "cut",
        does: "Cuts the links between two nodes, or all links of one, and heals them.",
        holds: "Every group accepts writes meanwhile.",
        strike: Strike::Survived(LINKED, everyday::cut),
    },
    Fault {
        name: "starve",
        does: "Lets a leader run for a twentieth of the time, in short bursts.",
        holds: "Other nodes soon lead its groups, and keep leading them.",
        strike: Strike::Survived(THREE, unwell::starve),
    },
    Fault {
        name: "flap",
        does: "Closes all links of a leader and opens them again, once a second.",
        holds: "Other nodes soon lead its groups, and keep leading them.",
        strike: Strike::Survived(LINKED, unwell::flap),
    },
    Fault {
        name: "full-disk",
        does: "Fills the disks of some nodes, and frees space again.",
        holds: "The nodes report their full disks, and continue by themselves once there is space.",
        strike: Strike::Survived(SMALL, everyday::full_disk),
    },
    Fault {
        name: "full-disk-restart",
        does: "Fills the disks of some nodes, restarts those nodes, and then frees space.",
        holds: "Nodes with full disks start, answer, and continue by themselves once there is space.",
        strike: Strike::Survived(SMALL, everyday::full_disk_restart),
    },
    Fault {
        name: "zeroed-tail",
        does: "Zeroes the end of a node's newest log file. That node and a lagging one start first.",
        holds: "They elect no leader that lacks acknowledged entries.",
        strike: Strike::Survived(THREE, disks::zeroed_tail),
    },
    Fault {
        name: "cut-tail",
        does: "Truncates or deletes a node's newest log file. That node and a lagging one start first.",
        holds: "They elect no leader that lacks acknowledged entries, and the damaged node is repaired.",
        strike: Strike::Survived(THREE, disks::cut_tail),
    },
    Fault {
        name: "scattered",
        does: "Corrupts a different log entry on every node.",
        holds: "Every group recovers by itself.",
        strike: Strike::Survived(THREE, disks::scattered),
    },
    Fault {
        name: "old-folder",
        does: "Rolls back a node's folder, its logs or one core. That node and a lagging one start first.",
        holds: "They elect no leader that lacks acknowledged entries.",
        strike: Strike::Survived(THREE, disks::old_folder),
    },
    Fault {
        name: "new-disk",
        does: "Formats a node again with the same id. That node and a lagging one start first.",
        holds: "They elect no leader that lacks acknowledged entries.",
        strike: Strike::Survived(THREE, disks::new_disk),
    },
    Fault {
        name: "lost-disk",
        does: "Formats a node again and gives it --lost-disk. That node and a lagging one start first.",
        holds: "They elect no leader that lacks acknowledged entries.",
        strike: Strike::Survived(THREE, disks::lost_disk),
    },
    Fault {
        name: "lone-node",
        does: "Corrupts a log entry in a cluster of one node, and later restarts it with --accept-loss.",
        holds: "The node's log and `quorate status` name the group and the entry. The other groups continue, \
                and the damaged one does once the loss is accepted.",
        strike: Strike::Accepted(ONE, lone::lone_node),
    },
];

const ANY_DECIDER: Plan = Plan {
    deciders: &[0, 1],
    payment_timeout: "2s",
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
/// A plan whose payment timeout is so long that no payment expires, even on a busy machine.
const NO_EXPIRY: Plan = Plan {
    payment_timeout: "60s",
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

/// All operators' procedures.
pub const PROCEDURES: &[Fault] = &[
    Fault {
        name: "repeats",
        does: "Injects no fault. Clients repeat their requests from new sessions, some from two at once.",
        holds: "No valid payment is refused.",
        strike: Strike::Procedure(NO_EXPIRY, regions::repeats),
    },
    Fault {
        name: "restore-region",
        does: "Backs up a stopped region, lets it make payments, and restores the backup.",
        holds: "Payments continue, and the other region reports region_went_back.",
        strike: Strike::Procedure(ANY_DECIDER, regions::restore_region),
    },
    Fault {
        name: "restore-decider",
        does: "Backs up the stopped decision cluster, lets it decide payments, and restores the backup.",
        holds: "Payments continue, and a region reports region_went_back.",
        strike: Strike::Procedure(ONE_DECIDER, regions::restore_decider),
    },
    Fault {
        name: "refound",
        does: "Formats all nodes of a region or of the decision cluster again, under the same cluster number.",
        holds: "Payments continue, and a region reports region_went_back.",
        strike: Strike::Procedure(ONE_DECIDER, regions::refound),
    },
    Fault {
        name: "change-map",
        does: "Adds the decision cluster or the payee's region to the map node by node, and kills nodes that have the new map.",
        holds: "All clusters become healthy, and no transaction stays open.",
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
        holds: "No trial payment reaches the region, and the region continues.",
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
        name: "few-mappings",
        does: "Starts every node of a region repeatedly with too little address space for its mappings.",
        holds: "The region becomes healthy once the limit is lifted.",
        strike: Strike::Procedure(SNAPSHOTS, repairs::few_mappings),
    },
    Fault {
        name: "bad-chapters",
        does: "Flips a bit in a different chapter on each node of a stopped region.",
        holds: "The region becomes healthy without any flag.",
        strike: Strike::Procedure(SNAPSHOTS, repairs::bad_chapters),
    },
];

/// The result of a case that has passed.
#[derive(Clone, Copy, Debug)]
pub struct Passed {
    /// The number of acknowledged transfers that were verified: on every node after a fault, or in
    /// their region after an operator's procedure, such as a restore.
    pub transfers: u64,
}

/// The description of a case that has failed.
#[derive(Debug)]
pub struct Failed {
    /// The name of the fault.
    pub fault: &'static str,
    /// The seed of the case.
    pub seed: u64,
    /// The reason for the failure.
    pub trouble: Trouble,
    /// The steps that the case took before it failed.
    pub story: Vec<String>,
    /// The folder with the nodes' data, which is kept. It is `None` if the case failed during its
    /// setup.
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

    /// Returns the fault or procedure with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Fault> {
        Self::all().find(|fault| fault.name == name)
    }

    /// Runs one case, whose nodes run the binary `program`.
    ///
    /// # Errors
    /// Fails if a check fails, or with `Trouble::Impossible` if this machine cannot inject the
    /// fault.
    pub fn run(&self, program: &Path, seed: u64) -> Result<Passed, Box<Failed>> {
        let mut evidence = Evidence::default();
        let random = SeededRandom::new(seed, self.name);
        let lab = |shape| Lab::new(program, shape, seed, random.clone());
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
            Strike::Procedure(plan, procedure) => Bank::new(program, plan, seed, random)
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

/// The information that is kept for debugging a failed case.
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
    // The error about a false health report takes precedence, because it explains why a wait timed
    // out.
    bank.judge_health().and(ended).inspect_err(|_| {
        evidence.folder = Some(bank.keep());
        evidence.story = std::mem::take(&mut bank.story);
    })
}

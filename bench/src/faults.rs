//! Injects faults of machines and disks into real processes, and proves that nothing acknowledged is lost.
//!
//! A case is one fault and one seed. It starts nodes on the loopback, has clients write to every group, injects the fault,
//! waits until all nodes are healthy, and compares the ledgers of each with the clients' results: every acknowledged
//! transfer is there once, no refused one is, money is conserved, and the nodes' states are equal.
//!
//! | file | holds |
//! |---|---|
//! | `lab`, `nodes` | the cluster of a case: facts to wait for and the proof; its processes |
//! | `writers` | clients that go on whatever happens, and note every answer |
//! | `everyday`, `unwell`, `disks`, `lone` | what each fault does |
//! | `links`, `small_disk`, `damage` | what they do it with |
//! | `dice`, `trouble` | choices by seed; why a case has not passed |
//!
//! - A seed repeats the same choices. Processes race differently each time: a rare failure may need several runs.
//! - Even seeds run on glommio, odd ones on threads.

mod damage;
pub(crate) mod dice;
mod disks;
mod everyday;
mod lab;
mod links;
mod lone;
mod nodes;
mod small_disk;
mod trouble;
mod unwell;
mod writers;

pub use trouble::Trouble;

use dice::Dice;
use lab::{Lab, Shape};
use std::fmt;
use std::path::{Path, PathBuf};

/// Something that happens to machines or disks.
#[derive(Clone, Copy, Debug)]
pub struct Fault {
    /// Its name on the command line.
    pub name: &'static str,
    /// What it does.
    pub does: &'static str,
    /// What must hold afterwards, beside the books.
    pub holds: &'static str,
    shape: Shape,
    strike: Strike,
}

/// How a fault strikes.
#[derive(Clone, Copy, Debug)]
enum Strike {
    /// Nothing acknowledged may be missing afterwards.
    Survived(fn(&mut Lab) -> Result<(), Trouble>),
    /// Transfers of the group that it returns may be missing.
    Accepted(fn(&mut Lab) -> Result<u32, Trouble>),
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

/// Every fault.
pub const FAULTS: &[Fault] = &[
    Fault {
        name: "kill",
        does: "Kills one, two or all nodes and starts them again in any order, some of them late.",
        holds: "A majority takes writes without the others.",
        shape: THREE,
        strike: Strike::Survived(everyday::kill),
    },
    Fault {
        name: "pause",
        does: "Stands one or two nodes still and lets them go on.",
        holds: "A majority takes writes without the others.",
        shape: THREE,
        strike: Strike::Survived(everyday::pause),
    },
    Fault {
        name: "cut",
        does: "Cuts the links between two nodes, or all links of one, and heals them.",
        holds: "Every group takes writes meanwhile.",
        shape: LINKED,
        strike: Strike::Survived(everyday::cut),
    },
    Fault {
        name: "starve",
        does: "Gives a leader a twentieth of a processor, in short turns.",
        holds: "Others lead its groups soon, and go on to lead them.",
        shape: THREE,
        strike: Strike::Survived(unwell::starve),
    },
    Fault {
        name: "flap",
        does: "Closes all links of a leader and opens them again, each second.",
        holds: "Others lead its groups soon, and go on to lead them.",
        shape: LINKED,
        strike: Strike::Survived(unwell::flap),
    },
    Fault {
        name: "full-disk",
        does: "Fills the disks of some nodes, and makes room again.",
        holds: "Nodes say that their disks are full, and go on by themselves when there is room.",
        shape: SMALL,
        strike: Strike::Survived(everyday::full_disk),
    },
    Fault {
        name: "full-disk-restart",
        does: "Fills the disks of some nodes, kills and starts these, and makes room then.",
        holds: "Nodes with full disks start, answer, and go on by themselves when there is room.",
        shape: SMALL,
        strike: Strike::Survived(everyday::full_disk_restart),
    },
    Fault {
        name: "zeroed-tail",
        does: "Makes the end of a node's newest log file zeros; it and a node that lags start first.",
        holds: "The two of them lead no group without what was acknowledged.",
        shape: THREE,
        strike: Strike::Survived(disks::zeroed_tail),
    },
    Fault {
        name: "cut-tail",
        does: "Cuts a node's newest log file shorter or removes it; it and a node that lags start first.",
        holds: "The two of them lead no group without what was acknowledged; the node starts and is repaired.",
        shape: THREE,
        strike: Strike::Survived(disks::cut_tail),
    },
    Fault {
        name: "scattered",
        does: "Damages the logs of all nodes, each in another place.",
        holds: "Every group comes back by itself.",
        shape: THREE,
        strike: Strike::Survived(disks::scattered),
    },
    Fault {
        name: "old-folder",
        does: "Puts an earlier copy of a node's folder back, or of its logs, or of one core; it and a node that lags \
               start first.",
        holds: "The two of them lead no group without what was acknowledged.",
        shape: THREE,
        strike: Strike::Survived(disks::old_folder),
    },
    Fault {
        name: "new-disk",
        does: "Empties a node's folder and formats it anew under the same number; it and a node that lags start first.",
        holds: "The two of them lead no group without what was acknowledged.",
        shape: THREE,
        strike: Strike::Survived(disks::new_disk),
    },
    Fault {
        name: "lost-disk",
        does: "The same, and the node is started with --lost-disk.",
        holds: "The two of them lead no group without what was acknowledged.",
        shape: THREE,
        strike: Strike::Survived(disks::lost_disk),
    },
    Fault {
        name: "lone-node",
        does: "Damages an entry of a cluster of one node; later the loss is accepted with --accept-loss.",
        holds: "The start and `quorate status` say which group lacks what; the other groups go on meanwhile, and this one \
                once the loss is accepted.",
        shape: ONE,
        strike: Strike::Accepted(lone::lone_node),
    },
];

/// A case that was passed.
#[derive(Clone, Copy, Debug)]
pub struct Passed {
    /// Acknowledged transfers, each found once on every node.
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
    /// The one of this name.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Fault> {
        FAULTS.iter().find(|fault| fault.name == name)
    }

    /// Runs one case with nodes of this program.
    ///
    /// # Errors
    /// A failed check, or something that this machine cannot do (`Trouble::Impossible`).
    pub fn run(&self, program: &Path, seed: u64) -> Result<Passed, Box<Failed>> {
        let failed = |trouble, lab: Option<&mut Lab>| {
            let (mut story, mut folder) = (Vec::new(), None);
            if let Some(lab) = lab {
                lab.keep();
                story = std::mem::take(&mut lab.story);
                folder = Some(lab.nodes.folder().to_owned());
            }
            Box::new(Failed {
                fault: self.name,
                seed,
                trouble,
                story,
                folder,
            })
        };
        let dice = Dice::new(seed, self.name);
        let mut lab = match Lab::new(program, self.shape, seed, dice) {
            Ok(lab) => lab,
            Err(trouble) => return Err(failed(trouble, None)),
        };
        self.strike(&mut lab)
            .map_err(|trouble| failed(trouble, Some(&mut lab)))
    }

    fn strike(&self, lab: &mut Lab) -> Result<Passed, Trouble> {
        lab.begin()?;
        let forgiven = match self.strike {
            Strike::Survived(strike) => {
                strike(lab)?;
                lab.await_health()?;
                None
            }
            Strike::Accepted(strike) => strike(lab).map(Some)?,
        };
        let mut logs = lab.end()?;
        if let Some(group) = forgiven {
            logs = lone::forgive(logs, group);
        }
        let found = lab.prove(&logs)?;
        Ok(Passed {
            transfers: found.verified,
        })
    }
}

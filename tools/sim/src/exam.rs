//! The exam, which tests the simulator's checkers by mutation testing.
//!
//! - Some seed must catch each planted bug, and the same run must pass without the bug. No seed may
//!   report a harmless variation.
//! - Each bug or variation is a *candidate*. It names a world that is likely to expose it, and a seed
//!   that has caught it before. Any change of the code may shift the random draws of that seed, so
//!   further seeds are searched.

use crate::chronicle::Flaw;
use crate::mutants::{GROUPS, MIXED, SMALL, STORM};
use crate::plan::{Asked, Planted};
use crate::run;
use crate::setup::Setup;
use crate::verdict::Broken;

/// The largest number of seeds that are run for a harmless variation.
const HARMLESS_SEEDS_MAX: u64 = 20;

/// A bug, or a harmless variation, that the exam plants.
#[derive(Clone, Debug)]
pub struct Candidate {
    /// The name, which describes the behaviour.
    pub name: &'static str,
    /// The settings that plant the candidate.
    pub planted: Planted,
    /// The flags of the world that is likely to expose the candidate.
    pub flags: &'static [&'static str],
    /// The seed that is tried first.
    pub seed: u64,
    /// True if the variation is harmless, so that no seed may report a violation.
    pub is_harmless: bool,
}

impl Candidate {
    /// Returns the flags of the runs that have this candidate.
    #[must_use]
    pub fn setup(&self) -> Setup {
        Setup {
            plant: Some(self.name.to_owned()),
            ..Setup::of(&self.flags.join(" "))
        }
    }
}

/// The result of the exam for one candidate.
#[derive(Clone, Debug)]
pub struct Mark {
    /// The planted bug.
    pub candidate: Candidate,
    /// The number of seeds that were run.
    pub seeds: u64,
    /// The seed that caught the candidate, and the violation that it reported.
    pub caught: Option<(u64, Broken)>,
    /// The violation that the same seed reports without the candidate.
    pub without: Option<Broken>,
}

impl Mark {
    /// Returns whether a bug was caught, or a harmless variation was not reported.
    #[must_use]
    pub fn is_passed(&self) -> bool {
        self.caught.is_none() == self.candidate.is_harmless && self.without.is_none()
    }

    /// Describes what was found. If the exam has failed at a seed, this includes the command that
    /// repeats its run.
    #[must_use]
    pub fn verdict(&self) -> String {
        let Some((seed, broken)) = &self.caught else {
            return "nothing found".to_owned();
        };
        let command = self.candidate.setup().command(*seed);
        match &self.without {
            Some(other) => {
                format!("seed {seed} fails without the bug too: {other}\nreplay: {command}")
            }
            None if self.is_passed() => format!("seed {seed}: {broken}"),
            None => format!("seed {seed}: {broken}\nreplay: {command}"),
        }
    }
}

/// Returns all candidates of the exam.
#[must_use]
pub fn candidates() -> Vec<Candidate> {
    let bug = |name, flags, seed, plant: &dyn Fn(&mut Planted)| {
        let mut planted = Planted::default();
        plant(&mut planted);
        Candidate {
            name,
            planted,
            flags,
            seed,
            is_harmless: false,
        }
    };
    let (mixed, storm): (&[&str], &[&str]) = (&[SMALL, MIXED], &[SMALL, STORM]);
    let flawed = |name, flaw| bug(name, mixed, 0, &|it| it.flaw = flaw);
    let mut all = vec![
        flawed("machine-applies-twice", Flaw::Twice(7)),
        flawed("machine-skips-an-entry", Flaw::Skips(7)),
        flawed("machine-asks-its-own-clock", Flaw::OwnClock(7)),
        flawed("machine-reads-elsewhere", Flaw::EmptyReads(5)),
        flawed("machine-keeps-all-it-sees", Flaw::Keeps(2 << 10)),
        bug("disk-loses-writes", storm, 1, &|it| {
            it.lost_write_one_in = Some(20)
        }),
        bug("keeper-gives-one-key-for-all-objects", storm, 1, &|it| {
            it.keys_repeat = true
        }),
        Candidate {
            is_harmless: true,
            ..bug("clients-say-everything-twice", storm, 0, &|it| {
                it.stutter = true
            })
        },
    ];
    for &(flags, bugs) in GROUPS {
        for &(name, mutant, seed) in bugs {
            all.push(bug(name, flags, seed, &|it| it.mutant = Some(mutant)));
        }
    }
    all
}

/// Runs up to `seeds_max` seeds until the candidate is caught. Its known seed comes first.
///
/// # Panics
/// Panics if the candidate's flags are invalid.
#[must_use]
pub fn sit(candidate: Candidate, seeds_max: u64) -> Mark {
    let seeds_max = match candidate.is_harmless {
        true => seeds_max.min(HARMLESS_SEEDS_MAX),
        false => seeds_max,
    };
    let (setup, known) = (candidate.setup(), candidate.seed);
    let mut mark = Mark {
        candidate,
        seeds: 0,
        caught: None,
        without: None,
    };
    let seeds = std::iter::once(known).chain((0..).filter(|seed| *seed != known));
    for seed in seeds.take(seeds_max as usize) {
        mark.seeds += 1;
        let asked = setup.asked(seed).expect("the flags of the exam are valid");
        if let Some(broken) = run::run(seed, &asked).broken {
            let planted = Planted {
                mutant: asked.planted.mutant,
                is_dormant: true,
                ..Planted::default()
            };
            mark.without = run::run(seed, &Asked { planted, ..asked }).broken;
            mark.caught = Some((seed, broken));
            break;
        }
    }
    mark
}

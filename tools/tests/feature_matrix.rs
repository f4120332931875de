//! Takes a ledger that uses all features through every operator procedure, on real processes.
//!
//! Data is most often lost where two features meet, such as evicted history (old transfers that only
//! the object store has) and a rotation of keys. The test therefore has two tables, [`FEATURES`] and
//! [`PROCEDURES`], and **a new feature adds a row to one of them**. After each procedure, every feature
//! is used again, and every interface must answer as the model does. A procedure destroys all keys,
//! stores and disks that, according to the manual, are not needed after it.
//!
//! One ledger goes through all procedures in turn. If `OLDER_QUORATE` names the binary of the last release, that binary
//! creates the ledger, and the first procedure is a rolling upgrade.
#![expect(clippy::print_stderr, reason = "a failure needs the steps before it")]

mod customers;
mod deployment;
mod details;
mod disasters;
mod faults;
mod features;
mod interfaces;
mod model;
mod procedures;
mod scenario;

use std::path::PathBuf;

use engine::clock::SystemClock;
use engine::{CreateTransferStatus as Status, Transfer};
use foundation::split_mix::SplitMix64;

use self::deployment::Deployment;
use self::features::{FEATURES, Memory};
use self::interfaces::Interface;
use self::model::Model;
use self::procedures::{PROCEDURES, Procedure};
use crate::skipping::skip;

/// The number of procedures in a random sequence.
const SEQUENCE_STEPS: usize = 20;

#[test]
#[ignore = "slow"]
fn a_ledger_with_all_features_goes_through_each_procedure() {
    let mut bank = Bank::open(last_release(), 0);
    PROCEDURES.iter().for_each(|one| bank.undergo(one));
}

/// `QUORATE_SEQUENCES` lists the seeds, and `.ci/feature-matrix` sets it. For odd seeds, the last release creates the
/// ledger.
#[test]
#[ignore = "slow"]
fn a_ledger_goes_through_random_sequences_of_procedures() {
    let Ok(seeds) = std::env::var("QUORATE_SEQUENCES") else {
        return skip("QUORATE_SEQUENCES", ".ci/feature-matrix runs this test");
    };
    for seed in seeds.split_whitespace() {
        let seed: u64 = seed.parse().expect("a seed is a number");
        let founder = (seed % 2 == 1).then(last_release).flatten();
        eprintln!("seed {seed}, founded by {founder:?}; repeat it with .ci/feature-matrix {seed}");
        let (mut bank, mut random) = (Bank::open(founder, seed), SplitMix64::new(seed));
        bank.later_buckets = Buckets::Some;
        for _ in 0..SEQUENCE_STEPS {
            bank.undergo(&PROCEDURES[random.below(PROCEDURES.len() as u64) as usize]);
        }
    }
}

fn last_release() -> Option<PathBuf> {
    let older = std::env::var_os("OLDER_QUORATE").map(PathBuf::from);
    if older.is_none() {
        skip("OLDER_QUORATE", "the upgrade is left out");
    }
    older
}

/// The running processes, and the model that predicts their answers.
struct Bank {
    /// This field comes first, so that it is dropped first, and its processes end before their folder is removed.
    memory: Memory,
    deployment: Deployment,
    model: Model,
    random: SplitMix64,
    /// The interfaces of this step, which take the requests in turn.
    interfaces: Vec<Box<dyn Interface>>,
    later_buckets: Buckets,
}

/// The choice of which object stores, after the first one, are buckets. The other stores are folders, which are much
/// faster than the test's bucket servers.
enum Buckets {
    None,
    Some,
    All,
}

impl Bank {
    /// Creates a ledger with all features. If an older release has created it, this upgrades it too.
    fn open(older: Option<PathBuf>, seed: u64) -> Self {
        let mut bank = Self::found(older, seed);
        if bank.deployment.older.is_some() {
            bank.undergo(&procedures::UPGRADE);
        }
        bank
    }

    /// Starts the nodes of a new ledger, and gives it all features.
    fn found(older: Option<PathBuf>, seed: u64) -> Self {
        let mut bank = Self {
            memory: Memory::default(),
            deployment: Deployment::found(older, seed),
            model: Model::default(),
            random: SplitMix64::new(!seed),
            interfaces: Vec::new(),
            later_buckets: Buckets::None,
        };
        bank.add_features();
        bank
    }

    fn add_features(&mut self) {
        self.connect();
        for feature in FEATURES {
            self.step(feature.name, feature.begin);
            self.step("  its first use", feature.exercise);
            // Reconnect, because some features take so long on a busy machine that idle connections
            // close.
            self.connect();
        }
        self.step("  the answers", Self::compare);
    }

    fn connect(&mut self) {
        self.interfaces = interfaces::connect(&self.deployment, &mut self.random);
    }

    fn undergo(&mut self, procedure: &Procedure) {
        self.step(procedure.name, procedure.run);
        self.check_everything();
    }

    fn check_everything(&mut self) {
        self.deployment.await_health();
        self.connect();
        self.step("  the answers", Self::compare);
        self.step("  the repeated requests", Self::repeat_requests);
        for feature in FEATURES {
            self.step(&format!("  {}", feature.name), feature.exercise);
        }
    }

    /// Runs a step, and prints its name. If the test fails, the last name in the output identifies the failed step.
    fn step(&mut self, name: &str, step: fn(&mut Self)) {
        eprint!("{name}");
        let began = SystemClock.now();
        step(self);
        eprintln!(": {} ms", SystemClock.now().since(began) / 1_000_000);
    }

    /// Sends a chain through the next interface that can take it, and compares the answer with the
    /// model's.
    #[track_caller]
    fn send(&mut self, chain: &[Transfer]) -> Status {
        self.interfaces.rotate_left(1);
        let mut interfaces = self.interfaces.iter_mut();
        let interface = interfaces.find(|one| one.takes(chain));
        let interface = interface.expect("TigerBeetle's protocol takes every chain");
        let (answer, expected) = (interface.send(chain), self.model.book(chain));
        assert_eq!(answer, expected.name(), "{}: {chain:?}", interface.name());
        expected
    }

    /// Sends a new transfer. Both the ledger and the model must give it this status.
    #[track_caller]
    fn pay(&mut self, accounts: (u128, u128), amount: u128, status: Status) -> Transfer {
        let transfer = self.model.transfer(accounts.0, accounts.1, amount);
        assert_eq!(self.send(&[transfer]), status);
        transfer
    }

    /// Repeats the oldest requests, whose transfers are in evicted history, and the newest requests.
    /// None may be booked again.
    fn repeat_requests(&mut self) {
        for chain in self.model.requests_to_repeat() {
            assert_ne!(self.send(&chain), Status::Created);
        }
    }

    /// Compares the accounts, the transfers and a statement with the model, through every interface.
    fn compare(&mut self) {
        for interface in &mut self.interfaces {
            self.model.compare(&mut **interface);
        }
    }
}

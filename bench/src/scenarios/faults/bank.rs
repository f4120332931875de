//! The bank on which an operator's procedure is tested. It has two regions, decision clusters that
//! record whether payments between the regions commit, paying clients (payers), and health monitors.
//!
//! ```text
//!  payers --> de: three nodes, two groups <--> us: one node, two groups <-- payer
//!                          `--> north, south: one node each, if the plan has them <--'
//! ```
//!
//! - A node that ends by itself fails the case, unless the procedure expects it.

use crate::basics::clock::Clock;
use crate::basics::options::{Io, Options};
use crate::basics::progress::Phase;
use crate::basics::random::SeededRandom;
use crate::driver::session::Session;
use crate::scenarios::faults::answers::{self, Books, Loss, Payment};
use crate::scenarios::faults::cluster::{Cluster, FULL_MAP, GROUPS, accounts, ledger};
use crate::scenarios::faults::health::{self, WRITE_LIMIT_NS};
use crate::scenarios::faults::lab::{FORMAT_FLAGS, poll};
use crate::scenarios::faults::monitor::Monitor;
use crate::scenarios::faults::payers::{PayerOptions, Payers};
use crate::scenarios::faults::trouble::Trouble;
use crate::testbed::{MapEntry, Regions, map_text};
use net::tigerbeetle::client::Client;
use net::tigerbeetle::operation::CREATE_ACCOUNTS;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The index of the region with three nodes.
pub(super) const DE: usize = 0;
/// The index of the region with one node.
pub(super) const US: usize = 1;
/// The index of the first decision cluster.
pub(super) const NORTH: usize = 2;
const REGIONS: [usize; 2] = [DE, US];
const NAMES: [&str; 4] = ["de", "us", "north", "south"];

/// The period at which a condition is checked.
const POLL: Duration = Duration::from_millis(50);
/// The number of times that the bank sends a request of its own before the case fails.
const TRIES: u32 = 120;
/// The number of findings that a failure quotes.
const QUOTED: usize = 3;

/// The layout of the bank for a procedure.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    /// The possible numbers of decision clusters, of which the seed chooses one.
    pub(super) deciders: &'static [usize],
    /// The timeout of a cross-region payment, which is the setting `patience` in the map of regions.
    pub(super) payment_timeout: &'static str,
    /// The largest number of chains in a request.
    pub(super) chains_max: usize,
    /// True if the nodes take snapshots and truncate their logs early.
    pub(super) takes_snapshots: bool,
}

#[derive(Debug)]
pub(super) struct Bank {
    // The fields are dropped in this order: clients, nodes, folder.
    pub(super) payers: Payers,
    monitors: Vec<Monitor>,
    pub(super) clusters: Vec<Cluster>,
    /// The maps of regions and the certificates. Their folder also contains the clusters' folders.
    regions: Regions,
    plan: Plan,
    options: Options,
    pub(super) random: SeededRandom,
    pub(super) clock: Clock,
    pub(super) losses: Vec<Loss>,
    /// The steps so far, which a failure prints.
    pub(super) story: Vec<String>,
}

impl Bank {
    /// Makes the folders, the certificates and the map of regions. Nothing runs yet.
    pub(super) fn new(
        program: &Path,
        plan: Plan,
        seed: u64,
        mut random: SeededRandom,
    ) -> Result<Self, Trouble> {
        let (clock, count) = (Clock::start(), REGIONS.len() + random.one_of(plan.deciders));
        let regions = Regions::new(Command::new(program), &NAMES[..count], None)?;
        let options = Options {
            groups: GROUPS,
            io: [Io::Glommio, Io::Threads][(seed % 2) as usize],
            data_dir: Some(regions.folder().to_owned()),
            program: Some(program.to_owned()),
            ..Options::default()
        };
        let mut bank = Self {
            payers: Payers::new(),
            monitors: Vec::new(),
            clusters: Vec::new(),
            regions,
            plan,
            options,
            random,
            clock,
            losses: Vec::new(),
            story: vec![format!("clusters {:?}", &NAMES[..count])],
        };
        for index in 0..count {
            let cluster = bank.new_cluster(index)?;
            cluster.nodes.format_all(FORMAT_FLAGS)?;
            bank.clusters.push(cluster);
        }
        bank.write_map(FULL_MAP, None)?;
        for (region, node) in [(DE, 0), (DE, 1), (DE, 2), (US, 0)] {
            let habits = PayerOptions {
                region,
                ports: bank.clusters[region].ports.clone(),
                node,
                deciders: (NORTH..count).collect(),
                chains_max: plan.chains_max,
            };
            bank.payers.add(habits, seed, clock);
        }
        Ok(bank)
    }

    /// Chooses new addresses and an empty folder for the cluster with this index.
    pub(super) fn new_cluster(&self, index: usize) -> Result<Cluster, Trouble> {
        let options = Options {
            replicas: if index == DE { 3 } else { 1 },
            groups: if index < NORTH { GROUPS } else { 1 },
            ..self.options.clone()
        };
        // Cluster numbers differ from case to case, so that a node is never mistaken for a node of
        // another case.
        let number = self.clock.started_unix_ms() % (1 << 28) * 8 + index as u64 + 1;
        Ok(Cluster::new(&options, NAMES[index], number)?)
    }

    /// Writes a map of regions that lists all clusters, except the one with the index `without`.
    pub(super) fn write_map(&self, file: &str, without: Option<usize>) -> Result<(), Trouble> {
        let entry = |index: usize| {
            let cluster = &self.clusters[index];
            let mut entry = MapEntry::of(cluster.ports.name, &cluster.nodes);
            entry.peering = cluster.relays.iter().map(|relay| relay.address).collect();
            entry.decides = index >= NORTH;
            if !entry.decides {
                let ids = accounts(index).iter().map(|one| one.id.get()).collect();
                let ledgers = ledger(index, 0)..=ledger(index, GROUPS - 1);
                entry.ledgers = vec![ledgers];
                entry.accounts_of = vec![(NAMES[1 - index].to_owned(), ids)];
            }
            entry
        };
        let listed = (0..self.clusters.len()).filter(|index| Some(*index) != without);
        let settings = format!("patience = \"{}\"", self.plan.payment_timeout);
        let text = map_text(&settings, &Vec::from_iter(listed.map(entry)));
        Ok(self.regions.write_map(file, &text)?)
    }

    /// Returns the folder that holds everything.
    pub(super) fn folder(&self) -> &Path {
        self.regions.folder()
    }

    /// Leaves all folders in place when the bank is dropped, and returns the outermost one.
    pub(super) fn keep(&mut self) -> PathBuf {
        self.regions.keep();
        self.clusters.iter_mut().for_each(|one| one.nodes.keep());
        self.folder().to_owned()
    }

    /// Starts all clusters and their monitors, and creates the accounts. The payers stay idle.
    pub(super) fn begin(&mut self) -> Result<(), Trouble> {
        for cluster in 0..self.clusters.len() {
            self.start_all(cluster)?;
            let monitor = Monitor::start(&self.clusters[cluster].ports, self.clock)?;
            self.monitors.push(monitor);
        }
        self.await_health()?;
        REGIONS
            .iter()
            .try_for_each(|&one| self.create_accounts(one))
    }

    /// Creates the accounts of a region. The results are not checked, because a refused account makes
    /// payments fail and the case time out.
    pub(super) fn create_accounts(&self, region: usize) -> Result<(), Trouble> {
        self.session(region)?
            .create(CREATE_ACCOUNTS, &accounts(region))?;
        Ok(())
    }

    /// Registers a session that outlasts elections and restarts.
    pub(super) fn session(&self, cluster: usize) -> Result<Client, Trouble> {
        Ok(self.clusters[cluster].ports.session(0, TRIES)?)
    }

    pub(super) fn log(&mut self, cluster: usize, step: &str) {
        let seconds = self.clock.now() as f64 / 1e9;
        let name = NAMES[cluster];
        self.story.push(format!("{seconds:.1} s {name}: {step}"));
    }

    /// Records a step that may interrupt a cluster's writes, and tells the cluster's health monitor
    /// that a fault begins.
    pub(super) fn strike(&mut self, cluster: usize, step: &str) {
        self.log(cluster, step);
        self.monitors[cluster].strike();
    }

    pub(super) fn start(
        &mut self,
        cluster: usize,
        node: usize,
        more: &[&str],
    ) -> Result<(), Trouble> {
        let words = [&["start"], more].concat().join(" ");
        self.log(cluster, &format!("{words} {}", node + 1));
        let command = self.clusters[cluster].nodes.command();
        self.start_as(command, cluster, node, more)
    }

    /// Starts a node through `command`, which may wrap the binary to set a resource limit.
    pub(super) fn start_as(
        &mut self,
        command: Command,
        cluster: usize,
        node: usize,
        more: &[&str],
    ) -> Result<(), Trouble> {
        let own = self.clusters[cluster].flags(node, &self.regions);
        let mut flags: Vec<&str> = own.iter().map(String::as_str).collect();
        flags.extend(more);
        if self.plan.takes_snapshots {
            flags.extend(["--snapshot-after=4MiB", "--log-keep=1MiB"]);
        }
        Ok(self.clusters[cluster]
            .nodes
            .start_as(command, node, &flags)?)
    }

    /// Starts all nodes of a cluster, in an order that the seed chooses.
    pub(super) fn start_all(&mut self, cluster: usize) -> Result<(), Trouble> {
        let order = self
            .random
            .permutation(self.clusters[cluster].nodes.count());
        order
            .iter()
            .try_for_each(|&node| self.start(cluster, node, &[]))
    }

    pub(super) fn kill(&mut self, cluster: usize, nodes: &[usize]) -> Result<(), Trouble> {
        let ids: Vec<usize> = nodes.iter().map(|node| node + 1).collect();
        self.strike(cluster, &format!("kill {ids:?}"));
        Ok(self.clusters[cluster].nodes.kill(nodes)?)
    }

    /// Stops all nodes of a cluster cleanly.
    pub(super) fn stop_all(&mut self, cluster: usize) -> Result<(), Trouble> {
        self.strike(cluster, "stop all");
        let all = self.clusters[cluster].all();
        Ok(self.clusters[cluster].nodes.stop(&all)?)
    }

    /// Waits until `missing` returns `None`, and fails if a node exits meanwhile. Until then,
    /// `missing` describes what the case is waiting for.
    pub(super) fn until(
        &mut self,
        wanted: &str,
        mut missing: impl FnMut(&mut Self) -> Result<Option<String>, Trouble>,
    ) -> Result<(), Trouble> {
        poll(wanted, POLL, || {
            let missing = missing(self)?;
            if missing.is_some() {
                let mut clusters = self.clusters.iter_mut();
                clusters.try_for_each(|cluster| cluster.nodes.check(Phase::Load))?;
            }
            Ok(missing)
        })
    }

    /// Leaves the bank in its current state for `time_ns`, so that a bug has time to show.
    pub(super) fn expose(&mut self, time_ns: u64) -> Result<(), Trouble> {
        let end = self.clock.now() + time_ns;
        self.until("the time passes", |bank| {
            Ok((bank.clock.now() < end).then(String::new))
        })
    }

    /// Waits until `quorate status` calls every cluster healthy.
    pub(super) fn await_health(&mut self) -> Result<(), Trouble> {
        self.until("all clusters are healthy", |bank| {
            Ok(bank.clusters.iter().find_map(|cluster| {
                let (name, status) = (cluster.ports.name, cluster.ports.status());
                (status["healthy"] != true).then(|| format!("{name} has {}", status["troubles"]))
            }))
        })
    }

    /// Starts the payers, and waits as [`Self::await_payments`] does.
    pub(super) fn make_payments(&mut self, count: u64) -> Result<(), Trouble> {
        self.payers.start()?;
        self.await_payments(count)
    }

    /// Waits until every payer has made `count` more payments within its region, and as many to the
    /// other region.
    pub(super) fn await_payments(&mut self, count: u64) -> Result<(), Trouble> {
        self.await_created("payments go on", |new| {
            new.iter().flatten().all(|&created| created >= count)
        })
    }

    /// Waits until `is_enough` accepts the numbers of new payments, as [`Payers::created`] counts
    /// them.
    pub(super) fn await_created(
        &mut self,
        wanted: &str,
        is_enough: impl Fn(&[[u64; 2]]) -> bool,
    ) -> Result<(), Trouble> {
        let before = self.payers.created();
        self.until(wanted, |bank| {
            let pairs = bank.payers.created().into_iter().zip(&before);
            let new = pairs.map(|(now, before)| [now[0] - before[0], now[1] - before[1]]);
            let new: Vec<[u64; 2]> = new.collect();
            Ok((!is_enough(&new)).then(|| format!("new local and remote ones by payer: {new:?}")))
        })
    }

    /// Stops the payers, and waits until no transaction is open. A cluster that lost data under
    /// load may have lost a commit decision. In that case a region may keep open transactions, if
    /// it reports them as stuck.
    pub(super) fn settle(&mut self) -> Result<(), Trouble> {
        self.payers.stop()?;
        let may_be_stuck = self.losses.iter().any(|loss| loss.was_under_load);
        for region in REGIONS {
            self.until("no transaction stays open", |bank| {
                let is_settled = bank.clusters[region].nodes.have_ended_all_chains()
                    || may_be_stuck && bank.reports(region, "transaction_stuck");
                Ok((!is_settled).then(|| format!("{} has some, or no leader", NAMES[region])))
            })?;
        }
        Ok(())
    }

    /// Returns true if `quorate status` reports a problem with the name `trouble` for a cluster.
    pub(super) fn reports(&self, cluster: usize, trouble: &str) -> bool {
        let status = self.clusters[cluster].ports.status();
        let mut troubles = status["troubles"].as_array().into_iter().flatten();
        troubles.any(|found| found["what"] == trouble)
    }

    /// Stops the payers, waits for open payments to end, and checks that all answers were truthful.
    /// Returns the number of transfers in payments that were answered `created`.
    pub(super) fn judge_answers(&mut self) -> Result<u64, Trouble> {
        self.settle()?;
        let payments = self.payers.payments();
        // If one transaction is stuck, `settle` may return while others are still being resolved. So
        // the ledgers are read until two readings in a row are equal, which shows that they did not
        // change meanwhile.
        let mut books = self.read_books(&payments)?;
        self.until("the ledgers stop changing", |bank| {
            let earlier = std::mem::replace(&mut books, bank.read_books(&payments)?);
            Ok((earlier != books).then(|| "they still change".to_owned()))
        })?;
        let findings = answers::judge(&payments, &self.losses, &books);
        if !findings.is_empty() {
            let first = findings[..findings.len().min(QUOTED)].join("\n    ");
            let (count, all) = (findings.len(), payments.len());
            return Err(Trouble::Unsaid(format!(
                "untruthful answers: {count} findings in {all} payments, beginning with\n    {first}"
            )));
        }
        let created = payments.iter().filter(|payment| payment.was_created());
        Ok(created.map(|payment| payment.transfers.len() as u64).sum())
    }

    fn read_books(&self, payments: &[Payment]) -> Result<Vec<Books>, Trouble> {
        let transfers = payments.iter().flat_map(|payment| &payment.transfers);
        let read = |region| {
            let session = Session::from(self.session(region)?);
            let own = transfers.clone().filter(|(cluster, _)| *cluster == region);
            let ids = Vec::from_iter(own.map(|(_, transfer)| transfer.id.get()));
            let accounts = Vec::from_iter(accounts(region).iter().map(|one| one.id.get()));
            let accounts = session.lookup_accounts(&accounts)?;
            let found = session.lookup_transfers(&ids)?;
            let transfers = found.iter().map(|one| one.id.get()).collect();
            Ok(Books {
                accounts,
                transfers,
            })
        };
        REGIONS.into_iter().map(read).collect()
    }

    /// Checks that all health reports so far were truthful.
    pub(super) fn judge_health(&self) -> Result<(), Trouble> {
        for (monitor, name) in self.monitors.iter().zip(NAMES) {
            let end = self.clock.now();
            let Some(report) = health::judge(&monitor.observations(), end) else {
                continue;
            };
            let source = match report.node {
                Some(node) => format!("/ready of node {} answered 200", node + 1),
                None => "`quorate status` said healthy".to_owned(),
            };
            let (at, limit) = (report.at as f64 / 1e9, WRITE_LIMIT_NS as f64 / 1e9);
            return Err(Trouble::Unsaid(format!(
                "untruthful health: in {name}, {source} at {at:.1} s, and no write succeeded in the next {limit} s"
            )));
        }
        Ok(())
    }
}

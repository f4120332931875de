//! The simulated bank: its regions, ledgers and accounts, and the generator of its payments.

use std::fmt::Write;
use std::sync::Arc;

use ledger::account::{Account, AccountFlags};
use ledger::transfer::{Transfer, TransferFlags};
use transaction::regions::Regions;

use crate::chance::Chance;
use crate::federation::account_id;
use crate::node::cluster_id;
use crate::stack::worlds::DECIDER_SITE;
use crate::topology::Topology;
use crate::verdict::Scope;

/// The number of accounts in each ledger. The first lends without a limit, and the others may not
/// be overdrawn.
const ACCOUNTS: u64 = 4;
/// Other regions may debit the accounts whose number is below this constant.
const OPEN_ACCOUNTS: u64 = 2;
/// The number of the account that receives payments, and is occasionally emptied and closed for a
/// second.
pub(super) const CLOSED_ACCOUNT: u64 = ACCOUNTS - 1;
/// In worlds with backups, each ledger also has a suspense account, and for each of up to three
/// regions one account for the debts to it and one for its debts.
const SUSPENSE: u64 = ACCOUNTS;
pub(super) const OWED_TO: u64 = SUSPENSE + 1;
pub(super) const OWED_BY: u64 = OWED_TO + 3;
/// The spacing of the regions' ledger numbers. It is divisible by every number of groups used here,
/// so a region's first ledger is in group 0.
const LEDGERS_APART: u64 = 720_720;

/// A payment: one transfer or a chain, each transfer with the group that keeps it.
pub(super) type Events = Vec<(Scope, Transfer)>;

/// The regions of the bank and their maps. There is one per world.
pub(super) struct Bank {
    /// For each cluster, its number of groups and whether it is a decision cluster.
    clusters: Vec<(u64, bool)>,
    /// For each cluster, the numbers that it has had. The last is its present one.
    numbers: Vec<Vec<u64>>,
    /// True if payments between regions pass through settlement accounts, which a reconciliation
    /// needs.
    settles: bool,
    /// The map with all clusters; `None` if there is only one.
    map: Option<Arc<Regions>>,
    /// The map before the last region with ledgers and the decision clusters were added.
    old_map: Option<Arc<Regions>>,
}

impl Bank {
    pub(super) fn new(topology: &Topology, settles: bool) -> Self {
        let decides = |site: usize| topology.sites[site].starts_with(DECIDER_SITE);
        let clusters = topology
            .clusters
            .iter()
            .map(|one| (one.groups, decides(one.sites[0])));
        let mut bank = Self {
            clusters: clusters.collect(),
            numbers: (0..topology.clusters.len())
                .map(|at| vec![cluster_id(at)])
                .collect(),
            settles,
            map: None,
            old_map: None,
        };
        if bank.clusters.len() > 1 {
            bank.map = Some(bank.map_of(topology, bank.clusters.len()));
            bank.old_map = Some(bank.map_of(topology, bank.keepers() - 1));
        }
        bank
    }

    /// Gives a cluster a new number in the map.
    pub(super) fn add_successor(&mut self, topology: &Topology, cluster: usize, number: u64) {
        self.numbers[cluster].push(number);
        if self.map.is_some() {
            self.map = Some(self.map_of(topology, self.clusters.len()));
        }
    }

    /// Returns the map of the first `count` clusters.
    fn map_of(&self, topology: &Topology, count: usize) -> Arc<Regions> {
        let mut text = "patience = '3s'\n".to_owned();
        for (cluster, &(groups, decides)) in self.clusters[..count].iter().enumerate() {
            let ports = (1..=topology.clusters[cluster].sites.len())
                .map(|port| format!("r{cluster}:{port}"));
            let (id, former) = self.numbers[cluster].split_last().expect("it has a number");
            let ports = Vec::from_iter(ports);
            _ = writeln!(
                text,
                "[[region]]\nname = 'r{cluster}'\ncluster = {id}\nsucceeds = {former:?}\ngroups = {groups}\npeering = {ports:?}"
            );
            if decides {
                text += "decides = true\n";
                continue;
            }
            let first = ledger(Scope { cluster, group: 0 });
            let last = first + groups as u32 - 1;
            _ = writeln!(text, "ledgers = ['{first}..{last}']");
            text += &self.account_lines(cluster, count.min(self.keepers()));
        }
        Arc::new(Regions::parse(text.as_bytes()).expect("the map of a world is valid"))
    }

    /// Returns the lines of a map of this many regions that name the accounts of `cluster`.
    fn account_lines(&self, cluster: usize, regions: usize) -> String {
        let ids = |first: u64, count: u64| {
            let groups = 0..self.clusters[cluster].0;
            let ids = groups
                .flat_map(|group| (first..first + count).map(move |at| account_id(group, at)));
            format!("{:?}", Vec::from_iter(ids.map(|id| id.to_string())))
        };
        let table = |ids: &dyn Fn(u64) -> String| {
            let others = (0..regions).filter(|other| !self.settles || *other != cluster);
            let lists = others.map(|other| format!("r{other} = {}", ids(other as u64)));
            format!("{{ {} }}", Vec::from_iter(lists).join(", "))
        };
        match self.settles {
            true => format!(
                "accounts_of = {}\nsettlement = {}\nsuspense = {}\n",
                table(&|other| ids(OWED_BY + other, 1)),
                table(&|other| ids(OWED_TO + other, 1)),
                ids(SUSPENSE, 1)
            ),
            false => format!("accounts_of = {}\n", table(&|_| ids(0, OPEN_ACCOUNTS))),
        }
    }

    pub(super) fn map(&self, is_old: bool) -> Option<Arc<Regions>> {
        if is_old { &self.old_map } else { &self.map }.clone()
    }

    /// Returns the number of clusters that keep ledgers. They precede the decision clusters.
    pub(super) fn keepers(&self) -> usize {
        self.clusters.iter().filter(|(_, decides)| !decides).count()
    }

    pub(super) fn keeps_ledgers(&self, cluster: usize) -> bool {
        cluster < self.keepers()
    }

    /// Returns all accounts of a region.
    pub(super) fn accounts(&self, cluster: usize) -> Vec<Account> {
        let account = |group, number| Account {
            id: account_id(group, number).into(),
            ledger: ledger(Scope { cluster, group }).into(),
            code: 3.into(),
            flags: (u16::from((1..ACCOUNTS).contains(&number))
                * AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS.0)
                .into(),
            ..Account::default()
        };
        let groups = 0..self.clusters[cluster].0;
        let count = if self.settles { OWED_BY + 3 } else { ACCOUNTS };
        groups
            .flat_map(|group| (0..count).map(move |number| account(group, number)))
            .collect()
    }

    /// Draws a payment of a client in the region `home`; `number` makes its ids unique.
    pub(super) fn payment(&self, home: usize, number: u64, chance: &mut Chance) -> Events {
        let mut events = match chance.below(12) {
            0 => closing(self.group_in(home, chance)),
            1 => vec![self.transfer(home, home, chance)],
            _ => {
                let length = chance.pick(&[2, 2, 2, 3, 4]);
                let at_home = chance.below(length);
                let transfer = |place| {
                    let is_anywhere = place != at_home && chance.permille(800);
                    let cluster = if is_anywhere {
                        chance.place(self.keepers())
                    } else {
                        home
                    };
                    match self.settles && cluster != home {
                        true => self.settled_transfers(home, cluster, chance),
                        false => vec![self.transfer(home, cluster, chance)],
                    }
                };
                (0..length).flat_map(transfer).collect()
            }
        };
        let last = events.len() - 1;
        for (place, (_, event)) in events.iter_mut().enumerate() {
            event.id = (u128::from(number + 1) << 8 | place as u128).into();
            event.flags |= u16::from(place < last) * TransferFlags::LINKED.0;
        }
        events
    }

    fn group_in(&self, cluster: usize, chance: &mut Chance) -> Scope {
        let group = chance.below(self.clusters[cluster].0);
        Scope { cluster, group }
    }

    /// Returns the two transfers by which a customer pays one in another region.
    fn settled_transfers(&self, home: usize, other: usize, chance: &mut Chance) -> Events {
        let (here, mut paid) = self.transfer(home, home, chance);
        let (there, mut received) = self.transfer(other, other, chance);
        paid.credit_account_id = account_id(here.group, OWED_TO + other as u64).into();
        received.debit_account_id = account_id(there.group, OWED_BY + home as u64).into();
        received.amount = paid.amount;
        vec![(here, paid), (there, received)]
    }

    fn transfer(&self, home: usize, cluster: usize, chance: &mut Chance) -> (Scope, Transfer) {
        let scope = self.group_in(cluster, chance);
        let payers = if cluster == home {
            CLOSED_ACCOUNT
        } else {
            OPEN_ACCOUNTS
        };
        // Most transfers lend, so that there is something to spend.
        let from = u64::from(chance.permille(250)) * chance.below(payers);
        let to = (from + 1 + chance.below(ACCOUNTS - 1)) % ACCOUNTS;
        (
            scope,
            transfer(scope, from, to, 1 + u128::from(chance.below(100))),
        )
    }
}

/// Returns the chain that empties an account and closes it, until the closing transfer expires.
fn closing(scope: Scope) -> Events {
    let sweep = Transfer {
        flags: TransferFlags::BALANCING_DEBIT.0.into(),
        ..transfer(scope, CLOSED_ACCOUNT, 0, u64::MAX.into())
    };
    let close = Transfer {
        flags: (TransferFlags::PENDING | TransferFlags::CLOSING_DEBIT)
            .0
            .into(),
        timeout: 1.into(),
        ..transfer(scope, CLOSED_ACCOUNT, 0, 0)
    };
    vec![(scope, sweep), (scope, close)]
}

fn transfer(scope: Scope, from: u64, to: u64, amount: u128) -> Transfer {
    Transfer {
        debit_account_id: account_id(scope.group, from).into(),
        credit_account_id: account_id(scope.group, to).into(),
        amount: amount.into(),
        ledger: ledger(scope).into(),
        code: 7.into(),
        ..Transfer::default()
    }
}

fn ledger(scope: Scope) -> u32 {
    ((scope.cluster as u64 + 1) * LEDGERS_APART + scope.group) as u32
}

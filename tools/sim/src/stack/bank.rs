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
/// The spacing of the regions' ledger numbers. It is divisible by every number of groups used here,
/// so a region's first ledger is in group 0.
const LEDGERS_APART: u64 = 720_720;

/// A payment: one transfer or a chain, each transfer with the group that keeps it.
pub(super) type Events = Vec<(Scope, Transfer)>;

/// The regions of the bank and their maps. There is one per world.
pub(super) struct Bank {
    /// For each cluster, its number of groups and whether it is a decision cluster.
    clusters: Vec<(u64, bool)>,
    /// The map with all clusters; `None` if there is only one.
    map: Option<Arc<Regions>>,
    /// The map before the last region with ledgers and the decision clusters were added.
    old_map: Option<Arc<Regions>>,
}

impl Bank {
    pub(super) fn new(topology: &Topology) -> Self {
        let decides = |site: usize| topology.sites[site].starts_with(DECIDER_SITE);
        let clusters = topology
            .clusters
            .iter()
            .map(|one| (one.groups, decides(one.sites[0])));
        let mut bank = Self {
            clusters: clusters.collect(),
            map: None,
            old_map: None,
        };
        if bank.clusters.len() > 1 {
            bank.map = Some(bank.map_of(topology, bank.clusters.len()));
            bank.old_map = Some(bank.map_of(topology, bank.keepers() - 1));
        }
        bank
    }

    /// Returns the map of the first `count` clusters.
    fn map_of(&self, topology: &Topology, count: usize) -> Arc<Regions> {
        let mut text = "patience = '3s'\n".to_owned();
        for (cluster, &(groups, decides)) in self.clusters[..count].iter().enumerate() {
            let ports = (1..=topology.clusters[cluster].sites.len())
                .map(|port| format!("r{cluster}:{port}"));
            let (id, ports) = (cluster_id(cluster), Vec::from_iter(ports));
            _ = writeln!(
                text,
                "[[region]]\nname = 'r{cluster}'\ncluster = {id}\ngroups = {groups}\npeering = {ports:?}"
            );
            if decides {
                text += "decides = true\n";
                continue;
            }
            let open = (0..groups)
                .flat_map(|group| (0..OPEN_ACCOUNTS).map(move |number| account_id(group, number)));
            let open = Vec::from_iter(open.map(|id| id.to_string()));
            let others = (0..count.min(self.keepers())).map(|other| format!("r{other} = {open:?}"));
            let first = ledger(Scope { cluster, group: 0 });
            let last = first + groups as u32 - 1;
            _ = writeln!(
                text,
                "ledgers = ['{first}..{last}']\naccounts_of = {{ {} }}",
                Vec::from_iter(others).join(", ")
            );
        }
        Arc::new(Regions::parse(text.as_bytes()).expect("the map of a world is valid"))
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
            flags: (u16::from(number > 0) * AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS.0).into(),
            ..Account::default()
        };
        let groups = 0..self.clusters[cluster].0;
        groups
            .flat_map(|group| (0..ACCOUNTS).map(move |number| account(group, number)))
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
                    self.transfer(home, cluster, chance)
                };
                (0..length).map(transfer).collect()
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

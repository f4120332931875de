//! The simulated bank: its regions, ledgers and accounts, and the generator of its payments.

use std::fmt::Write;
use std::sync::Arc;

use ledger::account::{Account, AccountFlags};
use ledger::transfer::{Transfer, TransferFlags};
use transaction::regions::Regions;

use crate::atlas::{CLUSTER_NODES, GLOBAL_CLUSTERS};
use crate::chance::Chance;
use crate::node::cluster_id;
use crate::stack::worlds::DECIDER_SITE;
use crate::topology::{Cluster, Topology};
use crate::verdict::Scope;

/// The number of accounts in each ledger. The first account lends without a limit, and the others may
/// not be overdrawn.
pub(super) const ACCOUNTS: u64 = 4;
/// Other regions may debit the accounts whose number is below this constant.
const OPEN_ACCOUNTS: u64 = 2;
/// The number of groups per region in which other regions may debit accounts. A small number keeps the
/// region map small.
const OPEN_GROUPS: u64 = 4;
/// The number of an account that receives payments, and that is occasionally emptied and closed for a second.
pub(super) const CLOSED_ACCOUNT: u64 = ACCOUNTS - 1;
/// The number of the suspense account, which each ledger has in worlds with backups.
///
/// In those worlds a ledger also has two accounts for each of up to three regions: one for its debts to
/// that region, and one for its claims on that region.
const SUSPENSE: u64 = ACCOUNTS;
pub(super) const OWED_TO: u64 = SUSPENSE + 1;
pub(super) const OWED_BY: u64 = OWED_TO + 3;
/// The spacing of the regions' ledger numbers.
const LEDGERS_APART: u64 = 720_720;
/// The largest amount of a transfer that is meant to test its account's limit.
///
/// Balances are about this large, so many such transfers fail, and their results depend on the chains
/// that are still open.
const SPENDING_MAX: u64 = 300;

/// The code of every transfer that a payer sends.
pub(super) const PAYMENT_CODE: u16 = 7;

/// A payment, which is one transfer or a chain of linked transfers. Each transfer is paired with the
/// group that stores it.
pub(super) type Events = Vec<(Scope, Transfer)>;

/// The regions of the bank, and the region maps, which list their ledgers and addresses. There is one
/// per world.
pub(super) struct Bank {
    /// For each cluster, its number of groups and whether it is a decision cluster.
    clusters: Vec<(u64, bool)>,
    /// For each cluster, all the cluster numbers that it has had. A restore from a backup adds a
    /// number, and the last number is the current one.
    numbers: Vec<Vec<u64>>,
    /// True if payments between regions pass through settlement accounts, which a reconciliation
    /// needs.
    settles: bool,
    /// True if each account is its own owner.
    has_owners: bool,
    /// True if the first region starts with one group and splits it. Other regions then pay only into
    /// the ledger that stays in the original group.
    has_splits: bool,
    /// The map with all clusters; `None` if there is only one.
    map: Option<Arc<Regions>>,
    /// An outdated map. It lacks the decision clusters and the last region.
    old_map: Option<Arc<Regions>>,
}

impl Bank {
    pub(super) fn new(
        topology: &Topology,
        has_splits: bool,
        settles: bool,
        has_owners: bool,
    ) -> Self {
        let count = topology.clusters.len();
        let cluster = |(at, one): (usize, &Cluster)| {
            let is_global = count > CLUSTER_NODES && at + GLOBAL_CLUSTERS >= count;
            let decides = is_global || topology.sites[one.sites[0]].starts_with(DECIDER_SITE);
            (one.groups, decides)
        };
        let clusters = topology.clusters.iter().enumerate().map(cluster);
        let mut bank = Self {
            clusters: clusters.collect(),
            numbers: (0..topology.clusters.len())
                .map(|at| vec![cluster_id(at)])
                .collect(),
            settles,
            has_owners,
            has_splits,
            map: None,
            old_map: None,
        };
        if bank.clusters.len() > 1 {
            bank.map = Some(bank.map_of(topology, bank.clusters.len()));
            bank.old_map = Some(bank.map_of(topology, bank.ledger_clusters() - 1));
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

    /// Returns a map in which the first two regions have each other's ledgers, if there are two.
    pub(super) fn map_with_exchanged_ledgers(&self, topology: &Topology) -> Option<Arc<Regions>> {
        let exchanged = |cluster| if cluster < 2 { 1 - cluster } else { cluster };
        (self.ledger_clusters() > 1)
            .then(|| self.map_with(topology, self.clusters.len(), exchanged))
    }

    /// Returns the map of the first `count` clusters.
    fn map_of(&self, topology: &Topology, count: usize) -> Arc<Regions> {
        self.map_with(topology, count, |cluster| cluster)
    }

    /// Returns a map like `map_of`, except that each cluster `c` gets the ledgers of the cluster `owner(c)`.
    fn map_with(
        &self,
        topology: &Topology,
        count: usize,
        owner: fn(usize) -> usize,
    ) -> Arc<Regions> {
        let mut text = "patience = '3s'\n".to_owned();
        for (cluster, &(groups, decides)) in self.clusters[..count].iter().enumerate() {
            let ports = (1..=topology.clusters[cluster].sites.len())
                .map(|port| format!("r{cluster}:{port}"));
            let (id, former) = self.numbers[cluster].split_last().expect("it has a number");
            let (ports, founding) = (Vec::from_iter(ports), self.founding_groups(cluster));
            _ = writeln!(
                text,
                "[[region]]\nname = 'r{cluster}'\ncluster = {id}\nsucceeds = {former:?}\ngroups = {founding}\npeering = {ports:?}"
            );
            if decides {
                text += "decides = true\n";
                continue;
            }
            let first = self.ledger(Scope {
                cluster: owner(cluster),
                group: 0,
            });
            let last = first + groups as u32 - 1;
            _ = writeln!(text, "ledgers = ['{first}..{last}']");
            text += &self.account_lines(cluster, count.min(self.ledger_clusters()));
        }
        Arc::new(Regions::parse(text.as_bytes()).expect("the map of a world is valid"))
    }

    /// Returns the map's lines that list the accounts of `cluster`, for a map with this many regions.
    fn account_lines(&self, cluster: usize, regions: usize) -> String {
        let ids = |first: u64, count: u64| {
            let is_own = (SUSPENSE..OWED_BY).contains(&first);
            let groups = 0..OPEN_GROUPS.min(if is_own {
                self.clusters[cluster].0
            } else {
                self.founding_groups(cluster)
            });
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
    pub(super) fn ledger_clusters(&self) -> usize {
        self.clusters.iter().filter(|(_, decides)| !decides).count()
    }

    pub(super) fn keeps_ledgers(&self, cluster: usize) -> bool {
        cluster < self.ledger_clusters()
    }

    pub(super) fn accounts(&self, cluster: usize) -> Vec<Account> {
        let account = |group, number| Account {
            id: account_id(group, number).into(),
            ledger: self.ledger(Scope { cluster, group }).into(),
            user_data_128: (u128::from(self.has_owners) * account_id(group, number)).into(),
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

    /// Draws a payment of a client in the region `local_cluster`; `number` makes its ids unique. The
    /// payment may post or void the transfers in `pendings`.
    pub(super) fn payment(
        &self,
        local_cluster: usize,
        number: u64,
        pendings: &Events,
        chance: &mut Chance,
    ) -> Events {
        let mut events = match chance.below(12) {
            0 => self.closing(self.group_in(local_cluster, chance)),
            1 => vec![self.transfer(local_cluster, local_cluster, chance)],
            2..=6 => {
                let mut events = self.pattern(local_cluster, number, pendings, chance);
                if chance.permille(500) {
                    events.extend(self.anywhere(local_cluster, chance));
                }
                events
            }
            _ => {
                let length = chance.pick(&[2, 2, 2, 3, 4]);
                let local_index = chance.below(length);
                let transfer = |index| match index != local_index && chance.permille(800) {
                    true => self.anywhere(local_cluster, chance),
                    false => vec![self.transfer(local_cluster, local_cluster, chance)],
                };
                (0..length).flat_map(transfer).collect()
            }
        };
        let last = events.len() - 1;
        for (index, (_, event)) in events.iter_mut().enumerate() {
            event.id = transfer_id(number, index).into();
            event.flags |= u16::from(index < last) * TransferFlags::LINKED.0;
        }
        events
    }

    /// Draws a payment that is either a single pending transfer, or a transfer that posts or voids `hold`.
    pub(super) fn hold_or_end(
        &self,
        local_cluster: usize,
        number: u64,
        hold: Option<(Scope, Transfer)>,
        chance: &mut Chance,
    ) -> Events {
        let (scope, new) = self.transfer(local_cluster, local_cluster, chance);
        let (scope, mut event) = match hold.filter(|_| chance.permille(500)) {
            Some((scope, pending)) => (scope, resolution(&pending, chance)),
            None => (scope, new.pending(0)),
        };
        event.id = transfer_id(number, 0).into();
        vec![(scope, event)]
    }

    /// Draws the start of a chain whose transfers have flags, or depend on balances or on each other.
    /// All these transfers are in the region `local_cluster`, because other regions accept no flags.
    fn pattern(
        &self,
        local_cluster: usize,
        number: u64,
        pendings: &Events,
        chance: &mut Chance,
    ) -> Events {
        let (here, there) = (
            self.group_in(local_cluster, chance),
            self.group_in(local_cluster, chance),
        );
        let (first, second) = (self.spending(here, chance), self.spending(there, chance));
        match chance.below(13) {
            0 => [self.closing(here), self.closing(there)].concat(),
            1 => {
                let sweep = |one: Transfer| one.with_flags(TransferFlags::BALANCING_DEBIT);
                vec![(here, sweep(first)), (there, sweep(second))]
            }
            // The last transfer spends the money that the first transfer pays in.
            2 => {
                let loan = first.between(account_id(here.group, 0), first.debit_account_id.get());
                let between = self.transfer(local_cluster, local_cluster, chance);
                vec![(here, loan), between, (here, first)]
            }
            // The chain succeeds only if an account has a certain balance.
            3 => {
                let void = Transfer::new(0, self.ledger(here), 0).voiding(transfer_id(number, 0));
                vec![(here, first.pending(0)), (here, void), (there, second)]
            }
            4 | 5 => {
                let timeout = chance.pick(&[0, 1]);
                let both = [(); 2].map(|()| self.transfer(local_cluster, local_cluster, chance));
                Vec::from(both.map(|(scope, event)| (scope, event.pending(timeout))))
            }
            6..=8 if !pendings.is_empty() => {
                let resolve = |one: &(Scope, Transfer)| (one.0, resolution(&one.1, chance));
                pendings.iter().map(resolve).collect()
            }
            _ => vec![(here, first), (there, second)],
        }
    }

    /// Draws the transfers with which a chain from the region `local_cluster` pays into a random region.
    fn anywhere(&self, local_cluster: usize, chance: &mut Chance) -> Events {
        let cluster = chance.place(self.ledger_clusters());
        match self.settles && cluster != local_cluster {
            true => self.settled_transfers(local_cluster, cluster, chance),
            false => vec![self.transfer(local_cluster, cluster, chance)],
        }
    }

    fn founding_groups(&self, cluster: usize) -> u64 {
        if self.has_splits && cluster == 0 {
            1
        } else {
            self.clusters[cluster].0
        }
    }

    fn settling_group_in(&self, cluster: usize, chance: &mut Chance) -> Scope {
        Scope::new(cluster, chance.below(self.founding_groups(cluster)))
    }

    fn group_in(&self, cluster: usize, chance: &mut Chance) -> Scope {
        let group = chance.below(self.clusters[cluster].0);
        Scope { cluster, group }
    }

    /// Returns the two transfers by which a customer pays a customer of another region.
    fn settled_transfers(&self, local_cluster: usize, other: usize, chance: &mut Chance) -> Events {
        let (here, mut paid) = self.transfer(local_cluster, local_cluster, chance);
        let (there, mut received) = self.drawn_in(
            self.settling_group_in(other, chance),
            CLOSED_ACCOUNT,
            chance,
        );
        paid.credit_account_id = account_id(here.group, OWED_TO + other as u64).into();
        received.debit_account_id = account_id(there.group, OWED_BY + local_cluster as u64).into();
        received.amount = paid.amount;
        vec![(here, paid), (there, received)]
    }

    fn transfer(
        &self,
        local_cluster: usize,
        cluster: usize,
        chance: &mut Chance,
    ) -> (Scope, Transfer) {
        match cluster == local_cluster {
            true => self.drawn_in(self.group_in(cluster, chance), CLOSED_ACCOUNT, chance),
            false => self.drawn_in(
                self.settling_group_in(cluster, chance),
                OPEN_ACCOUNTS,
                chance,
            ),
        }
    }

    /// Draws a transfer from one of the first `payers` accounts of a group.
    fn drawn_in(&self, scope: Scope, payers: u64, chance: &mut Chance) -> (Scope, Transfer) {
        // Most transfers debit the account without a limit, so that the others have money to spend.
        let from = u64::from(chance.permille(250)) * chance.below(payers);
        let to = (from + 1 + chance.below(ACCOUNTS - 1)) % ACCOUNTS;
        (
            scope,
            self.transfer_in(scope, from, to, 1 + u128::from(chance.below(100))),
        )
    }

    /// Draws a transfer from an account that has a limit and is never closed.
    fn spending(&self, scope: Scope, chance: &mut Chance) -> Transfer {
        let from = chance.between(1, CLOSED_ACCOUNT - 1);
        let to = (from + 1 + chance.below(ACCOUNTS - 1)) % ACCOUNTS;
        self.transfer_in(scope, from, to, chance.between(1, SPENDING_MAX).into())
    }

    /// Returns the chain that empties an account and closes it. The account reopens when the closing
    /// transfer expires.
    fn closing(&self, scope: Scope) -> Events {
        let sweep = Transfer {
            flags: TransferFlags::BALANCING_DEBIT.0.into(),
            ..self.transfer_in(scope, CLOSED_ACCOUNT, 0, u64::MAX.into())
        };
        let close = Transfer {
            flags: (TransferFlags::PENDING | TransferFlags::CLOSING_DEBIT)
                .0
                .into(),
            timeout: 1.into(),
            ..self.transfer_in(scope, CLOSED_ACCOUNT, 0, 0)
        };
        vec![(scope, sweep), (scope, close)]
    }

    fn transfer_in(&self, scope: Scope, from: u64, to: u64, amount: u128) -> Transfer {
        Transfer {
            debit_account_id: account_id(scope.group, from).into(),
            credit_account_id: account_id(scope.group, to).into(),
            amount: amount.into(),
            ledger: self.ledger(scope).into(),
            code: PAYMENT_CODE.into(),
            ..Transfer::default()
        }
    }

    pub(super) fn ledger(&self, scope: Scope) -> u32 {
        ledger(scope, self.clusters[scope.cluster].0)
    }
}

fn transfer_id(payment: u64, index: usize) -> u128 {
    u128::from(payment + 1) << 8 | index as u128
}

/// Decodes a transfer id into the number of its payment and the transfer's index in that payment.
pub(super) fn payment_of(id: u128) -> Option<(usize, usize)> {
    let number = usize::try_from(id >> 8).ok()?.checked_sub(1)?;
    Some((number, usize::from(id as u8)))
}

/// Returns whether an id has the form that a reconciliation between regions gives to its correcting
/// transfers.
pub(super) const fn is_counter_entry(id: u128) -> bool {
    id >> 95 & 1 == 1 && id & 0x7_ffff == 3 << 4
}

/// Returns the number that an account has within its ledger.
pub(super) const fn account_number(id: u128) -> usize {
    (id as u64 - 1) as usize
}

/// Draws a post or a void. The event may omit its ledger only if the pending transfer is already
/// stored. Otherwise, two requests could route the event to different groups.
fn resolution(pending: &Transfer, chance: &mut Chance) -> Transfer {
    let names_ledger = pending.timestamp == 0 || chance.permille(500);
    let event = Transfer::new(0, u32::from(names_ledger) * pending.ledger.get(), 0);
    let (id, half) = (pending.id.get(), pending.amount.get() / 2);
    match chance.below(3) {
        0 => event.voiding(id),
        1 => event.posting(id).with_amount(half),
        _ => event.posting(id).with_amount(u128::MAX),
    }
}

/// Returns the ledger of a group in a cluster that has this many groups.
pub(super) fn ledger(scope: Scope, groups: u64) -> u32 {
    // A ledger's group is the ledger's number modulo the number of groups.
    let first = ((scope.cluster as u64 + 1) * LEDGERS_APART).next_multiple_of(groups);
    (first + scope.group) as u32
}

/// Returns the id of a group's account with this number.
pub(super) fn account_id(group: u64, number: u64) -> u128 {
    u128::from(group + 1) << 64 | u128::from(number + 1)
}

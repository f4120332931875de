//! A simulated world of a few ledger groups, in one cluster or in several regions, and a generator
//! of chains across them.

use ledger::account::{Account, AccountFlags};
use ledger::instruction::operation;
use ledger::limits::LANES_MAX;
use ledger::transaction::OpenFilter;
use ledger::transfer::{Transfer, TransferFlags};
use raft::levels::LEVEL_MAX;
use raft::state_machine::StateMachine;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use transaction::regions::{PATIENCE_NS_DEFAULT, Regions};
use transaction::resolver::{Home, PATIENCE_NS, Resolver};
use transaction::{Ask, address, decisions};
use zerocopy::IntoBytes;

use crate::bank::Bank;

const SECOND: u64 = 1_000_000_000;
/// The number of accounts in each group. Account 1 has no balance limit, and the others may not be
/// overdrawn.
pub(crate) const ACCOUNTS: u128 = 4;

/// The address and the ledger of one group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Site {
    /// The group's address, as chains refer to it.
    pub(crate) address: u64,
    /// The ledger of the group's accounts, or 0 in a decision cluster.
    pub(crate) ledger: u32,
}

impl Site {
    /// Returns whether the group belongs to a decision cluster, which has no customer accounts.
    pub(crate) fn decides(&self) -> bool {
        self.ledger == 0
    }
}

pub(crate) struct Sites {
    pub(crate) sites: Vec<Site>,
    pub(crate) map: Option<Regions>,
}

pub(crate) type World = Bank<Sites>;

impl World {
    /// Returns the groups of the clusters that only decide.
    pub(crate) fn deciders(&self) -> Vec<u64> {
        let deciders = self.sites.iter().filter(|site| site.decides());
        deciders.map(|site| site.address).collect()
    }

    /// Delivers a request from the region `local_cluster` and returns the reply. A request to another region
    /// passes through that region's peering policy.
    pub(crate) fn execute_from(&mut self, local_cluster: u32, request: &Ask) -> Vec<u8> {
        let Some(map) = self.map.clone() else {
            return self.execute(request);
        };
        self.execute_across(
            &map,
            map.of_cluster(local_cluster)
                .expect("a region of this world"),
            request,
        )
    }

    /// Creates one cluster with two or three groups.
    pub(crate) fn found(seed: u64) -> Self {
        Self::found_at(seed, LEVEL_MAX)
    }

    pub(crate) fn found_at(seed: u64, level: u8) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let groups = 2 + random.next_u64() % 2;
        let site = |group| Site {
            address: group,
            ledger: (group + groups) as u32,
        };
        let sites = (0..groups).map(site).collect();
        Self::with(random, sites, None, level)
    }

    /// Creates a world with two or three regions and up to two decision clusters.
    pub(crate) fn of_regions(seed: u64) -> Self {
        Self::of_regions_at(seed, LEVEL_MAX)
    }

    pub(crate) fn of_regions_at(seed: u64, level: u8) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let (regions, deciders) = (2 + random.next_u64() % 2, random.next_u64() % 3);
        let (mut text, mut sites) = (String::new(), Vec::new());
        for cluster in 1..=regions {
            let groups = 1 + random.next_u64() % 2;
            let others = (1..=regions).filter(|other| *other != cluster);
            // Other regions may debit account 1, which has no balance limit, and account 2, which
            // has one.
            let accounts: Vec<String> = others.map(|other| format!("r{other} = [1, 2]")).collect();
            text += &format!(
                "[[region]]\nname = 'r{cluster}'\ncluster = {cluster}\ngroups = {groups}\npeering = ['127.0.0.1:{cluster}']\n\
                 ledgers = ['{cluster}000..{cluster}999']\naccounts_of = {{ {} }}\n",
                accounts.join(", ")
            );
            sites.extend((0..groups).map(|group| Site {
                address: address::of(cluster, group),
                ledger: (1000 * cluster + group) as u32,
            }));
        }
        for cluster in 8..8 + deciders {
            text += &format!(
                "[[region]]\nname = 'r{cluster}'\ncluster = {cluster}\ndecides = true\npeering = ['127.0.0.1:{cluster}']\n"
            );
            sites.push(Site {
                address: address::of(cluster, 0),
                ledger: 0,
            });
        }
        let map = Regions::parse(text.as_bytes()).expect("a good map");
        Self::with(random, sites, Some(map), level)
    }

    fn with(random: ChaCha8Rng, sites: Vec<Site>, map: Option<Regions>, level: u8) -> Self {
        let addresses = sites.iter().map(|site| site.address).collect();
        let mut world = Self::empty(Sites { sites, map }, addresses, LANES_MAX).at_level(level);
        (world.random, world.now) = (random, 100 * SECOND);
        (world.request_ns, world.skew_ns) = (0..SECOND / 50, 300_000_000);
        for site in world.sites.clone() {
            if site.ledger == 0 {
                let accounts = decisions::accounts(world.map.as_ref().expect("a map"));
                world.send(
                    site.address,
                    operation::CREATE_ACCOUNTS,
                    accounts.as_bytes(),
                );
                continue;
            }
            let group = site.address;
            let account = |id: u128| Account {
                id: id.into(),
                ledger: site.ledger.into(),
                code: 1.into(),
                flags: if id == 1 {
                    0
                } else {
                    AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS.0
                }
                .into(),
                ..Account::default()
            };
            let accounts: Vec<Account> = (1..=ACCOUNTS).map(account).collect();
            world.send(group, operation::CREATE_ACCOUNTS, accounts.as_bytes());
            let funds: Vec<Transfer> = (2..=ACCOUNTS)
                .map(|to| transfer(1_000 + to, (1, to), 100, site.ledger))
                .collect();
            world.send(group, operation::CREATE_TRANSFERS, funds.as_bytes());
        }
        world
    }

    /// Returns the groups that have customer accounts.
    fn ledger_groups(&self) -> Vec<Site> {
        let sites = self.sites.iter().copied();
        sites.filter(|site| site.ledger != 0).collect()
    }

    /// Generates a random chain that spans at least two groups. The client is in the region of its
    /// first event.
    pub(crate) fn chain(&mut self, ids: &mut u128) -> Vec<(u64, Transfer)> {
        let sites = self.ledger_groups();
        let groups = sites.len() as u64;
        let length = 2 + self.below(3) as usize;
        let first = self.below(groups);
        let mut events = Vec::new();
        for position in 0..length {
            let group = match position {
                0 => first,
                1 => (first + 1) % groups,
                _ => self.below(groups),
            };
            let site = sites[group as usize];
            let is_remote =
                address::cluster(site.address) != address::cluster(sites[first as usize].address);
            // A remote event occasionally debits an account that the map does not grant to the
            // client's region.
            let payers = if is_remote && self.below(30) > 0 {
                2
            } else {
                ACCOUNTS as u64
            };
            let from = 1 + u128::from(self.below(payers));
            let to = 1 + (from + u128::from(self.below(ACCOUNTS as u64 - 1))) % ACCOUNTS;
            // Occasionally reuse a recent id, so that chains conflict.
            let id = if self.below(12) == 0 && *ids > 10_010 {
                *ids - 1 - u128::from(self.below(5))
            } else {
                *ids += 1;
                *ids
            };
            let amount = 1 + u128::from(self.below(60));
            let mut event = transfer(id, (from, to), amount, site.ledger);
            // The user data distinguishes this event from an otherwise equal event of another
            // chain.
            event.user_data_128 = (*ids << 8 | position as u128).into();
            // Occasionally make the event invalid, because only a pending transfer may have a
            // timeout.
            event.timeout = u32::from(self.below(60) == 0).into();
            if position + 1 < length {
                event.flags = TransferFlags::LINKED.0.into();
            }
            events.push((site.address, event));
        }
        events
    }

    /// Advances the clock and runs all resolvers. Fails if any transaction is still open
    /// afterwards.
    pub(crate) fn settle(&mut self) -> Result<(), String> {
        for _ in 0..3 {
            self.now += 2 * PATIENCE_NS.max(PATIENCE_NS_DEFAULT);
            for group in 0..self.groups.len() {
                self.resolve(group, false);
            }
        }
        for (group, ledger) in self.groups.iter().enumerate() {
            let filter = OpenFilter {
                before: u64::MAX.into(),
                limit: 9.into(),
                ..OpenFilter::default()
            };
            let mut open = Vec::new();
            ledger.query(
                operation::GET_OPEN_TRANSACTIONS,
                filter.as_bytes(),
                &mut open,
            );
            if !open.is_empty() {
                return Err(format!("group {group} waits for ever"));
            }
        }
        Ok(())
    }

    /// Creates an unrelated transfer with an id that a transaction may need for its own rows. The
    /// transfer succeeds or fails permanently, and uses up the id either way.
    pub(crate) fn intrude(&mut self, number: u128) {
        let sites = self.ledger_groups();
        let site = sites[self.below(sites.len() as u64) as usize];
        let (part, event) = (self.below(3), self.below(3));
        let id = number | u128::from(event) << 6 | u128::from(part) << 4;
        let to = if self.below(2) == 0 { 2 } else { 99 };
        let event = transfer(id, (1, to), 1, site.ledger);
        self.send(site.address, operation::CREATE_TRANSFERS, event.as_bytes());
    }

    /// Runs one resolver round for a group. If `is_cut_off` is true, other regions do not respond.
    pub(crate) fn resolve(&mut self, group: usize, is_cut_off: bool) {
        let address = self.sites[group].address;
        let cluster = address::cluster(address);
        let local_region = self.map.as_ref().map(|map| Home {
            cluster,
            patience_ns: map.patience_ns,
        });
        let (resolver, first) = Resolver::begin_at(address, self.now + SECOND, local_region, 0);
        self.run_resolver(resolver, first, |world, request| {
            match is_cut_off && address::cluster(request.group) != cluster {
                true => Vec::new(),
                false => world.execute_from(cluster, request),
            }
        });
    }
}

pub(crate) fn transfer(id: u128, sides: (u128, u128), amount: u128, ledger: u32) -> Transfer {
    Transfer::new(id, ledger, 1)
        .between(sides.0, sides.1)
        .with_amount(amount)
}

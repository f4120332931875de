//! A simulated world of a few ledger groups, in one cluster or in several regions.

use ledger::account::{Account, AccountFlags};
use ledger::instruction::operation;
use ledger::limits::LANES_MAX;
use ledger::transaction::OpenFilter;
use ledger::transfer::Transfer;
use machine::levels::LEVEL_MAX;
use machine::state_machine::StateMachine;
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
const ACCOUNTS: u128 = 4;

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
    /// Returns the groups of the decision clusters.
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

    /// Advances the clock and runs all resolvers. Fails if any transaction is still open
    /// afterwards.
    pub(crate) fn settle(&mut self) -> Result<(), String> {
        for _ in 0..3 {
            self.now += 2 * PATIENCE_NS.max(PATIENCE_NS_DEFAULT);
            for group in 0..self.groups.len() {
                self.resolve(group);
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

    /// Checks that no transaction is open, that no account is overdrawn, and that debits equal
    /// credits.
    pub(crate) fn check_books(&self) -> Result<(), String> {
        let groups = self.sites.iter().zip(&self.groups);
        for (site, ledger) in groups.filter(|(site, _)| !site.decides()) {
            let group = site.address;
            if ledger.hooks().waiting.is_unfinished() {
                return Err(format!("group {group} has an open transaction"));
            }
            let (mut debits, mut credits) = (0, 0);
            for id in 1..=ACCOUNTS {
                let account = ledger.account(id).expect("it was created");
                let pending = account.debits_pending.get() + account.credits_pending.get();
                let overdrawn =
                    id > 1 && account.debits_posted.get() > account.credits_posted.get();
                if pending > 0 || overdrawn {
                    return Err(format!("group {group}: {account:?}"));
                }
                debits += account.debits_posted.get();
                credits += account.credits_posted.get();
            }
            if debits != credits {
                return Err(format!("group {group}: {debits} and {credits}"));
            }
        }
        Ok(())
    }

    /// Runs one resolver round for a group.
    pub(crate) fn resolve(&mut self, group: usize) {
        let address = self.sites[group].address;
        let cluster = address::cluster(address);
        let local_region = self.map.as_ref().map(|map| Home {
            cluster,
            patience_ns: map.patience_ns,
        });
        let (resolver, first) = Resolver::begin_at(address, self.now + SECOND, local_region, 0);
        self.run_resolver(resolver, first, |world, request| {
            world.execute_from(cluster, request)
        });
    }
}

pub(crate) fn transfer(id: u128, sides: (u128, u128), amount: u128, ledger: u32) -> Transfer {
    Transfer::new(id, ledger, 1)
        .between(sides.0, sides.1)
        .with_amount(amount)
}

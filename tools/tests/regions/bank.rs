//! A test fixture with several regions, each a cluster of real processes, and checks that their
//! balances agree.

use std::ops::{Index, IndexMut};
use std::path::PathBuf;

use bench::testbed::{MapEntry, Regions, map_text};
use ledger::account::Account;
use ledger::status::CreateTransferStatus as Status;
use ledger::transfer::{Transfer, TransferFlags};
use net::tigerbeetle::batches::Batches;
use net::tigerbeetle::operation::{LOOKUP_ACCOUNTS, LOOKUP_TRANSFERS};
use serde_json::Value;
use zerocopy::FromBytes;

use crate::caller::{Caller, account, batch, transfer};
use crate::cluster::Cluster;
use crate::processes::{quorate, until};
use crate::shell::Shell;

pub(crate) const CREATED: u32 = Status::Created.number();
pub(crate) const PAYER: u128 = 10;
pub(crate) const PAYEE: u128 = 11;

/// The file name of the map of regions that lists all clusters.
pub(crate) const MAP: &str = "bank.toml";

/// One region, or a decision cluster.
pub(crate) struct Region {
    name: &'static str,
    decides: bool,
    pub(crate) cluster: Cluster,
    /// The flags that each node gets at its next start, besides those of its region.
    pub(crate) more_flags: Vec<String>,
}

/// The properties of a bank that differ between tests.
#[derive(Clone, Copy)]
pub(crate) struct Plan {
    /// The number of nodes of the first region. Every other cluster has one.
    pub(crate) nodes: u32,
    /// The number of groups of the first region. Every other cluster has one.
    pub(crate) groups: u32,
    /// The map's `patience` setting, which is the timeout of a payment between regions.
    pub(crate) timeout: &'static str,
}

impl Plan {
    /// A plan whose timeout is so long that no payment expires, however busy the machine is.
    pub(crate) const SMALL: Self = Self {
        nodes: 1,
        groups: 1,
        timeout: "120s",
    };
    /// The plan of a test that waits for a payment to expire. Any other payment may expire too.
    pub(crate) const IMPATIENT: Self = Self {
        timeout: "1s",
        ..Self::SMALL
    };
}

pub(crate) struct Bank {
    pub(crate) regions: Vec<Region>,
    pub(crate) files: Regions,
    timeout: &'static str,
    clients: u128,
}

impl Region {
    pub(crate) fn id(&self) -> u64 {
        self.cluster.target.cluster
    }

    pub(crate) fn ledger(&self) -> u32 {
        self.id() as u32 * 1000
    }

    /// Returns the ids of the two accounts that a region keeps for `other`: the first for what it
    /// owes to `other`, and the second for what `other` owes to it.
    fn accounts_for(other: &Region) -> [u128; 2] {
        [100, 200].map(|kind| kind * 1000 + u128::from(other.id()))
    }
}

impl Index<usize> for Bank {
    type Output = Cluster;

    fn index(&self, at: usize) -> &Cluster {
        &self.regions[at].cluster
    }
}

impl IndexMut<usize> for Bank {
    fn index_mut(&mut self, at: usize) -> &mut Cluster {
        &mut self.regions[at].cluster
    }
}

impl Bank {
    /// Formats and starts regions and decision clusters, each given by its name and its id.
    pub(crate) fn open(
        plan: Plan,
        names: &[(&'static str, u64)],
        deciders: &[(&'static str, u64)],
    ) -> Self {
        let mut regions = Vec::new();
        for (at, &(name, id)) in names.iter().chain(deciders).enumerate() {
            let Plan { nodes, groups, .. } = if at == 0 { plan } else { Plan::SMALL };
            let cluster = Cluster::of(nodes).id(id).groups(groups).with_gateways();
            regions.push(Region {
                name,
                decides: at >= names.len(),
                cluster: cluster.formatted(),
                more_flags: vec![String::new(); nodes as usize],
            });
        }
        let all = Vec::from_iter(regions.iter().map(|region| region.name));
        let files = Regions::new(quorate(&[]), &all, Some(&std::env::temp_dir()));
        let mut bank = Self {
            regions,
            files: files.expect("the certificates are made"),
            timeout: plan.timeout,
            clients: 0,
        };
        bank.write(MAP, &bank.map());
        (0..all.len()).for_each(|at| bank.start(at, MAP));
        (0..names.len()).for_each(|at| bank.create_accounts(at));
        bank
    }

    /// Returns the path of a file in the folder of the maps.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.files.folder().join(name)
    }

    /// Returns a shell in the folder of the maps.
    pub(crate) fn local(&self) -> Shell {
        Shell::new(self.files.folder())
    }

    /// Returns a shell whose commands are addressed to the first node of a region.
    pub(crate) fn remote(&self, at: usize) -> Shell {
        let (id, address) = (self.regions[at].id(), self[at].address(0));
        self.local()
            .with(&format!("--cluster={id} --addresses={address}"))
    }

    pub(crate) fn map(&self) -> String {
        self.map_without("", self.timeout)
    }

    /// Returns a map with the timeout `timeout`, which leaves out the cluster named `without`, if
    /// there is one.
    pub(crate) fn map_without(&self, without: &str, timeout: &str) -> String {
        let entry = |region: &Region| {
            let mut entry = MapEntry::of(region.name, &region.cluster);
            entry.decides = region.decides;
            if !region.decides {
                let is_partner = |other: &&Region| !other.decides && other.name != region.name;
                let receivable =
                    |other: &Region| (other.name.to_owned(), vec![Region::accounts_for(other)[1]]);
                entry.accounts_of = self
                    .regions
                    .iter()
                    .filter(is_partner)
                    .map(receivable)
                    .collect();
                entry.ledgers.push(region.ledger()..=region.ledger() + 999);
            }
            entry
        };
        let listed = self.regions.iter().filter(|region| region.name != without);
        map_text(
            &format!("patience = \"{timeout}\""),
            &Vec::from_iter(listed.map(entry)),
        )
    }

    pub(crate) fn write(&self, file: &str, map: &str) {
        self.files.write_map(file, map).expect("it is writable");
    }

    /// Starts a region with the map file of this name. If the region is running, it is killed first.
    pub(crate) fn start(&mut self, at: usize, map: &str) {
        (0..self[at].count()).for_each(|node| self.start_node(at, node, map));
    }

    /// Starts a node, or kills it and starts it again.
    pub(crate) fn start_node(&mut self, at: usize, node: usize, map: &str) {
        let region = &mut self.regions[at];
        let flags = self.files.flags(region.name, map).join(" ");
        let flags = format!("{flags} {}", region.more_flags[node]);
        region.cluster.start(node, &flags);
    }

    /// Registers a new session at the gateway of a region's first node.
    pub(crate) fn client(&mut self, at: usize) -> Caller {
        self.client_at(at, 0)
    }

    /// Registers a new session at the gateway of a node.
    pub(crate) fn client_at(&mut self, at: usize, node: usize) -> Caller {
        self.clients += 1;
        self[at].caller(node, 1000 + self.clients)
    }

    fn account_ids(&self, at: usize) -> Vec<u128> {
        let others = self
            .regions
            .iter()
            .filter(|other| other.name != self.regions[at].name);
        others
            .flat_map(Region::accounts_for)
            .chain([PAYER, PAYEE])
            .collect()
    }

    pub(crate) fn create_accounts(&mut self, at: usize) {
        let (ids, ledger) = (self.account_ids(at), self.regions[at].ledger());
        let accounts = Vec::from_iter(ids.iter().map(|id| account(*id, ledger)));
        let created = self.client(at).create_accounts(&accounts);
        assert_eq!(created, vec![CREATED; ids.len()]);
    }

    /// Builds the chain of a payment from one region to others.
    ///
    /// For each receiving region, one transfer moves the amount from the payer to the account of what is owed to that
    /// region. A second transfer, in that region, pays the payee.
    pub(crate) fn payment(
        &self,
        id: u128,
        from: usize,
        to: &[usize],
        amount: u128,
    ) -> Vec<Transfer> {
        let payer = &self.regions[from];
        let mut chain = Vec::new();
        for (position, &to) in (0..).zip(to) {
            let payee = &self.regions[to];
            let [owes, _] = Region::accounts_for(payee);
            let [_, is_owed] = Region::accounts_for(payer);
            chain.push(transfer(
                id * 16 + 2 * position,
                payer.ledger(),
                PAYER,
                owes,
            ));
            chain.push(transfer(
                id * 16 + 2 * position + 1,
                payee.ledger(),
                is_owed,
                PAYEE,
            ));
        }
        let last = chain.len() - 1;
        for (position, transfer) in chain.iter_mut().enumerate() {
            transfer.amount = amount.into();
            if position < last {
                transfer.flags = TransferFlags::LINKED.0.into();
            }
        }
        chain
    }

    /// Runs a command against a region, and returns its JSON document, or null if there is none.
    pub(crate) fn document(&self, at: usize, line: &str) -> Value {
        self.remote(at).document(line)
    }

    /// Returns whether a cluster has an open transaction, or `None` if it does not answer.
    pub(crate) fn has_open_transactions(&self, at: usize) -> Option<bool> {
        let listed = self.document(at, "payments transactions");
        Some(!listed["transactions"].as_array()?.is_empty())
    }

    /// Waits until no transaction is open. Then checks that each payment is complete or absent, and
    /// that every two regions agree on their debts. Returns the number of complete payments.
    pub(crate) fn check(&mut self, payments: &[Vec<Transfer>]) -> usize {
        let indexes: Vec<usize> = (0..self.regions.len())
            .filter(|at| !self.regions[*at].decides)
            .collect();
        let mut clients: Vec<Caller> = indexes.iter().map(|&at| self.client(at)).collect();
        // A payment may reach a region after that region was queried, so each is queried twice.
        until("no transaction is open", || {
            let mut twice = indexes.iter().chain(&indexes);
            twice.all(|at| self.has_open_transactions(*at) == Some(false))
        });
        let mut books = Vec::new();
        for (&at, client) in indexes.iter().zip(&mut clients) {
            let accounts = look_up::<Account>(client, LOOKUP_ACCOUNTS, &self.account_ids(at));
            let is_free = |one: &Account| one.debits_pending == 0 && one.credits_pending == 0;
            assert!(accounts.iter().all(is_free), "{accounts:?}");
            let posted = |one: &Account| (one.debits_posted.get(), one.credits_posted.get());
            let (debits, credits): (Vec<u128>, Vec<u128>) = accounts.iter().map(posted).unzip();
            assert_eq!(debits.iter().sum::<u128>(), credits.iter().sum::<u128>());
            books.push(accounts);
        }
        let account = |at: usize, id: u128| {
            let mut accounts = books[at].iter();
            accounts
                .find(|one| one.id.get() == id)
                .expect("it was created")
        };
        for &one in &indexes {
            for &other in indexes.iter().filter(|other| **other != one) {
                let [owes, _] = Region::accounts_for(&self.regions[other]);
                let [_, is_owed] = Region::accounts_for(&self.regions[one]);
                let owes = account(one, owes).credits_posted.get();
                assert_eq!(
                    owes,
                    account(other, is_owed).debits_posted.get(),
                    "{one} owes {other}"
                );
            }
        }
        let mut happened = 0;
        for payment in payments {
            let ids: Vec<u128> = payment.iter().map(|transfer| transfer.id.get()).collect();
            let found = clients
                .iter_mut()
                .map(|client| look_up::<Transfer>(client, LOOKUP_TRANSFERS, &ids).len());
            let found: usize = found.sum();
            assert!(found == 0 || found == ids.len(), "{found} of {payment:?}");
            happened += usize::from(found > 0);
        }
        happened
    }
}

pub(crate) fn look_up<
    T: FromBytes + zerocopy::Immutable + zerocopy::KnownLayout + zerocopy::Unaligned + Copy,
>(
    client: &mut Caller,
    operation: u8,
    ids: &[u128],
) -> Vec<T> {
    let ids: Vec<u8> = ids.iter().flat_map(|id| id.to_le_bytes()).collect();
    let body = client.request(operation, &batch(&ids, 16));
    let batches = Batches::parse(&body, size_of::<T>()).expect("results");
    <[T]>::ref_from_bytes(batches.elements())
        .expect("results")
        .to_vec()
}

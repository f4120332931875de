//! A test fixture with several regions, each a cluster of real processes, and checks that their
//! balances agree.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use ledger::account::Account;
use ledger::status::CreateTransferStatus as Status;
use ledger::transfer::{Transfer, TransferFlags};
use net::tigerbeetle::batches::Batches;
use net::tigerbeetle::operation::{LOOKUP_ACCOUNTS, LOOKUP_TRANSFERS};
use serde_json::Value;
use zerocopy::FromBytes;

use crate::caller::{Caller, account, batch, transfer};
use crate::ports::free_address;
use crate::processes::{Nodes, quorate, until};

pub(crate) const CREATED: u32 = Status::Created.number();
pub(crate) const PAYER: u128 = 10;
pub(crate) const PAYEE: u128 = 11;

/// One region, or a decision cluster.
pub(crate) struct Region {
    name: &'static str,
    pub(crate) cluster: u64,
    decides: bool,
    groups: u32,
    pub(crate) nodes: Vec<Member>,
}

/// One node of a region.
pub(crate) struct Member {
    pub(crate) process: Option<Nodes>,
    pub(crate) folder: String,
    pub(crate) listen: SocketAddr,
    pub(crate) gateway: SocketAddr,
    pub(crate) peering: SocketAddr,
    /// The flags that the node gets at its next start, besides those of its region.
    pub(crate) more_flags: Vec<String>,
}

/// The properties of a bank that differ between tests.
#[derive(Clone, Copy)]
pub(crate) struct Plan {
    /// The number of nodes of the first region. Every other cluster has one.
    pub(crate) nodes: usize,
    /// The number of groups of the first region. Every other cluster has one.
    pub(crate) groups: u32,
    /// The map's `patience` setting, which is the timeout of a payment between regions.
    pub(crate) patience: &'static str,
}

impl Plan {
    pub(crate) const SMALL: Self = Self {
        nodes: 1,
        groups: 1,
        patience: "2s",
    };
}

pub(crate) struct Bank {
    base: PathBuf,
    pub(crate) regions: Vec<Region>,
    patience: &'static str,
    clients: u128,
}

impl Region {
    pub(crate) fn ledger(&self) -> u32 {
        self.cluster as u32 * 1000
    }

    /// Returns the ids of the two accounts that a region keeps for `other`: the first for what it
    /// owes to `other`, and the second for what `other` owes to it.
    fn accounts_for(other: &Region) -> [u128; 2] {
        [100, 200].map(|kind| kind * 1000 + u128::from(other.cluster))
    }

    pub(crate) fn pid(&self) -> u32 {
        self.nodes[0].process.as_ref().expect("it runs").pid(1)
    }
}

impl Bank {
    /// Formats and starts all regions and decision clusters, with one node each and the same map.
    pub(crate) fn open(
        base: &Path,
        names: &[(&'static str, u64)],
        deciders: &[(&'static str, u64)],
    ) -> Self {
        Self::open_as(Plan::SMALL, base, names, deciders)
    }

    /// Formats and starts all regions according to a plan.
    pub(crate) fn open_as(
        plan: Plan,
        base: &Path,
        names: &[(&'static str, u64)],
        deciders: &[(&'static str, u64)],
    ) -> Self {
        let region = |(at, &(name, cluster)): (usize, &(&'static str, u64))| {
            let Plan { nodes, groups, .. } = if at == 0 { plan } else { Plan::SMALL };
            let member = |id| Member {
                process: None,
                folder: base.join(format!("{name}-{id}")).display().to_string(),
                listen: free_address(1),
                gateway: free_address(1),
                peering: free_address(1),
                more_flags: Vec::new(),
            };
            Region {
                name,
                cluster,
                decides: at >= names.len(),
                groups,
                nodes: (1..=nodes).map(member).collect(),
            }
        };
        let mut bank = Self {
            base: base.to_owned(),
            regions: names
                .iter()
                .chain(deciders)
                .enumerate()
                .map(region)
                .collect(),
            patience: plan.patience,
            clients: 0,
        };
        let named: Vec<&str> = bank.regions.iter().map(|region| region.name).collect();
        let regions = named.join(",");
        let cert = [
            "cert",
            "new",
            "--domain",
            "bank.example",
            "--regions",
            &regions,
            "--out",
            "bank",
        ];
        assert!(bank.succeeds(&cert));
        std::fs::write(base.join("bank.toml"), bank.map()).expect("writable");
        for at in 0..bank.regions.len() {
            (0..bank.regions[at].nodes.len()).for_each(|node| bank.format(at, node));
            bank.start(at, "bank.toml");
        }
        for at in 0..names.len() {
            bank.create_accounts(at);
        }
        bank
    }

    /// Gives a stopped node a newly formatted folder.
    pub(crate) fn format(&self, at: usize, node: usize) {
        let region = &self.regions[at];
        let folder = &region.nodes[node].folder;
        if Path::new(folder).exists() {
            std::fs::remove_dir_all(folder).expect("it is ours");
        }
        let nodes = (1..).zip(&region.nodes);
        let nodes: Vec<String> = nodes
            .map(|(id, one)| format!("{id}={}", one.listen))
            .collect();
        assert!(self.succeeds(&[
            "format",
            "--segment=4MiB",
            &format!("--data-dir={folder}"),
            &format!("--cluster={}", region.cluster),
            &format!("--groups={}", region.groups),
            &format!("--node={}", node + 1),
            &format!("--nodes={}", nodes.join(",")),
        ]));
    }

    pub(crate) fn succeeds(&self, arguments: &[&str]) -> bool {
        let status = quorate(arguments).current_dir(&self.base).status();
        status.expect("the binary runs").success()
    }

    pub(crate) fn map(&self) -> String {
        self.map_without("", self.patience)
    }

    /// Writes a map file with the timeout `patience`, leaving out the cluster named `without`, if
    /// there is one.
    pub(crate) fn write_map(&self, file: &str, without: &str, patience: &str) {
        let map = self.map_without(without, patience);
        std::fs::write(self.base.join(file), map).expect("writable");
    }

    fn map_without(&self, without: &str, patience: &str) -> String {
        let listed = self.regions.iter().filter(|region| region.name != without);
        let region = |region: &Region| {
            let Region { name, cluster, .. } = region;
            let peering = region.nodes.iter().map(|node| node.peering.to_string());
            let peering: Vec<String> = peering.collect();
            let mut head = format!(
                "[[region]]\nname = \"{name}\"\ncluster = {cluster}\npeering = {peering:?}\n"
            );
            if region.groups > 1 {
                head += &format!("groups = {}\n", region.groups);
            }
            if region.decides {
                return head + "decides = true\n";
            }
            let others = listed
                .clone()
                .filter(|other| !other.decides && other.name != *name);
            let others = others
                .map(|other| format!("{} = [{}]", other.name, Region::accounts_for(other)[1]));
            let others: Vec<String> = others.collect();
            let (from, others) = (region.ledger(), others.join(", "));
            format!(
                "{head}ledgers = [\"{from}..{}\"]\naccounts_of = {{ {others} }}\n",
                from + 999
            )
        };
        let regions: Vec<String> = listed.clone().map(region).collect();
        format!("patience = \"{patience}\"\n\n{}", regions.join("\n"))
    }

    /// Lists the flags of a region's first node.
    pub(crate) fn flags(&self, at: usize, map: &str) -> Vec<String> {
        self.flags_of(at, 0, map)
    }

    fn flags_of(&self, at: usize, node: usize, map: &str) -> Vec<String> {
        let region = &self.regions[at];
        let tls = self.base.join(format!("bank/region-{}", region.name));
        [
            "--tigerbeetle",
            &region.nodes[node].gateway.to_string(),
            "--map",
            &self.base.join(map).display().to_string(),
            "--region-tls",
            &tls.display().to_string(),
        ]
        .map(str::to_owned)
        .into_iter()
        .chain(region.nodes[node].more_flags.clone())
        .collect()
    }

    /// Starts a region, or kills it and starts it again.
    pub(crate) fn start(&mut self, at: usize, map: &str) {
        (0..self.regions[at].nodes.len()).for_each(|node| self.start_node(at, node, map));
    }

    /// Starts a node, or kills it and starts it again.
    pub(crate) fn start_node(&mut self, at: usize, node: usize, map: &str) {
        self.kill(at, node);
        let flags = self.flags_of(at, node, map);
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let member = &mut self.regions[at].nodes[node];
        let folder = std::slice::from_ref(&member.folder);
        member.process = Some(Nodes::start(folder, "threads", &flags));
        until("the gateway is open", || {
            std::net::TcpStream::connect(member.gateway).is_ok()
        });
    }

    /// Kills a node if it runs.
    pub(crate) fn kill(&mut self, at: usize, node: usize) {
        self.regions[at].nodes[node].process = None;
    }

    /// Registers a new session at the gateway of a region's first node.
    pub(crate) fn client(&mut self, at: usize) -> Caller {
        self.client_at(at, 0)
    }

    /// Registers a new session at the gateway of a node.
    pub(crate) fn client_at(&mut self, at: usize, node: usize) -> Caller {
        self.clients += 1;
        let region = &self.regions[at];
        let mut caller = Caller::connect(region.nodes[node].gateway, 1000 + self.clients);
        caller.envelope.cluster = region.cluster.into();
        caller.register();
        caller
    }

    pub(crate) fn create_accounts(&mut self, at: usize) {
        let region = &self.regions[at];
        let others = self
            .regions
            .iter()
            .filter(|other| other.name != region.name);
        let ids = others.flat_map(Region::accounts_for).chain([PAYER, PAYEE]);
        let accounts: Vec<Account> = ids.map(|id| account(id, region.ledger())).collect();
        let created = self.client(at).create_accounts(&accounts);
        assert!(
            created.iter().all(|status| *status == CREATED),
            "{created:?}"
        );
    }

    /// Builds the chain of a payment from one region to others. For each receiving region, one
    /// transfer moves the amount from the payer to the debt to that region, and a second transfer
    /// there pays it to the payee.
    pub(crate) fn payment(
        &self,
        id: u128,
        from: usize,
        to: &[usize],
        amount: u128,
    ) -> Vec<Transfer> {
        let payer = &self.regions[from];
        let mut chain = Vec::new();
        for (place, &to) in (0..).zip(to) {
            let payee = &self.regions[to];
            let [owes, _] = Region::accounts_for(payee);
            let [_, is_owed] = Region::accounts_for(payer);
            chain.push(transfer(id * 16 + 2 * place, payer.ledger(), PAYER, owes));
            chain.push(transfer(
                id * 16 + 2 * place + 1,
                payee.ledger(),
                is_owed,
                PAYEE,
            ));
        }
        let last = chain.len() - 1;
        for (place, transfer) in chain.iter_mut().enumerate() {
            transfer.amount = amount.into();
            if place < last {
                transfer.flags = TransferFlags::LINKED.0.into();
            }
        }
        chain
    }

    /// Runs a command against a region, and returns its JSON document, or null if there is none.
    pub(crate) fn document(&self, at: usize, words: &[&str]) -> Value {
        let region = &self.regions[at];
        let cluster = format!("--cluster={}", region.cluster);
        let addresses = format!("--addresses={}", region.nodes[0].listen);
        let mut command = quorate(words);
        command.args([&cluster, &addresses, "--output=json"]);
        let output = command.stdout(Stdio::piped()).output();
        serde_json::from_slice(&output.expect("the binary runs").stdout).unwrap_or_default()
    }

    /// Returns whether a cluster has an open transaction, or `None` if it does not answer.
    pub(crate) fn has_open_transactions(&self, at: usize) -> Option<bool> {
        let listed = self.document(at, &["transactions"]);
        Some(!listed["transactions"].as_array()?.is_empty())
    }

    /// Waits until no transaction is open. Then checks that each payment is complete or absent, and
    /// that every two regions agree on their debts. Returns the number of complete payments.
    pub(crate) fn check(&mut self, payments: &[Vec<Transfer>]) -> usize {
        let places: Vec<usize> = (0..self.regions.len())
            .filter(|at| !self.regions[*at].decides)
            .collect();
        let mut clients: Vec<Caller> = places.iter().map(|&at| self.client(at)).collect();
        // A payment may reach a region after that region was asked, so each is asked twice.
        until("no transaction is open", || {
            let mut twice = places.iter().chain(&places);
            twice.all(|at| self.has_open_transactions(*at) == Some(false))
        });
        let mut books = Vec::new();
        for (&at, client) in places.iter().zip(&mut clients) {
            let others = self
                .regions
                .iter()
                .filter(|other| other.name != self.regions[at].name);
            let ids: Vec<u128> = others
                .flat_map(Region::accounts_for)
                .chain([PAYER, PAYEE])
                .collect();
            let accounts = look_up::<Account>(client, LOOKUP_ACCOUNTS, &ids);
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
        for &one in &places {
            for &other in places.iter().filter(|other| **other != one) {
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

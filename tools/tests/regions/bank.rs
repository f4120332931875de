//! A bank of several regions, each a cluster of one node, and checks of its books.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use ledger::account::Account;
use ledger::status::CreateTransferStatus as Status;
use ledger::transfer::{Transfer, TransferFlags};
use net::tigerbeetle::batches::Batches;
use net::tigerbeetle::operation::{LOOKUP_ACCOUNTS, LOOKUP_TRANSFERS};
use zerocopy::FromBytes;

use crate::caller::{Caller, account, batch, transfer};
use crate::ports::free_address;
use crate::processes::{Nodes, quorate, until};

pub(super) const CREATED: u32 = Status::Created.number();
pub(super) const PAYER: u128 = 10;
pub(super) const PAYEE: u128 = 11;

/// One region: a cluster of one node.
pub(super) struct Region {
    name: &'static str,
    cluster: u64,
    decides: bool,
    pub(super) node: Option<Nodes>,
    pub(super) folder: String,
    pub(super) listen: SocketAddr,
    pub(super) gateway: SocketAddr,
    peering: SocketAddr,
}

pub(super) struct Bank {
    base: PathBuf,
    pub(super) regions: Vec<Region>,
    clients: u128,
}

impl Region {
    pub(super) fn ledger(&self) -> u32 {
        self.cluster as u32 * 1000
    }

    /// The accounts for another region: the debt to it, and the debt from it.
    fn accounts_for(other: &Region) -> [u128; 2] {
        [100, 200].map(|kind| kind * 1000 + u128::from(other.cluster))
    }

    pub(super) fn pid(&self) -> u32 {
        self.node.as_ref().expect("it runs").pid(1)
    }
}

impl Bank {
    /// Formats and starts all regions; the map is the same everywhere.
    pub(super) fn open(
        base: &Path,
        names: &[(&'static str, u64)],
        deciders: &[(&'static str, u64)],
    ) -> Self {
        let all = names.iter().map(|one| (one, false));
        let all = all.chain(deciders.iter().map(|one| (one, true)));
        let region = |(&(name, cluster), decides): (&(&'static str, u64), bool)| Region {
            name,
            cluster,
            decides,
            node: None,
            folder: base.join(name).display().to_string(),
            listen: free_address(1),
            gateway: free_address(1),
            peering: free_address(1),
        };
        let mut bank = Self {
            base: base.to_owned(),
            regions: all.map(region).collect(),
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
            let region = &bank.regions[at];
            let (cluster, nodes) = (region.cluster.to_string(), format!("1={}", region.listen));
            let format = [
                "format",
                "--data-dir",
                &region.folder,
                "--cluster",
                &cluster,
                "--node",
                "1",
                "--nodes",
                &nodes,
                "--segment",
                "4MiB",
            ];
            assert!(bank.succeeds(&format));
            bank.start(at, "bank.toml");
        }
        for at in 0..names.len() {
            bank.create_accounts(at);
        }
        bank
    }

    pub(super) fn succeeds(&self, arguments: &[&str]) -> bool {
        let status = quorate(arguments).current_dir(&self.base).status();
        status.expect("the binary runs").success()
    }

    pub(super) fn map(&self) -> String {
        let region = |region: &Region| {
            let Region {
                name,
                cluster,
                peering,
                decides,
                ..
            } = region;
            let head = format!(
                "[[region]]\nname = \"{name}\"\ncluster = {cluster}\npeering = [\"{peering}\"]\n"
            );
            if *decides {
                return head + "decides = true\n";
            }
            let others = self
                .regions
                .iter()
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
        let regions: Vec<String> = self.regions.iter().map(region).collect();
        format!("patience = \"2s\"\n\n{}", regions.join("\n"))
    }

    pub(super) fn flags(&self, at: usize, map: &str) -> Vec<String> {
        let region = &self.regions[at];
        let tls = self.base.join(format!("bank/region-{}", region.name));
        [
            "--tigerbeetle",
            &region.gateway.to_string(),
            "--map",
            &self.base.join(map).display().to_string(),
            "--region-tls",
            &tls.display().to_string(),
        ]
        .map(str::to_owned)
        .to_vec()
    }

    /// Starts a region, or kills it and starts it again.
    pub(super) fn start(&mut self, at: usize, map: &str) {
        let flags = self.flags(at, map);
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let region = &mut self.regions[at];
        drop(region.node.take());
        let folder = std::slice::from_ref(&region.folder);
        region.node = Some(Nodes::start(folder, "threads", &flags));
        until("the gateway is open", || {
            std::net::TcpStream::connect(region.gateway).is_ok()
        });
    }

    pub(super) fn client(&mut self, at: usize) -> Caller {
        self.clients += 1;
        let region = &self.regions[at];
        let mut caller = Caller::connect(region.gateway, 1000 + self.clients);
        caller.envelope.cluster = region.cluster.into();
        caller.register();
        caller
    }

    fn create_accounts(&mut self, at: usize) {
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

    /// A payment from one region to others: what the payer pays is owed to them, and they pay it out.
    pub(super) fn payment(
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

    /// Nothing is reserved for ever, each payment is there as a whole or not at all, and what one region owes the other is owed.
    pub(super) fn check(&mut self, payments: &[Vec<Transfer>]) -> usize {
        let places: Vec<usize> = (0..self.regions.len())
            .filter(|at| !self.regions[*at].decides)
            .collect();
        let mut clients: Vec<Caller> = places.iter().map(|&at| self.client(at)).collect();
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
            let mut accounts = Vec::new();
            until("nothing is reserved", || {
                accounts = look_up::<Account>(client, LOOKUP_ACCOUNTS, &ids);
                let pending = accounts
                    .iter()
                    .map(|one| one.debits_pending.get() + one.credits_pending.get());
                pending.sum::<u128>() == 0
            });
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

pub(super) fn look_up<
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

//! A bank of three regions in memory, whose clusters can lose the end of their log.

use std::collections::BTreeMap;

use ledger::account::Account;
use ledger::instruction::operation;
use ledger::payment::PaymentPart;
use ledger::status::CreateTransferStatus;
use ledger::transaction::State;
use ledger::transfer::{Transfer, TransferFlags};
use machine::levels::LEVEL_MAX;
use machine::state_machine::StateMachine;
use transaction::history_check::HistoryCheck;
use transaction::reconcile::{Interrupted, Options, Reconciler, Report};
use transaction::regions::{Region, Regions};
use transaction::resolver::{Home, Resolver};
use transaction::sequence::{Across, Chain, IntentCoordinator};
use transaction::{Ask, address, decisions, numbers};
use zerocopy::{FromBytes, Immutable, IntoBytes};

use crate::bank::transfer_statuses;
use crate::world::transfer;

/// The index of the decision cluster. The regions have the indexes below it.
pub(crate) const DECIDER: usize = 3;
/// The accounts of each ledger. `OWED_TO` and `OWED_BY` each begin a range with one account for each
/// region.
pub(crate) const CUSTOMER: u128 = 1;
pub(crate) const FEES: u128 = 2;
pub(crate) const SUSPENSE: u128 = 9;
pub(crate) const OWED_TO: u128 = 10;
pub(crate) const OWED_BY: u128 = 20;

/// A region's index and one of its groups.
pub(crate) type GroupLocation = (usize, u64);

/// Returns the id of one of a group's accounts.
pub(crate) fn account(group: u64, kind: u128) -> u128 {
    100 * u128::from(group) + kind
}

pub(crate) fn ledger_of(location: GroupLocation) -> u32 {
    let (region, group) = location;
    1000 * (region as u32 + 1) + group as u32
}

struct Cluster {
    /// The numbers that the cluster has had. The last is its current number.
    numbers: Vec<u64>,
    groups: u64,
}

/// A client's chain, with the location of each transfer. The first is in the client's region.
pub(crate) type Payment = Vec<(GroupLocation, Transfer)>;

pub(crate) struct Clusters {
    clusters: Vec<Cluster>,
    pub(crate) map: Regions,
    ids: u128,
}

pub(crate) type Bank = crate::bank::Bank<Clusters>;

fn map_of(clusters: &[Cluster]) -> Regions {
    let mut text = String::new();
    for (at, cluster) in clusters.iter().enumerate() {
        let (number, former) = cluster.numbers.split_last().expect("it has one");
        let groups = cluster.groups;
        text += &format!("[[region]]\nname = 'r{at}'\ncluster = {number}\nsucceeds = {former:?}\n");
        text += &format!("groups = {groups}\npeering = ['127.0.0.1:{number}']\n");
        if at == DECIDER {
            text += "decides = true\n";
            continue;
        }
        let ids = |kind| Vec::from_iter((0..groups).map(|group| account(group, kind)));
        let table = |kind: u128| {
            let others = (0..DECIDER).filter(|other| *other != at);
            let lists = others.map(|other| format!("r{other} = {:?}", ids(kind + other as u128)));
            Vec::from_iter(lists).join(", ")
        };
        text += &format!(
            "ledgers = ['{0}000..{0}999']\nsuspense = {1:?}\n",
            at + 1,
            ids(SUSPENSE)
        );
        text += &format!(
            "accounts_of = {{ {} }}\nsettlement = {{ {} }}\n",
            table(OWED_BY),
            table(OWED_TO)
        );
    }
    transaction::regions::check(text.as_bytes());
    Regions::parse(text.as_bytes()).expect("a good map")
}

fn addresses(map: &Regions) -> Vec<u64> {
    let of =
        |one: &Region| Vec::from_iter((0..one.groups).map(|group| address::of(one.cluster, group)));
    map.all.iter().flat_map(of).collect()
}

impl Bank {
    /// Founds three regions with these numbers of groups, and optionally a decision cluster.
    pub(crate) fn new(groups: [u64; 3], has_decider: bool) -> Self {
        let sizes = groups.into_iter().chain(has_decider.then_some(1));
        let clusters = sizes.zip(1..).map(|(groups, number)| Cluster {
            numbers: vec![number],
            groups,
        });
        let clusters: Vec<Cluster> = clusters.collect();
        let (map, ids) = (map_of(&clusters), 0);
        let addresses = addresses(&map);
        let mut bank =
            Self::empty(Clusters { clusters, map, ids }, addresses, 1).at_level(LEVEL_MAX);
        bank.request_ns = 1_000_000..1_000_001;
        for location in bank
            .locations()
            .into_iter()
            .filter(|location| location.0 != DECIDER)
        {
            let debts = (0..3).flat_map(|other| [OWED_TO + other, OWED_BY + other]);
            let kinds = debts.chain([CUSTOMER, FEES, SUSPENSE]);
            let accounts =
                kinds.map(|kind| Account::new(account(location.1, kind), ledger_of(location), 1));
            bank.call::<u8>(
                location,
                operation::CREATE_ACCOUNTS,
                Vec::from_iter(accounts).as_bytes(),
            );
        }
        bank.found_decider();
        bank
    }

    fn found_decider(&mut self) {
        if self.clusters.len() > DECIDER {
            let accounts = decisions::accounts(&self.map);
            self.call::<u8>(
                (DECIDER, 0),
                operation::CREATE_ACCOUNTS,
                accounts.as_bytes(),
            );
        }
    }

    pub(crate) fn locations(&self) -> Vec<GroupLocation> {
        let all = self.map.all.iter().enumerate();
        all.flat_map(|(at, region)| (0..region.groups).map(move |group| (at, group)))
            .collect()
    }

    pub(crate) fn address(&self, location: GroupLocation) -> u64 {
        let (region, group) = location;
        address::of(self.map.all[region].cluster, group)
    }

    /// Returns the length of a cluster's log, to which it can be restored.
    pub(crate) fn log_length(&self, at: usize) -> usize {
        let locations = self.locations();
        self.log
            .iter()
            .filter(|one| locations[one.1].0 == at)
            .count()
    }

    /// Restores a cluster to this length of its log, under a new number or under its own.
    pub(crate) fn restore(&mut self, at: usize, log_length: usize, is_renumbered: bool) {
        let locations = self.locations();
        for group in (0..locations.len()).filter(|group| locations[*group].0 == at) {
            self.groups[group] = self.empty_ledger(group);
            self.groups[group].raise(LEVEL_MAX);
        }
        let log = Vec::from_iter(self.log.extract_if(.., |one| locations[one.1].0 == at));
        for (time, group, request) in log.into_iter().take(log_length) {
            self.apply(time, group, &request);
        }
        if is_renumbered {
            let numbers = &mut self.clusters[at].numbers;
            numbers.push(numbers[numbers.len() - 1] + 10);
            self.map = map_of(&self.clusters);
            self.addresses = addresses(&self.map);
        }
        self.found_decider();
    }

    /// Delivers a client's request. A cluster that no longer runs gives no answer.
    pub(crate) fn try_execute(&mut self, request: &Ask) -> Option<Vec<u8>> {
        self.addresses
            .contains(&request.group)
            .then(|| self.execute(request))
    }

    pub(crate) fn call<R: FromBytes + Immutable + Clone>(
        &mut self,
        location: GroupLocation,
        operation: u8,
        body: &[u8],
    ) -> Vec<R> {
        let answer = self.send(self.address(location), operation, body);
        <[R]>::ref_from_bytes(&answer).expect("a list").to_vec()
    }

    /// Delivers a request of a node with the certificate of the region `from`.
    pub(crate) fn execute_from(&mut self, from: usize, request: &Ask) -> Vec<u8> {
        let map = self.map.clone();
        self.execute_across(&map, &map.all[from], request)
    }

    /// Returns a chain in which a customer pays one customer at each of the other locations. If a location is in the
    /// payer's own region, the transfer to that location is a fee instead.
    pub(crate) fn payment(
        &mut self,
        payer: GroupLocation,
        others: &[GroupLocation],
        amount: u128,
    ) -> Payment {
        let mut legs = Vec::new();
        for &other in others {
            if other.0 == payer.0 {
                legs.push((other, CUSTOMER, FEES));
            } else {
                legs.push((payer, CUSTOMER, OWED_TO + other.0 as u128));
                legs.push((other, OWED_BY + payer.0 as u128, CUSTOMER));
            }
        }
        let last = self.ids + legs.len() as u128;
        let event = |(location, debit, credit): (GroupLocation, u128, u128)| {
            self.ids += 1;
            let sides = (account(location.1, debit), account(location.1, credit));
            let mut event = transfer(self.ids, sides, amount, ledger_of(location));
            event.flags.set(if self.ids == last {
                0
            } else {
                TransferFlags::LINKED.0
            });
            (location, event)
        };
        legs.into_iter().map(event).collect()
    }

    /// Returns the transaction number and the coordinator of a client's payment.
    pub(crate) fn coordinator(&self, client: u128, payment: &Payment) -> (u128, IntentCoordinator) {
        let local_cluster = self.map.all[payment[0].0.0].cluster;
        let number = numbers::first(
            local_cluster,
            client,
            1,
            0,
            payment.iter().map(|one| &one.1),
        );
        let decider = (self.clusters.len() > DECIDER).then(|| self.address((DECIDER, 0)));
        let chain = Chain {
            number,
            events: payment
                .iter()
                .map(|(location, event)| (self.address(*location), *event))
                .collect(),
            across: Some(Across {
                home: local_cluster as u32,
                decider,
            }),
        };
        (
            number,
            IntentCoordinator::new(vec![chain.into()], 0, decider.as_slice()),
        )
    }

    /// Runs one round of a coordinator, or sends its notifications if it has ended. Returns true after
    /// the notifications.
    pub(crate) fn advance(&mut self, local_region: usize, carrier: &mut IntentCoordinator) -> bool {
        let requests = carrier.asks();
        if requests.is_empty() {
            carrier
                .take_news()
                .iter()
                .for_each(|request| drop(self.execute_from(local_region, request)));
            return true;
        }
        let answers: Vec<Vec<u8>> = requests
            .iter()
            .map(|request| self.execute_from(local_region, request))
            .collect();
        carrier.answered(&answers).expect("valid answers");
        false
    }

    /// Carries a payment out, and returns the status of each transfer.
    pub(crate) fn pay(&mut self, client: u128, payment: &Payment) -> Vec<CreateTransferStatus> {
        let (_, mut carrier) = self.coordinator(client, payment);
        assert!(
            (0..50).any(|_| self.advance(payment[0].0.0, &mut carrier)),
            "it ends"
        );
        transfer_statuses(&carrier.results()[0])
    }

    /// Lets all open payments grow old, and runs one round of every group's resolver.
    pub(crate) fn resolve(&mut self) {
        self.now += 2 * self.map.patience_ns;
        for location in self.locations() {
            let local_region = Home {
                cluster: self.map.all[location.0].cluster as u32,
                patience_ns: self.map.patience_ns,
            };
            let (resolver, first) =
                Resolver::begin_at(self.address(location), self.now, Some(local_region), 0);
            let resolver = resolver.with_map(&self.map);
            self.run_resolver(resolver, first, |bank, request| {
                bank.execute_from(location.0, request)
            });
        }
    }

    /// Lets every group check whether a partner region has lost payments, and returns whether any group
    /// reports `region_went_back`.
    pub(crate) fn reports_a_loss(&mut self) -> bool {
        let mut is_reported = false;
        for location in self.locations() {
            let payments = self.call(location, operation::GET_PARTNER_PAYMENTS, &[]);
            let mut check = HistoryCheck::new(
                self.map.all[location.0].cluster as u32,
                self.address(location),
            );
            for inquiry in check.inquiries(&payments, &self.map) {
                let answer = self.execute_from(location.0, &inquiry.ask);
                if let Some(flag_request) = check.answered(&inquiry, &answer) {
                    is_reported |= self.try_execute(&flag_request).is_some();
                }
            }
            is_reported |= payments
                .iter()
                .any(ledger::partners::PartnerPayment::is_missing);
        }
        is_reported
    }

    /// Reconciles the bank. `answer` delivers each request.
    pub(crate) fn reconcile_with(
        &mut self,
        options: Options,
        mut answer: impl FnMut(&mut Self, &Ask) -> Option<Vec<u8>>,
    ) -> Result<Report, Interrupted> {
        Reconciler::new(&self.map, options).run(|requests| {
            requests
                .iter()
                .map(|request| answer(self, request))
                .collect()
        })
    }

    pub(crate) fn reconcile(&mut self) -> Report {
        self.reconcile_with(Options::new(self.now), Self::try_execute)
            .expect("all answer")
    }

    /// Returns the state of a transaction in each group that knows it.
    pub(crate) fn states(&mut self, number: u128) -> BTreeMap<GroupLocation, State> {
        let locations = self.locations();
        let state = |location| {
            let parts: Vec<PaymentPart> =
                self.call(location, operation::LOOKUP_PAYMENTS, &number.to_le_bytes());
            Some((location, State::from_number(parts.first()?.state.get())?))
        };
        locations.into_iter().filter_map(state).collect()
    }

    /// Returns the number of a payment's transfers that are posted.
    pub(crate) fn posted(&mut self, payment: &Payment) -> usize {
        let find = |(location, event): &(GroupLocation, Transfer)| {
            self.call::<Transfer>(*location, operation::LOOKUP_TRANSFERS, event.id.as_bytes())
                .len()
        };
        payment.iter().map(find).sum()
    }

    /// Returns the posted credits minus the posted debits of a region's accounts of one kind.
    pub(crate) fn balance(&mut self, region: usize, kind: u128) -> i128 {
        let groups = self.map.all[region].groups;
        let balance = |group| {
            let id = account(group, kind).to_le_bytes();
            let found = self.call::<Account>((region, group), operation::LOOKUP_ACCOUNTS, &id)[0];
            found.credits_posted.get() as i128 - found.debits_posted.get() as i128
        };
        (0..groups).map(balance).sum()
    }

    /// Returns whether every two regions record the same debts with each other.
    pub(crate) fn books_agree(&mut self) -> bool {
        let mut pairs =
            (0..DECIDER).flat_map(|debtor| (0..DECIDER).map(move |creditor| (debtor, creditor)));
        pairs.all(|(debtor, creditor)| {
            self.balance(debtor, OWED_TO + creditor as u128)
                == -self.balance(creditor, OWED_BY + debtor as u128)
        })
    }

    /// Returns a value that changes with every row of every group.
    pub(crate) fn digests(&self) -> Vec<u128> {
        self.groups.iter().map(StateMachine::digest).collect()
    }
}

//! Combines every requirement of a rule with every way to move money, in a region and again after that
//! region was restored. Each requirement has a transfer code of its own.

use engine::clock::SystemClock;
use engine::{Account, Transfer, TransferFlags};

use super::Office;
use crate::caller::Caller;
use crate::cluster::Cluster;
use crate::regions::bank::{Bank, CREATED, MAP, PAYEE, PAYER, Plan};

/// The two ledgers of the region that has the rules, which lie in different groups, and the ledger of the other region.
const LOCAL: u32 = 1000;
const OTHER_GROUP: u32 = 1001;
const REMOTE: u32 = 2000;
/// The code of the transfers that no rule matches.
const FREE: u16 = 100;

/// A transfer's amount, `user_data_64` and `user_data_32`, and whether it may move money.
type Attempt = (u128, u64, u32, bool);

/// Each requirement, with the attempts that one payer makes in turn.
const DEMANDS: [(&str, &[Attempt]); 8] = [
    ("refuse = true", &[(5, 0, 0, false)]),
    (
        "total = { most = 100, per = 'account', every = 'year', begins = 'FAR' }",
        &[(60, 0, 0, true), (41, 0, 0, false), (40, 0, 0, true)],
    ),
    (
        "total = { of = 'user_data_64', most = 100, per = 'account', every = 'year', begins = 'FAR' }",
        &[(5, 0, 0, true), (5, 101, 0, false)],
    ),
    (
        "filled = ['user_data_32']",
        &[(5, 0, 1, true), (5, 0, 0, false)],
    ),
    (
        "empty = ['user_data_64']",
        &[(5, 0, 0, true), (5, 7, 0, false)],
    ),
    ("released_by = ['review']", &[(5, 0, 0, false)]),
    ("sites = 1", &[(5, 0, 0, true)]),
    ("report = true", &[(5, 0, 0, true)]),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Way {
    Single,
    Balancing,
    Imported,
    Posted,
    PostedWithNewData,
    InChain,
    InChainOverGroups,
    PostedInChainOverGroups,
    BesideRemotePayment,
    PendingBesideRemotePayment,
    Outgoing,
    Incoming,
}

const WAYS: [Way; 12] = [
    Way::Single,
    Way::Balancing,
    Way::Imported,
    Way::Posted,
    Way::PostedWithNewData,
    Way::InChain,
    Way::InChainOverGroups,
    Way::PostedInChainOverGroups,
    Way::BesideRemotePayment,
    Way::PendingBesideRemotePayment,
    Way::Outgoing,
    Way::Incoming,
];

fn rules() -> String {
    // The rules' yearly totals restart about half a year from now, and so not during the test.
    let far = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(180 * 24);
    let mut text = String::new();
    for (code, (demand, _)) in (1..).zip(DEMANDS) {
        let demand = demand.replace("FAR", &format!("{}-01T00:00Z", far.strftime("%m")));
        let kinds = if demand.starts_with("released_by") {
            &[false][..]
        } else {
            &[false, true]
        };
        for outgoing in kinds {
            let when = format!("{{ codes = [{code}], outgoing = {outgoing} }}");
            text += &format!("[[rule]]\nname = '{code} {outgoing}'\nwhen = {when}\n{demand}\n");
        }
    }
    text
}

struct Payers<'a> {
    bank: &'a Bank,
    local: Caller,
    remote: Caller,
    last_id: u128,
}

fn linked(transfer: Transfer) -> Transfer {
    transfer.with_flags(transfer.flags().with(TransferFlags::LINKED))
}

impl Payers<'_> {
    fn id(&mut self) -> u128 {
        self.last_id += 1;
        self.last_id
    }

    /// Opens an account, and pays more into it than its attempts need.
    fn new_payer(&mut self) -> u128 {
        let (payer, id) = (self.id(), self.id());
        assert_eq!(
            self.local.create_accounts(&[Account::new(payer, LOCAL, 1)]),
            [CREATED]
        );
        let funds = Transfer::new(id, LOCAL, FREE)
            .between(PAYER, payer)
            .with_amount(1_000);
        assert_eq!(self.local.create_transfers(&[funds]), [CREATED]);
        payer
    }

    /// Returns the two transfers of a payment from one region to the other.
    fn payment(&mut self, from: usize) -> [Transfer; 2] {
        let chain = self.bank.payment(0, from, &[1 - from], 5);
        [chain[0], chain[1]].map(|one| Transfer {
            id: self.id().into(),
            code: FREE.into(),
            ..one
        })
    }

    /// Sends a transfer in one way, and returns whether it has moved money.
    fn moves(&mut self, way: Way, transfer: Transfer) -> bool {
        let (pending, amount) = (transfer.pending(0), transfer.amount.get());
        let post = Transfer::new(self.id(), LOCAL, 0)
            .posting(transfer.id.get())
            .with_amount(amount);
        let mut free =
            |ledger, (debit, credit)| Transfer::new(self.id(), ledger, FREE).between(debit, credit);
        let (same_group, other_group) = (free(LOCAL, (PAYER, PAYEE)), free(OTHER_GROUP, (21, 22)));
        let [paying, paid] = self.payment(usize::from(way == Way::Incoming));
        let foreign = Transfer {
            debit_account_id: paid.debit_account_id,
            ledger: paid.ledger,
            ..transfer
        };
        let requests = match way {
            Way::Single => vec![vec![transfer]],
            Way::Balancing => vec![vec![transfer.with_flags(TransferFlags::BALANCING_DEBIT)]],
            Way::Imported => {
                let timestamp = SystemClock.wall().into();
                vec![vec![Transfer {
                    timestamp,
                    ..transfer.with_flags(TransferFlags::IMPORTED)
                }]]
            }
            Way::Posted => vec![vec![pending], vec![post]],
            Way::PostedWithNewData => vec![
                vec![Transfer {
                    user_data_64: 0.into(),
                    ..pending
                }],
                vec![Transfer {
                    user_data_64: transfer.user_data_64,
                    ..post
                }],
            ],
            Way::InChain => vec![vec![linked(same_group), transfer]],
            Way::InChainOverGroups => vec![vec![linked(other_group), transfer]],
            Way::PostedInChainOverGroups => vec![vec![pending], vec![linked(other_group), post]],
            Way::BesideRemotePayment => vec![vec![linked(transfer), paid]],
            Way::PendingBesideRemotePayment => vec![vec![linked(pending), paid]],
            Way::Outgoing => vec![vec![
                Transfer {
                    debit_account_id: transfer.debit_account_id,
                    ..paying
                },
                foreign,
            ]],
            Way::Incoming => vec![vec![paying, foreign]],
        };
        assert_eq!(
            paid.ledger,
            if way == Way::Incoming { LOCAL } else { REMOTE }
        );
        let caller = if way == Way::Incoming {
            &mut self.remote
        } else {
            &mut self.local
        };
        let is_created = |events: &Vec<Transfer>| {
            caller
                .create_transfers(events)
                .iter()
                .all(|one| *one == CREATED)
        };
        requests.iter().all(is_created)
    }

    fn try_every_demand(&mut self, ways: &[Way]) {
        for (way, (code, (demand, attempts))) in ways
            .iter()
            .flat_map(|way| (1..).zip(DEMANDS).map(move |one| (*way, one)))
        {
            // Skip this case: `released_by`, which holds a transfer until somebody releases it, cannot
            // apply to a transfer to another region.
            if way == Way::Outgoing && demand.starts_with("released_by") {
                continue;
            }
            let payer = self.new_payer();
            for &(amount, user_data_64, user_data_32, may_move) in attempts {
                let transfer = Transfer {
                    user_data_64: user_data_64.into(),
                    user_data_32: user_data_32.into(),
                    ..Transfer::new(self.id(), LOCAL, code)
                        .between(payer, PAYEE)
                        .with_amount(amount)
                };
                assert_eq!(
                    self.moves(way, transfer),
                    may_move,
                    "{way:?} under {demand}: {transfer:?}"
                );
            }
        }
    }
}

/// Returns the number of transfers that the reports of the last two days list.
fn reported(office: &Office) -> usize {
    let today = jiff::Timestamp::now();
    let days = [today - jiff::SignedDuration::from_hours(24), today];
    let report = |day: &jiff::Timestamp| {
        let line = format!("rules report --day {} --output json", day.strftime("%F"));
        office.expect(&line, 0, "\"items\"")
    };
    days.iter()
        .map(|day| report(day).matches("\"transfers\"").count())
        .sum()
}

#[test]
fn every_demand_holds_on_every_way_before_and_after_a_restore() {
    let plan = Plan {
        groups: 2,
        timeout: "30s",
        ..Plan::SMALL
    };
    let mut bank = Bank::open(plan, &[("de", 1), ("us", 2)], &[]);
    let store = format!("file://{}", bank.path("store").display());
    bank.regions[0].more_flags[0] = format!("--cold={store} --cold-every=100ms");
    bank.start(0, MAP);
    let office = Office::of(&bank[0]);
    office.put(1, &rules());
    let (mut local, remote) = (bank.client(0), bank.client(1));
    assert_eq!(
        local.create_accounts(&[21, 22].map(|id| Account::new(id, OTHER_GROUP, 1))),
        [CREATED; 2]
    );
    let mut payers = Payers {
        bank: &bank,
        local,
        remote,
        last_id: 1_000_000,
    };
    payers.try_every_demand(&WAYS);
    // One transfer is not reported: the pending transfer that accompanies a payment to another region, because it is
    // never posted.
    assert_eq!(reported(&office), WAYS.len() - 1);

    office.await_backup();
    let mut successor = Cluster::of(1).id(7).groups(2).with_gateways().unformatted();
    successor
        .restore(&store, None, &[])
        .expect("it is restored");
    successor.start(0, "");
    payers.local = successor.caller(0, 9);
    let local_count = WAYS.partition_point(|way| *way < Way::BesideRemotePayment);
    payers.try_every_demand(&WAYS[..local_count]);
    let restored = Office::of(&successor);
    assert_eq!(reported(&restored), WAYS.len() - 1 + local_count);
    restored.expect(
        "rules log --count 1000",
        0,
        "cluster 1 was restored as cluster 7",
    );
}

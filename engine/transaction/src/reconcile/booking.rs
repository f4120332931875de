//! Books the counter-entries of payments that have lost a part, so that the regions' settlement
//! accounts agree.
//!
//! A counter-entry moves a posted amount from a settlement account to the ledger's suspense account. No customer's
//! account changes. The counter-entry's id follows from the payment's number, the original transfer and the number of
//! earlier attempts, so no counter-entry is booked twice.

use std::collections::{BTreeMap, BTreeSet};

use ledger::account::Account;
use ledger::instruction::operation;
use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transaction::State;
use ledger::transfer::Transfer;

use crate::reconcile::exchange::{ByGroup, Exchange};
use crate::reconcile::payment::{Payment, named_groups};
use crate::reconcile::settlements::Settlements;
use crate::reconcile::{Case, Entry, Interrupted, Leg, Obstacle};
use crate::regions::{Region, Regions};
use crate::{address, numbers};

/// Before a counter-entry is booked, the ids of this many attempts are looked up. If an earlier run needed more
/// attempts, a dry run reports the entry as new.
const ATTEMPTS_LOOKED_UP: u32 = 8;

/// How often a counter-entry is sent again while its result depends on an open chain.
///
/// Each retry takes one commit. The retries are limited, because that chain may end only in a later step of this
/// reconciliation.
const WAITS_MAX: u32 = 200;

/// A counter-entry that the repair of a payment needs.
struct Due {
    case: usize,
    leg: usize,
    /// Whether the counter-entry must reverse the amount on the original transfer's debit account (first value) and on
    /// its credit account (second value).
    sides: [bool; 2],
    attempt: u32,
    waits: u32,
}

/// The accounts and the connection with which counter-entries are booked.
pub(super) struct Bookkeeper {
    map: Regions,
    exchange: Exchange,
    is_dry_run: bool,
    /// The suspense account of each group and ledger.
    suspense: BTreeMap<(u64, u32), u128>,
    /// The ledger and the group of each account that the map of regions names.
    ledgers: BTreeSet<(u32, u64)>,
}

impl Bookkeeper {
    /// Looks up the accounts that the map of regions names, to learn their ledgers and groups.
    pub(super) async fn new(
        map: &Regions,
        exchange: &Exchange,
        is_dry_run: bool,
    ) -> Result<Self, Interrupted> {
        let queries = map.all.iter().flat_map(|region| {
            let recovery = map.recovery(region);
            let ids = Vec::from_iter(
                recovery
                    .suspense
                    .iter()
                    .chain(recovery.settlement.values().flatten())
                    .copied(),
            );
            (0..region.groups).map(move |group| (address::of(region.cluster, group), ids.clone()))
        });
        let found: ByGroup<Account> = exchange
            .look_up(operation::LOOKUP_ACCOUNTS, queries.collect())
            .await?;
        let (mut suspense, mut ledgers) = (BTreeMap::new(), BTreeSet::new());
        for (group, accounts) in found {
            ledgers.extend(accounts.iter().map(|one| (one.ledger.get(), group)));
            let region = map
                .of_cluster(address::cluster(group))
                .ok_or(Interrupted { group })?;
            for account in accounts
                .iter()
                .filter(|one| map.recovery(region).suspense.contains(&one.id.get()))
            {
                suspense
                    .entry((group, account.ledger.get()))
                    .or_insert(account.id.get());
            }
        }
        Ok(Self {
            map: map.clone(),
            exchange: exchange.clone(),
            is_dry_run,
            suspense,
            ledgers,
        })
    }

    /// Returns the group that now has the ledger of a leg (one transfer of a payment). A split may have moved the
    /// ledger to a new group.
    fn group_of(&self, leg: &Leg) -> u64 {
        let ledger = leg.transfer.ledger.get();
        let found = self
            .ledgers
            .range((ledger, leg.group)..=(ledger, leg.group | u64::from(u32::MAX)))
            .next();
        found.map_or(leg.group, |(_, group)| *group)
    }

    fn region_of(&self, leg: &Leg) -> &Region {
        let region = self.map.of_cluster(address::cluster(leg.group));
        region.expect("only the map's groups are asked")
    }

    /// Returns, for each of a leg's two accounts (debit, then credit), the regions whose debts that
    /// account records.
    fn counterparties(&self, leg: &Leg) -> [BTreeSet<&str>; 2] {
        let region = self.region_of(leg);
        [
            leg.transfer.debit_account_id,
            leg.transfer.credit_account_id,
        ]
        .map(|account| {
            let lists = region
                .accounts_of
                .iter()
                .chain(&self.map.recovery(region).settlement);
            let lists = lists.filter(|(_, ids)| ids.contains(&account.get()));
            lists.map(|(name, _)| name.as_str()).collect()
        })
    }

    /// Returns whether a whole region has lost a payment, but the map of regions lacks the settlement account on which
    /// the other regions have recorded their debt with that region.
    fn has_unlisted_debt(&self, legs: &[Leg], payment: &Payment) -> bool {
        let groups: BTreeSet<u64> = legs.iter().map(|leg| leg.group).collect();
        let groups_in = |region: &Region| {
            let is_own = |group: &&u64| address::cluster(**group) == region.cluster as u32;
            groups.iter().filter(is_own).count() as u64
        };
        let gone: BTreeSet<&str> = payment
            .parts(State::Posted)
            .flat_map(|(_, part)| named_groups(part))
            .filter_map(|group| self.map.answering_for(address::cluster(group)))
            .filter(|region| groups_in(region) == 0)
            .map(|region| region.name.as_str())
            .collect();
        // The map counts as incomplete only if the remaining regions have all their parts. Otherwise
        // the transfer on the settlement account may itself be in a lost part.
        let mut present = legs.iter().map(|leg| self.region_of(leg));
        let are_intact = gone.len() >= payment.lacking(&self.map)
            || present.all(|region| groups_in(region) == region.groups);
        let listed: BTreeSet<&str> = legs
            .iter()
            .flat_map(|leg| self.counterparties(leg))
            .flatten()
            .filter(|name| self.map.named(name).is_some_and(|one| groups_in(one) == 0))
            .collect();
        are_intact && (listed.is_empty() || !gone.is_subset(&listed))
    }

    /// Returns, for each leg, whether its debit account and its credit account must be cleared.
    ///
    /// A debt between two regions stays booked if both have certainly kept all their parts of the payment. Any other
    /// debt is reversed in every region that has recorded it, so both regions agree no matter which part is lost.
    fn sides(&self, case: &Case, payment: &Payment) -> Result<Vec<[bool; 2]>, Obstacle> {
        let (legs, lacking) = (&case.legs, payment.lacking(&self.map));
        let counterparties: Vec<_> = legs.iter().map(|leg| self.counterparties(leg)).collect();
        let mut present: BTreeMap<&str, (&Region, BTreeSet<u64>, bool)> = BTreeMap::new();
        for (leg, named) in legs.iter().zip(&counterparties) {
            let region = self.region_of(leg);
            let (_, groups, settles) =
                (present.entry(&region.name)).or_insert((region, BTreeSet::new(), false));
            groups.insert(leg.group);
            *settles |= named.iter().any(|names| !names.is_empty());
        }
        for (region, _, settles) in present.values() {
            if !settles && self.map.recovery(region).settlement.is_empty() {
                return Err(Obstacle::NoSettlementAccount(region.name.clone()));
            }
        }
        if let Some(payer) = self.map.answering_for(address::owner(case.number))
            && present.contains_key(payer.name.as_str())
            && self.has_unlisted_debt(legs, payment)
        {
            return Err(Obstacle::NoSettlementAccount(payer.name.clone()));
        }
        // A settlement account that several regions share does not show which of them took part in the
        // payment, so it is ignored.
        let named = counterparties
            .iter()
            .flatten()
            .filter(|names| names.len() == 1);
        let absent: BTreeSet<_> = named
            .flatten()
            .filter(|name| !present.contains_key(*name))
            .collect();
        let is_intact = |name: &str| {
            present.get(name).is_some_and(|(region, groups, _)| {
                absent.len() >= lacking || groups.len() as u64 == region.groups
            })
        };
        let sides = legs.iter().zip(&counterparties).map(|(leg, named)| {
            let own = self.region_of(leg).name.as_str();
            let stands = |other: &&str| is_intact(own) && is_intact(other);
            named.each_ref().map(|names| !names.iter().all(stands))
        });
        Ok(sides.collect())
    }

    /// Returns the counter-entry of a leg, which is the reverse transfer. The suspense account takes
    /// the place of an account that need not be cleared.
    fn entry(&self, case: &Case, due: &Due) -> Result<Transfer, Obstacle> {
        let leg = &case.legs[due.leg];
        let (original, ledger) = (&leg.transfer, leg.transfer.ledger.get());
        let account = |is_cleared: bool, id: u128| {
            let suspense = self.suspense.get(&(self.group_of(leg), ledger)).copied();
            let lacks = || Obstacle::NoSuspenseAccount(self.region_of(leg).name.clone(), ledger);
            is_cleared.then_some(id).or(suspense).ok_or_else(lacks)
        };
        let debit = account(due.sides[1], original.credit_account_id.get())?;
        let credit = account(due.sides[0], original.debit_account_id.get())?;
        let id = numbers::counter_entry(case.number, original.id.get(), due.attempt);
        Ok(Transfer {
            amount: original.amount,
            user_data_128: original.id,
            user_data_64: original.timestamp,
            ..Transfer::new(id, ledger, original.code.get()).between(debit, credit)
        })
    }

    /// Books the counter-entries of partial payments. In a region that has settled the loss by hand, nothing is booked,
    /// and the report only shows the counter-entries of earlier runs.
    pub(super) async fn book(
        &self,
        mut cases: Vec<(&mut Case, &Payment)>,
        settlements: &Settlements,
    ) -> Result<(), Interrupted> {
        let settled: Vec<BTreeSet<u32>> = cases
            .iter()
            .map(|(_, payment)| settlements.covering(&self.map, payment))
            .collect();
        let is_settled =
            |case: usize, leg: &Leg| settled[case].contains(&address::cluster(leg.group));
        let mut dues = Vec::new();
        for (at, (case, payment)) in cases.iter_mut().enumerate() {
            case.is_settled_by_hand = !settled[at].is_empty();
            match self.sides(case, payment) {
                Ok(all) => {
                    case.is_settled_by_hand &= (case.legs.iter().zip(&all))
                        .all(|(leg, sides)| !sides.contains(&true) || is_settled(at, leg));
                    let cleared = all
                        .into_iter()
                        .enumerate()
                        .filter(|(_, sides)| sides.contains(&true));
                    dues.extend(cleared.map(|(leg, sides)| Due {
                        case: at,
                        leg,
                        sides,
                        attempt: 0,
                        waits: 0,
                    }));
                }
                Err(obstacle) => {
                    case.is_settled_by_hand &= case.legs.iter().all(|leg| is_settled(at, leg));
                    if !case.is_settled_by_hand {
                        case.obstacle = Some(obstacle);
                    }
                }
            }
        }
        let mut cases: Vec<&mut Case> = cases.into_iter().map(|(case, _)| case).collect();
        self.find_earlier(&mut cases, &mut dues).await?;
        dues.retain(|due| {
            due.sides.contains(&true) && !is_settled(due.case, &cases[due.case].legs[due.leg])
        });
        while !dues.is_empty() {
            dues = self.attempt(&mut cases, dues).await?;
        }
        Ok(())
    }

    /// Attaches the counter-entries of earlier runs to their transfers. An account needs a further counter-entry only
    /// if the earlier entries have not cleared it. That can happen after a second loss of data.
    async fn find_earlier(
        &self,
        cases: &mut [&mut Case],
        dues: &mut [Due],
    ) -> Result<(), Interrupted> {
        let (mut queries, mut positions) = (ByGroup::new(), BTreeMap::new());
        for (at, due) in dues.iter().enumerate() {
            let (number, leg) = (cases[due.case].number, &cases[due.case].legs[due.leg]);
            for attempt in 0..ATTEMPTS_LOOKED_UP {
                let id = numbers::counter_entry(number, leg.transfer.id.get(), attempt);
                queries.entry(self.group_of(leg)).or_default().push(id);
                positions.insert((self.group_of(leg), id), (at, attempt));
            }
        }
        let found: ByGroup<Transfer> = self
            .exchange
            .look_up(operation::LOOKUP_TRANSFERS, queries)
            .await?;
        for (group, transfers) in found {
            for transfer in transfers {
                let position = positions.get(&(group, transfer.id.get()));
                let &(at, attempt) = position.ok_or(Interrupted { group })?;
                let due = &mut dues[at];
                let leg = &mut cases[due.case].legs[due.leg];
                if (transfer.user_data_128, transfer.amount)
                    == (leg.transfer.id, leg.transfer.amount)
                {
                    due.sides[0] &= transfer.credit_account_id != leg.transfer.debit_account_id;
                    due.sides[1] &= transfer.debit_account_id != leg.transfer.credit_account_id;
                    due.attempt = due.attempt.max(attempt + 1);
                    leg.entry = Some(Entry {
                        transfer,
                        is_new: false,
                    });
                }
            }
        }
        Ok(())
    }

    /// Tries to book these counter-entries, and returns those that must be sent again.
    async fn attempt(
        &self,
        cases: &mut [&mut Case],
        dues: Vec<Due>,
    ) -> Result<Vec<Due>, Interrupted> {
        let (mut entries, mut sent) = (ByGroup::new(), ByGroup::new());
        for due in dues {
            let case = &mut *cases[due.case];
            let group = self.group_of(&case.legs[due.leg]);
            match self.entry(case, &due) {
                Ok(transfer) if self.is_dry_run => {
                    case.legs[due.leg].entry = Some(Entry {
                        transfer,
                        is_new: true,
                    });
                }
                Ok(transfer) => {
                    entries.entry(group).or_default().push(transfer);
                    sent.entry(group).or_default().push((due, transfer));
                }
                Err(obstacle) => case.obstacle = Some(obstacle),
            }
        }
        let results: ByGroup<CreateResult> = self
            .exchange
            .each(operation::CREATE_TRANSFERS, &entries)
            .await?;
        let mut again = Vec::new();
        for (group, sent) in sent {
            let mut statuses = results[&group].iter().map(CreateResult::transfer_status);
            for (mut due, transfer) in sent {
                let case = &mut *cases[due.case];
                let leg = &mut case.legs[due.leg];
                match statuses.next().flatten().ok_or(Interrupted { group })? {
                    status @ (CreateTransferStatus::Created | CreateTransferStatus::Exists) => {
                        let is_new = status == CreateTransferStatus::Created;
                        leg.entry = Some(Entry { transfer, is_new });
                    }
                    CreateTransferStatus::IdAlreadyFailed => {
                        due.attempt += 1;
                        again.push(due);
                    }
                    // A request without a session does not wait for an open chain, and gets this status instead.
                    CreateTransferStatus::PendingsFull if due.waits < WAITS_MAX => {
                        due.waits += 1;
                        again.push(due);
                    }
                    CreateTransferStatus::PendingsFull => {
                        case.obstacle = Some(Obstacle::Waits(self.region_of(leg).name.clone()));
                    }
                    status => {
                        let region = self.region_of(leg).name.clone();
                        case.obstacle =
                            Some(Obstacle::Refused(region, leg.transfer.id.get(), status));
                    }
                }
            }
        }
        Ok(again)
    }
}

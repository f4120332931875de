//! A slow and simple reference model of the rules, written from the manual alone.
//!
//! It knows only accounts without limits, so every refusal comes from a rule or a right. It shares the
//! data types of a policy with the ledger, and none of the code that evaluates them.

use std::collections::{BTreeMap, BTreeSet};

use ledger::account::Account;
use ledger::status::{AmendmentStatus, CreateTransferStatus as S};
use ledger::transfer::{Transfer, TransferFlags};
use rules::calendar::{Calendar, Every};
use rules::facts::Field;
use rules::numbers::Numbers;
use rules::policy::{Conditions, Per, Policy, Rule};
use rules::rights::Right;
use rules::trail::Subject;

pub(crate) const SECOND: u64 = 1_000_000_000;
pub(crate) const DAY: u64 = 86_400 * SECOND;

/// The last day of summer time in Berlin in 2024, counted from the epoch. The tests use no other time zone.
pub(crate) const SUMMER_ENDS: u64 = 20_023;

/// The key of one contribution to a customer's sum: the number of the rule's table of sums, the
/// customer, and the time at which the contribution ceases to count.
type Key = (usize, u128, u64);

#[derive(Clone)]
struct Edition {
    policy: Policy,
    /// The number of each rule's table of sums.
    tables: Vec<usize>,
}

#[derive(Clone)]
struct Pending {
    transfer: Transfer,
    expires: u64,
    counted: Vec<(Key, Field)>,
}

#[derive(Clone, Default)]
struct Money {
    sums: BTreeMap<Key, u128>,
    pendings: BTreeMap<u128, Pending>,
}

/// The expected answer to a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) status: u32,
    /// The index of the rule that refuses the transfer. If that rule limits a customer's running sum,
    /// the second value is the sum before this transfer.
    pub(crate) rule: Option<(u16, Option<u128>)>,
    pub(crate) sites: u8,
}

impl Verdict {
    const fn of(status: S) -> Self {
        Self {
            status: status.number(),
            rule: None,
            sites: 0,
        }
    }

    fn by(at: usize, rule: &Rule, used: Option<u128>) -> Self {
        Self {
            status: rule.answer.number(),
            rule: Some((at as u16, used)),
            sites: 0,
        }
    }
}

#[derive(Default)]
pub(crate) struct Model {
    pub(crate) accounts: BTreeMap<u128, Account>,
    pub(crate) is_at_level_6: bool,
    in_force: Option<Edition>,
    waiting: Option<Edition>,
    tables: usize,
    known_marks: BTreeSet<String>,
    marks: BTreeSet<(u128, String)>,
    owner_marks: BTreeSet<(u128, String)>,
    money: Money,
    now: u64,
}

fn value(field: Field, transfer: &Transfer) -> u128 {
    match field {
        Field::Amount => transfer.amount.get(),
        Field::UserData128 => transfer.user_data_128.get(),
        Field::UserData64 => transfer.user_data_64.get().into(),
        Field::UserData32 => transfer.user_data_32.get().into(),
        _ => 1,
    }
}

/// Returns the time at which a transfer that is made `now` ceases to count.
fn counts_until(calendar: &Calendar, now: u64) -> u64 {
    let seconds = u64::from(calendar.seconds) * SECOND;
    if calendar.every == Every::Rolling {
        let step = seconds / 30;
        return (now / step + 31) * step;
    }
    let start = |day: u64| {
        let offset = match calendar.zone {
            Some(_) if day <= SUMMER_ENDS => 7_200,
            Some(_) => 3_600,
            None => i64::from(calendar.offset_seconds),
        };
        (day * DAY + seconds).saturating_add_signed(-offset * SECOND as i64)
    };
    // The epoch was a Thursday.
    let begins_period =
        |day: &u64| calendar.every == Every::Day || (day + 3) % 7 + 1 == u64::from(calendar.day);
    let mut starts = (now / DAY - 2..).filter(begins_period).map(start);
    starts.find(|start| *start > now).expect("time goes on")
}

fn has(set: &Numbers, number: u32) -> bool {
    set.ranges().any(|range| range.contains(&number))
}

impl Money {
    fn end(&mut self, id: u128, posted: Option<u128>) {
        let pending = self.pendings.remove(&id).expect("it is open");
        for (key, field) in pending.counted {
            let back = match posted {
                None => value(field, &pending.transfer),
                Some(amount) if field == Field::Amount => pending.transfer.amount.get() - amount,
                Some(_) => 0,
            };
            self.sums.entry(key).and_modify(|sum| *sum -= back);
        }
    }
}

impl Model {
    /// Lets time pass up to the start of a command.
    pub(crate) fn advance(&mut self, now: u64) {
        self.now = now;
        let due = self
            .money
            .pendings
            .iter()
            .filter(|(_, one)| one.expires <= now);
        for id in Vec::from_iter(due.map(|(id, _)| *id)) {
            self.money.end(id, None);
        }
        if self
            .waiting
            .as_ref()
            .is_some_and(|one| one.policy.from <= now)
        {
            self.in_force = self.waiting.take();
        }
        // Drop obsolete state, because the model is copied for each chain.
        let used = Vec::from_iter(self.editions().flat_map(|one| one.tables.clone()));
        self.money
            .sums
            .retain(|key, _| used.contains(&key.0) && key.2 > now);
    }

    fn editions(&self) -> impl Iterator<Item = &Edition> {
        self.in_force.iter().chain(&self.waiting)
    }

    pub(crate) fn version(&self) -> u64 {
        self.in_force.as_ref().map_or(0, |one| one.policy.version)
    }

    pub(crate) fn pendings(&self) -> Vec<Transfer> {
        self.money
            .pendings
            .values()
            .map(|one| one.transfer)
            .collect()
    }

    pub(crate) fn put(&mut self, policy: &Policy) {
        let mut tables = Vec::new();
        for rule in &policy.rules {
            let summing = |rule: &Rule| (rule.name.clone(), rule.total.map(|total| total.sum));
            let mut old = self
                .editions()
                .flat_map(|one| one.policy.rules.iter().zip(&one.tables));
            let kept = old
                .find(|(other, _)| summing(other) == summing(rule))
                .map(|(_, table)| *table);
            drop(old);
            self.tables += 1;
            tables.push(kept.unwrap_or(self.tables));
            let marks = rule
                .conditions()
                .flat_map(|all| all.debit_marks.iter().chain(&all.credit_marks));
            self.known_marks.extend(marks.cloned());
        }
        self.waiting = Some(Edition {
            policy: policy.clone(),
            tables,
        });
        self.advance(self.now);
    }

    fn may(&self, client: &str, right: Right, ledger: u32) -> bool {
        let clients = self
            .in_force
            .as_ref()
            .and_then(|one| one.policy.clients.as_ref());
        clients.is_none_or(|all| {
            all.iter()
                .any(|one| one.client == client && has(one.ledgers(right), ledger))
        })
    }

    fn key(&self, table: usize, rule: &Rule, account: u128) -> Key {
        let sum = rule.total.expect("it has a total").sum;
        let customer = if matches!(sum.per, Per::Owner | Per::CreditOwner) {
            self.accounts[&account].user_data_128.get()
        } else {
            account
        };
        (table, customer, counts_until(&sum.calendar, self.now))
    }

    pub(crate) fn amend_owner(
        &mut self,
        client: &str,
        is_set: bool,
        owner: u128,
        name: &str,
    ) -> AmendmentStatus {
        let (right, mark) = (
            if is_set { Right::Mark } else { Right::Unmark },
            (owner, name.to_owned()),
        );
        match is_set {
            _ if owner == 0 || !self.is_at_level_6 => return AmendmentStatus::Malformed,
            _ if !self.may(client, right, u32::MAX) => return AmendmentStatus::AccountNotFound,
            _ if !self.known_marks.contains(name) => return AmendmentStatus::NameNotFound,
            true => self.owner_marks.insert(mark),
            false => self.owner_marks.remove(&mark),
        };
        AmendmentStatus::Created
    }

    pub(crate) fn amend(
        &mut self,
        client: &str,
        subject: Subject,
        account: u128,
        name: &str,
        value: u128,
    ) -> AmendmentStatus {
        let rights = [
            (Subject::Mark, Right::Mark),
            (Subject::Unmark, Right::Unmark),
        ];
        let right = rights
            .iter()
            .find(|one| one.0 == subject)
            .map_or(Right::Count, |one| one.1);
        if !self.may(client, right, self.accounts[&account].ledger.get()) {
            return AmendmentStatus::AccountNotFound;
        }
        let rules = self
            .editions()
            .flat_map(|one| one.policy.rules.iter().zip(&one.tables));
        let totals = rules.filter(|(rule, _)| rule.name == name && rule.total.is_some());
        let keys = BTreeSet::from_iter(totals.map(|(rule, table)| self.key(*table, rule, account)));
        match subject {
            Subject::Count if !keys.is_empty() => keys
                .into_iter()
                .for_each(|key| *self.money.sums.entry(key).or_default() += value),
            Subject::Mark if self.known_marks.contains(name) => {
                _ = self.marks.insert((account, name.to_owned()))
            }
            Subject::Unmark if self.known_marks.contains(name) => {
                _ = self.marks.remove(&(account, name.to_owned()))
            }
            _ => return AmendmentStatus::NameNotFound,
        }
        AmendmentStatus::Created
    }

    fn meets(&self, all: &Conditions, client: &str, transfer: &Transfer) -> bool {
        let [debit, credit] = [transfer.debit_account_id, transfer.credit_account_id]
            .map(|id| &self.accounts[&id.get()]);
        let within =
            |set: &Option<Numbers>, number: u32| set.as_ref().is_none_or(|set| has(set, number));
        let marked = |names: &[String], account: &Account| {
            let has = |marks: &BTreeSet<(u128, String)>, own: u128| {
                marks
                    .iter()
                    .any(|(id, name)| *id == own && names.contains(name))
            };
            names.is_empty()
                || has(&self.marks, account.id.get())
                || has(&self.owner_marks, account.user_data_128.get())
        };
        within(&all.ledgers, transfer.ledger.get())
            && within(&all.codes, transfer.code.get().into())
            && within(&all.debit_codes, debit.code.get().into())
            && within(&all.credit_codes, credit.code.get().into())
            && all
                .amount_above
                .is_none_or(|bound| transfer.amount.get() > bound)
            && (all.clients.is_empty() || all.clients.iter().any(|name| name == client))
            && marked(&all.debit_marks, debit)
            && marked(&all.credit_marks, credit)
    }

    fn matching<'a>(
        &'a self,
        client: &'a str,
        transfer: &'a Transfer,
    ) -> impl Iterator<Item = (usize, (&'a Rule, &'a usize))> {
        let rules = self
            .in_force
            .iter()
            .flat_map(|one| one.policy.rules.iter().zip(&one.tables));
        rules.enumerate().filter(move |(_, (rule, _))| {
            let is_excepted = rule
                .unless
                .as_ref()
                .is_some_and(|all| self.meets(all, client, transfer));
            !rule.is_outgoing && self.meets(&rule.when, client, transfer) && !is_excepted
        })
    }

    /// Executes one chain, and returns the verdict on each of its transfers.
    pub(crate) fn chain(&mut self, client: &str, chain: &[Transfer]) -> Vec<Verdict> {
        let (before, mut verdicts) = ((chain.len() > 1).then(|| self.money.clone()), Vec::new());
        for (index, event) in chain.iter().enumerate() {
            let verdict = if event.pending_id == 0 {
                self.make(client, event)
            } else {
                self.resolve(client, event)
            };
            if verdict.status != S::Created.number() {
                self.money = before.unwrap_or_else(|| std::mem::take(&mut self.money));
                verdicts = vec![Verdict::of(S::LinkedEventFailed); chain.len()];
                verdicts[index] = verdict;
                break;
            }
            verdicts.push(verdict);
        }
        verdicts
    }

    fn make(&mut self, client: &str, event: &Transfer) -> Verdict {
        if !self.may(client, Right::Pay, event.ledger.get()) {
            return Verdict::of(S::DebitAccountNotFound);
        }
        let (mut counted, mut sites, is_pending) =
            (Vec::new(), 0, event.flags().has(TransferFlags::PENDING));
        for (at, (rule, table)) in self.matching(client, event) {
            let lacks = rule.filled.iter().any(|field| value(*field, event) == 0)
                || rule.empty.iter().any(|field| value(*field, event) != 0);
            if rule.refuses || lacks || !rule.released_by.is_empty() && !is_pending {
                return Verdict::by(at, rule, None);
            }
            if let Some(total) = rule.total {
                let account = match total.sum.per {
                    Per::Account | Per::Owner => event.debit_account_id,
                    _ => event.credit_account_id,
                };
                let key = self.key(*table, rule, account.get());
                let parts = self
                    .money
                    .sums
                    .range((key.0, key.1, 0)..=(key.0, key.1, u64::MAX));
                let used: u128 = parts.map(|(_, sum)| sum).sum();
                if used + value(total.sum.of, event) > total.most {
                    return Verdict::by(at, rule, Some(used));
                }
                counted.push((key, total.sum.of));
            }
            sites = sites.max(rule.sites);
        }
        for (key, field) in &counted {
            *self.money.sums.entry(*key).or_default() += value(*field, event);
        }
        if is_pending {
            let expires = self.now + u64::from(event.timeout.get()) * SECOND;
            self.money.pendings.insert(
                event.id.get(),
                Pending {
                    transfer: *event,
                    expires,
                    counted,
                },
            );
        }
        Verdict {
            sites,
            ..Verdict::of(S::Created)
        }
    }

    /// Returns the refusal, if any, of a post or a void whose user data replaces that of the pending
    /// transfer in a way that a rule forbids.
    fn replacement(&self, client: &str, pending: &Transfer, event: &Transfer) -> Option<Verdict> {
        let posts = event.flags().has(TransferFlags::POST_PENDING_TRANSFER);
        let given = |field: Field| match field {
            Field::UserData128 | Field::UserData64 | Field::UserData32 => value(field, event),
            _ => 0,
        };
        let forbids = |rule: &Rule| {
            rule.empty
                .iter()
                .any(|field| ![0, value(*field, pending)].contains(&given(*field)))
        };
        let is_raised = |rule: &Rule| {
            posts
                && rule
                    .total
                    .is_some_and(|total| given(total.sum.of) > value(total.sum.of, pending))
        };
        let forbidding = self
            .matching(client, pending)
            .filter(|(_, (rule, _))| forbids(rule));
        // Any client may have created the pending transfer, even a client that no rule names. So check
        // the limits on running sums that apply to any of the clients.
        let anybody = ["client/a", "client/b", "local", "other"].into_iter();
        let raised = anybody
            .flat_map(|one| self.matching(one, pending))
            .filter(|(_, (rule, _))| is_raised(rule));
        let (at, (rule, _)) = forbidding.chain(raised).min_by_key(|(at, _)| *at)?;
        Some(Verdict::by(at, rule, None))
    }

    fn resolve(&mut self, client: &str, event: &Transfer) -> Verdict {
        let pending = self.money.pendings[&event.pending_id.get()].transfer;
        if !self.may(client, Right::Pay, pending.ledger.get()) {
            return Verdict::of(S::PendingTransferNotFound);
        }
        let (posts, mut sites) = (event.flags().has(TransferFlags::POST_PENDING_TRANSFER), 0);
        for (at, (rule, _)) in self.matching(client, &pending).filter(|_| posts) {
            if rule.refuses
                || !rule.released_by.is_empty()
                    && !rule.released_by.iter().any(|name| name == client)
            {
                return Verdict::by(at, rule, None);
            }
            sites = sites.max(rule.sites);
        }
        if let Some(verdict) = self
            .replacement(client, &pending, event)
            .filter(|_| self.is_at_level_6)
        {
            return verdict;
        }
        self.money
            .end(pending.id.get(), posts.then_some(event.amount.get()));
        Verdict {
            sites,
            ..Verdict::of(S::Created)
        }
    }
}

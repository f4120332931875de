//! Decides whether a policy (a compiled file of rules) allows a transfer. A rule's *total* is its limit
//! on the sum of one customer's transfers in a period.
//!
//! - All matching rules apply, and if several refuse the transfer, the first in the file is reported.
//! - The judge keeps no sums. Its caller supplies a customer's sum so far, and adds the allowed
//!   transfers to it.

#![expect(
    missing_docs,
    reason = "rkyv derives types whose named fields have none"
)]

use std::sync::OnceLock;

use machine::caller::Caller;
use rkyv::{Archive, Deserialize, Serialize};

use crate::facts::{Facts, Field};
use crate::limits::LEDGER_TOTALS_MAX;
use crate::masks::{Masks, Met};
use crate::numbers::{Numbers, intervals};
use crate::policy::{Conditions, Policy, Rule};
use crate::rights::Right;
use crate::trail::Refusal;

/// Bit masks of the marks (labels such as `frozen`) in a rule's `when` and `unless` clauses. Each clause has one mask
/// for the debit account and one for the credit account.
pub(crate) type MarkBits = [[u32; 2]; 2];

/// The reason why an event was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Cause {
    /// The rule refuses every transfer that it matches.
    Refused,
    /// The transfer would exceed the rule's total.
    Total {
        /// The customer's sum in the period, without this transfer.
        used: u128,
    },
    /// The rule demands this field, which was zero.
    NotFilled(Field),
    /// The rule forbids this field, which was not zero.
    NotEmpty(Field),
    /// The rule demands a pending transfer.
    NotPending,
    /// The rule does not let this client post the pending transfer.
    NotReleaser,
    /// The client lacks a right in a ledger. The ledger 0 stands for all of them.
    NoRight(Right, u32),
    /// The post would raise this field above the value that the rule's total counted for the
    /// pending transfer.
    Raised(Field),
    /// The rule keeps the transfer pending until a client releases it, but the transfer's chain
    /// would pay another region at once.
    HeldAbroad,
}

/// A rule's refusal of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Objection {
    /// The index of the rule in the policy.
    pub rule: usize,
    /// The demand that the transfer has failed.
    pub cause: Cause,
}

/// The result for an allowed transfer: the totals that include it, and the number of sites that must store it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Allowed {
    /// The number of sites that must store the transfer before the client gets its reply.
    pub sites: u8,
    /// The indexes of the rules whose totals include the transfer. Each index takes 16 bits, starting at the lowest
    /// bits. An array would be written in parts and read whole, which stalls the processor.
    totals: u64,
    count: u8,
}

const _: () = assert!(LEDGER_TOTALS_MAX * 16 <= u64::BITS as usize);

impl Allowed {
    /// Returns the indexes of the rules whose totals include the transfer.
    #[inline]
    pub fn totals(&self) -> impl Iterator<Item = usize> + use<> {
        let totals = self.totals;
        (0..self.count).map(move |nth| usize::from((totals >> (16 * nth)) as u16))
    }
}

/// A cache of the rules that apply to the previous transfer's ledger. It may be used with only one judge and one
/// caller.
#[derive(Clone, Copy, Debug, Default)]
pub struct Memo(Option<(u32, usize, Met)>);

/// A policy that is prepared for judging.
pub struct Judge {
    policy: Policy,
    marks: Vec<MarkBits>,
    /// The ledger numbers are divided into intervals within which the same rules apply. This has the first ledger of
    /// each interval.
    starts: Vec<u32>,
    /// The bit masks that find the matching rules, for each interval of ledgers. They are built on
    /// first use.
    masks: Vec<OnceLock<Box<Masks>>>,
    /// The indexes of the rules that have `released_by`.
    holding: Vec<usize>,
}

impl Conditions {
    pub(crate) fn admits(&self, caller: &Caller) -> bool {
        self.clients.is_empty() || names(&self.clients, caller)
    }

    /// Returns whether a transfer meets all conditions other than those on its client.
    fn are_met(&self, [debit_marks, credit_marks]: [u32; 2], facts: &Facts) -> bool {
        let has =
            |set: &Option<Numbers>, number| set.as_ref().is_none_or(|set| set.contains(number));
        has(&self.ledgers, facts.ledger)
            && has(&self.payer_ledgers, facts.debit.ledger)
            && has(&self.codes, facts.code.into())
            && has(&self.debit_codes, facts.debit.code.into())
            && has(&self.credit_codes, facts.credit.code.into())
            && (debit_marks == 0 || debit_marks & facts.debit.marks != 0)
            && (credit_marks == 0 || credit_marks & facts.credit.marks != 0)
            && self
                .amount_above
                .is_none_or(|threshold| facts.amount > threshold)
    }
}

fn names(clients: &[String], caller: &Caller) -> bool {
    clients.iter().any(|client| client == caller.as_str())
}

impl Judge {
    /// Prepares a policy that has passed [`Policy::check`]. `marks` are the names of the bits in
    /// [`crate::facts::Party::marks`].
    ///
    /// # Panics
    /// Panics if the policy names a mark that is not among the first 32 of `marks`.
    #[must_use]
    pub fn new(policy: Policy, marks: &[String]) -> Self {
        let bit = |name: &String| {
            let position = marks.iter().take(32).position(|known| known == name);
            1 << position.expect("the caller has added the policy's marks")
        };
        let bits = |names: &[String]| names.iter().map(bit).fold(0, |all, one| all | one);
        let of = |all: &Conditions| [bits(&all.debit_marks), bits(&all.credit_marks)];
        let of_rule = |rule: &Rule| [of(&rule.when), rule.unless.as_ref().map_or([0; 2], of)];
        let conditions = policy.rules.iter().flat_map(Rule::conditions);
        let starts = intervals(conditions.filter_map(|all| all.ledgers.as_ref()));
        let holds = |at: &usize| !policy.rules[*at].released_by.is_empty();
        Self {
            holding: (0..policy.rules.len()).filter(holds).collect(),
            marks: policy.rules.iter().map(of_rule).collect(),
            masks: starts.iter().map(|_| OnceLock::new()).collect(),
            starts,
            policy,
        }
    }

    /// Returns the compiled rules that this judge applies.
    #[inline]
    #[must_use]
    pub const fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Returns whether the rule with this index matches a transfer. Without a caller, it returns
    /// whether the rule may match for some caller. That answer is a false positive if the rule's
    /// `unless` clause exempts every client that its `when` clause names.
    #[must_use]
    pub fn matches(&self, rule: usize, caller: Option<&Caller>, facts: &Facts) -> bool {
        let ([when, unless], rule) = (self.marks[rule], &self.policy.rules[rule]);
        let is_excepted = |all: &Conditions| {
            all.are_met(unless, facts)
                && caller.map_or(all.clients.is_empty(), |one| all.admits(one))
        };
        rule.is_outgoing == facts.foreign_debit.is_some()
            && rule.when.are_met(when, facts)
            && caller.is_none_or(|one| rule.when.admits(one))
            && !rule.unless.as_ref().is_some_and(is_excepted)
    }

    /// Returns whether the rule with this index matches a transfer for at least one caller.
    fn matches_for_somebody(&self, rule: usize, facts: &Facts) -> bool {
        let named = &self.policy.rules[rule].when.clients;
        let mut callers = named.iter().filter_map(|name| Caller::new(name));
        match named.is_empty() {
            true => self.matches(rule, None, facts),
            false => callers.any(|caller| self.matches(rule, Some(&caller), facts)),
        }
    }

    /// Returns the indexes of the rules that match a transfer of this region, except those that only
    /// ask for a report.
    #[inline(always)]
    fn matching(
        &self,
        memo: &mut Memo,
        caller: &Caller,
        facts: &Facts,
    ) -> impl Iterator<Item = usize> + use<'_> {
        let (_, interval, of_caller) = match memo.0 {
            Some(known) if known.0 == facts.ledger => known,
            _ => *memo.0.insert(self.prepare(caller, facts.ledger)),
        };
        let masks = self.masks[interval].get().expect("they were prepared");
        masks.matching(of_caller, facts)
    }

    #[inline(never)]
    fn prepare(&self, caller: &Caller, ledger: u32) -> (u32, usize, Met) {
        let interval = self.starts.partition_point(|start| *start <= ledger) - 1;
        let rules = &self.policy.rules;
        let masks =
            self.masks[interval].get_or_init(|| Box::new(Masks::new(rules, &self.marks, ledger)));
        (ledger, interval, masks.of_caller(rules, caller))
    }

    /// Judges a single-phase, pending or outgoing transfer. `used` takes a rule's index, and returns the customer's sum
    /// so far under that rule.
    ///
    /// # Errors
    /// Returns the refusal of the first rule that refuses the transfer.
    #[inline(always)]
    pub fn transfer(
        &self,
        memo: &mut Memo,
        caller: &Caller,
        facts: &Facts,
        used: impl FnMut(usize) -> u128,
    ) -> Result<Allowed, Objection> {
        if facts.foreign_debit.is_none() {
            return self.apply(self.matching(memo, caller, facts), facts, used);
        }
        // Only a copy is borrowed here, so that the compiler can keep `facts` in registers for
        // local transfers.
        let (all, copy) = (0..self.policy.rules.len(), *facts);
        let matching = all.filter(|rule| self.matches(*rule, Some(caller), &copy));
        self.apply(matching, facts, used)
    }

    #[inline(always)]
    fn apply(
        &self,
        matching: impl Iterator<Item = usize>,
        facts: &Facts,
        mut used: impl FnMut(usize) -> u128,
    ) -> Result<Allowed, Objection> {
        let mut allowed = Allowed::default();
        for at in matching {
            let rule = &self.policy.rules[at];
            let refuse = |cause| Err(Objection { rule: at, cause });
            if rule.refuses {
                return refuse(Cause::Refused);
            }
            for field in &rule.filled {
                if field.of(facts) == 0 {
                    return refuse(Cause::NotFilled(*field));
                }
            }
            for field in &rule.empty {
                if field.of(facts) != 0 {
                    return refuse(Cause::NotEmpty(*field));
                }
            }
            if !rule.released_by.is_empty() && !facts.is_pending {
                return refuse(Cause::NotPending);
            }
            if let Some(total) = &rule.total {
                let used = used(at);
                if used.saturating_add(total.sum.of.of(facts)) > total.most {
                    return refuse(Cause::Total { used });
                }
                allowed.totals |= (at as u64) << (16 * allowed.count);
                allowed.count += 1;
            }
            allowed.sites = allowed.sites.max(rule.sites);
        }
        Ok(allowed)
    }

    /// Judges the post of a pending transfer. `facts` describes the pending transfer, with the current state of its
    /// accounts.
    ///
    /// Returns the number of sites that must store the post before the client gets its reply.
    ///
    /// # Errors
    /// Returns the refusal of the first rule that refuses the transfer, or that names other clients
    /// under `released_by`.
    pub fn post(&self, memo: &mut Memo, caller: &Caller, facts: &Facts) -> Result<u8, Objection> {
        let mut sites = 0;
        for at in self.matching(memo, caller, facts) {
            let rule = &self.policy.rules[at];
            let refuse = |cause| Err(Objection { rule: at, cause });
            if rule.refuses {
                return refuse(Cause::Refused);
            }
            if !rule.released_by.is_empty() && !names(&rule.released_by, caller) {
                return refuse(Cause::NotReleaser);
            }
            sites = sites.max(rule.sites);
        }
        Ok(sites)
    }

    /// Judges a post or a void that replaces the user data of its pending transfer. `stored` describes
    /// the pending transfer with the new data.
    ///
    /// # Errors
    /// Returns the refusal of the first rule that forbids a new value, or whose total sums a field
    /// that the post raises.
    pub fn replacement(
        &self,
        caller: &Caller,
        (pending, stored): (&Facts, &Facts),
        posts: bool,
    ) -> Result<(), Objection> {
        for (at, rule) in self.policy.rules.iter().enumerate() {
            let refuse = |cause| Err(Objection { rule: at, cause });
            let is_replaced = |field: &&Field| field.of(stored) != field.of(pending);
            if let Some(field) = rule.empty.iter().find(is_replaced)
                && self.matches(at, Some(caller), pending)
            {
                return refuse(Cause::NotEmpty(*field));
            }
            // Match the rule for any client, because the pending transfer and its post may come from different clients.
            if let Some(field) = rule.total.as_ref().map(|total| total.sum.of)
                && posts
                && field.of(stored) > field.of(pending)
                && self.matches_for_somebody(at, pending)
            {
                return refuse(Cause::Raised(field));
            }
        }
        Ok(())
    }

    /// Returns the index of the first rule that holds this transfer pending until a client named in
    /// `released_by` posts it.
    #[must_use]
    pub fn holding_rule(&self, facts: &Facts) -> Option<usize> {
        let mut holding = self.holding.iter().copied();
        holding.find(|rule| facts.is_pending && self.matches_for_somebody(*rule, facts))
    }

    /// Judges a local transfer that is in a chain with a payment to another region.
    ///
    /// # Errors
    /// Fails if a rule holds the transfer, because the remote payee cannot wait for its release.
    pub fn beside_outgoing(&self, facts: &Facts) -> Result<(), Objection> {
        let cause = Cause::HeldAbroad;
        (self.holding_rule(facts)).map_or(Ok(()), |rule| Err(Objection { rule, cause }))
    }

    /// Zeroes each user-data field of a refused transfer that a rule requires to be `empty`, so that the audit record
    /// of the refusal does not contain the forbidden data.
    pub fn erase_forbidden(&self, refusal: &mut Refusal) {
        for (at, rule) in self.policy.rules.iter().enumerate() {
            // If a right was missing, the accounts were not looked up, so any rule may match.
            let may_match = || refusal.rule.is_none() || self.matches(at, None, &refusal.facts);
            if !rule.empty.is_empty() && may_match() {
                (rule.empty.iter()).for_each(|field| field.erase(&mut refusal.facts));
            }
        }
    }
}

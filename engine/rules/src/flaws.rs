//! The checks that a policy (a compiled file of rules) must pass, both when the file is read and when a
//! node receives the policy.

use std::collections::BTreeSet;

use crate::facts::Field;
use crate::limits::{
    APPROVERS_MAX, APPROVERS_MIN, LEDGER_RULES_MAX, LEDGER_TOTALS_MAX, MARKS_MAX, NAME_BYTES_MAX,
    RULES_MAX, TOTAL_MAX,
};
use crate::numbers::{Numbers, intervals};
use crate::policy::{Conditions, Policy, Rule};
use crate::rights::Right;

/// The reason why a policy is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Flaw {
    /// The policy has too few or too many approvers, or two approvers share a name or a key.
    #[error(
        "a file needs {APPROVERS_MIN} to {APPROVERS_MAX} approvers with different keys, because nothing can replace a lost key; `quorate rules key` makes one"
    )]
    Approvers,
    /// The policy names too many marks, which are labels on accounts or owners.
    #[error("the rules name more than {MARKS_MAX} marks; let rules share them")]
    Marks,
    /// The rule with this index is invalid.
    #[error("{1}")]
    Rule(usize, RuleFlaw),
    /// The policy has values that the compiler of rule files never produces.
    #[error("the compiled rules are malformed")]
    Malformed,
}

/// The reason why a rule is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RuleFlaw {
    /// An earlier rule has the same name.
    #[error("an earlier rule has the same name; refusals name their rule, so give it another")]
    NameTaken,
    /// The rule demands nothing.
    #[error("it demands nothing; add refuse, total, filled, empty, released_by, report or sites")]
    NoDemand,
    /// The rule refuses every matching transfer, but also makes another demand.
    #[error(
        "it refuses every transfer that it matches, so its other demands mean nothing; move them to a rule of their own"
    )]
    RefusesAndMore,
    /// The rule has an exception without a condition.
    #[error("its `unless` has no condition, and would except every transfer; add one or remove it")]
    EmptyException,
    /// The rule requires the same field to be both filled and empty.
    #[error("it wants {0} both filled and empty; remove one of the two")]
    FilledAndEmpty(&'static str),
    /// A rule for outgoing transfers uses a setting that cannot be checked here, because the check needs an account or
    /// a pending transfer in the remote region.
    #[error(
        "`{0}` cannot apply to outgoing transfers, whose accounts are in another region; remove it"
    )]
    NotForOutgoing(&'static str),
    /// A rule has `payer_ledgers`, although it is not a rule for outgoing transfers.
    #[error(
        "`payer_ledgers` needs `outgoing = true`; for transfers of this region write `ledgers`"
    )]
    OnlyForOutgoing,
    /// A rule depends on `clients`, but also has this setting, which is checked on stored transfers. Stored transfers
    /// do not record their client.
    #[error(
        "`{0}` cannot depend on `clients`, because a stored transfer does not name its client; use a code instead"
    )]
    NotByClient(&'static str),
    /// With this rule, the file has too many rules.
    #[error("a file has at most {RULES_MAX} rules; join rules that have the same demands")]
    TooMany,
    /// With this rule, too many rules apply to this ledger.
    #[error(
        "ledger {0} would have more than {LEDGER_RULES_MAX} rules; name `ledgers` in the rules that need not apply to it"
    )]
    TooManyIn(u32),
    /// With this rule, too many rules of this ledger would have a total (a limit on a customer's sum).
    #[error(
        "ledger {0} would have more than {LEDGER_TOTALS_MAX} totals; name `ledgers` in the rules that need not apply to it"
    )]
    TooManyTotalsIn(u32),
}

/// Returns whether a text may name a rule, a mark, an approver, a client or a site.
#[must_use]
pub fn is_name(text: &str) -> bool {
    // These characters change the direction of text or are invisible, so they could hide a difference.
    let is_hidden = |letter| matches!(letter, '\u{ad}' | '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}');
    (1..=NAME_BYTES_MAX).contains(&text.len())
        && text.trim() == text
        && !text.contains(|letter: char| letter.is_control() || is_hidden(letter))
}

impl Policy {
    /// Checks the policy.
    ///
    /// # Errors
    /// Returns the first flaw.
    pub fn check(&self) -> Result<(), Flaw> {
        let names = BTreeSet::from_iter(self.approvers.iter().map(|one| &one.name));
        let keys = BTreeSet::from_iter(self.approvers.iter().map(|one| one.key));
        let count = self.approvers.len();
        if !(APPROVERS_MIN..=APPROVERS_MAX).contains(&count)
            || [names.len(), keys.len()] != [count; 2]
        {
            return Err(Flaw::Approvers);
        }
        if !self.is_well_formed() {
            return Err(Flaw::Malformed);
        }
        let mut names = BTreeSet::new();
        for (at, rule) in self.rules.iter().enumerate() {
            let flaw = match rule.flaw() {
                _ if at >= RULES_MAX => Some(RuleFlaw::TooMany),
                _ if !names.insert(&rule.name) => Some(RuleFlaw::NameTaken),
                flaw => flaw,
            };
            flaw.map_or(Ok(()), |flaw| Err(Flaw::Rule(at, flaw)))?;
        }
        let mut marks = Vec::new();
        self.add_marks(&mut marks);
        if marks.len() > MARKS_MAX {
            return Err(Flaw::Marks);
        }
        self.check_ledgers(false).and(self.check_ledgers(true))
    }

    /// Checks the number of rules and totals in each ledger, for local or for outgoing transfers.
    fn check_ledgers(&self, is_outgoing: bool) -> Result<(), Flaw> {
        let rules = self.rules.iter().enumerate();
        let rules = Vec::from_iter(rules.filter(|(_, rule)| rule.is_outgoing == is_outgoing));
        let starts = intervals(
            rules
                .iter()
                .filter_map(|(_, rule)| rule.when.ledgers.as_ref()),
        );
        let (mut counts, all) = (vec![(0, 0); starts.len()], Numbers::all());
        for (at, rule) in rules {
            for range in rule.when.ledgers.as_ref().unwrap_or(&all).ranges() {
                let first = starts.partition_point(|start| start < range.start());
                let end = starts.partition_point(|start| start <= range.end());
                for (start, (rules, totals)) in starts[first..end].iter().zip(&mut counts[first..])
                {
                    *rules += 1;
                    *totals += usize::from(rule.total.is_some());
                    if *rules > LEDGER_RULES_MAX {
                        return Err(Flaw::Rule(at, RuleFlaw::TooManyIn(*start.max(&1))));
                    }
                    if *totals > LEDGER_TOTALS_MAX {
                        return Err(Flaw::Rule(at, RuleFlaw::TooManyTotalsIn(*start.max(&1))));
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks the policy's individual values, as the parser of rule files does.
    fn is_well_formed(&self) -> bool {
        let clients = self.clients.as_deref().unwrap_or_default();
        let has_ledgers = |one: &crate::rights::Rights| {
            is_name(&one.client)
                && Right::ALL
                    .iter()
                    .all(|(_, right)| one.ledgers(*right).is_sound())
        };
        self.version > 0
            && self.approvers.iter().all(|one| is_name(&one.name))
            && clients.is_sorted_by(|one, next| one.client < next.client)
            && clients.iter().all(has_ledgers)
            && self
                .residency
                .sites
                .iter()
                .flatten()
                .all(|site| is_name(&site.name))
            && self.residency.attachments_to.iter().all(Numbers::is_sound)
            && self.rules.iter().all(Rule::is_well_formed)
    }

    /// Returns the index of the first rule whose per-owner limit covers ledgers in more than one Raft
    /// group. Groups share nothing, so a customer could spend up to the limit in each of them.
    /// `are_parted` says whether a set of ledgers spans groups.
    #[must_use]
    pub fn total_over(&self, are_parted: impl Fn(&Numbers) -> bool) -> Option<usize> {
        let is_of_owners =
            |rule: &Rule| rule.total.is_some_and(|total| total.sum.per.is_of_owner());
        (self.rules.iter())
            .position(|rule| is_of_owners(rule) && are_parted(&rule.customer_ledgers()))
    }
}

impl Rule {
    fn is_well_formed(&self) -> bool {
        let (mut totals, mut fields) = (self.totals(), self.filled.iter().chain(&self.empty));
        is_name(&self.name)
            && fields.all(|field| *field != Field::Count)
            && self.released_by.iter().all(|client| is_name(client))
            && totals.all(|total| total.most <= TOTAL_MAX && total.sum.calendar.is_sound())
            && self.conditions().all(Conditions::is_well_formed)
    }

    fn flaw(&self) -> Option<RuleFlaw> {
        let any = |has: fn(&Conditions) -> bool| self.conditions().any(has);
        let (is_out, is_released) = (self.is_outgoing, !self.released_by.is_empty());
        let names_clients = any(|all| !all.clients.is_empty());
        let has_more = self.total.is_some()
            || is_released
            || !(self.filled.is_empty() && self.empty.is_empty())
            || self.report.is_some()
            || self.sites > 0;
        if let Some(field) = self.filled.iter().find(|field| self.empty.contains(field)) {
            return Some(RuleFlaw::FilledAndEmpty(field.name()));
        }
        let flaws = [
            (!self.refuses && !has_more, RuleFlaw::NoDemand),
            (self.refuses && has_more, RuleFlaw::RefusesAndMore),
            (
                self.unless == Some(Conditions::default()),
                RuleFlaw::EmptyException,
            ),
            (
                is_out && any(|all| all.credit_codes.is_some()),
                RuleFlaw::NotForOutgoing("credit_codes"),
            ),
            (
                is_out && any(|all| !all.credit_marks.is_empty()),
                RuleFlaw::NotForOutgoing("credit_marks"),
            ),
            (
                is_out && self.totals().any(|total| total.sum.per.is_of_credit()),
                RuleFlaw::NotForOutgoing("per = \"credit_..\""),
            ),
            (
                is_out && is_released,
                RuleFlaw::NotForOutgoing("released_by"),
            ),
            (
                !is_out && any(|all| all.payer_ledgers.is_some()),
                RuleFlaw::OnlyForOutgoing,
            ),
            (
                names_clients && is_released,
                RuleFlaw::NotByClient("released_by"),
            ),
            (
                names_clients && self.report.is_some(),
                RuleFlaw::NotByClient("report"),
            ),
        ];
        flaws
            .into_iter()
            .find_map(|(has, flaw)| has.then_some(flaw))
    }
}

impl Conditions {
    fn is_well_formed(&self) -> bool {
        let sets = [
            &self.ledgers,
            &self.payer_ledgers,
            &self.codes,
            &self.debit_codes,
            &self.credit_codes,
        ];
        let names = [&self.debit_marks, &self.credit_marks, &self.clients];
        sets.into_iter().flatten().all(Numbers::is_sound)
            && names.into_iter().flatten().all(|name| is_name(name))
    }
}

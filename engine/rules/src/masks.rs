//! Finds the rules that match a transfer by intersecting bit masks. The time for this does not depend on the number of
//! rules.
//!
//! Each of a ledger's rules has one bit. For each kind of condition, the transfer's value selects a pair of masks. The
//! first mask has the rules whose `when` clause accepts that value, and the second has the rules whose `unless` clause
//! accepts it.

use std::ops::BitAnd;

use machine::caller::Caller;

use crate::facts::Facts;
use crate::judge::MarkBits;
use crate::numbers::{Numbers, intervals};
use crate::policy::{Conditions, Rule};

/// Two masks: the rules whose `when` clause the transfer meets so far, and the rules whose `unless` clause it meets so
/// far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Met([u64; 2]);

impl BitAnd for Met {
    type Output = Self;

    #[inline(always)]
    fn bitand(self, other: Self) -> Self {
        Self([self.0[0] & other.0[0], self.0[1] & other.0[1]])
    }
}

impl Met {
    /// Evaluates one condition for all rules. `is_met` gets three arguments: a rule's bit position, the
    /// clause (0 for `when`, 1 for `unless`), and that clause's conditions.
    fn of(rules: &[&Rule], is_met: impl Fn(usize, usize, &Conditions) -> bool) -> Self {
        let mut met = Self::default();
        for (bit, rule) in rules.iter().enumerate() {
            for (side, conditions) in rule.conditions().enumerate() {
                met.0[side] |= u64::from(is_met(bit, side, conditions)) << bit;
            }
        }
        met
    }
}

/// The masks for every value of a 16-bit code. They are in a two-level table, in which identical pages are stored once.
struct Codes {
    page_of: [u16; 256],
    pages: Vec<[u16; 256]>,
    masks: Vec<Met>,
}

impl Codes {
    fn new(rules: &[&Rule], codes: fn(&Conditions) -> Option<&Numbers>) -> Self {
        let mut starts = intervals(
            rules
                .iter()
                .flat_map(|rule| rule.conditions())
                .filter_map(codes),
        );
        starts.retain(|start| *start <= u32::from(u16::MAX));
        let met = |code: &u32| {
            Met::of(rules, |_, _, all| {
                codes(all).is_none_or(|set| set.contains(*code))
            })
        };
        let interval =
            |code: usize| (starts.partition_point(|start| *start as usize <= code) - 1) as u16;
        let mut pages: Vec<[u16; 256]> = Vec::new();
        let page_of = std::array::from_fn(|high| {
            let (first, last) = (interval(high << 8), interval(high << 8 | 255));
            if first != last {
                pages.push(std::array::from_fn(|low| interval(high << 8 | low)));
            } else if pages.last().is_none_or(|page| page[0] != first) {
                pages.push([first; 256]);
            }
            (pages.len() - 1) as u16
        });
        let masks = starts.iter().map(met).collect();
        Self {
            page_of,
            pages,
            masks,
        }
    }

    #[inline(always)]
    fn met(&self, code: u16) -> Met {
        let page = &self.pages[usize::from(self.page_of[usize::from(code >> 8)])];
        self.masks[usize::from(page[usize::from(code & 255)])]
    }
}

/// The masks for an account's marks (labels such as `frozen`). `unmarked` has the rules that require no
/// mark, and `by_mark` has, for each mark, the rules that name it.
struct Marks {
    unmarked: Met,
    by_mark: [Met; 32],
}

impl Marks {
    fn new(rules: &[&Rule], wanted: impl Fn(usize, usize) -> u32) -> Self {
        let with = |mark| Met::of(rules, |bit, side, _| wanted(bit, side) >> mark & 1 == 1);
        Self {
            unmarked: Met::of(rules, |bit, side, _| wanted(bit, side) == 0),
            by_mark: std::array::from_fn(with),
        }
    }

    #[inline(always)]
    fn met(&self, marks: u32) -> Met {
        bits(marks.into()).fold(self.unmarked, |met, mark| {
            Met([0, 1].map(|side| met.0[side] | self.by_mark[mark].0[side]))
        })
    }
}

/// Returns the positions of the bits that are set, lowest first.
#[inline(always)]
fn bits(mut mask: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let lowest = (mask != 0).then(|| mask.trailing_zeros() as usize)?;
        mask &= mask - 1;
        Some(lowest)
    })
}

#[inline(always)]
const fn bit_length(number: u128) -> usize {
    (u128::BITS - number.leading_zeros()) as usize
}

/// The masks of the rules that nodes evaluate for the transfers of one ledger.
pub(crate) struct Masks {
    /// For each bit position, the index of its rule in the policy.
    rules: Vec<usize>,
    ledger: Met,
    codes: [Codes; 3],
    marks: [Marks; 2],
    /// All values of `amount_above` in ascending order. The next field has the masks for an amount that exceeds none of
    /// these thresholds, one of them, two of them, and so on.
    thresholds: Vec<u128>,
    above: Vec<Met>,
    /// For each bit length, the number of thresholds with fewer bits. The search for an amount of
    /// that length starts at this index.
    shorter: [u8; 129],
    names_clients: bool,
}

impl Masks {
    pub(crate) fn new(all: &[Rule], marks: &[MarkBits], ledger: u32) -> Self {
        let has_ledger =
            |all: &Conditions| all.ledgers.as_ref().is_none_or(|set| set.contains(ledger));
        let applies = |rule: &Rule| {
            !rule.is_outgoing && has_ledger(&rule.when) && (rule.can_refuse() || rule.sites > 0)
        };
        let indexes = Vec::from_iter((0..all.len()).filter(|at| applies(&all[*at])));
        let rules = Vec::from_iter(indexes.iter().map(|at| &all[*at]));
        let conditions = || rules.iter().flat_map(|rule| rule.conditions());
        let mut thresholds = Vec::from_iter(conditions().filter_map(|all| all.amount_above));
        thresholds.sort_unstable();
        thresholds.dedup();
        let above = |passed: usize| {
            let is_passed = |threshold| thresholds[..passed].contains(&threshold);
            Met::of(&rules, |_, _, all| all.amount_above.is_none_or(is_passed))
        };
        Self {
            ledger: Met::of(&rules, |_, _, all| has_ledger(all)),
            codes: [
                Codes::new(&rules, |all| all.codes.as_ref()),
                Codes::new(&rules, |all| all.debit_codes.as_ref()),
                Codes::new(&rules, |all| all.credit_codes.as_ref()),
            ],
            marks: [0, 1]
                .map(|account| Marks::new(&rules, |bit, side| marks[indexes[bit]][side][account])),
            above: (0..=thresholds.len()).map(above).collect(),
            shorter: std::array::from_fn(|length| {
                thresholds.partition_point(|threshold| bit_length(*threshold) < length) as u8
            }),
            names_clients: conditions().any(|all| !all.clients.is_empty()),
            thresholds,
            rules: indexes,
        }
    }

    /// Returns the masks that depend only on the ledger and the caller. They are the same for many transfers.
    pub(crate) fn of_caller(&self, all: &[Rule], caller: &Caller) -> Met {
        if !self.names_clients {
            return self.ledger;
        }
        let rules = Vec::from_iter(self.rules.iter().map(|at| &all[*at]));
        self.ledger & Met::of(&rules, |_, _, all| all.admits(caller))
    }

    /// Returns the indexes of the rules that match a transfer, in the order of the file.
    #[inline(always)]
    pub(crate) fn matching(
        &self,
        of_caller: Met,
        facts: &Facts,
    ) -> impl Iterator<Item = usize> + use<'_> {
        let mut passed = usize::from(self.shorter[bit_length(facts.amount)]);
        while passed < self.thresholds.len() && self.thresholds[passed] < facts.amount {
            passed += 1;
        }
        let Met([when, unless]) = of_caller
            & self.codes[0].met(facts.code)
            & self.codes[1].met(facts.debit.code)
            & self.codes[2].met(facts.credit.code)
            & self.marks[0].met(facts.debit.marks)
            & self.marks[1].met(facts.credit.marks)
            & self.above[passed];
        bits(when & !unless).map(|bit| self.rules[bit])
    }
}

//! The compiled form of a file of rules. A rule's *total* is its limit on the sum of one customer's
//! transfers in a period. A *mark* is a label on an account or its owner, such as `frozen`.
//!
//! The encoding begins with one byte, which has the number of the format.
//!
//! - In format 1, an rkyv archive of [`Policy`] follows.
//! - Format 2 is for a policy that needs the cluster's format level 6. It has the count of the policy's
//!   sums as a little-endian u16, then a [`Zone`] for each sum (all zeros if the sum has none), and
//!   then the rkyv archive.
//! - Format 3 is for a policy that lets attachments leave the region, and needs level 6 too. It has a length as a
//!   little-endian u32, and then an rkyv archive of that length with the ledgers to which attachments may go. The rest
//!   of the policy follows in format 1 or 2.
//!
//! A policy is encoded in format 1 whenever possible, so that signatures over that encoding stay valid.
//! A change to the layout of any type in the rkyv archive needs a new format number, and a reader for
//! the old format.

use rkyv::rancor::Failure;
use rkyv::{Archive, Deserialize, Serialize};
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use crate::calendar::{Calendar, Every};
use crate::facts::{Facts, Field, Party};
use crate::numbers::Numbers;
use crate::residency::Residency;
use crate::rights::Rights;
use crate::zone::Zone;

const FORMAT: u8 = 1;
const LEVEL_6_FORMAT: u8 = 2;
const ATTACHMENTS_FORMAT: u8 = 3;

/// The content of one version of a region's file of rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Policy {
    /// The number of the cluster that the file is for.
    pub cluster: u64,
    /// The number of the version, which is one higher than that of the previous version.
    pub version: u64,
    /// The time from which the version is valid, in nanoseconds since the Unix epoch.
    pub from: u64,
    /// The people who may approve the next version. Two of them must sign it. The first version is signed by two of its
    /// own approvers.
    pub approvers: Vec<Approver>,
    /// The sites and the object stores that may hold the region's data.
    pub residency: Residency,
    /// The rights of the clients, sorted by name. `None` lets every client do everything.
    pub clients: Option<Vec<Rights>>,
    /// The rules, in the order of the file.
    pub rules: Vec<Rule>,
}

/// A person who may approve a version.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Approver {
    /// The name under which the audit trail records the approver.
    pub name: String,
    /// The public Ed25519 key.
    pub key: [u8; 32],
}

impl Approver {
    /// Creates an approver from a name and a public Ed25519 key.
    #[must_use]
    pub fn new(name: &str, key: [u8; 32]) -> Self {
        let name = name.to_owned();
        Self { name, key }
    }
}

/// A rule: the transfers that it matches, and what it demands of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Rule {
    /// The name, which is unique in the file.
    pub name: String,
    /// True if the rule matches only transfers that a chain sends to other regions. Otherwise it
    /// matches only transfers of this region.
    pub is_outgoing: bool,
    /// The conditions that a transfer must meet in order to match. All of them must hold.
    pub when: Conditions,
    /// The exception. A transfer that meets all of these conditions does not match.
    pub unless: Option<Conditions>,
    /// True if every matching transfer is refused.
    pub refuses: bool,
    /// The limit on the sum of the matching transfers.
    pub total: Option<Total>,
    /// The fields that must not be zero.
    pub filled: Vec<Field>,
    /// The fields that must be zero.
    pub empty: Vec<Field>,
    /// The only clients that may post the transfer. Unless the list is empty, the transfer must be
    /// pending.
    pub released_by: Vec<String>,
    /// Which transfers or sums `quorate rules report` lists for this rule. Nodes ignore this field.
    pub report: Option<Report>,
    /// The number of sites that must store the transfer before the client gets its reply, or 0.
    pub sites: u8,
    /// The status that a client gets if the rule refuses its transfer.
    pub answer: Answer,
}

/// Conditions on a transfer. A condition that is `None` or empty is always met.
#[derive(Clone, Debug, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Conditions {
    /// The transfer is in one of these ledgers.
    pub ledgers: Option<Numbers>,
    /// The payer of an outgoing transfer is in one of these ledgers.
    pub payer_ledgers: Option<Numbers>,
    /// The transfer has one of these codes.
    pub codes: Option<Numbers>,
    /// The debit account has one of these codes.
    pub debit_codes: Option<Numbers>,
    /// The credit account has one of these codes.
    pub credit_codes: Option<Numbers>,
    /// The debit account has at least one of these marks.
    pub debit_marks: Vec<String>,
    /// The credit account has at least one of these marks.
    pub credit_marks: Vec<String>,
    /// The amount is greater than this.
    pub amount_above: Option<u128>,
    /// The transfer comes from one of these callers, such as `client/cards` or `peering`.
    pub clients: Vec<String>,
}

/// A limit on the sum of one customer's transfers in one period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Total {
    /// The way in which the transfers are summed.
    pub sum: Sum,
    /// The highest sum that is within the bound.
    pub most: u128,
}

impl Total {
    /// Creates a limit of `most` on the sum of the field `of`, for each customer and period.
    #[must_use]
    pub const fn new(of: Field, per: Per, calendar: Calendar, most: u128) -> Self {
        let sum = Sum { of, per, calendar };
        Self { sum, most }
    }
}

/// A way to sum transfers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Sum {
    /// The field that is summed.
    pub of: Field,
    /// Whose transfers are summed together.
    pub per: Per,
    /// The periods, each of which begins with a sum of zero.
    pub calendar: Calendar,
}

impl Sum {
    /// Returns the key of the sum to which a transfer adds: the id of its account, or that account's
    /// owner.
    #[inline(always)]
    #[must_use]
    pub const fn customer(&self, facts: &Facts) -> u128 {
        self.per.key(self.per.party(facts))
    }

    /// Returns whether this sum can continue from the stored values of `earlier`. If this sum's
    /// calendar has a time zone, `earlier` may have a different zone or UTC offset, because the periods
    /// keep their dates.
    fn continues(&self, earlier: &Self) -> bool {
        let mut moved = *earlier;
        if self.calendar.zone.is_some() {
            (moved.calendar.zone, moved.calendar.offset_seconds) = (self.calendar.zone, 0);
        }
        *self == moved
    }

    const fn needs_level_6(&self) -> bool {
        matches!(self.of, Field::Count)
            || self.per.is_of_credit()
            || matches!(self.calendar.every, Every::Week | Every::Rolling)
            || self.calendar.zone.is_some()
    }
}

/// Says which transfers share a sum, and thus who counts as one customer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Per {
    /// Each debit account has its own sum.
    Account,
    /// All debit accounts with the same `user_data_128` share a sum.
    Owner,
    /// Each credit account has its own sum.
    CreditAccount,
    /// All credit accounts with the same `user_data_128` share a sum.
    CreditOwner,
}

impl Per {
    /// Returns the key of this account's sum, which is the account's id or its owner.
    #[inline(always)]
    #[must_use]
    pub const fn key(self, account: &Party) -> u128 {
        match self.is_of_owner() {
            true => account.owner,
            false => account.id,
        }
    }

    /// Returns the account that identifies the transfer's customer. It is either the debit account or the credit
    /// account.
    #[inline(always)]
    #[must_use]
    pub const fn party(self, facts: &Facts) -> &Party {
        match self.is_of_credit() {
            true => &facts.credit,
            false => &facts.debit,
        }
    }

    /// Returns whether the accounts of one owner share a sum.
    #[inline(always)]
    #[must_use]
    pub const fn is_of_owner(self) -> bool {
        matches!(self, Self::Owner | Self::CreditOwner)
    }

    /// Returns whether transfers are summed by their credit account, rather than by their debit
    /// account.
    #[inline(always)]
    #[must_use]
    pub const fn is_of_credit(self) -> bool {
        matches!(self, Self::CreditAccount | Self::CreditOwner)
    }
}

/// The duty to report matching transfers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Report {
    /// Every transfer is listed.
    Each,
    /// Every sum that exceeds the given bound is listed.
    Above(Total),
}

/// The status that a client gets for a refused transfer. TigerBeetle's clients know all of these statuses, and each
/// uses up the transfer's id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Answer {
    /// The status `exceeds_credits`.
    #[default]
    ExceedsCredits,
    /// The status `exceeds_debits`.
    ExceedsDebits,
    /// The status `debit_account_not_found`.
    DebitAccountNotFound,
    /// The status `credit_account_not_found`.
    CreditAccountNotFound,
    /// The status `debit_account_already_closed`.
    DebitAccountAlreadyClosed,
    /// The status `credit_account_already_closed`.
    CreditAccountAlreadyClosed,
}

impl Answer {
    /// All answers with the names of their statuses.
    pub const ALL: [(&str, Self); 6] = [
        ("exceeds_credits", Self::ExceedsCredits),
        ("exceeds_debits", Self::ExceedsDebits),
        ("debit_account_not_found", Self::DebitAccountNotFound),
        ("credit_account_not_found", Self::CreditAccountNotFound),
        (
            "debit_account_already_closed",
            Self::DebitAccountAlreadyClosed,
        ),
        (
            "credit_account_already_closed",
            Self::CreditAccountAlreadyClosed,
        ),
    ];

    /// Returns the name of the status.
    #[must_use]
    pub const fn name(self) -> &'static str {
        Self::ALL[self as usize].0
    }

    /// Returns the number of the status in TigerBeetle's protocol.
    #[must_use]
    pub const fn number(self) -> u32 {
        match self {
            Self::ExceedsCredits => 54,
            Self::ExceedsDebits => 55,
            Self::DebitAccountNotFound => 21,
            Self::CreditAccountNotFound => 22,
            Self::DebitAccountAlreadyClosed => 65,
            Self::CreditAccountAlreadyClosed => 66,
        }
    }
}

impl Rule {
    /// Returns the conditions and, if there is one, the exception.
    pub fn conditions(&self) -> impl Iterator<Item = &Conditions> {
        [&self.when].into_iter().chain(&self.unless)
    }

    /// Returns the rule's enforced limit on a customer's sum, and the threshold above which a sum is
    /// reported. Either may be absent.
    pub(crate) fn totals(&self) -> impl Iterator<Item = &Total> {
        let reported = match &self.report {
            Some(Report::Above(total)) => Some(total),
            _ => None,
        };
        self.total.iter().chain(reported)
    }

    fn totals_mut(&mut self) -> impl Iterator<Item = &mut Total> {
        let reported = match &mut self.report {
            Some(Report::Above(total)) => Some(total),
            _ => None,
        };
        self.total.iter_mut().chain(reported)
    }

    /// Returns whether this rule's total continues from the sums of `earlier`, which is a rule in an earlier version.
    #[must_use]
    pub fn continues(&self, earlier: &Self) -> bool {
        let both = self.total.as_ref().zip(earlier.total.as_ref());
        self.name == earlier.name && both.is_some_and(|(own, other)| own.sum.continues(&other.sum))
    }

    /// Returns the ledgers of the accounts that count as customers in the rule's total.
    #[must_use]
    pub fn customer_ledgers(&self) -> Numbers {
        let ledgers = match self.is_outgoing {
            true => &self.when.payer_ledgers,
            false => &self.when.ledgers,
        };
        ledgers.clone().unwrap_or_else(Numbers::all)
    }

    /// Returns whether the rule can refuse a transfer.
    #[must_use]
    pub fn can_refuse(&self) -> bool {
        let has_fields = !(self.filled.is_empty() && self.empty.is_empty());
        self.refuses || self.total.is_some() || has_fields || !self.released_by.is_empty()
    }
}

impl Policy {
    /// Returns the policy's encoding.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let Some(ledgers) = &self.residency.attachments_to else {
            return self.encode_rest();
        };
        let archive = rkyv::to_bytes::<Failure>(ledgers).expect("a policy is far below 2 GiB");
        [
            &[ATTACHMENTS_FORMAT],
            &(archive.len() as u32).to_le_bytes()[..],
            &archive,
            &self.encode_rest(),
        ]
        .concat()
    }

    fn encode_rest(&self) -> Vec<u8> {
        let archive = rkyv::to_bytes::<Failure>(self).expect("a policy is far below 2 GiB");
        if !self.sums().any(Sum::needs_level_6) {
            return [&[FORMAT], archive.as_slice()].concat();
        }
        let zone = |sum: &Sum| sum.calendar.zone.unwrap_or_else(Zone::new_zeroed);
        let zones = Vec::from_iter(self.sums().map(zone));
        let count = (zones.len() as u16).to_le_bytes();
        [&[LEVEL_6_FORMAT], &count[..], zones.as_bytes(), &archive].concat()
    }

    /// Decodes a policy. Returns `None` if the bytes are malformed or the policy fails [`Self::check`].
    #[must_use]
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut attachments_to = None;
        if let [ATTACHMENTS_FORMAT, rest @ ..] = bytes {
            let (length, rest) = rest.split_first_chunk()?;
            let archive;
            (archive, bytes) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            attachments_to = Some(rkyv::from_bytes::<Numbers, Failure>(archive).ok()?);
        }
        let (zones, archive) = match bytes {
            [FORMAT, archive @ ..] => (&[][..], archive),
            [LEVEL_6_FORMAT, low, high, rest @ ..] => {
                let count = u16::from_le_bytes([*low, *high]).into();
                <[Zone]>::ref_from_prefix_with_elems(rest, count).ok()?
            }
            _ => return None,
        };
        let mut policy = rkyv::from_bytes::<Self, Failure>(archive).ok()?;
        let totals = policy.rules.iter_mut().flat_map(Rule::totals_mut);
        for (total, zone) in totals.zip(zones) {
            total.sum.calendar.zone = Some(*zone).filter(|zone| *zone != Zone::new_zeroed());
        }
        let has_its_format = match policy.needs_level_6() {
            true => zones.len() == policy.sums().count(),
            false => bytes[0] == FORMAT,
        };
        policy.residency.attachments_to = attachments_to;
        (has_its_format && policy.check().is_ok()).then_some(policy)
    }

    fn sums(&self) -> impl Iterator<Item = &Sum> {
        let totals = self.rules.iter().flat_map(Rule::totals);
        totals.map(|total| &total.sum)
    }

    /// Returns whether the policy uses a feature that nodes below format level 6 cannot read: a count
    /// of transfers, a sum by credit account, a weekly or rolling period, a time zone, or attachments that
    /// leave the region.
    #[must_use]
    pub fn needs_level_6(&self) -> bool {
        self.sums().any(Sum::needs_level_6) || self.residency.attachments_to.is_some()
    }

    /// Adds the marks that the rules name to `marks`, which lists the marks of earlier versions. Marks that are already
    /// listed are skipped.
    pub fn add_marks(&self, marks: &mut Vec<String>) {
        let conditions = self.rules.iter().flat_map(Rule::conditions);
        for name in conditions.flat_map(|all| all.debit_marks.iter().chain(&all.credit_marks)) {
            if !marks.contains(name) {
                marks.push(name.clone());
            }
            // With this many marks the policy is refused anyway, so stop before the linear search
            // gets slow.
            if marks.len() > crate::limits::MARKS_MAX {
                return;
            }
        }
    }

    /// Returns the highest number of sites that a rule demands.
    #[must_use]
    pub fn sites_max(&self) -> u8 {
        self.rules.iter().map(|rule| rule.sites).max().unwrap_or(0)
    }
}

//! The active rules of a group.
//!
//! They are the version in force and the version that awaits activation, their *totals* (the running sums per customer
//! on which rules set limits), and the end of the audit trail.

use std::cell::Cell;
use std::sync::Arc;

use machine::caller::Caller;
use rkyv::rancor::Failure;
use rkyv::{Archive, Deserialize, Serialize};
use rules::facts::Facts;
use rules::judge::{Judge, Memo};
use rules::numbers::Numbers;
use rules::policy::Policy;
use rules::rights::Right;
use rules::trail::{Change, Hash, Refusal};

use crate::memory::id_index::IdHasher;
use crate::records::mutants::{Mutant, is_planted};
use crate::records::regime::RulesState;
use crate::tables::owner_marks::OwnerMarks;
use crate::tables::ownership::OwnLedgers;
use crate::tables::totals::{Counted, Totals};
use crate::tables::trail::TrailEnd;

/// A version of the rules that a group has accepted.
pub(crate) struct Edition {
    pub(crate) judge: Judge,
    pub(crate) hash: Hash,
    /// The serial number of each rule's table of sums, or 0 for a rule without a total.
    pub(crate) serials: Vec<u32>,
    /// The indexes of the rules that have a total.
    pub(crate) with_totals: Vec<usize>,
    pub(crate) sites_max: u8,
}

impl Edition {
    pub(crate) fn new(policy: Policy, marks: &[String], hash: Hash, serials: Vec<u32>) -> Self {
        Self {
            with_totals: (0..serials.len()).filter(|at| serials[*at] != 0).collect(),
            sites_max: policy.sites_max(),
            judge: Judge::new(policy, marks),
            hash,
            serials,
        }
    }

    #[inline]
    pub(crate) const fn policy(&self) -> &Policy {
        self.judge.policy()
    }
}

/// The rights that one caller has under the version in force.
#[derive(Clone, Default)]
pub(crate) struct Permit {
    /// The rules that restrict the caller, or `None` if it may do everything.
    restricted: Option<(Arc<Edition>, Caller)>,
    /// The right and the ledger of the last check that passed, as a cache.
    granted: Cell<Option<(Right, u32)>>,
    /// The ledgers that the group owns, if a read must be limited to them.
    own: Option<Arc<OwnLedgers>>,
}

impl Permit {
    #[inline]
    pub(crate) const fn is_restricted(&self) -> bool {
        self.restricted.is_some()
    }

    #[inline]
    pub(crate) fn allows(&self, right: Right, ledger: u32) -> bool {
        !self.is_restricted()
            || self.granted.get() == Some((right, ledger))
            || self.look_up(right, ledger)
    }

    #[inline]
    pub(crate) fn shows(&self, ledger: u32) -> bool {
        self.allows(Right::Read, ledger) && self.is_own(ledger)
    }

    /// Hides the ledgers that the group does not have.
    pub(crate) fn within(self, own: Option<Arc<OwnLedgers>>) -> Self {
        Self { own, ..self }
    }

    #[inline]
    pub(crate) fn is_own(&self, ledger: u32) -> bool {
        self.own.as_ref().is_none_or(|own| own.contains(ledger))
    }

    pub(crate) fn shows_all(&self) -> bool {
        self.allows_everywhere(Right::Read)
    }

    pub(crate) fn allows_everywhere(&self, right: Right) -> bool {
        self.ledgers(right).is_none_or(Numbers::is_all)
    }

    pub(crate) fn allows_somewhere(&self, right: Right) -> bool {
        self.ledgers(right).is_none_or(|own| !own.is_empty())
    }

    pub(crate) fn shows_each(&self, ledgers: &Numbers) -> bool {
        (self.ledgers(Right::Read)).is_none_or(|own| own.is_all() || own.covers(ledgers))
    }

    pub(crate) fn shows_any(&self, ledgers: &Numbers) -> bool {
        (self.ledgers(Right::Read)).is_none_or(|own| own.overlaps(ledgers))
    }

    /// Returns a hash of the set of ledgers that the caller may read, or 0 if the caller may read all ledgers.
    pub(crate) fn hash_of_readable(&self) -> u64 {
        let some = self.ledgers(Right::Read).filter(|own| !own.is_all());
        some.map_or(0, |own| {
            let ends = own
                .ranges()
                .flat_map(|range| [*range.start(), *range.end()]);
            xxhash_rust::xxh3::xxh3_64(&Vec::from_iter(ends.flat_map(u32::to_le_bytes))) | 1
        })
    }

    fn ledgers(&self, right: Right) -> Option<&Numbers> {
        let (edition, caller) = self.restricted.as_ref()?;
        Some(edition.policy().rights_of(caller)?.ledgers(right))
    }

    #[inline(never)]
    fn look_up(&self, right: Right, ledger: u32) -> bool {
        let is_allowed = self.ledgers(right).is_none_or(|all| all.contains(ledger));
        if is_allowed {
            self.granted.set(Some((right, ledger)));
        }
        is_allowed
    }
}

/// The state of the command that is being applied, if its entry names a caller.
pub(crate) struct Acting {
    pub(crate) caller: Caller,
    pub(crate) permit: Permit,
    pub(crate) memo: Memo,
    /// The explanation for the event that has just been refused, if a rule or a right was the cause.
    pub(crate) refusal: Option<Box<Refusal>>,
    /// The verdicts collected so far, while a dry run validates the events of an intent (a prepared
    /// part of a two-phase commit).
    pub(crate) rule_decision: Option<Box<RuleDecision>>,
    /// True if the chain in that dry run pays another region.
    pub(crate) pays_remote: bool,
}

/// The result of judging an intent's events by the rules, which is kept until the intent ends.
#[derive(Clone, Debug, Default, Archive, Serialize, Deserialize)]
pub(crate) struct RuleDecision {
    /// The only client that may resolve the intent.
    pub(crate) caller: String,
    /// The number of the version that has judged the events, or 0.
    pub(crate) version: u64,
    pub(crate) sites: u8,
    /// The transaction's transfers, in order, that count towards the rules' totals until it is posted or voided.
    pub(crate) counted: Vec<(Facts, Counted)>,
    /// The sums that depend on the intent's outcome. Each is given as the serial number of its table and its customer.
    pub(crate) sums: Vec<(u32, u128)>,
    /// The transfers that the chain sends to other regions.
    pub(crate) outgoing: Vec<Facts>,
    /// The explanation for the intent's failure, and the fingerprint of the refused event.
    pub(crate) refusal: Option<(Refusal, u64)>,
    /// True if the id under which the audit trail will index `refusal` was unused. That can be
    /// checked only during the reserve request.
    pub(crate) has_new_key: bool,
    /// The intent's *releases*, which are its posts of transfers that a rule held. A snapshot stores
    /// them separately, so that this struct is encoded as at format level 5.
    #[rkyv(with = rkyv::with::Skip)]
    pub(crate) releases: Vec<Change>,
}

/// A flag in `IntentHead::decision_bytes`. If it is set, the encoded value is a pair of the
/// `RuleDecision` and its releases.
const HAS_RELEASES: u32 = 1 << 31;

impl RuleDecision {
    /// Encodes the rule decision for a snapshot. Returns the bytes and the value for
    /// `IntentHead::decision_bytes`.
    pub(crate) fn encode(&self) -> (Vec<u8>, u32) {
        let (archive, flag) = match self.releases.is_empty() {
            true => (rkyv::to_bytes::<Failure>(self), 0),
            false => (
                rkyv::to_bytes::<Failure>(&(self.clone(), self.releases.clone())),
                HAS_RELEASES,
            ),
        };
        let archive = archive.expect("it is far below 2 GiB");
        (archive.to_vec(), archive.len() as u32 | flag)
    }

    /// Returns the length in an `IntentHead::decision_bytes`, without its flag bit.
    pub(crate) const fn bytes_of(size: u32) -> usize {
        (size & !HAS_RELEASES) as usize
    }

    /// Returns the rule decision that [`Self::encode`] has encoded, unless it is malformed.
    pub(crate) fn decode(archive: &[u8], size: u32) -> Option<Self> {
        if size & HAS_RELEASES == 0 {
            return rkyv::from_bytes::<Self, Failure>(archive).ok();
        }
        let (rule_decision, releases) =
            rkyv::from_bytes::<(Self, Vec<Change>), Failure>(archive).ok()?;
        Some(Self {
            releases,
            ..rule_decision
        })
    }
}

pub(crate) struct ActiveRules {
    pub(crate) in_force: Option<Arc<Edition>>,
    pub(crate) waiting: Option<Arc<Edition>>,
    /// The name of the mark, such as `frozen`, that each bit of an account's marks stands for.
    pub(crate) marks: Vec<String>,
    pub(crate) owner_marks: OwnerMarks,
    pub(crate) totals: Totals,
    pub(crate) trail: TrailEnd,
    /// The caller and the temporary state of the current command. It is `None` between commands,
    /// and so is not replicated.
    pub(crate) acting: Option<Acting>,
    /// The current command's posts of transfers that a rule held. They stay here until the audit trail
    /// records them.
    pub(crate) releases: Vec<Change>,
    /// The number of sites to which the log must be replicated before answers are sent. It applies to all answers since
    /// the last `take_sites`.
    pub(crate) sites: u8,
}

impl ActiveRules {
    pub(crate) fn new(hasher: IdHasher) -> Self {
        Self {
            in_force: None,
            waiting: None,
            marks: Vec::new(),
            owner_marks: OwnerMarks::new(hasher),
            releases: Vec::new(),
            totals: Totals::new(hasher),
            trail: TrailEnd::default(),
            acting: None,
            sites: 0,
        }
    }

    /// Returns whether the group has ever accepted a version.
    #[inline]
    pub(crate) const fn exists(&self) -> bool {
        self.in_force.is_some() || self.waiting.is_some()
    }

    /// Returns the version in force and the one that awaits activation, if they exist.
    pub(crate) fn editions(&self) -> impl DoubleEndedIterator<Item = &Edition> {
        self.in_force
            .iter()
            .chain(&self.waiting)
            .map(|edition| &**edition)
    }

    pub(crate) fn newest(&self) -> Option<&Edition> {
        self.editions().next_back()
    }

    /// Returns the bit of the mark with this name, if a version has ever named it.
    pub(crate) fn bit_of(&self, mark: &str) -> Option<u32> {
        Some(1 << self.marks.iter().position(|known| known == mark)?)
    }

    /// Returns the number of the version in force, or 0.
    pub(crate) fn version(&self) -> u64 {
        self.in_force
            .as_ref()
            .map_or(0, |edition| edition.policy().version)
    }

    /// Returns the time at which the waiting version comes into force.
    #[inline]
    pub(crate) fn next_switch(&self) -> Option<u64> {
        Some(self.waiting.as_ref()?.policy().from)
    }

    pub(crate) fn state(&self) -> RulesState {
        let mut state = RulesState::default();
        state.in_force.set(self.version());
        (state.trail_position, state.trail_hash) = (self.trail.position.into(), self.trail.hash);
        if let Some(newest) = self.newest() {
            state.newest.set(newest.policy().version);
            state.newest_hash = newest.hash;
        }
        state
    }

    /// Returns what a caller may do. A request without a caller is internal, and may do everything.
    pub(crate) fn permit(&self, caller: Option<Caller>) -> Permit {
        let restricts = |(edition, caller): &(&Arc<Edition>, Caller)| {
            edition.policy().rights_of(caller).is_some() && !is_planted(Mutant::RightsIgnored)
        };
        let restricted = self.in_force.as_ref().zip(caller).filter(restricts);
        Permit {
            restricted: restricted.map(|(edition, caller)| (Arc::clone(edition), caller)),
            granted: Cell::new(None),
            own: None,
        }
    }

    /// Begins a command on behalf of a caller. It is also called within a command, when a new version of the rules has
    /// just come into force.
    pub(crate) fn act_for(&mut self, caller: Caller) {
        self.acting = Some(Acting {
            caller,
            permit: self.permit(Some(caller)),
            memo: Memo::default(),
            refusal: None,
            rule_decision: None,
            pays_remote: false,
        });
    }

    /// Returns whether the caller of the current command has a right in a ledger.
    #[inline]
    pub(crate) fn allows(&self, right: Right, ledger: u32) -> bool {
        self.acting
            .as_ref()
            .is_none_or(|acting| acting.permit.allows(right, ledger))
    }

    /// Makes the answer wait for replication to as many sites as any rule demands. This is for an
    /// answer that confirms an earlier event, because the rules that matched that event are not
    /// stored.
    pub(crate) fn demand_all_sites(&mut self) {
        if !is_planted(Mutant::RepeatsSkipSites) {
            self.sites = self.sites.max(self.sites_max());
        }
    }

    /// Returns the highest number of sites to which any rule demands replication, including the rules
    /// that await activation.
    pub(crate) fn sites_max(&self) -> u8 {
        self.editions()
            .map(|edition| edition.sites_max)
            .max()
            .unwrap_or(0)
    }
}

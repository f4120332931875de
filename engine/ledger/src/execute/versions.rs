//! Accepts versions of the rules, and brings each into force at its activation time.
//!
//! - Every replica verifies the signatures itself, when it applies the entry.
//! - A version comes into force between two commands, so each event is judged by exactly one version.
//! - A later version replaces one that still awaits its activation.

use std::sync::Arc;

use rules::limits::MARKS_MAX;
use rules::policy::{Policy, Rule};
use rules::trail::{Entry, Event};
use rules::version::{Rejection, Version};

use crate::records::directory::Listing;
use crate::records::mutants::{Mutant, is_planted};
use crate::records::status::{CreateResult, PutRulesStatus};
use crate::tables::active_rules::{ActiveRules, Edition};
use crate::tables::books::Books;
use crate::tables::digest::Digest;

/// A function that checks whether a version may follow the newest version, and returns the names of its approvers.
type Approval = fn(&Version, Option<&Policy>) -> Result<Vec<String>, Rejection>;

impl Books {
    pub(crate) fn put_rules(
        &mut self,
        digest: &mut Digest,
        encoded: &&[u8],
        at: u64,
    ) -> CreateResult {
        let approval = match self.features.strict_rules {
            true => Version::follows_with_proofs,
            false => Version::follows,
        };
        CreateResult::new(
            at,
            self.accept_version(digest, encoded, approval, at).number(),
        )
    }

    /// Executes `adopt_rules`, which copies a version from group 0. Format level 6 adds checks of the approvers' keys.
    ///
    /// They are skipped here, because group 0 may have accepted the version at a lower level.
    pub(crate) fn adopt_rules(
        &mut self,
        digest: &mut Digest,
        encoded: &&[u8],
        at: u64,
    ) -> CreateResult {
        CreateResult::new(
            at,
            self.accept_version(digest, encoded, Version::follows, at)
                .number(),
        )
    }

    /// Accepts a version at the time `at`, unless it is invalid or does not follow the newest one.
    fn accept_version(
        &mut self,
        digest: &mut Digest,
        encoded: &[u8],
        approval: Approval,
        at: u64,
    ) -> PutRulesStatus {
        let is_readable =
            |one: &Version| self.features.strict_rules || !one.policy().needs_level_6();
        let Some(version) = Version::decode(encoded).filter(is_readable) else {
            return PutRulesStatus::Malformed;
        };
        let (newest, hash) = (self.rules.newest(), version.hash());
        if newest.is_some_and(|newest| newest.hash == hash) {
            return PutRulesStatus::Exists;
        }
        let approved_by = match approval(&version, newest.map(Edition::policy)) {
            Ok(names) => names,
            Err(Rejection::Number(_)) => return PutRulesStatus::NotTheNextVersion,
            Err(_) if is_planted(Mutant::SignaturesIgnored) => Vec::new(),
            Err(_) => return PutRulesStatus::TooFewSignatures,
        };
        let (policy, mut marks) = (version.policy(), self.rules.marks.clone());
        // No rule may sum an owner's transfers over ledgers in different groups. The command-line tool
        // checks this too, but a split may have begun since then.
        let directory = self.ownership.listing.as_ref().map(Listing::newest);
        if directory.is_some_and(|it| policy.total_over(|ledgers| it.parts(ledgers)).is_some()) {
            return PutRulesStatus::Malformed;
        }
        policy.add_marks(&mut marks);
        if marks.len() > MARKS_MAX {
            return PutRulesStatus::TooManyMarks;
        }
        let serials = policy
            .rules
            .iter()
            .map(|rule| self.rules.table_for(rule))
            .collect();
        self.rules.waiting = Some(Arc::new(Edition::new(
            policy.clone(),
            &marks,
            hash,
            serials,
        )));
        self.rules.marks = marks;
        self.rules.drop_unused_tables();
        let encoded = encoded.to_vec();
        let entry = self.rules.entry(Event::Version {
            encoded,
            approved_by,
        });
        self.append_record(digest, policy.version, at, &entry);
        self.switch_rules(digest, at);
        PutRulesStatus::Created
    }

    /// Brings the waiting version into force if its activation time is not after `at`. Returns true if it did.
    #[inline]
    pub(crate) fn switch_rules(&mut self, digest: &mut Digest, at: u64) -> bool {
        let Some(from) = self.rules.next_switch().filter(|from| *from <= at) else {
            return false;
        };
        let edition = self.rules.waiting.take().expect("it is due");
        for (rule, serial) in edition.policy().rules.iter().zip(&edition.serials) {
            (rule.total).inspect(|total| self.rules.totals.set_sum(*serial, total.sum, at));
        }
        self.rules.in_force = Some(edition);
        self.rules.drop_unused_tables();
        if let Some(acting) = &self.rules.acting {
            self.rules.act_for(acting.caller);
        }
        let entry = Entry::new("", Event::Switch { from });
        self.append_record(digest, self.rules.version(), at, &entry);
        true
    }

    /// If this group has rules and was restored into `cluster` from another cluster, returns that other
    /// cluster. It returns `None` once `cluster` is recorded as the origin of the history. Below format
    /// level 6 no origin is recorded, so the cluster named in the rules counts as the origin.
    pub(crate) fn restored_from(&self, cluster: u64) -> Option<u64> {
        let (old, newest) = (self.transfers.rows().old(), self.rules.newest()?);
        let from = (old.origin).map_or(newest.policy().cluster, |origin| origin.cluster.get());
        (self.features.origins && from != cluster).then_some(from)
    }

    pub(crate) fn append_record(
        &mut self,
        digest: &mut Digest,
        version: u64,
        at: u64,
        entry: &Entry,
    ) {
        self.rules
            .trail
            .append(&mut self.transfers, version, at, entry);
        digest.recorded(&self.rules.trail.hash);
    }

    /// Appends an event to the audit trail in the name of the current command's caller, if the group
    /// has rules.
    pub(crate) fn record(&mut self, digest: &mut Digest, at: u64, event: impl FnOnce() -> Event) {
        if self.rules.exists() {
            self.append_record(digest, self.rules.version(), at, &self.rules.entry(event()));
        }
    }
}

impl ActiveRules {
    fn entry(&self, event: Event) -> Entry {
        let acting = self.acting.as_ref();
        Entry::new(acting.map_or("", |acting| acting.caller.as_str()), event)
    }

    /// Returns the serial number of the table of running totals for a rule in a new version, or 0 if the rule limits no
    /// total. A rule keeps its table if its name and its way of summing are unchanged.
    fn table_for(&mut self, rule: &Rule) -> u32 {
        let Some(total) = rule.total else {
            return 0;
        };
        let kept = self.editions().find_map(|edition| {
            let is_same = |old| rule.continues(old);
            Some(edition.serials[edition.policy().rules.iter().position(is_same)?])
        });
        kept.filter(|_| !is_planted(Mutant::VersionResetsTotals))
            .unwrap_or_else(|| {
                self.totals.serial_last += 1;
                self.totals.add_table(self.totals.serial_last, total.sum);
                self.totals.serial_last
            })
    }

    fn drop_unused_tables(&mut self) {
        let used = Vec::from_iter(
            self.editions()
                .flat_map(|edition| &edition.serials)
                .copied(),
        );
        self.totals.keep_tables(|serial| used.contains(&serial));
    }
}

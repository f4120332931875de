//! The part of a snapshot that holds a group's versions of the rules and the end of its audit trail.
//!
//! It is an rkyv archive of [`SavedRules`]. The customers' running totals, on which the rules set limits, follow in a
//! section of their own, table by table.

use std::sync::Arc;

use rkyv::rancor::Failure;
use rkyv::{Archive, Deserialize, Serialize};
use rules::limits::MARKS_MAX;
use rules::policy::Policy;
use rules::trail::Hash;

use crate::tables::active_rules::{ActiveRules, Edition};
use crate::tables::books::Books;
use crate::tables::trail::TrailEnd;

/// The maximum size of the rkyv archive in bytes, which is enough for two versions of the rules.
pub(crate) const SAVED_RULES_BYTES_MAX: usize = 2 << 20;

#[derive(Archive, Serialize, Deserialize)]
struct SavedEdition {
    policy: Vec<u8>,
    hash: Hash,
    serials: Vec<u32>,
}

/// A group's rules in the form in which a snapshot stores them.
#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct SavedRules {
    /// The version of the rules in force, and the one that awaits activation.
    editions: [Option<SavedEdition>; 2],
    marks: Vec<String>,
    trail: TrailEnd,
    /// The number of the audit trail's rows that have no id.
    pub(crate) trail_rows: u64,
    serial_last: u32,
    /// The serial number and the length of each table of sums. The second value is a number of pending-transfer slots.
    ///
    /// For each of these slots, the snapshot records which running totals include the transfer.
    pub(crate) sizes: (Vec<(u32, u64)>, u64),
}

impl SavedRules {
    /// Serializes a group's rules. The result is empty if the group has none.
    pub(crate) fn encode(books: &Books) -> Vec<u8> {
        let active_rules = &books.rules;
        if !active_rules.exists() {
            return Vec::new();
        }
        let save = |edition: &Arc<Edition>| SavedEdition {
            policy: edition.policy().encode(),
            hash: edition.hash,
            serials: edition.serials.clone(),
        };
        let saved = Self {
            editions: [&active_rules.in_force, &active_rules.waiting]
                .map(|edition| edition.as_ref().map(save)),
            marks: active_rules.marks.clone(),
            trail: active_rules.trail,
            trail_rows: books.transfers.counts().trail,
            serial_last: active_rules.totals.serial_last,
            sizes: active_rules.totals.sizes(),
        };
        rkyv::to_bytes::<Failure>(&saved)
            .expect("it is far below 2 GiB")
            .into_vec()
    }

    /// Restores the rules from an archive, with empty tables of sums. Returns `None` if it is malformed.
    pub(crate) fn restore(archive: &[u8], active_rules: &mut ActiveRules) -> Option<Self> {
        let saved = rkyv::from_bytes::<Self, Failure>(archive).ok()?;
        let mut editions = [None, None];
        for (edition, one) in editions.iter_mut().zip(&saved.editions) {
            let Some(one) = one else { continue };
            let (policy, mut marks) = (Policy::decode(&one.policy)?, saved.marks.clone());
            policy.add_marks(&mut marks);
            let is_sound = marks == saved.marks
                && marks.len() <= MARKS_MAX
                && one.serials.len() == policy.rules.len();
            is_sound.then_some(())?;
            for (rule, serial) in policy.rules.iter().zip(&one.serials) {
                (rule.total.is_some() == (*serial != 0) && *serial <= saved.serial_last)
                    .then_some(())?;
                rule.total
                    .inspect(|total| active_rules.totals.add_table(*serial, total.sum));
            }
            *edition = Some(Arc::new(Edition::new(
                policy,
                &marks,
                one.hash,
                one.serials.clone(),
            )));
        }
        [active_rules.in_force, active_rules.waiting] = editions;
        (active_rules.marks, active_rules.trail) = (saved.marks.clone(), saved.trail);
        active_rules.totals.serial_last = saved.serial_last;
        let has_whole_rings = |(serial, rows): &(u32, u64)| {
            let table = active_rules.totals.table(*serial);
            table.is_some_and(|one| rows.is_multiple_of(one.sum.calendar.periods_summed().into()))
        };
        let is_sound =
            saved.serial_last < u32::MAX / 2 && saved.sizes.0.iter().all(has_whole_rings);
        (active_rules.exists() && is_sound).then_some(saved)
    }
}

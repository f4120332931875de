//! Checks many ids at once against the top-level index volumes (roots). A new random id needs no
//! further lookup.
//!
//! The Bloom filter rules out most ids, for the roots that it covers. The remaining ids are looked up in key order, so
//! that consecutive lookups read the same file. The lookups run in groups, and each group's table slots are prefetched
//! together.

use std::sync::Arc;

use foundation::executor::Shared;
use rows::prefetch::prefetch;
use rows::widest;

use crate::mutants::{Mutant, is_planted};
use crate::volumes::head::{Head, IdRange};
use crate::volumes::names::Table;
use crate::volumes::pages::Page;
use crate::volumes::reader::Reader;
use crate::volumes::table::{self, SLOT_BYTES, SLOTS};

/// The number of ids whose slots are prefetched together.
pub const TOGETHER: usize = u64::BITS as usize;

/// The result of checking one id against the index volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// No volume has the id.
    Absent,
    /// A page was not in the cache, so the id must be checked again.
    Unknown,
    /// A volume may have the id, or a lost volume may have had it.
    Maybe,
}

/// An id that is being checked against the index volumes.
struct Candidate {
    key: u64,
    /// The id's position in the caller's list.
    position: u32,
    verdict: Verdict,
    is_suspect: bool,
}

/// Returns a range that contains all increasing ids of these volumes. Such ids are neither in the id
/// tables nor in the Bloom filter.
fn band_of(roots: &[Arc<Head>]) -> IdRange {
    (roots.iter()).fold(IdRange::EMPTY, |all, root| all.joined(root.summary.band))
}

impl Reader {
    /// Returns a bitmap of the ids that the Bloom filter alone proves absent from the rows before
    /// `end`. It takes up to [`TOGETHER`] ids, and reads no page.
    pub fn rule_out(&self, ids: &[u128], end: usize) -> u64 {
        let (Some(filter), Some(first)) =
            (self.filter.as_ref().map(Shared::lock), self.roots.first())
        else {
            return 0;
        };
        if end > self.first_row_of(filter.chapters).min(self.trusted_rows()) {
            return 0;
        }
        let (seed, band, mut keys) = (
            first.summary.seed.get(),
            band_of(&self.roots),
            [0; TOGETHER],
        );
        let absent = widest!({
            for (key, id) in keys.iter_mut().zip(ids) {
                *key = table::id_key(*id, seed);
            }
            keys[..ids.len()]
                .iter()
                .for_each(|key| filter.prefetch(*key));
            let mut absent = 0_u64;
            for (at, (key, id)) in keys.iter().zip(ids).enumerate() {
                absent |= u64::from(!filter.may_have(*key) & !band.contains(*id)) << at;
            }
            absent
        });
        self.hits
            .update(|hits| hits + u64::from(absent.count_ones()));
        absent
    }

    /// Returns a verdict for each id, which says whether old history may contain the id. Each id is paired with the
    /// first row to search, and all searches stop at the row `end`.
    pub fn sift(&self, ids: &[(u128, usize)], end: usize) -> Vec<Verdict> {
        let skipped = usize::from(is_planted(Mutant::RootSkipped) && self.roots.len() > 1);
        let roots = &self.roots[skipped..];
        let seed = roots.first().map_or(0, |root| root.summary.seed.get());
        let band = band_of(roots);
        let from = ids.iter().map(|(_, from)| *from).min().unwrap_or(0);
        let matters = |root: &&Arc<Head>| {
            let rows = self.rows_of(root.volume);
            root.summary.tables[0].entries > 0 && from < rows.end && rows.start < end
        };
        let lists = Vec::from_iter(roots.iter().filter(matters));
        let mut verdicts = vec![Verdict::Absent; ids.len()];
        let mut candidates = Vec::new();
        for (position, &(id, _)) in (0..).zip(ids) {
            if band.contains(id) && roots.iter().any(|root| root.summary.band.contains(id))
                || self.losses.has_gap_around(id)
            {
                verdicts[position as usize] = Verdict::Maybe;
            } else if lists.iter().any(|root| root.summary.listed.contains(id)) {
                verdicts[position as usize] = Verdict::Unknown;
                let (key, verdict) = (table::id_key(id, seed), Verdict::Absent);
                candidates.push(Candidate {
                    key,
                    position,
                    verdict,
                    is_suspect: false,
                });
            }
        }
        let (suspects, covered) = self.take_suspects(&mut candidates);
        let later = lists.partition_point(|root| root.volume.chapters().end <= covered);
        self.sift_all(suspects, &lists, &mut verdicts);
        self.sift_all(candidates, &lists[later..], &mut verdicts);
        verdicts
    }

    /// Removes and returns the candidates that the Bloom filter does not rule out. It also returns
    /// the number of chapters that the filter covers.
    fn take_suspects(&self, candidates: &mut Vec<Candidate>) -> (Vec<Candidate>, u64) {
        let Some(filter) = self.filter.as_ref().map(Shared::lock) else {
            return (Vec::new(), 0);
        };
        for group in candidates.chunks_mut(TOGETHER) {
            group.iter().for_each(|one| filter.prefetch(one.key));
            for one in group {
                one.is_suspect = filter.may_have(one.key);
            }
        }
        let suspects = Vec::from_iter(candidates.extract_if(.., |one| one.is_suspect));
        self.hits.update(|hits| hits + candidates.len() as u64);
        (suspects, filter.chapters)
    }

    fn sift_all(
        &self,
        mut candidates: Vec<Candidate>,
        roots: &[&Arc<Head>],
        verdicts: &mut [Verdict],
    ) {
        if !roots.is_empty() {
            candidates.sort_unstable_by_key(|candidate| candidate.key);
        }
        for group in candidates.chunks_mut(TOGETHER) {
            if !roots.is_empty() && self.is_saturated() {
                break;
            }
            roots.iter().for_each(|root| self.sift_group(root, group));
            for candidate in group {
                verdicts[candidate.position as usize] = candidate.verdict;
            }
        }
    }

    fn sift_group(&self, root: &Head, group: &mut [Candidate]) {
        let layout = root.summary.layout(Table::Ids);
        // A bitmap of the candidates whose table slots are not cached, or are on a later page.
        let mut left = 0_u64;
        let cache = self.cache.lock();
        let mut locations: [(Option<&Page>, usize); TOGETHER] = [(None, 0); TOGETHER];
        let mut open = (u64::MAX, None);
        for (candidate, location) in group.iter().zip(&mut locations) {
            let (piece, slot) = layout.locate(candidate.key);
            if piece != open.0 {
                open = (
                    piece,
                    cache.get((self.owner, root.volume.piece_file(Table::Ids, piece))),
                );
            }
            *location = (
                open.1.and_then(|file| file.page(slot / SLOTS)),
                slot % SLOTS,
            );
            if let Some(page) = location.0 {
                prefetch(&page[location.1 * SLOT_BYTES]);
                prefetch(&page[(location.1 + 8).min(SLOTS) * SLOT_BYTES]);
            }
        }
        for (at, (candidate, (page, slot))) in group.iter_mut().zip(locations).enumerate() {
            match page.and_then(|page| table::search(page, slot, candidate.key)) {
                Some(0) => {}
                Some(_) => candidate.verdict = Verdict::Maybe,
                None => left |= 1 << at,
            }
        }
        drop(cache);
        let served = group.len() as u64 - u64::from(left.count_ones());
        self.hits.update(|hits| hits + served);
        while left != 0 {
            let (candidate, misses) = (&mut group[left.trailing_zeros() as usize], self.misses());
            left &= left - 1;
            if self.probe(root.volume, &root.summary, Table::Ids, candidate.key) != 0 {
                candidate.verdict = Verdict::Maybe;
            } else if self.misses() != misses {
                candidate.verdict = candidate.verdict.max(Verdict::Unknown);
            }
        }
    }
}

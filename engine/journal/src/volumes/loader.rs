//! Loads pages of old history into the cache after readers have had cache misses.
//!
//! - Each page is requested from the disk, the stores and the peers in turn, until a copy passes its check.
//! - Reads from the disk never queue behind those from elsewhere, so an unreachable store delays
//!   only the readers that need it.
//! - The pages that a write needs are requested from the disk at once. Pages for queries are
//!   requested a few at a time, so that neither a write nor the log queues behind them, and no pass
//!   of the event loop has many to verify.
//! - A page that no source has is not requested again for a short time, and reads that need it fail during that time.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use machine::old_history::{Conditions, FileAnswer, FileOrder, PEER_READ_BYTES, Source, Wait};

use crate::volumes::cache::Cache;
use crate::volumes::head::Head;
use crate::volumes::names::Volume;
use crate::volumes::pages::{Check, PAGE_BYTES};

/// The number of reads from stores and peers that one group has in flight at most.
const REMOTE_READS_MAX: usize = 64;

/// Pages for queries wait while a group has this many disk reads in flight.
const DISK_READS_MAX: usize = 2;

/// The nanoseconds after which a read fails if none of its pages has arrived.
const LOAD_TIMEOUT_NS: u64 = 5_000_000_000;

/// The nanoseconds after which a slow disk read is reported as a wait for the object store, because the
/// index volumes may first have to be fetched from there. It is shorter than a client's retry interval.
const DISK_TIMEOUT_NS: u64 = 1_000_000_000;

/// The nanoseconds to wait before a page is requested again, after all sources have failed to provide it.
const REST_NS: u64 = 200_000_000;

/// Returns the sources that may have a file, in the order in which they are tried.
pub(super) fn sources(conditions: &Conditions) -> impl Iterator<Item = Source> + use<> {
    let stores = [
        Some(Source::Disk),
        conditions.has_store.then_some(Source::Store),
        (conditions.has_previous_store).then_some(Source::PreviousStore),
    ];
    (stores.into_iter().flatten()).chain((0..conditions.peers).map(Source::Peer))
}

/// The number of a file, and the first page of a part of it.
pub(super) type Part = (u64, u64);

/// The data that must be loaded after a cache miss.
#[derive(Clone)]
pub(super) enum Wanted {
    /// The head file of the index volume whose last chapter has this checksum.
    Head(u128),
    /// This many pages, or fewer at the end of the file.
    Pages(usize, Check),
}

struct Load {
    volume: Volume,
    wanted: Wanted,
    /// The number of sources that have failed.
    tried: usize,
    /// The time of the first request or, once all sources have failed, of the last failure.
    since: u64,
    has_failed: bool,
}

/// The cache misses of one attempt to read old history.
#[derive(Debug, Default)]
pub struct Missed {
    pub(super) parts: Vec<Part>,
    /// If the read needs an index that is not built yet, the number of chapters (files of old rows) that
    /// must be indexed first.
    pub(super) chapters: Option<u64>,
    pub(super) since: u64,
    /// True if the reader needs rows whose loss was accepted.
    pub(super) is_lost: bool,
}

impl Missed {
    pub(crate) const fn is_lost(&self) -> bool {
        self.is_lost
    }

    /// Returns whether the attempt has found all that it needed.
    pub const fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.chapters.is_none() && !self.is_lost
    }
}

#[derive(Default)]
pub(super) struct Loader {
    loads: BTreeMap<Part, Load>,
    /// The parts that have not been requested from the disk yet. This field has those that writes wait for, and the
    /// next has those for queries.
    urgent: Vec<Part>,
    local: VecDeque<Part>,
    remote: VecDeque<Part>,
    failed: VecDeque<Part>,
    /// The part and the source of each request in flight, by token.
    in_flight: BTreeMap<u64, (Part, Source)>,
    remote_in_flight: usize,
    /// An index volume for which a page could not be read from the disk.
    pub(super) suspect: Option<Volume>,
    /// The files for which a page could not be read from the object store.
    pub(super) store_suspects: Vec<u64>,
    pub(super) disk_reads: u64,
    pub(super) remote_reads: u64,
    pub(super) remote_bytes: u64,
}

impl Loader {
    pub(super) fn want(&mut self, part: Part, volume: Volume, wanted: Wanted, now: u64) {
        self.loads.entry(part).or_insert_with(|| {
            self.local.push_back(part);
            Load {
                volume,
                wanted,
                tried: 0,
                since: now,
                has_failed: false,
            }
        });
    }

    /// Gives the pages that a write waits for priority over those for queries.
    pub(super) fn hurry(&mut self, missed: &Missed) {
        let mut own = missed.parts.clone();
        own.sort_unstable();
        self.local.retain(|part| {
            let is_own = own.binary_search(part).is_ok();
            self.urgent.extend(is_own.then_some(*part));
            !is_own
        });
    }

    /// Returns whether a reader must still wait. `chapters` is the number of chapters that the index
    /// volumes cover.
    pub(super) fn wait_of(&self, missed: &Missed, chapters: u64, waited: u64) -> Wait {
        let loads = missed.parts.iter().filter_map(|part| self.loads.get(part));
        let waits = loads.clone().next().is_some() || missed.chapters > Some(chapters);
        match waits {
            _ if missed.is_lost => Wait::Failed,
            false => Wait::None,
            true if waited > LOAD_TIMEOUT_NS => Wait::Failed,
            true if loads.clone().any(|load| load.has_failed) => Wait::Failed,
            true if waited > DISK_TIMEOUT_NS => Wait::Remote,
            true if loads.clone().any(|load| load.tried > 0) => Wait::Remote,
            true => Wait::Disk,
        }
    }

    /// Passes the requests that are due to `submit`, which returns their tokens.
    pub(super) fn advance(
        &mut self,
        conditions: &Conditions,
        mut submit: impl FnMut(u64, FileOrder) -> u64,
    ) {
        let now = conditions.now;
        let has_rested = |part: &mut Part| self.loads[part].since + REST_NS <= now;
        let rested = Vec::from_iter(core::iter::from_fn(|| self.failed.pop_front_if(has_rested)));
        for part in rested {
            self.loads.remove(&part);
        }
        while let Some(part) = self.next_part() {
            let load = self.loads.get_mut(&part).expect("queued parts have loads");
            let source = sources(conditions).nth(load.tried);
            let Some(source) = source.filter(|_| now <= load.since + LOAD_TIMEOUT_NS) else {
                (load.since, load.has_failed) = (now, true);
                self.failed.push_back(part);
                continue;
            };
            let read = FileOrder::Read {
                source,
                offset: part.1 * PAGE_BYTES as u64,
                bytes: match load.wanted {
                    Wanted::Head(_) => PEER_READ_BYTES,
                    Wanted::Pages(count, _) => count * PAGE_BYTES,
                },
            };
            self.remote_in_flight += usize::from(source != Source::Disk);
            self.in_flight.insert(submit(part.0, read), (part, source));
        }
    }

    fn next_part(&mut self) -> Option<Part> {
        let has_room = self.remote_in_flight < REMOTE_READS_MAX;
        let is_disk_free = self.in_flight.len() - self.remote_in_flight < DISK_READS_MAX;
        (self.urgent.pop())
            .or_else(|| self.local.pop_front_if(|_| is_disk_free))
            .or_else(|| self.remote.pop_front_if(|_| has_room))
    }

    pub(super) fn is_in_flight(&self, token: u64) -> bool {
        self.in_flight.contains_key(&token)
    }

    /// Handles the answer to one of the loader's requests, and puts intact pages into the cache.
    pub(super) fn answer(&mut self, token: u64, answer: FileAnswer, owner: u64, cache: &mut Cache) {
        let Some((part, source)) = self.in_flight.remove(&token) else {
            return;
        };
        let bytes = answer.unwrap_or_default();
        if source == Source::Disk {
            self.disk_reads += u64::from(!bytes.is_empty());
        } else {
            self.remote_in_flight -= 1;
            self.remote_reads += 1;
            self.remote_bytes += bytes.len() as u64;
        }
        let mut load = self.loads.remove(&part).expect("asked parts have loads");
        if load.take(part, bytes, owner, cache).is_none() {
            match source {
                Source::Disk => self.suspect = Some(load.volume),
                Source::Store => self.store_suspects.push(part.0),
                _ => {}
            }
            load.tried += 1;
            self.loads.insert(part, load);
            self.remote.push_back(part);
        }
    }
}

impl Load {
    /// Puts the bytes into the cache, or returns `None` if they are not the whole and intact part.
    fn take(&self, part: Part, bytes: Vec<u8>, owner: u64, cache: &mut Cache) -> Option<()> {
        let (file, first) = part;
        match &self.wanted {
            Wanted::Head(seal) => {
                let head = Head::parse(self.volume, &bytes);
                let head = head.filter(|head| head.summary.seal == *seal)?;
                cache.put_head((owner, file), Arc::new(head));
            }
            Wanted::Pages(count, check) => {
                let left = || check.pages(&bytes).saturating_sub(first);
                let is_whole = check.passes(file, first, &bytes)
                    && bytes.len().div_ceil(PAGE_BYTES) as u64 == left().min(*count as u64);
                is_whole.then_some(())?;
                cache.put((owner, file), first as usize, bytes);
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pages_of_a_write_overtake_those_of_reads() {
        let (mut loader, mut files) = (Loader::default(), Vec::new());
        let mut advance = |loader: &mut Loader| {
            let before = files.len();
            loader.advance(&Conditions::default(), |file, _| {
                files.push(file);
                file
            });
            files[before..].to_vec()
        };
        for file in 0..100 {
            loader.want((file, 0), Volume::new(1, 0), Wanted::Head(0), 0);
        }
        assert_eq!(advance(&mut loader), [0, 1]);
        loader.hurry(&Missed {
            parts: vec![(70, 0), (1, 0), (50, 0), (60, 0)],
            ..Missed::default()
        });
        assert_eq!(advance(&mut loader), [70, 60, 50]);
        for file in [0, 1, 50, 60] {
            loader.answer(file, Ok(Vec::new()), 0, &mut Cache::default());
        }
        assert_eq!(advance(&mut loader), [2]);
    }
}

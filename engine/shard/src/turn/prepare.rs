//! Prepares the unpacked payloads of packed entries in advance, so that the apply stage seldom has to unpack one.
//!
//! A leader keeps the original of each payload that it packs. A follower offers a large entry to a worker, which
//! unpacks it on an idle processor while the entry waits for its quorum.
//!
//! - The core never waits for the worker. If no payload is ready, it unpacks the entry itself.
//! - The prepared entries are kept in a list. An entry is identified by the address of its packed bytes, which stay
//!   allocated while the entry is listed.
//! - Few entries are listed, and none for long, because they keep receive buffers in use.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use machine::ids::Time;
use wal::archive::Work;

use crate::group::entry::Entry;

/// The maximum number of entries in the list of prepared entries.
const LISTED_MAX: usize = 16;
/// The maximum number of buffers for the worker, which also limits its queue.
const JOBS_MAX: usize = 8;
/// The size in bytes from which unpacking a payload takes several times as long as waking the worker.
const OFFERED_BYTES_MIN: usize = 512 * 1024;
/// The time after which a prepared entry is dropped from the list, in nanoseconds. The limit is needed because the
/// entry may never be applied.
const LISTED_NS: u64 = 1_000_000_000;

/// The payloads that one core has prepared for entries which it has yet to apply.
#[derive(Default)]
pub(crate) struct Preparation {
    listed: VecDeque<Listed>,
    /// All jobs for the worker. A job is free if nothing else holds a reference to it.
    jobs: Vec<Arc<Mutex<Job>>>,
    /// The jobs that have not been passed to the worker yet.
    unoffered: Vec<Arc<Mutex<Job>>>,
    /// The buffer from which the core reads an unpacked payload.
    room: Vec<u8>,
}

struct Listed {
    packed: Bytes,
    since: Time,
    plain: Plain,
}

enum Plain {
    Kept(Bytes),
    Offered(Arc<Mutex<Job>>),
}

/// An entry for the worker, and the buffer into which it is unpacked.
#[derive(Default)]
struct Job {
    /// The entry, until the worker has unpacked it or the core has taken it back.
    entry: Option<Entry>,
    room: Vec<u8>,
}

impl Preparation {
    /// Keeps the original payload that a leader has packed into `packed`, if there is room.
    pub(crate) fn keep(&mut self, packed: &Bytes, plain: Bytes, now: Time) {
        if self.listed.len() < LISTED_MAX {
            self.list(packed, Plain::Kept(plain), now);
        }
    }

    /// Creates a job that unpacks a newly appended entry on the worker thread, if the entry is large
    /// enough.
    #[inline]
    pub(crate) fn appended(&mut self, entry: &Entry, now: Time) {
        let is_large = entry.head.is_packed() && entry.plain_bytes() >= OFFERED_BYTES_MIN;
        if is_large
            && self.listed.len() < LISTED_MAX
            && self.position(entry).is_none()
            && let Some(job) = self.free_job(entry)
        {
            self.unoffered.push(Arc::clone(&job));
            self.list(&entry.payload, Plain::Offered(job), now);
        }
    }

    /// Passes the new jobs to the worker through `to`, and drops the entries that have waited too long.
    pub(crate) fn offer(&mut self, now: Time, mut to: impl FnMut(Work)) {
        let is_stale = |listed: &mut Listed| now.since(listed.since) > LISTED_NS;
        while self.listed.pop_front_if(is_stale).is_some() {}
        for job in self.unoffered.drain(..) {
            to(Box::new(move || {
                if let Ok(mut job) = job.try_lock()
                    && let Some(entry) = job.entry.take()
                {
                    _ = entry.plain(&mut job.room);
                }
            }));
        }
    }

    /// Calls `read` with an entry's unpacked payload, exactly as the client sent it.
    #[inline]
    pub(crate) fn with_plain<T>(&mut self, entry: &Entry, read: impl FnOnce(&[u8]) -> T) -> T {
        let listed = self.position(entry).and_then(|at| self.listed.remove(at));
        match listed.map(|listed| listed.plain) {
            Some(Plain::Kept(plain)) => {
                debug_assert!(*plain == *entry.plain(&mut self.room), "the log has it");
                read(&plain)
            }
            Some(Plain::Offered(job)) if self.take_back(&job) => {
                read(&self.room[..entry.plain_bytes()])
            }
            _ => read(entry.plain(&mut self.room)),
        }
    }

    fn list(&mut self, packed: &Bytes, plain: Plain, since: Time) {
        self.listed.push_back(Listed {
            packed: packed.clone(),
            since,
            plain,
        });
    }

    fn position(&self, entry: &Entry) -> Option<usize> {
        entry.head.is_packed().then_some(())?;
        let is_own = |listed: &Listed| std::ptr::eq(&listed.packed[..], &entry.payload[..]);
        self.listed.iter().position(is_own)
    }

    /// Gives an entry to a free job, if there is one.
    fn free_job(&mut self, entry: &Entry) -> Option<Arc<Mutex<Job>>> {
        let is_free = |job: &Arc<Mutex<Job>>| Arc::strong_count(job) == 1;
        if self.jobs.len() < JOBS_MAX && !self.jobs.iter().any(is_free) {
            self.jobs.push(Arc::default());
        }
        let job = self.jobs.iter().find(|job| is_free(job))?;
        job.try_lock().ok()?.entry = Some(entry.clone());
        Some(Arc::clone(job))
    }

    /// Ends a job. Returns true if the worker has finished the job, in which case `room` holds the unpacked payload.
    fn take_back(&mut self, job: &Mutex<Job>) -> bool {
        let Ok(mut job) = job.try_lock() else {
            return false;
        };
        let is_finished = job.entry.take().is_none();
        if is_finished {
            std::mem::swap(&mut self.room, &mut job.room);
        }
        is_finished
    }
}

#[cfg(test)]
mod tests {
    use machine::ids::{Index, Term};

    use super::*;
    use crate::group::entry::EntryHead;
    use crate::group::packing::pack;

    /// Returns a large payload whose rows begin with this byte, and its packed entry.
    fn entry(byte: u8) -> (Bytes, Entry) {
        let mut plain = vec![0; OFFERED_BYTES_MIN + 128 * usize::from(byte)];
        for (number, row) in plain.chunks_mut(128).enumerate() {
            row[..2].copy_from_slice(&[byte, number as u8]);
        }
        let entry = Entry {
            index: Index(1),
            term: Term(1),
            head: EntryHead::command(Index(0), 0, 0, 0, 1).packed(),
            payload: pack(&plain, 0).expect("its rows are nearly the same"),
            payload_crc: 0,
        };
        (plain.into(), entry)
    }

    fn offers(preparation: &mut Preparation, entries: &[(Bytes, Entry)]) -> Vec<Work> {
        let mut offered = Vec::new();
        for (_, entry) in entries {
            preparation.appended(entry, Time(0));
        }
        preparation.offer(Time(0), |work| offered.push(work));
        offered
    }

    /// Checks an entry's payload, and returns the address from which it was read.
    fn read(preparation: &mut Preparation, plain: &[u8], entry: &Entry) -> *const u8 {
        preparation.with_plain(entry, |bytes| {
            assert!(bytes == plain);
            bytes.as_ptr()
        })
    }

    #[test]
    fn a_leader_applies_what_it_has_packed_and_another_entry_with_that_index_is_unpacked() {
        let (mut preparation, own, other) = (Preparation::default(), entry(1), entry(2));
        preparation.keep(&own.1.payload, own.0.clone(), Time(0));
        assert!(offers(&mut preparation, std::slice::from_ref(&own)).is_empty());
        read(&mut preparation, &other.0, &other.1);
        assert_eq!(read(&mut preparation, &own.0, &own.1), own.0.as_ptr());
        assert!(own.0.is_unique(), "the receive buffer is free again");
    }

    #[test]
    fn the_core_takes_what_the_worker_has_finished_and_waits_for_nothing_else() {
        let (mut preparation, entries) = (Preparation::default(), [1, 2, 3].map(entry));
        let mut offered = offers(&mut preparation, &entries);
        let (jobs, [finished, running, late]) = (preparation.jobs.clone(), &entries);
        offered.remove(0)();
        let unpacked = jobs[0].lock().unwrap().room.as_ptr();
        assert_eq!(read(&mut preparation, &finished.0, &finished.1), unpacked);
        let held = jobs[1].lock().unwrap();
        read(&mut preparation, &running.0, &running.1);
        drop(held);
        read(&mut preparation, &late.0, &late.1);
        offered.remove(1)();
        assert!(jobs[2].lock().unwrap().room.is_empty(), "it was taken back");
    }

    #[test]
    fn a_worker_that_gets_no_processor_is_offered_no_more() {
        let (mut preparation, mut queue) = (Preparation::default(), Vec::new());
        for one in (0..20).map(entry) {
            queue.extend(offers(&mut preparation, std::slice::from_ref(&one)));
            read(&mut preparation, &one.0, &one.1);
        }
        assert_eq!(queue.len(), JOBS_MAX);
        queue.into_iter().for_each(|work| work());
        assert_eq!(offers(&mut preparation, &[entry(7)]).len(), 1);
    }

    #[test]
    fn payloads_that_are_never_applied_are_few_and_are_dropped() {
        let (mut preparation, entries) =
            (Preparation::default(), Vec::from_iter((0..20).map(entry)));
        for (plain, entry) in &entries {
            preparation.keep(&entry.payload, plain.clone(), Time(0));
        }
        let kept = || entries.iter().filter(|one| !one.0.is_unique()).count();
        preparation.offer(Time(LISTED_NS), drop);
        assert_eq!(kept(), LISTED_MAX);
        preparation.offer(Time(LISTED_NS + 1), drop);
        assert_eq!(kept(), 0);
    }
}

//! The table of the client sessions that one group remembers. For each session it holds the last request's number and
//! reply.
//!
//! - The digest does not depend on the order of the sessions in memory. `sum` is the sum of the
//!   digests of all sessions, and is updated incrementally.
//! - A *floor* is the highest session number that was evicted. A session at or below the floor that
//!   is not in the table counts as evicted, and is refused.
//! - Groups other than 0 keep a floor for each *client identity* (a certificate or an address). So when one identity
//!   floods the table with sessions, another identity's first request is still accepted. The number of floors is
//!   limited, and the identities with the lowest floors share a common floor.
//! - A request that names no client identity is checked against the highest floor.
//! - A new session evicts one from the client identity with the most sessions, so that a flood from
//!   one identity does not affect the others.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use rustc_hash::FxHashMap;
use xxhash_rust::xxh3::{xxh3_128, xxh3_128_with_seed};
use zerocopy::FromBytes;

use crate::sessions::{CLAIMED, FLOORS_MAX, KEPT_BYTES_MAX, Outcome, Verdict, number};
use crate::state_machine::Asker;

/// The result of looking up a request in the session table.
#[derive(Debug, PartialEq, Eq)]
pub enum Found<'a> {
    /// The request is new and must be executed in the session with this number.
    New(u32),
    /// The request was already executed, and this was its reply.
    Repeated(&'a [u8]),
    /// The request must not be executed, for this reason.
    Refused(Outcome),
}

/// The identity of a request within a session.
#[derive(Clone, Copy, Debug)]
pub struct Asked {
    /// The client's id.
    pub client: u128,
    /// The number of the client's session, as the client states it.
    pub session: u32,
    /// The number of the request within the session.
    pub request: u32,
    /// The session's client identity, if known.
    pub origin: Option<u32>,
}

/// The state of one session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) session: u32,
    /// The number of the session's last executed request.
    pub(crate) request: u32,
    /// The identity that the gateway reported for the client, or 0 if there is none.
    pub(crate) origin: u32,
    /// The log index or the sequence number of the session's last request, including retries and
    /// keep-alives. It determines the order of eviction.
    pub(crate) used_at: u64,
    /// The reply to the last request, including its `Verdict`. It is empty while the first request is being executed.
    ///
    /// While the request has only reserved (claimed) its ids, the field holds those ids instead of results.
    pub(crate) reply: Vec<u8>,
    digest: u128,
}

/// All sessions of a group.
#[derive(Debug)]
pub struct Table {
    /// The client id of each element of `entries`. The ids are stored separately so that a linear
    /// search touches little memory.
    clients: Vec<u128>,
    entries: Vec<Entry>,
    entries_max: usize,
    /// The last session number that this group assigned.
    given: u32,
    /// The highest evicted session number for the client identities that have no floor of their
    /// own.
    floor: u32,
    /// The highest evicted session number of each client identity. Only numbers above `floor` are kept.
    floors: BTreeMap<u32, u32>,
    registers: bool,
    sum: u128,
    /// The encoded table for the snapshot in progress, and the number of its bytes that were
    /// already handed out.
    frozen: Option<(Vec<u8>, usize)>,
}

impl Table {
    /// Creates an empty table for at most `entries_max` sessions. `registers` says whether this
    /// group assigns session numbers.
    #[must_use]
    pub fn new(entries_max: usize, registers: bool) -> Self {
        assert!(entries_max > 0);
        Self {
            clients: Vec::with_capacity(entries_max),
            entries: Vec::with_capacity(entries_max),
            entries_max,
            given: 0,
            floor: 0,
            floors: BTreeMap::new(),
            registers,
            sum: 0,
            frozen: None,
        }
    }

    /// Returns the number of sessions in the table.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether the table has no session.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the lowest number with which a client can open a new session, if this group does not assign the
    /// numbers.
    pub(crate) fn next_session(&self, client: u128) -> u32 {
        let known = self.session_of(client).map_or(0, |[session, ..]| session);
        known.max(self.floor_of(None)).saturating_add(1)
    }

    /// Returns the highest `used_at` of any session.
    pub(crate) fn last_use(&self) -> u64 {
        let uses = self.entries.iter().map(|entry| entry.used_at);
        uses.max().unwrap_or(0)
    }

    /// Returns a client's session number, the number of its last request, and its client identity. A request
    /// that has only claimed its ids does not count.
    #[must_use]
    pub fn session_of(&self, client: u128) -> Option<[u32; 3]> {
        let entry = &self.entries[self.position_of(client)?];
        let request = (entry.request).saturating_sub(entry.claim().is_some().into());
        Some([entry.session, request, entry.origin])
    }

    /// Returns the ids that this request has reserved (claimed), unless the claim has ended or was revoked.
    pub fn claim_of(&self, requester: Asker) -> Option<&[u8]> {
        let entry = &self.entries[self.position_of(requester.client)?];
        (entry.claim()).filter(|_| number(entry.session, entry.request) == requester.number)
    }

    /// Returns the ids that each unexecuted request has reserved (claimed).
    pub fn claims(&self) -> impl Iterator<Item = &[u8]> {
        self.entries.iter().filter_map(Entry::claim)
    }

    /// Calls `reply_for` with the session number and the ids of each claim, and replaces the claim by the reply
    /// that it returns, if any.
    pub fn replace_claims(&mut self, reply_for: impl Fn(u32, &[u8]) -> Option<Vec<u8>>) {
        for position in 0..self.entries.len() {
            let (client, entry) = (self.clients[position], &self.entries[position]);
            if let Some(reply) = entry.claim().and_then(|ids| reply_for(entry.session, ids)) {
                self.change(position, client, |entry| entry.reply = reply);
            }
        }
    }

    /// Registers a session for a client with this identity. `index` is the log index of the
    /// registration.
    pub fn register(&mut self, client: u128, origin: u32, index: u64) -> Found<'_> {
        if !self.registers || client == 0 {
            return Found::Refused(Outcome::NoSession);
        }
        if let Some(position) = self.position_of(client) {
            self.touch(position, index);
            // A client never registers after its first request, so this is a duplicate of its
            // registration.
            return if self.entries[position].request > 0 {
                Found::Refused(Outcome::Past)
            } else {
                Found::Repeated(&self.entries[position].reply)
            };
        }
        let Some(session) = self.given.checked_add(1) else {
            return Found::Refused(Outcome::NoSession);
        };
        self.given = session;
        self.insert(client, session, origin, index);
        Found::New(session)
    }

    /// Looks up the request at the log index `index`. If the result is `New`, the caller must
    /// execute the request and pass its reply to `keep`.
    pub fn find(&mut self, request_id: &Asked, index: u64) -> Found<'_> {
        let Asked {
            client,
            session,
            request,
            origin,
        } = *request_id;
        let Some(position) = self.position_of(client) else {
            let forgotten = session <= self.floor_of(origin);
            if self.registers || forgotten || client == 0 || request == 0 {
                return Found::Refused(Outcome::NoSession);
            }
            self.insert(client, session, origin.unwrap_or(0), index);
            return Found::New(session);
        };
        let known = self.entries[position].session;
        if session < known {
            return Found::Refused(Outcome::Superseded);
        }
        if session > known {
            if self.registers {
                return Found::Refused(Outcome::NoSession);
            }
            self.remove(position);
            self.insert(client, session, origin.unwrap_or(0), index);
            return Found::New(session);
        }
        self.touch(position, index);
        let entry = &self.entries[position];
        match request.cmp(&entry.request) {
            std::cmp::Ordering::Less => Found::Refused(Outcome::Past),
            std::cmp::Ordering::Equal if entry.claim().is_some() => Found::New(session),
            std::cmp::Ordering::Equal => Found::Repeated(&entry.reply),
            std::cmp::Ordering::Greater => Found::New(session),
        }
    }

    /// Returns whether [`Self::find`] would return `New`.
    pub fn is_new(&self, request_id: &Asked) -> bool {
        let Some([session, request, _]) = self.session_of(request_id.client) else {
            let forgotten = request_id.session <= self.floor_of(request_id.origin);
            return !(self.registers
                || forgotten
                || request_id.client == 0
                || request_id.request == 0);
        };
        match request_id.session == session {
            true => request_id.request > request,
            false => request_id.session > session && !self.registers,
        }
    }

    /// Stores a client's last request and the reply to it.
    pub fn keep(&mut self, client: u128, request: u32, index: u64, reply: &[u8]) {
        assert!(
            reply.len() <= KEPT_BYTES_MAX,
            "a reply longer than a session keeps"
        );
        let position = self
            .position_of(client)
            .expect("it was found or inserted before");
        self.change(position, client, |entry| {
            entry.request = request;
            entry.used_at = index;
            entry.reply.clear();
            entry.reply.extend_from_slice(reply);
        });
    }

    /// Combines the table's digest with the digest `inner` of the wrapped state machine.
    #[must_use]
    pub fn digest(&self, inner: u128) -> u128 {
        let nothing = self.entries.is_empty() && self.floors.is_empty();
        if nothing && self.given == 0 && self.floor == 0 {
            return inner;
        }
        let mut bytes = Vec::with_capacity(40 + 8 * self.floors.len());
        bytes.extend_from_slice(&inner.to_le_bytes());
        bytes.extend_from_slice(&self.sum.to_le_bytes());
        bytes.extend_from_slice(&self.given.to_le_bytes());
        bytes.extend_from_slice(&self.floor.to_le_bytes());
        for (origin, floor) in &self.floors {
            bytes.extend_from_slice(&origin.to_le_bytes());
            bytes.extend_from_slice(&floor.to_le_bytes());
        }
        xxh3_128(&bytes)
    }

    /// Returns whether this group assigns session numbers.
    #[must_use]
    pub fn registers(&self) -> bool {
        self.registers
    }

    pub(crate) fn given(&self) -> u32 {
        self.given
    }

    pub(crate) fn floor(&self) -> u32 {
        self.floor
    }

    pub(crate) fn floors(&self) -> &BTreeMap<u32, u32> {
        &self.floors
    }

    pub(crate) fn entries_max(&self) -> usize {
        self.entries_max
    }

    /// Returns all sessions in the order of their last use, which is the same on all replicas.
    pub(crate) fn in_order(&self) -> Vec<(u128, &Entry)> {
        let mut all: Vec<(u128, &Entry)> =
            self.clients.iter().copied().zip(&self.entries).collect();
        all.sort_unstable_by_key(|(client, entry)| (entry.used_at, *client));
        all
    }

    /// Forgets all sessions, and the record of evicted sessions.
    pub fn clear(&mut self) {
        *self = Self::new(self.entries_max, self.registers);
    }

    /// Replaces the table's content with that of a snapshot. Returns false if a client occurs twice
    /// or there are too many sessions.
    pub(crate) fn restore(
        &mut self,
        given: u32,
        floor: u32,
        floors: BTreeMap<u32, u32>,
        entries: Vec<(u128, Entry)>,
    ) -> bool {
        self.clear();
        (self.given, self.floor, self.floors) = (given, floor, floors);
        for (client, entry) in entries {
            if self.position_of(client).is_some() || self.entries.len() == self.entries_max {
                return false;
            }
            self.clients.push(client);
            self.entries.push(entry);
            let position = self.entries.len() - 1;
            self.change(position, client, |_| {});
        }
        true
    }

    /// Begins a snapshot by encoding the table in its current state.
    pub fn freeze(&mut self) {
        self.frozen = Some((super::snapshot::encode(self), 0));
    }

    /// Discards the snapshot in progress.
    pub fn thaw(&mut self) {
        self.frozen = None;
    }

    /// Appends the next piece of the table's snapshot to `piece`. Returns false if nothing was
    /// left.
    pub fn next_frozen_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        let Some((snapshot, taken)) = &mut self.frozen else {
            return false;
        };
        let end = taken.saturating_add(budget.max(1)).min(snapshot.len());
        piece.extend_from_slice(&snapshot[*taken..end]);
        *taken = end;
        if *taken == snapshot.len() {
            self.frozen = None;
        }
        true
    }

    fn position_of(&self, client: u128) -> Option<usize> {
        self.clients.iter().position(|&known| known == client)
    }

    fn touch(&mut self, position: usize, index: u64) {
        let client = self.clients[position];
        self.change(position, client, |entry| entry.used_at = index);
    }

    fn insert(&mut self, client: u128, session: u32, origin: u32, index: u64) {
        if self.entries.len() == self.entries_max {
            let quiet = self.dispensable(index);
            let Entry {
                session, origin, ..
            } = self.entries[quiet];
            self.forget(session, origin);
            self.remove(quiet);
        }
        self.clients.push(client);
        self.entries.push(Entry {
            session,
            request: 0,
            origin,
            used_at: index,
            reply: Vec::new(),
            digest: 0,
        });
        let position = self.entries.len() - 1;
        self.change(position, client, |_| {});
    }

    /// Returns the highest session number of this client identity that may have been evicted.
    fn floor_of(&self, origin: Option<u32>) -> u32 {
        let own = match origin {
            Some(origin) => self.floors.get(&origin).copied(),
            None => self.floors.values().max().copied(),
        };
        own.unwrap_or(0).max(self.floor)
    }

    /// Raises the eviction floor so that an evicted session is not mistaken for a new one.
    fn forget(&mut self, session: u32, origin: u32) {
        if self.registers {
            self.floor = self.floor.max(session);
            return;
        }
        if session > self.floor_of(Some(origin)) {
            self.floors.insert(origin, session);
        }
        if self.floors.len() > FLOORS_MAX {
            let lowest = self.floors.values().min().copied();
            self.floor = self.floor.max(lowest.unwrap_or(0));
            self.floors.retain(|_, floor| *floor > self.floor);
        }
    }

    /// Returns the index of the session to evict. Among the client identities with the most sessions, it picks the
    /// least recently used session.
    fn dispensable(&self, index: u64) -> usize {
        let mut counts: FxHashMap<u32, usize> = FxHashMap::default();
        for entry in &self.entries {
            *counts.entry(entry.origin).or_default() += 1;
        }
        // A `used_at` beyond the present index comes from the parent group's log before a split, so
        // such a session counts as older than the others.
        let rank = |entry: &Entry| {
            (
                Reverse(counts[&entry.origin]),
                entry.used_at <= index,
                entry.used_at,
            )
        };
        let position =
            (0..self.entries.len()).min_by_key(|&position| rank(&self.entries[position]));
        position.expect("a full table has entries")
    }

    fn remove(&mut self, position: usize) {
        self.clients.swap_remove(position);
        let entry = self.entries.swap_remove(position);
        self.sum = self.sum.wrapping_sub(entry.digest);
    }

    fn change(&mut self, position: usize, client: u128, change: impl FnOnce(&mut Entry)) {
        let entry = &mut self.entries[position];
        change(entry);
        let digest = entry.compute_digest(client);
        self.sum = self.sum.wrapping_sub(entry.digest).wrapping_add(digest);
        entry.digest = digest;
    }
}

impl Entry {
    /// Creates a session from a row of a snapshot.
    pub(crate) fn new(
        session: u32,
        request: u32,
        origin: u32,
        used_at: u64,
        reply: Vec<u8>,
    ) -> Self {
        Self {
            session,
            request,
            origin,
            used_at,
            reply,
            digest: 0,
        }
    }

    fn claim(&self) -> Option<&[u8]> {
        let (ids, verdict) = Verdict::ref_from_suffix(&self.reply).ok()?;
        (verdict.outcome == CLAIMED).then_some(ids)
    }

    fn compute_digest(&self, client: u128) -> u128 {
        let mut head = [0; 36];
        head[..16].copy_from_slice(&client.to_le_bytes());
        head[16..20].copy_from_slice(&self.session.to_le_bytes());
        head[20..24].copy_from_slice(&self.request.to_le_bytes());
        head[24..32].copy_from_slice(&self.used_at.to_le_bytes());
        head[32..].copy_from_slice(&self.origin.to_le_bytes());
        // A client identity of 0 is not hashed. That keeps the digests valid in snapshots from versions that had no
        // client identities.
        let hashed_bytes = if self.origin == 0 { 32 } else { head.len() };
        let seed = xxh3_128(&head[..hashed_bytes]);
        xxh3_128_with_seed(&self.reply, seed as u64) ^ seed
    }
}

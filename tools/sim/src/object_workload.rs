//! The workloads `register`, `append` and `set`: a client reads and changes small objects.
//!
//! - Values are unique in the run. Reads are frequent, because a write that is never read reveals no bug.
//! - Now and then a client repeats a request that was completed long ago.

use std::collections::BTreeMap;

use bytes::Bytes;
use net::request::Consistency;

use crate::chance::Chance;
use crate::history::{Done, Request};
use crate::machine::Workload;
use crate::objects::{self, Wish};
use crate::verdict::Scope;

/// The number of objects of a group that a client uses at a time.
const KEYS: u64 = 6;
/// The number of requests after which a client moves on to new keys, so that objects stay small.
const VALUES_PER_KEY: u64 = 200;
/// The number of acknowledged writes that a client keeps in order to repeat them.
const REMEMBERED: usize = 64;

/// The generator of `register`, `append` and `set` requests. There is one per client.
#[derive(Debug)]
pub struct ObjectWorkload {
    chance: Chance,
    workload: Workload,
    client: usize,
    cluster: usize,
    groups: u64,
    requests: u64,
    /// The last value that the client read, by group and key.
    seen: BTreeMap<(u64, u64), u64>,
    /// The group, operation and body of acknowledged writes, which the client may repeat.
    written: Vec<(u64, u8, Bytes)>,
}

impl ObjectWorkload {
    #[must_use]
    pub(crate) fn new(
        workload: Workload,
        client: usize,
        cluster: usize,
        groups: u64,
        seed: u64,
    ) -> Self {
        Self {
            chance: Chance::named(seed.wrapping_add(client as u64), "clerk"),
            workload,
            client,
            cluster,
            groups,
            requests: 0,
            seen: BTreeMap::new(),
            written: Vec::new(),
        }
    }

    /// Returns the next request, for a random group.
    pub(crate) fn next_request(&mut self) -> Request {
        let group = self.chance.below(self.groups);
        self.next_for(group)
    }

    /// Returns the next request. It is for the given group, unless it repeats an earlier write.
    pub(crate) fn next_for(&mut self, group: u64) -> Request {
        match self.chance.below(100) {
            0..=54 => self.read(group),
            55..=58 if !self.written.is_empty() => self.again(),
            _ => self.write(group),
        }
    }

    /// Returns a write to the given group that is retried until it is answered.
    pub(crate) fn write_to(&mut self, group: u64) -> Request {
        let mut request = self.write(group);
        request.is_once = false;
        request
    }

    fn key(&mut self) -> u64 {
        let shift = self.requests / VALUES_PER_KEY;
        // More than half of the requests go to one hot key.
        let index = self.chance.below(2 * KEYS).saturating_sub(KEYS);
        shift * KEYS + index
    }

    fn read(&mut self, group: u64) -> Request {
        let key = self.key();
        let consistency = if self.chance.permille(100) {
            Consistency::Local
        } else {
            Consistency::Linearizable
        };
        let of = u64::from(self.workload == Workload::Register) * objects::REGISTER;
        self.request(group, objects::READ, key, 0, of, consistency)
    }

    fn write(&mut self, group: u64) -> Request {
        let key = self.key();
        let value = (self.client as u64 + 1) << 32 | (self.requests + 1);
        let (operation, from) = match self.workload {
            Workload::Append => (objects::APPEND, 0),
            Workload::Set => (objects::ADD, 0),
            _ => match self.seen.get(&(group, key)) {
                Some(from) if self.chance.permille(400) => (objects::CAS, *from),
                _ => (objects::WRITE, 0),
            },
        };
        let consistency = Consistency::Linearizable;
        self.request(group, operation, key, value, from, consistency)
    }

    /// Returns an earlier write with its original id, to test idempotency.
    fn again(&mut self) -> Request {
        let index = self.chance.place(self.written.len());
        let (group, operation, payload) = self.written[index].clone();
        let mut request = self.request(group, operation, 0, 0, 0, Consistency::Linearizable);
        request.payload = payload;
        request.is_repeat = true;
        request
    }

    fn request(
        &mut self,
        group: u64,
        operation: u8,
        key: u64,
        value: u64,
        from: u64,
        consistency: Consistency,
    ) -> Request {
        self.requests += 1;
        let number = (self.client as u64 + 1) << 32 | self.requests;
        let wish = Wish {
            id: number,
            key,
            value,
            from,
        };
        Request {
            number,
            scope: Scope::new(self.cluster, group),
            operation,
            payload: Bytes::copy_from_slice(&wish.encode()),
            consistency,
            is_once: self.chance.permille(100),
            is_repeat: false,
        }
    }

    /// Updates the client's knowledge from an answer.
    pub(crate) fn learn(&mut self, done: &Done) {
        let request = &done.request;
        if objects::is_write(request.operation) {
            let written = (
                request.scope.group,
                request.operation,
                request.payload.clone(),
            );
            if self.written.len() < REMEMBERED {
                self.written.push(written);
            } else {
                let index = self.chance.place(REMEMBERED);
                self.written[index] = written;
            }
            return;
        }
        let wish = Wish::decode(&request.payload).expect("a client's own");
        let found = objects::numbers(&done.reply).unwrap_or_default();
        if let [value] = found[..] {
            self.seen.insert((request.scope.group, wish.key), value);
        }
    }
}

//! The callers for whom ledger clients of this process send requests to a gateway.
//!
//! TigerBeetle's protocol has no field for a caller's name. The HTTP API sends payments to other
//! regions through its own node's gateway, so it leaves the name here under the random id of its
//! session, which no other process knows.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use machine::caller::Caller;

static CALLERS: Mutex<BTreeMap<u128, Caller>> = Mutex::new(BTreeMap::new());

fn callers() -> MutexGuard<'static, BTreeMap<u128, Caller>> {
    // No code that may panic runs under this lock.
    CALLERS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A session's entry, which is removed when this value is dropped.
#[derive(Debug)]
pub(crate) struct Delegation(u128);

impl Delegation {
    /// Makes the gateways of this process attribute the requests of a client id to a caller.
    pub(crate) fn new(client: u128, caller: Caller) -> Self {
        callers().insert(client, caller);
        Self(client)
    }
}

impl Drop for Delegation {
    fn drop(&mut self) {
        callers().remove(&self.0);
    }
}

/// Returns the caller for whom the client with this id acts now.
pub(super) fn caller_of(client: u128) -> Option<Caller> {
    callers().get(&client).copied()
}

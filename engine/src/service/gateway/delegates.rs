//! A process-wide table that tells a gateway on whose behalf a ledger client in the same process sends its requests.
//!
//! TigerBeetle's protocol has no field for a caller's name. The HTTP API sends payments to other regions through its
//! own node's gateway, so it stores the caller's name in this table. The key is the session's random client id, which
//! no other process knows.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use machine::caller::Caller;

static CALLERS: Mutex<BTreeMap<u128, Caller>> = Mutex::new(BTreeMap::new());

fn callers() -> MutexGuard<'static, BTreeMap<u128, Caller>> {
    // No code that may panic runs under this lock.
    CALLERS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A guard for a session's entry in the table. Dropping the guard removes the entry.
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

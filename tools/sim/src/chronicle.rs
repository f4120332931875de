//! The applied log, which records every applied entry of every group and the state hash after it.
//!
//! The first replica that applies an entry records it, and all other replicas must match the
//! record.
//!
//! - Every process applies a replica's entries once and in order, also during recovery.
//! - At the same index, all replicas apply the same command, reply with the same bytes and have the
//!   same digest.

mod books;
mod twin;
mod watched;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use ledger::instruction::operation::PUT_ATTACHMENTS;
use machine::state_machine::Command;

pub(crate) use self::books::Books;
pub use self::watched::{Flaw, Watched};
use crate::verdict::{Broken, Scope};

/// The hashes of a command's reply, and of the state after it.
#[derive(Clone, Copy)]
struct Hashes {
    reply: u64,
    digest: u128,
}

/// One applied command.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The leader's wall clock.
    pub time: u64,
    /// The operation number.
    pub operation: u8,
    /// The request's body.
    pub payload: Vec<u8>,
    /// The id of the client that sent the command.
    pub client: u128,
    /// The format level of the state machine.
    pub level: u8,
    /// The reply's hash.
    pub reply: u64,
    /// The state hash after the command.
    pub digest: u128,
    /// The simulated time at which the first replica applied the command.
    pub seen_at: u64,
}

impl Applied {
    /// Returns whether `bytes` match the payload from the position `from` on. If the command changes
    /// attachments, zero bytes match too, because a redaction may have erased them.
    pub(crate) fn has_bytes(&self, from: usize, bytes: &[u8]) -> bool {
        let is_redacted = |own: &[u8]| {
            let mut pairs = own.iter().zip(bytes);
            self.operation == PUT_ATTACHMENTS && pairs.all(|(own, byte)| byte == own || *byte == 0)
        };
        let own = self.payload.get(from..from + bytes.len());
        own.is_some_and(|own| own == bytes || is_redacted(own))
    }
}

#[derive(Debug, Default)]
struct Inner {
    groups: BTreeMap<Scope, BTreeMap<u64, Applied>>,
    /// The state of each group's ledger after each entry. It is recorded only in worlds with backups.
    books: BTreeMap<Scope, BTreeMap<u64, Books>>,
    /// A reference ledger for each group, in worlds where replicas move old history out of memory.
    twins: BTreeMap<Scope, twin::Twin>,
    /// The total size of each group's commands.
    agreed_bytes: BTreeMap<Scope, u64>,
    broken: Option<Broken>,
    applications: u64,
    now: u64,
}

/// The applied log of all groups of all clusters. Clones share the same log.
#[derive(Clone, Debug, Default)]
pub struct Chronicle(Rc<RefCell<Inner>>);

impl Chronicle {
    /// Returns and clears the first violation that was found.
    #[must_use]
    pub(crate) fn take_broken(&self) -> Option<Broken> {
        self.0.borrow_mut().broken.take()
    }

    /// Sets the simulated time that is recorded with new entries.
    pub(crate) fn is_now(&self, now: u64) {
        self.0.borrow_mut().now = now;
    }

    /// Returns how often entries were applied, summed over all replicas.
    #[must_use]
    pub(crate) fn applications(&self) -> u64 {
        self.0.borrow().applications
    }

    /// Returns the total size of the group's commands that any replica has applied.
    #[must_use]
    pub(crate) fn agreed_bytes(&self, scope: Scope) -> u64 {
        let inner = self.0.borrow();
        inner.agreed_bytes.get(&scope).copied().unwrap_or_default()
    }

    /// Forgets the entries that a cluster applied from this time on, because it was restored from a
    /// copy made at that time.
    pub(crate) fn forget_since(&self, cluster: usize, since: u64) {
        let groups = &mut self.0.borrow_mut().groups;
        for (_, group) in groups
            .iter_mut()
            .filter(|(scope, _)| scope.cluster == cluster)
        {
            group.retain(|_, applied| applied.seen_at < since);
        }
    }

    /// Calls `look` with the applied entries of all groups, by group and index.
    pub fn read<T>(&self, look: impl FnOnce(&BTreeMap<Scope, BTreeMap<u64, Applied>>) -> T) -> T {
        look(&self.0.borrow().groups)
    }

    fn note(
        &self,
        scope: Scope,
        node: usize,
        client: u128,
        level: u8,
        command: Command<'_>,
        hashes: Hashes,
    ) {
        let Hashes { reply, digest } = hashes;
        let inner = &mut *self.0.borrow_mut();
        let index = command.index.0;
        inner.applications += 1;
        let group = inner.groups.entry(scope).or_default();
        let Some(known) = group.get(&index) else {
            let (time, operation, payload) =
                (command.time, command.operation, command.payload.to_vec());
            *inner.agreed_bytes.entry(scope).or_default() += payload.len() as u64;
            group.insert(
                index,
                Applied {
                    time,
                    operation,
                    payload,
                    client,
                    level,
                    reply,
                    digest,
                    seen_at: inner.now,
                },
            );
            return;
        };
        let is_same_command = known.operation == command.operation
            && known.payload == command.payload
            && known.time == command.time
            && known.client == client;
        let broken = if !is_same_command {
            Broken::OtherCommand { scope, node, index }
        } else if known.digest != digest {
            Broken::OtherDigest { scope, node, index }
        } else if known.reply != reply {
            Broken::OtherReply { scope, node, index }
        } else {
            return;
        };
        inner.broken.get_or_insert(broken);
    }

    fn disorder(&self, scope: Scope, node: usize, last: u64, index: u64) {
        let broken = Broken::AppliedOutOfOrder {
            scope,
            node,
            last,
            index,
        };
        self.0.borrow_mut().broken.get_or_insert(broken);
    }
}

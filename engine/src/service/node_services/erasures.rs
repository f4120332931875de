//! The thread that removes the keys of erased attachments from those of a node's files that the erasing group does not
//! own.
//!
//! - After a split, the old group's archived log still has the keys of the moved accounts. The new group may be on
//!   other nodes. The old group purges its files when it learns that such an account's attachment was erased.
//! - Files that a repair has set aside may be damaged, and no redaction could rewrite them. So they are deleted, once
//!   the operator has had time to examine them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::{io, thread};

use bytes::Bytes;
use ledger::directory::Listing;
use ledger::erasure::{Erasure, ErasureLookup};
use ledger::instruction::operation::{GET_DIRECTORY, GET_ERASURES};
use ledger::redaction::MovedErasures;
use transaction::Ask;

use crate::service::client::Client;
use node::config::clock::SystemClock;
use node::config::miniature;
use node::runtime::service_thread::ServiceThread;
use node::storage::set_aside_expiry::{delete, expired};
use node::telemetry::notices::TARGET;

/// The time after which a request to a group is given up until the next round.
const TIMEOUT: Duration = Duration::from_secs(5);

/// What the thread needs to know about its node.
pub(crate) struct ErasureWatch {
    pub(crate) client: Client,
    pub(crate) dir: PathBuf,
    pub(crate) cores: u16,
    pub(crate) has_archive: bool,
    pub(crate) moved: Arc<MovedErasures>,
}

impl ErasureWatch {
    pub(crate) fn start(mut self) -> io::Result<ServiceThread> {
        let every = Duration::from_secs(if miniature::is_on() { 1 } else { 60 });
        self.client.set_patience(TIMEOUT);
        ServiceThread::start("erasures", Duration::ZERO, move |stop| {
            let mut newest = BTreeMap::new();
            loop {
                thread::park_timeout(every);
                if stop.load(Ordering::Acquire) {
                    break;
                }
                self.round(&mut newest);
            }
        })
    }

    /// Runs one round. `newest` has, for each group, the time of the newest erasure that has been read so far.
    fn round(&mut self, newest: &mut BTreeMap<u64, u64>) {
        // `set-aside` may be a link to a disk that is not mounted.
        let now = SystemClock.wall() / 1_000_000_000;
        let expired = expired(&self.dir, self.cores, now).unwrap_or_default();
        if expired.is_empty() && !self.has_archive {
            return;
        }
        let reply = self.request(0, GET_DIRECTORY, Vec::new());
        let Some(Listing { published, .. }) = reply.as_deref().and_then(Listing::decode) else {
            return;
        };
        let founding_groups = published.founding_groups();
        let first = u64::from(expired.is_empty()) * founding_groups;
        for group in first..published.groups() {
            let known = newest.entry(group).or_default();
            // For a group that no split has created, only the time of the newest erasure is needed.
            let after = if group < founding_groups {
                u64::MAX
            } else {
                *known
            };
            if let Some((time, erasures)) = self.erasures_of(group, after) {
                self.moved.add(group, &published, &erasures);
                *known = time;
            }
        }
        let has_erasures = newest.values().any(|time| *time > 0);
        for path in expired.iter().filter(|_| has_erasures) {
            let shown = path.display();
            match delete(path) {
                Ok(()) => {
                    log::warn!(target: TARGET, "{shown} was deleted, because it may have had the key of an erased attachment")
                }
                Err(error) => {
                    log::error!(target: TARGET, "{shown} may have the key of an erased attachment, and cannot be deleted: {error}")
                }
            }
        }
    }

    fn erasures_of(&mut self, group: u64, after: u64) -> Option<(u64, Vec<Erasure>)> {
        let mut lookup = ErasureLookup::after(after);
        while let Some(body) = lookup.next_request() {
            lookup.answered(&self.request(group, GET_ERASURES, body)?)?;
        }
        Some(lookup.finish())
    }

    fn request(&mut self, group: u64, operation: u8, body: Vec<u8>) -> Option<Bytes> {
        let ask = Ask {
            group,
            operation,
            body,
        };
        self.client.request_all(&[ask]).pop().flatten()
    }
}

//! Copies each version of the compliance rules to the other groups, after group 0 has accepted that version.
//!
//! Every node's resolver does this, and all steps are idempotent. A group checks the signatures itself,
//! and accepts the versions one by one, because each is signed by the approvers that the previous
//! version names.
//!
//! A group's time is first advanced past the time at which group 0 accepted the version. If the group's clock is slow,
//! a restore to an earlier time could otherwise leave the group with a version that group 0 lacks.

use ledger::instruction::operation::{ADOPT_RULES, CLOSE_TIME, GET_RULES};
use ledger::regime::RulesState;
use rules::trail::{Event, Record};
use zerocopy::FromBytes;

use crate::{Ask, Garbled};

/// The request that is in flight.
#[derive(Clone, Copy, Debug)]
enum VersionStep {
    /// Group 0 is queried for the number of its newest version.
    Newest,
    /// The current group is queried for the number of its newest version.
    Own,
    /// Group 0 is queried for the version that the current group needs next.
    Fetch,
    /// The current group's time is advanced past the time at which group 0 accepted the version.
    Close,
    Adopt,
}

/// One node's progress in bringing all groups to the newest version.
#[derive(Debug)]
pub struct VersionCarrier {
    groups: u64,
    step: VersionStep,
    /// The number of group 0's newest version. All groups below `group` are known to have it.
    newest: u64,
    group: u64,
    /// The number of the newest version of the current group.
    own: u64,
    fetched: Option<Fetched>,
}

/// The version that was fetched last.
#[derive(Debug)]
struct Fetched {
    /// The number of the version that precedes this one.
    after: u64,
    accepted_at: u64,
    encoded: Vec<u8>,
}

fn get_rules(group: u64, version: u64) -> Ask {
    let (operation, body) = (GET_RULES, version.to_le_bytes().to_vec());
    Ask {
        group,
        operation,
        body,
    }
}

/// Parses a reply to `get_rules`. Returns the time at which the group accepted the version, and the encoded version.
#[must_use]
pub fn version_in(reply: &[u8]) -> Option<(u64, Vec<u8>)> {
    let record = Record::take(&mut reply.get(size_of::<RulesState>()..)?)?;
    match record.entry()?.event {
        Event::Version { encoded, .. } => Some((record.head.time.get(), encoded)),
        _ => None,
    }
}

impl VersionCarrier {
    /// Creates the carrier for a cluster with this many groups.
    #[must_use]
    pub const fn new(groups: u64) -> Self {
        Self {
            groups,
            step: VersionStep::Newest,
            newest: 0,
            group: groups,
            own: 0,
            fetched: None,
        }
    }

    /// Begins a round, and returns its first request, which any replica may answer. A round needs no
    /// further request unless there is a new version, and may be abandoned at any time.
    pub fn begin(&mut self) -> Ask {
        self.step = VersionStep::Newest;
        get_rules(0, 0)
    }

    /// Takes the answer to the last request, and returns the next request if the round has one.
    ///
    /// # Errors
    /// Fails if the answer is malformed, or if a group has not accepted a version.
    pub fn answered(&mut self, answer: &[u8]) -> Result<Option<Ask>, Garbled> {
        let state = || RulesState::read_from_prefix(answer).map_err(|_| Garbled);
        match self.step {
            VersionStep::Newest if state()?.0.newest > self.newest => {
                (self.newest, self.group) = (state()?.0.newest.get(), 1)
            }
            VersionStep::Newest => {}
            VersionStep::Own if state()?.0.newest >= self.newest => {
                (self.group, self.own) = (self.group + 1, u64::MAX)
            }
            VersionStep::Own if state()?.0.newest == self.own => return Err(Garbled),
            VersionStep::Own => {
                self.own = state()?.0.newest.get();
                return Ok(Some(self.next_version()));
            }
            VersionStep::Fetch => {
                let (accepted_at, encoded) = version_in(answer).ok_or(Garbled)?;
                self.fetched = Some(Fetched {
                    after: self.own,
                    accepted_at,
                    encoded,
                });
                return Ok(Some(self.next_version()));
            }
            VersionStep::Close => {
                self.step = VersionStep::Adopt;
                let body = self.fetched.as_ref().ok_or(Garbled)?.encoded.clone();
                return Ok(Some(self.request(ADOPT_RULES, body)));
            }
            // Ignore the answer and query the group's version, since another node may have delivered the version first.
            VersionStep::Adopt => {}
        }
        if matches!(self.step, VersionStep::Newest) {
            self.own = u64::MAX;
        }
        self.step = VersionStep::Own;
        if self.group >= self.groups {
            self.fetched = None;
            return Ok(None);
        }
        Ok(Some(get_rules(self.group, 0)))
    }

    fn next_version(&mut self) -> Ask {
        let Some(fetched) = self.fetched.as_ref().filter(|it| it.after == self.own) else {
            self.step = VersionStep::Fetch;
            return get_rules(0, self.own + 1);
        };
        self.step = VersionStep::Close;
        self.request(CLOSE_TIME, fetched.accepted_at.to_le_bytes().to_vec())
    }

    const fn request(&self, operation: u8, body: Vec<u8>) -> Ask {
        Ask {
            group: self.group,
            operation,
            body,
        }
    }
}

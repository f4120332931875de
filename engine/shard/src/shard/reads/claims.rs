//! Read leases. If a client has sent the same read to several gateways, a lease decides which gateway executes it. The
//! public names in this module call them claims.
//!
//! A gateway requests the lease from the leader of group 0 before it begins the read. While the read lasts, the gateway
//! renews the lease at all nodes, so that the next leader knows it too.
//!
//! - A lease ends when it is released, when its gateway's connection closes, or when it has not
//!   been renewed for [`CLAIM_NS`].
//! - Leases are not replicated. A lost lease costs a second execution, and never a wrong answer.
//! - A lease includes its client's identity (certificate, user or address), so a client cannot block
//!   another's read by using the same client id.

use std::collections::BTreeMap;

use machine::ids::Time;
use net::request::{RequestHead, Status};
use net::transport::ConnectionId;

/// The time for which a lease lasts without being renewed, in nanoseconds.
pub const CLAIM_NS: u64 = 2_000_000_000;
/// The body of the answer if another gateway has the lease. Otherwise it is empty.
pub const TAKEN: &[u8] = &[1];
/// The maximum number of leases on a core. Further ones are granted, but not remembered.
const LEASES_MAX: usize = 4096;

/// The action that a gateway requests for a read lease. The client id and the request number in the
/// request's head identify the read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action {
    /// Take the lease, unless another gateway has it. Only the leader of group 0 decides this.
    Take = 1,
    /// Renew a lease that was granted.
    Renew = 2,
    /// Give the lease up.
    Release = 3,
}

impl Action {
    /// Returns the body of the request, for a client with this identity.
    #[must_use]
    pub fn body(self, origin: u32) -> Vec<u8> {
        [&[self as u8][..], &origin.to_le_bytes()].concat()
    }

    fn parse(body: &[u8]) -> Option<(Self, u32)> {
        let (first, origin) = body.split_first()?;
        let mut all = [Self::Take, Self::Renew, Self::Release].into_iter();
        let action = all.find(|action| *action as u8 == *first)?;
        Some((action, u32::from_le_bytes(origin.try_into().ok()?)))
    }
}

#[derive(Clone, Copy, Debug)]
struct ReadLease {
    number: u64,
    gateway: ConnectionId,
    until: Time,
}

/// The read leases that one core knows.
#[derive(Debug, Default)]
pub struct Claims {
    /// The lease on each client's newest request, keyed by the client's id and client identity.
    all: BTreeMap<(u128, u32), ReadLease>,
}

impl Claims {
    /// Handles a gateway's request, and returns the body of the answer. `leads` is true if this
    /// node leads group 0.
    ///
    /// # Errors
    /// Returns `Malformed` for an invalid body, and `NotLeader` if another node has to decide.
    pub fn request(
        &mut self,
        gateway: ConnectionId,
        (head, body): (&RequestHead, &[u8]),
        leads: bool,
        now: Time,
    ) -> Result<&'static [u8], Status> {
        let (action, origin) = Action::parse(body).ok_or(Status::Malformed)?;
        let (key, number) = ((head.client, origin), head.number);
        let known = self.all.get(&key).filter(|lease| now < lease.until);
        match (action, known.copied()) {
            (Action::Take, _) if !leads => return Err(Status::NotLeader),
            (_, Some(lease)) if lease.number > number => return Ok(TAKEN),
            (Action::Take | Action::Release, Some(lease))
                if lease.number == number && lease.gateway != gateway =>
            {
                return Ok(TAKEN);
            }
            (Action::Release, _) => _ = self.all.remove(&key),
            (Action::Take | Action::Renew, _) => {
                if self.all.len() >= LEASES_MAX {
                    self.all.retain(|_, lease| now < lease.until);
                }
                if self.all.len() < LEASES_MAX || self.all.contains_key(&key) {
                    let until = now.plus(CLAIM_NS);
                    let lease = ReadLease {
                        number,
                        gateway,
                        until,
                    };
                    self.all.insert(key, lease);
                }
            }
        }
        Ok(&[])
    }

    /// Ends the leases of a connection that was closed.
    pub(crate) fn closed(&mut self, connection: ConnectionId) {
        self.all.retain(|_, lease| lease.gateway != connection);
    }
}

#[test]
fn claims_are_bounded_and_lapsed_ones_make_room() {
    let mut leases = Claims::default();
    let mut take = |gateway, client, now| {
        let head = RequestHead {
            client,
            ..RequestHead::default()
        };
        let request = (&head, &Action::Take.body(1)[..]);
        leases.request(ConnectionId(gateway), request, true, Time(now)) == Ok(&[])
    };
    let beyond = LEASES_MAX as u128;
    assert!((0..=beyond).all(|client| take(1, client, 0)));
    assert!(!take(2, 0, 0) && take(2, beyond, 0));
    assert!(take(1, beyond, CLAIM_NS) && !take(2, beyond, CLAIM_NS));
}

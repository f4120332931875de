//! Lets a request claim its ids before it is executed, so that concurrent writes in other groups can detect a conflict.
//!
//! A claim is stored in the session table, in the place of the request's reply. It ends in one of three ways: the
//! request is executed, the session goes on to a later request, or the claim is *revoked*. After a revocation, the
//! table remembers that the group refuses the request. The request's events then run as cross-group transactions
//! instead.
//!
//! - A request that has made a claim is executed only while that claim stands. A revoked claim cannot be made
//!   again, so no copy of the request, however late, is executed without one.
//! - A claim needs no timeout, because a competing write does not wait for the claim, but revokes it.
//! - The ids in a claim and in a check must be in ascending order. If a sender breaks this rule, only its own ids can
//!   go unchecked.

use machine::sessions::table::{Asked, Found};
use machine::sessions::{CLAIMED, KEPT_BYTES_MAX};
use machine::state_machine::{Asker, Command, StateMachine};
use net::tigerbeetle::batches::Batches;
use zerocopy::FromBytes;
use zerocopy::little_endian::U128;

use crate::service::sessions::{MOVED, Once, Outcome, Sessions, Verdict, judge, write_verdict};

/// The reply to a check of ids if another request has claimed one of them. It is a single byte, so it cannot be
/// confused with a normal reply, which is a list of ids.
pub(super) const IS_CLAIMED: &[u8] = &[1];

/// The numbers of the operations that concern claims.
#[derive(Clone, Copy, Debug)]
pub struct Claims {
    /// The operation that claims the ids in its batch for the request with the same number. With an empty batch, it
    /// revokes that request's claim.
    ///
    /// Its `inner` operation is the *check*, a read that is answered with one byte if any of the checked ids is
    /// claimed. A check's body has a header of 16 bytes, whose first four are the number of ids, and then the ids.
    pub claim: Once,
    /// The operation that revokes every claim on one of the given ids. Its body has the same form as a check's.
    pub revoke: u8,
    /// A read operation of the inner state machine that returns a one-byte setting. Unless that byte is zero, it is
    /// appended to the answer of a session lookup.
    pub setting: u8,
}

impl<M: StateMachine> Sessions<M> {
    /// Lets requests claim their ids with these operations.
    #[must_use]
    pub fn with_claims(self, claims: &'static Claims) -> Self {
        Self {
            claims: Some(claims),
            ..self
        }
    }

    /// Returns the operation numbers for claims, if the group's format level supports claims.
    pub(super) fn claims(&self) -> Option<&'static Claims> {
        self.claims.filter(|_| self.features().unique_transfer_ids)
    }

    pub(super) fn is_claim(&self, once: Once) -> bool {
        self.claims.is_some_and(|claims| claims.claim == once)
    }

    pub(super) fn is_revocation(&self, operation: u8) -> bool {
        self.claims.is_some_and(|claims| claims.revoke == operation) && self.claims().is_some()
    }

    /// Applies a claim. Its reply says only whether the session is valid. If the request was executed or refused
    /// before, the sender learns that when it sends the request.
    pub(super) fn claim(
        &mut self,
        request: &Asked,
        requester: Asker,
        command: Command<'_>,
        reply: &mut Vec<u8>,
    ) {
        let batches = Batches::parse(command.payload, size_of::<U128>());
        let ids = batches.as_ref().map_or(&[][..], Batches::elements);
        // Two coordinators may have split the request differently, and each has then checked only its own ids.
        let differs = (self.table.claim_of(requester)).is_some_and(|earlier| earlier != ids);
        let has_room = ids.len() + size_of::<Verdict>() <= KEPT_BYTES_MAX;
        let (mut kept, state) = match ids.is_empty() || differs || !has_room || request.request == 0
        {
            true => (Vec::new(), MOVED),
            false => (ids.to_vec(), CLAIMED),
        };
        let outcome = match self.table.find(request, command.index.0) {
            Found::New(session) => {
                write_verdict(&mut kept, command, session, state);
                (self.table).keep(request.client, request.request, command.index.0, &kept);
                Outcome::Done
            }
            Found::Repeated(_) => Outcome::Done,
            Found::Refused(outcome) => outcome,
        };
        judge(reply, command, request.session, outcome);
    }

    pub(super) fn revoke(&mut self, command: Command<'_>) {
        let asked = ids_of(command.payload);
        self.table.replace_claims(|session, claimed| {
            let mut refusal = Vec::new();
            write_verdict(&mut refusal, command, session, MOVED);
            intersect(asked, claimed).then_some(refusal)
        });
    }

    /// Returns true if the request is a check of ids and at least one of those ids is claimed.
    ///
    /// Claims must be examined before the stored rows, because a claim can become a row but a row never becomes a
    /// claim.
    pub(super) fn meets_claim(&self, operation: u8, payload: &[u8]) -> bool {
        let (_, operation, payload) = self.split(operation, payload);
        self.claims.is_some_and(|claims| {
            let meets = |claimed| intersect(ids_of(payload), claimed);
            operation == claims.claim.inner && self.table.claims().any(meets)
        })
    }

    pub(super) fn append_setting(&self, reply: &mut Vec<u8>) {
        if let Some(claims) = self.claims {
            let mut setting = Vec::new();
            self.inner.query(claims.setting, &[], &mut setting);
            reply.extend(setting.into_iter().filter(|byte| *byte != 0));
        }
    }
}

/// Returns whether this is the body of a check or of a revocation.
pub(super) fn fits(payload: &[u8]) -> bool {
    !payload.is_empty() && payload.len().is_multiple_of(size_of::<U128>())
}

fn ids_of(check: &[u8]) -> &[U128] {
    let elements = <[U128]>::ref_from_bytes(check).unwrap_or_default();
    elements.split_first().map_or(&[], |(counts, rest)| {
        &rest[..rest.len().min(counts.get() as u32 as usize)]
    })
}

/// Returns whether two ascending lists share an id. It uses galloping search in both lists alternately, so ids that
/// rise with time cost only a few comparisons.
fn intersect(asked: &[U128], claimed: &[u8]) -> bool {
    let claimed = <[U128]>::ref_from_bytes(claimed).unwrap_or_default();
    let (mut one, mut other) = (asked, claimed);
    while let Some(id) = one.first().map(|id| id.get()) {
        let mut step = 1;
        while other.get(step).is_some_and(|later| later.get() < id) {
            step *= 2;
        }
        let lower = other[..step.min(other.len())].partition_point(|later| later.get() < id);
        other = &other[lower..];
        if other.first().is_some_and(|first| first.get() == id) {
            return true;
        }
        (one, other) = (other, &one[1..]);
    }
    false
}

#[test]
fn two_lists_intersect_if_and_only_if_they_share_an_id() {
    use zerocopy::IntoBytes;
    let list = |members: u32| {
        let ids = (0..9_u32).filter(|id| members >> id & 1 == 1);
        Vec::from_iter(ids.map(|id| U128::new(id.into())))
    };
    let lists = Vec::from_iter((0..1 << 9).map(list));
    for (one, asked) in lists.iter().enumerate() {
        for (other, claimed) in lists.iter().enumerate() {
            assert_eq!(intersect(asked, claimed.as_bytes()), one & other != 0);
        }
    }
}

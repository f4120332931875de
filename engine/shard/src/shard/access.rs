//! Decides what a request may do, according to the certificate with which its sender has connected.

mod allowances;
pub(super) mod callers;
mod confinement;

use machine::ids::GroupId;
use net::demand::Demand;
use net::request::RequestHead;

use crate::group::Groups;
use crate::shard::access::allowances::Allowances;

/// One shard's state for restricting what clients with certificates may do.
#[derive(Default)]
pub(crate) struct Access {
    allowances: Allowances,
}

/// Returns the slot of the group that a request addresses, even if the request's group field also
/// encodes a consistency option.
pub(super) fn slot_of_request(groups: &Groups, head: &RequestHead) -> Option<usize> {
    let group = Demand::decode(head.group).map_or(head.group, |(_, group)| group);
    Some(*groups.slots.get(&GroupId(group))? as usize)
}

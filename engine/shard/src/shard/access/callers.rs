//! Writes the caller's name into a request, if the group's state machine requires that.
//!
//! - The holder of a certificate gets the name in the certificate, and cannot claim another one.
//! - A node may send a request on behalf of another caller. That caller's name then follows the request's head. Without
//!   TLS nobody is authenticated, so every connection may do that.
//! - Every other request comes from [`Caller::LOCAL`].

use machine::caller::{Caller, NAMED};
use net::request::{RequestHead, Status};
use net::transport::{ConnectionId, Frame, Transport};

use crate::limits::PAYLOAD_BYTES_MAX;
use crate::shard::shared_state::SharedState;
use crate::shard::sites::residency;

/// Adds the caller's name to a request if the group requires it. Only a group with ledger rules requires it. Also
/// refuses the request if those rules forbid this node's site.
#[inline]
pub(crate) fn name_caller(
    shared: &SharedState,
    transport: &impl Transport,
    connection: ConnectionId,
    head: &mut RequestHead,
    frame: &mut Frame,
) -> Result<(), Status> {
    let needs_name = |slot: &usize| {
        shared.groups.replicas[*slot]
            .machine
            .hooks()
            .admitting
            .needs_caller(head.operation)
    };
    let Some(slot) = super::slot_of_request(&shared.groups, head).filter(needs_name) else {
        return Ok(());
    };
    if residency::is_handing_over(shared, slot) {
        return Err(Status::Busy);
    }
    let (_, claimed) = RequestHead::split_name(&frame.head);
    let caller = match transport.holder(connection) {
        Some(holder) if !holder.is_node() => Caller::new(&holder.to_string()),
        _ if claimed.is_empty() => Some(Caller::LOCAL),
        _ => Caller::of_bytes(claimed),
    };
    let named = caller
        .ok_or(Status::Malformed)?
        .name(head.operation, &frame.bulk);
    if named.len() > PAYLOAD_BYTES_MAX {
        return Err(Status::TooLarge);
    }
    let mut crc = crc32fast::Hasher::new_with_initial(frame.bulk_crc);
    crc.update(&named[frame.bulk.len()..]);
    (head.operation, frame.bulk_crc, frame.bulk) = (NAMED, crc.finalize(), named.into());
    Ok(())
}

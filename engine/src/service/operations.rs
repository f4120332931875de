//! Describes the ledger's operations for the metrics: their names, and the positions of account ids and ledgers in
//! their events.

use std::mem::offset_of;

use ledger::id_check::{CLAIM_IDS, CLAIM_IDS_TOLD, REVOKE_CLAIMS};
use ledger::instruction::operation::{
    CREATE_ACCOUNTS, CREATE_TRANSFERS, GET_ACCOUNT_BALANCES, GET_ACCOUNT_SUMS,
    GET_ACCOUNT_TRANSFERS, GET_BALANCES_AT, GET_OPEN_HOLDS, LOOKUP_ACCOUNTS, LOOKUP_TRANSFERS,
    QUERY_ACCOUNTS, QUERY_TRANSFERS, RESERVE,
};
use ledger::operations::Operation;
use ledger::operations::records::{
    Account, AccountFilter, Moment, QueryFilter, SumsFilter, Transfer,
};
use ledger::transaction::reserves;
use net::tigerbeetle::batches::trailer_bytes;
use shard::metrics::busiest::Events;
use zerocopy::IntoBytes;

use crate::service::gateway::waits::unwrap_once;

/// Returns the name of the ledger's operation with this number, such as `create_transfers`. A write has the same
/// name with and without a session.
pub(crate) fn operation_name(number: u8) -> Option<String> {
    let name = match number {
        CLAIM_IDS | CLAIM_IDS_TOLD => "claim_ids",
        REVOKE_CLAIMS => "revoke_claims",
        _ => {
            let inner = unwrap_once(number, &[]).map_or(number, |(once, _)| once.inner);
            Operation::find(inner)?.name
        }
    };
    Some(name.to_lowercase())
}

/// If this is a request to a ledger, passes its events to `each`. The events' contents are not examined.
pub(crate) fn find_events(operation: u8, body: &[u8], each: &mut dyn FnMut(Events<'_>)) {
    if operation == RESERVE {
        for (_, transfers) in reserves(body).unwrap_or_default() {
            find_events(CREATE_TRANSFERS, transfers.as_bytes(), each);
        }
        return;
    }
    if let Some((once, body)) = unwrap_once(operation, body) {
        let batches = (body.last_chunk()).map_or(0, |count| u16::from_le_bytes(*count));
        let trailer = trailer_bytes(batches.into(), once.event_bytes);
        let events = &body[..body.len().saturating_sub(trailer)];
        return find_events(once.inner, events, each);
    }
    let (event_bytes, accounts_at, ledger_at): (_, &[usize], _) = match operation {
        CREATE_TRANSFERS => (
            size_of::<Transfer>(),
            &[
                offset_of!(Transfer, debit_account_id),
                offset_of!(Transfer, credit_account_id),
            ],
            Some(offset_of!(Transfer, ledger)),
        ),
        CREATE_ACCOUNTS => (
            size_of::<Account>(),
            &[0],
            Some(offset_of!(Account, ledger)),
        ),
        LOOKUP_ACCOUNTS => (size_of::<u128>(), &[0], None),
        LOOKUP_TRANSFERS => (size_of::<u128>(), &[], None),
        GET_ACCOUNT_TRANSFERS | GET_ACCOUNT_BALANCES | GET_OPEN_HOLDS => {
            (size_of::<AccountFilter>(), &[0], None)
        }
        GET_BALANCES_AT => (size_of::<Moment>(), &[0], None),
        GET_ACCOUNT_SUMS => (size_of::<SumsFilter>(), &[0], None),
        QUERY_ACCOUNTS | QUERY_TRANSFERS => {
            let ledger_at = offset_of!(QueryFilter, ledger);
            (size_of::<QueryFilter>(), &[], Some(ledger_at))
        }
        _ => return,
    };
    each(Events {
        bytes: body,
        event_bytes,
        accounts_at,
        ledger_at,
    });
}

#[cfg(test)]
mod tests {
    use foundation::split_mix::SplitMix64;

    use super::*;
    use crate::service::gateway::once::CREATE_ACCOUNTS_TOLD;

    #[test]
    fn the_trailer_of_a_sessions_write_is_no_event() {
        let (mut body, mut found) = (vec![1; 3 * 128], Vec::new());
        net::tigerbeetle::batches::close(&mut body, 0, &[2, 1], 128);
        body.extend([0; 4]);
        find_events(CREATE_ACCOUNTS_TOLD, &body, &mut |events| {
            found.push((events.bytes.len(), events.ledger_at));
        });
        assert_eq!(found, [(3 * 128, Some(112))]);
    }

    #[test]
    fn any_body_yields_only_its_own_bytes() {
        let mut random = SplitMix64::new(11);
        for operation in (0..=u8::MAX).cycle().take(20_000) {
            let body = Vec::from_iter((0..random.below(400)).map(|_| random.below(3) as u8));
            let mut bytes = 0;
            find_events(operation, &body, &mut |events| bytes += events.bytes.len());
            assert!(bytes <= body.len());
        }
    }
}

//! Role-based access control: the operations that each role in a certificate's name may send.

use ledger::instruction::operation;
use ledger::operations::Operation;
use net::tls::name::Holder;
use shard::history::ENTRIES;
use shard::sessions::{REGISTER, SESSION_OF};
use shard::shard::orders::{NODES, ORDER};

/// The operations that an auditor may send in addition to the ledger's reads. None changes an
/// account or a transfer. The session operations are included because a reader needs a session to
/// retry safely.
const READS: [u8; 5] = [
    // This only advances a group's clock, within the ledger's limit. Paging through the results of
    // several groups needs it.
    operation::CLOSE_TIME,
    REGISTER,
    SESSION_OF,
    ENTRIES,
    NODES,
];

fn reads(operation: u8) -> bool {
    Operation::find(operation).is_some_and(|row| !row.writes) || READS.contains(&operation)
}

/// Returns true if a connection with this certificate may send this operation to a core.
#[must_use]
pub fn allows(holder: &Holder, operation: u8) -> bool {
    match holder {
        // The sending node's gateway has already checked the rights of its clients.
        Holder::Node(_) => true,
        // A client may not administer the cluster, nor read the log, which contains other clients'
        // requests.
        Holder::Client(_) => !matches!(
            operation,
            ENTRIES | ORDER | operation::RAISE_LIMITS | operation::MARK_PARTNER_PAYMENTS
        ),
        Holder::Auditor(_) => reads(operation),
        Holder::Operator(_) => matches!(
            operation,
            NODES
                | ORDER
                | operation::RAISE_LIMITS
                | operation::GET_LIMITS
                | operation::GET_OPEN_TRANSACTIONS
                | operation::GET_PARTNER_PAYMENTS
                | operation::MARK_PARTNER_PAYMENTS
        ),
        Holder::Region(_) => false,
    }
}

#[test]
fn nobody_but_clients_and_nodes_moves_money() {
    let label = net::tls::name::Label::new("x").expect("a name");
    for moves in [
        operation::CREATE_ACCOUNTS,
        operation::CREATE_TRANSFERS,
        crate::service::gateway::once::CREATE_TRANSFERS_ONCE,
        crate::service::gateway::once::CREATE_TRANSFERS_TOLD,
    ] {
        assert!(allows(&Holder::Node(1), moves));
        assert!(allows(&Holder::Client(label), moves));
        assert!(!allows(&Holder::Auditor(label), moves));
        assert!(!allows(&Holder::Operator(label), moves));
        assert!(!allows(&Holder::Region(label), moves));
    }
    assert!(allows(&Holder::Auditor(label), operation::LOOKUP_ACCOUNTS));
    assert!(!allows(&Holder::Client(label), ENTRIES));
    assert!(!allows(&Holder::Client(label), operation::RAISE_LIMITS));
    assert!(allows(&Holder::Operator(label), operation::RAISE_LIMITS));
    assert!(allows(
        &Holder::Operator(label),
        operation::MARK_PARTNER_PAYMENTS
    ));
    assert!(!allows(
        &Holder::Client(label),
        operation::MARK_PARTNER_PAYMENTS
    ));
    for holder in [Holder::Client, Holder::Auditor, Holder::Region] {
        assert!(!allows(&holder(label), ORDER));
    }
    assert!(allows(&Holder::Operator(label), ORDER));
}

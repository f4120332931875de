//! Which operations a certificate allows, by the role in its name.

use ledger::instruction::operation;
use ledger::operations::Operation;
use net::tls::name::Holder;
use shard::history::ENTRIES;
use shard::sessions::{REGISTER, SESSION_OF};
use shard::shard::orders::{NODES, ORDER};

/// Operations without a change of the books, besides the ledger's reads. Readers need a session to repeat a request safely.
const READS: [u8; 5] = [
    // Moves only a group's clock, within the limit of the ledger; needed to page over several groups.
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
        // The gateway of that node has checked the rights of its clients.
        Holder::Node(_) => true,
        // The log contains the requests of other clients.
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
        crate::gateway::once::CREATE_TRANSFERS_ONCE,
        crate::gateway::once::CREATE_TRANSFERS_TOLD,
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

//! Access control: which operations a connection may send, depending on the role in its certificate's name.

use ledger::operations::{OPERATIONS, Operation, Role};
use net::tls::name::Holder;
use node::network::access::allows_with;
pub use node::network::access::{NAMED, core_operations};

/// Returns true if a connection with this certificate may send this operation to a core.
///
/// The permitted roles come from two tables of operations, the ledger's and the shard's.
#[must_use]
pub fn allows(holder: &Holder, operation: u8) -> bool {
    allows_with(holder, operation, |holder| {
        let role = match holder {
            Holder::Client(_) => Role::Client,
            Holder::Auditor(_) => Role::Auditor,
            Holder::Operator(_) => Role::Operator,
            Holder::Node(_) | Holder::Region(_) => return false,
        };
        let in_session = |row: &&Operation| {
            row.session_numbers()
                .is_some_and(|both| both.contains(&operation))
        };
        let row = Operation::find(operation).or_else(|| OPERATIONS.iter().find(in_session));
        // An operation that the ledger does not know belongs to another state machine, and needs the
        // role `Client`.
        row.map_or(role == Role::Client, |row| row.is_allowed_for(role))
    })
}

#[test]
fn nobody_but_clients_and_nodes_moves_money() {
    use ledger::instruction::operation;
    use shard::operations::{ENTRIES, ORDER};

    let label = net::tls::name::Label::new("x").expect("a name");
    let once = crate::service::gateway::once::once(operation::CREATE_TRANSFERS).expect("a row");
    for moves in [
        operation::CREATE_ACCOUNTS,
        operation::CREATE_TRANSFERS,
        once.operation,
        once.told,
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

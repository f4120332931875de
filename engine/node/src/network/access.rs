//! Role-based access control: the operations that each role in a certificate's name may send.

pub use machine::caller::NAMED;
use net::tls::name::Holder;
pub use shard::operations as core_operations;

/// Returns true if a connection with this certificate may send this operation to a core, for a state
/// machine that only nodes and clients may use.
#[must_use]
pub fn allows(holder: &Holder, operation: u8) -> bool {
    allows_with(holder, operation, |holder| {
        matches!(holder, Holder::Client(_))
    })
}

/// Acts as [`allows`], but lets `table` decide whether a client, an auditor or an operator may send an
/// operation of the state machine. A core refuses an auditor's write whatever the table says.
#[must_use]
pub fn allows_with(holder: &Holder, operation: u8, table: impl FnOnce(&Holder) -> bool) -> bool {
    core_operations::allows(holder, operation).unwrap_or_else(|| match holder {
        // The sending node has already checked the rights of its clients.
        Holder::Node(_) => true,
        Holder::Region(_) => false,
        Holder::Client(_) | Holder::Auditor(_) | Holder::Operator(_) => table(holder),
    })
}

#[test]
fn a_table_decides_neither_on_the_operations_of_cores_nor_on_nodes_and_regions() {
    let label = net::tls::name::Label::new("x").expect("a name");
    let (client, auditor) = (Holder::Client(label), Holder::Auditor(label));
    assert!(allows(&client, 1) && !allows(&auditor, 1));
    assert!(allows_with(&auditor, 1, |_| true));
    assert!(!allows_with(&client, core_operations::ORDER, |_| true));
    assert!(!allows_with(&Holder::Region(label), 1, |_| true));
    assert!(allows_with(&Holder::Node(1), 1, |_| false));
}

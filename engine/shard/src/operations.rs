//! The operations that shards and sessions handle themselves, and the roles that may send each. No
//! state machine may use one of their numbers.

use net::tls::name::Holder;

macro_rules! operations {
    ($($(#[$doc:meta])* $name:ident = $number:literal by [$($role:ident)*];)*) => {
        $($(#[$doc])* pub const $name: u8 = $number;)*

        /// All operation numbers that this module defines.
        pub const RESERVED: &[u8] = &[$($name),*];

        /// Returns whether a certificate's holder may send the operation, or `None` if the number is not defined in
        /// this module. Nodes may send all of them.
        #[must_use]
        pub const fn allows(holder: &Holder, operation: u8) -> Option<bool> {
            match operation {
                $($name => Some(matches!(holder, Holder::Node(_) $(| Holder::$role(_))*)),)*
                _ => None,
            }
        }
    };
}

operations! {
    /// Opens a session. Only group 0 accepts it. An auditor's session is not stored.
    REGISTER = 240 by [Client Auditor];
    /// Returns a client's current session.
    SESSION_OF = 241 by [Client Auditor];
    /// Returns the nodes of the cluster.
    NODES = 246 by [Client Auditor Operator];
    /// Sets a target configuration and returns the progress towards it. With an empty body it only
    /// returns the progress, and an auditor may send it too.
    ORDER = 247 by [Operator];
    /// Lists a core's groups with unfinished transactions.
    UNFINISHED = 254 by [Client Auditor];
    /// Reads entries of a group's log, including the archived ones. Clients may not send it, because the log contains
    /// the requests of other clients.
    ENTRIES = 255 by [Auditor];
}

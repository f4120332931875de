//! The numbers of the operations that shards and sessions handle themselves. No state machine may
//! use one of them.

macro_rules! operations {
    ($($(#[$doc:meta])* $name:ident = $number:literal;)*) => {
        $($(#[$doc])* pub const $name: u8 = $number;)*

        /// All numbers of this module.
        pub const RESERVED: &[u8] = &[$($name),*];
    };
}

operations! {
    /// Opens a session. Only group 0 accepts it.
    REGISTER = 240;
    /// Returns a client's current session.
    SESSION_OF = 241;
    /// Returns the nodes of the cluster.
    NODES = 246;
    /// Sets a target configuration and returns the progress towards it. With an empty body it only
    /// returns the progress.
    ORDER = 247;
    /// Lists a core's groups with unfinished transactions.
    UNFINISHED = 254;
    /// Reads entries of a group's log, including the archived ones.
    ENTRIES = 255;
}

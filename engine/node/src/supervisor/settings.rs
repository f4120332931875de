//! The methods that the builders of an application's host and of the ledger's server have in common.
//!
//! A macro defines them, because callers would otherwise have to import a trait.

/// Defines the methods that pass a setting on to the [`SupervisorBuilder`](crate::SupervisorBuilder) in the field
/// `supervisor`.
#[macro_export]
macro_rules! forward_settings {
    () => {
        $crate::forward_settings! {
            /// Formats the folder as this node of the layout, if the folder is missing or empty, or if its
            /// formatting was interrupted. A formatted folder keeps its layout, but must belong to the same cluster.
            format_if_new(layout: $crate::Layout, node: u32);
            /// Changes options of the node, such as its election timeout and the limit of its log.
            configure(change: impl FnOnce(&mut $crate::Options));
            /// Overrides addresses that have changed since the folder was formatted.
            addresses(addresses: $crate::Addresses);
            /// Sets the node's number of cores.
            ///
            /// A change needs format level 6. With `None`, the node keeps its current number. After a change, the start
            /// first copies the logs and moves each group's files to its new core.
            cores(cores: impl Into<Option<u16>>);
            /// Names the site at which the node is.
            location(site: &str);
            /// Declares that the disk is new, or accepts the data loss that has halted some groups. The declaration
            /// holds for the first start only, and not for files that are lost while the node runs.
            losses(losses: $crate::Losses);
            /// Enables TLS and the other protections, or declares the network trusted.
            security(security: $crate::Security);
            /// Encrypts the folder and the stored objects with the keys of this provider, which cannot be undone.
            keys(provider: $crate::storage::keys::Provider);
            /// Keeps the backup and the old history in an object store, which is given by an address such as
            /// `file:///backups/books`, or by all its options. Every node needs the same store.
            cold(store: impl Into<$crate::config::archive::ColdOptions>);
            /// Sets the time between two restore points while the state changes, from 10 ms to an hour. The default
            /// is two seconds, and ten under a sustained light load.
            cold_every(every: ::std::time::Duration);
            /// Limits the old history that stays on the disk once the object store has it. By default all of it stays.
            cold_disk(bytes: impl Into<Option<$crate::ByteSize>>);
            /// Names an object store that the cluster used before, or in which a restore has left the old history. Old
            /// history is read from there until the leaders have copied it into the present store.
            cold_previous(address: impl Into<Option<String>>);
        }

        /// Returns the handle that will stop the node, for signal handlers and other threads.
        pub fn stopper(&self) -> $crate::SupervisorStopper {
            self.supervisor.stopper()
        }
    };
    ($($(#[$doc:meta])* $name:ident($($argument:ident: $kind:ty),*);)+) => {
        $(
            $(#[$doc])*
            pub fn $name(mut self, $($argument: $kind),*) -> Self {
                self.supervisor = self.supervisor.$name($($argument),*);
                self
            }
        )+
    };
}

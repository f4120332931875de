//! Starts the threads of a node's backup, whatever its state machine is.

use std::sync::{Arc, Mutex, PoisonError};

use backup::restorable::{Label, Labelled, Restorable};
use machine::ids::GroupId;

use crate::config::archive::{ColdOptions, Periods};
use crate::config::clock::SystemClock;
use crate::config::error::EngineError;
use crate::node::host::MakeMachine;
use crate::node::{Node, NodeBuilder};
use crate::restore_points::{BackupThreads, RestorePoints, rebuilding};
use crate::telemetry::backup::BackupAge;

impl NodeBuilder {
    /// Tells the backup how to handle a state machine that implements backup barriers (the log entries that mark
    /// restore points) itself, as the built-in ledger does.
    ///
    /// Other state machines do not need this call.
    pub fn restorable(mut self, machines: Arc<dyn Restorable>) -> Self {
        self.restorable = Some(machines);
        self
    }

    /// Returns the options of the node's object store, if it has one.
    #[must_use]
    pub fn cold(&self) -> Option<&ColdOptions> {
        self.options.history.as_ref()?.cold.as_ref()
    }

    /// Begins to count the age of the backup, if the node has a store.
    pub(super) fn with_backup_age(mut self) -> Self {
        let Periods { usual, light } = self.cold_every;
        self.backup = (self.cold()).map(|_| BackupAge::new(usual, light, SystemClock.now()));
        self
    }

    /// Starts the backup's threads for a node that was started with these settings and this state machine.
    pub(super) fn start_backup(
        self,
        node: &Node,
        name: &str,
        make: MakeMachine,
    ) -> Result<BackupThreads, EngineError> {
        rebuilding::tidy(&self.dir);
        let (Some(cold), Some(age), Some(expectation)) = (
            self.cold().cloned(),
            self.backup,
            node.expected_store.clone(),
        ) else {
            return Ok(BackupThreads::default());
        };
        let (name, version) = (name.to_owned(), self.application.version);
        let (make, limits) = (Mutex::new(make), node.layout.limits);
        let make = move |group| {
            let make = make.lock().unwrap_or_else(PoisonError::into_inner);
            make(GroupId(group), limits)
        };
        let labelled: Arc<dyn Restorable> = Arc::new(Labelled::new(Label { name, version }, make));
        let restore_points = RestorePoints {
            machines: self.restorable.unwrap_or(labelled),
            layout: node.layout.clone(),
            discovery: node.discovery(),
            founding_cores: node.folder.founding_cores,
            node: node.id(),
            cold,
            expectation,
            cold_keys: self.cold_keys,
            folder_keys: self.security.keys().cloned(),
            periods: self.cold_every,
            age,
        };
        let previous = self.old_history.previous_store.as_deref();
        let threads = restore_points.start(&self.dir, previous, node.folder.origin());
        let mut threads = threads.map_err(|source| EngineError::Start { core: 0, source })?;
        threads.demands_last = self.application.demands_last_backup;
        Ok(threads)
    }
}

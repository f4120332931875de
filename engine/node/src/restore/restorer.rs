//! The state machine with which a backup is restored, and the check that the same application made the backup.

use std::fmt;
use std::sync::Arc;

use backup::catalog::Route;
use backup::restorable::{Label, Labelled, Restorable};
use machine::ids::GroupId;
use machine::state_machine::StateMachine;

use super::RestoreFailure;
use super::record::Backup;
use crate::config::Limits;

/// Restores, follows and verifies the backups of one application.
#[derive(Clone)]
pub struct Restorer(Arc<MakeMachines>);

type MakeMachines = dyn Fn(Limits) -> Arc<dyn Restorable> + Send + Sync;

impl Restorer {
    /// Returns the restorer for nodes that were [started](crate::NodeBuilder::start) with the same function for
    /// creating state machines.
    #[must_use]
    pub fn new<M: StateMachine>(
        machine: impl Fn(GroupId, Limits) -> M + Send + Sync + 'static,
    ) -> Self {
        Self::named(M::name(), 0, move |group, limits| {
            Box::new(machine(group, limits))
        })
    }

    /// Acts as [`Self::new`] for a state machine whose type gives no name, or which has
    /// [versions](crate::Application::version).
    #[must_use]
    pub fn named(
        name: &str,
        version: u32,
        machine: impl Fn(GroupId, Limits) -> Box<dyn StateMachine> + Send + Sync + 'static,
    ) -> Self {
        let (name, machine) = (name.to_owned(), Arc::new(machine));
        let label = Label { name, version };
        Self::with(move |limits| {
            let machine = Arc::clone(&machine);
            let make = move |group| machine(GroupId(group), limits);
            Arc::new(Labelled::new(label.clone(), make))
        })
    }

    /// Returns the restorer for state machines that implement backup barriers themselves. `machines` gets the
    /// limits of the cluster that has made the backup.
    #[must_use]
    pub fn with(machines: impl Fn(Limits) -> Arc<dyn Restorable> + Send + Sync + 'static) -> Self {
        Self(Arc::new(machines))
    }

    pub(super) fn machines(&self, backup: Backup) -> Arc<dyn Restorable> {
        (self.0)(backup.limits())
    }

    /// Returns the state machines that replay a route (the backup's objects that lead to one time). Fails if another
    /// application has made the backup.
    pub(super) fn machines_of(&self, route: &Route) -> Result<Arc<dyn Restorable>, RestoreFailure> {
        let machines = self.machines(Backup::of(route));
        check_label(route.moment.label(), machines.label()).map(|()| machines)
    }
}

/// Fails unless the application `own` can replay what `found` has written.
pub(super) fn check_label(found: Option<Label>, own: Option<Label>) -> Result<(), RestoreFailure> {
    match (found, own) {
        (None, None) => Ok(()),
        (Some(found), Some(own)) if found.name == own.name => match found.version <= own.version {
            true => Ok(()),
            false => Err(RestoreFailure::NewerApplication {
                found,
                own: own.version,
            }),
        },
        (found, own) => Err(RestoreFailure::OtherApplication { found, own }),
    }
}

impl fmt::Debug for Restorer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Restorer").finish_non_exhaustive()
    }
}

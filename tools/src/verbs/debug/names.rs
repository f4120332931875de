//! The names that a cluster's application gives its operations.

use std::time::Duration;

use engine::node::Application;
use engine::node::telemetry::application::ApplicationNames;

use crate::nodes::Nodes;

/// The operation names of an application. The default value has the names of the built-in ledger's operations.
#[derive(Default)]
pub(super) struct OperationNames(Option<ApplicationNames>);

impl OperationNames {
    /// Fetches the names from the cluster. Reporting the nodes that do not answer is left to the caller.
    pub(super) fn fetch(nodes: &Nodes, timeout: Duration) -> Self {
        let discovery = nodes.discover_any(timeout).ok();
        Self(discovery.and_then(|discovery| discovery.application))
    }

    pub(super) const fn are_of_ledger(&self) -> bool {
        self.0.is_none()
    }

    pub(super) fn name_of(&self, operation: u8) -> Option<String> {
        let Some(names) = &self.0 else {
            return engine::ledger_application().name_of(operation);
        };
        let of_core = Application::default().name_of(operation);
        of_core.or_else(|| names.operations.get(&operation).cloned())
    }
}

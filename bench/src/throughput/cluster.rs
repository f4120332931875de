//! The cluster that `quorate bench` measures: one process per replica, in a temporary folder.
//!
//! - Dropping the cluster kills the processes that it has started, and no others.
//! - It also removes the temporary folder. Other files in the user's folder are not touched.

use crate::basics::error::BenchError;
use crate::basics::host::Disk;
use crate::basics::options::Options;
use crate::nodes::access::{Access, Certify, Keys};
use crate::nodes::target::Target;
use crate::testbed;

/// Replicas that run as processes on this machine.
#[derive(Debug)]
pub struct Cluster {
    nodes: testbed::Cluster,
    /// A copy of the nodes' addresses, which can be borrowed while the processes are checked.
    target: Target,
    keys: Option<Keys>,
    disk: Disk,
}

impl Cluster {
    /// Formats and starts the replicas. It does not wait until they listen or have leaders.
    pub(crate) fn start(options: &Options, cluster: u64) -> Result<Self, BenchError> {
        Self::start_with(options, cluster, None, &[])
    }

    /// Formats and starts the replicas, with TLS if `certify` is given. The replica with index `i` also
    /// gets the flag `flags[i]`.
    pub(crate) fn start_with(
        options: &Options,
        cluster: u64,
        certify: Option<Certify>,
        flags: &[String],
    ) -> Result<Self, BenchError> {
        let mut nodes = testbed::Cluster::new(options, cluster)?;
        let disk = Disk::under(nodes.folder())?;
        let tls = nodes.folder().join("tls");
        let keys = certify.map(|certify| Keys::new(certify, tls, cluster, options.replicas));
        let keys = keys.transpose()?;
        nodes.flags.clone_from(&options.start_flags);
        nodes.format_all(&[])?;
        for node in 0..nodes.count() {
            let mut all = Vec::from_iter(flags.get(node).cloned());
            if let Some(keys) = &keys {
                all.push(format!("--tls={}", keys.of_node(nodes.id(node)).display()));
            }
            nodes.start_as(nodes.command(), node, &all)?;
        }
        Ok(Self {
            target: nodes.target.clone(),
            nodes,
            keys,
            disk,
        })
    }

    pub(crate) fn target(&self) -> &Target {
        &self.target
    }

    /// Returns the addresses with their certificates, and the processes, as separate borrows.
    pub(crate) fn split(&mut self) -> (Access<'_>, &mut testbed::Cluster) {
        let access = Access {
            target: &self.target,
            keys: self.keys.as_ref(),
        };
        (access, &mut self.nodes)
    }

    pub(crate) fn disk(&self) -> &Disk {
        &self.disk
    }

    /// Returns the end of each replica's stderr, which often explains an error.
    pub(crate) fn stderr(&self) -> String {
        self.nodes.stderr()
    }

    /// Stops the processes, waits for them, and removes the folder.
    pub(crate) fn stop(self) -> Result<(), BenchError> {
        self.nodes.close()
    }
}

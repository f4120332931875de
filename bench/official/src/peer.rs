//! Runs TigerBeetle's own server on this machine, to measure it with the same client and the same
//! load.
//!
//! - The user provides the server's binary, which must be at least as new as the client.
//! - The server is formatted and started with its defaults, as in its own benchmark.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::{CLUSTER, free_ports, new_folder, wait_for};

/// The time for which a disk stays slow after gigabytes have been deleted from it.
const REST: Duration = Duration::from_secs(5);

/// Running replicas of TigerBeetle.
#[derive(Debug)]
pub struct Peer {
    /// The folder of the replicas' files, which is removed after they have exited.
    folder: TempDir,
    ports: Vec<u16>,
    replicas: Vec<Child>,
}

impl Peer {
    /// Formats and starts all replicas, and returns when all of them accept connections.
    ///
    /// # Panics
    /// If a replica does not start.
    #[must_use]
    pub fn start(binary: &Path, replicas: usize, data_dir: &Path) -> Self {
        let folder = new_folder(data_dir);
        let ports: Vec<u16> = (0..replicas).map(|_| free_ports(1)).collect();
        let mut peer = Self {
            replicas: Vec::new(),
            folder,
            ports,
        };
        for index in 0..replicas {
            let file = peer.folder.path().join(format!("{index}.tigerbeetle"));
            let formatted = Command::new(binary)
                .arg("format")
                .arg(format!("--cluster={CLUSTER}"))
                .arg(format!("--replica={index}"))
                .arg(format!("--replica-count={replicas}"))
                .arg(&file)
                .stderr(Stdio::null())
                .status();
            let formatted = formatted.expect("the peer's binary can be run");
            assert!(formatted.success(), "the peer's format failed");
            let started = Command::new(binary)
                .arg("start")
                .arg(format!("--addresses={}", peer.addresses()))
                .arg(&file)
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn();
            peer.replicas
                .push(started.expect("the peer's binary can be run"));
        }
        for port in &peer.ports {
            wait_for("the peer", || {
                std::net::TcpStream::connect(("127.0.0.1", *port)).is_ok()
            });
        }
        peer
    }

    /// Stops the replicas and removes their files. Then waits for the disk to free the space, so that
    /// this work does not disturb the next run.
    ///
    /// # Panics
    /// If there is no command `sync`.
    pub fn end(self) {
        drop(self);
        let written = Command::new("sync").status();
        assert!(written.expect("a command of every system").success());
        std::thread::sleep(REST);
    }

    /// Returns the comma-separated ports to which a client connects.
    #[must_use]
    pub fn addresses(&self) -> String {
        let all: Vec<String> = self.ports.iter().map(ToString::to_string).collect();
        all.join(",")
    }

    /// Returns the process ids of the replicas.
    #[must_use]
    pub fn pids(&self) -> Vec<u32> {
        self.replicas.iter().map(Child::id).collect()
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        for replica in &mut self.replicas {
            // An error means that the process has already ended.
            let _ = replica.kill();
            let _ = replica.wait();
        }
    }
}

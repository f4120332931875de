//! Tests the monitoring of real nodes: settings, log lines, the admin port, and the console's first
//! page during failures.

mod backup;
mod every_setting;
mod failures;
mod latencies;
mod port;
mod profiles;
mod settings;
mod tables;

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use engine::Client;
use serde_json::Value;

use crate::cluster::{Cluster, Log, TIMERS};
use crate::ports::free_address;
use crate::processes::{
    self, CLUSTER, KillOnDrop, PRODUCTION_CHAPTER_ROWS, TIMEOUT, create_transfers, eventually,
    large_transfers, quorate,
};

/// A node that is started from a file of settings, and logs JSON into a file.
struct Node {
    child: KillOnDrop,
    admin: SocketAddr,
    dir: PathBuf,
}

impl Node {
    fn start(cluster: &Cluster, id: usize, more: &str) -> Self {
        Self::start_as(quorate(&[]), cluster, id, more, None)
    }

    fn start_as(
        mut command: Command,
        cluster: &Cluster,
        id: usize,
        more: &str,
        stderr: Option<Stdio>,
    ) -> Self {
        let (dir, admin) = (cluster.folder_of(id - 1), cluster.ports[id - 1].admin);
        let (file, log) = (
            dir.with_extension("toml"),
            File::create(dir.with_extension("log")).expect("a file"),
        );
        let settings = format!(
            "data_dir = 'node-{id}'\nio = '{}'\nreserve_transfers = 0\nlog_format = 'json'\nadmin = '{admin}'\n",
            cluster.options.io.as_str()
        );
        fs::write(&file, settings + more).expect("a file");
        command.envs(TIMERS).envs(cluster.variables.iter().cloned());
        command
            .args(["start", "--config"])
            .arg(file)
            .env_remove("QUORATE_ADMIN")
            .env_remove("QUORATE_LOG");
        let child = command
            .env_remove("QUORATE_TIGERBEETLE")
            .stderr(stderr.unwrap_or(log.into()))
            .spawn()
            .expect("the binary runs");
        Self {
            child: KillOnDrop(child),
            admin,
            dir,
        }
    }

    /// Replaces `from` by `to` in the node's settings file, and sends SIGHUP to reload the file.
    fn reload(&self, from: &str, to: &str) {
        let file = self.dir.with_extension("toml");
        fs::write(
            &file,
            fs::read_to_string(&file).expect("a file").replace(from, to),
        )
        .expect("a file");
        processes::signal(self.child.0.id(), "-HUP");
    }

    /// Sends a raw HTTP request to the admin port. Returns the complete response, or an empty
    /// string if there is none.
    fn send(&self, request: &str) -> String {
        let mut answer = String::new();
        let _ = TcpStream::connect(self.admin).and_then(|mut stream| {
            stream.set_read_timeout(Some(TIMEOUT))?;
            stream.write_all(request.as_bytes())?;
            stream.read_to_string(&mut answer)
        });
        answer
    }

    /// Requests `path` until the response contains all of `parts`, and returns its body.
    fn shows(&self, path: &str, parts: &[&str]) -> String {
        let answer = until_has(parts, || {
            self.send(&format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n"))
        });
        answer.split_once("\r\n\r\n").expect("a head").1.to_owned()
    }

    fn metric(&self, name: &str) -> f64 {
        let text = self.shows("/metrics", &[&format!("\n{name} ")]);
        text.lines()
            .find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
            .expect("a number")
    }

    fn log(&self) -> String {
        Log::new(self.dir.with_extension("log")).text()
    }

    /// Waits until the node has logged an event with this name, and returns the latest such event.
    fn logs(&self, event: &str) -> Value {
        let log = until_has(&[&format!("\"event\":\"{event}\"")], || self.log());
        let lines: Vec<Value> = log
            .lines()
            .map(|line| serde_json::from_str(line).expect("every line is JSON"))
            .collect();
        lines
            .into_iter()
            .rfind(|line| line["event"] == event)
            .expect("just seen")
    }
}

/// Calls `read` until its text contains all of `parts`, and returns that text.
#[track_caller]
fn until_has(parts: &[&str], mut read: impl FnMut() -> String) -> String {
    eventually(|| match read() {
        text if parts.iter().all(|part| text.contains(part)) => Ok(text),
        text => Err(format!("{parts:?} are not all in:\n{text}")),
    })
}

/// Sends batch number `nth`, which has 1,000 transfers.
fn pay(client: &mut Client, nth: u128) {
    create_transfers(client, &large_transfers(1 + nth * 1_000, 1_000));
}

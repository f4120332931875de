//! Reads the metrics of all replicas during a run, as Prometheus does, to measure what that costs.

use crate::cluster::free_ports;
use crate::error::BenchError;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// How long an answer may take; Prometheus waits as long.
const LIMIT: Duration = Duration::from_secs(10);

/// Its thread ends when it is dropped.
pub(crate) struct Scraper {
    /// For the start of each replica.
    pub(crate) flags: Vec<String>,
    stop: Sender<()>,
    thread: JoinHandle<io::Result<()>>,
}

impl Scraper {
    pub(crate) fn start(replicas: u32, every: Duration) -> Result<Self, BenchError> {
        let ports = free_ports(replicas, 1)?.bases.into_iter();
        let addresses: Vec<SocketAddr> = ports
            .map(|port| (Ipv4Addr::LOCALHOST, port).into())
            .collect();
        let flags = addresses
            .iter()
            .map(|address| format!("--admin={address}"))
            .collect();
        let (stop, stopped) = channel();
        let thread = thread::Builder::new()
            .name("scrape".to_owned())
            .spawn(move || {
                let all = || addresses.iter().try_for_each(scrape);
                let mut have_started = false;
                while stopped.recv_timeout(every) == Err(RecvTimeoutError::Timeout) {
                    match all() {
                        Ok(()) => have_started = true,
                        Err(error) if have_started => return Err(error),
                        Err(_) => {}
                    }
                }
                all()
            });
        let thread = thread.map_err(BenchError::io("starting to read metrics"))?;
        Ok(Self {
            flags,
            stop,
            thread,
        })
    }

    /// An error if a scrape failed: the run did not measure what it should.
    pub(crate) fn finish(self) -> Result<(), BenchError> {
        drop(self.stop);
        self.thread
            .join()
            .expect("it does not panic")
            .map_err(BenchError::io("reading metrics"))
    }
}

/// Requests a path from an admin port, and returns the HTTP status of the answer.
pub(crate) fn get(address: &SocketAddr, path: &str, limit: Duration) -> io::Result<Option<String>> {
    let mut stream = TcpStream::connect_timeout(address, limit)?;
    stream.set_read_timeout(Some(limit))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer.split(' ').nth(1).map(str::to_owned))
}

fn scrape(address: &SocketAddr) -> io::Result<()> {
    match get(address, "/metrics", LIMIT)?.as_deref() {
        // A node that is asked too often refuses; that belongs to what is measured.
        Some("200" | "429") => Ok(()),
        status => Err(io::Error::other(format!(
            "{address} answered with status {}",
            status.unwrap_or("none")
        ))),
    }
}

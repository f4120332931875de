//! Reads the metrics of all replicas during a run, as Prometheus does, to measure what that costs.

use crate::basics::error::BenchError;
use crate::basics::worker::spawn;
use crate::testbed::free_addresses;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

/// The timeout of a scrape, which equals the default of Prometheus.
const LIMIT: Duration = Duration::from_secs(10);

/// A thread that scrapes all replicas periodically. It ends when the scraper is dropped.
pub(crate) struct Scraper {
    /// The `--admin` flag for each replica's `quorate start`.
    pub(crate) flags: Vec<String>,
    stop: Sender<()>,
    thread: JoinHandle<io::Result<()>>,
}

impl Scraper {
    pub(crate) fn start(replicas: u32, every: Duration) -> Result<Self, BenchError> {
        let addresses = free_addresses(replicas as usize)?;
        let flags = addresses
            .iter()
            .map(|address| format!("--admin={address}"))
            .collect();
        let (stop, stopped) = channel();
        let thread = spawn("scrape", move || {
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
        })?;
        Ok(Self {
            flags,
            stop,
            thread,
        })
    }

    /// Stops scraping. Fails if a scrape failed, because the run then did not measure the cost of
    /// scraping.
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
        // A node answers 429 if it is scraped too often, and that rate limit is part of what is
        // measured.
        Some("200" | "429") => Ok(()),
        status => Err(io::Error::other(format!(
            "{address} answered with status {}",
            status.unwrap_or("none")
        ))),
    }
}

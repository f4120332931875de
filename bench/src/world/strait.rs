//! Links between sites: relays on loopback that delay bytes by the measured round trip, or stop them.
//!
//! - Only bytes are delayed: connections open at once, and bandwidth is not limited.

use crate::clock::Clock;
use crate::cluster::free_ports;
use crate::error::BenchError;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

const CARRIED: usize = 64 * 1024;
/// Maximum pieces in flight in one direction.
const UNDER_WAY: usize = 4096;
/// How often a cut link checks whether it is restored.
const LOOK: Duration = Duration::from_millis(5);

/// One link to a port.
#[derive(Debug)]
pub(crate) struct Strait {
    listener: TcpListener,
    /// The address where the link starts.
    pub(crate) address: SocketAddr,
    is_cut: Arc<AtomicBool>,
    carried: Arc<AtomicU64>,
}

/// The delay of a link.
#[derive(Clone, Debug)]
struct Passage {
    clock: Clock,
    delay_ns: u64,
    is_cut: Arc<AtomicBool>,
    carried: Arc<AtomicU64>,
}

impl Strait {
    /// Opens a link to a port; each direction has half of the round trip.
    pub(crate) fn open(
        to: SocketAddr,
        round_trip_ms: f64,
        clock: Clock,
    ) -> Result<Self, BenchError> {
        let mut ports = free_ports(1, 1)?;
        let listener = ports.held.remove(0);
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, ports.bases[0]));
        let is_cut = Arc::<AtomicBool>::default();
        let carried = Arc::<AtomicU64>::default();
        let passage = Passage {
            carried: Arc::clone(&carried),
            clock,
            delay_ns: (round_trip_ms * 500_000.0) as u64,
            is_cut: Arc::clone(&is_cut),
        };
        let accepts = listener.try_clone().map_err(BenchError::io("a relay"))?;
        spawn(move || accept(&accepts, to, &passage))?;
        Ok(Self {
            listener,
            address,
            is_cut,
            carried,
        })
    }

    /// Bytes that were sent into it so far, in both directions.
    pub(crate) fn carried(&self) -> u64 {
        self.carried.load(Ordering::Relaxed)
    }

    /// Cuts the link without closing its connections, or restores it.
    pub(crate) fn cut(&self, is_cut: bool) {
        self.is_cut.store(is_cut, Ordering::Release);
    }
}

impl Drop for Strait {
    fn drop(&mut self) {
        // Wakes the thread that accepts there; there is none if this fails.
        let _ = rustix::net::shutdown(&self.listener, rustix::net::Shutdown::Both);
    }
}

fn spawn(run: impl FnOnce() + Send + 'static) -> Result<(), BenchError> {
    let thread = thread::Builder::new().name("strait".to_owned());
    let spawned = thread.spawn(run);
    spawned
        .map(drop)
        .map_err(BenchError::io("starting a thread"))
}

/// Accepts connections until the listener is shut down. Those that cannot be forwarded are dropped, and the client tries
/// again.
fn accept(listener: &TcpListener, to: SocketAddr, passage: &Passage) {
    while let Ok((here, _)) = listener.accept() {
        let Ok(there) = TcpStream::connect(to) else {
            continue;
        };
        for (from, to) in [(&here, &there), (&there, &here)] {
            // An error means that the socket is already closed.
            let _ = to.set_nodelay(true);
            let (Ok(from), Ok(to)) = (from.try_clone(), to.try_clone()) else {
                break;
            };
            let (sender, receiver) = sync_channel(UNDER_WAY);
            let (sends, delivers) = (passage.clone(), passage.clone());
            let carried = spawn(move || send(from, &sender, &sends));
            let _ = carried.and_then(|()| spawn(move || deliver(to, &receiver, &delivers)));
        }
    }
}

fn send(mut from: TcpStream, sender: &SyncSender<(u64, Vec<u8>)>, passage: &Passage) {
    let mut bytes = vec![0; CARRIED];
    while let Ok(count @ 1..) = from.read(&mut bytes) {
        passage.carried.fetch_add(count as u64, Ordering::Relaxed);
        let due = passage.clock.now() + passage.delay_ns;
        if sender.send((due, bytes[..count].to_vec())).is_err() {
            return;
        }
    }
}

fn deliver(mut to: TcpStream, receiver: &Receiver<(u64, Vec<u8>)>, passage: &Passage) {
    for (due, bytes) in receiver {
        loop {
            let left = due.saturating_sub(passage.clock.now());
            if passage.is_cut.load(Ordering::Acquire) {
                thread::park_timeout(LOOK);
            } else if left == 0 {
                break;
            } else {
                thread::park_timeout(Duration::from_nanos(left));
            }
        }
        if to.write_all(&bytes).is_err() {
            break;
        }
    }
    // The other end may have closed it before.
    let _ = to.shutdown(Shutdown::Both);
}

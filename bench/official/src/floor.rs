//! Measures the lower bound on the latency of a single transfer: one durable write, and one thread
//! wake-up in each direction.

use std::fs::OpenOptions;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use crate::{listen, new_folder};

const ROUNDS: usize = 4_000;

#[repr(align(4096))]
struct Sector([u8; 4096]);

fn median(mut step: impl FnMut(usize) -> io::Result<()>) -> io::Result<Duration> {
    let timed = |round| {
        let began = Instant::now();
        step(round).map(|()| began.elapsed())
    };
    let mut times = (0..ROUNDS).map(timed).collect::<io::Result<Vec<_>>>()?;
    Ok(*times.select_nth_unstable(ROUNDS / 2).1)
}

/// Returns the median time of a direct, durable write to a preallocated file.
pub fn write(data_dir: &Path) -> io::Result<Duration> {
    let (folder, sector) = (new_folder(data_dir), Sector([1; 4096]));
    let path = folder.path().join("bare");
    std::fs::write(&path, vec![0; ROUNDS * size_of::<Sector>()])?;
    let flags = libc::O_DIRECT | libc::O_DSYNC;
    let file = OpenOptions::new()
        .write(true)
        .custom_flags(flags)
        .open(path)?;
    file.sync_all()?;
    median(|round| file.write_all_at(&sector.0, (round * size_of::<Sector>()) as u64))
}

/// Returns the median round-trip time over the loopback interface to a sleeping thread.
pub fn wake_ups() -> io::Result<Duration> {
    let listener = listen(0)?;
    let mut client = TcpStream::connect(listener.local_addr()?)?;
    let (server, _) = listener.accept()?;
    std::thread::spawn(move || {
        let mut byte = [0];
        while (&server)
            .read_exact(&mut byte)
            .and_then(|()| (&server).write_all(&byte))
            .is_ok()
        {}
    });
    median(|_| {
        client
            .write_all(&[1])
            .and_then(|()| client.read_exact(&mut [0]))
    })
}

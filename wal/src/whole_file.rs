//! Reads a whole file into memory, up to a size limit that the caller sets.
//!
//! A path may name anything: a file of any size, a device that never ends, or a pipe that nobody writes to. No such
//! input can exhaust the memory, and only [`open_input`] waits without a timeout.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::AsFd;
use std::path::Path;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Mode, OFlags};

/// The timeout in seconds for a pipe or a device that delivers no data.
const SILENCE_SECONDS_MAX: i64 = 10;

/// Returns the content of a file that has at most `bytes_max` bytes.
///
/// # Errors
/// Returns the system's error, `FileTooLarge`, or `TimedOut` for a pipe or a device that delivers
/// no data for ten seconds.
pub fn read(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    read_with_timeout(&open(path)?, bytes_max, Some(SILENCE_SECONDS_MAX))
}

/// Acts as [`read`], but waits while a writer holds the file's lock.
///
/// # Errors
/// Returns the errors of [`read`].
pub fn read_locked(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let file = open(path)?;
    // An error is ignored: if the file system has no locks, no writer can hold one either.
    let _ = file.lock_shared();
    read_with_timeout(&file, bytes_max, Some(SILENCE_SECONDS_MAX))
}

/// Opens the input of a command, which may have at most `bytes_max` bytes.
///
/// If `path` names a regular file, that file is returned. Any other input can be read only once, so it is copied to
/// `copy`, without a timeout. Without a path, the input is standard input. It is read through its descriptor, because
/// it may be a socket, which cannot be reopened by name.
///
/// # Errors
/// Returns the system's error, or `FileTooLarge`.
pub fn open_input(
    path: Option<&Path>,
    bytes_max: u64,
    copy: &mut impl Write,
) -> io::Result<Option<File>> {
    let file = match path {
        Some(path) => open(path)?,
        None => io::stdin().as_fd().try_clone_to_owned()?.into(),
    };
    if path.is_some() && known_bytes(&file, bytes_max)? > 0 {
        return Ok(Some(file));
    }
    drain(&file, bytes_max, None, |input| {
        io::copy(input, copy).map(drop)
    })?;
    Ok(None)
}

fn open(path: &Path) -> io::Result<File> {
    // Without `NONBLOCK`, opening a named pipe waits for a writer.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    Ok(File::from(rustix::fs::open(path, flags, Mode::empty())?))
}

/// Returns the size of a regular file, or else 0.
fn known_bytes(file: &File, bytes_max: u64) -> io::Result<u64> {
    let about = file.metadata()?;
    match if about.is_file() { about.len() } else { 0 } {
        known if known > bytes_max => Err(too_large(bytes_max)),
        known => Ok(known),
    }
}

fn read_with_timeout(file: &File, bytes_max: u64, seconds: Option<i64>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(known_bytes(file, bytes_max)? as usize)?;
    let take = |input: &mut io::Take<&File>| input.read_to_end(&mut bytes).map(drop);
    drain(file, bytes_max, seconds, take)?;
    Ok(bytes)
}

/// Calls `take` to read the file to its end. Whenever `take` runs out of available data, waits for more and calls it
/// again.
fn drain(
    file: &File,
    bytes_max: u64,
    seconds: Option<i64>,
    mut take: impl FnMut(&mut io::Take<&File>) -> io::Result<()>,
) -> io::Result<()> {
    let mut limited = file.take(bytes_max.saturating_add(1));
    loop {
        wait(file, seconds)?;
        match take(&mut limited) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Ok(()) if limited.limit() == 0 => return Err(too_large(bytes_max)),
            result => return result,
        }
    }
}

/// Waits until the file has bytes to read or has ended. A regular file is always ready.
fn wait(file: &File, seconds: Option<i64>) -> io::Result<()> {
    let timeout = seconds.map(|tv_sec| Timespec { tv_sec, tv_nsec: 0 });
    let ready = || poll(&mut [PollFd::new(file, PollFlags::IN)], timeout.as_ref());
    if rustix::io::retry_on_intr(ready)? > 0 {
        return Ok(());
    }
    let cause =
        format!("it is a pipe or a device, and has sent nothing for {SILENCE_SECONDS_MAX} seconds");
    Err(io::Error::new(ErrorKind::TimedOut, cause))
}

fn too_large(bytes_max: u64) -> io::Error {
    let (count, unit) = foundation::human::whole_units(bytes_max).unwrap_or((bytes_max, "bytes"));
    let cause = format!("it is longer than {count} {unit}");
    io::Error::new(ErrorKind::FileTooLarge, cause)
}

#[cfg(test)]
mod tests {
    use std::{fs, thread};

    use super::*;

    #[test]
    fn a_file_is_read_up_to_its_limit_and_an_endless_one_is_refused() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(&file, [7; 1024]).expect("room");
        assert_eq!(read(file.path(), 1024).expect("it fits"), [7; 1024]);
        let refusal = |path, most| read(path, most).expect_err("too long").to_string();
        assert_eq!(refusal(file.path(), 1023), "it is longer than 1023 bytes");
        let endless = Path::new("/dev/zero");
        assert_eq!(refusal(endless, 1 << 20), "it is longer than 1 MiB");
    }

    #[test]
    fn a_pipe_is_read_to_its_end_and_a_silent_one_is_refused() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("pipe");
        rustix::fs::mkfifoat(rustix::fs::CWD, &path, Mode::RWXU).expect("a pipe");
        let silent = read_with_timeout(&open(&path).expect("a pipe"), 1 << 20, Some(0));
        let silent = silent.expect_err("nobody writes");
        assert_eq!(silent.kind(), ErrorKind::TimedOut);
        // This is more than a pipe holds, so the reader has to wait in between.
        let sent = vec![7; 1 << 20];
        thread::scope(|scope| {
            scope.spawn(|| fs::write(&path, &sent).expect("it is read"));
            assert!(read(&path, 1 << 20).expect("it fits") == sent);
        });
    }
}

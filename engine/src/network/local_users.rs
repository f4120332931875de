//! Admits a connection without a certificate only if it comes from a process of an allowed user of
//! this machine. The gateway and `quorate proxy` share this rule.
//!
//! The kernel's tables of TCP sockets name the user that owns the connection's other end.
//!
//! - Only a socket that a process still holds has an owner. The tables show user 0 for a socket
//!   that its process has closed, although the bytes that it sent can still be read.
//! - The time to read the tables grows with the number of sockets. A separate thread reads them,
//!   once for all connections that wait, so that open connections are served meanwhile.
//! - If the owner cannot be established, the connection is refused.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use mio::Waker;
use mio::net::TcpStream;

const TABLE: &str = "/proc/net/tcp";
/// The table of IPv6 sockets, which includes those that connect to an IPv4 address.
const TABLE_V6: &str = "/proc/net/tcp6";
/// The states of a socket that is connected, or that has only shut down its sending side.
const CONNECTED: [&str; 3] = ["01", "04", "05"];
/// How often the tables are read before a socket counts as missing. The kernel may skip a line
/// while other sockets open and close.
const READINGS_MAX: usize = 3;
/// The maximum number of connections that wait for their check.
const WAITING_MAX: usize = 64;

/// The users of this machine whose processes may connect without a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalUsers(Vec<u32>);

impl LocalUsers {
    /// Allows the users with these ids. Root and the user of this process are always allowed,
    /// because they can read the process's files and keys anyway.
    #[must_use]
    pub fn new(others: &[u32]) -> Self {
        let own = rustix::process::geteuid().as_raw();
        Self([&[own, 0], others].concat())
    }

    /// Returns the allowed user of each connection, or the reason to refuse the connection.
    fn check(&self, streams: &[&TcpStream]) -> Vec<Result<u32, Stranger>> {
        let ends = |stream: &TcpStream| Some((stream.peer_addr().ok()?, stream.local_addr().ok()?));
        let mut owners = vec![Err(Stranger::Unknown); streams.len()];
        for _ in 0..READINGS_MAX {
            let mut wanted = BTreeMap::new();
            for (at, stream) in streams.iter().enumerate() {
                if let (Err(Stranger::Unknown), Some((from, to))) = (owners[at], ends(stream)) {
                    wanted.extend(spellings(from, to).map(|spelling| (spelling, at)));
                }
            }
            if wanted.is_empty() {
                break;
            }
            if let Err(error) = read_tables(&wanted, &mut owners) {
                return vec![Err(Stranger::Unreadable(error.kind())); streams.len()];
            }
        }
        let judge = |(stream, owner): (&&TcpStream, Result<u32, Stranger>)| match owner {
            // Once a connection has been reset, another user's socket may reuse its addresses, so the
            // owner that was found cannot be trusted.
            _ if ends(stream).is_none() => Err(Stranger::Closed),
            Ok(user) if !self.0.contains(&user) => Err(Stranger::OtherUser(user)),
            owner => owner,
        };
        streams.iter().zip(owners).map(judge).collect()
    }
}

/// The reason why a connection does not count as that of an allowed user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Stranger {
    /// The connection belongs to the user with this id, who is not allowed.
    #[error("it belongs to user {0}, who is not allowed")]
    OtherUser(u32),
    /// The other end was closed before its owner was established.
    #[error("it was closed before its user was known")]
    Closed,
    /// No socket of this machine is the other end.
    #[error("it does not come from a process of this machine")]
    Unknown,
    /// The kernel's tables cannot be read.
    #[error("its user is unknown, because {TABLE} cannot be read: {0}")]
    Unreadable(ErrorKind),
}

/// The local and the remote address of a socket, as a table writes them.
type Spelling = (String, String);

/// Returns each form in which the kernel's socket tables may list the socket from `from` to `to`.
fn spellings(from: SocketAddr, to: SocketAddr) -> impl Iterator<Item = Spelling> {
    let spell = |address: SocketAddr, in_v6: bool| {
        let octets = match address.ip().to_canonical() {
            IpAddr::V4(ip) if in_v6 => ip.to_ipv6_mapped().octets().to_vec(),
            IpAddr::V4(ip) => ip.octets().to_vec(),
            IpAddr::V6(ip) => ip.octets().to_vec(),
        };
        let words = octets.as_chunks().0.iter();
        let words = words.map(|word| format!("{:08X}", u32::from_ne_bytes(*word)));
        format!("{}:{:04X}", words.collect::<String>(), address.port())
    };
    let both = [false, true].map(|in_v6| (spell(from, in_v6), spell(to, in_v6)));
    both.into_iter()
}

/// Stores the owner of each wanted socket that the tables list, at the socket's index in `owners`.
fn read_tables(
    wanted: &BTreeMap<Spelling, usize>,
    owners: &mut [Result<u32, Stranger>],
) -> io::Result<()> {
    for path in [TABLE, TABLE_V6] {
        let table = match File::open(path) {
            // The kernel has no IPv6.
            Err(error) if path == TABLE_V6 && error.kind() == ErrorKind::NotFound => continue,
            table => table?,
        };
        for line in BufReader::new(table).lines() {
            if let Some((spelling, owner)) = parse(&line?)
                && let Some(&at) = wanted.get(&spelling)
            {
                // A closed socket of an earlier connection may have the same addresses, so keep an
                // owner that was already found.
                owners[at] = owners[at].or(owner);
            }
        }
    }
    Ok(())
}

/// Returns the addresses and the owner of the socket in one line of a table.
fn parse(line: &str) -> Option<(Spelling, Result<u32, Stranger>)> {
    let fields: Vec<&str> = line.split_whitespace().take(10).collect();
    let [_, local, remote, state, _, _, _, user, _, inode] = fields[..] else {
        return None;
    };
    let is_held = CONNECTED.contains(&state) && inode != "0";
    let owner = is_held.then_some(user.parse().ok()?);
    let spelling = (local.to_owned(), remote.to_owned());
    Some((spelling, owner.ok_or(Stranger::Closed)))
}

/// A connection, the caller's tag for it, and its allowed user or the reason to refuse it.
pub type Checked<T> = (TcpStream, T, Result<u32, Stranger>);

/// The handle to a thread that checks accepted connections. The thread ends when it is dropped.
#[derive(Debug)]
pub struct UserCheck<T> {
    submitted: Sender<(TcpStream, T)>,
    checked: Receiver<Checked<T>>,
    waiting: usize,
}

impl<T: Send + 'static> UserCheck<T> {
    /// Starts the thread, which calls `waker` when it has checked connections.
    ///
    /// # Errors
    /// Fails if the kernel's table cannot be opened, or if the system cannot start a thread.
    pub fn start(users: LocalUsers, waker: Arc<Waker>) -> io::Result<Self> {
        File::open(TABLE).map_err(|error| {
            let cause = format!("local users cannot be told apart without {TABLE}: {error}");
            io::Error::new(error.kind(), cause)
        })?;
        let ((submitted, unchecked), (answers, checked)) = (channel::<(TcpStream, T)>(), channel());
        let run = move || {
            while let Ok(first) = unchecked.recv() {
                let all: Vec<_> = [first].into_iter().chain(unchecked.try_iter()).collect();
                let streams: Vec<&TcpStream> = all.iter().map(|(stream, _)| stream).collect();
                let owners = users.check(&streams);
                for ((stream, tag), owner) in all.into_iter().zip(owners) {
                    // If the handle is gone, the connection is closed.
                    let _ = answers.send((stream, tag, owner));
                }
                // Waking fails only if the kernel's counter is full, and then the poll ends anyway.
                let _ = waker.wake();
            }
        };
        let thread = thread::Builder::new().name("quorate-users".to_owned());
        thread.spawn(run)?;
        Ok(Self {
            submitted,
            checked,
            waiting: 0,
        })
    }

    /// Returns whether another connection may be submitted. If not, the caller should leave new
    /// connections in the listener's backlog until it is woken.
    #[must_use]
    pub const fn has_room(&self) -> bool {
        self.waiting < WAITING_MAX
    }

    /// Hands a connection to the thread. Without room for it, the connection is closed.
    pub fn submit(&mut self, stream: TcpStream, tag: T) {
        if self.has_room() && self.submitted.send((stream, tag)).is_ok() {
            self.waiting += 1;
        }
    }

    /// Returns the next connection whose check has ended.
    pub fn take(&mut self) -> Option<Checked<T>> {
        let checked = self.checked.try_recv().ok()?;
        self.waiting -= 1;
        Some(checked)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::{Shutdown, TcpListener};

    use super::*;

    /// Connects to a new listener at `ip` through the address `through`, and returns the client's
    /// and the server's end.
    fn connected(ip: &str, through: &str) -> Option<(std::net::TcpStream, TcpStream)> {
        let listener = TcpListener::bind((ip, 0)).ok()?;
        let port = listener.local_addr().expect("it is bound").port();
        let client = std::net::TcpStream::connect((through, port)).ok()?;
        let (server, _) = listener.accept().expect("a client waits");
        Some((client, TcpStream::from_std(server)))
    }

    #[test]
    fn a_connection_is_its_users_until_it_is_closed_and_then_nobodys() {
        let own = rustix::process::geteuid().as_raw();
        let with_v6 = [("::1", "::1"), ("127.0.0.1", "::ffff:127.0.0.1")];
        let with_v6 = with_v6.iter().filter_map(|(ip, to)| connected(ip, to));
        let plain = connected("127.0.0.1", "127.0.0.1").expect("a loopback");
        for (mut client, server) in with_v6.chain([plain]) {
            let (users, nobody) = (LocalUsers::new(&[]), LocalUsers(Vec::new()));
            assert_eq!(users.check(&[&server]), [Ok(own)]);
            assert_eq!(nobody.check(&[&server]), [Err(Stranger::OtherUser(own))]);
            client.write_all(b"a payment").expect("it is open");
            client.shutdown(Shutdown::Write).expect("it is open");
            assert_eq!(users.check(&[&server]), [Ok(own)]);
            drop(client);
            assert_eq!(users.check(&[&server]), [Err(Stranger::Closed)]);
        }
    }

    #[test]
    fn only_a_whole_line_of_a_socket_that_a_process_holds_names_an_owner() {
        let line = |state, user, inode| {
            format!(" 1: 0100007F:A001 0100007F:0BB8 {state} 0:0 00:0 00000000 {user} 0 {inode} 1")
        };
        let owner = |line: &str| parse(line).map(|(_, owner)| owner);
        assert_eq!(owner(&line("01", 1001, 5)), Some(Ok(1001)));
        for gone in [line("05", 0, 0), line("06", 0, 0), line("02", 0, 5)] {
            assert_eq!(owner(&gone), Some(Err(Stranger::Closed)), "{gone}");
        }
        let whole = line("01", 1001, 5);
        for end in 0..whole.len() - " 5 1".len() {
            assert_eq!(owner(&whole[..end]), None);
        }
    }
}

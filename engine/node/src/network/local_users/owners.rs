//! Asks the kernel which user owns the other end of a TCP connection.
//!
//! - The kernel's interface `sock_diag` finds one socket in microseconds. Sandboxes and small kernels lack that
//!   interface. If it finds no socket, the tables in `/proc` are searched. That search takes milliseconds, and longer
//!   with more sockets.
//! - Only a socket that a process still holds has an owner. After the process has closed the socket, the kernel shows
//!   user 0, although the bytes that were sent can still be read.
//! - All descriptors are opened at the start, so the check still works when the process has run out of descriptors.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Seek};
use std::net::{IpAddr, SocketAddr};

use socket2::{Socket, Type};

use super::{Stranger, TABLE};

/// The table of IPv6 sockets, which includes those that connect to an IPv4 address.
const TABLE_V6: &str = "/proc/net/tcp6";
/// The states of a socket that is connected, or that has only shut down its sending side.
const CONNECTED: [u8; 3] = [1, 4, 5];
const LISTENING: u8 = 10;
/// How often the tables are read before a socket counts as missing. The kernel may skip a line
/// while other sockets open and close.
const READINGS_MAX: usize = 3;

const AF_NETLINK: i32 = 16;
const NETLINK_SOCK_DIAG: i32 = 4;
const SOCK_DIAG_BY_FAMILY: u16 = 20;

/// The addresses of an accepted connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ends {
    pub(super) from: SocketAddr,
    pub(super) to: SocketAddr,
}

pub(super) type Owner = Result<u32, Stranger>;

/// The open netlink socket and `/proc` files through which the owners of sockets are looked up.
pub(super) struct Owners {
    diagnosis: Option<Socket>,
    tables: Vec<File>,
}

impl Owners {
    pub(super) fn open() -> io::Result<Self> {
        let mut tables = vec![File::open(TABLE)?];
        match File::open(TABLE_V6) {
            // The kernel has no IPv6.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            table => tables.push(table?),
        }
        let protocol = Some(NETLINK_SOCK_DIAG.into());
        let diagnosis = Socket::new(AF_NETLINK.into(), Type::DGRAM, protocol).ok();
        // The kernel answers before `send` returns, so a read never needs to wait.
        let diagnosis = diagnosis.filter(|socket| socket.set_nonblocking(true).is_ok());
        Ok(Self { diagnosis, tables })
    }

    /// Returns the owner of each connection's other end. `None` stands for a connection that was reset.
    pub(super) fn of(&self, connections: &[Option<Ends>]) -> Vec<Owner> {
        let ask = |ends: &Option<Ends>| match *ends {
            Some(ends) => self.diagnose(ends).unwrap_or(Err(Stranger::Unknown)),
            None => Err(Stranger::Closed),
        };
        let mut owners = Vec::from_iter(connections.iter().map(ask));
        for _ in 0..READINGS_MAX {
            let mut wanted = BTreeMap::new();
            for (at, ends) in connections.iter().enumerate() {
                if let (Err(Stranger::Unknown), Some(ends)) = (owners[at], ends) {
                    wanted.extend(spellings(ends.from, ends.to).map(|spelling| (spelling, at)));
                }
            }
            if wanted.is_empty() {
                break;
            }
            if let Err(error) = self.read_tables(&wanted, &mut owners) {
                return vec![Err(Stranger::Unreadable(error.kind())); connections.len()];
            }
        }
        owners
    }

    /// Asks `sock_diag` for the owner of one socket. Returns `None` if the socket is not found.
    fn diagnose(&self, ends: Ends) -> Option<Owner> {
        let (mut socket, mut reply) = (self.diagnosis.as_ref()?, [0; 1024]);
        // A reply that is left over would be taken for the answer to this question.
        while matches!(socket.read(&mut reply), Ok(1..)) {}
        socket.send(&question(ends)).ok()?;
        let length = socket.read(&mut reply).ok()?;
        // The reply is a header of 16 bytes and the kernel's `inet_diag_msg`.
        let reply = reply[..length].first_chunk::<88>()?;
        let (words, state) = (reply.as_chunks::<4>().0, reply[17]);
        // Without a connected socket, the kernel returns one that listens on the same port.
        let is_found = reply[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes() && state != LISTENING;
        let [user, inode] = [words[20], words[21]].map(u32::from_ne_bytes);
        is_found.then(|| owner(state, user, inode != 0))
    }

    /// Stores the owner of each wanted socket that the tables list, at the socket's index in `owners`.
    fn read_tables(
        &self,
        wanted: &BTreeMap<Spelling, usize>,
        owners: &mut [Owner],
    ) -> io::Result<()> {
        for mut table in &self.tables {
            table.rewind()?;
            for line in BufReader::new(table).lines() {
                if let Some((spelling, owner)) = parse(&line?)
                    && let Some(&at) = wanted.get(&spelling)
                {
                    // A closed socket of an earlier connection may have the same addresses, so keep
                    // an owner that was already found.
                    owners[at] = owners[at].or(owner);
                    if wanted.values().all(|at| owners[*at].is_ok()) {
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    }
}

fn owner(state: u8, user: u32, is_held: bool) -> Owner {
    let has_owner = is_held && CONNECTED.contains(&state);
    has_owner.then_some(user).ok_or(Stranger::Closed)
}

/// Returns a netlink message with the kernel's `inet_diag_req_v2` for the socket at the other end.
fn question(Ends { from, to }: Ends) -> [u8; 72] {
    const REQUEST: u16 = 1;
    const TCP: u8 = 6;
    let mut message = [0; 72];
    let mut put = |at: usize, bytes: &[u8]| message[at..][..bytes.len()].copy_from_slice(bytes);
    put(0, &72_u32.to_ne_bytes());
    put(4, &SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    put(6, &REQUEST.to_ne_bytes());
    for (address, port_at, ip_at) in [(from, 24, 28), (to, 26, 44)] {
        put(port_at, &address.port().to_be_bytes());
        let (family, octets) = match address.ip().to_canonical() {
            IpAddr::V4(ip) => (2, ip.octets().to_vec()),
            IpAddr::V6(ip) => (10, ip.octets().to_vec()),
        };
        put(16, &[family, TCP]);
        put(ip_at, &octets);
    }
    // The socket may have any state and any cookie.
    put(20, &[0xff; 4]);
    put(64, &[0xff; 8]);
    message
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

/// Returns the addresses and the owner of the socket in one line of a table.
fn parse(line: &str) -> Option<(Spelling, Owner)> {
    let fields: Vec<&str> = line.split_whitespace().take(10).collect();
    let [_, local, remote, state, _, _, _, user, _, inode] = fields[..] else {
        return None;
    };
    let (state, user) = (u8::from_str_radix(state, 16).ok()?, user.parse().ok()?);
    let spelling = (local.to_owned(), remote.to_owned());
    Some((spelling, owner(state, user, inode != "0")))
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::{Shutdown, TcpListener, TcpStream};

    use super::*;

    /// Connects to a new listener at `ip` through the address `through`, and returns the client's
    /// and the server's end.
    fn connected(ip: &str, through: &str) -> Option<(TcpStream, TcpStream)> {
        let listener = TcpListener::bind((ip, 0)).ok()?;
        let port = listener.local_addr().expect("it is bound").port();
        let client = TcpStream::connect((through, port)).ok()?;
        Some((client, listener.accept().expect("a client waits").0))
    }

    #[test]
    fn a_connection_is_its_users_until_it_is_closed_and_then_nobodys() {
        let own = rustix::process::geteuid().as_raw();
        let usual = Owners::open().expect("proc is mounted");
        let sandboxed = Owners {
            diagnosis: None,
            ..Owners::open().expect("proc is mounted")
        };
        let with_v6 = [("::1", "::1"), ("127.0.0.1", "::ffff:127.0.0.1")];
        let with_v6 = with_v6.iter().filter_map(|(ip, to)| connected(ip, to));
        let plain = connected("127.0.0.1", "127.0.0.1").expect("a loopback");
        for (mut client, server) in with_v6.chain([plain]) {
            let ends = [super::super::ends_of(&server)];
            let found = || [&usual, &sandboxed].map(|owners| owners.of(&ends)[0]);
            assert_eq!(found(), [Ok(own); 2]);
            client.write_all(b"a payment").expect("it is open");
            client.shutdown(Shutdown::Write).expect("it is open");
            assert_eq!(found(), [Ok(own); 2]);
            drop(client);
            assert_eq!(found(), [Err(Stranger::Closed); 2]);
        }
    }

    #[test]
    fn a_listener_is_not_taken_for_the_other_end_of_a_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let from = listener.local_addr().expect("it is bound");
        let owners = Owners::open().expect("proc is mounted");
        let ends = Some(Ends { from, to: from });
        assert_eq!(owners.of(&[ends]), [Err(Stranger::Unknown)]);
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

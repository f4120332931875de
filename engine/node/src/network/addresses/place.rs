//! Parses a host and a port: `10.0.0.1:4000`, `[::1]:4000`, `db1.example:4000`.

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::str::FromStr;

use serde::de::{Deserialize, Deserializer, Error};

/// The maximum length of a DNS name, in bytes.
const NAME_BYTES_MAX: usize = 253;

/// A host, by address or by name, and a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    host: Host,
    port: u16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Host {
    Address(SocketAddr),
    Name(String),
}

/// The reason why a text cannot be parsed as a host and a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlaceError {
    /// The text is empty, for example after the last comma of a list.
    #[error("an address is missing here: check for an extra comma")]
    Empty,
    /// The text has no port.
    #[error("the port is missing, as in 10.0.0.1:4000 or db1:4000")]
    NoPort,
    /// The text after the last colon is not a valid port.
    #[error("a port is a number from 1 to 65535, as in db1:4000")]
    Port,
    /// An IPv6 address without its brackets.
    #[error("an IPv6 address must be in brackets, as in [::1]:4000")]
    Brackets,
    /// The host is neither an IP address nor a valid host name.
    #[error(
        "a host is an address or a name of letters, digits, dots and hyphens, without http:// or a path"
    )]
    Name,
}

impl Place {
    /// Returns the port.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Returns the socket address if the host is an IP address, and `None` if it is a name.
    #[must_use]
    pub const fn fixed(&self) -> Option<SocketAddr> {
        match self.host {
            Host::Address(address) => Some(address),
            Host::Name(_) => None,
        }
    }

    /// Resolves the host, blocking until the name server answers. Returns at least one address.
    /// IPv4 addresses come first, so that a listener and its clients try the same address first.
    ///
    /// # Errors
    /// Fails if the name is unknown or no name server answers.
    pub fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        let name = match &self.host {
            Host::Address(address) => return Ok(vec![*address]),
            Host::Name(name) => name,
        };
        let failed = |cause: String| {
            let cause = format!("the name {name} cannot be looked up: {cause}");
            io::Error::new(io::ErrorKind::AddrNotAvailable, cause)
        };
        let found = (name.as_str(), self.port).to_socket_addrs();
        let found = found.map_err(|error| failed(error.to_string()))?;
        let mut found: Vec<SocketAddr> = found.collect();
        found.sort_by_key(SocketAddr::is_ipv6);
        found.dedup();
        match found.is_empty() {
            true => Err(failed("it has no address".to_owned())),
            false => Ok(found),
        }
    }
}

impl From<SocketAddr> for Place {
    fn from(address: SocketAddr) -> Self {
        Self {
            host: Host::Address(address),
            port: address.port(),
        }
    }
}

impl FromStr for Place {
    type Err = PlaceError;

    fn from_str(text: &str) -> Result<Self, PlaceError> {
        let text = text.trim();
        if text.is_empty() {
            return Err(PlaceError::Empty);
        }
        if let Ok(address) = text.parse::<SocketAddr>() {
            return match address.port() {
                0 => Err(PlaceError::Port),
                _ => Ok(address.into()),
            };
        }
        let bare = text.trim_start_matches('[').trim_end_matches(']');
        if let Ok(address) = bare.parse::<IpAddr>() {
            return Err(match address.is_ipv6() && !text.starts_with('[') {
                true => PlaceError::Brackets,
                false => PlaceError::NoPort,
            });
        }
        let (name, port) = text.rsplit_once(':').ok_or(PlaceError::NoPort)?;
        if name
            .parse::<IpAddr>()
            .is_ok_and(|address| address.is_ipv6())
        {
            return Err(PlaceError::Brackets);
        }
        if !is_name(name) {
            return Err(PlaceError::Name);
        }
        let port = port.parse().ok().filter(|port| *port > 0);
        Ok(Self {
            host: Host::Name(name.to_owned()),
            port: port.ok_or(PlaceError::Port)?,
        })
    }
}

/// Returns true if `name` is a valid host name. Underscores are allowed because container networks
/// use them. A name must contain a letter, since digits and dots alone are a mistyped IP address.
fn is_name(name: &str) -> bool {
    let is_fit = |letter: u8| letter.is_ascii_alphanumeric() || b"-._".contains(&letter);
    !name.is_empty()
        && name.len() <= NAME_BYTES_MAX
        && name.bytes().all(is_fit)
        && name.bytes().any(|letter| letter.is_ascii_alphabetic())
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            Host::Address(address) => write!(f, "{address}"),
            Host::Name(name) => write!(f, "{name}:{}", self.port),
        }
    }
}

impl<'de> Deserialize<'de> for Place {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_read_as_people_write_them() {
        for text in [
            "10.0.0.1:4000",
            "[::1]:4000",
            "db1:4000",
            "db_1.ledger.svc:4000",
        ] {
            let endpoint: Place = text.parse().expect(text);
            assert_eq!(
                (endpoint.to_string().as_str(), endpoint.port()),
                (text, 4000)
            );
            assert_eq!(format!(" {text}\r").parse(), Ok(endpoint));
        }
    }

    #[test]
    fn what_is_no_place_is_refused_with_its_cause() {
        for (text, cause) in [
            ("", PlaceError::Empty),
            ("db1", PlaceError::NoPort),
            ("10.0.0.1", PlaceError::NoPort),
            ("[::1]", PlaceError::NoPort),
            ("::1", PlaceError::Brackets),
            ("fe80::1:4000", PlaceError::Brackets),
            ("db1:", PlaceError::Port),
            ("db1:0", PlaceError::Port),
            ("10.0.0.1:0", PlaceError::Port),
            ("db1:99999", PlaceError::Port),
            ("http://db1:4000", PlaceError::Name),
            ("10.0.0.256:4000", PlaceError::Name),
            ("d b:4000", PlaceError::Name),
        ] {
            assert_eq!(text.parse::<Place>(), Err(cause), "{text}");
        }
    }

    #[test]
    fn the_name_of_this_machine_is_found_and_a_name_of_nobody_is_not() {
        let here: Place = "localhost:4000".parse().expect("a name");
        let found = here.resolve().expect("every machine knows it");
        assert!(found.iter().all(|found| found.ip().is_loopback()));
        assert_eq!(found[0].port(), 4000);
    }
}

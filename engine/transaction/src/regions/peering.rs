//! The address of a peering port in the map of regions: an IP address or a host name, and a port.

use std::fmt;
use std::net::SocketAddr;

/// The maximum length of a DNS name in bytes.
const NAME_BYTES_MAX: usize = 253;

/// The address of a peering port as `HOST:PORT`, normalized so that equal addresses have equal
/// text.
#[derive(Clone, PartialEq, Eq)]
pub struct Peering(String);

impl Peering {
    /// Parses and normalizes an address. Returns `None` if it is malformed or cannot be connected
    /// to, such as port 0.
    pub(super) fn parse(text: &str) -> Option<Self> {
        if let Ok(address) = text.parse::<SocketAddr>() {
            // Drop the IPv6 scope and flow label, which are meaningful only on this machine.
            let address = SocketAddr::new(address.ip(), address.port());
            let is_usable = address.port() > 0 && !address.ip().is_unspecified();
            return is_usable.then(|| Self(address.to_string()));
        }
        let text = text.to_ascii_lowercase();
        let (name, port) = text.rsplit_once(':')?;
        let port = port.parse::<u16>().ok().filter(|port| *port > 0)?;
        // A host name without any letter is really a mistyped IP address.
        let is_name = name.len() <= NAME_BYTES_MAX
            && name.contains(char::is_alphabetic)
            && name
                .bytes()
                .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_'));
        is_name.then(|| Self(format!("{name}:{port}")))
    }
}

impl fmt::Display for Peering {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Prints the address without quotes, as `SocketAddr` does. The map's digest hashes this text, and
/// must be equal between versions.
impl fmt::Debug for Peering {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[test]
fn names_and_addresses_have_one_spelling() {
    let read = |text| Peering::parse(text).map(|peering| format!("{peering:?}"));
    assert_eq!(
        read("Pay-1.Bank.example:04900").as_deref(),
        Some("pay-1.bank.example:4900")
    );
    assert_eq!(read("[0::1]:1").as_deref(), Some("[::1]:1"));
    for wrong in [
        "de",
        "de:0",
        ":1",
        "10.0.0.256:1",
        "0.0.0.0:1",
        "https://de:1",
        "a\"b:1",
        "fe80::1:4900",
    ] {
        assert_eq!(read(wrong), None, "{wrong}");
    }
}

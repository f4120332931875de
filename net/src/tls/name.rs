//! The names that identify the holders of certificates.
//!
//! A name is a SPIFFE URI such as `spiffe://DOMAIN/quorate/CLUSTER/node/3`. The other roles are
//! `client`, `auditor`, `operator` and `region`, each followed by a label.
//!
//! - Each name has exactly one spelling, so a parsed name is formatted as the same text.
//! - A label is short and has only safe characters, so it can be logged before the certificate is
//!   verified.

use std::fmt;
use std::str::FromStr;

const SCHEME: &str = "spiffe://";
const PRODUCT: &str = "quorate";
const DOMAIN_BYTES_MAX: usize = 255;

/// A short name of letters, digits, dots, hyphens and underscores.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Label {
    bytes: [u8; Label::BYTES_MAX],
    length: u8,
}

impl Label {
    /// The maximum length of a label in bytes.
    pub const BYTES_MAX: usize = 40;

    /// Returns the label for `text`, or `None` if the text is empty, too long, `.` or `..`, or
    /// contains other characters.
    #[must_use]
    pub fn new(text: &str) -> Option<Label> {
        let is_harmless = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        // SPIFFE forbids these two segments, because they have a special meaning in paths.
        let is_path = matches!(text, "." | "..");
        if text.is_empty() || is_path || !text.bytes().all(is_harmless) {
            return None;
        }
        let mut bytes = [0; Label::BYTES_MAX];
        bytes
            .get_mut(..text.len())?
            .copy_from_slice(text.as_bytes());
        Some(Label {
            bytes,
            length: text.len() as u8,
        })
    }

    /// Returns the label as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        let bytes = &self.bytes[..usize::from(self.length)];
        std::str::from_utf8(bytes).expect("made of ASCII")
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

/// The role and identity that a certificate names, which determine the rights of its holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Holder {
    /// The node with this id. It takes part in Raft, fetches files, and sends the requests of its
    /// gateway's clients to other nodes.
    Node(u32),
    /// An application, which reads and writes the ledger.
    Client(Label),
    /// An auditor, who may read everything and write nothing.
    Auditor(Label),
    /// An operator, who may read the status of nodes and administer the cluster, but not use the
    /// ledger.
    Operator(Label),
    /// A region, which connects to the peering ports of other regions and has no rights within a
    /// cluster.
    Region(Label),
}

impl Holder {
    /// Returns whether the holder is a node.
    #[must_use]
    pub const fn is_node(&self) -> bool {
        matches!(self, Holder::Node(_))
    }

    /// Returns whether the holder accepts connections, as nodes and regions do. An authority in
    /// `nodes.pem` must sign such a holder's certificate.
    #[must_use]
    pub const fn listens(&self) -> bool {
        matches!(self, Holder::Node(_) | Holder::Region(_))
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Holder::Node(node) => write!(f, "node/{node}"),
            Holder::Client(name) => write!(f, "client/{name}"),
            Holder::Auditor(name) => write!(f, "auditor/{name}"),
            Holder::Operator(name) => write!(f, "operator/{name}"),
            Holder::Region(name) => write!(f, "region/{name}"),
        }
    }
}

/// The full name in a certificate: trust domain, cluster and holder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name {
    /// The cluster's domain, such as `bank.example`.
    pub domain: String,
    /// The cluster's number.
    pub cluster: u64,
    /// The role and identity of the holder within the cluster.
    pub holder: Holder,
}

/// The error for a text that is not a valid name or holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected spiffe://DOMAIN/quorate/CLUSTER/ and then node/NUMBER, client/NAME, auditor/NAME, operator/NAME or region/NAME"
)]
pub struct BadName;

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Name {
            domain,
            cluster,
            holder,
        } = self;
        write!(f, "{SCHEME}{domain}/{PRODUCT}/{cluster}/{holder}")
    }
}

impl FromStr for Name {
    type Err = BadName;

    fn from_str(text: &str) -> Result<Name, BadName> {
        let rest = text.strip_prefix(SCHEME).ok_or(BadName)?;
        let parts: Vec<&str> = rest.split('/').collect();
        let [domain, PRODUCT, cluster, kind, who] = parts[..] else {
            return Err(BadName);
        };
        let holder = holder(kind, who)?;
        if !is_domain(domain) {
            return Err(BadName);
        }
        Ok(Name {
            domain: domain.to_owned(),
            cluster: number(cluster)?,
            holder,
        })
    }
}

impl FromStr for Holder {
    type Err = BadName;

    /// Parses a role and an identity, such as `node/3`.
    fn from_str(text: &str) -> Result<Holder, BadName> {
        let (kind, who) = text.split_once('/').ok_or(BadName)?;
        holder(kind, who)
    }
}

fn holder(kind: &str, who: &str) -> Result<Holder, BadName> {
    let label = || Label::new(who).ok_or(BadName);
    match kind {
        "node" => match u32::try_from(number(who)?) {
            Ok(node @ 1..) => Ok(Holder::Node(node)),
            _ => Err(BadName),
        },
        "client" => label().map(Holder::Client),
        "auditor" => label().map(Holder::Auditor),
        "operator" => label().map(Holder::Operator),
        "region" => label().map(Holder::Region),
        _ => Err(BadName),
    }
}

/// Returns whether `text` is a valid trust domain: 1 to 255 lowercase letters, digits, dots,
/// hyphens and underscores.
#[must_use]
pub fn is_domain(text: &str) -> bool {
    let is_harmless =
        |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b".-_".contains(&byte);
    (1..=DOMAIN_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_harmless)
}

/// Parses a decimal number that has no sign and no leading zeros.
fn number(text: &str) -> Result<u64, BadName> {
    let number: u64 = text.parse().map_err(|_| BadName)?;
    match number.to_string() == text {
        true => Ok(number),
        false => Err(BadName),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_written_back_as_they_were_read() {
        for text in [
            "spiffe://bank.example/quorate/49/node/3",
            "spiffe://bank.example/quorate/0/client/payments",
            "spiffe://a/quorate/18446744073709551615/auditor/KPMG-2.x",
            "spiffe://bank.example/quorate/49/operator/night_shift",
            "spiffe://bank.example/quorate/0/region/de",
        ] {
            let name: Result<Name, _> = text.parse();
            assert_eq!(name.map(|name| name.to_string()).as_deref(), Ok(text));
        }
    }

    #[test]
    fn what_names_nobody_is_refused() {
        let long = format!("spiffe://b/quorate/1/client/{}", "a".repeat(41));
        for text in [
            "",
            "https://bank.example/quorate/49/node/3",
            "spiffe://bank.example/quorate/49/node/0",
            "spiffe://bank.example/quorate/49/node/03",
            "spiffe://bank.example/quorate/49/node/+3",
            "spiffe://bank.example/quorate/49/node/4294967296",
            "spiffe://bank.example/quorate/49/node/3/",
            "spiffe://bank.example/quorate/49/admin/3",
            "spiffe://bank.example/other/49/node/3",
            "spiffe:///quorate/49/node/3",
            "spiffe://Bank.example/quorate/49/node/3",
            "spiffe://bank.example/quorate/49/client/a b",
            "spiffe://bank.example/quorate/49/client/..",
            "spiffe://bank.example/quorate/49/client/\u{e9}",
            &long,
        ] {
            assert_eq!(text.parse::<Name>(), Err(BadName), "{text}");
        }
    }
}

//! Reads a file of rules, and compiles it to a policy. Each error has its line, its cause and a fix.

mod rule;
mod total;
mod values;

use cold::location::Location;
use ledger::directory::Directory;
use rules::flaws::Flaw;
use rules::limits::TEXT_BYTES_MAX;
use rules::policy::{Approver, Policy};
use rules::residency::{Network, Residency, Site};
use rules::rights::{Right, Rights};
use rules::version::Version;
use toml::de::DeTable;

use self::values::{Reader, Value};
use crate::keys;

/// The reason why a file was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {cause}")]
#[non_exhaustive]
pub struct FileError {
    /// The number of the line, counted from 1.
    pub line: usize,
    /// The cause of the error, and its fix.
    pub cause: String,
}

/// A file of rules that has been read.
#[derive(Clone, Debug)]
pub struct File {
    /// The file's text and its compiled policy, without signatures.
    pub version: Version,
    /// The line on which each rule begins.
    lines: Vec<usize>,
}

const KEYS: &[&str] = &[
    "cluster",
    "version",
    "from",
    "approvers",
    "residency",
    "clients",
    "rule",
];

impl File {
    /// Reads a file in UTF-8 or UTF-16. Its encoding and its line ends do not affect its signatures.
    ///
    /// # Errors
    /// Returns the first mistake.
    pub fn parse(bytes: &[u8]) -> Result<Self, FileError> {
        let fail = |line, cause: &str| FileError {
            line,
            cause: cause.to_owned(),
        };
        let too_large = || {
            fail(
                1,
                &format!(
                    "the file is larger than {} KiB; write long lists of numbers as ranges",
                    TEXT_BYTES_MAX >> 10
                ),
            )
        };
        if bytes.len() > 2 * TEXT_BYTES_MAX {
            return Err(too_large());
        }
        let text = foundation::text::decode(bytes).map_err(|error| {
            fail(
                error.line,
                "it is neither UTF-8 nor UTF-16; save the file as UTF-8",
            )
        })?;
        let reader = Reader::new(&text);
        let table = DeTable::parse(&text).map_err(|error| reader.syntax_error(&error))?;
        let (policy, lines) = reader.policy(table.get_ref())?;
        match policy.check() {
            Ok(()) => {}
            Err(Flaw::Rule(at, flaw)) => {
                return Err(fail(
                    lines[at],
                    &format!("rule {:?}: {flaw}", policy.rules[at].name),
                ));
            }
            Err(flaw) => {
                let approvers = table
                    .get_ref()
                    .get("approvers")
                    .filter(|_| flaw == Flaw::Approvers);
                return Err(fail(
                    approvers.map_or(1, |value| reader.line(value.span().start)),
                    &flaw.to_string(),
                ));
            }
        }
        let version = Version::new(&text, &policy).ok_or_else(too_large)?;
        Ok(Self { version, lines })
    }

    /// Returns the compiled policy.
    #[must_use]
    pub const fn policy(&self) -> &Policy {
        self.version.policy()
    }

    /// Checks that each rule with a running sum per owner covers only ledgers of a single group, in a
    /// cluster with this many groups.
    ///
    /// # Errors
    /// Returns the first rule for which that is not so.
    pub fn check_groups(&self, groups: u64) -> Result<(), FileError> {
        self.check_directory(&Directory::new(groups.max(1)))
    }

    /// Acts as [`Self::check_groups`] for a cluster whose ledgers may have been reassigned.
    pub fn check_directory(&self, directory: &Directory) -> Result<(), FileError> {
        let groups = directory.groups();
        let together = match directory.version() {
            0 => format!("have the same remainder when divided by {groups}"),
            _ => "are in one group, as `quorate cluster assign` shows".to_owned(),
        };
        self.policy().total_over(|ledgers| directory.parts(ledgers)).map_or(Ok(()), |at| {
            let rule = &self.policy().rules[at];
            let key = if rule.is_outgoing { "payer_ledgers" } else { "ledgers" };
            let cause = format!(
                "rule {:?}: its total would be kept in several of the cluster's {groups} groups, and an owner could use it once in each; \
                 give `{key}` that {together}",
                rule.name
            );
            Err(FileError { line: self.lines[at], cause })
        })
    }
}

impl Reader<'_> {
    fn policy(&self, table: &DeTable<'_>) -> Result<(Policy, Vec<usize>), FileError> {
        let (mut policy, mut lines) = (Policy::default(), Vec::new());
        for (key, value) in self.entries(table, KEYS)? {
            match key {
                "cluster" => {
                    policy.cluster =
                        engine::config::cluster_number(self.number(value, key, 0..=u128::MAX)?)
                }
                "version" => policy.version = self.number(value, key, 1..=i64::MAX as u128)? as u64,
                "from" => policy.from = self.instant(value)?,
                "approvers" => policy.approvers = self.approvers(value)?,
                "residency" => policy.residency = self.residency(value)?,
                "clients" => policy.clients = Some(self.clients(value)?),
                _ => {
                    for item in self.tables(value, "[[rule]], in double brackets")? {
                        lines.push(self.line(item.span().start));
                        policy.rules.push(self.rule(item)?);
                    }
                }
            }
        }
        let examples = [
            ("cluster", "cluster = 1"),
            ("version", "version = 1"),
            ("from", "from = 2027-04-01T00:00:00+05:30"),
            (
                "approvers",
                "approvers = { compliance = \"ed25519:..\", risk = \"ed25519:..\", safe = \"ed25519:..\" }",
            ),
        ];
        match examples.iter().find(|(key, _)| !table.contains_key(*key)) {
            Some((key, example)) => Err(self.fail(
                0,
                format!(
                    "`{key}` is missing; before the first section, add a line such as  {example}"
                ),
            )),
            None => Ok((policy, lines)),
        }
    }

    fn approvers(&self, value: &Value<'_>) -> Result<Vec<Approver>, FileError> {
        let table = self.table(value, "approvers", "{ compliance = \"ed25519:..\", .. }")?;
        let approver = |(name, value): (_, &Value<'_>)| {
            let expected =
                "\"ed25519:\" and 64 hexadecimal digits, as `quorate rules key` prints them";
            let name = self.key_as_name(name)?;
            let key = value.get_ref().as_str().and_then(keys::parse_public);
            let key = key.ok_or_else(|| self.wrong(value, name, expected))?;
            match rules::version::is_weak(&key) {
                true => Err(self.wrong(value, name, "a key that `quorate rules key` has printed, because anybody can sign for this one")),
                false => Ok(Approver::new(name, key)),
            }
        };
        table.iter().map(approver).collect()
    }

    fn residency(&self, value: &Value<'_>) -> Result<Residency, FileError> {
        let mut residency = Residency::default();
        let table = self.table(value, "residency", "a section [residency]")?;
        for (key, value) in
            self.entries(table, &["sites", "stores", "encrypted", "attachments_to"])?
        {
            match key {
                "sites" => residency.sites = Some(self.sites(value)?),
                "attachments_to" => {
                    residency.attachments_to = Some(self.numbers(value, key, u32::MAX)?)
                }
                "encrypted" => residency.is_encrypted = self.boolean(value, key)?,
                _ => {
                    let store = |item: &Value<'_>| {
                        let text = item.get_ref().as_str().map(str::trim);
                        let text = text.filter(|text| {
                            text.parse::<Location>().is_ok() && !text.contains(char::is_control)
                        });
                        let expected = "addresses as --cold has them, such as \"s3://ledger?region=ap-south-1\"";
                        Ok(text
                            .ok_or_else(|| self.wrong(item, key, expected))?
                            .to_owned())
                    };
                    residency.stores = Some(
                        self.items(value)
                            .iter()
                            .map(store)
                            .collect::<Result<_, _>>()?,
                    );
                }
            }
        }
        Ok(residency)
    }

    /// Reads a list of site names, or a table that maps each site to its networks.
    fn sites(&self, value: &Value<'_>) -> Result<Vec<Site>, FileError> {
        let Some(table) = value.get_ref().as_table().filter(|table| !table.is_empty()) else {
            return Ok(Vec::from_iter(
                self.names(value, "sites")?
                    .iter()
                    .map(|name| Site::new(name, Vec::new())),
            ));
        };
        let network = |item: &Value<'_>| {
            let parse = |text: &str| {
                let (address, bits) = text
                    .split_once('/')
                    .map_or((text, None), |(one, bits)| (one, Some(bits)));
                let address: std::net::IpAddr = address.trim().parse().ok()?;
                let whole = if address.is_ipv4() { 32 } else { 128 };
                Network::new(
                    address,
                    bits.map_or(Some(whole), |bits| bits.trim().parse().ok())?,
                )
            };
            let expected = "networks such as \"10.1.0.0/16\", or [] for any address";
            item.get_ref()
                .as_str()
                .and_then(parse)
                .ok_or_else(|| self.wrong(item, "sites", expected))
        };
        let site = |(name, value)| {
            let networks = self
                .items(value)
                .iter()
                .map(network)
                .collect::<Result<_, _>>()?;
            Ok(Site::new(self.key_as_name(name)?, networks))
        };
        table.iter().map(site).collect()
    }

    fn clients(&self, value: &Value<'_>) -> Result<Vec<Rights>, FileError> {
        let mut all: Vec<Rights> = Vec::new();
        for (name, value) in self.table(value, "clients", "a section [clients]")? {
            let client = self.client(name.get_ref(), name.span().start)?;
            let is_listed = all.binary_search_by(|one| one.client.cmp(&client));
            if client == engine::Caller::PEERING.as_str() {
                return Err(self.fail(
                    name.span().start,
                    "the map of regions says what other regions may do; remove `peering` here"
                        .to_owned(),
                ));
            }
            let Err(position) = is_listed else {
                return Err(self.fail(
                    name.span().start,
                    format!("{client} is listed twice; join the two lines"),
                ));
            };
            let table = self.table(
                value,
                name.get_ref(),
                "rights such as { read = [840], pay = [840] }",
            )?;
            let mut rights = Rights::new(&client);
            for (key, value) in self.entries(table, &Right::ALL.map(|(name, _)| name))? {
                let right = Right::ALL
                    .into_iter()
                    .find(|(name, _)| *name == key)
                    .expect("it is known")
                    .1;
                rights = rights.with(right, self.numbers(value, key, u32::MAX)?);
            }
            all.insert(position, rights);
        }
        Ok(all)
    }
}

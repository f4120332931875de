//! `quorate cert` creates, renews, revokes and lists the TLS certificates of a cluster.

mod token;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, ValueEnum};
use engine::clock::SystemClock;
use engine::tls::{Tls, certificate_in, certificate_path};
use net::tls::certificate::{Certificate, Link};
use net::tls::fault::Date;
use net::tls::name::{Holder, Label, is_domain};
use serde::Serialize;

use crate::answer::{Answer, SCHEMA_VERSION, to_json};
use crate::authority::{Authority, AuthorityError, REGIONS, REVOKED};
use crate::catalogue::{cluster, usage};
use crate::certificates::expired;
use crate::choices::Output;
use crate::failure::Failure;
use crate::quantity::parse_cluster;
use crate::quantity::parse_days;

const EXAMPLES: &str = "\
Examples:
  quorate cert new --domain bank.example --cluster 7 --node-count 3 --out tls
  quorate cert add client payments --out tls
  quorate cert new --domain bank.example --regions de,us --out bank
  quorate cert renew tls/node-1 tls/node-2
  quorate cert revoke tls/client-payments
  quorate cert list tls
  quorate cert token add client shop --file tokens.toml

Each holder of a certificate gets its own folder, which is the value for --tls. The folder \
`authority` can sign new certificates, so a node that other machines can reach refuses to start beside it.";

const NODES_MAX: u32 = engine::config::NODES_MAX as u32;
const AUTHORITY: &str = "authority";

/// Flags of `quorate cert`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) action: Action,
}

/// The subcommands of `quorate cert`.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Action {
    /// Create the certificate authorities of a cluster, and certificates for its nodes and for the
    /// operator `admin`
    New {
        /// Trust domain of the cluster, which appears in all its certificates
        #[arg(long, value_name = "DOMAIN", value_parser = parse_domain)]
        domain: String,
        /// Number of the cluster
        #[arg(long, value_name = "ID", env = "QUORATE_CLUSTER", value_parser = parse_cluster, required_unless_present = "regions")]
        cluster: Option<u64>,
        /// Create certificates for the nodes 1 to N; `quorate cert add node` adds others
        #[arg(long = "node-count", value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(NODES_MAX)), required_unless_present = "regions")]
        nodes: Option<u32>,
        /// Create certificates for the peering ports of these regions instead, with their names in
        /// the map
        #[arg(
            long,
            value_name = "NAMES",
            value_delimiter = ',',
            conflicts_with = "nodes"
        )]
        regions: Vec<String>,
        #[command(flatten)]
        place: OutputFlags,
    },
    /// Create a certificate for another node, client, auditor, operator or region
    Add {
        /// Role of the holder: a client uses the ledger, an auditor only reads it, and an operator
        /// queries and controls nodes
        #[arg(value_enum)]
        role: Role,
        /// Name of the holder, or the id of a node
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        place: OutputFlags,
    },
    /// Replace certificates by new ones with the same names and new keys
    Renew {
        /// Folders of the certificates to renew. A revoked one must be the only one
        #[arg(required = true, value_name = "DIR")]
        holders: Vec<PathBuf>,
        /// Folder of the authority [default: `authority` beside each certificate's folder]
        #[arg(long, value_name = "DIR")]
        authority: Option<PathBuf>,
        /// Number of days for which the new certificates are valid
        #[arg(long, value_name = "N", default_value_t = 365, value_parser = parse_days)]
        days: u32,
    },
    /// Revoke all certificates and tokens of a holder, so that nodes refuse them and close its connections
    Revoke(RevokeFlags),
    /// List certificates with their holders and expiry dates, and check that they can be used
    List {
        /// Folder with the certificate of one node or client, or a folder of such folders
        #[arg(default_value = "tls", value_name = "DIR")]
        dir: PathBuf,
    },
    /// Create and revoke bearer tokens for the HTTP API
    Token(token::Arguments),
}

/// The flags of `quorate cert revoke`.
#[derive(Clone, Debug, Args)]
pub(crate) struct RevokeFlags {
    /// Folders of the holders; a folder that no longer exists may be named too
    #[arg(required = true, value_name = "DIR")]
    holders: Vec<PathBuf>,
    /// Folder of the authority [default: `authority` beside each holder's folder]
    #[arg(long, value_name = "DIR")]
    authority: Option<PathBuf>,
    /// File with the tokens of the HTTP API [default: tokens.toml, if it exists]
    #[arg(long, value_name = "FILE")]
    http_tokens: Option<PathBuf>,
}

/// The flags for the output folder and the lifetime of new certificates.
#[derive(Clone, Debug, Args)]
pub(crate) struct OutputFlags {
    /// Folder that contains the folders of the authority and of all holders
    #[arg(long, default_value = "tls", value_name = "DIR")]
    out: PathBuf,
    /// Number of days for which a certificate is valid
    #[arg(long, value_name = "N", default_value_t = 365, value_parser = parse_days)]
    days: u32,
}

/// The role in a certificate, which determines the permissions of its holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Role {
    Node,
    Client,
    Auditor,
    Operator,
    Region,
}

/// One certificate in the output.
#[derive(Debug, Serialize)]
struct Row {
    dir: String,
    holder: String,
    name: String,
    serial: String,
    until: String,
    days_left: u64,
    /// The reason why the folder cannot be used, other than the expiry of the certificate itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
}

#[derive(Debug, Serialize)]
struct CertificateReport {
    schema_version: u32,
    certificates: Vec<Row>,
}

/// The revoked certificates, and the path of the list that must be copied to the nodes.
#[derive(Debug, Serialize)]
struct Revocation {
    schema_version: u32,
    revoked: Vec<String>,
    list: String,
    /// The number of revoked tokens, or `None` without a file of tokens.
    revoked_tokens: Option<usize>,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let rows = match &arguments.action {
        Action::Revoke(flags) => return revoke(flags, output),
        Action::New {
            domain,
            cluster,
            nodes,
            regions,
            place: out_flags,
        } => {
            let regions = regions.iter().map(|name| holder(Role::Region, name));
            let regions = regions.collect::<Result<BTreeSet<_>, _>>()?;
            check_new(&out_flags.out)?;
            let cluster = match regions.is_empty() {
                true => cluster.unwrap_or_default(),
                false => REGIONS,
            };
            let authority = Authority::create(&out_flags.out.join(AUTHORITY), domain, cluster);
            if authority.is_err() {
                // Another command may have created an authority meanwhile.
                check_new(&out_flags.out)?;
            }
            let authority = authority.map_err(|error| authority_failure(&error, &out_flags.out))?;
            let nodes = (1..=nodes.unwrap_or(0)).map(Holder::Node);
            let admin = Label::new("admin").map(Holder::Operator);
            let holders = nodes.chain(admin.filter(|_| regions.is_empty()));
            let rows = holders.chain(regions);
            let rows = rows.map(|holder| add(&authority, holder, out_flags));
            rows.collect::<Result<Vec<_>, _>>()?
        }
        Action::Add {
            role,
            name,
            place: out_flags,
        } => {
            let authority = Authority::open(&out_flags.out.join(AUTHORITY));
            let authority = authority.map_err(|error| authority_failure(&error, &out_flags.out))?;
            vec![add(&authority, holder(*role, name)?, out_flags)?]
        }
        Action::Renew {
            holders,
            authority,
            days,
        } => {
            if holders.len() > 1 {
                (holders.iter()).try_for_each(|dir| refuse_revoked(dir, authority.as_deref()))?;
            }
            let rows = holders.iter();
            let rows = rows.map(|dir| renew(dir, authority.as_deref(), *days));
            rows.collect::<Result<Vec<_>, _>>()?
        }
        Action::List { dir } => list(dir)?,
        Action::Token(arguments) => return token::run(arguments, output),
    };
    let is_sound = rows
        .iter()
        .all(|row| row.days_left > 0 && row.problem.is_none());
    let text = match output {
        Output::Text => render(&rows),
        Output::Json => to_json(&CertificateReport {
            schema_version: SCHEMA_VERSION,
            certificates: rows,
        }),
    };
    Ok(Answer::looked(text, is_sound))
}

/// Fails if the folder already has an authority. Replacing it would invalidate all certificates of
/// the cluster.
fn check_new(out: &Path) -> Result<(), Failure> {
    let authority = out.join(AUTHORITY);
    if !authority.exists() {
        return Ok(());
    }
    let location = authority.display().to_string();
    let cause = "there is an authority already";
    let fix = vec![
        format!("quorate cert add client NAME --out {}", out.display()),
        "or, for another cluster, another folder with --out".to_owned(),
    ];
    Err(Failure::new(&cluster::CERTIFICATE, cause, location).with_fix(fix))
}

fn authority_failure(error: &AuthorityError, dir: &Path) -> Failure {
    Failure::new(
        &cluster::CERTIFICATE,
        error.to_string(),
        dir.display().to_string(),
    )
}

fn holder(role: Role, name: &str) -> Result<Holder, Failure> {
    let label = Label::new(name);
    let holder = match role {
        Role::Node => name.parse().ok().filter(|&id| id > 0).map(Holder::Node),
        Role::Client => label.map(Holder::Client),
        Role::Auditor => label.map(Holder::Auditor),
        Role::Operator => label.map(Holder::Operator),
        Role::Region => label.map(Holder::Region),
    };
    let refused = || {
        let cause = match role {
            Role::Node => format!("`{name}` is not the number of a node"),
            _ => format!(
                "`{name}` is not a valid name: use 1 to {} letters, digits, dots, hyphens or underscores",
                Label::BYTES_MAX
            ),
        };
        Failure::new(&usage::COMMAND_LINE, cause, "quorate cert add")
    };
    holder.ok_or_else(refused)
}

/// Issues a certificate to a new holder. Fails if the holder already has a folder.
fn add(authority: &Authority, holder: Holder, out_flags: &OutputFlags) -> Result<Row, Failure> {
    let dir = out_flags.out.join(holder.to_string().replace('/', "-"));
    if dir.exists() {
        let cause = format!("{holder} has a certificate already");
        let fix = vec![format!("quorate cert renew {}", dir.display())];
        let failure = Failure::new(&cluster::CERTIFICATE, cause, dir.display().to_string());
        return Err(failure.with_fix(fix));
    }
    let signed = authority.sign(holder, out_flags.days, &dir);
    let signed = signed.map_err(|error| authority_failure(&error, &dir))?;
    Ok(row(&dir, &signed))
}

/// Fails for a revoked certificate, so that a routine renewal of all folders readmits no revoked holder.
fn refuse_revoked(dir: &Path, authority: Option<&Path>) -> Result<(), Failure> {
    let opened = Authority::open(authority.unwrap_or(&dir.join("..").join(AUTHORITY)));
    let checked = opened.and_then(|authority| authority.refuse_revoked(dir));
    checked.map_err(|error| authority_failure(&error, dir))
}

fn renew(dir: &Path, authority: Option<&Path>, days: u32) -> Result<Row, Failure> {
    let beside = dir.join("..").join(AUTHORITY);
    let old = certificate_in(dir).map_err(AuthorityError::from);
    let renewed = old.and_then(|old| {
        let authority = Authority::open(authority.unwrap_or(&beside))?;
        authority.check(&old.name, dir)?;
        authority.sign(old.name.holder, days, dir)
    });
    let renewed = renewed.map_err(|error| authority_failure(&error, dir))?;
    Ok(row(dir, &renewed))
}

fn revoke(flags: &RevokeFlags, output: Output) -> Result<Answer, Failure> {
    let (holders, authority) = (&flags.holders, flags.authority.as_deref());
    let (mut revoked, mut list) = (Vec::new(), String::new());
    let authority_of = |dir: &Path| authority.map_or(dir.with_file_name(AUTHORITY), Path::to_owned);
    // Look up every holder first, so that a mistyped name revokes nobody.
    for dir in holders {
        let his =
            Authority::open(&authority_of(dir)).and_then(|authority| authority.issued_to(dir));
        his.map_err(|error| authority_failure(&error, dir))?;
    }
    for dir in holders {
        let authority_dir = authority_of(dir);
        let his = Authority::open(&authority_dir).and_then(|authority| authority.revoke(dir));
        revoked.extend(his.map_err(|error| authority_failure(&error, dir))?);
        list = authority_dir.join(REVOKED).display().to_string();
    }
    let usual = Some(Path::new(token::USUAL_FILE)).filter(|usual| usual.exists());
    let tokens = flags.http_tokens.as_deref().or(usual);
    let names = BTreeSet::from_iter(revoked.iter().filter_map(|line| line.split(' ').next()));
    let revoked_tokens = tokens
        .map(|file| token::revoke_all(file, &names))
        .transpose()?;
    let of_tokens = match tokens.map(Path::display).zip(revoked_tokens) {
        None => "If they have tokens too, repeat this command with --http-tokens FILE.".to_owned(),
        Some((file, 0)) => format!("They have no tokens in {file}."),
        Some((file, _)) => format!("Their tokens are revoked too, so copy {file} to the nodes."),
    };
    let text = match output {
        Output::Json => to_json(&Revocation {
            schema_version: SCHEMA_VERSION,
            revoked,
            list,
            revoked_tokens,
        }),
        Output::Text => {
            let lines: String = revoked
                .iter()
                .map(|line| format!("revoked {line}\n"))
                .collect();
            format!(
                "{lines}Copy {list} into the --tls folder of a running node: within seconds all nodes refuse them, and end their connections.\n{of_tokens}\n"
            )
        }
    };
    Ok(Answer::looked(text, true))
}

fn list(dir: &Path) -> Result<Vec<Row>, Failure> {
    let location = || dir.display().to_string();
    let failed = |error: std::io::Error| {
        let cause = format!("cannot read the folder: {error}");
        Failure::new(&cluster::CERTIFICATE, cause, location())
    };
    let mut dirs = vec![dir.to_owned()];
    for entry in std::fs::read_dir(dir).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        // A Kubernetes secret volume keeps its own copies in folders whose names begin with `..`.
        if !entry.file_name().as_encoded_bytes().starts_with(b"..") {
            dirs.push(entry.path());
        }
    }
    dirs.retain(|dir| may_hold_certificate(dir));
    dirs.sort();
    if dirs.is_empty() {
        let cause = "there is no cert.pem or tls.crt in this folder or its subfolders";
        return Err(Failure::new(&cluster::CERTIFICATE, cause, location()));
    }
    let rows = dirs.iter().map(|dir| {
        let certificate =
            certificate_in(dir).map_err(|error| authority_failure(&error.into(), dir))?;
        Ok(Row {
            problem: problem_of(dir),
            ..row(dir, &certificate)
        })
    });
    rows.collect()
}

/// Returns whether a folder has a holder's certificate or key, or cannot be examined. The authority's own folder does
/// not count.
///
/// A folder that cannot be examined must not be skipped, because `cert list` would then succeed without having checked
/// it.
fn may_hold_certificate(dir: &Path) -> bool {
    let is_absent = |path: PathBuf| {
        let kind = path.symlink_metadata().err().map(|error| error.kind());
        matches!(kind, Some(ErrorKind::NotFound | ErrorKind::NotADirectory))
    };
    let is_holder = !is_absent(certificate_path(dir)) || !is_absent(dir.join("key.pem"));
    is_holder && !dir.ends_with(AUTHORITY)
}

/// Returns why a process could not use this folder. A folder without a key is skipped, because the key may have been
/// moved to its holder. Only the dates of its certificate then get checked.
fn problem_of(dir: &Path) -> Option<String> {
    let has_key = ["key.pem", "tls.key"]
        .iter()
        .any(|key| dir.join(key).exists());
    match has_key.then(|| Tls::open(dir))? {
        Ok(tls) => expired(&tls, |link| link != Link::Leaf).map(|(_, cause)| cause),
        Err(error) => Some(error.to_string()),
    }
}

fn row(dir: &Path, certificate: &Certificate) -> Row {
    let now = SystemClock.wall() / 1_000_000_000;
    Row {
        dir: dir.display().to_string(),
        holder: certificate.name.holder.to_string(),
        name: certificate.name.to_string(),
        serial: certificate.serial.clone(),
        until: Date(certificate.until).to_string(),
        days_left: certificate.until.saturating_sub(now).div_ceil(86_400),
        problem: None,
    }
}

fn render(rows: &[Row]) -> String {
    let line = |row: &Row| {
        let ends = match row.days_left {
            0 => "ended".to_owned(),
            days => format!("{days} days left"),
        };
        let problem = row
            .problem
            .as_ref()
            .map(|why| format!("  cannot be used: {why}\n"));
        let problem = problem.unwrap_or_default();
        format!(
            "{:<24} {:<24} until {}, {ends}, serial number {}\n{problem}",
            row.dir, row.holder, row.until, row.serial
        )
    };
    rows.iter().map(line).collect()
}

fn parse_domain(text: &str) -> Result<String, String> {
    match is_domain(text) {
        true => Ok(text.to_owned()),
        false => Err(
            "expected lower-case letters, digits, dots and hyphens, as in bank.example".to_owned(),
        ),
    }
}

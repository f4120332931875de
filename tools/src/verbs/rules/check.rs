//! `quorate rules check` compares a file with the rules that a cluster has, and says in words what differs.

use std::path::{Path, PathBuf};

use clap::Args;
use cold::name::ContentHash;
use engine::Client;
use rulebook::differences::{self, Difference};
use rulebook::file::File;
use rulebook::{stored, words};
use rules::limits::SIGNATURES_NEEDED;
use rules::policy::Policy;
use rules::version::{Rejection, Version, is_weak};
use serde::Serialize;

use super::{Connection, approve, mistake, read_file};
use crate::answer::{Answer, SCHEMA_VERSION, formatted};
use crate::catalogue::{cluster, usage};
use crate::choices::Output;
use crate::failure::Failure;

/// Flags of `quorate rules check`.
#[derive(Clone, Debug, Args)]
pub(super) struct Arguments {
    /// File of rules
    #[arg(value_name = "FILE")]
    file: PathBuf,

    /// Compare it with this earlier file, and ask no cluster
    #[arg(long, value_name = "FILE")]
    against: Option<PathBuf>,

    #[command(flatten)]
    connection: Connection,
}

/// The differences between a file and the version before it.
#[derive(Serialize)]
pub(super) struct Review {
    schema_version: u32,
    pub(super) version: u64,
    from_ns: u64,
    hash: String,
    /// The version with which the file was compared, if there is one.
    before: Option<u64>,
    /// The installed version that is not yet in force, if there is one. The file replaces that version,
    /// unless the two are the same.
    waiting: Option<u64>,
    /// True if the file is the newest version itself.
    pub(super) is_known: bool,
    differences: Vec<Difference>,
    differences_from_waiting: Vec<Difference>,
    /// The approvers who must still sign, to prove that they hold their keys.
    pub(super) unproven: Vec<String>,
    /// The approvers whose signatures count.
    pub(super) signed_by: Vec<String>,
    pub(super) warnings: Vec<String>,
}

/// The versions that a file is compared with.
#[derive(Clone, Copy)]
struct Known<'a> {
    /// The policy of the newest version, and the hash of that version.
    newest: Option<(&'a Policy, [u8; 32])>,
    /// The newest version with its signatures. It is needed only if the file is that version.
    accepted: Option<&'a Version>,
    /// The policy in force. It differs from the newest one until that takes effect.
    in_force: Option<&'a Policy>,
}

impl<'a> Known<'a> {
    fn only(newest: Option<&'a Version>) -> Self {
        Self {
            newest: newest.map(|one| (one.policy(), one.hash())),
            accepted: newest,
            in_force: newest.map(Version::policy),
        }
    }
}

pub(super) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let (path, connection) = (&arguments.file, &arguments.connection);
    let file = read_signed(path)?;
    let review = match arguments.against.as_deref().map(read_file).transpose()? {
        Some(earlier) => review(&file, path, Known::only(Some(&earlier.version)), None)?,
        None => match connection.open() {
            Ok((mut client, _)) => review_in(connection, &mut client, &file, path)?,
            Err(failure) if failure.is(&usage::NO_CLUSTER_NAMED) => {
                let mut review = review(&file, path, Known::only(None), None)?;
                let warning = "The file was compared with having no rules. Give --addresses or --against to see what it changes.";
                review.warnings.push(warning.to_owned());
                review
            }
            Err(failure) => return Err(failure),
        },
    };
    Ok(Answer::done(formatted(output, &review, |review| {
        review.changes() + &review.signatures()
    })))
}

/// Reads a file of rules with the signatures that lie beside it.
pub(super) fn read_signed(path: &Path) -> Result<File, Failure> {
    let mut file = read_file(path)?;
    file.version.signatures = approve::read_signatures(path)?;
    file.version.signatures.retain(|one| !is_weak(&one.key));
    Ok(file)
}

/// Checks that a file is for this cluster, and compares it with the cluster's versions.
pub(super) fn review_in(
    connection: &Connection,
    client: &mut Client,
    file: &File,
    path: &Path,
) -> Result<Review, Failure> {
    let (own, named) = (client.layout().cluster, file.policy().cluster);
    if own != named {
        let cause =
            format!("the file is for cluster {named}, and the nodes belong to cluster {own}");
        let fix = format!(
            "give the addresses of cluster {named}, or write  cluster = {own}  and have the file signed again"
        );
        return Err(refused(cause, path).with_fix(vec![fix]));
    }
    file.check_directory(
        client
            .listing()
            .map_err(|error| connection.failure(error))?
            .newest(),
    )
    .map_err(|error| mistake(path, error))?;
    let active = stored::active(client).map_err(|error| connection.failure(error))?;
    let hash = active.state.newest_hash;
    // The version's audit record may be lost or unreachable. In that case, show the file's own signatures.
    let is_known = hash == file.version.hash();
    let accepted = is_known.then(|| stored::newest(client).ok()?.1).flatten();
    let known = Known {
        newest: active.policies.last().map(|policy| (policy, hash)),
        accepted: accepted.as_ref().map(|one| &one.version),
        in_force: active.in_force(),
    };
    let has_tls = connection.nodes.contact()?.tls.is_some();
    let (mut review, in_force) = (
        review(file, path, known, Some(has_tls))?,
        active.state.in_force.get(),
    );
    if !is_known && in_force > 0 && stored::is_version_lost(client, in_force) {
        review.warnings.push(format!(
            "The record of version {in_force} is lost. Once it is replaced, `quorate rules report` and `why` cannot answer for its time, so make those reports first."
        ));
    }
    Ok(review)
}

pub(super) fn refused(cause: impl Into<String>, path: &Path) -> Failure {
    Failure::new(&cluster::RULES_REFUSED, cause, path.display().to_string())
}

fn review(
    file: &File,
    path: &Path,
    Known {
        newest,
        accepted,
        in_force,
    }: Known<'_>,
    has_tls: Option<bool>,
) -> Result<Review, Failure> {
    let (version, new, old) = (
        &file.version,
        file.policy(),
        newest.map(|(policy, _)| policy),
    );
    let is_known = newest.is_some_and(|(_, hash)| hash == version.hash());
    if let (false, Err(Rejection::Number(next))) = (is_known, version.follows(old)) {
        let cause = format!(
            "the file is version {}, but it differs from version {}, which is the newest",
            new.version,
            next - 1
        );
        let fix = format!(
            "start from the newest version, which `quorate rules show` prints, and write  version = {next}"
        );
        return Err(refused(cause, path).with_fix(vec![fix]));
    }
    let deciding: &Policy = old.unwrap_or(new);
    let waiting = old.filter(|old| Some(*old) != in_force);
    let mut warnings = differences::warnings(in_force, new, has_tls);
    let unproven = if is_known {
        Vec::new()
    } else {
        unproven(version, old, &mut warnings)
    };
    if version
        .signatures
        .iter()
        .any(|one| !version.is_signed_by(one))
    {
        warnings.push(
            "The file has changed since some of its signatures were made, and those do not count."
                .to_owned(),
        );
    }
    Ok(Review {
        schema_version: SCHEMA_VERSION,
        version: new.version,
        from_ns: new.from,
        hash: ContentHash(version.hash()).to_string(),
        before: in_force.map(|policy| policy.version),
        waiting: waiting.map(|policy| policy.version),
        is_known,
        differences: differences::between(in_force, new),
        differences_from_waiting: waiting
            .map_or_else(Vec::new, |one| differences::between(Some(one), new)),
        unproven,
        signed_by: accepted
            .filter(|_| is_known)
            .unwrap_or(version)
            .signers(&deciding.approvers),
        warnings,
    })
}

/// Returns the new approvers who must still sign to prove that they hold their keys, and warns of keys that perhaps
/// nobody holds.
///
/// A first version needs only two signatures, so in that case only the approvers with a placeholder key are returned.
fn unproven(version: &Version, newest: Option<&Policy>, warnings: &mut Vec<String>) -> Vec<String> {
    let (approvers, mut unproven) = (&version.policy().approvers, Vec::new());
    let signers = version.signers(approvers);
    for one in approvers.iter().filter(|one| !signers.contains(&one.name)) {
        let is_new = |newest: &Policy| newest.approvers.iter().all(|other| other.key != one.key);
        let (name, is_placeholder) = (&one.name, one.key == [one.key[0]; 32]);
        if is_placeholder {
            warnings.push(format!("The key of approver {name} is a placeholder, which nobody has. Replace it with one that `quorate rules key` prints."));
        } else if newest.is_none() && signers.len() >= SIGNATURES_NEEDED {
            warnings.push(format!(
                "Approver {name} has not signed, so nothing proves that they have their key."
            ));
        }
        unproven.extend(newest.map_or(is_placeholder, is_new).then(|| name.clone()));
    }
    unproven
}

fn listed(differences: &[Difference]) -> String {
    let one = |Difference {
                   part,
                   before,
                   after,
                   ..
               }: &Difference| match (before, after) {
        (Some(before), Some(after)) => {
            format!("\nchanged  {part}\n  before: {before}\n  after:  {after}\n")
        }
        (None, Some(after)) => format!("\nadded    {part}\n  {after}\n"),
        (before, None) => format!(
            "\nremoved  {part}\n  {}\n",
            before.as_deref().unwrap_or_default()
        ),
    };
    differences.iter().map(one).collect()
}

impl Review {
    /// Returns the differences and the warnings as text.
    pub(super) fn changes(&self) -> String {
        let (version, from) = (self.version, words::moment(self.from_ns));
        let mut text = format!(
            "Version {version} is valid from {from}, and has the hash {}.\n",
            self.hash
        );
        text.extend(
            self.is_known
                .then_some("It is the newest version already.\n"),
        );
        let state = self.waiting.map_or("", |_| ", which is in force");
        text += &match self.before.filter(|before| *before != version) {
            Some(before) if self.differences.is_empty() => {
                format!("It means the same as version {before}{state}.\n")
            }
            Some(before) => format!("It differs from version {before}{state}, as follows.\n"),
            None => String::new(),
        };
        text += &listed(&self.differences);
        if let Some(waiting) = self.waiting.filter(|_| !self.is_known) {
            text += &format!(
                "\nIt replaces version {waiting}, which waits for its start time and will then never come into force.\n"
            );
            text.extend(
                (!self.differences_from_waiting.is_empty())
                    .then_some("It differs from that version as follows.\n"),
            );
            text += &listed(&self.differences_from_waiting);
        }
        self.warnings.iter().fold(text, |text, warning| {
            format!("{text}\nwarning: {warning}\n")
        })
    }

    fn signatures(&self) -> String {
        let missing = SIGNATURES_NEEDED.saturating_sub(self.signed_by.len());
        let whose = self
            .waiting
            .or(self.before)
            .map_or("its own approvers".to_owned(), |before| {
                format!("the approvers of version {before}")
            });
        let newcomers = match words::joined(&self.unproven, "and") {
            names if names.is_empty() => names,
            names => format!(
                "As new approvers, {names} must sign it too, to prove that they have their keys.\n"
            ),
        };
        let signed = match words::joined(&self.signed_by, "and") {
            _ if self.is_known => String::new(),
            names if missing == 0 && !newcomers.is_empty() => {
                format!("\nIt is signed by {names}.\n")
            }
            names if missing == 0 => format!("\nIt is signed by {names}, and can be put.\n"),
            _ if self.signed_by.is_empty() => format!("\n{missing} of {whose} must sign it.\n"),
            names => {
                format!("\nIt is signed by {names}, and {missing} more of {whose} must sign it.\n")
            }
        };
        signed + &newcomers
    }
}

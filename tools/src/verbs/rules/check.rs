//! `quorate rules check` compares a file with the cluster's newest version, and says in words what differs.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use clap::Args;
use cold::name::ContentHash;
use engine::Client;
use rulebook::differences::{self, Difference};
use rulebook::file::File;
use rulebook::{stored, words};
use rules::limits::SIGNATURES_NEEDED;
use rules::policy::Policy;
use rules::version::Rejection;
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
    /// True if the file is that version itself.
    pub(super) is_known: bool,
    differences: Vec<Difference>,
    /// The approvers whose signatures count.
    pub(super) signed_by: Vec<String>,
    pub(super) warnings: Vec<String>,
}

pub(super) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let (path, connection) = (&arguments.file, &arguments.connection);
    let file = read_signed(path)?;
    let review = match arguments.against.as_deref().map(read_file).transpose()? {
        Some(earlier) => review(&file, path, Some(&earlier.version), None)?,
        None => match connection.open() {
            Ok((mut client, _)) => review_in(connection, &mut client, &file, path)?,
            Err(failure) if failure.is(&usage::NO_CLUSTER_NAMED) => {
                let mut review = review(&file, path, None, None)?;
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
    Ok(file)
}

/// Checks that a file is for this cluster, and compares it with the cluster's newest version.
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
    file.check_groups(client.layout().groups)
        .map_err(|error| mistake(path, error))?;
    let (_, newest) = stored::newest(client).map_err(|error| connection.failure(error))?;
    let has_tls = connection.nodes.contact()?.tls.is_some();
    review(
        file,
        path,
        newest.as_ref().map(|one| &one.version),
        Some(has_tls),
    )
}

pub(super) fn refused(cause: impl Into<String>, path: &Path) -> Failure {
    Failure::new(&cluster::RULES_REFUSED, cause, path.display().to_string())
}

fn review(
    file: &File,
    path: &Path,
    before: Option<&rules::version::Version>,
    has_tls: Option<bool>,
) -> Result<Review, Failure> {
    let (version, new, old) = (&file.version, file.policy(), before.map(|one| one.policy()));
    let is_known = before.is_some_and(|one| one.hash() == version.hash());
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
    let mut warnings = differences::warnings(old, new, has_tls);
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
        before: old.map(|old| old.version),
        is_known,
        differences: differences::between(old, new),
        signed_by: before
            .filter(|_| is_known)
            .unwrap_or(version)
            .signers(&deciding.approvers),
        warnings,
    })
}

impl Review {
    /// Returns the differences and the warnings as text.
    pub(super) fn changes(&self) -> String {
        let (version, from) = (self.version, words::moment(self.from_ns));
        let mut text = format!(
            "Version {version} is valid from {from}, and has the hash {}.\n",
            self.hash
        );
        text += &match self.before {
            _ if self.is_known => "It is the newest version already.\n".to_owned(),
            Some(before) if self.differences.is_empty() => {
                format!("It means the same as version {before}.\n")
            }
            Some(before) => format!("It differs from version {before} as follows.\n"),
            None => String::new(),
        };
        for Difference {
            part,
            before,
            after,
            ..
        } in &self.differences
        {
            _ = match (before, after) {
                (Some(before), Some(after)) => writeln!(
                    text,
                    "\nchanged  {part}\n  before: {before}\n  after:  {after}"
                ),
                (None, Some(after)) => writeln!(text, "\nadded    {part}\n  {after}"),
                (before, None) => writeln!(
                    text,
                    "\nremoved  {part}\n  {}",
                    before.as_deref().unwrap_or_default()
                ),
            };
        }
        self.warnings.iter().fold(text, |text, warning| {
            format!("{text}\nwarning: {warning}\n")
        })
    }

    fn signatures(&self) -> String {
        let missing = SIGNATURES_NEEDED.saturating_sub(self.signed_by.len());
        let whose = self
            .before
            .map_or("its own approvers".to_owned(), |before| {
                format!("the approvers of version {before}")
            });
        match words::joined(&self.signed_by, "and") {
            _ if self.is_known => String::new(),
            names if missing == 0 => format!("\nIt is signed by {names}, and can be put.\n"),
            _ if self.signed_by.is_empty() => format!("\n{missing} of {whose} must sign it.\n"),
            names => {
                format!("\nIt is signed by {names}, and {missing} more of {whose} must sign it.\n")
            }
        }
    }
}

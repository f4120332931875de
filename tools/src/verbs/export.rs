//! `quorate export` writes accounts and transfers as Parquet files, from a cluster or its backup.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, thread};

use admin::words::count;
use backup::catalog::Route;
use clap::Args;
use engine::changes::{ChangesError, Source};
use engine::restore::{GroupCopy, RouteError, restorer};
use engine::spill::is_on_encrypted_volume;
use engine::{ClientError, GroupId};
use export::{Export, ExportError};
use indicatif::{ProgressBar, ProgressStyle};
use ledger::cut::GroupCut;
use net::request::Status;
use rulebook::{stored, words};
use serde::Serialize;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use tempfile::TempDir;
use transaction::cut::CutSearch;

use crate::answer::{Answer, SCHEMA_VERSION, formatted};
use crate::catalogue::{cluster, cold as store, disk};
use crate::choices::Output;
use crate::client::{rules_if_readable, unanswered};
use crate::failure::Failure;
use crate::keys::NONE;
use crate::nodes::Nodes;
use crate::polling;
use crate::quantity::parse_positive_duration;
use crate::verbs::cold::Session;
use crate::verbs::restore;

const EXAMPLES: &str = "\
Examples:
  quorate export --addresses 127.0.0.1:4000 --out lake
  quorate export --store s3://bank/de --out lake --follow

The files are in the folders accounts and transfers. A second export into the same folder adds \
only what is new, and fails if a restore has removed a transfer that was exported. With --store, \
no node is asked, and the ledger is rebuilt in a temporary folder (see TMPDIR).";

/// Flags of `quorate export`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Folder for the Parquet files; it is created if it is missing
    #[arg(long, value_name = "DIR", value_parser = parse_folder)]
    out: PathBuf,

    /// Keep the files up to date until the command is stopped
    #[arg(long)]
    follow: bool,

    /// Pause between two updates of --follow
    #[arg(long, requires = "follow", value_name = "TIME", default_value = "1m", value_parser = parse_positive_duration)]
    interval: Duration,

    /// Name of this machine's site, which the rules must list if they list sites
    #[arg(long, value_name = "TEXT", env = "QUORATE_LOCATION")]
    location: Option<String>,

    /// Read the backup in this object store, and not the nodes: file:///folder,
    /// s3://bucket/prefix?endpoint=URL&region=NAME, gs://bucket/prefix or az://account/container/prefix
    #[arg(long, value_name = "STORE")]
    store: Option<String>,

    /// Key file, if the nodes encrypt objects with --cold-keys. With --keys none, the backup's key
    /// file or command:PROGRAM
    #[arg(long, value_name = "FILE", env = "QUORATE_COLD_KEYS")]
    cold_keys: Option<PathBuf>,

    /// Key provider (file:PATH or command:PROGRAM), if the nodes encrypt objects with --keys;
    /// none permits the export of an encrypted ledger to an --out that is not on a dm-crypt volume
    #[arg(
        long,
        value_name = "PROVIDER",
        env = "QUORATE_KEYS",
        hide_env_values = true
    )]
    keys: Option<String>,

    #[command(flatten)]
    nodes: Nodes,

    /// How long to wait for an answer of a node
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_positive_duration)]
    timeout: Duration,
}

fn parse_folder(text: &str) -> Result<PathBuf, &'static str> {
    match text.is_empty() || text.contains("://") {
        true => Err("expected the path of a folder on this machine"),
        false => Ok(text.into()),
    }
}

#[derive(Default, Serialize)]
struct ExportReport {
    schema_version: u32,
    /// The number of accounts in the files that were written.
    accounts: u64,
    /// The number of transfers and expiries that are new in the folder.
    transfers: u64,
    /// The number of lost rows in each group, if an operator has accepted the loss. These rows are missing from the
    /// export unless they were exported before the loss.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    rows_lost: BTreeMap<u64, u64>,
    /// The reason why the export of a backup ends before the newest time that the cluster stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    shortfall: Option<String>,
}

struct ExportRun<'a> {
    arguments: &'a Arguments,
    export: Export,
    bar: ProgressBar,
    report: ExportReport,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let style = ProgressStyle::with_template("exporting {msg}: {human_pos} rows");
    let start = || {
        let export = Export::open(&arguments.out).map_err(|error| failure(&error, arguments))?;
        Ok(ExportRun {
            arguments,
            export,
            bar: ProgressBar::no_length().with_style(style.expect("the template is valid")),
            report: ExportReport::default(),
        })
    };
    let report = match &arguments.store {
        None => {
            let mut client = arguments.nodes.client(arguments.timeout)?;

            start()?.repeat(|run| {
                run.check_residency(&mut client)?;
                let is_encrypted = client.is_encrypted();
                let no_answer = |error| unanswered(&error, arguments.nodes.addresses_text());
                run.check_encryption(is_encrypted.map_err(no_answer)?)?;
                client
                    .with_directory(|client, directory| {
                        let cut = client.cut().map_err(no_answer)?;
                        for group in 0..directory.groups() {
                            run.update(client, group, cut.get(group as usize))?;
                        }
                        run.truncate(directory.groups())
                    })
                    .map_err(|error| unanswered(&error, arguments.nodes.addresses_text()))?
            })?
        }
        Some(address) => {
            let mut backup = Backup {
                session: open_store(address, arguments)?,
                copies: BTreeMap::new(),
                folder: temporary_folder()?,
                timeline: None,
            };
            start()?.repeat(|run| backup.export(run))?
        }
    };
    let text = formatted(output, &report, |report| {
        let (accounts, to) = (count(report.accounts, "account"), arguments.out.display());
        let transfers = count(report.transfers, "new transfer");
        let mut text = format!("wrote {transfers} and {accounts} to {to}\n");
        text.extend(report.rows_lost.iter().map(|(group, rows)| {
            format!(
                "LOST: group {group} has given up {rows} rows, which only earlier exports have\n"
            )
        }));
        text.extend(
            report
                .shortfall
                .iter()
                .map(|why| format!("INCOMPLETE: {why}\n")),
        );
        text
    });
    Ok(Answer::looked(text, report.shortfall.is_none()))
}

fn open_store(address: &str, arguments: &Arguments) -> Result<Session, Failure> {
    let (cold_keys, keys) = (arguments.cold_keys.as_deref(), arguments.keys.as_deref());
    // With `--keys none`, only `--cold-keys` can name a key service.
    match cold_keys.and_then(Path::to_str) {
        Some(service) if service.starts_with("command:") => {
            Session::with_keys(address, "--store", None, Some(service))
        }
        _ => Session::with_keys(address, "--store", cold_keys, keys),
    }
}

impl ExportRun<'_> {
    /// Updates all groups once, or for ever with `--follow`. An outage of the source is an error in
    /// the first update, and is retried in later ones.
    fn repeat(
        mut self,
        mut update: impl FnMut(&mut Self) -> Result<(), Failure>,
    ) -> Result<ExportReport, Failure> {
        update(&mut self)?;
        while self.arguments.follow {
            self.bar.set_message("is up to date");
            polling::pause(self.arguments.interval);
            match update(&mut self) {
                Err(failure)
                    if failure.is(&cluster::NOBODY_ANSWERS)
                        || failure.is(&store::COLD_UNREACHABLE) =>
                {
                    log::warn!(
                        "the export is behind and goes on trying: {}",
                        failure.evidence()
                    );
                }
                outcome => outcome?,
            }
        }
        self.bar.finish_and_clear();
        self.report.schema_version = SCHEMA_VERSION;
        Ok(self.report)
    }

    /// Fails if the data residency rules do not list this machine's site, or forbid unencrypted files. The rules are
    /// read from group 0, so `source` must have that group.
    fn check_residency(&self, source: &mut impl Source) -> Result<(), Failure> {
        let demands = rules_if_readable(stored::copy_demands(source), &self.arguments.nodes)?;
        let own = self
            .arguments
            .location
            .as_deref()
            .unwrap_or_default()
            .trim();
        if let Some(sites) = demands
            .sites
            .filter(|sites| sites.iter().all(|site| site != own))
        {
            let sites = words::joined(&sites, "and");
            let cause = format!(
                "the rules keep the data at {sites}, and this machine's location is {own:?}"
            );
            return Err(Failure::new(&cluster::COPY_FORBIDDEN, cause, "--location"));
        }
        let out = &self.arguments.out;
        if demands.is_encrypted && !self.is_out_protected() {
            let cause = format!(
                "the rules have `encrypted = true`, Parquet files are not encrypted, and {} is not on a dm-crypt volume",
                out.display()
            );
            let fix = [
                "put --out on a volume that cryptsetup encrypts",
                "or, if that folder is protected in another way, give  --keys none  (and the backup's key file in --cold-keys)",
            ];
            let failure = Failure::new(&cluster::COPY_FORBIDDEN, cause, "--out");
            return Err(failure.with_fix(fix.map(str::to_owned).into()));
        }
        Ok(())
    }

    /// Fails if the ledger is encrypted, and its export would be stored unencrypted.
    fn check_encryption(&self, is_encrypted: bool) -> Result<(), Failure> {
        if !is_encrypted || self.is_out_protected() {
            return Ok(());
        }
        let cause = format!(
            "{} is not on a dm-crypt volume",
            self.arguments.out.display()
        );
        Err(Failure::new(&disk::EXPORT_IN_CLEAR, cause, "--out"))
    }

    /// Returns whether `--out` is on an encrypted volume, or the operator has waived that requirement.
    fn is_out_protected(&self) -> bool {
        self.arguments.keys.as_deref() == Some(NONE) || is_on_encrypted_volume(&self.arguments.out)
    }

    fn truncate(&self, groups: u64) -> Result<(), Failure> {
        self.export
            .truncate(groups)
            .map_err(|error| failure(&error, self.arguments))
    }

    fn update(
        &mut self,
        source: &mut impl Source,
        group: u64,
        cut: Option<&GroupCut>,
    ) -> Result<(), Failure> {
        self.bar.set_message(format!("group {group}"));
        let written = self
            .export
            .update(source, GroupId(group), cut, &|rows| self.bar.inc(rows));
        let written = written.map_err(|error| failure(&error, self.arguments))?;
        self.report.accounts += written.accounts;
        self.report.transfers += written.transfers;
        self.report
            .rows_lost
            .extend((written.rows_lost > 0).then_some((group, written.rows_lost)));
        Ok(())
    }
}

/// A store, and the groups that have been rebuilt from it.
struct Backup {
    session: Session,
    /// The rebuilt copy of each group. A consistent cut across the groups needs all of them at once, and `--follow`
    /// keeps them for its next update.
    copies: BTreeMap<u64, GroupCopy>,
    folder: TempDir,
    /// The cluster number and the origin of the timeline that the copies belong to. A *timeline* is a
    /// cluster's line of descent, which a restore forks.
    timeline: Option<(u64, Option<u64>)>,
}

impl Backup {
    /// Fails if, since the last update, the store has been replaced by the store of another timeline.
    fn check_timeline(&mut self, route: &Route) -> Result<(), Failure> {
        let (cluster, origin) = (
            route.moment.source().cluster,
            route.identity.map(|it| it.origin),
        );
        let (own, own_origin) = self.timeline.unwrap_or((cluster, origin));
        self.timeline = Some((own, own_origin.or(origin)));
        if own == cluster && own_origin.zip(origin).is_none_or(|(own, it)| own == it) {
            return Ok(());
        }
        let cause = format!(
            "the export began with the backup of cluster {own}, and the store now has another timeline, of cluster {cluster}"
        );
        let fix = vec!["put the store back, or export the new one into an empty folder".to_owned()];
        Err(Failure::new(&disk::READER_AHEAD, cause, "--store").with_fix(fix))
    }

    fn export(&mut self, run: &mut ExportRun<'_>) -> Result<(), Failure> {
        let route = self.session.route(None, None, &BTreeSet::new())?;
        self.check_timeline(&route)?;
        run.report.shortfall = match self
            .session
            .run(async |store| route.check_newest(store).await)
        {
            Err(error @ RouteError::Store(_)) => return Err(self.session.refusal(error)),
            checked => checked.err().map(|error| error.to_string()),
        };
        if let Some(why) = run
            .report
            .shortfall
            .as_ref()
            .filter(|_| run.arguments.follow)
        {
            log::warn!("the export is behind: {why}");
        }
        for group in 0..route.groups.len() as u64 {
            let dir = self.folder.path().join(group.to_string());
            let refuse = |error| restore::failure(&error, &dir.display().to_string());
            let copy = match self.copies.entry(group) {
                Entry::Occupied(kept) => kept.into_mut(),
                Entry::Vacant(vacant) => {
                    fs::create_dir_all(&dir).map_err(|error| no_temporary_folder(&error))?;
                    let ledger = restorer(None).map_err(refuse)?;
                    let copy = ledger.copy(&route, group, &dir, self.session.has_keys);
                    vacant.insert(copy.map_err(refuse)?)
                }
            };
            run.bar
                .set_message(format!("group {group}, which is being rebuilt"));
            let advance = async |store: &_| copy.advance(store, &route, &|_| run.bar.tick()).await;
            self.session.run(advance).map_err(refuse)?;
            if group == 0 {
                run.check_residency(copy)?;
                run.check_encryption(self.session.has_keys)?;
            }
        }
        let groups = route.groups.len() as u64;
        let cut = self.cut(groups, route.time);
        let cut = cut.map_err(|error| unanswered(&error, "--store".to_owned()))?;
        for (&group, copy) in self.copies.range_mut(..groups) {
            run.update(copy, group, cut.get(group as usize))?;
        }
        run.truncate(groups)
    }

    /// Returns the latest consistent cut up to `time`: a position in each group's copy that splits no chain. A single
    /// group needs no cut.
    fn cut(&mut self, groups: u64, time: u64) -> Result<Vec<GroupCut>, ClientError> {
        if groups == 1 {
            return Ok(Vec::new());
        }
        let mut search = CutSearch::in_copies(time);
        loop {
            let asks = search
                .asks(groups)
                .into_iter()
                .zip(self.copies.values_mut());
            let answers =
                asks.map(|(ask, copy)| copy.query(GroupId(ask.group), ask.operation, &ask.body));
            let found = search.answered(&answers.collect::<Result<Vec<_>, _>>()?);
            if let Some(cut) = found.map_err(|_| ClientError::Refused(Status::TooLarge))? {
                return Ok(cut);
            }
        }
    }
}

/// Makes a folder that is also removed if a signal ends the process.
fn temporary_folder() -> Result<TempDir, Failure> {
    let make = || {
        let mut signals = Signals::new([SIGHUP, SIGINT, SIGTERM])?;
        let folder = crate::private::temporary_folder("quorate-export-")?;
        let path = folder.path().to_owned();
        thread::Builder::new()
            .name("signals".to_owned())
            .spawn(move || {
                for signal in signals.forever() {
                    // The process is ending, so there is nothing to do about a failure.
                    let _ = fs::remove_dir_all(&path);
                    let _ = signal_hook::low_level::emulate_default_handler(signal);
                }
            })?;
        Ok(folder)
    };
    make().map_err(|error| no_temporary_folder(&error))
}

fn no_temporary_folder(error: &std::io::Error) -> Failure {
    let fix = vec!["set TMPDIR to a folder with room for a copy of the ledger".to_owned()];
    let location = std::env::temp_dir().display().to_string();
    Failure::new(&disk::EXPORT_FAILED, error.to_string(), location).with_fix(fix)
}

fn failure(error: &ExportError, arguments: &Arguments) -> Failure {
    let location = |to: &Path| format!("--out {}", to.display());
    match error {
        ExportError::Source(ChangesError::Client(error)) => {
            unanswered(error, arguments.nodes.addresses_text())
        }
        ExportError::Source(_) => {
            let cause =
                "the folder has transfers that the ledger lacks, or that this client may not read";
            Failure::new(&disk::READER_AHEAD, cause, location(&arguments.out)).with_fix(vec![
                "if the ledger was restored, or the folder is another cluster's: export into an empty folder".to_owned(),
                "if the rules have narrowed this client's rights: give it the former rights, or export into an empty folder".to_owned(),
                "if the folder was exported from the nodes a moment ago: wait for the backup to catch up".to_owned(),
            ])
        }
        ExportError::Incomplete(_) => {
            let fix = "export into an empty folder, or with the rights that this folder was exported with";
            Failure::new(
                &disk::EXPORT_FAILED,
                error.to_string(),
                location(&arguments.out),
            )
            .with_fix(vec![fix.to_owned()])
        }
        _ => Failure::new(
            &disk::EXPORT_FAILED,
            error.to_string(),
            location(&arguments.out),
        ),
    }
}

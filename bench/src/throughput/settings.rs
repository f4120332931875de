//! The table of the settings that determine what a run measures. Comparisons and merges of reports
//! check this table.
//!
//! The code destructures the options field by field, so a new option does not compile until it is either listed or
//! explicitly ignored here.

use std::collections::BTreeMap;
use std::fmt::Debug;

use crate::basics::options::Options;
use crate::measurement::report::Report;
use crate::measurement::warning::Warning;
use crate::throughput::clients::{ClientLoad, FIRST_LEDGER};
use crate::throughput::run::Extras;

/// The settings in which simultaneous runs may differ, because each run sends its own share of the load.
pub(crate) const SHARES: [&str; 6] = [
    "rate",
    "clients",
    "connections",
    "threads",
    "pin",
    "first-ledger",
];

type Rows = Vec<(&'static str, String)>;

/// Returns the value of each setting by its name.
pub(crate) fn table(
    options: &Options,
    extras: Extras,
    report: &Report,
) -> BTreeMap<String, String> {
    let replication = &report.replication;
    let checks_ids = !report.warnings.contains(&Warning::IdsUnchecked);
    let cluster = [
        ("replicas", replication.replicas.to_string()),
        ("groups", or(replication.groups, "unknown")),
        ("cores", or(replication.cores, "unknown")),
        ("ids-checked", checks_ids.to_string()),
        ("features", list(&extras.features(options))),
    ];
    let all = [of_options(options), of_extras(extras), cluster.to_vec()].concat();
    BTreeMap::from_iter(
        all.into_iter()
            .map(|(name, value)| (name.to_owned(), value)),
    )
}

/// Formats an optional value, or returns the given word if the value is `None`.
pub(crate) fn or(value: Option<impl Debug>, absent: &str) -> String {
    value.map_or_else(|| absent.to_owned(), |value| format!("{value:?}"))
}

pub(crate) fn list(names: &[String]) -> String {
    match names.is_empty() {
        true => "none".to_owned(),
        false => names.join(", "),
    }
}

pub(crate) fn rate(rate: Option<f64>) -> String {
    rate.map_or_else(|| "a closed loop".to_owned(), |rate| rate.to_string())
}

fn of_options(options: &Options) -> Rows {
    let Options {
        // The report takes these from the cluster itself.
        replicas: _,
        cores: _,
        groups: _,
        clients,
        connections,
        window: _,
        threads,
        pin,
        batch,
        accounts,
        zipf,
        across,
        duration,
        warmup,
        rate: offered,
        arrival,
        io,
        data_dir,
        program,
        accounts_max,
        transfers_max,
        start_flags,
        preallocate,
        reserve,
        // These change neither the kind of load nor the cluster.
        seed: _,
        hlog: _,
        repeats: _,
        unprepared_too: _,
        start_limit: _,
        settle_limit: _,
        argv: _,
        commit: _,
    } = options;
    let unless_0 = |number: &u32| or(Some(number).filter(|number| **number > 0), "default");
    vec![
        ("clients", clients.to_string()),
        ("connections", unless_0(connections)),
        ("window", options.window_resolved().to_string()),
        ("threads", unless_0(threads)),
        ("pin", format!("{pin:?}")),
        ("batch", batch.to_string()),
        ("accounts", accounts.to_string()),
        ("zipf", or(*zipf, "none")),
        ("across", across.to_string()),
        ("duration", format!("{duration:?}")),
        ("warmup", format!("{warmup:?}")),
        ("rate", rate(*offered)),
        ("arrival", arrival.as_str().to_owned()),
        ("io", io.as_str().to_owned()),
        ("data-dir", or(data_dir.as_ref(), "default")),
        ("program", or(program.as_ref(), "default")),
        ("accounts-max", or(*accounts_max, "default")),
        ("transfers-max", or(*transfers_max, "default")),
        ("start-flags", list(start_flags)),
        ("preallocate", or(*preallocate, "default")),
        ("reserve", or(*reserve, "default")),
    ]
}

fn of_extras(extras: Extras) -> Rows {
    let Extras {
        // The setting `features` covers these.
        certify: _,
        rules: _,
        random_ids: _,
        backup,
        scrape,
        clients,
    } = extras;
    let (workload, protocol) = clients.map_or(("plain", "direct"), ClientLoad::names);
    let ClientLoad {
        // The names of the workload and the protocol, and the setting `features`, cover these.
        is_bank: _,
        uses_gateways: _,
        uses_http: _,
        has_random_ids: _,
        not_before_unix_ns: _,
        refusing,
        hold_timeout,
        attachment_bytes,
        existing,
        first_ledger,
    } = clients.cloned().unwrap_or_default();
    let store = backup.map(|store| {
        if store.is_some() {
            "given"
        } else {
            "temporary"
        }
    });
    let cluster = existing.map_or("temporary", |_| "running");
    vec![
        ("workload", workload.to_owned()),
        ("protocol", protocol.to_owned()),
        ("cluster", cluster.to_owned()),
        ("store", store.unwrap_or("none").to_owned()),
        ("scrape", or(scrape, "never")),
        ("refusing", refusing.to_string()),
        ("hold-timeout", format!("{hold_timeout:?}")),
        ("attachment-bytes", attachment_bytes.to_string()),
        (
            "first-ledger",
            first_ledger.unwrap_or(FIRST_LEDGER).to_string(),
        ),
    ]
}

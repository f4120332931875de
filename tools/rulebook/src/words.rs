//! Says in sentences what a policy means. The words come from the compiled policy and not from its file,
//! so they describe what nodes will do.

use jiff::Timestamp;
use rules::calendar::{Calendar, Every};
use rules::facts::Field;
use rules::limits::ROLLING_STEPS;
use rules::numbers::Numbers;
use rules::policy::{Conditions, Per, Policy, Report, Rule, Total};
use rules::residency::Site;
use rules::rights::{Right, Rights};

use crate::keys;

pub(crate) const WEEKDAYS: [&str; 7] = [
    "Monday",
    "Tuesday",
    "Wednesday",
    "Thursday",
    "Friday",
    "Saturday",
    "Sunday",
];

/// Formats a number with commas between groups of three digits.
#[must_use]
pub fn grouped(number: u128) -> String {
    foundation::human::thousands(number)
}

/// Formats nanoseconds since the Unix epoch in UTC, to the second.
#[must_use]
pub fn moment(nanos: u64) -> String {
    Timestamp::from_second((nanos / 1_000_000_000) as i64)
        .expect("64 bits end in 2554")
        .to_string()
}

/// Joins words as in `a, b and c`, with the given conjunction before the last word.
pub fn joined(words: impl IntoIterator<Item = impl ToString>, last: &str) -> String {
    let words = Vec::from_iter(words.into_iter().map(|word| word.to_string()));
    match words.split_last() {
        Some((end, others)) if !others.is_empty() => format!("{} {last} {end}", others.join(", ")),
        _ => words.concat(),
    }
}

/// Returns a name for use in a sentence. It is quoted if it could be misread as several names.
fn named(name: &String) -> String {
    match name.contains(|letter: char| letter.is_whitespace() || ",;()\"".contains(letter)) {
        true => format!("{name:?}"),
        false => name.clone(),
    }
}

fn attachments(to: &Numbers) -> (String, String) {
    (
        "attachments".to_owned(),
        format!(
            "An attachment may leave the region with a transfer in {}.",
            ledgers(to)
        ),
    )
}

fn ledgers(set: &Numbers) -> String {
    match set.is_all() {
        true => "any ledger".to_owned(),
        false => format!("ledger {set}"),
    }
}

/// Returns one clause for each condition.
fn clauses(all: &Conditions, is_outgoing: bool) -> Vec<String> {
    let debit = if is_outgoing {
        "its payer"
    } else {
        "its debit account"
    };
    let some = |names: &[String], start: String| {
        (!names.is_empty()).then(|| format!("{start} {}", joined(names.iter().map(named), "or")))
    };
    let clauses = [
        all.ledgers
            .as_ref()
            .map(|set| format!("it is in {}", ledgers(set))),
        all.payer_ledgers
            .as_ref()
            .map(|set| format!("its payer is in {}", ledgers(set))),
        all.codes
            .as_ref()
            .map(|set| format!("it has the code {set}")),
        all.debit_codes
            .as_ref()
            .map(|set| format!("{debit} has the code {set}")),
        all.credit_codes
            .as_ref()
            .map(|set| format!("its credit account has the code {set}")),
        some(&all.debit_marks, format!("{debit} is marked")),
        some(&all.credit_marks, "its credit account is marked".to_owned()),
        all.amount_above
            .map(|amount| format!("its amount is above {}", grouped(amount))),
        some(&all.clients, "it comes from".to_owned()),
    ];
    clauses.into_iter().flatten().collect()
}

fn period(calendar: &Calendar) -> String {
    let clock = |seconds: u32| match seconds % 60 {
        0 => format!("{:02}:{:02}", seconds / 3600, seconds / 60 % 60),
        rest => format!("{:02}:{:02}:{rest:02}", seconds / 3600, seconds / 60 % 60),
    };
    let sign = if calendar.offset_seconds < 0 {
        '-'
    } else {
        '+'
    };
    let zone = match &calendar.zone {
        Some(zone) => format!("{}, whose rule is {}", zone.name(), zone.rule()),
        None => format!("UTC{sign}{}", clock(calendar.offset_seconds.unsigned_abs())),
    };
    let time = format!("at {} ({zone})", clock(calendar.seconds));
    let date = jiff::civil::date(1970, calendar.month as i8, calendar.day as i8);
    match calendar.every {
        Every::Day => format!("a day that begins {time}"),
        Every::Week => format!(
            "a week that begins on {} {time}",
            WEEKDAYS[usize::from(calendar.day) - 1]
        ),
        Every::Month => format!("a month that begins on day {} {time}", calendar.day),
        Every::Rolling => format!("the last {}", length(calendar.seconds)),
        _ => format!("a year that begins on {} {time}", date.strftime("%-d %B")),
    }
}

/// Formats a duration in the largest unit that gives a whole number other than 1.
fn length(seconds: u32) -> String {
    let mut units = [(86_400, "days"), (3_600, "hours"), (60, "minutes")].into_iter();
    let found = units.find(|(unit, _)| seconds.is_multiple_of(*unit) && seconds > *unit);
    let (unit, name) = found.unwrap_or((1, "seconds"));
    format!("{} {name}", seconds / unit)
}

pub(crate) const fn customer(per: Per) -> &'static str {
    if per.is_of_owner() {
        "owner"
    } else {
        "account"
    }
}

fn sum(total: &Total) -> String {
    let of = match total.sum.of {
        Field::Count => "the number of transfers".to_owned(),
        field => format!("the sum of {}", field.name()),
    };
    let side = if total.sum.per.is_of_credit() {
        "credited "
    } else {
        ""
    };
    format!(
        "{of} for one {side}{} exceeds {} in {}",
        customer(total.sum.per),
        grouped(total.most),
        period(&total.sum.calendar)
    )
}

/// Says which transfers a rule matches, and what it demands of them.
#[must_use]
pub(crate) fn rule(rule: &Rule) -> String {
    let kind = if rule.is_outgoing {
        "transfer to another region"
    } else {
        "transfer in this region"
    };
    let mut text = match &clauses(&rule.when, rule.is_outgoing)[..] {
        [] => format!("It applies to every {kind}"),
        all => format!("It applies to a {kind} if {}", joined(all, "and")),
    };
    if let Some(unless) = &rule.unless {
        text += &format!(
            ", unless {}",
            joined(clauses(unless, rule.is_outgoing), "and")
        );
    }
    let fields = |fields: &[Field], state| {
        let names = joined(fields.iter().map(|field| field.name()), "or");
        (!fields.is_empty()).then(|| format!("The transfer is refused if {names} is {state}"))
    };
    let releasers = joined(rule.released_by.iter().map(named), "or");
    let demands = [
        rule.refuses.then(|| "The transfer is refused".to_owned()),
        fields(&rule.filled, "zero"),
        fields(&rule.empty, "not zero"),
        (!releasers.is_empty())
            .then(|| format!("The transfer must be pending, and only {releasers} may post it")),
        rule.total
            .map(|total| format!("The transfer is refused if with it {}", sum(&total))),
        (rule
            .total
            .filter(|total| total.sum.calendar.every == Every::Rolling))
        .map(|total| {
            let step = total.sum.calendar.seconds.div_ceil(ROLLING_STEPS);
            format!(
                "A transfer counts for up to {} longer than that",
                length(step)
            )
        }),
        rule.can_refuse()
            .then(|| format!("A refusal is answered {}", rule.answer.name())),
        rule.report.map(|report| match report {
            Report::Above(total) => format!("It is reported when {}", sum(&total)),
            _ => "The transfer is reported".to_owned(),
        }),
        (rule.sites > 0).then(|| format!("The answer waits for copies at {} sites", rule.sites)),
    ];
    demands
        .into_iter()
        .flatten()
        .fold(text, |text, demand| format!("{text}. {demand}"))
        + "."
}

/// Describes what a right allows, as a phrase to which a ledger can be appended.
pub(crate) const fn action(right: Right) -> &'static str {
    match right {
        Right::Read => "read",
        Right::Pay => "pay in",
        Right::Open => "open accounts in",
        Right::Credit => "set credit limits in",
        Right::Count => "add to totals in",
        Right::Mark => "set marks in",
        _ => "remove marks in",
    }
}

fn rights(client: &Rights) -> String {
    let all = Right::ALL
        .into_iter()
        .map(|(_, right)| (right, client.ledgers(right)));
    let granted = all
        .filter(|(_, set)| !set.is_empty())
        .map(|(right, set)| format!("{} {}", action(right), ledgers(set)));
    match &Vec::from_iter(granted)[..] {
        [] => "It may do nothing.".to_owned(),
        granted => format!("It may {}.", granted.join("; ")),
    }
}

fn site(site: &Site) -> String {
    match site.networks.is_empty() {
        true => named(&site.name),
        false => format!(
            "{} (in {})",
            named(&site.name),
            joined(&site.networks, "or")
        ),
    }
}

/// Returns each part of a policy with the sentences that explain it. Without a policy, it describes a cluster that has
/// no rules.
#[must_use]
pub(crate) fn statements(policy: Option<&Policy>) -> Vec<(String, String)> {
    let none = Policy::default();
    let Policy {
        approvers,
        residency,
        clients,
        rules,
        ..
    } = policy.unwrap_or(&none);
    let approver = |one: &rules::policy::Approver| {
        (
            format!("approver {}", one.name),
            format!("The key is {}.", keys::public_text(&one.key)),
        )
    };
    let sites = residency
        .sites
        .as_ref()
        .map_or("Nodes may be anywhere.".to_owned(), |all| {
            format!(
                "Only nodes at {} receive data.",
                joined(all.iter().map(site), "or")
            )
        });
    let stores = match residency.stores.as_deref() {
        None => "Any object store may receive data.".to_owned(),
        Some([]) => "No object store receives data, so there is no backup.".to_owned(),
        Some(all) => format!(
            "Only {} may receive data.",
            joined(all.iter().map(named), "and")
        ),
    };
    let encryption = if residency.is_encrypted {
        "Only nodes with keys receive data."
    } else {
        "Nodes need no keys."
    };
    let others = if clients.is_some() {
        "A client that is not listed may do nothing."
    } else {
        "Every client may do everything."
    };
    let general = [
        ("sites", &*sites),
        ("stores", &stores),
        ("encryption", encryption),
        ("clients", others),
    ];
    let mut all = Vec::from_iter(approvers.iter().map(approver));
    all.extend(general.map(|(part, text)| (part.to_owned(), text.to_owned())));
    all.extend(residency.attachments_to.iter().map(attachments));
    all.extend(
        clients
            .iter()
            .flatten()
            .map(|one| (one.client.clone(), rights(one))),
    );
    all.extend(
        rules
            .iter()
            .map(|one| (format!("rule {:?}", one.name), rule(one))),
    );
    all
}

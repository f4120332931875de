//! The explanations of the ledger's statuses, which come from the manual's tables.

use serde::Serialize;

const PAGE: &str = include_str!("../../docs/reference/statuses.md");

/// A status of one kind of event.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Status {
    pub(crate) name: &'static str,
    /// The kind of event: `accounts`, `transfers`, `credit limits` or `amendments`.
    pub(crate) of: String,
    pub(crate) number: u32,
    pub(crate) meaning: String,
    pub(crate) fix: String,
}

/// Returns the statuses of all kinds of events.
pub(crate) fn all() -> impl Iterator<Item = Status> {
    PAGE.split("\n## ").flat_map(|section| {
        let heading = section.lines().next().unwrap_or_default().to_lowercase();
        section.lines().filter_map(move |line| {
            let cells = Vec::from_iter(line.split('|').map(str::trim));
            let ["", name, number, meaning, fix, ""] = cells[..] else {
                return None;
            };
            Some(Status {
                name: name.trim_matches('`'),
                of: heading.clone(),
                number: number.parse().ok()?,
                meaning: plain(meaning),
                fix: plain(fix),
            })
        })
    })
}

/// Returns the statuses with this name, in any case and with any punctuation between its words.
pub(crate) fn named(typed: &str) -> Vec<Status> {
    let letters = |name: &str| name.replace(['_', '-', ' '], "").to_lowercase();
    all()
        .filter(|one| letters(one.name) == letters(typed))
        .collect()
}

/// Removes the targets of links and the other markup from a Markdown text.
fn plain(markdown: &str) -> String {
    let mut pieces = markdown.split("](");
    let first = pieces.next().unwrap_or_default();
    let rest = pieces.map(|piece| piece.split_once(')').map_or(piece, |(_, rest)| rest));
    String::from_iter([first].into_iter().chain(rest)).replace(['[', '`', '*'], "")
}

#[test]
fn every_status_of_the_ledger_is_explained() {
    use ledger::status::{CreateAccountStatus, CreateTransferStatus, CreditLimitStatus};
    let accounts = CreateAccountStatus::ALL
        .iter()
        .map(|one| ("accounts", one.name(), one.number()));
    let transfers = CreateTransferStatus::ALL
        .iter()
        .map(|one| ("transfers", one.name(), one.number()));
    let limits = CreditLimitStatus::ALL
        .iter()
        .map(|one| ("credit limits", one.name(), one.number()));
    for (of, name, number) in accounts.chain(transfers).chain(limits) {
        let found = named(name).into_iter().find(|one| one.of == of);
        let found = found.unwrap_or_else(|| panic!("{name} of {of}"));
        assert_eq!(found.number, number, "{name}");
        assert!(!(found.meaning + &found.fix).contains([']', '#']), "{name}");
    }
}

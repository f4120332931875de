//! Generates the largest requests for a route from the route's entry in the table of routes.

use ledger::instruction::operation::{AMEND_ACCOUNTS, SET_CREDIT_LIMITS};
use serde_json::{Value, json};

use super::books::{HOLD, MARK, PAYER, REFUSED};
use crate::records::{Field, FieldKind, NEW_LEG, Record};
use crate::resources::Resource;
use crate::routes::{Form, Route};
use crate::transactions::LEGS_MAX;

const TRANSACTION: u128 = 3 * PAYER;

/// Returns the route's path with three different queries. They ask for the plain reply, for the non-default forms of
/// values, and for every optional addition.
pub(super) fn targets(route: &Route, rows: usize) -> Vec<String> {
    let value = match (route.variable().unwrap_or_default(), &route.form) {
        (_, Form::Refusals(_)) => REFUSED.to_string(),
        _ if route.path.starts_with("/v1/transactions/") => TRANSACTION.to_string(),
        _ if route.path.starts_with("/v1/holds/") => HOLD.to_string(),
        _ if route.path.ends_with("/credit-limits") => (PAYER + 1).to_string(),
        ("name", _) => MARK.to_owned(),
        ("ledger", _) => "1".to_owned(),
        ("group", _) => "0".to_owned(),
        _ => PAYER.to_string(),
    };
    let variable = format!("{{{}}}", route.variable().unwrap_or_default());
    let mut plain = route.path.replace(&variable, &value) + "?";
    for field in parameters(route) {
        match field.name {
            "limit" => plain += &format!("limit={}&", field.bounds().1.min(rows as u128)),
            "timeout_ms" => plain += &format!("{}={}&", field.name, field.bounds().1),
            "timestamp_min" | "timestamp_max" if route.writes() => {
                plain += &format!("{}=2000-01&", field.name)
            }
            "interval" => plain += "interval=1000000000&",
            _ => {}
        }
    }
    let (mut forms, mut switches) = (String::new(), String::new());
    for field in route.option_fields() {
        match field.kind {
            FieldKind::Choice([.., last]) => forms += &format!("{}={last}&", field.name),
            FieldKind::Switch(_) => switches += &format!("{}=true&", field.name),
            _ => {}
        }
    }
    let mut all = vec![
        plain.clone(),
        format!("{plain}{forms}"),
        plain + &forms + &switches,
    ];
    all.dedup();
    all
}

fn parameters(route: &Route) -> impl Iterator<Item = &'static Field> {
    let of_record = route
        .parameters()
        .into_iter()
        .flat_map(|record| record.fields);
    route.option_fields().chain(of_record)
}

/// Returns a lower bound on the number of objects in the route's largest reply, for a ledger filled with `rows` rows.
pub(super) fn objects(route: &Route, rows: usize) -> usize {
    let limit = parameters(route).find(|field| field.name == "limit");
    let most = match route.form {
        Form::Write(..) | Form::Lookup(..) => route.elements_max(),
        Form::Marked => 4_096,
        Form::Totals { is_of_owner: true } => 500,
        Form::Resource(Resource::TrialBalance | Resource::Ledgers) => 4_000,
        // In this ledger, the transactions come after more plain transfers than one request scans.
        Form::Resource(Resource::Transactions) => 1,
        _ if route.path.starts_with("/v1/transactions") => LEGS_MAX,
        Form::Totals { .. } => 0,
        // A period lasts at least a second, so this ledger has only a few.
        _ if route.path.ends_with("/sums") => 1,
        // All transfers of this ledger have the same value date.
        Form::Resource(Resource::Extremes) => 1,
        _ => limit.map_or(1, |limit| limit.bounds().1 as usize),
    };
    most.min(rows - 1)
}

/// Returns the largest body of up to `rows` rows that the route accepts. The match is exhaustive, so that every new
/// form or resource must be given a body.
pub(super) fn valid_body(route: &Route, rows: usize) -> String {
    let list = |record, count| Value::from_iter((0..count).map(|at| element(route, record, at)));
    let metadata = json!({ "list": vec![json!({}); 1_300] });
    let body = match route.form {
        Form::Write(record, _) | Form::Lookup(record, _) => {
            list(record, rows.min(route.elements_max()))
        }
        Form::Resource(Resource::CreateTransaction) => {
            json!({ "id": TRANSACTION.to_string(), "metadata": metadata, "legs": list(&NEW_LEG, LEGS_MAX) })
        }
        Form::Resource(Resource::CreateReversal) => {
            json!({ "id": (TRANSACTION + 1).to_string(), "metadata": metadata })
        }
        Form::Resource(resource @ (Resource::ChangeHold | Resource::CaptureHold)) => {
            let id = TRANSACTION + 2 + resource as u128;
            json!({ "id": id.to_string(), "metadata": metadata, "amount": 9 })
        }
        Form::Resource(Resource::ReplaceAttachment) => json!({ "metadata": metadata }),
        Form::Resource(Resource::DefineLedger) => {
            json!({ "name": "x".repeat(200), "currency": "EUR", "scale": 0 })
        }
        Form::Resource(
            Resource::Statement
            | Resource::Extremes
            | Resource::Available
            | Resource::TrialBalance
            | Resource::EraseAttachment
            | Resource::Ledgers
            | Resource::Ledger
            | Resource::Transaction
            | Resource::Transactions
            | Resource::Hold
            | Resource::ClosedPeriod
            | Resource::ClosePeriod
            | Resource::ReopenPeriod
            | Resource::ReverseTransaction,
        )
        | Form::Get(..)
        | Form::Query(..)
        | Form::Group(_)
        | Form::Refusals(_)
        | Form::Marked
        | Form::Totals { .. }
        | Form::Changes => return String::new(),
    };
    body.to_string()
}

fn element(route: &Route, record: &Record, at: usize) -> Value {
    let id = |id: u128| Some(Value::from(id.to_string()));
    let own = PAYER + at as u128;
    let value = |field: &Field| match field.name {
        "id" if route.writes() => id(own + PAYER + (u128::from(route.operation) << 32)),
        "account_id" if route.operation == SET_CREDIT_LIMITS => id(PAYER + 1),
        "id" | "account_id" | "user_data_128" => id(own),
        "debit_account_id" => id(PAYER),
        "credit_account_id" => id(own.max(PAYER + 1)),
        "amount" => id(10_u128.pow(30)),
        "user_data_64" => id(u64::MAX.into()),
        "kind" => Some("mark".into()),
        "name" if route.operation == AMEND_ACCOUNTS => Some(MARK.into()),
        "ledger" | "code" => Some(1.into()),
        _ => None,
    };
    if let Some(field) = record.bare() {
        return value(field).into();
    }
    let members = record.fields.iter();
    members
        .filter_map(|field| Some((field.name, value(field)?)))
        .collect()
}

/// Returns bodies of at most this size that are expensive to parse. Every route that takes a body is tested with all of
/// them.
pub(super) fn costly_bodies(rows: usize, bytes: usize) -> Vec<String> {
    let filled = |before: &str, part: &str, after: &str| {
        [
            before,
            &part.repeat((bytes - before.len() - after.len()) / part.len()),
            after,
        ]
        .concat()
    };
    let list = |row: String| {
        let count = rows.min((bytes - 20) / (row.len() + 1));
        format!("[{}]", vec![row; count].join(","))
    };
    let long = "x".repeat(bytes / rows - 70);
    let events = [r#""ledger":1,"code":1"#, r#""amount":1"#]
        .into_iter()
        .flat_map(|fields| {
            let extras = [
                format!(r#""description":"{long}""#),
                format!(r#""metadata":{{"a":"{long}"}}"#),
                r#""description":"","metadata":{}"#.to_owned(),
            ];
            extras.map(|extra| list(format!(r#"{{"id":"@a",{fields},{extra}}}"#)))
        });
    let others = [
        filled("\"", "\x7f", "\""),
        filled(r#"{"scale":""#, "\x7f", r#""}"#),
        filled(r#"[{"description":""#, "\\n", r#""}]"#),
        filled("{", r#""a":0,"#, r#""id":1}"#),
        filled(
            r#"{"id":1,"legs":[{"amount":1}],"metadata":{"a":["#,
            "0,",
            "0]}}",
        ),
        filled(r#"{"metadata":{"a":["#, "0,", "0]}}"),
        filled(r#"{"id":1,"legs":["#, r#"{"amount":"1.5"},"#, "{}]}"),
        filled("[", "1,", "1]"),
        filled("{\"id\":", "[", ""),
    ];
    events.chain(others).collect()
}

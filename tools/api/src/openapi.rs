//! Generates the OpenAPI 3.1 description from the tables of routes, records and problems.

mod resources;

use serde_json::{Map, Value, json};
use tables::numbers::EXACT_MAX;

use crate::decode::AFTER;
use crate::encode::ACCOUNT_CREATED;
use crate::paging::NEXT_CURSOR;
use crate::presentation::{Quantity, UNSCALED};
use crate::problem::{self, KINDS, TYPE_PREFIX};
use crate::records::{ACCOUNT, BALANCE_AT, CREDIT_LIMIT, Field, FieldKind, Record, TRANSFER};
use crate::resources::Resource;
use crate::response::{EVENTS, JSON};
use crate::routes::{Form, ROUTES, Route, Statuses};

const INTRODUCTION: &str = "\
A double-entry ledger. Numbers of more than 32 bits are decimal strings, and times are nanoseconds \
since the Unix epoch. A write answers 200 with a status for each event, even if the ledger refuses \
some of them. An event's id is its idempotency key: after the error `outcome-unknown` or a lost \
connection, send the same request again. Every other error means that nothing has changed.";
const UUID: &str = "[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}";

/// The part of a request or a reply in which a value occurs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ValueSite {
    Parameter,
    Request,
    Reply,
}

/// The named schemas that the description has used so far.
#[derive(Default)]
struct Schemas(Map<String, Value>);

pub(crate) fn description(has_tokens: bool) -> Value {
    let (mut schemas, mut paths) = (Schemas::default(), json!({}));
    for route in ROUTES {
        paths[route.path][route.method().to_lowercase()] = schemas.operation(route);
    }
    let mut description = json!({
        "openapi": "3.1.0",
        "info": { "title": "Quorate", "version": "1", "description": INTRODUCTION },
        "paths": paths,
        "components": { "schemas": schemas.0 },
    });
    if has_tokens {
        description["components"]["securitySchemes"]["token"] =
            json!({ "type": "http", "scheme": "bearer" });
        description["security"] = json!([{ "token": [] }]);
    }
    description
}

/// Returns a regular expression for the decimal numbers up to `most`.
fn decimal(most: u128) -> String {
    let digits = most.to_string();
    let mut choices = vec![format!("[0-9]{{1,{}}}", digits.len() - 1)];
    for (at, digit) in digits.bytes().enumerate().filter(|(_, one)| *one > b'0') {
        let (same, lower, rest) = (&digits[..at], char::from(digit - 1), digits.len() - at - 1);
        choices.push(format!("{same}[0-{lower}][0-9]{{{rest}}}"));
    }
    choices.push(digits);
    choices.join("|")
}

fn object(properties: Value, required: &[&str]) -> Value {
    json!({ "type": "object", "properties": properties, "required": required })
}

fn digits(description: &str) -> Value {
    json!({ "type": "string", "pattern": "^[0-9]+$", "description": description })
}

/// Returns the schema of a reply's number with this name, in all forms that a request can choose.
fn quantity(name: &str, description: &str) -> Value {
    let pattern = match Quantity::named(name) {
        Some(Quantity::Amount) => r"^-?[0-9]+(\.[0-9]+)?$".to_owned(),
        Some(Quantity::Time) => "^([0-9]+|[0-9-]{10}T[0-9:.]{18}Z)$".to_owned(),
        Some(Quantity::Id) => format!("^([0-9]+|{UUID})$"),
        None => return digits(description),
    };
    json!({ "type": "string", "pattern": pattern, "description": description })
}

/// Returns the description of the cursor parameter, and adds the `Next-Cursor` header to `reply`. For
/// the route that streams changes, it adds the media type of server-sent events in place of that
/// header.
fn cursor(route: &Route, reply: &mut Value) -> Value {
    let schema = json!({ "type": "string" });
    let description = if matches!(route.form, Form::Changes) {
        reply["content"][EVENTS] = json!({ "schema": schema });
        "The cursor after which to continue, or `now`. Without it, the stream begins with the first change. The \
         header `Last-Event-ID` overrides it."
    } else if matches!(route.form, Form::Resource(_)) {
        "The `cursor` of the page before, whose other parameters this request repeats."
    } else {
        let description =
            "The value of `after` for the next page. The list ends with a page that has none.";
        reply["headers"][NEXT_CURSOR] = json!({ "description": description, "schema": schema });
        "The header `Next-Cursor` of the page before, whose other parameters this request repeats."
    };
    json!({ "name": AFTER, "in": "query", "description": description, "schema": schema })
}

impl Schemas {
    /// Records a schema under a name, and returns a reference to it.
    fn named(&mut self, name: &str, schema: Value) -> Value {
        self.0.insert(name.to_owned(), schema);
        json!({ "$ref": format!("#/components/schemas/{name}") })
    }

    fn operation(&mut self, route: &Route) -> Value {
        let fields = route
            .parameters()
            .into_iter()
            .flat_map(|record| record.fields)
            .chain(route.option_fields());
        let mut parameters = Vec::from_iter(fields.map(|field| {
            let is_in_path = route.variable() == Some(field.name);
            json!({
                "name": field.name,
                "in": if is_in_path { "path" } else { "query" },
                "required": is_in_path,
                "description": field.description,
                "schema": self.value(field, ValueSite::Parameter),
            })
        }));
        let list = |items| json!({ "type": "array", "items": items });
        let reply = match &route.form {
            Form::Write(_, statuses) => list(self.result(statuses)),
            Form::Lookup(_, row) | Form::Query(_, row) => list(self.record(row, ValueSite::Reply)),
            Form::Get(_, row) | Form::Group(row) => self.record(row, ValueSite::Reply),
            Form::Refusals(_) => list(self.refusal()),
            Form::Marked => self.page_of_marked(),
            Form::Totals { .. } => list(self.total_usage()),
            Form::Changes => self.page_of_changes(),
            Form::Resource(resource) => self.reply_of(*resource),
        };
        let mut responses = self.problems(route);
        responses["200"] =
            json!({ "description": "Done.", "content": { JSON: { "schema": reply } } });
        if route.has_cursor() {
            parameters.push(cursor(route, &mut responses["200"]));
        }
        let mut operation = json!({
            "operationId": route.name,
            "summary": route.summary,
            "tags": ["ledger"],
            "parameters": parameters,
            "responses": responses,
        });
        if let Some(schema) = self.body(route) {
            operation["requestBody"] =
                json!({ "required": true, "content": { JSON: { "schema": schema } } });
        }
        operation
    }

    fn body(&mut self, route: &Route) -> Option<Value> {
        match route.form {
            Form::Write(element, _) | Form::Lookup(element, _) => {
                // The limit is not in the schema, because a longer list is refused as too large and not as malformed.
                let description = format!(
                    "A list of more than {} elements gets 413.",
                    route.elements_max()
                );
                Some(
                    json!({ "type": "array", "items": self.record(element, ValueSite::Request), "description": description }),
                )
            }
            Form::Resource(resource) => self.body_of(resource),
            _ => None,
        }
    }

    fn value(&mut self, field: &Field, site: ValueSite) -> Value {
        let default = field.default.filter(|_| site == ValueSite::Parameter);
        match field.kind {
            FieldKind::Flags(names) => {
                let is_of_accounts = names.contains(&"history");
                let name = if is_of_accounts {
                    "AccountFlag"
                } else {
                    "TransferFlag"
                };
                let flag = self.named(name, json!({ "type": "string", "enum": names }));
                json!({ "type": "array", "items": flag })
            }
            FieldKind::Switch(_) => match default {
                Some(bit) => json!({ "type": "boolean", "default": bit != 0 }),
                None => json!({ "type": "boolean" }),
            },
            FieldKind::Choice(names) => json!({ "type": "string", "enum": names }),
            FieldKind::Object => json!({ "type": "object" }),
            FieldKind::Text | FieldKind::String => json!({ "type": "string" }),
            _ if !field.is_wide() => {
                let (low, high) = (field.bounds().0 as u64, field.bounds().1 as u64);
                let mut schema = json!({ "type": "integer", "minimum": low, "maximum": high });
                if let Some(usual) =
                    default.filter(|one| (low.max(1)..=high).contains(&(*one).into()))
                {
                    schema["default"] = usual.into();
                }
                schema
            }
            _ if site == ValueSite::Reply => quantity(field.name, field.description),
            kind => {
                let (name, other) = match (kind, field.bytes) {
                    (FieldKind::Amount, _) => ("Amount", r"|max|[0-9]+\.[0-9]+".to_owned()),
                    _ if field.is_id() => ("IdOrName", format!(r"|{UUID}|@[\s\S]+")),
                    _ if field.is_time() => ("Time", r"|[0-9]{4}-[\s\S]*".to_owned()),
                    (_, 16) => ("Number128", format!("|{UUID}")),
                    _ => ("Number64", String::new()),
                };
                let pattern = format!("^({}{other})$", decimal(field.bounds().1));
                let text = self.named(name, json!({ "type": "string", "pattern": pattern }));
                let exact = json!({ "type": "integer", "minimum": 0, "maximum": EXACT_MAX });
                match site {
                    ValueSite::Request => json!({ "anyOf": [text, exact] }),
                    _ => text,
                }
            }
        }
    }

    fn record(&mut self, record: &Record, site: ValueSite) -> Value {
        if let Some(field) = record.bare() {
            return self.value(field, site);
        }
        let (mut properties, mut required) = (json!({}), Vec::new());
        for field in record.fields.iter().chain(record.extras()) {
            let value = self.value(field, site);
            properties[field.name] = match site == ValueSite::Request && field.default.is_some() {
                true => json!({ "anyOf": [value, { "type": "null" }] }),
                false => value,
            };
            properties[field.name]["description"] = field.description.into();
            required.extend(
                (site == ValueSite::Reply || field.default.is_none()).then_some(field.name),
            );
        }
        if [ACCOUNT.name, TRANSFER.name, BALANCE_AT.name].contains(&record.name) {
            properties[crate::encode::DUPLICATES] = json!({
                "type": "array",
                "items": { "type": "object" },
                "description": "In a lookup, the records with the same id in the ledgers of other groups, if there are any.",
            });
        }
        self.add_details(record.name, &mut properties);
        let mut schema = object(properties, &required);
        if site == ValueSite::Request {
            schema["additionalProperties"] = false.into();
        }
        self.named(record.name, schema)
    }

    fn result(&mut self, statuses: &Statuses) -> Value {
        let status = json!({ "type": "string", "enum": (statuses.all)() });
        let mut properties = json!({
            "id": quantity("id", "The id of the event."),
            "status": self.named(&statuses.name.replace("Result", "Status"), status),
            "timestamp": quantity("timestamp", "The event's time if it was created or exists, else that of the refusal."),
        });
        self.add_details(statuses.name, &mut properties);
        self.named(
            statuses.name,
            object(properties, &["id", "status", "timestamp"]),
        )
    }

    fn refusal(&mut self) -> Value {
        let text = |description: &str| json!({ "type": "string", "description": description });
        let figures = json!({
            "customer": digits("The owner or the account."),
            "used": digits("The customer's sum in the period, without this transfer."),
            "asked": digits("What the transfer would have added."),
            "most": digits("The limit."),
            "since": digits("The start of the period."),
        });
        let properties = json!({
            "id": digits("The id of the refused event."),
            "event": text("The kind of event, such as `transfer` or `outgoing transfer`."),
            "client": text("The client that has sent it."),
            "timestamp": digits("The time of the refusal."),
            "status": text("The status that the client got."),
            "ledger": { "type": "integer", "description": "The event's ledger." },
            "debit_account_id": digits("The account that it would have debited or changed."),
            "credit_account_id": digits("The account that it would have credited, or 0."),
            "amount": digits("The amount that it would have moved."),
            "version": digits("The version of the rules that has judged it."),
            "approved_by": { "type": "array", "items": { "type": "string" }, "description": "The approvers of that version." },
            "rule": text("The name of the rule, unless a right was missing."),
            "rule_text": text("A description of the rule as that version defined it."),
            "cause": text("The demand that the event has failed, with its figures."),
            "total": self.named("Total", object(figures, &["customer", "used", "asked", "most", "since"])),
        });
        let names = properties.as_object().into_iter().flat_map(Map::keys);
        let required = Vec::from_iter(
            names
                .map(String::as_str)
                .filter(|name| !["rule", "rule_text", "total"].contains(name)),
        );
        self.named("Refusal", object(properties.clone(), &required))
    }

    fn page_of_marked(&mut self) -> Value {
        let properties = json!({
            "type": self.customer_type(),
            "id": digits("The id of the account, or the owner."),
            "ledger": { "type": "integer", "description": "The account's ledger." },
        });
        let marked = self.named("Marked", object(properties, &["type", "id"]));
        let properties = json!({
            "marked": { "type": "array", "items": marked },
            "partial": { "type": "boolean", "description": "True if the client may not set marks in all ledgers. Those ledgers and all owners are then left out." },
            "cursor": digits("The value of `after` for the next page. The last page has none."),
        });
        self.named("MarkedPage", object(properties, &["marked", "partial"]))
    }

    fn customer_type(&mut self) -> Value {
        self.named(
            "CustomerType",
            json!({ "type": "string", "enum": ["account", "owner"] }),
        )
    }

    fn total_usage(&mut self) -> Value {
        let properties = json!({
            "rule": { "type": "string", "description": "The name of the rule that has the total." },
            "per": self.named("TotalPer", json!({ "type": "string", "enum": ["account", "owner", "credit_account", "credit_owner"] })),
            "customer": digits("The id of the account, or the owner."),
            "used": digits("The customer's sum, including its open pending transfers. It is absent if the client may not read all ledgers of the total."),
            "most": digits("The limit."),
            "left": digits("What the customer may still use. It is absent with `used`."),
            "since": digits("The first instant whose transfers are in the sum."),
            "until": digits("The next time at which transfers leave the sum."),
        });
        let required = ["rule", "per", "customer", "most", "since", "until"];
        self.named("TotalUsage", object(properties, &required))
    }

    fn page_of_changes(&mut self) -> Value {
        let types = [&[ACCOUNT_CREATED, UNSCALED][..], &tables::changes::TYPES].concat();
        let account = self.record(&ACCOUNT, ValueSite::Reply);
        let properties = json!({
            "type": self.named("ChangeType", json!({ "type": "string", "enum": types })),
            "group": { "type": "integer", "description": "The group in which it happened." },
            "timestamp": quantity("timestamp", "The time of the change. The type `id_failed` has none."),
            "ends_transaction": { "type": "boolean", "description": "True if the changes up to this one have every chain whole or not at all. Chains over several groups can overlap, and then end together." },
            "account": account,
            "transfer": self.record(&TRANSFER, ValueSite::Reply),
            "debit_account": account,
            "credit_account": account,
            "credit_limit": self.record(&CREDIT_LIMIT, ValueSite::Reply),
            "attachment": self.changed_attachment(),
            UNSCALED: {
                "$ref": "#/components/schemas/Change",
                "description": "With `amounts=decimal`, a change in a ledger that has no scale. Its amounts count the smallest unit.",
            },
            "id": quantity("id", "The id that a refused transfer has used up."),
        });
        let change = self.named("Change", object(properties, &["type", "group"]));
        let properties = json!({
            "changes": { "type": "array", "items": change },
            "more": { "type": "boolean", "description": "True if the page is short although changes follow." },
            "cursor": { "type": "string", "description": "The value of `after` for the next page." },
        });
        self.named("Changes", object(properties, &["changes", "cursor"]))
    }

    /// Returns the responses for the errors that a route can have.
    fn problems(&mut self, route: &Route) -> Value {
        let properties = json!({
            "type": { "type": "string", "format": "uri-reference" },
            "title": { "type": "string" },
            "status": { "type": "integer" },
            "detail": { "type": "string", "description": "The cause and the fix." },
        });
        let schema = object(properties, &["type", "title", "status", "detail"]);
        let content = json!({ problem::MEDIA_TYPE: { "schema": self.named("Problem", schema) } });
        let is_possible = |kind: &&problem::ProblemKind| match **kind {
            problem::WRONG_METHOD => false,
            problem::NOT_FOUND => route.variable().is_some(),
            problem::BODY_LATE | problem::TOO_LARGE | problem::NOT_JSON => {
                matches!(route.method(), "POST" | "PUT")
            }
            problem::UNKNOWN_CURSOR => route.has_cursor(),
            problem::IMPLAUSIBLE => matches!(
                route.form,
                Form::Write(..)
                    | Form::Lookup(..)
                    | Form::Get(..)
                    | Form::Query(..)
                    | Form::Changes
                    | Form::Resource(_)
            ),
            problem::CONFLICT => {
                matches!(route.form, Form::Resource(resource) if route.writes() || matches!(resource, Resource::Transaction | Resource::Hold))
            }
            problem::IMPOSSIBLE | problem::OUTCOME_UNKNOWN => route.writes(),
            _ => true,
        };
        let response = |kind: &problem::ProblemKind| {
            let description = format!("{} The type is `{TYPE_PREFIX}{}`.", kind.title, kind.name);
            let response = json!({ "description": description, "content": content });
            (kind.status.as_str().to_owned(), response)
        };
        KINDS.iter().filter(is_possible).map(response).collect()
    }
}

#[test]
fn the_pattern_of_a_number_ends_at_its_highest_value() {
    assert_eq!(decimal(205), "[0-9]{1,2}|[0-1][0-9]{2}|20[0-4][0-9]{0}|205");
}

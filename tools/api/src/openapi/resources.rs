//! The OpenAPI schemas of details, and of the resources that do not correspond to a single record of the ledger.

use engine::{HoldState, LedgerDefinition};
use serde_json::{Map, Value, json};

use super::{Schemas, ValueSite, object, quantity};
use crate::records::{
    BALANCE, NEW_ATTACHMENT, NEW_CAPTURE, NEW_HOLD_CHANGE, NEW_LEG, NEW_REVERSAL_LEG,
    NEW_TRANSACTION, TRANSFER,
};
use crate::resources::Resource;
use crate::transactions::LEGS_MAX;

const ATTACHMENT: &str = "name description metadata transaction_id hold_id attachment_hex";
const OF_TRANSFER: &str = "value_date state ended_by ended_at";
const STATEMENT: &str = "ledger opening_balance closing_balance";
const AVAILABLE: &str = "ledger balance available credit_limit version";
const HOLD: &str = "id debit_account_id credit_account_id ledger code timestamp state amount captured_amount reserved_amount pending_id captures";
const OPTIONAL_IN_HOLD: &str = "expires_at name description metadata transaction_id attachment_hex";
const OPTIONAL_IN_PERIOD: &str = "closed_through changed_at reopened_at";
const BALANCES: &str = "debit_balance credit_balance";

/// The members that are numbers of more than 32 bits, with their descriptions.
const NUMBERS: &[(&str, &str)] = &[
    ("id", "The id."),
    ("account_id", "The account."),
    ("counterparty_id", "The transfer's other account."),
    (
        "transaction_id",
        "The transaction whose leg the transfer is.",
    ),
    (
        "hold_id",
        "The hold that this transaction changes or captures, or that this pending transfer continues.",
    ),
    ("debit_account_id", "The account that is debited."),
    ("credit_account_id", "The account that is credited."),
    ("pending_id", "The newest pending transfer of the hold."),
    ("captured_amount", "The sum of the hold's captures."),
    (
        "reserved_amount",
        "The amount that the hold still reserves.",
    ),
    ("expires_at", "The time at which the hold expires."),
    (
        "closed_through",
        "The last time of the closed period, if there is one.",
    ),
    (
        "changed_at",
        "The time of the latest closing or reopening, if there was one.",
    ),
    (
        "reopened_at",
        "The time of the latest reopening, if there was one.",
    ),
    ("reverses", "The transaction that this one reverses."),
    (
        "reversed_by",
        "The transaction that has reversed this one, or the last of its parts.",
    ),
    (
        "reversed_amount",
        "The amount of a leg that the reversals of its transaction have paid back.",
    ),
    (
        "ended_by",
        "The transfer that has posted or voided this hold.",
    ),
    ("ended_at", "The time at which this hold has ended."),
    (
        "timestamp",
        "The time of booking. In a trial balance, no transfer that was booked later counts.",
    ),
    (
        "value_date",
        "The time from which the amount counts in statements by value date.",
    ),
    (
        "version",
        "A hash of the account's balances, which a transfer can demand to be unchanged.",
    ),
    (
        "attachment_version",
        "A number that changes with the account's name, description or metadata. A change can demand it.",
    ),
    (
        "amount",
        "The transfer's amount, or the captured and the reserved amount of a hold together.",
    ),
    ("balance", "The posted credits minus the posted debits."),
    (
        "opening_balance",
        "The balance before the oldest transfer of the page or the period.",
    ),
    (
        "closing_balance",
        "The balance after the newest transfer of the page or the period.",
    ),
    (
        "lowest_balance",
        "The lowest balance after any transfer of the period.",
    ),
    (
        "highest_balance",
        "The highest balance after any transfer of the period.",
    ),
    (
        "timestamp_first",
        "The booking time or the value date of the period's oldest transfer.",
    ),
    (
        "timestamp_last",
        "The booking time or the value date of the period's newest transfer.",
    ),
    (
        "available",
        "What the account may still spend, after its holds and with its credit limit.",
    ),
    (
        "credit_limit",
        "The amount by which the account may be overdrawn.",
    ),
    (
        "debit",
        "The sum of the debit balances. That of a page includes the pages before it.",
    ),
    (
        "credit",
        "The sum of the credit balances. That of a page includes the pages before it.",
    ),
];

/// The members that have a plain type, with that type and their descriptions.
const PLAIN: &[(&str, &str, &str)] = &[
    ("name", "string", "The name."),
    ("debit_account_name", "string", STORED_NAME),
    ("credit_account_name", "string", STORED_NAME),
    ("counterparty_name", "string", STORED_NAME),
    ("description", "string", "A text for people."),
    ("metadata", "object", "The application's own data."),
    (
        "attachment_hex",
        "string",
        "The bytes of an attachment that is no text.",
    ),
    ("currency", "string", "A code such as EUR."),
    (
        "region",
        "string",
        "The region that keeps a leg, if that is another one. Its accounts are those of that region.",
    ),
    (
        "partial",
        "boolean",
        "True if the client may not read all legs. The reply then has only the others, and does not say whether the transaction was reversed.",
    ),
    (
        "reason",
        "string",
        "The status with which a leg was refused, or `exceeds_reversible_amount`, `too_many_reversals` or `too_many_hold_changes`.",
    ),
    (
        "cursor",
        "string",
        "The value of `after` for the next page. The last page has none.",
    ),
    (
        "refused_leg",
        "integer",
        "The position of that leg, from 0.",
    ),
    (
        "may_be_reversed",
        "boolean",
        "Its reversal may be among rows that the cluster has lost.",
    ),
    (
        "refused_reversals",
        "integer",
        "The number of refused attempts to reverse it.",
    ),
    ("ledger", "integer", "The ledger's number."),
    ("code", "integer", "The code."),
];
const STORED_NAME: &str = "The stored name of that account.";

fn list(items: Value) -> Value {
    json!({ "type": "array", "items": items })
}

impl Schemas {
    /// Returns the schema of a member, which means the same in every reply that has it.
    fn member(&mut self, name: &str) -> Value {
        if let Some((_, kind, description)) = PLAIN.iter().find(|one| one.0 == name) {
            return json!({ "type": kind, "description": description });
        }
        let mut choice =
            |schema, names: &[&str]| self.named(schema, json!({ "type": "string", "enum": names }));
        match name {
            "refused_leg_id" => quantity(name, "The id of that leg."),
            "captures" => list(quantity(
                "id",
                "A transfer that has posted a part of the hold.",
            )),
            "scale" => {
                json!({ "type": "integer", "minimum": 0, "maximum": LedgerDefinition::SCALE_MAX, "description": "The number of decimal places." })
            }
            "state" => choice(
                "HoldState",
                &Vec::from_iter(HoldState::ALL.iter().map(|state| state.name())),
            ),
            "status" => choice("TransactionStatus", &["booked", "refused", "unfinished"]),
            "type" => choice("LineType", &["transfer", "pending", "post", "void"]),
            "side" => choice("Side", &["debit", "credit"]),
            "debit_balance" | "credit_balance" => self.record(&BALANCE, ValueSite::Reply),
            "reversals" => list(quantity(
                "id",
                "A booked transaction that reverses a part of this one, or all of it.",
            )),
            "transactions" => list(self.reply_of(Resource::Transaction)),
            "legs" => list(self.record(&TRANSFER, ValueSite::Reply)),
            _ => quantity(
                name,
                NUMBERS
                    .iter()
                    .find(|one| one.0 == name)
                    .expect("every member is described")
                    .1,
            ),
        }
    }

    /// Returns the members with these space-separated names.
    fn members(&mut self, names: &str) -> Map<String, Value> {
        names
            .split_whitespace()
            .map(|name| (name.to_owned(), self.member(name)))
            .collect()
    }

    fn having(&mut self, schema: &str, required: &str, optional: &str) -> Value {
        let properties = self.members(&format!("{required} {optional}"));
        self.named(
            schema,
            object(
                properties.into(),
                &Vec::from_iter(required.split_whitespace()),
            ),
        )
    }

    /// Returns the schema of the `attachment` in a change that replaces or erases one.
    pub(super) fn changed_attachment(&mut self) -> Value {
        let mut properties = Value::from(self.members(ATTACHMENT));
        properties["account_id"] =
            quantity("account_id", "The account whose attachment has changed.");
        properties["ledger"] = json!({ "type": "integer", "description": "The account's ledger." });
        self.named(
            "ChangedAttachment",
            object(properties, &["account_id", "ledger"]),
        )
    }

    /// Adds a required member to a named schema.
    fn require(&mut self, schema: &str, name: &str, member: Value) {
        self.0[schema]["properties"][name] = member;
        self.0[schema]["required"]
            .as_array_mut()
            .expect("it is an object's schema")
            .push(name.into());
    }

    /// Adds the optional members that `details=true` gives to the schema with this name.
    pub(super) fn add_details(&mut self, schema: &str, properties: &mut Value) {
        let names = match schema {
            "Account" => format!("{ATTACHMENT} balance version attachment_version"),
            "Transfer" => format!(
                "{ATTACHMENT} {OF_TRANSFER} {BALANCES} debit_account_name credit_account_name region reversed_amount"
            ),
            "TransferResult" => format!("ledger {BALANCES}"),
            "Balance" => "balance version".to_owned(),
            _ => return,
        };
        self.members(&names)
            .into_iter()
            .for_each(|(name, member)| properties[name] = member);
    }

    pub(super) fn reply_of(&mut self, resource: Resource) -> Value {
        let (schema, required, optional, line) = match resource {
            Resource::Statement => {
                let optional = format!("{ATTACHMENT} {OF_TRANSFER} counterparty_name");
                let required = "id timestamp type side counterparty_id code amount balance";
                let line = self.having("StatementLine", required, &optional);
                ("Statement", STATEMENT, "cursor", Some(line))
            }
            Resource::Extremes => {
                let members =
                    "timestamp_first timestamp_last lowest_balance highest_balance closing_balance";
                let line = self.having("ExtremesLine", members, "");
                ("Extremes", STATEMENT, "cursor", Some(line))
            }
            Resource::TrialBalance => {
                let line = self.having("TrialBalanceLine", "code debit credit", "account_id name");
                (
                    "TrialBalance",
                    "ledger timestamp debit credit",
                    "cursor",
                    Some(line),
                )
            }
            Resource::Available => ("Available", AVAILABLE, "", None),
            Resource::Hold => ("Hold", HOLD, OPTIONAL_IN_HOLD, None),
            Resource::ClosedPeriod | Resource::ClosePeriod | Resource::ReopenPeriod => {
                ("ClosedPeriod", "ledger", OPTIONAL_IN_PERIOD, None)
            }
            Resource::ReplaceAttachment | Resource::EraseAttachment => {
                ("Attachment", "", ATTACHMENT, None)
            }
            Resource::Ledgers => return list(self.reply_of(Resource::Ledger)),
            Resource::Ledger | Resource::DefineLedger => {
                ("Ledger", "ledger name currency scale", "", None)
            }
            Resource::Transactions => ("Transactions", "transactions", "cursor", None),
            Resource::CreateTransaction
            | Resource::Transaction
            | Resource::ReverseTransaction
            | Resource::CreateReversal
            | Resource::ChangeHold
            | Resource::CaptureHold => {
                let optional = "hold_id name description metadata value_date timestamp reason refused_leg refused_leg_id reverses reversed_by may_be_reversed refused_reversals reversals partial";
                ("Transaction", "id status legs", optional, None)
            }
        };
        let reference = self.having(schema, required, optional);
        line.into_iter()
            .for_each(|line| self.require(schema, "lines", list(line)));
        reference
    }

    pub(super) fn body_of(&mut self, resource: Resource) -> Option<Value> {
        let reference;
        match resource {
            Resource::ReplaceAttachment => {
                reference = self.record(&NEW_ATTACHMENT, ValueSite::Request)
            }
            Resource::ChangeHold => reference = self.record(&NEW_HOLD_CHANGE, ValueSite::Request),
            Resource::CaptureHold => reference = self.record(&NEW_CAPTURE, ValueSite::Request),
            Resource::DefineLedger => {
                reference = self.having("NewLedger", "name currency scale", "");
                self.0["NewLedger"]["additionalProperties"] = false.into();
            }
            Resource::CreateTransaction => {
                reference = self.record(&NEW_TRANSACTION, ValueSite::Request);
                let mut legs = list(self.record(&NEW_LEG, ValueSite::Request));
                (legs["minItems"], legs["maxItems"]) = (1.into(), LEGS_MAX.into());
                self.require(NEW_TRANSACTION.name, "legs", legs);
            }
            Resource::CreateReversal => {
                let mut legs = list(self.record(&NEW_REVERSAL_LEG, ValueSite::Request));
                (legs["minItems"], legs["maxItems"]) = (1.into(), LEGS_MAX.into());
                legs["description"] =
                    "The legs to reverse. Without them, all that is left is reversed.".into();
                self.body_of(Resource::CreateTransaction);
                let mut schema = self.0[NEW_TRANSACTION.name].clone();
                (schema["properties"]["legs"], schema["required"]) = (legs, json!(["id"]));
                schema["properties"]["id"]["description"] =
                    "The reversal's idempotency key.".into();
                reference = self.named("NewReversal", schema);
            }
            _ => return None,
        }
        Some(reference)
    }
}

//! Writes the ledger's records as JSON, in which a field always has the same type.
//!
//! A record is written in one pass, with its details, and with amounts, times and ids in the forms that the request has
//! chosen.

use std::io::Write;

use engine::StoredDetails;
use engine::changes::{Event, Position};
use engine::{Account, CreateResult, GroupId};
use ledger::credit_limit::CreditLimit;
use tables::changes::{self, type_name};
use tables::fields::flag_names;
use zerocopy::{FromBytes, IntoBytes};

use crate::books::Posted;
use crate::details::{Object, add_stored};
use crate::presentation::Forms;
use crate::problem::Problem;
use crate::records::{ACCOUNT, BALANCE_AT, CREDIT_LIMIT, Field, FieldKind, Record, TRANSFER};
use crate::routes::{Form, Statuses};

/// The type of a change that creates an account.
pub(crate) const ACCOUNT_CREATED: &str = "account";

/// The JSON member in which a row lists the rows of other groups that have the same id.
pub(crate) const DUPLICATES: &str = "duplicates";

/// Appends JSON to a text. As an [`Object`], it adds members to the object that it is writing.
pub(crate) struct Writer<'a> {
    out: &'a mut Vec<u8>,
    forms: Option<Forms<'a>>,
    /// The ledger to assume for amounts in a record that has no ledger field.
    pub(crate) ledger: u32,
    /// The reason why an amount could not be written as a decimal.
    fault: Option<Problem>,
}

impl<'a> Writer<'a> {
    /// Creates a writer that uses these forms for amounts, times and ids, or else the default forms.
    pub(crate) const fn new(out: &'a mut Vec<u8>, forms: Option<Forms<'a>>) -> Self {
        Self {
            out,
            forms,
            ledger: 0,
            fault: None,
        }
    }

    /// Fails if an amount could not be written as a decimal because its ledger has no scale. The text must then not be
    /// used.
    pub(crate) fn finish(self) -> Result<(), Problem> {
        self.fault.map_or(Ok(()), Err)
    }

    /// Appends elements between two brackets, with commas between them.
    fn joined<T>(
        &mut self,
        brackets: &[u8; 2],
        elements: impl IntoIterator<Item = T>,
        mut write: impl FnMut(&mut Self, T),
    ) {
        self.out.push(brackets[0]);
        for (at, element) in elements.into_iter().enumerate() {
            self.out.extend((at > 0).then_some(b','));
            write(self, element);
        }
        self.out.push(brackets[1]);
    }

    /// Appends a fixed word of the API as a string. Such words need no escaping.
    fn word(&mut self, text: &str) {
        for part in ["\"", text, "\""] {
            self.out.extend_from_slice(part.as_bytes());
        }
    }

    /// Begins a member of an object.
    fn name(&mut self, name: &str) {
        if self.out.last() != Some(&b'{') {
            self.out.push(b',');
        }
        self.word(name);
        self.out.push(b':');
    }

    /// Appends an object with the members that `write` adds.
    pub(crate) fn object(&mut self, write: impl FnOnce(&mut Self)) {
        self.out.push(b'{');
        write(self);
        self.out.push(b'}');
    }

    /// Adds a member with a list of elements, each of which `write` appends.
    pub(crate) fn elements<T>(
        &mut self,
        name: &str,
        elements: impl IntoIterator<Item = T>,
        write: impl FnMut(&mut Self, T),
    ) {
        self.name(name);
        self.joined(b"[]", elements, write);
    }

    pub(crate) fn json(&mut self, name: &str, value: &impl serde::Serialize) {
        self.name(name);
        self.serialize(value);
    }

    fn serialize(&mut self, value: &(impl serde::Serialize + ?Sized)) {
        serde_json::to_writer(&mut *self.out, value).expect("memory takes any write");
    }

    /// Converts the string that was just written, from the offset `start` on, to the form that the request has
    /// chosen for members of this name.
    #[inline]
    fn reform(&mut self, name: &str, start: usize) {
        let Some(forms) = self.forms else {
            return;
        };
        let text = &self.out[start + 1..self.out.len() - 1];
        match forms.apply(name, self.ledger, text) {
            Ok(None) => {}
            Ok(Some(text)) => {
                self.out.truncate(start);
                self.word(&text);
            }
            Err(problem) => self.fault = Some(problem),
        }
    }

    /// Appends the value of a member with this name, as a string.
    fn digits(&mut self, name: &str, value: u128) {
        let start = self.out.len();
        self.out.push(b'"');
        self.serialize(&value);
        self.out.push(b'"');
        self.reform(name, start);
    }

    fn value(&mut self, field: &Field, bytes: &[u8]) {
        if matches!(field.kind, FieldKind::Text) {
            return self.serialize(field.text(bytes));
        }
        match (field.kind, field.get(bytes)) {
            (FieldKind::Choice(names), number) => self.word(names[number as usize - 1]),
            (FieldKind::Flags(names), bits) => {
                self.joined(b"[]", flag_names(names, bits as u16), Self::word);
            }
            (FieldKind::Switch(bit), bits) => self.serialize(&(bits as u32 & bit != 0)),
            (_, value) if field.is_wide() => self.digits(field.name, value),
            (_, value) => self.serialize(&(value as u32)),
        }
    }

    /// Appends a record, to which `more` may add members.
    fn record(&mut self, of: &Record, bytes: &[u8], more: impl FnOnce(&mut Self)) {
        if let Some(field) = of.bare() {
            return self.value(field, bytes);
        }
        let outer = self.ledger;
        if let Some(own) = self.forms.and_then(|_| of.value("ledger", bytes)) {
            self.ledger = own as u32;
        }
        self.out.push(b'{');
        for field in of.fields {
            self.name(field.name);
            self.value(field, bytes);
        }
        more(self);
        self.out.push(b'}');
        self.ledger = outer;
    }

    fn list(&mut self, of: &Record, bytes: &[u8]) {
        let rows = bytes.chunks_exact(of.bytes);
        self.joined(b"[]", rows, |out, row| out.record(of, row, |_| {}));
    }

    /// Appends the first of these rows, to which `more` may add members. The other rows have the same id, and are
    /// listed in the first row's member `duplicates`.
    pub(crate) fn entry(&mut self, of: &Record, rows: &[u8], more: impl FnOnce(&mut Self)) {
        let (first, others) = rows.split_at(of.bytes);
        self.record(of, first, |out| {
            more(out);
            if !others.is_empty() {
                out.name(DUPLICATES);
                out.list(of, others);
            }
        });
    }

    /// Appends the result of an event together with the event's id. `more` may add members.
    pub(crate) fn result(
        &mut self,
        of: &Record,
        statuses: &Statuses,
        event: &[u8],
        result: &CreateResult,
        more: impl FnOnce(&mut Self),
    ) {
        self.out.extend_from_slice(b"{\"id\":");
        self.value(&of.fields[0], event);
        self.out.extend_from_slice(b",\"status\":");
        // A newer node may know more statuses.
        match (statuses.name_of)(result.status.get()) {
            Some(name) => self.word(name),
            None => self.digits("status", result.status.get().into()),
        }
        self.number("timestamp", result.timestamp.get().into());
        more(self);
        self.out.push(b'}');
    }

    /// Appends an event of the stream of changes, with these details in its account, transfer or attachment.
    pub(crate) fn change(
        &mut self,
        group: GroupId,
        event: &Event,
        details: Option<&StoredDetails>,
    ) {
        let name = event.change().map_or(ACCOUNT_CREATED, type_name);
        _ = write!(self.out, "{{\"type\":\"{name}\",\"group\":{}", group.0);
        if event.timestamp() != 0 {
            self.number("timestamp", event.timestamp().into());
        }
        let describe = |out: &mut Self| details.into_iter().for_each(|one| add_stored(out, one));
        match (event.account(), event.change()) {
            (Some(account), _) => self.nested("account", &ACCOUNT, account.as_bytes(), describe),
            (_, Some(change)) if changes::moves_money(change) => {
                let [debit, credit]: [Account; 2] = changes::accounts(change);
                let transfer = changes::transfer(change);
                self.nested("transfer", &TRANSFER, transfer.as_bytes(), describe);
                self.nested("debit_account", &ACCOUNT, debit.as_bytes(), |_| {});
                self.nested("credit_account", &ACCOUNT, credit.as_bytes(), |_| {});
                self.json("ends_transaction", &event.ends_chains());
            }
            (_, Some(change)) if name == changes::CREDIT_LIMIT => {
                let limit = CreditLimit {
                    id: change.transfer_id,
                    account_id: change.debit_account.id,
                    amount: change.transfer_amount,
                    timestamp: change.timestamp,
                    ledger: change.ledger,
                    ..CreditLimit::default()
                };
                self.nested("credit_limit", &CREDIT_LIMIT, limit.as_bytes(), describe);
            }
            (_, Some(change)) if change.attachment_change().is_some() => {
                self.out.extend_from_slice(b",\"attachment\":{");
                self.number("account_id", change.debit_account.id.get());
                self.json("ledger", &change.ledger.get());
                describe(self);
                self.out.push(b'}');
            }
            (_, Some(change)) => self.number("id", change.transfer_id.get()),
            (None, None) => {}
        }
        self.out.push(b'}');
    }
}

impl Object for Writer<'_> {
    fn text(&mut self, name: &str, text: &str) {
        self.name(name);
        let start = self.out.len();
        self.serialize(text);
        self.reform(name, start);
    }

    fn number(&mut self, name: &str, value: u128) {
        self.name(name);
        self.digits(name, value);
    }

    fn balance(&mut self, posted: Posted) {
        self.name("balance");
        let start = self.out.len();
        self.out.push(b'"');
        self.out
            .extend((posted.debits > posted.credits).then_some(b'-'));
        self.serialize(&posted.credits.abs_diff(posted.debits));
        self.out.push(b'"');
        self.reform("balance", start);
    }

    fn metadata(&mut self, json: &str) {
        self.name("metadata");
        self.out.extend_from_slice(json.as_bytes());
    }

    fn nested(&mut self, name: &str, of: &Record, bytes: &[u8], more: impl FnOnce(&mut Self)) {
        self.name(name);
        self.record(of, bytes, more);
    }
}

pub(crate) fn record(out: &mut Vec<u8>, of: &Record, bytes: &[u8]) {
    Writer::new(out, None).record(of, bytes, |_| {});
}

pub(crate) fn list(out: &mut Vec<u8>, of: &Record, bytes: &[u8]) {
    Writer::new(out, None).list(of, bytes);
}

/// Splits the rows that a route has found into the entries of its reply. An entry has the rows of one key.
pub(crate) fn entries<'a>(
    form: &Form,
    of: &'a Record,
    mut rows: &'a [u8],
) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let (is_get, is_lookup) = (
        matches!(form, Form::Get(..)),
        matches!(form, Form::Lookup(..)),
    );
    let time =
        (of.fields.iter()).find(|field| of.name == BALANCE_AT.name && field.name == "timestamp");
    let key = move |row: &[u8]| (of.fields[0].get(row), time.map(|field| field.get(row)));
    std::iter::from_fn(move || {
        let mut all = rows.chunks_exact(of.bytes);
        let first = all.next()?;
        // An identical row means that the request repeated the key, so it starts a new result.
        let others =
            all.take_while(|row| is_get || is_lookup && key(row) == key(first) && *row != first);
        rows.split_off(..(1 + others.count()) * of.bytes)
    })
}

/// Appends the reply of a route that has found these rows.
pub(crate) fn found(out: &mut Vec<u8>, form: &Form, of: &Record, rows: &[u8]) {
    match form {
        Form::Get(..) => Writer::new(out, None).entry(of, rows, |_| {}),
        Form::Lookup(..) => {
            let (mut writer, all) = (Writer::new(out, None), entries(form, of, rows));
            writer.joined(b"[]", all, |out, rows| out.entry(of, rows, |_| {}));
        }
        _ => list(out, of, rows),
    }
}

/// Appends the result of each event, together with the event's id.
pub(crate) fn results(
    out: &mut Vec<u8>,
    of: &Record,
    statuses: &Statuses,
    events: &[u8],
    results: &[u8],
) {
    let results = <[CreateResult]>::ref_from_bytes(results).unwrap_or_default();
    let pairs = events.chunks_exact(of.bytes).zip(results);
    Writer::new(out, None).joined(b"[]", pairs, |out, (event, result)| {
        out.result(of, statuses, event, result, |_| {});
    });
}

/// Appends an event of the stream of changes as one JSON object. The details go into the event's account, transfer or
/// attachment. The cursor is added if one is given.
pub fn change_with(
    out: &mut Vec<u8>,
    group: GroupId,
    event: &Event,
    details: Option<&StoredDetails>,
    cursor: Option<&Position>,
) {
    Writer::new(out, None).change(group, event, details);
    if let Some(cursor) = cursor {
        out.pop();
        _ = write!(out, ",\"cursor\":\"{cursor}\"}}");
    }
}

//! Writes client histories as JSON lines for external consistency checkers.
//!
//! There is one line for each call and each return, ordered by simulated time:
//!
//! ```text
//! {"index":0,"time":12,"process":3,"type":"invoke","f":"txn","key":null,"value":[["append",7,21]]}
//! {"index":1,"time":19,"process":3,"type":"ok","f":"txn","key":null,"value":[["append",7,21]]}
//! ```
//!
//! - For the workloads `append` and `set`, a line is a transaction of one operation. For `register`, it
//!   is a read, a write or a compare-and-set. For `bank`, it lists the request's transfers.
//! - A process has one operation in flight. After an unknown outcome (`info`), its number is not
//!   used again.
//! - Repetitions of completed requests are left out, because they have no effect.
//! - The key of an object is its group's number times 2^32, plus its key within the group.

use ledger::instruction::operation;
use ledger::status::CreateResult;
use ledger::transfer::Transfer;
use serde_json::{Value, json};
use zerocopy::FromBytes;

use crate::history::{Done, History, Request};
use crate::objects::{self, Wish};
use net::request::Consistency;

/// A call or a return.
struct HistoryLine {
    time: u64,
    /// Returns precede calls at the same time: a client sends its next request after the answer.
    is_call: bool,
    client: usize,
    kind: &'static str,
    f: &'static str,
    key: Value,
    value: Value,
}

/// Returns the history with one JSON document per line.
#[must_use]
pub(crate) fn lines(history: &History) -> String {
    let mut all: Vec<HistoryLine> = Vec::new();
    // Local reads are left out, because they may be stale.
    let ordered = |done: &&Done| {
        done.request.consistency == Consistency::Linearizable && !done.request.is_repeat
    };
    for done in history.done.iter().filter(ordered) {
        let kind = if is_refusal(&done.request, &done.reply) {
            "fail"
        } else {
            "ok"
        };
        let (request, reply) = (&done.request, Some(&done.reply[..]));
        let times = [done.asked_at, done.answered_at];
        pair(&mut all, request, done.client, times, kind, reply);
    }
    for (outcomes, kind) in [(&history.refused, "fail"), (&history.unknown, "info")] {
        for given_up in outcomes.iter().filter(|one| !one.request.is_repeat) {
            let (request, times) = (&given_up.request, [given_up.asked_at, given_up.at]);
            pair(&mut all, request, given_up.client, times, kind, None);
        }
    }
    all.sort_by_key(|line| (line.time, line.is_call));
    let clients = all.iter().map(|line| line.client + 1).max().unwrap_or(0);
    let mut processes: Vec<usize> = (0..clients).collect();
    let mut text = String::new();
    for (index, line) in all.into_iter().enumerate() {
        let process = processes[line.client];
        if line.kind == "info" {
            processes[line.client] += clients;
        }
        let document = json!({
            "index": index, "time": line.time, "process": process, "type": line.kind,
            "f": line.f, "key": line.key, "value": line.value,
        });
        text.push_str(&document.to_string());
        text.push('\n');
    }
    text
}

/// Returns whether the request is a compare-and-set whose comparison failed, which is a definite
/// failure.
fn is_refusal(request: &Request, reply: &[u8]) -> bool {
    request.operation == objects::CAS && objects::numbers(reply).as_deref() == Some(&[0])
}

fn pair(
    all: &mut Vec<HistoryLine>,
    request: &Request,
    client: usize,
    times: [u64; 2],
    kind: &'static str,
    reply: Option<&[u8]>,
) {
    let [called, returned] = times;
    for (time, kind, reply) in [(called, "invoke", None), (returned, kind, reply)] {
        let (f, key, value) = words(request, reply);
        all.push(HistoryLine {
            time,
            is_call: kind == "invoke",
            client,
            kind,
            f,
            key,
            value,
        });
    }
}

/// Returns the fields `f`, `key` and `value` for a call, or for its return if a reply is given.
fn words(request: &Request, reply: Option<&[u8]>) -> (&'static str, Value, Value) {
    let Some(wish) = Wish::decode(&request.payload).filter(|_| request.operation >= objects::READ)
    else {
        return bank(request, reply);
    };
    let key = request.scope.group << 32 | wish.key;
    let found = reply.and_then(objects::numbers);
    let is_register = wish.from == objects::REGISTER;
    match request.operation {
        objects::APPEND => ("txn", Value::Null, json!([["append", key, wish.value]])),
        objects::ADD => ("add", json!(key), json!(wish.value)),
        objects::WRITE => ("write", json!(key), json!(wish.value)),
        objects::CAS => ("cas", json!(key), json!([wish.from, wish.value])),
        _ if is_register => {
            let value = found.and_then(|found| found.first().copied());
            ("read", json!(key), json!(value))
        }
        _ => ("txn", Value::Null, json!([["r", key, found]])),
    }
}

fn bank(request: &Request, reply: Option<&[u8]>) -> (&'static str, Value, Value) {
    let key = json!(request.scope.group);
    if request.operation != operation::CREATE_TRANSFERS {
        let bytes = reply.map(<[u8]>::len);
        return (
            "read",
            key,
            json!({"operation": request.operation, "bytes": bytes}),
        );
    }
    let transfers = <[Transfer]>::ref_from_bytes(&request.payload).unwrap_or_default();
    let results = reply.and_then(|reply| <[CreateResult]>::ref_from_bytes(reply).ok());
    let rows = transfers.iter().enumerate().map(|(nth, transfer)| {
        json!({
            "id": format!("{:x}", transfer.id.get()),
            "debit": format!("{:x}", transfer.debit_account_id.get()),
            "credit": format!("{:x}", transfer.credit_account_id.get()),
            "amount": transfer.amount.get().to_string(),
            "flags": transfer.flags.get(),
            "status": results.and_then(|results| results.get(nth)).map(|result| result.status.get()),
        })
    });
    ("transfer", key, rows.collect())
}

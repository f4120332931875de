//! The final checks, which compare what the clients saw with what the groups committed.
//!
//! - The committed log is replayed on an empty state machine. State hashes and replies must come
//!   out the same, byte for byte. Every reply names its log index, so linearizability can be
//!   checked without a search.
//! - An operation takes effect between its first attempt and its answer. A write's index is
//!   therefore above every index that was acknowledged before the write began, and a read's index
//!   is at least as high.

use std::collections::{BTreeMap, BTreeSet};

use ledger::instruction::operation;
use ledger::ledger::Ledger;
use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transfer::Transfer;
use machine::ids::Index;
use machine::state_machine::{Asker, Command, StateMachine};
use net::request::Consistency;
use shard::log_archive::ENTRIES;
use xxhash_rust::xxh3::xxh3_64;
use zerocopy::FromBytes;
use zerocopy::IntoBytes;

use crate::chronicle::{Applied, Chronicle};
use crate::clocks::Clocks;
use crate::history::{Done, History};
use crate::machine::{Machine, is_write};
use crate::plan::Plan;
use crate::verdict::{Broken, Scope};

/// Runs all checks that need only the applied log and the clients' history.
///
/// # Errors
/// Returns the first violation.
pub(crate) fn judge(plan: &Plan, chronicle: &Chronicle, history: &History) -> Result<(), Broken> {
    let mut done: BTreeMap<Scope, Vec<&Done>> = BTreeMap::new();
    for one in &history.done {
        done.entry(one.request.scope).or_default().push(one);
    }
    chronicle.read(|groups| {
        let none = BTreeMap::new();
        for (scope, group) in groups {
            redo(plan, *scope, group)?;
        }
        for (scope, done) in &mut done {
            let group = groups.get(scope).unwrap_or(&none);
            real_time(*scope, done)?;
            answers(plan, *scope, group, done)?;
        }
        refusals(groups, history)
    })
}

/// Replays a group's log from the beginning, and checks that it gives the same states and replies.
fn redo(plan: &Plan, scope: Scope, group: &BTreeMap<u64, Applied>) -> Result<(), Broken> {
    let mut machine = empty_machine(plan, scope);
    let (mut reply, mut clocks) = (Vec::new(), Clocks::default());
    for (index, applied) in group {
        apply(&mut machine, *index, applied, &mut reply);
        clocks.rise(scope, *index, applied, &reply)?;
        if machine.digest() != applied.digest || xxh3_64(&reply) != applied.reply {
            return Err(Broken::NotReproduced {
                scope,
                index: *index,
            });
        }
    }
    let Some(ledger) = machine.ledger() else {
        return Ok(());
    };
    if !ledger.audit().conserves() {
        return Err(Broken::NotConserved {
            scope,
            node: usize::MAX,
        });
    }
    Ok(())
}

fn empty_machine(plan: &Plan, scope: Scope) -> Machine {
    let groups = plan.founding_groups(scope.cluster);
    Machine::reference(plan.asked.workload, scope.group, groups, None)
}

fn apply(machine: &mut Machine, index: u64, applied: &Applied, reply: &mut Vec<u8>) {
    reply.clear();
    let command = Command {
        index: Index(index),
        time: applied.time,
        operation: applied.operation,
        payload: &applied.payload,
    };
    let requester = Asker {
        client: applied.client,
        number: 0,
    };
    if let Some(kept) = machine
        .kept_mut()
        .filter(|kept| kept.hooks().health.level() < applied.level)
    {
        kept.hooks_mut().raise(applied.level);
    }
    machine.apply(requester, command, reply);
}

/// Checks that every answer equals what the replayed log gives at the answer's index.
fn answers(
    plan: &Plan,
    scope: Scope,
    group: &BTreeMap<u64, Applied>,
    done: &mut [&Done],
) -> Result<(), Broken> {
    done.sort_by_key(|done| (done.index, !is_write(done.request.operation)));
    let mut machine = empty_machine(plan, scope);
    let mut entries = group.iter().peekable();
    let (mut reply, mut last) = (Vec::new(), 0);
    for done in done.iter() {
        while let Some((index, applied)) = entries.next_if(|(index, _)| **index <= done.index) {
            apply(&mut machine, *index, applied, &mut reply);
            last = *index;
        }
        let (request, index) = (done.request.number, done.index);
        if is_write(done.request.operation) {
            let lost = |how| {
                Err(Broken::Acknowledged {
                    scope,
                    request,
                    index,
                    how,
                })
            };
            let Some(applied) = group.get(&index).filter(|_| last == index) else {
                return lost("nothing stands there");
            };
            if applied.operation != done.request.operation
                || applied.payload != done.request.payload
            {
                return lost("something else stands there");
            }
            if reply != done.reply {
                return lost("the history gives another answer");
            }
        } else if done.request.operation == ENTRIES {
            let found = crate::archived_log_judge::wrong(group, &done.request.payload, &done.reply);
            if let Some(how) = found {
                return Err(Broken::ToldWrong {
                    scope,
                    request,
                    how,
                });
            }
        } else {
            let mut expected = Vec::new();
            machine.query(done.request.operation, &done.request.payload, &mut expected);
            if expected != done.reply {
                return Err(Broken::ReadWrong {
                    scope,
                    request,
                    index,
                });
            }
        }
    }
    Ok(())
}

/// Checks that the log order of linearizable requests agrees with their real-time order at the
/// clients.
fn real_time(scope: Scope, done: &[&Done]) -> Result<(), Broken> {
    let is_linearizable = |done: &&&Done| done.request.consistency == Consistency::Linearizable;
    let mut begun: Vec<&Done> = done.iter().filter(is_linearizable).copied().collect();
    let mut ended = begun.clone();
    begun.sort_by_key(|done| done.asked_at);
    ended.sort_by_key(|done| done.answered_at);
    let mut ended = ended.into_iter().peekable();
    let mut known = 0;
    for done in begun {
        while let Some(before) = ended.next_if(|before| before.answered_at < done.asked_at) {
            known = known.max(before.index);
        }
        let is_late = if is_write(done.request.operation) {
            done.index <= known
        } else {
            done.index < known
        };
        if is_late {
            let (request, index) = (done.request.number, done.index);
            return Err(Broken::NotLinear {
                scope,
                request,
                index,
                known,
            });
        }
    }
    Ok(())
}

/// Checks that a request was not applied if every attempt was refused.
fn refusals(
    groups: &BTreeMap<Scope, BTreeMap<u64, Applied>>,
    history: &History,
) -> Result<(), Broken> {
    for request in history.refused.iter().map(|refused| &refused.request) {
        // Only transfers have a body that identifies the request. Many clients create the same
        // accounts.
        if request.operation != operation::CREATE_TRANSFERS {
            continue;
        }
        let again = |done: &Done| done.request.payload == request.payload;
        let found = groups.get(&request.scope).and_then(|group| {
            group
                .iter()
                .find(|(_, applied)| applied.payload == request.payload)
        });
        if let Some((index, _)) = found
            && !history.done.iter().any(again)
        {
            return Err(Broken::Refused {
                scope: request.scope,
                request: request.number,
                index: *index,
            });
        }
    }
    Ok(())
}

/// Checks that the ledger balances, and that it holds every acknowledged transfer exactly once and
/// unchanged.
///
/// # Errors
/// Returns the first violation.
pub(crate) fn books(
    scope: Scope,
    node: usize,
    ledger: &Ledger,
    history: &History,
) -> Result<(), Broken> {
    if !ledger.audit().conserves() {
        return Err(Broken::NotConserved { scope, node });
    }
    let mut seen = BTreeSet::new();
    let transfers = history.done.iter().filter(|done| {
        done.request.scope == scope && done.request.operation == operation::CREATE_TRANSFERS
    });
    for done in transfers {
        let lost = |how| {
            Err(Broken::Acknowledged {
                scope,
                request: done.request.number,
                index: done.index,
                how,
            })
        };
        let (Ok(sent), Ok(results)) = (
            <[Transfer]>::ref_from_bytes(&done.request.payload),
            <[CreateResult]>::ref_from_bytes(&done.reply),
        ) else {
            return lost("the answer is no list of results");
        };
        if sent.len() != results.len() {
            return lost("the answer has another number of results");
        }
        for (sent, result) in sent.iter().zip(results) {
            if !seen.insert(sent.id.get()) {
                continue;
            }
            let mut found = Vec::new();
            ledger.query(operation::LOOKUP_TRANSFERS, sent.id.as_bytes(), &mut found);
            let status = result.transfer_status();
            // When a client repeats a stored linked chain, all events but one get this status, although they exist.
            if status == Some(CreateTransferStatus::LinkedEventFailed) {
                continue;
            }
            let exists = matches!(
                status,
                Some(CreateTransferStatus::Created | CreateTransferStatus::Exists)
            );
            let rows =
                <[Transfer]>::ref_from_bytes(&found).expect("the ledger answers with transfers");
            match rows {
                [] if !exists => {}
                [row] if exists => {
                    let is_same = is_alike(row, sent) && row.timestamp == result.timestamp;
                    if !is_same {
                        return lost("a transfer stands in the books otherwise");
                    }
                }
                [] => return lost("a transfer is missing in the books of a node"),
                [_] => return lost("a refused transfer stands in the books"),
                _ => return lost("a transfer stands in the books twice"),
            }
        }
    }
    Ok(())
}

fn is_alike(row: &Transfer, sent: &Transfer) -> bool {
    // A post or void inherits the fields of its pending transfer.
    let has_fields = sent.pending_id.get() != 0
        || row.user_data_64 == sent.user_data_64
            && row.amount == sent.amount
            && row.debit_account_id == sent.debit_account_id
            && row.credit_account_id == sent.credit_account_id;
    has_fields && row.flags == sent.flags
}

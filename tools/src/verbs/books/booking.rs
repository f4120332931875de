//! Sends accounts or transfers, and derives each chain's outcome from its events' statuses.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use engine::{LedgerClient, LedgerClientError, Pending};
use ledger::account::Account;
use ledger::detail_lookup::DetailKey;
use ledger::details::Details;
use ledger::filter::QueryFilter;
use ledger::instruction::operation::{CHECK_ACCOUNT_IDS, FIND_USED_IDS};
use ledger::pieces::Subject;
use ledger::status::{CreateAccountStatus, CreateResult, CreateTransferStatus, DetailStatus};
use ledger::transaction::ID_EXISTS;
use ledger::transfer::{Transfer, TransferFlags};
use tables::attachment::Attachment;
use tables::events::chains;
use tables::fields::Event;
use zerocopy::{KnownLayout, Unaligned};

use crate::answer::{Answer, Exit};
use crate::choices::Format;
use crate::client::Ledger;
use crate::failure::Failure;
use crate::statuses;
use crate::table::{Cell, Table};
use crate::verbs::explain::wrap;

type Call<R> = Result<Pending<R>, LedgerClientError>;

/// An account or a transfer, with the ledger calls for that kind of event.
pub(crate) trait Booked: Event + KnownLayout + Unaligned {
    /// The plural that names these events in documents and in the manual.
    const NAME: &'static str;
    /// The operation that asks a group which of the given ids are already used.
    const FIND_USED: u8;

    /// The other kind of event. An account and a transfer cannot share a timestamp.
    type Other: Booked;

    fn create(client: &LedgerClient, events: &[Self], details: &[Details]) -> Call<CreateResult>;

    fn lookup(client: &LedgerClient, ids: &[u128]) -> Call<Self>;

    fn query(client: &LedgerClient, filter: &QueryFilter) -> Call<Self>;

    /// Given the `reply` of [`Self::FIND_USED`] for `ids`, returns the ids that are already used.
    fn used_among(ids: &[u128], reply: &[u8]) -> Vec<u128>;

    fn status(result: &CreateResult) -> Option<&'static str>;

    /// Returns the amount, if the event states exactly what it moves or reserves.
    fn stated_amount(&self) -> Option<u128>;

    /// Returns whether this event could have been stored as `stored`.
    fn agrees_with(&self, stored: &Self) -> bool;

    /// Returns whether this event is certainly not the stored one. A minor difference, such as a
    /// flag that an import added, does not count, because the ledger may still treat the event as a
    /// retry.
    fn contradicts(&self, stored: &Self) -> bool;

    /// Returns the status with which the ledger would refuse the event because of its own fields, regardless of the
    /// ledger's state.
    fn flaw_name(&self) -> Option<&'static str>;

    fn timestamp(&self) -> u64;

    /// Returns the event if it is a transfer.
    fn as_transfer(&self) -> Option<&Transfer>;
}

impl Booked for Account {
    const NAME: &'static str = "accounts";
    const FIND_USED: u8 = CHECK_ACCOUNT_IDS;

    type Other = Transfer;

    fn create(client: &LedgerClient, events: &[Self], details: &[Details]) -> Call<CreateResult> {
        client.create_accounts_with(
            events
                .iter()
                .zip(details.iter().map(|one| &one.attachment[..])),
        )
    }

    fn lookup(client: &LedgerClient, ids: &[u128]) -> Call<Self> {
        client.lookup_accounts(ids)
    }

    fn query(client: &LedgerClient, filter: &QueryFilter) -> Call<Self> {
        client.query_accounts(filter)
    }

    fn used_among(ids: &[u128], reply: &[u8]) -> Vec<u128> {
        let states = ids.iter().zip(reply);
        states
            .filter_map(|(id, state)| (*state == ID_EXISTS).then_some(*id))
            .collect()
    }

    fn status(result: &CreateResult) -> Option<&'static str> {
        CreateAccountStatus::from_number(result.status.get()).map(CreateAccountStatus::name)
    }

    fn stated_amount(&self) -> Option<u128> {
        None
    }

    fn agrees_with(&self, stored: &Self) -> bool {
        let fields = |one: &Self| {
            let flags = one.flags().without(ledger::account::AccountFlags::CLOSED).0;
            (
                one.ledger,
                one.code,
                flags,
                one.user_data_128,
                one.user_data_64,
                one.user_data_32,
            )
        };
        fields(self) == fields(stored)
    }

    fn contradicts(&self, stored: &Self) -> bool {
        (self.ledger, self.code) != (stored.ledger, stored.code)
    }

    fn flaw_name(&self) -> Option<&'static str> {
        self.flaw().map(CreateAccountStatus::name)
    }

    fn timestamp(&self) -> u64 {
        self.timestamp.get()
    }

    fn as_transfer(&self) -> Option<&Transfer> {
        None
    }
}

impl Booked for Transfer {
    const NAME: &'static str = "transfers";
    const FIND_USED: u8 = FIND_USED_IDS;

    type Other = Account;

    fn create(client: &LedgerClient, events: &[Self], details: &[Details]) -> Call<CreateResult> {
        client.create_transfers_with(events.iter().zip(details))
    }

    fn lookup(client: &LedgerClient, ids: &[u128]) -> Call<Self> {
        client.lookup_transfers(ids)
    }

    fn query(client: &LedgerClient, filter: &QueryFilter) -> Call<Self> {
        client.query_transfers(filter)
    }

    fn used_among(_: &[u128], reply: &[u8]) -> Vec<u128> {
        reply
            .as_chunks()
            .0
            .iter()
            .copied()
            .map(u128::from_le_bytes)
            .collect()
    }

    fn status(result: &CreateResult) -> Option<&'static str> {
        result.transfer_status().map(CreateTransferStatus::name)
    }

    fn stated_amount(&self) -> Option<u128> {
        let is_open = self
            .flags()
            .has(TransferFlags::BALANCING | TransferFlags::RESOLVING);
        (!is_open).then_some(self.amount.get())
    }

    fn agrees_with(&self, stored: &Self) -> bool {
        // A post or a void takes its other fields from the pending transfer.
        if self.flags().has(TransferFlags::RESOLVING) {
            let has_amount = [0, u128::MAX, stored.amount.get()].contains(&self.amount.get());
            return has_amount
                && (self.flags, self.pending_id) == (stored.flags, stored.pending_id);
        }
        let amount = self
            .stated_amount()
            .map_or(stored.amount.min(self.amount), Into::into);
        let timestamp = stored.timestamp;
        *stored
            == Self {
                amount,
                timestamp,
                ..*self
            }
    }

    fn contradicts(&self, stored: &Self) -> bool {
        let accounts = |one: &Self| (one.ledger, one.debit_account_id, one.credit_account_id);
        !self.flags().has(TransferFlags::RESOLVING) && accounts(self) != accounts(stored)
            || self
                .stated_amount()
                .is_some_and(|amount| stored.amount != amount)
    }

    fn flaw_name(&self) -> Option<&'static str> {
        self.flaw().map(CreateTransferStatus::name)
    }

    fn timestamp(&self) -> u64 {
        self.timestamp.get()
    }

    fn as_transfer(&self) -> Option<&Transfer> {
        Some(self)
    }
}

/// The number of ids in one lookup. Half of the reply's capacity stays free for ids that exist in several groups.
pub(super) const IDS_AT_ONCE: usize = 4_000;

/// Records by id. An id maps to a list, because each group may have its own record with that id.
pub(crate) type ById<T> = BTreeMap<u128, Vec<T>>;

/// Looks up the accounts or transfers with these ids in all groups.
pub(crate) fn lookup<T: Booked>(
    ledger: &Ledger,
    ids: impl IntoIterator<Item = u128>,
) -> Result<ById<T>, Failure> {
    let mut found = ById::new();
    for ids in Vec::from_iter(ids).chunks(IDS_AT_ONCE) {
        for one in ledger.request_all_groups(|client| T::lookup(client, ids))? {
            found.entry(one.id()).or_insert_with(Vec::new).push(one);
        }
    }
    Ok(found)
}

/// The status of an event that is missing or stored differently, although the first event of its
/// chain already exists.
const CHAIN_DIFFERS: &str = "exists_with_different_chain";

/// The result of sending one chain: the ledger created it, already had it, or refused it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Created,
    Exists,
    /// The index of the event that failed, and its status.
    Refused(usize, &'static str),
}

/// Sends one request. If a post or a void names a hold that has since been changed, it is applied to the hold's current
/// pending transfer.
fn create<T: Booked>(
    ledger: &Ledger,
    events: &[T],
    details: &[Details],
) -> Result<Vec<CreateResult>, Failure> {
    let mut results = ledger.request(|client| T::create(client, events, details))?;
    let ends_hold = |one: &Transfer| one.flags().has(TransferFlags::RESOLVING);
    if events.iter().filter_map(T::as_transfer).any(ends_hold) {
        let transfers = Vec::from_iter(events.iter().filter_map(T::as_transfer).copied());
        ledger.read(async |client| {
            api::follow_holds(client, client, &transfers, details, &mut results).await
        })?;
    }
    Ok(results)
}

/// Sends one request, and returns the range and the outcome of each chain.
///
/// The ledger checks only the first event of a repeated chain. This function compares the other events with the stored
/// ones, so that an edited row is not mistaken for a booked row.
pub(super) fn send<T: Booked>(
    ledger: &Ledger,
    events: &[T],
    details: &[Details],
) -> Result<Vec<(Range<usize>, Outcome)>, Failure> {
    let results = create(ledger, events, details)?;
    let status = |at: usize| {
        if results[at].detail_status() == Some(DetailStatus::ExistsWithDifferentAttachment)
            && has_only_a_name(&details[at])
        {
            return "exists";
        }
        T::status(&results[at])
            .or(results[at].detail_status().map(DetailStatus::name))
            .unwrap_or("unknown_status")
    };
    let outcome = |chain: Range<usize>| {
        let cause = chain
            .clone()
            .find(|at| status(*at) != "linked_event_failed");
        let outcome = match cause.map(|at| (at, status(at))) {
            Some((_, "created")) => Outcome::Created,
            Some((at, "exists")) if at == chain.start => Outcome::Exists,
            Some((at, status)) => Outcome::Refused(at, status),
            None => Outcome::Refused(chain.start, status(chain.start)),
        };
        (chain, outcome)
    };
    let mut outcomes = Vec::from_iter(chains(events).map(outcome));
    let repeated = outcomes
        .iter()
        .filter(|(_, outcome)| *outcome == Outcome::Exists);
    let unchecked = repeated.flat_map(|(chain, _)| chain.clone().skip(1));
    let differing = with_other_details(ledger, events, details, unchecked.clone())?;
    let ids = Vec::from_iter(unchecked.clone().map(|at| events[at].id()));
    if ids.is_empty() {
        return Ok(outcomes);
    }
    let stored = ledger.request(|client| T::lookup(client, &ids))?;
    let stored = BTreeMap::from_iter(stored.into_iter().map(|one| (one.id(), one)));
    let of_successors = ending_successors(ledger, unchecked.map(|at| &events[at]), &stored)?;
    let agrees = |event: &T| {
        of_successors.contains(&event.id())
            || (stored.get(&event.id())).is_some_and(|one| event.agrees_with(one))
    };
    for (chain, outcome) in outcomes
        .iter_mut()
        .filter(|(_, outcome)| *outcome == Outcome::Exists)
    {
        if let Some(at) = chain
            .clone()
            .skip(1)
            .find(|at| !agrees(&events[*at]) || differing.binary_search(at).is_ok())
        {
            *outcome = Outcome::Refused(at, CHAIN_DIFFERS);
        }
    }
    Ok(outcomes)
}

/// Returns the ids of the posts and voids that differ from their stored versions only in `pending_id`, because they
/// were redirected to a later pending transfer of the same hold.
fn ending_successors<'e, T: Booked + 'e>(
    ledger: &Ledger,
    events: impl Iterator<Item = &'e T>,
    stored: &BTreeMap<u128, T>,
) -> Result<BTreeSet<u128>, Failure> {
    let stored_as = |event: &Transfer| stored.get(&event.id.get()).and_then(T::as_transfer);
    let ends_another = |event: &Transfer| {
        event.flags().has(TransferFlags::RESOLVING)
            && stored_as(event).is_some_and(|one| one.pending_id != event.pending_id)
    };
    let transfers = events.filter_map(T::as_transfer).copied();
    let mut posts = Vec::from_iter(transfers.filter(ends_another));
    let all = Vec::from_iter(0..posts.len());
    ledger.read(async |client| api::name_successors(client, &mut posts, &all).await)?;
    posts.retain(|post| stored_as(post).is_some_and(|one| post.agrees_with(one)));
    Ok(posts.iter().map(|post| post.id.get()).collect())
}

/// Returns whether the user has given no details. A name does not count as a detail here, because it is only another
/// way to write the id.
fn has_only_a_name(details: &Details) -> bool {
    let Attachment {
        description,
        metadata,
        ..
    } = Attachment::decode(&details.attachment);
    description.or(metadata).is_none() && details.value_date == 0
}

/// Filters the positions, and keeps those where the event's stored details differ from the given details.
fn with_other_details<T: Booked>(
    ledger: &Ledger,
    events: &[T],
    details: &[Details],
    positions: impl Iterator<Item = usize>,
) -> Result<Vec<usize>, Failure> {
    let positions = Vec::from_iter(positions.filter(|at| !has_only_a_name(&details[*at])));
    let key = |event: &T| {
        DetailKey::new(
            event
                .as_transfer()
                .map_or(Subject::Account, |_| Subject::Transfer),
            event.id(),
            event.ledger(),
        )
    };
    let stored = ledger.read(async |client| {
        client
            .details(positions.iter().map(|at| key(&events[*at])), |one| {
                Some((one.attachment, one.value_date))
            })
            .await
    })?;
    let pairs = positions.into_iter().zip(stored);
    Ok(pairs
        .filter_map(|(at, stored)| {
            (stored != Some((details[at].attachment.clone(), details[at].value_date))).then_some(at)
        })
        .collect())
}

/// Returns a paragraph that says what a status means and what to do about it.
pub(super) fn explained<T: Booked>(name: &str) -> String {
    let status = statuses::named(name)
        .into_iter()
        .find(|one| one.of == T::NAME || one.of == "details");
    let text = match status {
        Some(status) => format!("{} {}", status.meaning, status.fix),
        None if name == CHAIN_DIFFERS => "The chain's first event was booked before, but not with this one. Nothing was changed. Give a new chain new ids.".to_owned(),
        None => "This version does not know the status.".to_owned(),
    };
    format!("\n{}", wrap(&format!("{name}: {text}")))
}

/// Sends the events of a command line, and returns the status of each. The exit code is 1 if any event is refused.
/// `retry` says how to send the same events again.
pub(super) fn book<T: Booked>(
    ledger: &Ledger,
    events: &[T],
    details: &[Details],
    format: Format,
    retry: &str,
) -> Result<Answer, Failure> {
    let outcomes = send(ledger, events, details).map_err(|failure| failure.leaving_open(retry))?;
    let (mut table, mut refusal) = (Table::new(&["id", "status"]), None);
    for (chain, outcome) in outcomes {
        for at in chain {
            let status = match outcome {
                Outcome::Created => "created",
                Outcome::Exists => "exists",
                Outcome::Refused(failed, status) if failed == at => *refusal.insert(status),
                Outcome::Refused(..) => "linked_event_failed",
            };
            table.push([Cell::of(events[at].id()), Cell::Word(status)]);
        }
    }
    let mut text = table.format(format, T::NAME);
    text.extend(
        refusal
            .filter(|_| format == Format::Text)
            .map(explained::<T>),
    );
    let exit = refusal.map_or(Exit::Done, |_| Exit::Failed);
    Ok(Answer { text, exit })
}

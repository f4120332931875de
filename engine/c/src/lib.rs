//! The ledger client for C programs.
//!
//! - Every call blocks until its reply arrives or its timeout passes. Threads may share a client.
//! - Records have the ledger's byte layout (docs/reference/ledger.md), and the caller owns all memory.
//! - A null pointer where none is allowed returns `Invalid`. All other pointers must be valid, as
//!   each call describes.

#![expect(unsafe_code, reason = "C hands over pointers and sizes")]

mod calls;
pub mod choices;
pub mod details;
pub mod records;
pub mod secured;

use std::cell::RefCell;
use std::ffi::{CStr, c_char};
use std::time::Duration;

use engine::addresses::place::Place;
use engine::{LedgerClient, LedgerClientError, Pending};
use ledger::status::CreateResult;
use zerocopy::little_endian::U128;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::details::quorate_open_holds;
use crate::records::{
    QuorateAccount, QuorateAccountFilter, QuorateBalance, QuorateBalanceAt, QuorateCreditLimit,
    QuorateCreditLimitFilter, QuorateMoment, QuorateQueryFilter, QuorateResult, QuorateSums,
    QuorateSumsFilter, QuorateTransfer, QuorateTransferFilter, QuorateU128,
};

/// The outcome of a call.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuorateStatus {
    /// The cluster has answered. The status of each record is in that record's result.
    Ok = 0,
    /// A pointer is null, an address cannot be parsed, or the certificates cannot be used.
    Invalid = 1,
    /// The send queue is full: wait, then try again. Nothing was sent.
    Busy = 2,
    /// The call has more records than one request may have (8,189). Nothing was sent.
    TooMuch = 3,
    /// The outcome is unknown: repeat the call with the same ids.
    Unknown = 4,
    /// The cluster refuses the request, and would refuse it again.
    Refused = 5,
    /// No reply arrived within the timeout. The request may still be executed, so repeat it with
    /// the same ids.
    TimedOut = 6,
    /// The client has ended; connect a new one.
    Closed = 7,
    /// No node answers at these addresses.
    NoNode = 8,
}

/// A client of one cluster. `quorate_connect` creates it, `quorate_close` ends it.
pub type QuorateClient = QuorateTeller;

/// The former name of `QuorateClient`, which C programs may have declared.
#[derive(Debug)]
pub struct QuorateTeller(LedgerClient);

impl From<LedgerClientError> for QuorateStatus {
    fn from(error: LedgerClientError) -> Self {
        match error {
            LedgerClientError::Busy => Self::Busy,
            LedgerClientError::TooMuch => Self::TooMuch,
            LedgerClientError::Forgotten => Self::Unknown,
            LedgerClientError::Refused(_) => Self::Refused,
            LedgerClientError::TimedOut => Self::TimedOut,
            LedgerClientError::Closed | LedgerClientError::Thread(_) => Self::Closed,
            LedgerClientError::NoNode(_) => Self::NoNode,
        }
    }
}

/// Connects to the cluster with this number and writes the client to `*client`. `addresses` lists
/// nodes as `HOST:PORT`, separated by commas; one reachable node is enough, because the client
/// learns the other addresses from it. The client follows a host name to a new address.
///
/// # Safety
/// `addresses` is null or a string that ends with a zero; `client` is null or valid for writing a
/// pointer.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_connect(
    cluster: u64,
    addresses: *const c_char,
    client: *mut *mut QuorateClient,
) -> QuorateStatus {
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        connect(addresses, client, |addresses| {
            LedgerClient::connect_by_name(cluster, addresses, None)
        })
    }
}

/// Parses `addresses`, calls `connect` with them, and writes the resulting client to `*client`.
///
/// # Safety
/// The requirements of `quorate_connect` apply.
unsafe fn connect(
    addresses: *const c_char,
    client: *mut *mut QuorateClient,
    connect: impl FnOnce(&[Place]) -> Result<LedgerClient, LedgerClientError>,
) -> QuorateStatus {
    if addresses.is_null() || client.is_null() {
        return invalid("a pointer is null: `addresses` or `client`");
    }
    // SAFETY: `addresses` is not null, and the caller guarantees a zero-terminated string.
    let text = unsafe { CStr::from_ptr(addresses) };
    let text = text.to_string_lossy();
    let addresses: Vec<Place> = match text.split(',').map(str::parse).collect() {
        Ok(addresses) => addresses,
        Err(cause) => {
            return invalid(&format!(
                "the addresses are not HOST:PORT, separated by commas: {cause}"
            ));
        }
    };
    match connect(&addresses) {
        Ok(connected) => {
            // SAFETY: `client` is not null, and the caller guarantees that it is valid for writing.
            unsafe { client.write(Box::into_raw(Box::new(QuorateTeller(connected)))) };
            QuorateStatus::Ok
        }
        Err(error) => status_of(error),
    }
}

thread_local! {
    /// The error of this thread's last failed call.
    static LAST_ERROR: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Saves the error's text for `quorate_last_error`, and returns the matching status.
fn status_of(error: LedgerClientError) -> QuorateStatus {
    LAST_ERROR.set(error.to_string());
    error.into()
}

/// Saves `why` for `quorate_last_error`, and returns the status for an invalid argument.
fn invalid(why: &str) -> QuorateStatus {
    LAST_ERROR.set(why.to_owned());
    QuorateStatus::Invalid
}

/// Writes the error message of this thread's last failed call to `text`. The message gives, for
/// example, the cause of `NoNode` or `Refused`. At most `capacity` bytes are written, including the
/// terminating zero. Returns the size of the complete message, including its terminating zero.
///
/// # Safety
/// `text` is null or valid for writing `capacity` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_last_error(text: *mut c_char, capacity: usize) -> usize {
    LAST_ERROR.with_borrow(|error| {
        if let Some(room) = capacity.checked_sub(1)
            && !text.is_null()
        {
            // Truncate at a UTF-8 character boundary.
            let count = error.floor_char_boundary(room);
            // SAFETY: `text` is not null, and the caller guarantees space for `count` bytes and a
            // zero. It does not overlap the saved message.
            unsafe {
                std::ptr::copy_nonoverlapping(error.as_ptr().cast::<c_char>(), text, count);
                text.add(count).write(0);
            }
        }
        error.len() + 1
    })
}

/// Closes a client and frees it. Does nothing if `client` is null.
///
/// # Safety
/// `client` is null, or came from `quorate_connect` and is not closed yet; no other call is using
/// it.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_close(client: *mut QuorateClient) {
    if !client.is_null() {
        // SAFETY: the pointer came from `Box::into_raw`, and the caller closes it only once.
        drop(unsafe { Box::from_raw(client) });
    }
}

/// Returns how many bytes of records can be sent before a call returns `Busy`, or 0 for a null
/// client.
///
/// # Safety
/// `client` is null or came from `quorate_connect` and is not closed yet.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_room(client: *const QuorateClient) -> usize {
    // SAFETY: the caller guarantees that `client` is null or not closed yet.
    unsafe { client.as_ref() }.map_or(0, |client| client.0.room())
}

/// Creates `count` accounts; writes a result for each to `results`.
///
/// # Safety
/// `client` came from `quorate_connect` and is not closed yet; `accounts` and `results` have
/// `count` elements each.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_create_accounts(
    client: *const QuorateClient,
    accounts: *const QuorateAccount,
    count: usize,
    results: *mut QuorateResult,
    timeout_ms: u64,
) -> QuorateStatus {
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        create(
            client,
            accounts,
            count,
            results,
            timeout_ms,
            LedgerClient::create_accounts,
        )
    }
}

/// Creates `count` transfers; writes a result for each to `results`.
///
/// # Safety
/// `client` came from `quorate_connect` and is not closed yet; `transfers` and `results` have
/// `count` elements each.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_create_transfers(
    client: *const QuorateClient,
    transfers: *const QuorateTransfer,
    count: usize,
    results: *mut QuorateResult,
    timeout_ms: u64,
) -> QuorateStatus {
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        create(
            client,
            transfers,
            count,
            results,
            timeout_ms,
            LedgerClient::create_transfers,
        )
    }
}

/// Looks up `count` ids. Writes the accounts that exist to `accounts` and their number to `*found`.
///
/// # Safety
/// `client` came from `quorate_connect` and is not closed yet; `ids` and `accounts` have `count`
/// elements each, and `found` may be written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_lookup_accounts(
    client: *const QuorateClient,
    ids: *const QuorateU128,
    count: usize,
    accounts: *mut QuorateAccount,
    found: *mut usize,
    timeout_ms: u64,
) -> QuorateStatus {
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        look_up(
            client,
            ids,
            count,
            accounts,
            found,
            timeout_ms,
            LedgerClient::lookup_accounts,
        )
    }
}

/// Looks up `count` ids. Writes the transfers that exist to `transfers` and their number to
/// `*found`.
///
/// # Safety
/// `client` came from `quorate_connect` and is not closed yet; `ids` and `transfers` have `count`
/// elements each, and `found` may be written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_lookup_transfers(
    client: *const QuorateClient,
    ids: *const QuorateU128,
    count: usize,
    transfers: *mut QuorateTransfer,
    found: *mut usize,
    timeout_ms: u64,
) -> QuorateStatus {
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        look_up(
            client,
            ids,
            count,
            transfers,
            found,
            timeout_ms,
            LedgerClient::lookup_transfers,
        )
    }
}

/// Writes an account's transfers, in order of time, to `rows` and their number to `*found`.
/// `capacity` is the size of `rows` and should be the filter's limit.
///
/// # Safety
/// `client` came from `quorate_connect` and is not closed yet; `filter` can be read; `rows` has
/// `capacity` elements, and `found` may be written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_account_transfers(
    client: *const QuorateClient,
    filter: *const QuorateAccountFilter,
    rows: *mut QuorateTransfer,
    capacity: usize,
    found: *mut usize,
    timeout_ms: u64,
) -> QuorateStatus {
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        select(
            client,
            filter,
            rows,
            capacity,
            found,
            timeout_ms,
            LedgerClient::account_transfers,
        )
    }
}

/// Writes an account's balance after each of its transfers to `rows` and their number to `*found`.
/// Only accounts with the flag `history` have any. `capacity` is the size of `rows` and should be
/// the filter's limit.
///
/// # Safety
/// `client` came from `quorate_connect` and is not closed yet; `filter` can be read; `rows` has
/// `capacity` elements, and `found` may be written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_account_balances(
    client: *const QuorateClient,
    filter: *const QuorateAccountFilter,
    rows: *mut QuorateBalance,
    capacity: usize,
    found: *mut usize,
    timeout_ms: u64,
) -> QuorateStatus {
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        select(
            client,
            filter,
            rows,
            capacity,
            found,
            timeout_ms,
            LedgerClient::account_balances,
        )
    }
}

/// Writes the balances of accounts at `count` moments, at most 256, to `rows` and their number to
/// `*found`. Accounts that did not exist at the moment are left out.
///
/// # Safety
/// `client` came from `quorate_connect` and is not closed yet; `moments` and `rows` have `count`
/// elements each, and `found` may be written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_balances_at(
    client: *const QuorateClient,
    moments: *const QuorateMoment,
    count: usize,
    rows: *mut QuorateBalanceAt,
    found: *mut usize,
    timeout_ms: u64,
) -> QuorateStatus {
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        let moments = view(moments, count);
        let answer = call(client, moments, LedgerClient::balances_at, timeout_ms);
        into_array(answer, rows, count, Some(found))
    }
}

/// Writes an account's sums by period to `rows` and their number to `*found`. `capacity` is the
/// size of `rows` and should be the filter's limit. If `next` of the last one is not 0, use it as
/// `timestamp_min` of the next call.
///
/// # Safety
/// `client` came from `quorate_connect` and is not closed yet; `filter` can be read; `rows` has
/// `capacity` elements, and `found` may be written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_account_sums(
    client: *const QuorateClient,
    filter: *const QuorateSumsFilter,
    rows: *mut QuorateSums,
    capacity: usize,
    found: *mut usize,
    timeout_ms: u64,
) -> QuorateStatus {
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        select(
            client,
            filter,
            rows,
            capacity,
            found,
            timeout_ms,
            LedgerClient::account_sums,
        )
    }
}

/// Applies `count` changes of credit limits, and writes a result for each to `results`. A credit
/// limit is the amount by which an account may be overdrawn.
///
/// # Safety
/// `client` came from `quorate_connect` and is not closed yet; `changes` and `results` have `count`
/// elements each.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_set_credit_limits(
    client: *const QuorateClient,
    changes: *const QuorateCreditLimit,
    count: usize,
    results: *mut QuorateResult,
    timeout_ms: u64,
) -> QuorateStatus {
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        create(
            client,
            changes,
            count,
            results,
            timeout_ms,
            LedgerClient::set_credit_limits,
        )
    }
}

/// Writes the changes of an account's credit limit, newest first, to `rows` and their number to
/// `*found`. The first row is the limit in force. `capacity` is the size of `rows` and should be
/// the filter's limit.
///
/// # Safety
/// `client` came from `quorate_connect` and is not closed yet; `filter` can be read; `rows` has
/// `capacity` elements, and `found` may be written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_credit_limits(
    client: *const QuorateClient,
    filter: *const QuorateCreditLimitFilter,
    rows: *mut QuorateCreditLimit,
    capacity: usize,
    found: *mut usize,
    timeout_ms: u64,
) -> QuorateStatus {
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        select(
            client,
            filter,
            rows,
            capacity,
            found,
            timeout_ms,
            LedgerClient::credit_limits,
        )
    }
}

/// Finds accounts by their fields. Writes them, in order of time, to `rows` and their number to
/// `*found`. `capacity` is the size of `rows` and should be the filter's limit.
///
/// # Safety
/// `client` came from `quorate_connect` and is not closed yet; `filter` can be read; `rows` has
/// `capacity` elements, and `found` may be written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_query_accounts(
    client: *const QuorateClient,
    filter: *const QuorateQueryFilter,
    rows: *mut QuorateAccount,
    capacity: usize,
    found: *mut usize,
    timeout_ms: u64,
) -> QuorateStatus {
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        select(
            client,
            filter,
            rows,
            capacity,
            found,
            timeout_ms,
            LedgerClient::query_accounts,
        )
    }
}

/// Finds transfers by their fields. Writes them, in order of time, to `rows` and their number to
/// `*found`. `capacity` is the size of `rows` and should be the filter's limit.
///
/// # Safety
/// `client` came from `quorate_connect` and is not closed yet; `filter` can be read; `rows` has
/// `capacity` elements, and `found` may be written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_query_transfers(
    client: *const QuorateClient,
    filter: *const QuorateQueryFilter,
    rows: *mut QuorateTransfer,
    capacity: usize,
    found: *mut usize,
    timeout_ms: u64,
) -> QuorateStatus {
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        select(
            client,
            filter,
            rows,
            capacity,
            found,
            timeout_ms,
            LedgerClient::query_transfers,
        )
    }
}

/// Finds transfers by their fields and their amount. Writes them, in order of time, to `rows` and
/// their number to `*found`. `capacity` is the size of `rows` and should be the filter's limit.
///
/// # Safety
/// `client` came from `quorate_connect` and is not closed yet; `filter` can be read; `rows` has
/// `capacity` elements, and `found` may be written.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_find_transfers(
    client: *const QuorateClient,
    filter: *const QuorateTransferFilter,
    rows: *mut QuorateTransfer,
    capacity: usize,
    found: *mut usize,
    timeout_ms: u64,
) -> QuorateStatus {
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        select(
            client,
            filter,
            rows,
            capacity,
            found,
            timeout_ms,
            LedgerClient::find_transfers,
        )
    }
}

/// Sends `count` events with the given client method, and writes one result per event to `results`.
///
/// # Safety
/// The requirements of the calling public function apply.
unsafe fn create<C, T>(
    client: *const QuorateClient,
    events: *const C,
    count: usize,
    results: *mut QuorateResult,
    timeout_ms: u64,
    submit: fn(&LedgerClient, &[T]) -> Result<Pending<CreateResult>, LedgerClientError>,
) -> QuorateStatus
where
    T: FromBytes + Immutable + KnownLayout + Unaligned,
{
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        let events = view(events, count);
        into_array(
            call(client, events, submit, timeout_ms),
            results,
            count,
            None,
        )
    }
}

/// Looks up accounts or transfers by id.
///
/// # Safety
/// As for the public functions that use it.
unsafe fn look_up<C, R>(
    client: *const QuorateClient,
    ids: *const QuorateU128,
    count: usize,
    rows: *mut C,
    found: *mut usize,
    timeout_ms: u64,
    submit: fn(&LedgerClient, &[u128]) -> Result<Pending<R>, LedgerClientError>,
) -> QuorateStatus
where
    R: FromBytes + IntoBytes + Immutable + KnownLayout + Unaligned + Clone,
{
    let submit = |client: &LedgerClient, ids: &[U128]| {
        let ids: Vec<u128> = ids.iter().map(|id| id.get()).collect();
        submit(client, &ids)
    };
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        let ids = view(ids, count);
        into_array(
            call(client, ids, submit, timeout_ms),
            rows,
            count,
            Some(found),
        )
    }
}

/// Finds the records that a filter selects.
///
/// # Safety
/// As for the public functions that use it.
unsafe fn select<F, T, C, R>(
    client: *const QuorateClient,
    filter: *const F,
    rows: *mut C,
    capacity: usize,
    found: *mut usize,
    timeout_ms: u64,
    submit: fn(&LedgerClient, &T) -> Result<Pending<R>, LedgerClientError>,
) -> QuorateStatus
where
    T: FromBytes + Immutable + KnownLayout + Unaligned,
    R: FromBytes + IntoBytes + Immutable + KnownLayout + Unaligned + Clone,
{
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        let filter = view(filter, 1);
        let submit = |client: &LedgerClient, filter: &[T]| submit(client, &filter[0]);
        into_array(
            call(client, filter, submit, timeout_ms),
            rows,
            capacity,
            Some(found),
        )
    }
}

/// Views the caller's array as a slice of ledger records. Returns `None` if the pointer is null and
/// `count` is not 0.
///
/// # Safety
/// `array` is null, or has `count` elements that stay readable while the result is used.
unsafe fn view<'a, C, T>(array: *const C, count: usize) -> Option<&'a [T]>
where
    T: FromBytes + Immutable + KnownLayout + Unaligned,
{
    assert!(size_of::<C>() == size_of::<T>(), "both are the same bytes");
    if array.is_null() {
        return (count == 0).then_some(&[]);
    }
    // SAFETY: `array` is not null, and the caller guarantees `count` elements. `T` has alignment 1,
    // so every address is aligned.
    Some(unsafe { std::slice::from_raw_parts(array.cast::<T>(), count) })
}

/// Sends a request and waits for its reply.
///
/// # Safety
/// `client` is null, or came from `quorate_connect` and is not closed yet.
unsafe fn call<T, R>(
    client: *const QuorateClient,
    events: Option<&[T]>,
    submit: impl FnOnce(&LedgerClient, &[T]) -> Result<Pending<R>, LedgerClientError>,
    timeout_ms: u64,
) -> Result<Vec<R>, QuorateStatus>
where
    R: FromBytes + Immutable + KnownLayout + Unaligned + Clone,
{
    // SAFETY: the caller guarantees that `client` is null or not closed yet.
    let client = unsafe { client.as_ref() };
    let (Some(client), Some(events)) = (client, events) else {
        return Err(invalid(
            "a pointer is null: the client, the input array or the filter",
        ));
    };
    let pending = submit(&client.0, events).map_err(status_of)?;
    let timeout = Duration::from_millis(timeout_ms);
    pending.wait_for(timeout).map_err(status_of)
}

/// Writes a reply to the caller's array.
///
/// # Safety
/// `array` is null or valid for writing `capacity` elements; `found` is `None`, null or valid for
/// writing.
unsafe fn into_array<C, R: IntoBytes + Immutable>(
    answer: Result<Vec<R>, QuorateStatus>,
    array: *mut C,
    capacity: usize,
    found: Option<*mut usize>,
) -> QuorateStatus {
    assert!(size_of::<C>() == size_of::<R>(), "both are the same bytes");
    let rows = match answer {
        Ok(rows) => rows,
        Err(status) => return status,
    };
    if array.is_null() && !rows.is_empty() || found.is_some_and(<*mut usize>::is_null) {
        return invalid("a pointer is null: the array for the results, or `found`");
    }
    let count = rows.len().min(capacity);
    if count > 0 {
        // SAFETY: there are `count` rows, the caller's array has space for as many, and the two do
        // not overlap.
        unsafe { std::ptr::copy_nonoverlapping(rows.as_ptr().cast::<C>(), array, count) };
    }
    if let Some(found) = found {
        // SAFETY: `found` is not null, and the caller guarantees that it is valid for writing.
        unsafe { found.write(count) };
    }
    QuorateStatus::Ok
}

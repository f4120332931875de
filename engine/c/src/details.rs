//! The C functions for attachments, value dates, conditions, the states of holds and the definitions of ledgers.

#![expect(unsafe_code, reason = "C hands over pointers and sizes")]

use std::ffi::{CStr, c_char};
use std::time::Duration;

use engine::ledger_client::PendingDetails;
use engine::{Account, Details, LedgerClient, LedgerDefinition, StoredDetails, Transfer};
use zerocopy::little_endian::U128;

use crate::records::{
    QuorateAccount, QuorateAccountFilter, QuorateBalance, QuorateResult, QuorateTransfer,
    QuorateU128,
};
use crate::{QuorateClient, QuorateStatus, call, into_array, invalid, select, status_of, view};

/// The details of a new transfer or account. Zeros mean "none", and an account can have only the attachment.
#[repr(C)]
#[derive(Debug)]
pub struct QuorateDetails {
    /// Up to 4,096 bytes of the application.
    pub attachment: *const u8,
    /// The number of those bytes.
    pub attachment_size: usize,
    /// The value date, in nanoseconds since the Unix epoch.
    pub value_date: u64,
    /// The `quorate_account_version` that the debit account must have.
    pub debit_version: u64,
    /// The `quorate_account_version` that the credit account must have.
    pub credit_version: u64,
}

/// The stored details of a transfer or an account. All fields are zero if nothing was found.
#[repr(C)]
#[derive(Debug)]
pub struct QuorateStoredDetails {
    /// The balances that a transfer has left in its debit account and in its credit account.
    pub balances: [QuorateBalance; 2],
    /// The transfer that has posted or voided a pending transfer.
    pub ended_by: QuorateU128,
    /// The time at which a pending transfer has ended.
    pub ended_at: u64,
    /// The value date.
    pub value_date: u64,
    /// The state of a pending transfer: 1 open, 2 posted, 3 voided or 4 expired.
    pub hold: u32,
    /// The number of bytes in `attachment`.
    pub attachment_size: u32,
    /// The attachment.
    pub attachment: [u8; 4096],
}

/// The definition of a ledger. Its texts are UTF-8, and end with a zero.
#[repr(C)]
#[derive(Debug)]
pub struct QuorateLedger {
    /// The ledger's number.
    pub ledger: u32,
    /// The number of decimal places, up to 38. It can never change.
    pub scale: u8,
    /// A code such as `EUR`.
    pub currency: [c_char; 33],
    /// A name for people.
    pub name: [c_char; 201],
}

/// Copies `count` details. Returns `None` if a pointer is null.
///
/// # Safety
/// `details` is null or has `count` elements, whose attachments are null or have their sizes.
unsafe fn copied(details: *const QuorateDetails, count: usize) -> Option<Vec<Details>> {
    let copy = |at| {
        // SAFETY: the caller guarantees this element and its attachment, and a null pointer fails at the first element.
        let (one, bytes) = unsafe {
            let one = details.add(at).as_ref()?;
            (one, view::<u8, u8>(one.attachment, one.attachment_size)?)
        };
        let mut copy = Details::attaching(bytes);
        (copy.value_date, copy.debit_version, copy.credit_version) =
            (one.value_date, one.debit_version, one.credit_version);
        Some(copy)
    };
    (0..count).map(copy).collect()
}

/// Waits for a read, zeroes one element of `out` for each key, and lets `fill` complete those that were found.
///
/// # Safety
/// `client` is null or open, and `out` is null or has an element for each key. Zeros are a valid `C`.
unsafe fn read<K, T, C>(
    client: *const QuorateClient,
    keys: Option<&[K]>,
    out: *mut C,
    timeout_ms: u64,
    begin: fn(&LedgerClient, &[K]) -> PendingDetails<T>,
    fill: fn(&mut C, T),
) -> QuorateStatus {
    // SAFETY: the caller guarantees that the pointer is null or valid.
    let (Some(client), Some(keys), false) = (unsafe { client.as_ref() }, keys, out.is_null())
    else {
        return invalid(
            "a pointer is null: the client, the input array or the array for the results",
        );
    };
    let found = match begin(&client.0, keys).wait_for(Duration::from_millis(timeout_ms)) {
        Ok(found) => found,
        Err(error) => return status_of(error),
    };
    // SAFETY: there is one result for each key, and the elements are valid once they are zeroed.
    let out = unsafe {
        out.write_bytes(0, found.len());
        std::slice::from_raw_parts_mut(out, found.len())
    };
    out.iter_mut()
        .zip(found)
        .filter_map(|(out, one)| Some((out, one?)))
        .for_each(|(out, one)| fill(out, one));
    QuorateStatus::Ok
}

fn fill_attachment(out: &mut QuorateStoredDetails, bytes: Vec<u8>) {
    out.attachment_size = bytes.len().min(out.attachment.len()) as u32;
    out.attachment
        .iter_mut()
        .zip(bytes)
        .for_each(|(to, byte)| *to = byte);
}

fn fill_details(out: &mut QuorateStoredDetails, one: StoredDetails) {
    // SAFETY: the array has two elements.
    unsafe {
        into_array(
            Ok(one.balances.map_or_else(Vec::new, Vec::from)),
            out.balances.as_mut_ptr(),
            2,
            None,
        )
    };
    (out.ended_by.low, out.ended_by.high) = (one.ended_by as u64, (one.ended_by >> 64) as u64);
    (out.ended_at, out.value_date, out.hold) = (
        one.ended_at,
        one.value_date,
        one.hold.map_or(0, |state| state as u32),
    );
    fill_attachment(out, one.attachment);
}

/// Acts as `quorate_create_transfers`, with an element of `details` for each transfer.
///
/// # Safety
/// `client` came from `quorate_connect` and is not closed yet, and every other pointer is valid for as many
/// elements as its count says, or for one.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_create_transfers_with(
    client: *const QuorateClient,
    transfers: *const QuorateTransfer,
    details: *const QuorateDetails,
    count: usize,
    results: *mut QuorateResult,
    timeout_ms: u64,
) -> QuorateStatus {
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        let details = copied(details, count);
        let submit = |client: &LedgerClient, all: &[Transfer]| {
            client.create_transfers_with(all.iter().zip(details.iter().flatten()))
        };
        into_array(
            call(
                client,
                details.as_ref().and(view(transfers, count)),
                submit,
                timeout_ms,
            ),
            results,
            count,
            None,
        )
    }
}

/// Acts as `quorate_create_accounts`, with an element of `details` for each account.
///
/// # Safety
/// `client` came from `quorate_connect` and is not closed yet, and every other pointer is valid for as many
/// elements as its count says, or for one.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_create_accounts_with(
    client: *const QuorateClient,
    accounts: *const QuorateAccount,
    details: *const QuorateDetails,
    count: usize,
    results: *mut QuorateResult,
    timeout_ms: u64,
) -> QuorateStatus {
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        let details = copied(details, count);
        let submit = |client: &LedgerClient, all: &[Account]| {
            let attachments = details.iter().flatten().map(|one| &one.attachment[..]);
            client.create_accounts_with(all.iter().zip(attachments))
        };
        into_array(
            call(
                client,
                details.as_ref().and(view(accounts, count)),
                submit,
                timeout_ms,
            ),
            results,
            count,
            None,
        )
    }
}

/// Replaces the attachment of an account in this ledger by `size` bytes. The size 0 erases it.
///
/// # Safety
/// `client` came from `quorate_connect` and is not closed yet, and every other pointer is valid for as many
/// elements as its count says, or for one.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_replace_attachment(
    client: *const QuorateClient,
    account: QuorateU128,
    ledger: u32,
    attachment: *const u8,
    size: usize,
    result: *mut QuorateResult,
    timeout_ms: u64,
) -> QuorateStatus {
    let id = u128::from(account.high) << 64 | u128::from(account.low);
    let submit = |client: &LedgerClient, bytes: &[u8]| client.replace_attachment(id, ledger, bytes);
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        into_array(
            call(client, view(attachment, size), submit, timeout_ms),
            result,
            1,
            None,
        )
    }
}

/// Writes the details of each transfer to `details`. Only `id` and `ledger` are used, and the ledger 0 matches any.
///
/// # Safety
/// `client` came from `quorate_connect` and is not closed yet, and every other pointer is valid for as many
/// elements as its count says, or for one.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_transfer_details(
    client: *const QuorateClient,
    transfers: *const QuorateTransfer,
    count: usize,
    details: *mut QuorateStoredDetails,
    timeout_ms: u64,
) -> QuorateStatus {
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        read(
            client,
            view(transfers, count),
            details,
            timeout_ms,
            LedgerClient::transfer_details,
            fill_details,
        )
    }
}

/// Writes the attachment of each account to `details`.
///
/// # Safety
/// `client` came from `quorate_connect` and is not closed yet, and every other pointer is valid for as many
/// elements as its count says, or for one.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_account_attachments(
    client: *const QuorateClient,
    ids: *const QuorateU128,
    count: usize,
    details: *mut QuorateStoredDetails,
    timeout_ms: u64,
) -> QuorateStatus {
    let begin = |client: &LedgerClient, ids: &[U128]| {
        client.account_attachments(&Vec::from_iter(ids.iter().map(|id| id.get())))
    };
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        read(
            client,
            view(ids, count),
            details,
            timeout_ms,
            begin,
            fill_attachment,
        )
    }
}

/// Acts as `quorate_account_transfers`, but selects only open pending transfers.
///
/// # Safety
/// `client` came from `quorate_connect` and is not closed yet, and every other pointer is valid for as many
/// elements as its count says, or for one.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_open_holds(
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
            LedgerClient::open_holds,
        )
    }
}

/// Defines a ledger, or changes its name.
///
/// # Safety
/// `client` came from `quorate_connect` and is not closed yet, and every other pointer is valid for as many
/// elements as its count says, or for one.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_define_ledger(
    client: *const QuorateClient,
    ledger: *const QuorateLedger,
    result: *mut QuorateResult,
    timeout_ms: u64,
) -> QuorateStatus {
    fn text(field: &[c_char]) -> Option<&str> {
        CStr::from_bytes_until_nul(zerocopy::IntoBytes::as_bytes(field))
            .ok()?
            .to_str()
            .ok()
    }
    let convert = |one: &QuorateLedger| {
        LedgerDefinition::new(
            one.ledger,
            text(&one.name)?,
            text(&one.currency)?,
            one.scale,
        )
    };
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        let Some(definition) = ledger.as_ref().and_then(convert) else {
            return invalid(
                "the ledger is null or 0, its scale is above 38, or a text is not zero-terminated UTF-8",
            );
        };
        into_array(
            call(
                client,
                Some(&[definition]),
                |client, one| client.define_ledger(&one[0]),
                timeout_ms,
            ),
            result,
            1,
            None,
        )
    }
}

/// Writes the definition of a ledger to `definition`, or zeros if it has none.
///
/// # Safety
/// `client` came from `quorate_connect` and is not closed yet, and every other pointer is valid for as many
/// elements as its count says, or for one.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_ledger_definition(
    client: *const QuorateClient,
    ledger: u32,
    definition: *mut QuorateLedger,
    timeout_ms: u64,
) -> QuorateStatus {
    let fill = |out: &mut QuorateLedger, one: LedgerDefinition| {
        (out.ledger, out.scale) = (one.ledger, one.scale);
        let texts = out
            .name
            .iter_mut()
            .zip(one.name.bytes())
            .chain(out.currency.iter_mut().zip(one.currency.bytes()));
        texts.for_each(|(to, byte)| *to = byte as c_char);
    };
    // SAFETY: the caller's guarantees are passed on.
    unsafe {
        read(
            client,
            Some(&[ledger]),
            definition,
            timeout_ms,
            LedgerClient::ledger_definitions,
            fill,
        )
    }
}

/// Returns a hash of an account's balances, which a transfer can demand to be unchanged.
///
/// # Safety
/// `account` is null or can be read.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_account_version(account: *const QuorateAccount) -> u64 {
    // SAFETY: the caller's guarantees are passed on.
    unsafe { view::<_, Account>(account, 1) }.map_or(0, |one| one[0].version())
}

/// Returns the id that a name stands for. The name is given without an `@`. Null gives 0.
///
/// # Safety
/// `name` is null or a zero-terminated string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_id_of_name(name: *const c_char) -> QuorateU128 {
    if name.is_null() {
        return QuorateU128 { low: 0, high: 0 };
    }
    // SAFETY: the caller's guarantees are passed on.
    let id = ledger::details::id_of_name(unsafe { CStr::from_ptr(name) }.to_bytes());
    QuorateU128 {
        low: id as u64,
        high: (id >> 64) as u64,
    }
}

/* The ledger's client for programs in C. Written by cbindgen from engine/c/src; do not edit. */

#ifndef QUORATE_H
#define QUORATE_H

#include <stdarg.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

// The bits of `flags` in an account.
#define QUORATE_ACCOUNT_FLAG_LINKED 0x1u
#define QUORATE_ACCOUNT_FLAG_DEBITS_MUST_NOT_EXCEED_CREDITS 0x2u
#define QUORATE_ACCOUNT_FLAG_CREDITS_MUST_NOT_EXCEED_DEBITS 0x4u
#define QUORATE_ACCOUNT_FLAG_HISTORY 0x8u
#define QUORATE_ACCOUNT_FLAG_IMPORTED 0x10u
#define QUORATE_ACCOUNT_FLAG_CLOSED 0x20u

// The bits of `flags` in a transfer.
#define QUORATE_TRANSFER_FLAG_LINKED 0x1u
#define QUORATE_TRANSFER_FLAG_PENDING 0x2u
#define QUORATE_TRANSFER_FLAG_POST_PENDING_TRANSFER 0x4u
#define QUORATE_TRANSFER_FLAG_VOID_PENDING_TRANSFER 0x8u
#define QUORATE_TRANSFER_FLAG_BALANCING_DEBIT 0x10u
#define QUORATE_TRANSFER_FLAG_BALANCING_CREDIT 0x20u
#define QUORATE_TRANSFER_FLAG_CLOSING_DEBIT 0x40u
#define QUORATE_TRANSFER_FLAG_CLOSING_CREDIT 0x80u
#define QUORATE_TRANSFER_FLAG_IMPORTED 0x100u

// The bits of `flags` in a filter on an account's transfers.
#define QUORATE_ACCOUNT_FILTER_FLAG_DEBITS 0x1u
#define QUORATE_ACCOUNT_FILTER_FLAG_CREDITS 0x2u
#define QUORATE_ACCOUNT_FILTER_FLAG_REVERSED 0x4u

// The bits of `flags` in a query.
#define QUORATE_QUERY_FILTER_FLAG_REVERSED 0x1u

// The values of `status` in the result for an account; see docs/reference/statuses.md.
#define QUORATE_ACCOUNT_CREATED 4294967295u
#define QUORATE_ACCOUNT_LINKED_EVENT_FAILED 1u
#define QUORATE_ACCOUNT_LINKED_EVENT_CHAIN_OPEN 2u
#define QUORATE_ACCOUNT_IMPORTED_EVENT_EXPECTED 22u
#define QUORATE_ACCOUNT_IMPORTED_EVENT_NOT_EXPECTED 23u
#define QUORATE_ACCOUNT_TIMESTAMP_MUST_BE_ZERO 3u
#define QUORATE_ACCOUNT_IMPORTED_EVENT_TIMESTAMP_OUT_OF_RANGE 24u
#define QUORATE_ACCOUNT_IMPORTED_EVENT_TIMESTAMP_MUST_NOT_ADVANCE 25u
#define QUORATE_ACCOUNT_RESERVED_FIELD 4u
#define QUORATE_ACCOUNT_RESERVED_FLAG 5u
#define QUORATE_ACCOUNT_ID_MUST_NOT_BE_ZERO 6u
#define QUORATE_ACCOUNT_ID_MUST_NOT_BE_INT_MAX 7u
#define QUORATE_ACCOUNT_EXISTS_WITH_DIFFERENT_FLAGS 15u
#define QUORATE_ACCOUNT_EXISTS_WITH_DIFFERENT_USER_DATA_128 16u
#define QUORATE_ACCOUNT_EXISTS_WITH_DIFFERENT_USER_DATA_64 17u
#define QUORATE_ACCOUNT_EXISTS_WITH_DIFFERENT_USER_DATA_32 18u
#define QUORATE_ACCOUNT_EXISTS_WITH_DIFFERENT_LEDGER 19u
#define QUORATE_ACCOUNT_EXISTS_WITH_DIFFERENT_CODE 20u
#define QUORATE_ACCOUNT_EXISTS 21u
#define QUORATE_ACCOUNT_ACCOUNTS_FULL 1001u
#define QUORATE_ACCOUNT_FLAGS_ARE_MUTUALLY_EXCLUSIVE 8u
#define QUORATE_ACCOUNT_DEBITS_PENDING_MUST_BE_ZERO 9u
#define QUORATE_ACCOUNT_DEBITS_POSTED_MUST_BE_ZERO 10u
#define QUORATE_ACCOUNT_CREDITS_PENDING_MUST_BE_ZERO 11u
#define QUORATE_ACCOUNT_CREDITS_POSTED_MUST_BE_ZERO 12u
#define QUORATE_ACCOUNT_LEDGER_MUST_NOT_BE_ZERO 13u
#define QUORATE_ACCOUNT_CODE_MUST_NOT_BE_ZERO 14u
#define QUORATE_ACCOUNT_IMPORTED_EVENT_TIMESTAMP_MUST_NOT_REGRESS 26u

// The values of `status` in the result for a transfer; see docs/reference/statuses.md.
#define QUORATE_TRANSFER_CREATED 4294967295u
#define QUORATE_TRANSFER_LINKED_EVENT_FAILED 1u
#define QUORATE_TRANSFER_LINKED_EVENT_CHAIN_OPEN 2u
#define QUORATE_TRANSFER_IMPORTED_EVENT_EXPECTED 56u
#define QUORATE_TRANSFER_IMPORTED_EVENT_NOT_EXPECTED 57u
#define QUORATE_TRANSFER_TIMESTAMP_MUST_BE_ZERO 3u
#define QUORATE_TRANSFER_IMPORTED_EVENT_TIMESTAMP_OUT_OF_RANGE 58u
#define QUORATE_TRANSFER_IMPORTED_EVENT_TIMESTAMP_MUST_NOT_ADVANCE 59u
#define QUORATE_TRANSFER_RESERVED_FLAG 4u
#define QUORATE_TRANSFER_ID_MUST_NOT_BE_ZERO 5u
#define QUORATE_TRANSFER_ID_MUST_NOT_BE_INT_MAX 6u
#define QUORATE_TRANSFER_EXISTS_WITH_DIFFERENT_FLAGS 36u
#define QUORATE_TRANSFER_EXISTS_WITH_DIFFERENT_PENDING_ID 40u
#define QUORATE_TRANSFER_EXISTS_WITH_DIFFERENT_TIMEOUT 44u
#define QUORATE_TRANSFER_EXISTS_WITH_DIFFERENT_DEBIT_ACCOUNT_ID 37u
#define QUORATE_TRANSFER_EXISTS_WITH_DIFFERENT_CREDIT_ACCOUNT_ID 38u
#define QUORATE_TRANSFER_EXISTS_WITH_DIFFERENT_AMOUNT 39u
#define QUORATE_TRANSFER_EXISTS_WITH_DIFFERENT_USER_DATA_128 41u
#define QUORATE_TRANSFER_EXISTS_WITH_DIFFERENT_USER_DATA_64 42u
#define QUORATE_TRANSFER_EXISTS_WITH_DIFFERENT_USER_DATA_32 43u
#define QUORATE_TRANSFER_EXISTS_WITH_DIFFERENT_LEDGER 67u
#define QUORATE_TRANSFER_EXISTS_WITH_DIFFERENT_CODE 45u
#define QUORATE_TRANSFER_EXISTS 46u
#define QUORATE_TRANSFER_ID_ALREADY_FAILED 68u
#define QUORATE_TRANSFER_OUTCOME_LOST 1023u
#define QUORATE_TRANSFER_TRANSFERS_FULL 1002u
#define QUORATE_TRANSFER_FLAGS_ARE_MUTUALLY_EXCLUSIVE 7u
#define QUORATE_TRANSFER_DEBIT_ACCOUNT_ID_MUST_NOT_BE_ZERO 8u
#define QUORATE_TRANSFER_DEBIT_ACCOUNT_ID_MUST_NOT_BE_INT_MAX 9u
#define QUORATE_TRANSFER_CREDIT_ACCOUNT_ID_MUST_NOT_BE_ZERO 10u
#define QUORATE_TRANSFER_CREDIT_ACCOUNT_ID_MUST_NOT_BE_INT_MAX 11u
#define QUORATE_TRANSFER_ACCOUNTS_MUST_BE_DIFFERENT 12u
#define QUORATE_TRANSFER_PENDING_ID_MUST_BE_ZERO 13u
#define QUORATE_TRANSFER_PENDING_ID_MUST_NOT_BE_ZERO 14u
#define QUORATE_TRANSFER_PENDING_ID_MUST_NOT_BE_INT_MAX 15u
#define QUORATE_TRANSFER_PENDING_ID_MUST_BE_DIFFERENT 16u
#define QUORATE_TRANSFER_TIMEOUT_RESERVED_FOR_PENDING_TRANSFER 17u
#define QUORATE_TRANSFER_CLOSING_TRANSFER_MUST_BE_PENDING 64u
#define QUORATE_TRANSFER_LEDGER_MUST_NOT_BE_ZERO 19u
#define QUORATE_TRANSFER_CODE_MUST_NOT_BE_ZERO 20u
#define QUORATE_TRANSFER_DEBIT_ACCOUNT_NOT_FOUND 21u
#define QUORATE_TRANSFER_CREDIT_ACCOUNT_NOT_FOUND 22u
#define QUORATE_TRANSFER_ACCOUNTS_MUST_HAVE_THE_SAME_LEDGER 23u
#define QUORATE_TRANSFER_TRANSFER_MUST_HAVE_THE_SAME_LEDGER_AS_ACCOUNTS 24u
#define QUORATE_TRANSFER_PENDING_TRANSFER_NOT_FOUND 25u
#define QUORATE_TRANSFER_PENDING_TRANSFER_NOT_PENDING 26u
#define QUORATE_TRANSFER_PENDING_TRANSFER_HAS_DIFFERENT_DEBIT_ACCOUNT_ID 27u
#define QUORATE_TRANSFER_PENDING_TRANSFER_HAS_DIFFERENT_CREDIT_ACCOUNT_ID 28u
#define QUORATE_TRANSFER_PENDING_TRANSFER_HAS_DIFFERENT_LEDGER 29u
#define QUORATE_TRANSFER_PENDING_TRANSFER_HAS_DIFFERENT_CODE 30u
#define QUORATE_TRANSFER_EXCEEDS_PENDING_TRANSFER_AMOUNT 31u
#define QUORATE_TRANSFER_PENDING_TRANSFER_HAS_DIFFERENT_AMOUNT 32u
#define QUORATE_TRANSFER_PENDING_TRANSFER_ALREADY_POSTED 33u
#define QUORATE_TRANSFER_PENDING_TRANSFER_ALREADY_VOIDED 34u
#define QUORATE_TRANSFER_PENDING_TRANSFER_EXPIRED 35u
#define QUORATE_TRANSFER_IMPORTED_EVENT_TIMESTAMP_MUST_NOT_REGRESS 60u
#define QUORATE_TRANSFER_IMPORTED_EVENT_TIMESTAMP_MUST_POSTDATE_DEBIT_ACCOUNT 61u
#define QUORATE_TRANSFER_IMPORTED_EVENT_TIMESTAMP_MUST_POSTDATE_CREDIT_ACCOUNT 62u
#define QUORATE_TRANSFER_IMPORTED_EVENT_TIMEOUT_MUST_BE_ZERO 63u
#define QUORATE_TRANSFER_DEBIT_ACCOUNT_ALREADY_CLOSED 65u
#define QUORATE_TRANSFER_CREDIT_ACCOUNT_ALREADY_CLOSED 66u
#define QUORATE_TRANSFER_OVERFLOWS_DEBITS_PENDING 47u
#define QUORATE_TRANSFER_OVERFLOWS_CREDITS_PENDING 48u
#define QUORATE_TRANSFER_OVERFLOWS_DEBITS_POSTED 49u
#define QUORATE_TRANSFER_OVERFLOWS_CREDITS_POSTED 50u
#define QUORATE_TRANSFER_OVERFLOWS_DEBITS 51u
#define QUORATE_TRANSFER_OVERFLOWS_CREDITS 52u
#define QUORATE_TRANSFER_OVERFLOWS_TIMEOUT 53u
#define QUORATE_TRANSFER_EXCEEDS_CREDITS 54u
#define QUORATE_TRANSFER_EXCEEDS_DEBITS 55u
#define QUORATE_TRANSFER_PENDINGS_FULL 1003u

// The values of `status` in the result for a credit limit; see docs/reference/statuses.md.
#define QUORATE_CREDIT_LIMIT_CREATED 4294967295u
#define QUORATE_CREDIT_LIMIT_TIMESTAMP_MUST_BE_ZERO 3u
#define QUORATE_CREDIT_LIMIT_RESERVED_FIELD 4u
#define QUORATE_CREDIT_LIMIT_ID_MUST_NOT_BE_ZERO 5u
#define QUORATE_CREDIT_LIMIT_ID_MUST_NOT_BE_INT_MAX 6u
#define QUORATE_CREDIT_LIMIT_ID_ALREADY_TAKEN 36u
#define QUORATE_CREDIT_LIMIT_EXISTS_WITH_DIFFERENT_ACCOUNT_ID 37u
#define QUORATE_CREDIT_LIMIT_EXISTS_WITH_DIFFERENT_AMOUNT 39u
#define QUORATE_CREDIT_LIMIT_EXISTS 46u
#define QUORATE_CREDIT_LIMIT_TRANSFERS_FULL 1002u
#define QUORATE_CREDIT_LIMIT_ACCOUNT_NOT_FOUND 21u
#define QUORATE_CREDIT_LIMIT_MUST_HAVE_THE_SAME_LEDGER_AS_ACCOUNT 24u
#define QUORATE_CREDIT_LIMIT_ACCOUNT_IS_UNLIMITED 1004u

// The values of `status` in the result for an event with details; see docs/reference/statuses.md.
#define QUORATE_DETAIL_DETAILS_NEED_UPGRADE 1015u
#define QUORATE_DETAIL_MALFORMED_DETAILS 1016u
#define QUORATE_DETAIL_EXISTS_WITH_DIFFERENT_ATTACHMENT 1010u
#define QUORATE_DETAIL_EXISTS_WITH_DIFFERENT_VALUE_DATE 1011u
#define QUORATE_DETAIL_DEBIT_ACCOUNT_CHANGED 1012u
#define QUORATE_DETAIL_CREDIT_ACCOUNT_CHANGED 1013u
#define QUORATE_DETAIL_ATTACHMENT_MUST_NOT_LEAVE_REGION 1014u
#define QUORATE_DETAIL_PERIOD_CLOSED 1020u

// The values of `status` in the result for a replaced attachment or a defined ledger; see docs/reference/statuses.md.
#define QUORATE_PUT_CREATED 4294967295u
#define QUORATE_PUT_MALFORMED_DETAILS 1016u
#define QUORATE_PUT_FORBIDDEN 1017u
#define QUORATE_PUT_ACCOUNT_NOT_FOUND 21u
#define QUORATE_PUT_EXISTS 46u
#define QUORATE_PUT_EXISTS_WITH_DIFFERENT_ATTACHMENT 1010u
#define QUORATE_PUT_SCALE_MUST_NOT_CHANGE 1018u
#define QUORATE_PUT_CURRENCY_MUST_NOT_CHANGE 1019u
#define QUORATE_PUT_FULL 1002u
#define QUORATE_PUT_PERIOD_NOT_OVER 1021u
#define QUORATE_PUT_TRY_AGAIN 1022u

// The outcome of a call.
typedef enum {
  // The cluster has answered. The status of each record is in that record's result.
  QUORATE_STATUS_OK = 0,
  // A pointer is null, an address cannot be parsed, or the certificates cannot be used.
  QUORATE_STATUS_INVALID = 1,
  // The send queue is full: wait, then try again. Nothing was sent.
  QUORATE_STATUS_BUSY = 2,
  // The call has more records than one request may have (8,189). Nothing was sent.
  QUORATE_STATUS_TOO_MUCH = 3,
  // The outcome is unknown: repeat the call with the same ids.
  QUORATE_STATUS_UNKNOWN = 4,
  // The cluster refuses the request, and would refuse it again.
  QUORATE_STATUS_REFUSED = 5,
  // No reply arrived within the timeout. The request may still be executed, so repeat it with
  // the same ids.
  QUORATE_STATUS_TIMED_OUT = 6,
  // The client has ended; connect a new one.
  QUORATE_STATUS_CLOSED = 7,
  // No node answers at these addresses.
  QUORATE_STATUS_NO_NODE = 8,
} QuorateStatus;

// The former name of `QuorateClient`, which C programs may have declared.
typedef struct QuorateTeller QuorateTeller;

// A client of one cluster. `quorate_connect` creates it, `quorate_close` ends it.
typedef QuorateTeller QuorateClient;

// An unsigned 128-bit integer.
typedef struct {
  // The lower 64 bits.
  uint64_t low;
  // The upper 64 bits.
  uint64_t high;
} QuorateU128;

// An account.
typedef struct {
  QuorateU128 id;
  QuorateU128 debits_pending;
  QuorateU128 debits_posted;
  QuorateU128 credits_pending;
  QuorateU128 credits_posted;
  QuorateU128 user_data_128;
  uint64_t user_data_64;
  uint32_t user_data_32;
  uint32_t reserved;
  uint32_t ledger;
  uint16_t code;
  uint16_t flags;
  uint64_t timestamp;
} QuorateAccount;

// The result for an account or a transfer. Status 4294967295 means that it was created.
typedef struct {
  // The time at which the record was created or refused, in nanoseconds since the Unix epoch.
  uint64_t timestamp;
  // The status's number; docs/reference/statuses.md lists them.
  uint32_t status;
  // Always zero.
  uint32_t reserved;
} QuorateResult;

// A transfer.
typedef struct {
  QuorateU128 id;
  QuorateU128 debit_account_id;
  QuorateU128 credit_account_id;
  QuorateU128 amount;
  QuorateU128 pending_id;
  QuorateU128 user_data_128;
  uint64_t user_data_64;
  uint32_t user_data_32;
  uint32_t timeout;
  uint32_t ledger;
  uint16_t code;
  uint16_t flags;
  uint64_t timestamp;
} QuorateTransfer;

// Selects transfers or balances of an account.
typedef struct {
  QuorateU128 account_id;
  QuorateU128 user_data_128;
  uint64_t user_data_64;
  uint32_t user_data_32;
  uint16_t code;
  uint8_t reserved[58];
  uint64_t timestamp_min;
  uint64_t timestamp_max;
  uint32_t limit;
  uint32_t flags;
} QuorateAccountFilter;

// An account's balance after one of its transfers.
typedef struct {
  QuorateU128 debits_pending;
  QuorateU128 debits_posted;
  QuorateU128 credits_pending;
  QuorateU128 credits_posted;
  uint64_t timestamp;
  uint8_t reserved[56];
} QuorateBalance;

// An account and a moment, in nanoseconds since the Unix epoch; 0 is now.
typedef struct {
  QuorateU128 account_id;
  uint64_t timestamp;
  uint64_t reserved;
} QuorateMoment;

// An account's balance at a moment.
typedef struct {
  QuorateU128 account_id;
  QuorateU128 debits_pending;
  QuorateU128 debits_posted;
  QuorateU128 credits_pending;
  QuorateU128 credits_posted;
  uint64_t timestamp;
  uint64_t changed;
} QuorateBalanceAt;

// Selects an account, a time range, and the length of the periods to sum over.
typedef struct {
  QuorateU128 account_id;
  uint64_t timestamp_min;
  uint64_t timestamp_max;
  uint64_t interval;
  uint32_t limit;
  uint16_t code;
  uint8_t reserved[18];
} QuorateSumsFilter;

// Sums of an account's transfers in a period.
typedef struct {
  uint64_t timestamp_first;
  uint64_t timestamp_last;
  uint64_t debits_count;
  uint64_t credits_count;
  QuorateU128 debits_posted;
  QuorateU128 credits_posted;
  uint64_t debits_reserved_count;
  uint64_t credits_reserved_count;
  QuorateU128 debits_reserved;
  QuorateU128 credits_reserved;
  uint64_t next;
  uint64_t reserved;
} QuorateSums;

// A change of an account's credit limit; `timestamp` is 0 in a request.
typedef struct {
  QuorateU128 id;
  QuorateU128 account_id;
  QuorateU128 amount;
  uint64_t timestamp;
  uint32_t ledger;
  uint32_t reserved;
} QuorateCreditLimit;

// Selects changes of an account's credit limit.
typedef struct {
  QuorateU128 account_id;
  uint64_t timestamp_max;
  uint32_t limit;
  uint32_t reserved;
} QuorateCreditLimitFilter;

// Selects accounts or transfers by their fields.
typedef struct {
  QuorateU128 user_data_128;
  uint64_t user_data_64;
  uint32_t user_data_32;
  uint32_t ledger;
  uint16_t code;
  uint8_t reserved[6];
  uint64_t timestamp_min;
  uint64_t timestamp_max;
  uint32_t limit;
  uint32_t flags;
} QuorateQueryFilter;

// Selects transfers by their fields and their amount. An `amount_max` of 0 means no upper bound.
typedef struct {
  QuorateQueryFilter query;
  QuorateU128 amount_min;
  QuorateU128 amount_max;
} QuorateTransferFilter;

// The details of a new transfer or account. Zeros mean "none", and an account can have only the attachment.
typedef struct {
  // Up to 4,096 bytes of the application.
  const uint8_t *attachment;
  // The number of those bytes.
  size_t attachment_size;
  // The value date, in nanoseconds since the Unix epoch.
  uint64_t value_date;
  // The `quorate_account_version` that the debit account must have.
  uint64_t debit_version;
  // The `quorate_account_version` that the credit account must have.
  uint64_t credit_version;
} QuorateDetails;

// The stored details of a transfer or an account. All fields are zero if nothing was found.
typedef struct {
  // The balances that a transfer has left in its debit account and in its credit account.
  QuorateBalance balances[2];
  // The transfer that has posted or voided a pending transfer.
  QuorateU128 ended_by;
  // The time at which a pending transfer has ended.
  uint64_t ended_at;
  // The value date.
  uint64_t value_date;
  // The state of a pending transfer: 1 open, 2 posted, 3 voided or 4 expired.
  uint32_t hold;
  // The number of bytes in `attachment`.
  uint32_t attachment_size;
  // The attachment.
  uint8_t attachment[4096];
} QuorateStoredDetails;

// The definition of a ledger. Its texts are UTF-8, and end with a zero.
typedef struct {
  // The ledger's number.
  uint32_t ledger;
  // The number of decimal places, up to 38. It can never change.
  uint8_t scale;
  // A code such as `EUR`.
  char currency[33];
  // A name for people.
  char name[201];
} QuorateLedger;

#ifdef __cplusplus
extern "C" {
#endif // __cplusplus

// Connects to the cluster with this number and writes the client to `*client`. `addresses` lists
// nodes as `HOST:PORT`, separated by commas; one reachable node is enough, because the client
// learns the other addresses from it. The client follows a host name to a new address.
//
// # Safety
// `addresses` is null or a string that ends with a zero; `client` is null or valid for writing a
// pointer.
QuorateStatus quorate_connect(uint64_t cluster, const char *addresses, QuorateClient **client);

// Writes the error message of this thread's last failed call to `text`. The message gives, for
// example, the cause of `NoNode` or `Refused`. At most `capacity` bytes are written, including the
// terminating zero. Returns the size of the complete message, including its terminating zero.
//
// # Safety
// `text` is null or valid for writing `capacity` bytes.
size_t quorate_last_error(char *text, size_t capacity);

// Closes a client and frees it. Does nothing if `client` is null.
//
// # Safety
// `client` is null, or came from `quorate_connect` and is not closed yet; no other call is using
// it.
void quorate_close(QuorateClient *client);

// Returns how many bytes of records can be sent before a call returns `Busy`, or 0 for a null
// client.
//
// # Safety
// `client` is null or came from `quorate_connect` and is not closed yet.
size_t quorate_room(const QuorateClient *client);

// Creates `count` accounts; writes a result for each to `results`.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `accounts` and `results` have
// `count` elements each.
QuorateStatus quorate_create_accounts(const QuorateClient *client,
                                      const QuorateAccount *accounts,
                                      size_t count,
                                      QuorateResult *results,
                                      uint64_t timeout_ms);

// Creates `count` transfers; writes a result for each to `results`.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `transfers` and `results` have
// `count` elements each.
QuorateStatus quorate_create_transfers(const QuorateClient *client,
                                       const QuorateTransfer *transfers,
                                       size_t count,
                                       QuorateResult *results,
                                       uint64_t timeout_ms);

// Looks up `count` ids. Writes the accounts that exist to `accounts` and their number to `*found`.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `ids` and `accounts` have `count`
// elements each, and `found` may be written.
QuorateStatus quorate_lookup_accounts(const QuorateClient *client,
                                      const QuorateU128 *ids,
                                      size_t count,
                                      QuorateAccount *accounts,
                                      size_t *found,
                                      uint64_t timeout_ms);

// Looks up `count` ids. Writes the transfers that exist to `transfers` and their number to
// `*found`.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `ids` and `transfers` have `count`
// elements each, and `found` may be written.
QuorateStatus quorate_lookup_transfers(const QuorateClient *client,
                                       const QuorateU128 *ids,
                                       size_t count,
                                       QuorateTransfer *transfers,
                                       size_t *found,
                                       uint64_t timeout_ms);

// Writes an account's transfers, in order of time, to `rows` and their number to `*found`.
// `capacity` is the size of `rows` and should be the filter's limit.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `filter` can be read; `rows` has
// `capacity` elements, and `found` may be written.
QuorateStatus quorate_account_transfers(const QuorateClient *client,
                                        const QuorateAccountFilter *filter,
                                        QuorateTransfer *rows,
                                        size_t capacity,
                                        size_t *found,
                                        uint64_t timeout_ms);

// Writes an account's balance after each of its transfers to `rows` and their number to `*found`.
// Only accounts with the flag `history` have any. `capacity` is the size of `rows` and should be
// the filter's limit.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `filter` can be read; `rows` has
// `capacity` elements, and `found` may be written.
QuorateStatus quorate_account_balances(const QuorateClient *client,
                                       const QuorateAccountFilter *filter,
                                       QuorateBalance *rows,
                                       size_t capacity,
                                       size_t *found,
                                       uint64_t timeout_ms);

// Writes the balances of accounts at `count` moments, at most 256, to `rows` and their number to
// `*found`. Accounts that did not exist at the moment are left out.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `moments` and `rows` have `count`
// elements each, and `found` may be written.
QuorateStatus quorate_balances_at(const QuorateClient *client,
                                  const QuorateMoment *moments,
                                  size_t count,
                                  QuorateBalanceAt *rows,
                                  size_t *found,
                                  uint64_t timeout_ms);

// Writes an account's sums by period to `rows` and their number to `*found`. `capacity` is the
// size of `rows` and should be the filter's limit. If `next` of the last one is not 0, use it as
// `timestamp_min` of the next call.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `filter` can be read; `rows` has
// `capacity` elements, and `found` may be written.
QuorateStatus quorate_account_sums(const QuorateClient *client,
                                   const QuorateSumsFilter *filter,
                                   QuorateSums *rows,
                                   size_t capacity,
                                   size_t *found,
                                   uint64_t timeout_ms);

// Applies `count` changes of credit limits, and writes a result for each to `results`. A credit
// limit is the amount by which an account may be overdrawn.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `changes` and `results` have `count`
// elements each.
QuorateStatus quorate_set_credit_limits(const QuorateClient *client,
                                        const QuorateCreditLimit *changes,
                                        size_t count,
                                        QuorateResult *results,
                                        uint64_t timeout_ms);

// Writes the changes of an account's credit limit, newest first, to `rows` and their number to
// `*found`. The first row is the limit in force. `capacity` is the size of `rows` and should be
// the filter's limit.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `filter` can be read; `rows` has
// `capacity` elements, and `found` may be written.
QuorateStatus quorate_credit_limits(const QuorateClient *client,
                                    const QuorateCreditLimitFilter *filter,
                                    QuorateCreditLimit *rows,
                                    size_t capacity,
                                    size_t *found,
                                    uint64_t timeout_ms);

// Finds accounts by their fields. Writes them, in order of time, to `rows` and their number to
// `*found`. `capacity` is the size of `rows` and should be the filter's limit.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `filter` can be read; `rows` has
// `capacity` elements, and `found` may be written.
QuorateStatus quorate_query_accounts(const QuorateClient *client,
                                     const QuorateQueryFilter *filter,
                                     QuorateAccount *rows,
                                     size_t capacity,
                                     size_t *found,
                                     uint64_t timeout_ms);

// Finds transfers by their fields. Writes them, in order of time, to `rows` and their number to
// `*found`. `capacity` is the size of `rows` and should be the filter's limit.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `filter` can be read; `rows` has
// `capacity` elements, and `found` may be written.
QuorateStatus quorate_query_transfers(const QuorateClient *client,
                                      const QuorateQueryFilter *filter,
                                      QuorateTransfer *rows,
                                      size_t capacity,
                                      size_t *found,
                                      uint64_t timeout_ms);

// Finds transfers by their fields and their amount. Writes them, in order of time, to `rows` and
// their number to `*found`. `capacity` is the size of `rows` and should be the filter's limit.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `filter` can be read; `rows` has
// `capacity` elements, and `found` may be written.
QuorateStatus quorate_find_transfers(const QuorateClient *client,
                                     const QuorateTransferFilter *filter,
                                     QuorateTransfer *rows,
                                     size_t capacity,
                                     size_t *found,
                                     uint64_t timeout_ms);

// Connects like `quorate_connect_tls`, but through gateways, so that chains of linked transfers
// may reach other regions. `addresses` lists the `--tigerbeetle` addresses of the nodes in the
// client's own region. Pass null as `certificates` to connect without TLS.
//
// # Safety
// The requirements of `quorate_connect_tls` apply.
QuorateStatus quorate_connect_to_gateways(uint64_t cluster,
                                          const char *addresses,
                                          const char *certificates,
                                          QuorateClient **client);

// Writes a second client to `*chosen` that allows bounded staleness. Its reads go to the nearest
// node and see every write that was acknowledged at least `age_ms` milliseconds earlier. If
// `age_ms` is 0, a quorum confirms each read. Both clients must be closed.
//
// # Safety
// `client` is null or not closed yet; `chosen` is null or valid for writing a pointer.
QuorateStatus quorate_with_freshness(const QuorateClient *client,
                                     uint32_t age_ms,
                                     QuorateClient **chosen);

// Writes a second client to `*chosen`, whose writes are acknowledged only when they are durable on
// `copies` nodes.
//
// # Safety
// `client` is null or not closed yet; `chosen` is null or valid for writing a pointer.
QuorateStatus quorate_with_copies(const QuorateClient *client,
                                  uint32_t copies,
                                  QuorateClient **chosen);

// Writes a second client to `*chosen`, whose writes are acknowledged only when they are durable
// both on a quorum and on `node`.
//
// # Safety
// `client` is null or not closed yet; `chosen` is null or valid for writing a pointer.
QuorateStatus quorate_with_copy_on(const QuorateClient *client,
                                   uint32_t node,
                                   QuorateClient **chosen);

// Acts as `quorate_create_transfers`, with an element of `details` for each transfer.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet, and every other pointer is valid for as many
// elements as its count says, or for one.
QuorateStatus quorate_create_transfers_with(const QuorateClient *client,
                                            const QuorateTransfer *transfers,
                                            const QuorateDetails *details,
                                            size_t count,
                                            QuorateResult *results,
                                            uint64_t timeout_ms);

// Acts as `quorate_create_accounts`, with an element of `details` for each account.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet, and every other pointer is valid for as many
// elements as its count says, or for one.
QuorateStatus quorate_create_accounts_with(const QuorateClient *client,
                                           const QuorateAccount *accounts,
                                           const QuorateDetails *details,
                                           size_t count,
                                           QuorateResult *results,
                                           uint64_t timeout_ms);

// Replaces the attachment of an account in this ledger by `size` bytes. The size 0 erases it.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet, and every other pointer is valid for as many
// elements as its count says, or for one.
QuorateStatus quorate_replace_attachment(const QuorateClient *client,
                                         QuorateU128 account,
                                         uint32_t ledger,
                                         const uint8_t *attachment,
                                         size_t size,
                                         QuorateResult *result,
                                         uint64_t timeout_ms);

// Writes the details of each transfer to `details`. Only `id` and `ledger` are used, and the ledger 0 matches any.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet, and every other pointer is valid for as many
// elements as its count says, or for one.
QuorateStatus quorate_transfer_details(const QuorateClient *client,
                                       const QuorateTransfer *transfers,
                                       size_t count,
                                       QuorateStoredDetails *details,
                                       uint64_t timeout_ms);

// Writes the attachment of each account to `details`.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet, and every other pointer is valid for as many
// elements as its count says, or for one.
QuorateStatus quorate_account_attachments(const QuorateClient *client,
                                          const QuorateU128 *ids,
                                          size_t count,
                                          QuorateStoredDetails *details,
                                          uint64_t timeout_ms);

// Acts as `quorate_account_transfers`, but selects only open pending transfers.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet, and every other pointer is valid for as many
// elements as its count says, or for one.
QuorateStatus quorate_open_holds(const QuorateClient *client,
                                 const QuorateAccountFilter *filter,
                                 QuorateTransfer *rows,
                                 size_t capacity,
                                 size_t *found,
                                 uint64_t timeout_ms);

// Defines a ledger, or changes its name.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet, and every other pointer is valid for as many
// elements as its count says, or for one.
QuorateStatus quorate_define_ledger(const QuorateClient *client,
                                    const QuorateLedger *ledger,
                                    QuorateResult *result,
                                    uint64_t timeout_ms);

// Writes the definition of a ledger to `definition`, or zeros if it has none.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet, and every other pointer is valid for as many
// elements as its count says, or for one.
QuorateStatus quorate_ledger_definition(const QuorateClient *client,
                                        uint32_t ledger,
                                        QuorateLedger *definition,
                                        uint64_t timeout_ms);

// Returns a hash of an account's balances, which a transfer can demand to be unchanged.
//
// # Safety
// `account` is null or can be read.
uint64_t quorate_account_version(const QuorateAccount *account);

// Returns the id that a name stands for. The name is given without an `@`. Null gives 0.
//
// # Safety
// `name` is null or a zero-terminated string.
QuorateU128 quorate_id_of_name(const char *name);

// Connects like `quorate_connect`, but over TLS. `certificates` is the folder that
// `quorate cert add client NAME` created, with `cert.pem`, `key.pem` and `nodes.pem`. The client
// reloads these files when they are replaced. Returns `Invalid` if they cannot be used, and
// `quorate_last_error` then gives the reason.
//
// # Safety
// `addresses` and `certificates` are null or zero-terminated strings; `client` is null or valid
// for writing a pointer.
QuorateStatus quorate_connect_tls(uint64_t cluster,
                                  const char *addresses,
                                  const char *certificates,
                                  QuorateClient **client);

#ifdef __cplusplus
}  // extern "C"
#endif  // __cplusplus

#endif  /* QUORATE_H */

/* The ledger's client for programs in C. Written by cbindgen from engine/c/src; do not edit. */

#ifndef QUORATE_H
#define QUORATE_H

#include <stdarg.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

// The outcome of a call.
typedef enum {
  // Answered; each record's own status is in its result.
  QUORATE_STATUS_OK = 0,
  // A pointer is null, an address cannot be parsed, or the certificates cannot be used.
  QUORATE_STATUS_INVALID = 1,
  // The send queue is full: wait, then try again. Nothing was sent.
  QUORATE_STATUS_BUSY = 2,
  // More records than one request may have (8,189). Nothing was sent.
  QUORATE_STATUS_TOO_MUCH = 3,
  // The outcome is unknown: repeat the call with the same ids.
  QUORATE_STATUS_UNKNOWN = 4,
  // The cluster refuses the request, and would refuse it again.
  QUORATE_STATUS_REFUSED = 5,
  // No reply within the timeout. The request may still be carried out: repeat it with the same ids.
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

// A number of 128 bits.
typedef struct {
  // Its lower half.
  uint64_t low;
  // Its upper half.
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
  // When it was created or refused.
  uint64_t timestamp;
  // The status's number; docs/ledger.md lists them.
  uint32_t status;
  // Zero.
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

// Selects an account, a time and the length of the periods.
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

// Which changes of an account's credit limit.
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

// Which transfers, by their amount as well; an `amount_max` of 0 is no bound.
typedef struct {
  QuorateQueryFilter query;
  QuorateU128 amount_min;
  QuorateU128 amount_max;
} QuorateTransferFilter;

#ifdef __cplusplus
extern "C" {
#endif // __cplusplus

// Connects to the cluster with this number and writes the client to `*client`. `addresses` lists nodes as `IP:PORT`,
// separated by commas; one reachable node is enough, because the client learns the other addresses from it.
//
// # Safety
// `addresses` is null or a string that ends with a zero; `client` is null or valid for writing a pointer.
QuorateStatus quorate_connect(uint64_t cluster,
                              const char *addresses,
                              QuorateClient **client);

// Why the last call of this thread that did not succeed did not, in words: the cause of `NoNode` and `Refused` above all.
// Writes at most `capacity` bytes to `text`, the last of them zero, and returns how many the whole takes with its zero.
//
// # Safety
// `text` is null or valid for writing `capacity` bytes.
size_t quorate_last_error(char *text,
                          size_t capacity);

// Ends a client. Null is allowed.
//
// # Safety
// `client` is null, or came from `quorate_connect` and is not closed yet; no other call is using it.
void quorate_close(QuorateClient *client);

// Bytes of records that can be sent before a call returns `Busy`; 0 for a null client.
//
// # Safety
// `client` is null or came from `quorate_connect` and is not closed yet.
size_t quorate_room(const QuorateClient *client);

// Creates `count` accounts; writes a result for each to `results`.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `accounts` and `results` have `count` elements each.
QuorateStatus quorate_create_accounts(const QuorateClient *client,
                                      const QuorateAccount *accounts,
                                      size_t count,
                                      QuorateResult *results,
                                      uint64_t timeout_ms);

// Creates `count` transfers; writes a result for each to `results`.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `transfers` and `results` have `count` elements each.
QuorateStatus quorate_create_transfers(const QuorateClient *client,
                                       const QuorateTransfer *transfers,
                                       size_t count,
                                       QuorateResult *results,
                                       uint64_t timeout_ms);

// Looks up `count` ids. Writes the accounts that exist to `accounts` and their number to `*found`.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `ids` and `accounts` have `count` elements each, and `found`
// may be written.
QuorateStatus quorate_lookup_accounts(const QuorateClient *client,
                                      const QuorateU128 *ids,
                                      size_t count,
                                      QuorateAccount *accounts,
                                      size_t *found,
                                      uint64_t timeout_ms);

// Looks up `count` ids. Writes the transfers that exist to `transfers` and their number to `*found`.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `ids` and `transfers` have `count` elements each, and
// `found` may be written.
QuorateStatus quorate_lookup_transfers(const QuorateClient *client,
                                       const QuorateU128 *ids,
                                       size_t count,
                                       QuorateTransfer *transfers,
                                       size_t *found,
                                       uint64_t timeout_ms);

// Writes an account's transfers, in order of time, to `rows` and their number to `*found`. `capacity` is the size of `rows`
// and should be the filter's limit.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `filter` can be read; `rows` has `capacity` elements, and
// `found` may be written.
QuorateStatus quorate_account_transfers(const QuorateClient *client,
                                        const QuorateAccountFilter *filter,
                                        QuorateTransfer *rows,
                                        size_t capacity,
                                        size_t *found,
                                        uint64_t timeout_ms);

// Writes an account's balance after each of its transfers to `rows` and their number to `*found`. Only accounts with the
// flag `history` have any. `capacity` is the size of `rows` and should be the filter's limit.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `filter` can be read; `rows` has `capacity` elements, and
// `found` may be written.
QuorateStatus quorate_account_balances(const QuorateClient *client,
                                       const QuorateAccountFilter *filter,
                                       QuorateBalance *rows,
                                       size_t capacity,
                                       size_t *found,
                                       uint64_t timeout_ms);

// Writes the balances of accounts at `count` moments, at most 256, to `rows` and their number to `*found`. Accounts that did
// not exist at the moment are left out.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `moments` and `rows` have `count` elements each, and `found`
// may be written.
QuorateStatus quorate_balances_at(const QuorateClient *client,
                                  const QuorateMoment *moments,
                                  size_t count,
                                  QuorateBalanceAt *rows,
                                  size_t *found,
                                  uint64_t timeout_ms);

// Writes an account's sums by period to `rows` and their number to `*found`. `capacity` is the size of `rows` and should be
// the filter's limit. If `next` of the last one is not 0, use it as `timestamp_min` of the next call.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `filter` can be read; `rows` has `capacity` elements, and
// `found` may be written.
QuorateStatus quorate_account_sums(const QuorateClient *client,
                                   const QuorateSumsFilter *filter,
                                   QuorateSums *rows,
                                   size_t capacity,
                                   size_t *found,
                                   uint64_t timeout_ms);

// Sets how far `count` accounts may go beyond their own money; writes a result for each to `results`.
//
// # Safety
// `client` came from `quorate_connect` and was not closed yet; `changes` and `results` have `count` elements each.
QuorateStatus quorate_set_credit_limits(const QuorateClient *client,
                                        const QuorateCreditLimit *changes,
                                        size_t count,
                                        QuorateResult *results,
                                        uint64_t timeout_ms);

// Writes changes of an account's credit limit, the newest first, to `rows`: at most `capacity`, which should be the filter's
// limit, and their number to `*found`. The first one is in force.
//
// # Safety
// `client` came from `quorate_connect` and was not closed yet; `filter` can be read; `rows` has `capacity` elements, and
// `found` may be written.
QuorateStatus quorate_credit_limits(const QuorateClient *client,
                                    const QuorateCreditLimitFilter *filter,
                                    QuorateCreditLimit *rows,
                                    size_t capacity,
                                    size_t *found,
                                    uint64_t timeout_ms);

// Writes accounts by their fields, in order of time, to `rows`: at most `capacity`, which should be the filter's limit, and their number to `*found`.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `filter` can be read; `rows` has `capacity` elements, and
// `found` may be written.
QuorateStatus quorate_query_accounts(const QuorateClient *client,
                                     const QuorateQueryFilter *filter,
                                     QuorateAccount *rows,
                                     size_t capacity,
                                     size_t *found,
                                     uint64_t timeout_ms);

// Finds transfers by their fields. Writes them, in order of time, to `rows` and their number to `*found`. `capacity` is the
// size of `rows` and should be the filter's limit.
//
// # Safety
// `client` came from `quorate_connect` and is not closed yet; `filter` can be read; `rows` has `capacity` elements, and
// `found` may be written.
QuorateStatus quorate_query_transfers(const QuorateClient *client,
                                      const QuorateQueryFilter *filter,
                                      QuorateTransfer *rows,
                                      size_t capacity,
                                      size_t *found,
                                      uint64_t timeout_ms);

// Writes transfers by their fields and their amount, in order of time, to `rows`: at most `capacity`, which should be the filter's limit, and their number to `*found`.
//
// # Safety
// `client` came from `quorate_connect` and was not closed yet; `filter` can be read; `rows` has `capacity` elements, and
// `found` may be written.
QuorateStatus quorate_find_transfers(const QuorateClient *client,
                                     const QuorateTransferFilter *filter,
                                     QuorateTransfer *rows,
                                     size_t capacity,
                                     size_t *found,
                                     uint64_t timeout_ms);

// As `quorate_connect_tls`, for a client whose chains may reach other regions. `addresses` are those that the nodes of its
// own region were given with `--tigerbeetle`. `certificates` is null for a connection without TLS.
//
// # Safety
// As `quorate_connect_tls`.
QuorateStatus quorate_connect_to_gateways(uint64_t cluster,
                                          const char *addresses,
                                          const char *certificates,
                                          QuorateClient **client);

// Writes another client to `*chosen`, whose reads go to the nearest node and see every write that was answered `age_ms`
// before; with 0 a quorum confirms each read. Each of the two clients has to be closed.
//
// # Safety
// `client` is null or not closed yet; `chosen` is null or valid for writing a pointer.
QuorateStatus quorate_with_freshness(const QuorateClient *client,
                                     uint32_t age_ms,
                                     QuorateClient **chosen);

// Writes another client to `*chosen`, whose writes are answered when they are durable on this many nodes.
//
// # Safety
// `client` is null or not closed yet; `chosen` is null or valid for writing a pointer.
QuorateStatus quorate_with_copies(const QuorateClient *client,
                                  uint32_t copies,
                                  QuorateClient **chosen);

// Writes another client to `*chosen`, whose writes are answered when they are durable on this node, too.
//
// # Safety
// `client` is null or not closed yet; `chosen` is null or valid for writing a pointer.
QuorateStatus quorate_with_copy_on(const QuorateClient *client,
                                   uint32_t node,
                                   QuorateClient **chosen);

// As `quorate_connect`, over TLS. `certificates` is the folder that `quorate cert add client NAME` made, with `cert.pem`,
// `key.pem` and `nodes.pem`; files that are exchanged in it later are taken up. `Invalid` if they cannot be used:
// `quorate_last_error` says why.
//
// # Safety
// `addresses` and `certificates` are null or strings that end with a zero; `client` is null or points to where a pointer may be
// written.
QuorateStatus quorate_connect_tls(uint64_t cluster,
                                  const char *addresses,
                                  const char *certificates,
                                  QuorateClient **client);

#ifdef __cplusplus
}  // extern "C"
#endif  // __cplusplus

#endif  /* QUORATE_H */

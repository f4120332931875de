/* A chain over two groups within a credit limit, and the reads that TigerBeetle lacks: books ADDRESSES */

#include <assert.h>
#include <string.h>

#include "quorate.h"

#define OK(call) assert((call) == QUORATE_STATUS_OK)
#define TIMEOUT_MS 120000
#define CREATED 4294967295u

static QuorateClient *client;
static QuorateResult results[4];

/* Account 1 pays account 2 in ledger 1, and 3 pays 4 in ledger 2. */
static void pay(uint64_t id) {
    QuorateTransfer chain[2];
    memset(chain, 0, sizeof chain);
    for (uint32_t at = 0; at < 2; at++) {
        chain[at].id.low = id + at;
        chain[at].debit_account_id.low = 1 + 2 * at;
        chain[at].credit_account_id.low = 2 + 2 * at;
        chain[at].amount.low = 40 + at;
        chain[at].ledger = 1 + at;
        chain[at].code = 1;
    }
    chain[0].flags = 1; /* linked */
    OK(quorate_create_transfers(client, chain, 2, results, TIMEOUT_MS));
}

int main(int argc, char **argv) {
    assert(argc == 2);
    OK(quorate_connect(5, argv[1], &client));
    QuorateAccount accounts[4];
    memset(accounts, 0, sizeof accounts);
    for (uint32_t at = 0; at < 4; at++) {
        accounts[at].id.low = 1 + at;
        accounts[at].ledger = 1 + at / 2;
        accounts[at].code = 1;
    }
    accounts[2].flags = 2; /* debits_must_not_exceed_credits */
    OK(quorate_create_accounts(client, accounts, 4, results, TIMEOUT_MS));
    pay(10);
    assert(results[0].status == 1 /* linked_event_failed */ && results[1].status == 54 /* exceeds_credits */);

    QuorateCreditLimit limit = {.id = {99, 0}, .account_id = {3, 0}, .amount = {50, 0}, .ledger = 2};
    OK(quorate_set_credit_limits(client, &limit, 1, results, TIMEOUT_MS));
    pay(20);
    assert(results[0].status == CREATED && results[1].status == CREATED);
    uint64_t paid_at = results[0].timestamp;

    size_t found;
    QuorateCreditLimitFilter of_account = {.account_id = {3, 0}, .limit = 1};
    memset(&limit, 0, sizeof limit);
    OK(quorate_credit_limits(client, &of_account, &limit, 1, &found, TIMEOUT_MS));
    assert(found == 1 && limit.amount.low == 50);

    QuorateMoment moments[2] = {{{2, 0}, paid_at - 1, 0}, {{2, 0}, paid_at, 0}};
    QuorateBalanceAt balances[2];
    OK(quorate_balances_at(client, moments, 2, balances, &found, TIMEOUT_MS));
    assert(found == 2 && balances[0].credits_posted.low == 0 && balances[1].credits_posted.low == 40);

    QuorateSumsFilter period = {.account_id = {4, 0}, .limit = 1};
    QuorateSums sums;
    OK(quorate_account_sums(client, &period, &sums, 1, &found, TIMEOUT_MS));
    assert(found == 1 && sums.credits_posted.low == 41);

    QuorateTransferFilter large = {.query = {.limit = 4}, .amount_min = {41, 0}};
    QuorateTransfer rows[4];
    OK(quorate_find_transfers(client, &large, rows, 4, &found, TIMEOUT_MS));
    assert(found == 1 && rows[0].amount.low == 41 && rows[0].id.low == 21);
    quorate_close(client);
    return 0;
}

/* Details go into the ledger and come back. The argument is a node's address. */
#include "quorate.h"
#include <assert.h>
#include <string.h>

#define OK(call) assert((call) == QUORATE_STATUS_OK)

int main(int count, char **arguments) {
    static QuorateStoredDetails stored[2];
    QuorateClient *client;
    QuorateResult results[2];
    assert(count == 2);
    OK(quorate_connect(5, arguments[1], &client));

    QuorateLedger euro = {.ledger = 979, .scale = 2, .currency = "EUR", .name = "Euro"}, read;
    OK(quorate_define_ledger(client, &euro, results, 60000));
    OK(quorate_ledger_definition(client, 979, &read, 60000));
    assert(read.scale == 2 && !strcmp(read.name, "Euro") && !strcmp(read.currency, "EUR"));

    QuorateU128 ids[2] = {quorate_id_of_name("abc"), quorate_id_of_name("shop")};
    assert(ids[0].high == 0x6437b3ac38465133);
    QuorateAccount accounts[2] = {{.id = ids[0], .ledger = 979, .code = 1}, {.id = ids[1], .ledger = 979, .code = 1}};
    QuorateDetails details[2] = {{.attachment = (const uint8_t *)"one", .attachment_size = 3}, {0}};
    OK(quorate_create_accounts_with(client, accounts, details, 2, results, 60000));
    OK(quorate_replace_attachment(client, ids[1], 979, (const uint8_t *)"four", 4, results, 60000));
    OK(quorate_account_attachments(client, ids, 2, stored, 60000));
    assert(!memcmp(stored[0].attachment, "one", 4) && stored[1].attachment_size == 4);

    QuorateTransfer hold = {.id = {.low = 9001}, .debit_account_id = ids[0], .credit_account_id = ids[1],
                            .amount = {.low = 5}, .ledger = 979, .code = 1, .flags = 2};
    QuorateTransfer holds[2] = {hold, hold};
    holds[1].id.low++;
    details[0].value_date = 7;
    details[0].debit_version = details[1].debit_version = quorate_account_version(&accounts[0]);
    assert(quorate_create_transfers_with(client, holds, NULL, 2, results, 60000) == QUORATE_STATUS_INVALID);
    OK(quorate_create_transfers_with(client, holds, details, 2, results, 60000));
    assert(results[0].status == 0xFFFFFFFF && results[1].status == 1012);
    OK(quorate_transfer_details(client, holds, 2, stored, 60000));
    assert(stored[0].hold == 1 && stored[0].value_date == 7 && stored[0].balances[0].debits_pending.low == 5);
    assert(stored[0].attachment_size == 3 && stored[1].attachment_size == 0);

    QuorateAccountFilter filter = {.account_id = ids[0], .limit = 2, .flags = 3};
    size_t found;
    OK(quorate_open_holds(client, &filter, holds, 2, &found, 60000));
    assert(found == 1 && holds[0].id.low == 9001);
    quorate_close(client);
    return 0;
}

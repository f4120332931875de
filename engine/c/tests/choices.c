/* Clients of gateways and clients with demands see each other's accounts. Arguments: node, gateway, certificates. */
#include "quorate.h"

#include <assert.h>

static void writes_and_reads(QuorateClient *writer, QuorateClient *reader, uint64_t id) {
    QuorateAccount account = {.id = {.low = id}, .ledger = 1, .code = 1}, read;
    QuorateResult result;
    size_t found = 0;
    assert(quorate_create_accounts(writer, &account, 1, &result, 60000) == QUORATE_STATUS_OK);
    assert(quorate_lookup_accounts(reader, &account.id, 1, &read, &found, 60000) == QUORATE_STATUS_OK);
    assert(found == 1 && read.id.low == id);
}

int main(int count, char **arguments) {
    QuorateClient *plain, *gateway, *fresh, *safe;
    assert(count == 4);
    assert(quorate_connect_tls(5, arguments[1], arguments[3], &plain) == QUORATE_STATUS_OK);
    assert(quorate_connect_to_gateways(5, arguments[2], arguments[3], &gateway) == QUORATE_STATUS_OK);
    assert(quorate_with_copies(plain, 2, &safe) == QUORATE_STATUS_INVALID);
    assert(quorate_with_freshness(gateway, 0, &fresh) == QUORATE_STATUS_INVALID);
    assert(quorate_with_freshness(NULL, 0, &fresh) == QUORATE_STATUS_INVALID);
    assert(quorate_with_freshness(plain, 0, &fresh) == QUORATE_STATUS_OK);
    assert(quorate_with_copy_on(plain, 1, &safe) == QUORATE_STATUS_OK);
    quorate_close(plain);
    writes_and_reads(gateway, fresh, 71);
    writes_and_reads(safe, gateway, 72);
    quorate_close(gateway);
    quorate_close(fresh);
    quorate_close(safe);
    return 0;
}

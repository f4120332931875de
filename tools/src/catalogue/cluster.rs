//! The errors E4xxx, which concern the network and the cluster.

use super::entries;

entries! {
    CANNOT_LISTEN { code: "E4001", title: "the node cannot listen on its address", exit: Failed,
        fix: ["choose a free range of ports: core k listens on the node's port + k",
              "ss -ltnp shows who listens on a port"],
        explanation: "The address is in use, does not belong to this machine, or has a port that is reserved for privileged \
            processes. A node needs one port for each of its cores. The ports are consecutive, and begin with the port that \
            was given to quorate format." }
    NOBODY_ANSWERS { code: "E4002", title: "no node answers", exit: Unhealthy,
        fix: ["check the addresses, and check on those machines that the nodes are running",
              "if quorate status answers, look there for old rows that are lost or out of reach, which the request may need"],
        explanation: "None of the given addresses accepted a connection and finished the handshake in time. A refused connection \
            means that nothing listens there; no answer points to a firewall or a machine that is down. The message \
            lists the result for each address." }
    WRONG_CLUSTER { code: "E4003", title: "the other end belongs to another cluster", exit: Failed,
        fix: ["check the address list and --cluster on both sides"],
        explanation: "Both ends name their cluster in the handshake, and the two numbers differ. The connection is closed \
            before any other message, so a test cluster that connects to a production address by mistake does no harm there." }
    WRONG_VERSION { code: "E4004", title: "the other end uses another protocol version", exit: Failed,
        fix: ["run the same release on both ends; after quorate cluster upgrade, nodes with an older version are refused"],
        explanation: "The two ends have no protocol version in common. The connection was closed in the handshake, before any \
            request was sent. Both ends continue to serve others." }
    DEGRADED { code: "E4005", title: "the cluster is degraded", exit: Unhealthy,
        fix: ["bring the missing nodes back; quorate status names them and the groups they affect"],
        explanation: "Some replicas do not answer, so the cluster tolerates fewer failures than planned. While a group has a \
            quorum, it keeps serving requests and every acknowledged transfer is safe. Without a quorum its requests wait, \
            and quorate status calls the cluster unavailable." }
    BUSY { code: "E4006", title: "the node is busy", exit: Failed,
        fix: ["retry with exponential backoff, or reduce the load"],
        explanation: "A bounded queue is full, because requests arrive faster than they are carried out. The request was not \
            accepted, so repeating it after a pause is safe." }
    LAYOUT_DIFFERS { code: "E4007", title: "the other end has another layout of the cluster", exit: Failed,
        fix: ["format the nodes of one cluster with the same --nodes, --cores, --groups and limits",
              "in a restored cluster, restore every node with the same --at, or prepare it with quorate format --join",
              "run the same release on all nodes:  quorate --version"],
        explanation: "In the handshake both ends send a digest of everything on which replicas must agree: members, cores, \
            groups, limits, and the version of the rules for applying entries. The digests differ, so the nodes would assign \
            groups to different cores or apply an entry differently. The connection is closed before any other message." }
    NO_HISTORY { code: "E4008", title: "the group's log cannot be read", exit: Failed,
        fix: ["quorate status  shows whether the nodes answer; then try again, with more --timeout",
              "quorate backup verify --cold <address>  checks what is stored"],
        explanation: "Old entries are read from a node's log, from its sealed segments, or from the object store. If one \
            node's copy is damaged or the store does not answer it in time, the other nodes are tried until the timeout. \
            Entries that have expired or were never archived do not cause this error, and are reported as gaps." }
    TLS_FORGOTTEN { code: "E4009", title: "the node had TLS before and is started without it", exit: Usage,
        fix: ["give --tls DIR (or QUORATE_TLS) as before",
              "or, if that is intended, delete the file tls in the data folder"],
        explanation: "A node that was once started with --tls records this in its data folder and refuses to start without \
            the flag, because a forgotten flag would open its ports to everybody. Once that record is deleted it starts without \
            TLS, and can then connect only to nodes that accept plain connections." }
    CERTIFICATE { code: "E4010", title: "the certificate cannot be used", exit: Failed,
        fix: ["quorate cert list DIR  shows the certificates' holders and dates",
              "quorate cert renew DIR/node-1  makes a new one under the same name"],
        explanation: "A folder for --tls contains cert.pem, key.pem, nodes.pem and clients.pem. The certificate names its \
            holder in one URI, such as spiffe://DOMAIN/quorate/CLUSTER/node/ID. For other holders the URI ends with client, \
            auditor or operator and a name. The certificate must match its key, be signed by the authority for its role, and \
            name the node that uses it. Only the owner and the group of key.pem may have permission to read it. The names \
            tls.crt, tls.key and ca.crt of a Kubernetes secret are accepted in place of the first three files. A node also \
            needs clients.pem, with another authority, so that nobody who may request a client's certificate can become a node." }
    CERTIFICATE_REFUSED { code: "E4011", title: "the connection cannot be secured", exit: Failed,
        fix: ["quorate cert list DIR  shows whether a certificate has expired",
            "the node's log names the reason why it refused a certificate",
            "a node without TLS admits only root, its own user and those in its --tigerbeetle-users"],
        explanation: "Connections use mutual TLS: each end checks the domain, cluster, authority, validity period and role \
            of the other's certificate. Either one end refused the other, or only one of them uses TLS. A node gives an \
            unauthenticated client few details, but writes the full reason to its own log." }
    NO_ACCOUNT { code: "E4012", title: "there is no such account", exit: Failed,
        fix: ["check the id; in hexadecimal it begins with 0x",
            "if you gave a name with @, the id above is its hash; check its spelling, also its upper and lower case",
            "quorate changes  lists the transfers with the ids of their accounts"],
        explanation: "An account is identified by the id with which it was created, written in decimal or in hexadecimal \
            with 0x. No group of the cluster has an account with this id. Nothing was changed. An account that was created \
            after the requested time does not cause this error, and is shown as created later." }
    IMPORT_INTO_OTHERS { code: "E4013", title: "the cluster holds data that was not imported from this source", exit: Failed,
        fix: ["import into an empty cluster, which quorate format creates",
            "if you are resuming an import, check --source and --from-cluster"],
        explanation: "Imported accounts and transfers keep their timestamps, and timestamps must always increase. A cluster \
            that already has other accounts or transfers therefore cannot import a history. Nothing was changed. An \
            interrupted import resumes if it is started again with the same source." }
    IMPORT_STOPPED { code: "E4014", title: "the import cannot continue", exit: Failed,
        fix: ["fix the cause, then run the same command again: it resumes where it stopped"],
        explanation: "The cause names the account or transfer that could not be imported, and the status with which the \
            ledger rejected it. Everything before it has been imported and is kept. The source was only read, so \
            applications can continue to use it." }
    IMPORT_DIFFERS { code: "E4015", title: "not every account is equal after the import", exit: Failed,
        fix: ["if TigerBeetle took writes during the import, stop its clients and run the same command again",
            "otherwise keep using TigerBeetle, and report a bug with the accounts that the cause names"],
        explanation: "At the end of an import, the balances, flags, user data and timestamp of every account in the source \
            are compared with those in the new cluster. Some accounts differ. The usual reason is an application that still \
            writes to the source. Do not switch over before the command ends without this error." }
    SOURCE_IN_USE { code: "E4016", title: "the source of the import is still taking writes", exit: Failed,
        fix: ["stop all applications that write to TigerBeetle, then run the same command again",
            "or copy the history so far, without the final comparison:  --ahead"],
        explanation: "An import ends with a comparison of all accounts, which requires that the source does not change. The \
            import caught up with the source several times, and found new transfers each time. The data that was copied is \
            kept, and a later run continues from there." }
    LIMIT_REFUSED { code: "E4017", title: "the credit limit was not set", exit: Failed,
        fix: ["check the account's id, and give its ledger with --ledger",
            "account_is_unlimited means that the account was created without a flag that limits its balance, so it needs no credit"],
        explanation: "The ledger rejected the change with the status in the message, which docs/reference/statuses.md explains in its \
            section on credit limits. Nothing was changed. Only accounts with the flag debits_must_not_exceed_credits or \
            credits_must_not_exceed_debits have a credit limit, and those flags are set when an account is created." }
    LIMITS_FIXED { code: "E4018", title: "the group cannot report or raise its limits", exit: Failed,
        fix: ["give the addresses of a cluster that runs the ledger"],
        explanation: "Only the built-in ledger has limits on its accounts and transfers. This group runs another state machine, \
            which a program that embeds the engine has supplied. Nothing was changed in this group." }
    ORDER_REFUSED { code: "E4040", title: "the members cannot be changed in this way", exit: Failed,
        fix: ["show the members and the state of the latest change:  quorate cluster members"],
        explanation: "The membership change is not valid for the current cluster, and the cause says why. Nodes are \
            identified by their ids, and the id of a removed node is never used again. If two changes are requested at the \
            same time, one is refused. Clients are served as before." }
    NOT_UPGRADED { code: "E4041", title: "the cluster is not upgraded", exit: Failed,
        fix: ["install the newer version on one node at a time, then run:  quorate cluster upgrade",
            "if a node is permanently lost:  quorate cluster upgrade --without NODE"],
        explanation: "A cluster uses only the formats and operations of the version that formatted it until quorate cluster upgrade \
            raises its level. Until then a downgrade is possible. Raising the level requires that every node answers and \
            runs a version that supports the new level. Nothing was changed." }
    ORDER_UNFINISHED { code: "E4042", title: "the change is not complete yet", exit: Failed,
        fix: ["start the nodes that the cause names, if any, and run the same command again",
            "or cancel the addition of a node:  quorate cluster members --remove NODE"],
        explanation: "The time given with --timeout has passed. Groups that have already received the change continue with \
            it by themselves. Running the same command again sends it to the other groups and waits again. Do not stop a \
            node that is being removed before the command has succeeded." }
    REASSIGNMENT_REFUSED { code: "E4043", title: "the ledgers cannot be given to that group", exit: Failed,
        fix: ["show which group has each ledger:  quorate cluster assign"],
        explanation: "A split gives some ledgers of one group to a new group, and an assignment gives ledgers without \
            accounts to a group that exists. The cause says why this one is impossible. Nothing was changed." }
    REASSIGNMENT_UNFINISHED { code: "E4044", title: "the split or the assignment is not complete yet", exit: Failed,
        fix: ["start the nodes that  quorate status  misses, and run the same command again"],
        explanation: "The time given with --timeout has passed. The nodes complete an accepted split or assignment by \
            themselves, as soon as group 0 and both groups concerned have a majority. Running the command again only waits." }
    GROUPS_CHANGED { code: "E4045", title: "the group does not exist, or its ledgers have just changed", exit: Failed,
        fix: ["list the groups with  quorate cluster assign,  and run the command again"],
        explanation: "A command that reads several groups stops if one of them is split meanwhile, because it would miss the \
            ledgers of the new group. The next run finds the new group by itself." }
    NO_LEDGER { code: "E4046", title: "the cluster does not keep the built-in ledger", exit: Failed,
        fix: ["check the addresses, or use the application's own client"],
        explanation: "This command reads or changes accounts, transfers, ledgers or rules, and the cluster runs an application \
            with a state machine of its own. Nothing was sent to its groups. The commands status, cluster members, \
            cluster rebalance, cluster upgrade and debug work with any application." }
    MAP_NOT_EVERYWHERE { code: "E4060", title: "not every node is known to have this map of regions", exit: Failed,
        fix: ["copy the map to the node that the cause names, wait for `quorate status --bank --until same-map`, then run the same command again",
            "if that node is permanently lost, remove it from its cluster:  quorate cluster members --remove NODE"],
        explanation: "A node with an older map still accepts payments and decisions from a surviving node of a cluster that \
            has been replaced. A reconciliation therefore begins only when every node of every region reports the clusters \
            and the `succeeds` of the given map. The maps may differ in anything else. Nothing was changed." }
    RECONCILIATION_STOPPED { code: "E4061", title: "a region did not answer during the reconciliation", exit: Failed,
        fix: ["check that region with quorate status, then run the same command again"],
        explanation: "Any group may have posted a payment that the others lack, so no payment is voided or booked without \
            the answers of all groups. The payments that were settled before the failure stay settled, and a repetition \
            books nothing twice. Every node must run a version that has this command." }
    SOURCE_EMPTY { code: "E4085", title: "the source of the import is empty", exit: Unhealthy,
        fix: ["check that --source and --from-cluster name the TigerBeetle cluster that your applications use"],
        explanation: "The source answers, but it has no account. An import would copy nothing, and its comparison of \
            the balances would prove nothing, so it does not report success. Nothing was changed in either cluster." }
    NO_TRANSFER { code: "E4100", title: "there is no such transfer", exit: Failed,
        fix: ["check the id; in hexadecimal it begins with 0x",
            "if you gave a name with @, the id above is its hash; check its spelling, also its upper and lower case",
            "quorate account statement ACCOUNT  lists the transfers of an account with their ids"],
        explanation: "No group of the cluster has a transfer with this id. A transfer that the ledger has refused is not \
            stored, although its id may be spent. If the command that made it had no answer, repeat that command with the same id." }
    RULES_REFUSED { code: "E4110", title: "the cluster cannot take this version of the rules", exit: Failed,
        fix: ["see what is missing with  quorate rules check FILE"],
        explanation: "A version must name this cluster and have the next number. Two approvers of the version before must have \
            signed it, and the present nodes and stores must obey its residency. The cluster's rules are unchanged." }
    RULES_UNREADABLE { code: "E4111", title: "the cluster does not answer questions about rules", exit: Failed,
        fix: ["run  quorate cluster upgrade  once every node runs this version",
            "use an auditor's certificate; without TLS, the client `local` needs the right to read all ledgers"],
        explanation: "The audit trail and the explanations of refusals concern all ledgers, so a client \
            whose rights are limited to some of them cannot read those. Nothing was changed." }
    TRAIL_TAMPERED { code: "E4112", title: "the audit trail has been tampered with", exit: Unhealthy,
        fix: ["keep the output and copies of the data folders, and compare the nodes with  quorate status",
            "check that the checkpoint is one of this cluster, and that the cluster was not restored to an earlier time"],
        explanation: "Each record of a group names the hash of the one before, and a checkpoint names the newest record of \
            every group at its time. A record that was altered or removed breaks the hash chain. If somebody rewrites \
            all later hashes too, the newest record no longer matches the checkpoint." }
    NOT_RECORDED { code: "E4113", title: "the audit trail has no such record", exit: Failed,
        fix: ["check the number; in a linked chain, ask for the event whose status is not linked_event_failed",
            "if another region has refused a payment, ask that region's officers"],
        explanation: "The audit trail has the versions of the rules, and the refusals by a rule or for a missing right. An \
            event that the ledger has refused for another reason, such as a lack of funds, is explained by its status alone. \
            A refusal that has left its id usable is found only among the newest records of a group; `quorate rules log` has all." }
    COPY_FORBIDDEN { code: "E4114", title: "the rules forbid a copy of the ledger here", exit: Failed,
        fix: ["give this machine's site with --location, and run the command at a site that the rules list"],
        explanation: "The residency in the rules also holds for standbys, restores and exports. A standby that has saved a \
            state keeps it, so delete its folder if it may not stay here. To permit the copy, put a version of the rules that allows it." }
}

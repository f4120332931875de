//! E4xxx: the network and the cluster.

use super::entries;

entries! {
    CANNOT_LISTEN { code: "E4001", title: "the node cannot listen on its address", exit: Failed,
        fix: ["choose a free range of ports: core k listens on the node's port + k",
              "ss -ltnp shows who listens on a port"],
        explanation: "The address is in use, does not belong to this machine, or its port is reserved for privileged processes. A \
            node needs as many consecutive ports as it has cores, beginning with the port given at format." }
    NOBODY_ANSWERS { code: "E4002", title: "no node answers", exit: Unhealthy,
        fix: ["check the addresses, and on their machines that the nodes run"],
        explanation: "None of the given addresses accepted a connection and finished the handshake in time. A refused connection \
            means that nothing listens there; no answer points to a firewall or a machine that is down. The message \
            lists the result for each address." }
    WRONG_CLUSTER { code: "E4003", title: "the other end belongs to another cluster", exit: Failed,
        fix: ["check the address list and --cluster on both sides"],
        explanation: "In the handshake both ends name their cluster, and the two differ. The connection is closed before any \
            message, so nodes of a test cluster that dial a production address by mistake do no harm there." }
    WRONG_VERSION { code: "E4004", title: "the other end uses another protocol version", exit: Failed,
        fix: ["run the same release on both ends; after quorate upgrade, nodes with an older program are refused"],
        explanation: "The two ends have no protocol version in common. The connection was closed in the handshake, before any \
            request was sent. Both ends continue to serve others." }
    DEGRADED { code: "E4005", title: "the cluster is degraded", exit: Unhealthy,
        fix: ["bring the missing nodes back; quorate status names them and the groups they affect"],
        explanation: "Some group has no leader, or fewer replicas answer than the cluster has, so it tolerates fewer failures than \
            planned. With a quorum every acknowledged transfer is safe and service continues; without one, the group's \
            requests wait." }
    BUSY { code: "E4006", title: "the node is busy", exit: Failed,
        fix: ["try again after a pause that grows with each refusal, or offer less load"],
        explanation: "A bounded queue is full, because requests arrive faster than they are carried out. The request was not \
            accepted, so repeating it after a pause is safe." }
    LAYOUT_DIFFERS { code: "E4007", title: "the other end has another layout of the cluster", exit: Failed,
        fix: ["format the nodes of one cluster with the same --nodes, --cores, --groups and limits",
              "run the same release on all nodes:  quorate --version"],
        explanation: "In the handshake both ends send a digest of what replicas must agree about: members, cores, groups, limits, \
            and the version of the rules by which entries become state. The two differ, so the nodes would place groups \
            differently, or apply an entry differently. The connection is closed before any message." }
    NO_HISTORY { code: "E4008", title: "the group's history cannot be read", exit: Failed,
        fix: ["quorate status  shows whether the nodes answer; then try again, with more --timeout",
              "quorate cold verify --cold <address>  checks what is stored"],
        explanation: "Old entries are read from the log, from sealed segments of the node, or from the object store. If a node's \
            copy is damaged, or its store does not answer in time, other nodes are asked until the timeout. Entries that \
            no longer exist, because they expired or no history was kept, are not an error: they are reported as gaps." }
    TLS_FORGOTTEN { code: "E4009", title: "the node had TLS before and is started without it", exit: Usage,
        fix: ["give --tls DIR (or QUORATE_TLS) as before",
              "or, if the network is trusted:  --trust-network"],
        explanation: "A node that was once started with --tls records this in its data folder and does not start without it: \
            otherwise a forgotten flag would open its ports to everybody. With --trust-network it starts, and connects \
            to other nodes only if they accept connections without TLS." }
    CERTIFICATE { code: "E4010", title: "the certificate cannot be used", exit: Failed,
        fix: ["quorate cert list DIR  shows the certificates' holders and dates",
              "quorate cert renew DIR/node-1  makes a new one under the same name"],
        explanation: "A folder for --tls has cert.pem, key.pem, nodes.pem and clients.pem. The certificate has one URI, \
            spiffe://DOMAIN/quorate/CLUSTER/node/NUMBER, or client, auditor or operator and a name. It must match its \
            key, be signed by the authority for its kind, and name the node that uses it. Only the owner may have \
            permission to read the key." }
    CERTIFICATE_REFUSED { code: "E4011", title: "the connection cannot be secured", exit: Failed,
        fix: ["quorate cert list DIR  tells whether a certificate has ended",
              "the log of the node names the rule that a certificate breaks"],
        explanation: "Both ends of a connection show a certificate, and each judges that of the other: domain and cluster, \
            authority, dates, and role. One of them refused, or only one of them speaks TLS. A node tells strangers \
            little, and its log the whole reason." }
    NO_ACCOUNT { code: "E4012", title: "there is no such account", exit: Failed,
        fix: ["check the number; in hexadecimal it begins with 0x",
              "quorate changes  shows the accounts that something happened to"],
        explanation: "An account is known by the number that it was created with, in decimal, or in hexadecimal with 0x \
            in front. All groups of the cluster were asked, and none has it. Nothing was changed. An account that was \
            created only after the moment that was asked for is no error: it is told as such." }
    IMPORT_INTO_OTHERS { code: "E4013", title: "the cluster holds something that was not imported from there", exit: Failed,
        fix: ["import into an empty cluster:  quorate format  makes one",
              "check --from and --from-cluster, if this is an import that goes on"],
        explanation: "Imported accounts and transfers keep their timestamps, and those must rise. So a cluster that has other \
            accounts or transfers cannot take a history over. Nothing was changed. An import that was interrupted goes on \
            if it is started again with the same source." }
    IMPORT_STOPPED { code: "E4014", title: "the history cannot be taken over as it is", exit: Failed,
        fix: ["do what the cause says, then run the same command again: it goes on where it stopped"],
        explanation: "The cause names the account or transfer that could not be taken over, and the ledger's status for it. What \
            happened before it is taken over and stays. The source was only read: programs can go on using it." }
    IMPORT_DIFFERS { code: "E4015", title: "not every account is equal after the import", exit: Failed,
        fix: ["if TigerBeetle was written to meanwhile, stop its clients and run the same command again",
              "else keep using TigerBeetle, and report the accounts that the cause names"],
        explanation: "At the end every account of the source is looked up in the new cluster and compared: balances, flags, user \
            data, timestamp. Some differ. The usual reason is a program that still writes to the source. Do not switch over \
            before the command ends without this error." }
    SOURCE_IN_USE { code: "E4016", title: "the cluster that is imported is still written to", exit: Failed,
        fix: ["stop all programs that write to TigerBeetle, then run the same command again",
              "or take over what there is, without a comparison:  --ahead"],
        explanation: "An import ends with a comparison of all accounts, and that needs a source that stands still. It was caught \
            up with several times, and each time something had been added. What was taken over stays, and a later run \
            goes on from there." }
    LIMIT_REFUSED { code: "E4017", title: "the credit limit was not set", exit: Failed,
        fix: ["look the account up, and give its ledger with --ledger",
              "account_is_unlimited: the account was created without a flag that limits it, and needs none"],
        explanation: "The ledger answered the change with the status in the message; docs/ledger.md lists them under \
            set_credit_limits. Nothing was changed. Only accounts with the flag debits_must_not_exceed_credits or \
            credits_must_not_exceed_debits have a credit limit; flags are chosen when an account is created." }
    LIMITS_FIXED { code: "E4018", title: "the group cannot tell or raise its limits", exit: Failed,
        fix: ["install this version on every node, then:  quorate upgrade"],
        explanation: "All replicas of a group must agree on when a table is full. So limits can be raised only once every node \
            runs a program that knows how, and the cluster was upgraded to level 2. Nothing was changed in this group." }
    ORDER_REFUSED { code: "E4040", title: "the members cannot be changed in this way", exit: Failed,
        fix: ["see who the members are, and what was last ordered:  quorate members"],
        explanation: "The change does not fit the cluster as it is; the cause says why. Nodes are known by their numbers, and \
            the number of a removed node is never used again. Of two orders that are given at the same time, one is refused. \
            Clients are served as before." }
    NOT_UPGRADED { code: "E4041", title: "the cluster is not upgraded", exit: Failed,
        fix: ["install the newer program on one node after the other, then run:  quorate upgrade",
              "if a node is lost for good:  quorate upgrade --without NODE"],
        explanation: "A cluster keeps the formats and operations of the program that formatted it until quorate upgrade \
            raises its level, so that going back is possible. That needs every node to answer with a program that knows \
            the level. Members change from level 2 on. Nothing was changed." }
    ORDER_UNFINISHED { code: "E4042", title: "the change is not complete yet", exit: Failed,
        fix: ["start the nodes that are waited for, and run the same command again",
              "or call a newcomer off:  quorate members --remove NODE"],
        explanation: "The time given with --timeout is over. Groups that have the order go on with it by themselves; the \
            same command gives it to the others and waits again. Do not stop a node that is being removed before the \
            command has succeeded." }
}

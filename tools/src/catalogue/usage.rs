//! The errors E1xxx, which concern the command line and the configuration.

use super::entries;

entries! {
    COMMAND_LINE { code: "E1001", title: "the command line cannot be understood", exit: Usage,
        fix: ["quorate --help lists the commands, and quorate <command> --help shows their flags with examples"],
        explanation: "A command, a flag or a value is unknown, or a required one is missing. Nothing was changed. Flags may also \
            come from environment variables, which --help names: a wrong value there is reported in the same way." }
    VALUES_CONTRADICT { code: "E1002", title: "two settings contradict each other", exit: Usage,
        fix: ["change one of the two; quorate <command> --help explains both"],
        explanation: "Each value is valid by itself, but they cannot be used together. Examples are a node that is missing \
            from --nodes, and a benchmark with fewer clients than groups. Nothing was changed." }
    CONFIGURATION { code: "E1003", title: "the configuration cannot be used", exit: Usage,
        fix: ["correct the named key; an unknown key is refused so that a typing error cannot go unnoticed"],
        explanation: "A configuration file cannot be read, is not valid TOML, or has an unknown key or a value out of range. The \
            message names the file and the key. The node does not start with an incomplete configuration." }
    UNKNOWN_CODE { code: "E1004", title: "there is no error with that code", exit: Usage,
        fix: ["quorate explain lists all codes"],
        explanation: "A code is the letter E and four digits, and is printed in brackets after the word error. An unknown \
            code may come from a newer version, so run quorate explain with the binary that printed it." }
    UNKNOWN_TOPIC { code: "E1005", title: "there are no examples on that topic", exit: Usage,
        fix: ["quorate examples lists the topics"],
        explanation: "Examples are grouped by topic and built into the binary, so that they fit its version. Without a topic, \
            quorate examples prints all of them." }
    GATEWAY_OPEN { code: "E1006", title: "the gateway for TigerBeetle clients would be open to others", exit: Usage,
        fix: ["listen on the loopback:  --tigerbeetle 127.0.0.1:3000",
              "or, behind a firewall that admits only your own clients:  --tigerbeetle-anywhere"],
        explanation: "TigerBeetle's client protocol has no authentication and no encryption: anybody who can connect to the port \
            can create accounts and move money, and anybody on the way can read and change everything. So the gateway \
            listens on the loopback only, unless --tigerbeetle-anywhere is given." }
    PORT_OPEN { code: "E1007", title: "the node's port would be open to others", exit: Usage,
        fix: ["make certificates with  quorate cert new,  and start each node with  --tls DIR",
              "or, if everybody who can reach the port may move money:  --trust-network"],
        explanation: "Without TLS, a node cannot tell who connects to its own port, even if its HTTP API demands tokens. \
            Anybody who reaches the port could read the ledger, move money and change the cluster's members. So a node \
            listens beyond the loopback only with --tls, or if its operator declares the network trusted." }
    PROTECTION_FORGOTTEN { code: "E1008", title: "a protection that the node has had is missing", exit: Usage,
        fix: ["give the flag as before", "or, if that is intended, delete the marker file that the message names"],
        explanation: "A node records in its data folder that it has run with --http-tokens, --admin-token-file, \
            --tigerbeetle-users, --map, --cold, --cold-keys or --cold-retention lock:TIME. It refuses to start without that flag \
            later, because an old settings file or a forgotten flag would leave its ports or its data unprotected." }
    ADMIN_TOKEN { code: "E1060", title: "the admin port needs a token", exit: Usage,
        fix: ["make one:  (umask 077; head -c 24 /dev/urandom | base64 > admin.token),  and give --admin-token-file admin.token",
              "or listen on the loopback:  --admin 127.0.0.1:9640"],
        explanation: "The admin port is read-only and shows no accounts, but it does show addresses, settings, load and log \
            lines. It therefore requires a token on any address other than the loopback. Other machines send the token \
            over HTTPS, for which the node needs --tls, unless its network is declared trusted." }
    NO_CLUSTER_NAMED { code: "E1090", title: "the command does not know which cluster to ask", exit: Usage,
        fix: ["give the address of any node:  --addresses 10.0.0.1:4000",
              "or give a node's settings file, as a user who may read its data folder:  --config node.toml"],
        explanation: "A command that talks to a cluster needs the address of one node, and learns the rest from that node. \
            Without an address it reads the settings file that quorate start would read, and takes the cluster's number and \
            the addresses from the data folder that the file names." }
    NOTHING_TO_CHECK { code: "E1095", title: "there are no settings to check", exit: Usage,
        fix: ["name the node's settings file with --config",
              "or remove the # before the settings that should count"],
        explanation: "The settings file is empty or has only comments, so a successful check would say nothing about it. \
            This usually means that the path is wrong, or that the program which writes the file has failed." }
    NO_ROOM { code: "E1096", title: "the logs would fill the disk", exit: Failed,
        fix: ["give quorate format a smaller --preallocate or --segment, or fewer --cores",
              "or free space on the disk, or choose another one"],
        explanation: "Each core has its own log, of at least two segments or the size given with --preallocate. Together \
            the logs may take nine tenths of the free space, because snapshots and chapters need room too. Nothing was written." }
    FILE_REFUSED { code: "E1100", title: "the file cannot be loaded", exit: Usage,
        fix: ["correct the lines that the message names, and check the file with --dry-run"],
        explanation: "A file of accounts or transfers is checked as a whole before its first row is sent, so nothing was \
            booked. Quorate guesses no amount and no id: it refuses a value that has two readings, and a long number that a \
            spreadsheet may have rounded. It also refuses a row that the ledger is certain to refuse, such as a transfer \
            whose account does not exist, because that would spend its id. The message lists up to ten faults." }
    REPORT_TOO_LONG { code: "E1101", title: "the report would be too long", exit: Usage,
        fix: ["ask for a shorter period, or for fewer accounts"],
        explanation: "A statement or a trial balance is built in memory, and may have a million rows. Nothing was printed, \
            and nothing was changed. To process more transfers than that, read them as a stream with quorate changes." }
    HTTP_OPEN { code: "E1102", title: "the HTTP API would be open to others", exit: Usage,
        fix: ["listen on the loopback:  --http 127.0.0.1:8400",
              "or give the node a certificate with --tls, and each client one from  quorate cert add client NAME",
              "or accept tokens with --http-tokens, and add --http-tls or --http-behind-proxy"],
        explanation: "Without TLS, anybody who can connect to the API can move money, and anybody on the way can read and \
            change everything. So it then listens only on the loopback." }
    TOKENS { code: "E1103", title: "the tokens or the certificate of the HTTP API cannot be used", exit: Usage,
        fix: ["correct the file; docs/reference/tokens.md describes it",
              "a new file of tokens comes from  quorate cert token add client NAME --file tokens.toml"],
        explanation: "The file of tokens names an identity provider, or lists the hashes of the cluster's own tokens. The \
            folder in --http-tls has a server certificate and its key." }
    RULES_FILE { code: "E1110", title: "the file of rules cannot be used", exit: Usage,
        fix: ["correct the line that the message names; `quorate examples rules` lists valid files"],
        explanation: "A file of rules is read as a whole before anything is sent, so the cluster's rules are unchanged. An \
            unknown key is refused, because a misspelt condition would otherwise make a rule match more than it should." }
    APPROVAL_FILE { code: "E1111", title: "an approver's key or the signatures cannot be used", exit: Usage,
        fix: ["check the path and its permissions; `quorate rules key FILE` makes a key",
              "delete a damaged file of signatures, and have the approvers sign again"],
        explanation: "An approver's key is an Ed25519 key in PEM. The signatures of in.toml lie in in.toml.sig, one on each \
            line, and approvers who have signed their own copies may join those files. Nothing was changed." }
}

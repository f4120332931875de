//! The errors E3xxx, which concern the data folder and its disk.

use super::entries;

entries! {
    FOLDER_UNUSABLE { code: "E3001", title: "the data folder cannot be used", exit: Environment,
        fix: ["create the folder and give it to the user that runs the node:  install -d -o <user> <folder>"],
        explanation: "The folder does not exist, is a file, or cannot be read or written by this user. Only quorate format \
            creates a data folder. quorate start never does, because a disk that is not mounted would then look like an \
            empty node." }
    NOT_FORMATTED { code: "E3002", title: "the data folder is not formatted", exit: Environment,
        fix: ["quorate format --data-dir <folder> prepares a new node, also after an interrupted format",
            "if the folder held data before, do not format it: the disk may not be mounted"],
        explanation: "The folder has no identity file (quorate.toml). A node that started without its log would have \
            forgotten its votes and the entries that it acknowledged, so quorate start never formats a folder by itself." }
    FOLDER_NOT_EMPTY { code: "E3003", title: "the folder to format is not empty", exit: Failed,
        fix: ["quorate start --data-dir <folder> runs the node in that folder",
              "to make a new node choose another folder; format deletes no data",
              "if the folder has no quorate.toml and no node has ever run in it, remove its files and format it again"],
        explanation: "The folder contains files, perhaps a node and its log, so quorate format leaves it unchanged. An \
            interrupted format can simply be repeated, unless an older version ran it or other files have been added since. \
            To replace a lost disk, format an empty folder with the node's old id." }
    FOLDER_IN_USE { code: "E3004", title: "another process uses the data folder", exit: Failed,
        fix: ["stop the other process (the message names it), or give this node a folder of its own"],
        explanation: "A running node holds a lock on its folder, because two processes that append to one log would destroy it. \
            The lock ends with the process, also after kill -9: there is no stale lock file to delete." }
    FOLDER_TOO_NEW { code: "E3005", title: "the data folder was written by a newer version", exit: Failed,
        fix: ["start the version that wrote it, or a later one"],
        explanation: "The format version of the folder, of a segment or of a group's state is unknown to this binary. Nothing was \
            changed, so the newer version can still use the folder." }
    FOLDER_OF_ANOTHER { code: "E3006", title: "the data folder belongs to another cluster or node", exit: Failed,
        fix: ["check --data-dir, --cluster, and which disk is mounted there:  quorate debug inspect --data-dir <folder>"],
        explanation: "The folder, or the log in it, belongs to a different cluster, node or state machine than the one \
            requested. Running one node's log under another node's id would break the safety of Raft in all its groups." }
    NO_DIRECT_IO { code: "E3007", title: "the file system does not support direct I/O", exit: Environment,
        fix: ["put the data folder on ext4 or XFS on a local disk"],
        explanation: "The file system refused to open a file with O_DIRECT, or refused an aligned write to it. The log \
            normally bypasses the page cache, because after a failed sync the kernel may drop dirty pages and report success \
            on the next sync. Without direct I/O the log uses the page cache, and the node stops at the first write or sync \
            that fails." }
    DISK_FULL { code: "E3008", title: "the disk is full", exit: Failed,
        fix: ["free space on the file system of the data folder, then start the node again"],
        explanation: "The log could not allocate another segment. Segments are allocated before they are used, so no \
            acknowledged entry is affected. All acknowledged entries are durable, and the other requests were answered with \
            the status busy." }
    LOG_DAMAGED { code: "E3009", title: "the log cannot be read as this node's log", exit: Unhealthy,
        fix: ["keep the folder unchanged, and format a new one with the node's id: the node then recovers from its peers",
            "quorate debug inspect --data-dir <folder> shows the extent of the damage"],
        explanation: "Either the log has valid checksums but does not belong to this node, or none of it can be read. Single \
            damaged records do not cause this error. With those the node starts, and the affected groups neither vote nor \
            count towards quorums until they have fetched the lost entries from their peers. quorate status lists such \
            groups, and quorate debug inspect lists the records. An incomplete write at the end of the log is discarded, because \
            it was never acknowledged." }
    DISK_FAILED { code: "E3010", title: "the disk refused a write", exit: Failed,
        fix: ["look for the device in the kernel's log (dmesg), replace it, and format the new disk with the node's number"],
        explanation: "A write or a sync returned an error. The content of the disk is then unknown, and a retry cannot \
            establish it, so the node stops without acknowledging anything that depended on that write. Its groups continue \
            on the other nodes." }
    IDENTITY_DAMAGED { code: "E3011", title: "the data folder's identity is damaged", exit: Unhealthy,
        fix: ["if an address in it was edited, change it back; new addresses are set with:  quorate start --nodes <id>=<host:port>",
              "restore the identity file from a backup of this node, or format a new folder with the node's number"],
        explanation: "The identity file (quorate.toml), which holds the node's id and cluster, fails its checksum. The file \
            must not change after quorate format. Give new addresses to quorate start --nodes, or write them to \
            addresses.toml in the same folder. Without a valid identity the owner of the log is unknown, and a wrong guess \
            could make a node vote twice in one term." }
    FILE_UNREADABLE { code: "E3012", title: "the file or folder to inspect cannot be read", exit: Failed,
        fix: ["check the path, and that this user may read it"],
        explanation: "The path does not exist, this user may not read it, or the disk returned an error. A readable file \
            with damaged content does not cause this error, because quorate debug inspect reports such damage as its result. \
            Nothing was changed." }
    NOT_SEALED { code: "E3013", title: "the file is not a sealed segment", exit: Failed,
        fix: ["quorate debug inspect --data-dir <folder> reads the log's own files",
              "quorate debug inspect integrity <folder> finds the sealed segments below a folder"],
        explanation: "A sealed segment begins with the bytes QUORSEG and ends with a footer that identifies it. This file \
            has neither, so it is another kind of file, or both of its ends are damaged." }
    READER_AHEAD { code: "E3014", title: "the reader of changes is ahead of the ledger", exit: Failed,
        fix: ["if the ledger was restored from a backup: read it again with --first 0, and compare it with what you have processed",
            "if the rules have taken a ledger from this client's right `read`: go on from an earlier change in a ledger that it has kept",
            "if `quorate cluster assign` has given the ledger to another group: begin with --first 0, because that group has all its changes",
              "otherwise check --first, --after, --ledger and --cluster: each group has its own numbers"],
        explanation: "A ledger that is restored from a backup loses its latest changes, and reuses their numbers for new \
            ones. A reader that simply continued would keep changes that no longer exist and would skip the new ones. All \
            lines up to the time of the backup are still valid, and --after accepts the cursor of any of them." }
    EXPORT_FAILED { code: "E3015", title: "the export cannot use its folder", exit: Failed,
        fix: ["correct what the message names, and run the same command again"],
        explanation: "A file of the export cannot be written or read, or another export is using the folder. Every file that \
            the folder shows is complete, and the next export continues after the last one." }
    OUTPUT_FAILED { code: "E3016", title: "the output cannot be written", exit: Failed,
        fix: ["make room where the output goes, or send it elsewhere, and run the command again"],
        explanation: "The file or the device behind standard output has refused a write, so the output is incomplete. The \
            cluster is not affected, and whatever the command has changed there stays changed." }
    CORES_UNCHANGED { code: "E3017", title: "the node's number of cores cannot be changed", exit: Failed,
        fix: ["start the node with no number in --cores, QUORATE_CORES or the settings file, so that it keeps its present cores",
              "or remove the cause that the message names, and start it again"],
        explanation: "A start with a new number of cores copies the logs, and then moves the other files by renaming them. \
            That needs level 6, intact logs, free space for a copy of the logs, and a data folder on one file system. \
            The folder is unchanged." }
    STATE_DAMAGED { code: "E3018", title: "a group's state in memory is damaged", exit: Failed,
        fix: ["start the node again, and test the machine's memory and the disk of --accounts-dir"],
        explanation: "An account no longer matches its checksum, or the state machine keeps refusing a chapter that it has \
            written itself. The node sends no further reply and keeps no snapshot of that state. Its next start rebuilds \
            the state from the snapshot and the log." }
    KEYS_WRONG { code: "E3050", title: "the keys cannot be used", exit: Usage,
        fix: ["for a key file, create it with quorate keys new, let only its owner read it, and give:  --keys file:<path>",
            "for a key service, write a program as docs/reference/security.md describes, and give:  --keys command:<program>",
            "an encrypted folder needs the key that was the newest at its first start or last rotation"],
        explanation: "The value of --keys is invalid, the key provider's content or output has the wrong format, or the \
            provider lacks the key that wrapped this node's keyring. Nothing was changed. If the key was destroyed on \
            purpose, to erase data, this error is expected." }
    KEYS_FORGOTTEN { code: "E3051", title: "the data folder is encrypted", exit: Usage,
        fix: ["start the node with the keys that it had:  --keys file:<path>  or  --keys command:<program>"],
        explanation: "A folder that was once started with --keys stays encrypted. To turn encryption off, replace the \
            folders one node at a time: format an empty folder with the node's id, start it with --keys none, and let \
            it recover from its peers." }
    KEY_PROVIDER_AWAY { code: "E3052", title: "the key provider does not answer", exit: Failed,
        fix: ["test the program as the node's user:  head -c 32 /dev/urandom | base64 | <program> wrap"],
        explanation: "The program given as --keys command:<program> failed, or took more than ten seconds. Its output is not \
            shown, because it may contain keys. A starting node retries until the program answers. A running node needs the \
            program only for the object store." }
    KEYRING_UNUSABLE { code: "E3053", title: "the node's keyring is lost or does not fit its data", exit: Unhealthy,
        fix: ["restore the file keyring from a backup of this node that was made after its last rotation",
              "remove files that were copied from another node: each node has its own data keys",
              "or format a new folder with the node's number: its peers fill it"],
        explanation: "The files keyring and keyring.copy each hold the node's data keys, wrapped by a key of the key \
            provider. One of the two files is enough. Without the right keyring the log and the snapshots cannot be \
            decrypted, so the node does not start." }
    ACCOUNTS_IN_CLEAR { code: "E3054", title: "accounts would reach a disk unencrypted", exit: Usage,
        fix: ["put --accounts-dir on a volume that cryptsetup encrypts; a random key at each boot will do",
              "or leave --accounts-dir out: then accounts stay in memory"],
        explanation: "The kernel writes the pages of the files in --accounts-dir directly, as it does with swap, so --keys \
            cannot encrypt them. These files are not needed after a restart, so the key of the volume does not have to be \
            kept." }
    COPIED_IN_USE { code: "E3055", title: "the data folder is a copy of one that was in use", exit: Failed,
        fix: ["stop the original node with SIGTERM, and copy its folder again; or restore its backup",
              "or, if nothing else is left or the original had crashed before it was copied:  --accept-loss"],
        explanation: "The files of a running node are copied one after the other, so one Raft group may be newer than \
            another, and a chain of linked transfers may be there only in part. In a larger cluster the peers notice such \
            a copy. A copy of a crashed node is sound, but looks the same." }
    EXPORT_IN_CLEAR { code: "E3056", title: "an encrypted ledger would be exported in clear", exit: Usage,
        fix: ["put --out on a volume that cryptsetup encrypts",
              "or, if that folder is protected in another way:  --keys none,  with a backup's keys in --cold-keys"],
        explanation: "The tools that read Parquet files do not have the cluster's keys, so an export is not encrypted. It \
            has all accounts and transfers, and whoever gets the disk with that folder could read them. Nothing was exported." }
    CLUSTER_ENCRYPTED { code: "E3085", title: "the cluster is encrypted, and this node has no keys", exit: Usage,
        fix: ["start the node with the keys of the other nodes:  --keys file:<path>  or  --keys command:<program>",
              "or, to turn encryption off one node at a time:  --keys none"],
        explanation: "This node has no data yet, and would store what its encrypted peers send it without encryption, on \
            its disk and in the object store. It has stopped before it accepted any of their data, and its folder can be \
            used as it is. A restore or a standby that has --cold-keys and no --keys stops for the same reason." }
}

//! E3xxx: the data folder and its disk.

use super::entries;

entries! {
    FOLDER_UNUSABLE { code: "E3001", title: "the data folder cannot be used", exit: Environment,
        fix: ["create the folder and give it to the user that runs the node:  install -d -o <user> <folder>"],
        explanation: "The folder does not exist, is a file, or this user may not read or write it. Only format creates a folder. \
            start never does, because a disk that is not mounted would then look like an empty node." }
    NOT_FORMATTED { code: "E3002", title: "the data folder is not formatted", exit: Environment,
        fix: ["quorate format --data-dir <folder> prepares a new node",
              "if it held data before, stop: the disk may not be mounted"],
        explanation: "The folder has no identity file. A node that starts without its log would have forgotten its votes and \
            acknowledged entries, so start never formats by itself." }
    FOLDER_NOT_EMPTY { code: "E3003", title: "the folder to format is not empty", exit: Failed,
        fix: ["quorate start --data-dir <folder> runs the node in that folder",
              "to make a new node choose another folder; format deletes nothing"],
        explanation: "The folder contains something, perhaps a node and its log, so format does not touch it. After an interrupted \
            format, empty the folder and repeat. To replace a lost disk, format an empty folder with the node's old \
            number." }
    FOLDER_IN_USE { code: "E3004", title: "another process uses the data folder", exit: Failed,
        fix: ["stop the other process (the message names it), or give this node a folder of its own"],
        explanation: "A running node holds a lock on its folder, because two processes that append to one log would destroy it. \
            The lock ends with the process, also after kill -9: there is no stale lock file to delete." }
    FOLDER_TOO_NEW { code: "E3005", title: "the data folder was written by a newer version", exit: Failed,
        fix: ["start the version that wrote it, or a later one"],
        explanation: "The format version of the folder, of a segment or of a group's state is unknown to this binary. Nothing was \
            changed, so the newer version can still use the folder." }
    FOLDER_OF_ANOTHER { code: "E3006", title: "the data folder belongs to another cluster or node", exit: Failed,
        fix: ["check --data-dir, --cluster, and which disk is mounted there:  quorate inspect --data-dir <folder>"],
        explanation: "The folder, or the log in it, belongs to another cluster or node than requested. Running one node's log \
            under another node's name would break the consensus of its groups." }
    NO_DIRECT_IO { code: "E3007", title: "the file system does not support direct I/O", exit: Environment,
        fix: ["put the data folder on ext4 or XFS on a local disk"],
        explanation: "Opening a file with O_DIRECT, or an aligned write to it, was refused. The log bypasses the page cache to \
            know what is on the disk: after a failed sync the page cache may drop dirty pages and report success the \
            next time. Without direct I/O the log uses the page cache, and stops at the first write or sync that fails." }
    DISK_FULL { code: "E3008", title: "the disk is full", exit: Failed,
        fix: ["free space on the file system of the data folder, then start the node again"],
        explanation: "The log could not allocate another segment. Segments are allocated and filled before they are used, so no \
            acknowledged entry is affected: they are durable, and other requests were answered with busy." }
    LOG_DAMAGED { code: "E3009", title: "the log cannot be read as this node's log", exit: Unhealthy,
        fix: ["keep the folder as it is, and format a new one with the node's number: its peers fill it",
              "quorate inspect --data-dir <folder> shows the extent of the damage"],
        explanation: "The log's contents have right checksums but are not this node's, or nothing can be read at all. Damaged \
            records alone do not keep a node from starting: the affected groups neither vote nor count until they have \
            fetched the entries from their peers; quorate status lists the groups, quorate inspect the records. An \
            incomplete end is cut, because it was never acknowledged." }
    DISK_FAILED { code: "E3010", title: "the disk refused a write", exit: Failed,
        fix: ["look for the device in the kernel's log (dmesg), replace it, and format the new disk with the node's number"],
        explanation: "A write or a sync returned an error. What is on the disk is then unknown, and a second try cannot tell, so \
            the node stops and acknowledges nothing that depended on it. Its groups continue on the other nodes." }
    IDENTITY_DAMAGED { code: "E3011", title: "the data folder's identity is damaged", exit: Unhealthy,
        fix: ["if an address in it was edited, change it back; new addresses are set with:  quorate start --nodes <id>=<host:port>",
              "restore the identity file from a backup of this node, or format a new folder with the node's number"],
        explanation: "The file with the node's number and cluster fails its checksum. It never changes after format: new addresses \
            are given to start, or written to addresses.toml beside it. Without it the log's owner is unknown, and a \
            wrong guess could vote twice in one term." }
    FILE_UNREADABLE { code: "E3012", title: "the file or folder to inspect cannot be read", exit: Failed,
        fix: ["check the path, and that this user may read it"],
        explanation: "The path does not exist, this user may not read it, or the disk returned an error. A readable file with \
            damaged content is no such error: inspect reports the damage. Nothing was changed: inspect only reads." }
    NOT_SEALED { code: "E3013", title: "the file is not a sealed segment", exit: Failed,
        fix: ["quorate inspect --data-dir <folder> reads the log's own files",
              "quorate inspect integrity <folder> finds the sealed segments below a folder"],
        explanation: "A sealed segment begins with QUORSEG and ends with an envelope of its own. This file has neither: it is \
            another file, or both its ends are lost." }
    READER_AHEAD { code: "E3014", title: "the reader of changes is ahead of the ledger", exit: Failed,
        fix: ["if the ledger was restored from a backup: read it again with --from 0, and compare it with what you have processed",
              "otherwise check --from, --after, --ledger and --cluster: each group has its own numbers"],
        explanation: "A ledger that is restored from a backup loses its latest changes, and gives their numbers to new ones. A \
            reader that just went on would keep changes that no longer exist and skip the new ones. All lines up to the \
            time of the backup are still valid: --after accepts the cursor of each of them." }
    KEYS_WRONG { code: "E3050", title: "the keys cannot be used", exit: Usage,
        fix: ["a file that only its owner may read, made by quorate keys new:  --keys file:<path>",
              "a program that asks a key service, as in docs/security.md:  --keys command:<program>",
              "an encrypted folder needs the key that was the newest at its first start or last rotation"],
        explanation: "The key provider is wrongly named, does not keep to its format, or lacks the key that wrapped this node's \
            keyring. Nothing was changed. If the key was destroyed on purpose, to erase data, this error is expected." }
    KEYS_FORGOTTEN { code: "E3051", title: "the data folder is encrypted", exit: Usage,
        fix: ["start the node with the keys that it had:  --keys file:<path>  or  --keys command:<program>"],
        explanation: "A folder that was once started with --keys stays encrypted. To do without keys, format an empty folder \
            with the node's number and let its peers fill it, one node after the other." }
    KEY_PROVIDER_AWAY { code: "E3052", title: "the key provider does not answer", exit: Failed,
        fix: ["see what the program says, as the node's user:  head -c 32 /dev/urandom | base64 | <program> wrap"],
        explanation: "The program of --keys command: failed, or took more than ten seconds. Its output is not shown, because it \
            may hold keys. A starting node asks again until it answers. A running node needs it only for the object store." }
    KEYRING_UNUSABLE { code: "E3053", title: "the node's keyring is lost or does not fit its data", exit: Unhealthy,
        fix: ["restore the file keyring from a backup of this node that was made after its last rotation",
              "remove files that were copied from another node: each node has its own data keys",
              "or format a new folder with the node's number: its peers fill it"],
        explanation: "The files keyring and keyring.copy hold the node's data keys, wrapped by the key provider. Either of them \
            is enough. Without the right one, log and snapshots cannot be read, so the node does not start." }
    ACCOUNTS_IN_CLEAR { code: "E3054", title: "accounts would reach a disk unencrypted", exit: Usage,
        fix: ["put --accounts-dir on a volume that cryptsetup encrypts; a random key at each boot will do",
              "or leave --accounts-dir out: then accounts stay in memory"],
        explanation: "The kernel writes the pages of --accounts-dir by itself, as it does with swap, so --keys cannot encrypt \
            them. Nothing there is needed after a restart, so the volume's key need not be kept." }
}

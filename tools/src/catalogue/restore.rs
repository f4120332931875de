//! The errors E62xx, which concern a restore from the object store.

use super::entries;

entries! {
    UNFINISHED { code: "E6201", title: "the data folder is not restored yet", exit: Failed,
        fix: ["quorate backup restore --take-over --data-dir <folder>  finishes it; add the --at of the other nodes",
              "or repeat the quorate backup restore command; it keeps what it has fetched",
              "to give the restore up, delete the folder"],
        explanation: "A restore has begun in this folder and has not finished, or a standby follows a backup in it. Its groups \
            may be incomplete or at different times, so the folder can be neither started nor formatted." }
    TIME_NOT_RESTORED { code: "E6202", title: "the backup cannot restore this time", exit: Failed,
        fix: ["quorate backup ls --cold <address>  lists the times that can be restored"],
        explanation: "A time can be restored if the store has a restore point at or after it, and for every group a snapshot before \
            it and the log in between. The time is older than the retention, is newer than the last restore point, or lies in a \
            gap. A cluster stores restore points only from level 5 on, which quorate cluster upgrade turns on." }
    SAME_CLUSTER { code: "E6203", title: "a restored cluster needs a new number", exit: Usage,
        fix: ["give --cluster a number that no cluster has had; certificates and clients then need that number"],
        explanation: "The restored cluster lacks the last writes of the old one, and nodes of the old one may still run. The \
            number is what keeps nodes, clients and other regions from mistaking one of them for the other." }
    OTHER_BACKUP { code: "E6204", title: "the store has the backup of another cluster", exit: Failed,
        fix: ["check the address in --store; quorate backup ls --cold <address>  shows whose backup a store has"],
        explanation: "The cluster that made the backup is not the one that --from-cluster names. The restore has changed \
            nothing. Each cluster has a folder or a prefix of its own, so the address is probably that of another one." }
    OTHER_RESTORE { code: "E6205", title: "the data folder belongs to another restore", exit: Failed,
        fix: ["repeat the command with the store and the --cores with which it began",
              "or delete the folder, and begin again"],
        explanation: "A repeated restore keeps the files that are in the folder. That is possible only for the backup of the \
            same cluster and for the same number of cores. A copy of the store, another time and other nodes are allowed." }
    ALREADY_RESTORED { code: "E6206", title: "the data folder is restored already", exit: Failed,
        fix: ["quorate start --data-dir <folder>  runs the node",
              "to restore another time, choose an empty folder"],
        explanation: "The restore of this folder has finished, and its node may have taken writes since. A restore never \
            deletes such data. All nodes of the cluster must have been restored to the time that the message names." }
    NO_STANDBY { code: "E6207", title: "the data folder holds no standby", exit: Failed,
        fix: ["check --data-dir, and which disk is mounted there",
              "without a standby, restore with --store, --cluster, --node and --nodes"],
        explanation: "A take-over continues from what quorate backup restore --follow or an interrupted restore has left in the \
            folder, and reads its settings there. This folder is missing or empty, so nothing was done." }
    REPLAY_DIFFERS { code: "E6208", title: "the replayed log does not give the state that the cluster had", exit: Unhealthy,
        fix: ["restore into an empty folder with the version of Quorate that the cluster ran",
              "quorate backup verify --cold <address> --replay  checks the backup; an earlier --at may work"],
        explanation: "Each restore point records the digest of every group, and the restore compares its own result with it. The \
            folder may have followed another cluster with the same number, or a node or this machine has computed wrongly. \
            The folder cannot be started." }
    NEWEST_LOST { code: "E6209", title: "the backup does not reach its newest time", exit: Failed,
        fix: ["if the store is a copy that is still being made, wait for it",
              "quorate backup verify --cold <address>  names the objects to bring back from another copy"],
        explanation: "The store shows that the cluster went on after the newest time that can be restored. A restore \
            without --at would lose those transfers unnoticed, so it is refused. Naming the earlier time accepts the loss." }
    STORE_BEHIND { code: "E6210", title: "the store is older than the standby", exit: Failed,
        fix: ["name a newer copy of the store with --store, or choose one of the two times with --at"],
        explanation: "The standby has applied restore points that this store lacks, so the store is an older copy or has lost \
            objects. The standby may have the only copy of the later transfers. It keeps them, unless --at names an earlier \
            time. All nodes must take over at the same time." }
    OLD_HISTORY_LOST { code: "E6211", title: "the backup lacks old transfers", exit: Unhealthy,
        fix: ["bring the object back from another copy of the store",
              "or give the old transfers up:  --in-place --accept-loss"],
        explanation: "A chapter of the old history is missing, damaged or under a key that was not given, and the store no \
            longer has the log from which it could be made again. Balances are not affected. After a restore with \
            --accept-loss, quorate backup accept-loss names the rows and periods, and lets the new cluster do without them." }
    OTHER_APPLICATION { code: "E6212", title: "the backup belongs to another application", exit: Failed,
        fix: ["restore it with the program that has made it; see docs/embedding.md",
              "or check the address in --store"],
        explanation: "A restore replays the stored log, and only the state machine that has applied this log can do that. The \
            restore points of this store name an application that embeds Quorate with its own rules, while this command has \
            only the built-in ledger. Nothing was changed." }
}

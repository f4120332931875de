//! The errors E6xxx, which concern the object store.

use super::entries;

entries! {
    COLD_ADDRESS { code: "E6001", title: "the object store's address cannot be used", exit: Usage,
        fix: ["a folder:  --cold file:///var/lib/quorate/cold",
              "a bucket:  --cold 's3://bucket/prefix?endpoint=http://127.0.0.1:9000&region=us-east-1'",
              "Google or Azure:  --cold gs://bucket/prefix  or  --cold az://account/container/prefix"],
        explanation: "Sealed segments are stored in a local folder, or in a bucket of S3, Google or Azure. The address \
            must not contain credentials, so that they do not appear in shell histories and process lists. Credentials come \
            from the environment (docs/reference/buckets.md lists the variables) or from the machine's role." }
    COLD_UNREACHABLE { code: "E6002", title: "the object store does not work", exit: Failed,
        fix: ["check the address, the credentials in the environment, and that the bucket exists",
            "if access was denied, the cause names the missing permission: docs/reference/buckets.md lists all of them, with a policy to copy",
            "a bucket that replaces existing objects is refused: use one without versioning",
            "try again later; no data is lost in the meantime"],
        explanation: "The store could not be reached, was busy for too long, or refused the request. Segments that are not \
            uploaded yet stay on the local disk, and their upload is retried with backoff. A local copy is deleted only \
            after the complete segment has been read back from the store." }
    COLD_DAMAGED { code: "E6003", title: "data in the object store is damaged", exit: Unhealthy,
        fix: ["quorate backup verify --cold <address>  lists every damaged object",
              "restore these objects from another copy of the bucket; a replica that still has the segment stores it again once the damaged object is deleted"],
        explanation: "An object fails its checksum, cannot be decrypted with its key, or has content that does not match its \
            name. Quorate never overwrites objects, so the cause is corruption, a truncated copy or a manual change. Damaged \
            data is never returned to a reader." }
    COLD_KEY { code: "E6004", title: "a key of the object store is missing or wrong", exit: Failed,
        fix: ["give the keys of the nodes:  --keys file:<path>  or  --keys command:<program>",
              "or, if the store has a key file of its own:  --cold-keys <file>",
              "each line of the file is a name and 64 hexadecimal digits; the last key encrypts new objects"],
        explanation: "Each object is encrypted with its own data key, which is stored beside it, wrapped by a key from the \
            key file (envelope encryption). Without that key nobody can read the object. If the key was destroyed on \
            purpose, to erase data, this error is expected." }
    COLD_UNKNOWN_SEGMENT { code: "E6005", title: "no such segment in the object store", exit: Failed,
        fix: ["quorate backup ls --cold <address>  lists what is there"],
        explanation: "The group's manifest has no segment with this index. It was never stored, is still on the local disks, or \
            has expired. Other segments of the group are not affected." }
    LOSS_UNCERTAIN { code: "E6020", title: "it is not certain which rows are lost", exit: Failed,
        fix: ["start all nodes, or remove those that will not come back:  quorate cluster members",
              "drop --cold-previous if that store will not answer again",
              "show the lost rows again:  quorate backup accept-loss"],
        explanation: "A cluster gives up only the rows that the group's leader has looked for on every node and in every \
            store, and whose number you have confirmed. Nothing was changed in this group." }
}

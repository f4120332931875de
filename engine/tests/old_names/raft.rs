//! Names the items of the crate `raft` that embedders could use in the first public version (commit
//! 3cd7a42).
//!
//! The list was derived from rustdoc's JSON output for that commit, and only has to compile.

use raft::ids::{
    EntryId as _, GroupId as _, Index as _, NodeId as _, PersistSeq as _, ReadId as _, Term as _,
    Time as _,
};
use raft::state_machine::{
    Admission as _, Asker as _, Command as _, Refusal as _, RestoreError as _, Shelved as _,
    StateMachine as _,
};
use raft::{ids as _, state_machine as _};

names! {
    raft::ids::Index: next prev;
    raft::ids::Time: plus since;
}

fields! {
    raft::ids::EntryId: term index;
    raft::state_machine::Command: index time operation payload;
    raft::state_machine::Asker: client number;
}

variants! {
    raft::state_machine::RestoreError: Unsupported() Version() Malformed() Incomplete() MissingChapter() Full();
    raft::state_machine::Admission: Write() Read();
    raft::state_machine::Refusal: UnknownOperation() MalformedBody() Full() Busy();
}

//! Names every public item of the crate `engine` in the first public version (commit 3cd7a42).
//!
//! The list was derived from rustdoc's JSON output for that commit, and only has to compile.

use engine::client::{Client as _, ClientError as _};
use engine::clock::SystemClock as _;
use engine::config::size::{ByteSize as _, SizeError as _};
use engine::config::{
    AWAKE_US_MAX as _, CLUSTER_MAX as _, CONNECTIONS_MAX as _, CORES_MAX as _, ConfigError as _,
    ELECTION_TIMEOUT_MS_MAX as _, ELECTION_TIMEOUT_MS_MIN as _, GROUPS_MAX as _, Io as _,
    Layout as _, Limits as _, NODES_MAX as _, NodeAddress as _, Options as _, RULES as _,
    SEGMENT_BYTES_MAX as _, SEGMENT_BYTES_MIN as _, size as _,
};
use engine::core::{Cores as _, Stopper as _};
use engine::door::counters::{Count as _, Counters as _};
use engine::door::desk::{Desk as _, Effect as _, GuestId as _};
use engine::door::guests::Guests as _;
use engine::door::limits::{
    FIRST_MESSAGE_NS as _, GUEST_POOL_BYTES as _, GUESTS_MAX as _, HALF_MESSAGE_NS as _,
    HATCH_BYTES_MAX as _, IN_FLIGHT_PER_LINE as _, KNOWN_MAX as _, KNOWN_NS as _,
    LINE_POOL_BYTES as _, LOOK_NS as _, ORDER_BYTES_MAX as _, ORDERS_PER_GUEST as _,
    ORIGINS_MAX as _, PARTS_MAX as _, PATIENCE_NS as _, PAUSE_NS_MAX as _, PAUSE_NS_MIN as _,
    READ_PER_TURN as _, REDIAL_NS as _, REGISTER_EVERY_NS as _, REGISTERS_PER_GUEST as _,
    REGISTERS_PER_ORIGIN as _, SECOND_TIME_NS as _, STALL_NS as _, SWEEP_NS as _,
    UNREAD_BYTES_MAX as _,
};
use engine::door::lines::{Line as _, Lines as _, Question as _};
use engine::door::once::{
    CREATE_ACCOUNTS_ONCE as _, CREATE_ACCOUNTS_TOLD as _, CREATE_TRANSFERS_ONCE as _,
    CREATE_TRANSFERS_TOLD as _, LEDGER_ONCE as _,
};
use engine::door::origins::{Allowances as _, Origin as _, origin_of as _};
use engine::door::route::{
    CHAIN_ACROSS_GROUPS as _, Filter as _, Part as _, Spread as _, accounts as _, group_of as _,
    is_full as _, join_filter as _, join_lookup as _, transfers as _, unknown_ledgers as _,
};
use engine::door::{
    DoorOptions as _, OpenDoor as _, counters as _, desk as _, guests as _, limits as _,
    lines as _, once as _, origins as _, route as _, with_sessions as _,
};
use engine::driver::hatch::Hatch as _;
use engine::driver::wake::Wake as _;
use engine::driver::{
    Build as _, Doors as _, Next as _, Seat as _, Turn as _, glommio as _, hatch as _,
    threads as _, wake as _,
};
use engine::error::{EngineError as _, OpenError as _};
use engine::folder::{FORMAT_VERSION as _, Folder as _, FormatOptions as _};
use engine::history::{ColdOptions as _, Compression as _, HistoryOptions as _, Stay as _};
use engine::log::{format as _, options as _, ring as _, threads as _};
use engine::node::Node as _;
use engine::past::{EntryKind as _, PastEntries as _, PastEntry as _, PastError as _};
use engine::spill::source as _;
use engine::stock::begin as _;
use engine::teller::{Pending as _, QUEUE_BYTES_MAX as _, Teller as _, TellerError as _};
use engine::{
    Admission as _, Asker as _, ByteSize as _, Client as _, ClientError as _, Command as _,
    EngineError as _, FormatOptions as _, GroupId as _, Io as _, Layout as _, Limits as _,
    Node as _, NodeAddress as _, NodeId as _, Options as _, Pending as _, Refusal as _,
    RestoreError as _, Shelved as _, StateMachine as _, Teller as _, TellerError as _, client as _,
    clock as _, config as _, core as _, door as _, driver as _, error as _, folder as _,
    format as _, history as _, log as _, manifest as _, node as _, past as _, spill as _,
    stock as _, teller as _,
};

names! {
    engine::client::Client: new set_patience history;
    engine::clock::SystemClock: now wall;
    engine::config::Layout: new parse to_toml check layout_digest core_of groups_of ranks_of address_of;
    engine::config::Options: parse check;
    engine::core::Cores: stopper wait;
    engine::core::Stopper: stop;
    engine::door::counters::Count: add set get;
    engine::door::counters::Counters: report;
    engine::door::desk::Desk: answer line_lost unreachable tick sweep new of_client wall_is has_room next_due message
    gone request;
    engine::door::guests::Guests: new is_empty by_token accept close close_malformed woken read say sweep;
    engine::door::lines::Lines: new with_hatches len is_empty by_token of end_of starved ask write hear may_sleep read
    lose;
    engine::door::origins::Allowances: take;
    engine::door::route::Spread: join;
    engine::door::DoorOptions: check;
    engine::door::OpenDoor: open address counters close;
    engine::driver::wake::Wake: new wake function socket;
    engine::folder::FormatOptions: new;
    engine::folder::Folder: open node layout log_identity core_dir;
    engine::history::ColdOptions: at;
    engine::node::Node: id layout door stopper wait stop;
    engine::teller::Teller: connect new room create_accounts create_transfers lookup_accounts lookup_transfers
    account_transfers account_balances query_accounts query_transfers;
    engine::Client: new set_patience history;
    engine::Layout: new parse to_toml check layout_digest core_of groups_of ranks_of address_of;
    engine::Options: parse check;
    engine::FormatOptions: new;
    engine::Node: id layout door stopper wait stop;
    engine::Teller: connect new room create_accounts create_transfers lookup_accounts lookup_transfers
    account_transfers account_balances query_accounts query_transfers;
}

fields! {
    engine::config::NodeAddress: id address;
    engine::config::Limits: accounts_max transfers_max;
    engine::config::Layout: cluster cores groups segment_bytes limits nodes;
    engine::config::Options: io cpus connections_max log_bytes_max image_after_bytes log_keep_bytes
    fetch_bytes_per_second scrub_bytes_per_second cluster history tigerbeetle awake_us election_timeout_ms stopwatch;
    engine::door::counters::Counters: connections accepted crowded_out malformed slow requests replies ignored flooded
    left_to_leader evictions parts parts_again requests_open request_bytes_open;
    engine::door::desk::GuestId: place turn origin;
    engine::door::guests::Guests: ready gone;
    engine::door::lines::Question: head body crc;
    engine::door::lines::Line: place core starved;
    engine::door::route::Spread: parts;
    engine::door::route::Part: group body;
    engine::door::route::Filter: ledger limit reversed;
    engine::door::DoorOptions: address anywhere;
    engine::driver::Seat: core cpu network awake_ns hatch;
    engine::folder::FormatOptions: layout node prewrite_bytes;
    engine::history::HistoryOptions: bytes_max compression cold;
    engine::history::ColdOptions: address keys stay cache chores_every grace;
    engine::past::PastEntry: index term time kind client number operation payload;
    engine::past::PastEntries: entries next applied;
    engine::Layout: cluster cores groups segment_bytes limits nodes;
    engine::Limits: accounts_max transfers_max;
    engine::NodeAddress: id address;
    engine::Options: io cpus connections_max log_bytes_max image_after_bytes log_keep_bytes fetch_bytes_per_second
    scrub_bytes_per_second cluster history tigerbeetle awake_us election_timeout_ms stopwatch;
    engine::FormatOptions: layout node prewrite_bytes;
}

variants! {
    engine::client::ClientError: Refused() TimedOut() Unavailable();
    engine::config::size::SizeError: NoNumber() UnknownUnit() TooLarge();
    engine::config::Io: Glommio() Threads();
    engine::config::ConfigError: Syntax(line column message) UnknownKey(key line column suggestion) OutOfRange(what
    value min max) UnalignedSegment(bytes step) DuplicateNode(id) PortsOverlap(left right cores)
    HistoryWithoutImages() PortOutOfRange(id port cores) UnknownNode(id) CpusMismatch(cpus cores);
    engine::door::desk::Effect: Ask(place core head body crc) Say(guest header body) Close();
    engine::error::EngineError: Config() ColdAddress(address source) ColdKeys(path source) ColdStore(address source)
    DoorElsewhere(address) Door(address source) FolderNotEmpty(dir) FolderNotFormatted(dir interrupted)
    FolderInUse(dir pid) FolderNewer(dir found supported) FolderDamaged(path found expected) FolderMalformed(path)
    WrongCluster(dir found asked) File(action path source) Listen(core address source) Network(core source)
    LockedMemory(core limit needed) Ring(core source) Pin(core cpu) Start(core source) Log(core source) Open(core
    source) LogFailed(core) Panicked(core report);
    engine::history::Compression: None() Lz4() Zstd() Usual();
    engine::history::Stay: Keep() Expire() Lock();
    engine::past::PastError: Client() Answer() Checksum();
    engine::teller::TellerError: Busy() TooMuch() Forgotten() Refused() TimedOut() Closed() NoNode() Thread();
    engine::ClientError: Refused() TimedOut() Unavailable();
    engine::Io: Glommio() Threads();
    engine::EngineError: Config() ColdAddress(address source) ColdKeys(path source) ColdStore(address source)
    DoorElsewhere(address) Door(address source) FolderNotEmpty(dir) FolderNotFormatted(dir interrupted)
    FolderInUse(dir pid) FolderNewer(dir found supported) FolderDamaged(path found expected) FolderMalformed(path)
    WrongCluster(dir found asked) File(action path source) Listen(core address source) Network(core source)
    LockedMemory(core limit needed) Ring(core source) Pin(core cpu) Start(core source) Log(core source) Open(core
    source) LogFailed(core) Panicked(core report);
    engine::TellerError: Busy() TooMuch() Forgotten() Refused() TimedOut() Closed() NoNode() Thread();
}

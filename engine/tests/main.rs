//! Integration tests of the engine: both drivers with an echo shard, data folders, and complete
//! clusters in one process.

/// Runs each test under each driver.
macro_rules! on_both_drivers {
    ($($name:ident)*) => {
        mod glommio {
            $(#[test] fn $name() { super::$name(engine::config::Io::Glommio); })*
        }
        mod threads {
            $(#[test] fn $name() { super::$name(engine::config::Io::Threads); })*
        }
    };
}

mod backups;
mod bad_streams;
mod batches;
mod choices;
mod client_log;
mod cluster;
mod clusters;
mod counter;
mod credit_limits;
mod cut_off;
mod differential;
mod documented;
mod drivers;
mod echo;
mod exported;
mod full_disks;
mod gateway;
mod ledger_client;
mod lost_replies;
mod machines;
mod one_time;
mod ports;
mod redaction;
mod redirects;
mod refusals;
mod rest;
mod server;
mod sessions;
#[path = "../../tools/tests/skipping.rs"]
mod skipping;
mod slow_reads;
mod test_ledger;
mod whole_chains;

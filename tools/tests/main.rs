//! Tests of the binary and of the repository, as one program.

/// Asserts that a text contains all of the given parts, and shows the text if one is missing.
macro_rules! assert_contains {
    ($text:expr, $($part:expr),+ $(,)?) => {{
        let text = &$text;
        $(assert!(text.contains($part), "{:?} is missing in:\n{text}", $part);)+
    }};
}

mod applications;
#[path = "../src/authority.rs"]
#[allow(dead_code, reason = "the binary needs more of it")]
mod authority;
mod balance;
mod benchmarks;
mod books;
#[path = "../../wal/cold/tests/server.rs"]
#[allow(dead_code, reason = "the cold tier's tests need more of it")]
mod bucket_server;
#[path = "../../engine/tests/gateway/caller.rs"]
#[allow(dead_code, reason = "the engine's tests need more of it")]
mod caller;
mod chain_load;
mod changes;
mod cluster;
mod cold_store;
mod command_line;
mod copies;
mod cores;
mod crossing;
mod damaged;
mod demo;
mod deployment;
mod drills;
mod exchanges;
mod expiry;
mod export;
mod feature_matrix;
mod foundings;
mod history;
mod http;
mod import;
mod inspecting;
mod interrupted;
mod keys;
mod kill;
mod last_copies;
mod limits;
mod log_lines;
mod members;
mod mixed_load;
mod monitoring;
mod old_data;
mod older;
mod operator;
mod pages;
mod peers;
mod ports;
mod prefault;
mod processes;
mod protections;
mod regions;
mod repairs;
mod restarts;
mod restored_regions;
mod restoring;
mod roles;
mod rules;
mod secrets;
mod shell;
mod skipping;
mod splits;
mod surroundings;
mod tidy;
mod tls;
mod unreadable;
mod whole_bank;
mod world;

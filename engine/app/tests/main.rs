//! Tests of the typed interface, with the examples' rules: in the test kit, and on real nodes.

mod backup;
#[allow(dead_code)]
#[path = "../examples/books.rs"]
mod books;
mod calls;
mod cluster;
mod faults;
mod history;
mod kit;
#[path = "../examples/large_state.rs"]
mod large_state;
mod mistakes;
#[path = "../../tests/ports.rs"]
mod ports;
mod versions;
#[path = "../examples/wallets.rs"]
mod wallets;
mod years;

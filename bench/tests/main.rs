//! Tests the benchmark against correct and faulty replicas.

mod chains;
mod fake;
mod faults;
mod life;
mod page;
mod processes;
mod schema;

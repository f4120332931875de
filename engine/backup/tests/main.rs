//! Tests of backup and restore against a store in memory.

mod catalog;

mod common;

mod history;
mod cut;

mod objects;

mod retention;

mod verification;

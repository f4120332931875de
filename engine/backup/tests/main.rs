//! Tests of backup and restore against a store in memory.

mod common;

mod objects;

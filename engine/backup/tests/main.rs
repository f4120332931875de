//! Tests of backup and restore against a store in memory.

mod catalog;

mod common;

mod cut;
mod history;

mod maker;

mod objects;

mod replay;

mod retention;

mod uploader;

mod verification;

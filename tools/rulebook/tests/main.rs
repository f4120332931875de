//! Tests the reader of files, and the readers of a cluster against real ledgers in memory.

mod bank;
mod files;
mod readers;

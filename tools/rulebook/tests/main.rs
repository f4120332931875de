//! Tests the parser of rule files, and tests the code that reads a cluster against real ledgers in
//! memory.

mod bank;
mod files;
mod readers;

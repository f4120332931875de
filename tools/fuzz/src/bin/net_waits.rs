//! Fuzzes the parser of the waiting times that a client appends to the head of a request.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|tail: &[u8]| net::waits::check(tail));

//! Tests that an idle core runs no turns of its event loop, and that a busy core does not sleep.

use bytes::Bytes;
use engine::config::Io;
use net::limits::Limits;

use crate::drivers::{Alone, number, round_trip};
use crate::echo::{LATER, SPIN, TURNS};

/// The number of turns that an idle core may still run, for connection timeouts and the test's own requests.
const TURNS_BESIDE: u64 = 20;

fn an_idle_core_takes_no_turns(io: Io) {
    let alone = Alone::start(io, Limits::default());
    let mut wire = alone.wire();
    let before = number(&mut wire, TURNS, 0);
    round_trip(&mut wire, LATER, 500, Bytes::new());
    let turns = number(&mut wire, TURNS, 0) - before;
    assert!(
        (2..=TURNS_BESIDE).contains(&turns),
        "{turns} turns in half a second without news"
    );
    alone.stop();
}

fn a_busy_core_does_not_sleep(io: Io) {
    const SPINS: u64 = 20_000;
    let alone = Alone::start(io, Limits::default());
    let mut wire = alone.wire();
    let sleeps = number(&mut wire, SPIN, SPINS);
    assert!(
        sleeps < SPINS / 100,
        "slept {sleeps} times in {SPINS} turns that had work"
    );
    alone.stop();
}

on_both_drivers! {
    an_idle_core_takes_no_turns
    a_busy_core_does_not_sleep
}

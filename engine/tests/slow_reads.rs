//! Tests that the blocking client waits for a read that takes longer than the timeout of one attempt.

use std::sync::atomic::Ordering;
use std::time::Duration;

use engine::{GroupId, Io};

use crate::cluster::STABLE_MS;
use crate::counter::{READ_SLOWLY, SLOW_READS, add, summing};

/// The time that a read takes, in nanoseconds. An attempt lasts a quarter of the client's timeout.
const READ_NS: u64 = 2_500_000_000;
const TIMEOUT: Duration = Duration::from_secs(8);

#[test]
fn a_read_that_outlasts_an_attempt_is_begun_once() {
    let mut cluster = summing(Io::Threads, 3, None);
    // Avoid elections, because a new leader would restart the read.
    cluster.options.election_timeout_ms = STABLE_MS;
    cluster.start_all();
    let mut client = cluster.client();
    add(&mut client, 0, 1).expect("a leader");
    client.set_patience(TIMEOUT);
    let reply = client.request(GroupId(0), READ_SLOWLY, READ_NS.to_le_bytes().to_vec());
    reply.expect("an answer");
    assert_eq!(SLOW_READS.load(Ordering::Relaxed), 1);
}

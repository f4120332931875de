//! Tests that the blocking client waits for a read that takes longer than one of its attempts.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use engine::clock::SystemClock;
use engine::{Admission, Command, GroupId, Index, Io, QuerySlice, Refusal, StateMachine};

use crate::cluster::{Cluster, small_layout};

/// The time that a read takes, in nanoseconds. An attempt lasts a quarter of the client's timeout.
const READ_NS: u64 = 2_500_000_000;
const TIMEOUT: Duration = Duration::from_secs(8);

/// A state machine whose reads are slow. It counts the reads that began on any node.
struct Slow(Arc<AtomicU64>);

impl StateMachine for Slow {
    fn admit(&self, operation: u8, _body: &[u8]) -> Result<Admission, Refusal> {
        Ok([Admission::Write, Admission::Read][usize::from(operation > 0)])
    }

    fn apply(&mut self, _command: Command<'_>, _reply: &mut Vec<u8>) {}

    fn query(&self, _operation: u8, _body: &[u8], _reply: &mut Vec<u8>) {}

    fn query_slice(&mut self, slice: QuerySlice<'_>) -> Option<Index> {
        let end = slice.progress.get_or_insert_with(|| {
            self.0.fetch_add(1, Ordering::Relaxed);
            Box::new(SystemClock.now().0 + READ_NS)
        });
        (end.downcast_ref() <= Some(&SystemClock.now().0)).then_some(slice.applied)
    }

    fn digest(&self) -> u128 {
        0
    }
}

#[test]
fn a_read_that_outlasts_an_attempt_is_begun_once() {
    let begun = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&begun);
    let machine = move |_, _| Slow(Arc::clone(&counter));
    let mut cluster = Cluster::new(Io::Threads, small_layout(3, 1, 1), None, machine);
    cluster.options.election_timeout_ms = engine::Options::default().election_timeout_ms;
    cluster.start_all();
    let mut client = cluster.client(1);
    client.set_patience(10 * TIMEOUT);
    client.request(GroupId(0), 0, vec![0]).expect("a leader");
    client.set_patience(TIMEOUT);
    client.request(GroupId(0), 1, vec![0]).expect("an answer");
    assert_eq!(begun.load(Ordering::Relaxed), 1);
}

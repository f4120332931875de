//! Exports latency histograms, and writes them in HdrHistogram's interval log format. Values are nanoseconds.
//!
//! | tag | values |
//! |---|---|
//! | `persist` | a stage of all requests |
//! | `persist/operation=create_transfers` | that stage of one operation |
//! | `persist/group=3` | that stage in one group |
//! | `persist/operation=create_transfers/group=3` | both |
//! | `acknowledge/peer=2` | the time from a proposal until this follower has acknowledged it |

use std::sync::Mutex;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

pub use shard::metrics::histograms::{
    Histogram, Histograms, Interval, LATENCY_MAX_NS, compress, decode, write_log,
};

use super::lock;

/// How long a reader waits for a core's histograms, and the maximum number of waiting readers.
const PATIENCE: Duration = Duration::from_secs(5);
const READERS_MAX: usize = 64;

/// Returns the cores' histograms under the tags that this module's table lists. It adds what a core lacks: the names of
/// operations, and the sums by operation and by group.
#[must_use]
pub fn tagged(of_cores: &Histograms, name_of: impl Fn(u8) -> Option<String>) -> Histograms {
    let mut all = Histograms::default();
    for (tag, histogram) in of_cores.iter() {
        let labels = tag.split_once("/operation=").and_then(|(stage, rest)| {
            let (number, group) = rest.split_once('/')?;
            let name = number.parse().ok().and_then(&name_of);
            // The interval log has no means to escape a tag.
            let is_unfit = |letter: char| !letter.is_alphanumeric() && !"-.".contains(letter);
            let name = name.map_or_else(|| number.to_owned(), |name| name.replace(is_unfit, "_"));
            Some((stage, name, group))
        });
        let Some((stage, name, group)) = labels else {
            all.add(tag, histogram);
            continue;
        };
        all.add(&format!("{stage}/operation={name}/{group}"), histogram);
        all.add(&format!("{stage}/operation={name}"), histogram);
        all.add(&format!("{stage}/{group}"), histogram);
    }
    all
}

/// The threads that wait for one core's histograms. A core encodes its histograms only while a thread is waiting.
#[derive(Debug, Default)]
pub(super) struct Readers(Mutex<Vec<Sender<Vec<u8>>>>);

impl Readers {
    /// Returns the sum of the histograms of these cores, or `None` if one of them does not answer.
    pub(super) fn collect(cores: &[Self]) -> Option<Histograms> {
        let replies = Vec::from_iter(cores.iter().map(|core| {
            let (mut readers, (sender, reply)) = (lock(&core.0), channel());
            if readers.len() == READERS_MAX {
                readers.remove(0);
            }
            readers.push(sender);
            reply
        }));
        let mut all = Histograms::default();
        for reply in replies {
            all.merge(&Histograms::parse(&reply.recv_timeout(PATIENCE).ok()?)?);
        }
        Some(all)
    }

    /// Answers the waiting threads, unless that would block.
    pub(super) fn answer(&self, encode: impl FnOnce() -> Vec<u8>) {
        let taken = self.0.try_lock().map(|mut all| std::mem::take(&mut *all));
        if let Some(readers) = taken.ok().filter(|readers| !readers.is_empty()) {
            let encoded = encode();
            for reader in readers {
                // An error means that the reader has given up.
                drop(reader.send(encoded.clone()));
            }
        }
    }
}

#[test]
fn operations_get_their_names_and_both_labels_their_sums() {
    let (mut of_cores, mut one) = (Histograms::default(), Histogram::new(2).expect("valid"));
    one.record(5).expect("it resizes");
    for labels in ["", "/operation=140/group=0", "/operation=140/group=1"] {
        of_cores.add(&format!("read{labels}"), &one);
    }
    of_cores.add("read/operation=3/group=1", &one);
    let all = tagged(&of_cores, |number| {
        (number == 140).then(|| "lookup accounts".to_owned())
    });
    let count = |tag| all.get(tag).map(Histogram::len);
    assert_eq!(count("read/operation=lookup_accounts/group=0"), Some(1));
    assert_eq!(count("read/operation=lookup_accounts"), Some(2));
    assert_eq!(count("read/group=1"), Some(2));
    assert_eq!([count("read/operation=3"), count("read")], [Some(1); 2]);
}

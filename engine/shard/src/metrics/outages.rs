//! Detects that a node's own links flap, so that the node can give up its leaderships.
//!
//! - An *outage* is a time in which most peers are silent at once. The node cannot commit meanwhile.
//! - Links that stall independently (jitter) sometimes stall together, but far more often only one link
//!   is silent. Outages therefore count as flapping only if peers rarely fall silent at other times.
//!   That keeps jitter from causing a change of leader.

use std::collections::VecDeque;

use machine::ids::Time;

/// The time for which silences and outages are counted.
const WINDOW_NS: u64 = 120_000_000_000;
/// Two outages within this many nanoseconds count as flapping.
const FLAPPING_NS: u64 = 30_000_000_000;
/// If single peers fall silent more often than this outside of outages, the outages are attributed to jitter and not to
/// this node's links. The allowance covers restarts of peers, for example.
const ALONE_MAX: usize = 2;
/// The time after an outage for which a node declines further leaderships.
const WARY_NS: u64 = 10_000_000_000;

/// The state of a node's links, from the best to the worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Links {
    #[default]
    Steady,
    /// There has been a recent outage. The node keeps its leaderships, but takes no more.
    Doubtful,
    /// The peers that the node can reach span fewer sites than a residency rule demands.
    Lacking,
    /// There have been several outages.
    Flapping,
}

/// The recent failures of one core's links.
#[derive(Debug, Default)]
pub(crate) struct Outages {
    /// The times at which a peer fell silent, and at which an outage began, oldest first.
    silences: VecDeque<Time>,
    outages: VecDeque<Time>,
    /// The number of silent peers at the last heartbeat. `reached_most` says whether most peers were reachable then.
    silent: usize,
    reached_most: bool,
    /// The last heartbeat during an outage.
    last: Option<Time>,
}

impl Outages {
    /// Records how many of the peers are silent at a heartbeat, and returns the state of the links.
    pub(crate) fn heartbeat(&mut self, silent: usize, peers: usize, now: Time) -> Links {
        let hears_most = 2 * silent <= peers;
        // The time before a node has first received anything from its peers is no outage.
        if self.reached_most || self.last.is_some() {
            let fallen = silent.saturating_sub(self.silent);
            self.silences.extend(std::iter::repeat_n(now, fallen));
            self.outages
                .extend((self.reached_most && !hears_most).then_some(now));
            self.last = (!hears_most).then_some(now).or(self.last);
        }
        (self.silent, self.reached_most) = (silent, hears_most);
        for times in [&mut self.silences, &mut self.outages] {
            while times
                .pop_front_if(|at| now.since(*at) > WINDOW_NS)
                .is_some()
            {}
        }
        let is_repeated =
            (self.outages.iter().nth_back(1)).is_some_and(|at| now.since(*at) < FLAPPING_NS);
        if is_repeated && self.silences.len() <= self.outages.len() * peers + ALONE_MAX {
            Links::Flapping
        } else if self.last.is_some_and(|at| now.since(at) < WARY_NS) {
            Links::Doubtful
        } else {
            Links::Steady
        }
    }
}

#[test]
fn two_outages_are_flapping_unless_the_links_also_stall_alone() {
    let after = |silent: &[usize]| {
        let (mut outages, seconds) = (Outages::default(), 0..);
        let states = seconds
            .zip(silent)
            .map(|(at, silent)| outages.heartbeat(*silent, 2, Time(at * 1_000_000_000)));
        states.last().expect("there are heartbeats")
    };
    assert_eq!(after(&[2, 2, 0, 1, 0, 1, 0]), Links::Steady);
    assert_eq!(after(&[2, 0, 2, 0]), Links::Doubtful);
    assert_eq!(after(&[0, 1, 2, 0, 2, 0]), Links::Flapping);
    assert_eq!(after(&[0, 1, 0, 1, 0, 2, 0, 1, 0, 2, 0]), Links::Doubtful);
    assert_eq!(
        after(&[[0, 2, 0, 2].as_slice(), &[0; 30]].concat()),
        Links::Steady
    );
}

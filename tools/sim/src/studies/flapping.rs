//! The study of a leader whose links to the other nodes fail again and again.
//!
//! The node that flaps is the one that the cluster prefers as its leader. Clients reach all nodes.

use serde::Serialize;

use super::{GROUP, MILLISECOND, SECOND, in_quiet_world, three_sites};
use crate::plan::Planted;
use crate::verdict::Broken;
use crate::world::World;

const RUN_NS: u64 = 24 * SECOND;
/// Clients count as served while the gaps between answers are at most this long.
const GAP_NS: u64 = 100 * MILLISECOND;

/// The ways in which the study lets links flap.
pub const RHYTHMS: [Rhythm; 6] = [
    Rhythm::new(400, 600, false),
    Rhythm::new(800, 2_200, false),
    Rhythm::new(2_000, 6_000, false),
    Rhythm::new(500, 500, true),
    Rhythm::new(800, 2_200, true),
    Rhythm::new(2_000, 6_000, true),
];

/// A pattern in which links go down and come back.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Rhythm {
    /// The time for which the links are down.
    pub down_ms: u64,
    /// The time for which the links work between two outages.
    pub up_ms: u64,
    /// True if the connections are reset, and false if they only fall silent.
    pub resets: bool,
}

impl Rhythm {
    const fn new(down_ms: u64, up_ms: u64, resets: bool) -> Self {
        Self {
            down_ms,
            up_ms,
            resets,
        }
    }
}

/// The figures of one run.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Figures {
    /// The way in which the links flapped.
    pub rhythm: Rhythm,
    /// The share of the 24 seconds in which clients were served, in percent.
    pub served_percent: u64,
    /// The number of times that the links failed while the flapping node was the leader.
    pub outages: u64,
}

impl std::fmt::Display for Figures {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (down, up) = (self.rhythm.down_ms, self.rhythm.up_ms);
        let how = if self.rhythm.resets {
            "reset"
        } else {
            "silent"
        };
        let (served, outages) = (self.served_percent, self.outages);
        writeln!(
            f,
            "{how:<6} for {down:>4} ms, up for {up:>4} ms: served {served} % of the time, led during {outages} outages"
        )
    }
}

/// Runs the study once.
///
/// # Errors
/// Returns the first violation.
pub fn run(seed: u64, planted: Planted, rhythm: Rhythm) -> Result<Figures, Broken> {
    in_quiet_world(seed, planted, three_sites(), 16, 300, |world| {
        world.run_until(5 * SECOND)?;
        let leader = |world: &World| world.leader_of(GROUP).map(|(node, _)| node);
        let node = leader(world).expect("nothing has failed");
        let others = Vec::from_iter((0..world.nodes.len()).filter(|other| *other != node));
        let set_cut = |world: &mut World, is_cut| {
            for (from, to) in others
                .iter()
                .flat_map(|other| [(node, *other), (*other, node)])
            {
                world.network.change(from, to, |link| link.is_cut = is_cut);
            }
            world.wake();
        };
        let (began, mut outages) = (world.now, 0);
        while world.now < began + RUN_NS {
            outages += u64::from(leader(world) == Some(node));
            for other in others.iter().filter(|_| rhythm.resets) {
                world.network.tear(node, *other);
            }
            set_cut(world, true);
            world.run_until(world.now + rhythm.down_ms * MILLISECOND)?;
            set_cut(world, false);
            world.run_until(world.now + rhythm.up_ms * MILLISECOND)?;
        }
        let answers = world.history.done.iter().map(|done| done.answered_at);
        let answers = answers.filter(|at| *at > began).chain([world.now]);
        let gaps = answers.scan(began, |last, at| Some(at - std::mem::replace(last, at)));
        let served_ns: u64 = gaps.filter(|gap| *gap <= GAP_NS).sum();
        Ok(Figures {
            rhythm,
            served_percent: 100 * served_ns / (world.now - began),
            outages,
        })
    })
}

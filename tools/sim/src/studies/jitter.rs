//! The study of elections on links with heavy-tailed delay.
//!
//! Twenty times a second, each direction of each link between nodes gets a new extra delay from a
//! Pareto distribution. As in TCP, a delayed message holds up those behind it. No node fails, so every
//! election is needless. Leaders are then stopped on the same links, to time the failover.

use serde::Serialize;

use super::{GROUP, MILLISECOND, SECOND, Times, in_quiet_world, three_sites};
use crate::chance::Chance;
use crate::node::Ending;
use crate::plan::Planted;
use crate::verdict::Broken;
use crate::world::World;

const DRAW_NS: u64 = 50 * MILLISECOND;
const DELAY_NS_MAX: u64 = 10 * SECOND;
/// The time between two stops of a leader. It lets the stopped node return and catch up.
const STOPS_APART_NS: u64 = 40 * SECOND;

/// The size of one run.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// The scale of the distribution. A quarter of the delays are longer than this, and one in 10,000
    /// is longer than 99 times this. With 0 there is no extra delay.
    pub scale_ms: u64,
    /// The minutes in which elections are counted.
    pub minutes: u64,
    /// The number of leaders that are killed. The same number of leaders lose their power.
    pub stops: usize,
}

impl Size {
    /// Creates a size from its fields, in their order.
    #[must_use]
    pub const fn new(scale_ms: u64, minutes: u64, stops: usize) -> Self {
        Self {
            scale_ms,
            minutes,
            stops,
        }
    }
}

/// The figures of one run.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Figures {
    /// The scale of the delays.
    pub scale_ms: u64,
    /// The minutes in which elections were counted.
    pub minutes: u64,
    /// The elections in that time, including those that a leadership transfer started.
    pub elections: u64,
    /// The number of leadership transfers.
    pub handovers: u64,
    /// The failover after a leader's process was killed, which closes its connections.
    pub after_kill: Times,
    /// The failover time after a leader's machine lost its power. Its peers notice that only by a timeout.
    pub after_power_loss: Times,
}

impl std::fmt::Display for Figures {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (scale, minutes) = (self.scale_ms, self.minutes);
        let (elections, handovers) = (self.elections, self.handovers);
        writeln!(f, "delays of scale {scale} ms")?;
        writeln!(
            f,
            "  elections     {elections} in {minutes} minutes, with {handovers} handovers"
        )?;
        writeln!(f, "  after a kill  {}", self.after_kill)?;
        writeln!(f, "  after power   {}", self.after_power_loss)
    }
}

/// Runs the study once.
///
/// # Errors
/// Returns the first violation.
pub fn run(seed: u64, planted: Planted, size: Size) -> Result<Figures, Broken> {
    in_quiet_world(seed, planted, three_sites(), 1, 5, |world| {
        world.run_until(5 * SECOND)?;
        let mut links = Links {
            chance: Chance::named(seed, "jitter"),
            scale_ns: size.scale_ms * MILLISECOND,
            draw_at: world.now,
        };
        let (elections, handovers) = (world.judges.elections, world.handovers());
        links.run_for(world, size.minutes * 60 * SECOND)?;
        Ok(Figures {
            scale_ms: size.scale_ms,
            minutes: size.minutes,
            elections: world.judges.elections - elections,
            handovers: world.handovers() - handovers,
            after_kill: links.failovers(world, Ending::Killed, size.stops)?,
            after_power_loss: links.failovers(world, Ending::PowerLoss, size.stops)?,
        })
    })
}

/// The source of the links' delays.
struct Links {
    chance: Chance,
    scale_ns: u64,
    draw_at: u64,
}

impl Links {
    /// Draws from a Pareto distribution of the second kind with the shape 2, whose variance is infinite.
    fn delay_ns(&mut self) -> u64 {
        let uniform = 1 + self.chance.below(1 << 40);
        let factor = (1 << 20) as f64 / (uniform as f64).sqrt() - 1.0;
        DELAY_NS_MAX.min((self.scale_ns as f64 * factor) as u64)
    }

    fn run_for(&mut self, world: &mut World, nanos: u64) -> Result<(), Broken> {
        let (end, nodes) = (world.now + nanos, world.nodes.len());
        while self.draw_at <= end {
            world.run_until(self.draw_at)?;
            let pairs = (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to)));
            for (from, to) in pairs.filter(|(from, to)| from != to) {
                let delay_ns = self.delay_ns();
                world
                    .network
                    .change(from, to, |link| link.clog_ns = delay_ns);
            }
            self.draw_at += DRAW_NS;
        }
        world.run_until(end)
    }

    fn failovers(
        &mut self,
        world: &mut World,
        ending: Ending,
        stops: usize,
    ) -> Result<Times, Broken> {
        let (mut times, members) = (Vec::new(), world.nodes[0].members.clone());
        while times.len() < stops.max(1) {
            let pause_ns = self.chance.below(SECOND);
            self.run_for(world, pause_ns)?;
            let Some(vacancy) = world.stop_leader(GROUP, ending) else {
                continue;
            };
            let time = loop {
                self.run_for(world, 5 * MILLISECOND)?;
                let waited = world.now - vacancy.since;
                match world.failover_ns(&vacancy, &members) {
                    Some(time) => break time,
                    None if waited < STOPS_APART_NS => {}
                    None => {
                        let (scope, waited_ms) = (GROUP, waited / MILLISECOND);
                        return Err(Broken::NotLive { scope, waited_ms });
                    }
                }
            };
            times.push(time);
            self.run_for(world, STOPS_APART_NS.saturating_sub(time))?;
        }
        Ok(Times::of(times))
    }
}

impl World {
    /// Returns the number of leadership transfers that the running processes have begun.
    fn handovers(&self) -> u64 {
        let cores = self.nodes.iter().flat_map(|node| &node.cores);
        cores.map(|core| core.shard.counts().transfers).sum()
    }
}

//! Decides which peers a core connects to, and when it retries after a failure.
//!
//! - The node with the lower id dials the one with the higher id, so that a pair of cores has one
//!   connection.
//! - That holds for cores with the same core number. If two nodes differ in their count of cores, a core also has
//!   *further* peers: cores of the other node with a different number. The node with fewer cores dials these peers,
//!   because each of its cores has a same-numbered peer, which reports the other node's count of cores.
//! - A peer that is added at run time may not know this node, so it is dialled regardless of the ids and the cores. If
//!   the rules above make that peer the dialling side, this core waits a while so that the peer can connect first.
//! - Retries use exponential backoff with jitter, up to a limit. A successful handshake resets the
//!   backoff.
//! - The seed and the time are arguments, so the same calls always give the same results.

use std::net::SocketAddr;

use foundation::split_mix::SplitMix64;

use crate::handshake::dials;
use crate::limits::Limits;
use crate::refusal::Refusal;

/// The id of a node to dial, and the number of the core there. `None` means the core with the same
/// number as the dialling core.
pub(crate) type TargetId = (u32, Option<u16>);

/// The schedule of connection attempts to the peers of one core.
#[derive(Debug)]
pub(crate) struct Dialer {
    targets: Vec<Target>,
    pause_min: u64,
    pause_max: u64,
    random: SplitMix64,
}

#[derive(Debug)]
struct Target {
    node: u32,
    /// The number of the peer's core, if it differs from this core's number.
    further: Option<u16>,
    address: SocketAddr,
    /// The time of the next attempt, or `None` while a connection is open or being opened.
    due_at: Option<u64>,
    failures: u32,
    refusal: Option<Refusal>,
    /// An extra delay in nanoseconds before every attempt, if the peer has the lower id and should
    /// connect first.
    courtesy: u64,
    /// True if the peer was added at run time, and so may not know this node.
    is_met: bool,
    /// True if an attempt was skipped because the peer had already connected to this core.
    is_put_off: bool,
}

/// The state of the connection to a peer that this core dials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerReport {
    /// The peer's node id.
    pub node: u32,
    /// The address at which the peer is dialled.
    pub address: SocketAddr,
    /// The number of attempts that have failed since the last successful handshake.
    pub failures: u32,
    /// The reason why the last handshake was refused, if an attempt got that far.
    pub refusal: Option<Refusal>,
}

impl Dialer {
    /// Creates the dialer of node `own`, with the first attempts due at `now`. `seed` determines
    /// the jitter.
    pub(crate) fn new(
        own: u32,
        peers: &[(u32, SocketAddr)],
        limits: &Limits,
        seed: u64,
        now: u64,
    ) -> Dialer {
        let targets = peers
            .iter()
            .filter(|(node, _)| dials(own, *node))
            .map(|&(node, address)| Target {
                node,
                further: None,
                address,
                due_at: Some(now),
                failures: 0,
                refusal: None,
                courtesy: 0,
                is_met: false,
                is_put_off: false,
            })
            .collect();
        Dialer {
            targets,
            pause_min: limits.redial_ns_min,
            pause_max: limits.redial_ns_max,
            random: SplitMix64::new(seed),
        }
    }

    /// Returns a peer that is due to be dialled, if there is one. That peer is not due again until
    /// `target_lost` is called.
    pub(crate) fn next_due_target(&mut self, now: u64) -> Option<(TargetId, SocketAddr)> {
        let target = self
            .targets
            .iter_mut()
            .find(|target| target.due_at.is_some_and(|due| due <= now))?;
        target.due_at = None;
        Some(((target.node, target.further), target.address))
    }

    /// Returns the time at which the next attempt is due.
    pub(crate) fn next_due_at(&self) -> Option<u64> {
        self.targets.iter().filter_map(|target| target.due_at).min()
    }

    /// Records a successful handshake with a target, which resets its backoff.
    pub(crate) fn target_opened(&mut self, id: TargetId) {
        if let Some(target) = self.target(id) {
            target.failures = 0;
            target.refusal = None;
        }
    }

    /// Records why the handshake with a target was refused, by either side.
    pub(crate) fn target_refused(&mut self, id: TargetId, refusal: Refusal) {
        if let Some(target) = self.target(id) {
            target.refusal = Some(refusal);
        }
    }

    /// Schedules the next attempt after a backoff, because the connection to a target has closed or
    /// could not be opened.
    pub(crate) fn target_lost(&mut self, id: TargetId, now: u64) {
        let (pause_min, pause_max) = (self.pause_min, self.pause_max);
        let chance = self.random.next_u64();
        let Some(target) = self.target(id) else {
            return;
        };
        let doubled = 1u64
            .checked_shl(target.failures)
            .map_or(u64::MAX, |factor| pause_min.saturating_mul(factor));
        let pause = doubled.min(pause_max).max(1);
        target.failures = target.failures.saturating_add(1);
        // Half of the pause is fixed and half is random, so that retries are neither too frequent nor simultaneous.
        let pause = target.courtesy + pause / 2 + chance % (pause - pause / 2);
        target.due_at = Some(now.saturating_add(pause));
    }

    /// Adds `node` as a peer to dial, even if its id is lower than `own`.
    pub(crate) fn meet(&mut self, own: u32, node: u32, address: SocketAddr, now: u64) {
        if let Some(target) = self.target((node, None)) {
            (target.address, target.is_met) = (address, true);
            return;
        }
        let courtesy = if dials(own, node) {
            0
        } else {
            self.pause_max / 2
        };
        self.targets.push(Target {
            node,
            further: None,
            address,
            due_at: Some(now.saturating_add(courtesy)),
            failures: 0,
            refusal: None,
            courtesy,
            is_met: true,
            is_put_off: false,
        });
    }

    /// Sets the further peers that this core dials on `node`, each with its address. A further peer is a core whose
    /// number differs from this core's.
    ///
    /// If `is_second` is true, this core delays its attempts so that those peers can connect first.
    pub(crate) fn set_further(
        &mut self,
        node: u32,
        cores: &[(u16, SocketAddr)],
        is_second: bool,
        now: u64,
    ) {
        let courtesy = u64::from(is_second) * (self.pause_max / 2);
        let is_wanted = |further: u16| cores.iter().any(|(core, _)| *core == further);
        (self.targets).retain(|target| target.node != node || target.further.is_none_or(is_wanted));
        for &(core, address) in cores {
            match self.target((node, Some(core))) {
                Some(target) => (target.address, target.courtesy) = (address, courtesy),
                None => self.targets.push(Target {
                    node,
                    further: Some(core),
                    address,
                    due_at: Some(now.saturating_add(courtesy)),
                    failures: 0,
                    refusal: None,
                    courtesy,
                    is_met: true,
                    is_put_off: false,
                }),
            }
        }
    }

    /// Starts dialling the core's own address, without the extra delay that applies to peers with a
    /// lower id.
    pub(crate) fn dial_self(&mut self, own: u32, address: SocketAddr, now: u64) {
        self.meet(own, own, address, now);
        if let Some(target) = self.target((own, None)) {
            (target.due_at, target.courtesy) = (Some(now), 0);
        }
    }

    /// Returns whether a peer was added at run time, and so may not know this node.
    pub(crate) fn is_met(&mut self, id: TargetId) -> bool {
        self.target(id).is_some_and(|target| target.is_met)
    }

    /// Returns how many attempts to reach a peer have failed since the last handshake.
    pub(crate) fn failures(&mut self, id: TargetId) -> u32 {
        self.target(id).map_or(0, |target| target.failures)
    }

    /// Stops dialling `node`.
    pub(crate) fn forget(&mut self, node: u32) {
        self.targets.retain(|target| target.node != node);
    }

    /// Skips the attempt that is due, because the peer is already connected or does not exist.
    pub(crate) fn put_off(&mut self, id: TargetId) {
        if let Some(target) = self.target(id) {
            target.is_put_off = true;
        }
    }

    /// Schedules the attempts that `put_off` skipped, because a connection with `node` has ended.
    pub(crate) fn resume(&mut self, node: u32, now: u64) {
        let was_put_off = |target: &mut Target| {
            let is_resumed = target.node == node && std::mem::take(&mut target.is_put_off);
            is_resumed.then_some((node, target.further))
        };
        for id in Vec::from_iter(self.targets.iter_mut().filter_map(was_put_off)) {
            self.target_lost(id, now);
        }
    }

    /// Sets the address that later attempts use for `node`.
    pub(crate) fn moved(&mut self, node: u32, address: SocketAddr) {
        if let Some(target) = self.target((node, None)) {
            target.address = address;
        }
    }

    /// Returns the state of the attempts to reach each peer, for reports.
    pub(crate) fn report(&self) -> impl Iterator<Item = PeerReport> {
        self.targets.iter().map(
            |&Target {
                 node,
                 address,
                 failures,
                 refusal,
                 ..
             }| PeerReport {
                node,
                address,
                failures,
                refusal,
            },
        )
    }

    fn target(&mut self, id: TargetId) -> Option<&mut Target> {
        (self.targets.iter_mut()).find(|target| (target.node, target.further) == id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dialer(seed: u64) -> Dialer {
        let address = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        let limits = Limits {
            redial_ns_min: 100,
            redial_ns_max: 1000,
            ..Limits::default()
        };
        Dialer::new(
            2,
            &[(1, address(1)), (3, address(3)), (4, address(4))],
            &limits,
            seed,
            50,
        )
    }

    #[test]
    fn the_lower_dials_the_higher_once() {
        let mut dialer = dialer(1);
        assert_eq!(dialer.next_due_target(49), None);
        assert_eq!(dialer.next_due_target(50).map(|due| due.0.0), Some(3));
        assert_eq!(dialer.next_due_target(50).map(|due| due.0.0), Some(4));
        assert_eq!(dialer.next_due_target(u64::MAX), None);
        assert_eq!(dialer.next_due_at(), None);
    }

    #[test]
    fn pauses_double_up_to_a_bound_and_fall_back() {
        let mut dialer = dialer(7);
        let mut now = 50;
        for bound in [100, 200, 400, 800, 1000, 1000, 1000] {
            while dialer.next_due_target(now).is_some() {}
            dialer.target_lost((3, None), now);
            let pause = dialer.next_due_at().expect("it is due again") - now;
            assert!(
                (bound / 2..bound).contains(&pause),
                "pause {pause} of {bound}"
            );
            now += pause;
        }
        dialer.target_refused((3, None), Refusal::ShuttingDown);
        let report = dialer.report().next().expect("node 3");
        assert_eq!(
            (report.failures, report.refusal),
            (7, Some(Refusal::ShuttingDown))
        );
        assert_eq!(dialer.next_due_target(now).map(|due| due.0.0), Some(3));
        dialer.target_opened((3, None));
        dialer.target_lost((3, None), now);
        assert!(dialer.next_due_at().expect("it is due again") < now + 100);
        for _ in 0..100 {
            dialer.target_lost((3, None), now);
        }
        assert!(dialer.next_due_at().expect("no overflow") <= now + 1000);
    }

    #[test]
    fn one_seed_one_future() {
        let futures = [7, 7, 8].map(|seed| {
            let mut dialer = dialer(seed);
            dialer.target_lost((3, None), 50);
            dialer.target_lost((4, None), 50);
            dialer
                .targets
                .iter()
                .map(|target| target.due_at)
                .collect::<Vec<_>>()
        });
        assert_eq!(futures[0], futures[1]);
        assert_ne!(futures[0], futures[2]);
    }
}

//! Faults that slow links down for a while, or leave connections half open.
//!
//! A slow link loses no data. Everything that was delayed arrives.

use crate::faults::{Kind, Undo};
use crate::network::{Link, Machine};
use crate::world::World;

const MILLISECOND: u64 = 1_000_000;
/// The lowest bandwidth of a narrowed link, in bytes per second. It is high enough that the queue
/// drains soon after the fault.
const NARROW_BYTES: u64 = 256 << 10;

impl World {
    /// Injects a link fault of this kind around a node: delay, limited bandwidth or half-open
    /// connections.
    pub(crate) fn slow_links(&mut self, kind: Kind, node: usize, lasts: u64) {
        match kind {
            Kind::Swizzle => self.swizzle(node, lasts),
            Kind::HalfOpen => {
                let other = self.peer_of(node);
                self.network.half_open(node, other);
            }
            Kind::Narrow => {
                let bytes = self.random.magnitude(NARROW_BYTES, 64 * NARROW_BYTES);
                let pairs = self.all_of(node);
                self.change_links(&pairs, |link| link.bytes_per_second = bytes);
                self.later(lasts, Undo::Widen(pairs));
            }
            _ => {
                let clog = self.random.magnitude(MILLISECOND, 400 * MILLISECOND);
                let pairs = self.all_of(node);
                self.change_links(&pairs, |link| link.clog_ns = clog);
                self.later(lasts, Undo::Unclog(pairs));
            }
        }
    }

    /// Applies a scheduled change to the delay, bandwidth or error rate of links.
    pub(crate) fn hurry(&mut self, undo: Undo) {
        match undo {
            Undo::Unclog(pairs) => self.change_links(&pairs, |link| link.clog_ns = 0),
            Undo::Calm(pairs) => self.change_links(&pairs, |link| {
                (link.flip_one_in, link.tear_one_in) = (0, 0);
            }),
            Undo::Clog(pair, clog) => self.change_links(&[pair], |link| link.clog_ns = clog),
            Undo::Widen(pairs) => self.change_links(&pairs, |link| link.bytes_per_second = 0),
            _ => {}
        }
    }

    pub(crate) fn change_links(&self, pairs: &[(Machine, Machine)], change: impl Fn(&mut Link)) {
        for (from, to) in pairs {
            self.network.change(*from, *to, &change);
        }
    }

    /// Slows a node's links down one after the other, and restores them in a different order.
    fn swizzle(&mut self, node: usize, lasts: u64) {
        for pair in self.all_of(node) {
            let clog = self.random.magnitude(MILLISECOND, 400 * MILLISECOND);
            let begins = self.random.below(lasts / 2 + 1);
            let ends = lasts / 2 + 1 + self.random.below(lasts / 2 + 1);
            self.later(begins, Undo::Clog(pair, clog));
            self.later(ends, Undo::Unclog(vec![pair]));
        }
    }
}

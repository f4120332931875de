//! The network counters of one core, which status output and reports read.

use crate::frame::FrameError;
use crate::refusal::Refusal;

/// A core's network counters, which only increase. The arrays are indexed by the code on the wire,
/// and index 0 is unused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// The number of incoming connections, including those that were refused.
    pub accepted: u64,
    /// The number of attempts to connect to a peer.
    pub dialled: u64,
    /// The number of completed handshakes with peers.
    pub peers_opened: u64,
    /// The number of completed handshakes with clients.
    pub clients_opened: u64,
    /// The number of open connections that ended, for any reason.
    pub closed: u64,
    /// The number of connections that this side refused or closed, by `Refusal::code`.
    pub refused: [u64; Refusal::CODES],
    /// The number of connections that the other side refused or closed with a reason, by
    /// `Refusal::code`.
    pub told: [u64; Refusal::CODES],
    /// The number of connections that were closed because of an invalid frame, by
    /// [`FrameError::number`].
    pub damaged: [u64; FrameError::NUMBERS],
    /// The number of connections that ended with a TLS failure on either side.
    pub insecure: u64,
    /// The number of complete frames received.
    pub frames_received: u64,
    /// The number of frames queued to be sent.
    pub frames_queued: u64,
    /// The number of bytes received.
    pub bytes_received: u64,
    /// The number of bytes written.
    pub bytes_written: u64,
    /// The number of frames that were refused because a send queue was full.
    pub busy: u64,
    /// The number of reads that were postponed because all receive buffers were in use.
    pub starved: u64,
}

impl Counters {
    /// Returns how often this side refused a connection with the same code as `refusal`.
    pub fn refused_for(&self, refusal: Refusal) -> u64 {
        self.refused[usize::from(refusal.code())]
    }

    /// Returns how often the other side refused a connection with the same code as `refusal`.
    pub fn told_for(&self, refusal: Refusal) -> u64 {
        self.told[usize::from(refusal.code())]
    }

    /// Returns how often a connection ended with the same kind of error as `error`.
    pub fn damaged_by(&self, error: FrameError) -> u64 {
        self.damaged[usize::from(error.number())]
    }

    /// Returns the name and count of each reason for which this side has refused a connection.
    pub fn refusals(&self) -> impl Iterator<Item = (&'static str, u64)> {
        named(&Refusal::NAMES, &self.refused)
    }

    /// Returns the name and count of each reason for which the other side has refused a connection.
    pub fn rebuffs(&self) -> impl Iterator<Item = (&'static str, u64)> {
        named(&Refusal::NAMES, &self.told)
    }

    /// Returns the name and count of each kind of invalid frame that has been received.
    pub fn damages(&self) -> impl Iterator<Item = (&'static str, u64)> {
        named(&FrameError::NAMES, &self.damaged)
    }
}

fn named(
    names: &'static [&'static str],
    counts: &[u64],
) -> impl Iterator<Item = (&'static str, u64)> {
    let pairs = names.iter().copied().zip(counts.iter().copied());
    pairs.filter(|pair| pair.1 > 0)
}

//! The facts about the sender of a request, by which a state machine limits what the request may do.

/// The facts that a node knows about the sender of a request, who holds a client's or an auditor's
/// certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sender {
    /// A hash of the role and the name in the certificate.
    pub name: u32,
    /// True if the sender's role only reads.
    pub only_reads: bool,
    /// The latest time that any node would write into an entry now, in nanoseconds since the Unix
    /// epoch. For a sender that only reads, it is the time that this node would write.
    pub latest_time: u64,
}

impl Sender {
    /// Describes a sender.
    #[must_use]
    pub const fn new(name: u32, only_reads: bool, latest_time: u64) -> Self {
        Self {
            name,
            only_reads,
            latest_time,
        }
    }
}

//! A request that one of the engine's own procedures sends to a group.

/// A request for a group. It is idempotent, and the caller retries it until it is answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ask {
    /// The destination group. The value includes the cluster if the group may be in another region.
    pub group: u64,
    /// The number of the operation.
    pub operation: u8,
    /// The body of the request.
    pub body: Vec<u8>,
}

//! The clients' history, which records every request and its outcome for the final checks.
//!
//! - A request is answered, definitely refused, or unknown. An unknown request may or may not have
//!   been applied.
//! - All times are simulated time, which is the same for all clients.

use bytes::Bytes;
use net::request::Consistency;

use crate::verdict::Scope;

/// A request that a workload has generated.
#[derive(Clone, Debug)]
pub struct Request {
    /// A number that is unique within the run.
    pub number: u64,
    /// The group that the request is for.
    pub scope: Scope,
    /// The operation number.
    pub operation: u8,
    /// The request's body.
    pub payload: Bytes,
    /// The consistency that a read requires.
    pub consistency: Consistency,
    /// True if the request is not retried after a refusal or a timeout.
    pub is_once: bool,
    /// True if the request repeats an acknowledged one byte for byte.
    pub is_repeat: bool,
}

/// A request that was answered.
#[derive(Clone, Debug)]
pub struct Done {
    /// The request.
    pub request: Request,
    /// The number of the client.
    pub client: usize,
    /// The time of the first attempt.
    pub asked_at: u64,
    /// The time at which the answer arrived.
    pub answered_at: u64,
    /// The log index at which the request took effect, as the answer names it.
    pub index: u64,
    /// The body of the answer.
    pub reply: Bytes,
}

/// A request without a result.
#[derive(Clone, Debug)]
pub struct GivenUp {
    /// The request.
    pub request: Request,
    /// The number of the client.
    pub client: usize,
    /// The time of the first attempt.
    pub asked_at: u64,
    /// The time at which the client gave up.
    pub at: u64,
}

/// Everything that clients saw.
#[derive(Debug, Default)]
pub struct History {
    /// The answered requests, in the order of their answers.
    pub done: Vec<Done>,
    /// The refused requests, of which no attempt can have been applied.
    pub refused: Vec<GivenUp>,
    /// The abandoned requests, of which some attempt may have been applied.
    pub unknown: Vec<GivenUp>,
    /// The number of attempts.
    pub attempts: u64,
    /// The number of requests that were started.
    pub begun: u64,
    /// The number of retries that followed an attempt with an unknown outcome.
    pub asked_again: u64,
    /// The number of answered requests that repeated an acknowledged one.
    pub repeated: u64,
    /// The number of attempts that timed out.
    pub timeouts: u64,
    /// The longest time from a first attempt to the answer.
    pub longest_ns: u64,
}

//! The reasons why a command or a query has no result.

use journal::ReadError;
use node::Status;
use node::client::batching::CallError;

/// Why a call has no result. A refusal by the application's rules is a reply, and not one of these.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// `App::check` has refused the command with this reason. Nothing was executed.
    #[error("the command is invalid: {0}")]
    Invalid(&'static str),
    /// The request exceeds 512 KiB, or is nested more than 128 levels deep. Nothing was executed.
    #[error("the request exceeds 512 KiB, or is nested too deeply; divide it")]
    TooLarge,
    /// The cluster has several groups, and the request has no key. Nothing was executed.
    #[error(
        "the cluster has several groups; give the request a key in `App::command_key` or `App::query_key`, or send it with `Client::in_group`"
    )]
    NoKey,
    /// The chosen group does not exist, or the request's key belongs to another group. Nothing was executed.
    #[error("the group does not exist, or the request's key belongs to another group")]
    WrongGroup,
    /// The group runs another application, or another version of this one. Nothing was executed.
    #[error("the cluster runs another NAME or VERSION than this client, or has other types")]
    OtherVersion,
    /// The command **was executed**, but its reply exceeds 64 KiB, or the answer to a query exceeds 1 MiB.
    #[error("the request was executed, but its result is too large to be sent; return it in pages")]
    ReplyTooLarge,
    /// The request **was executed**, but its result does not have the type that this client expects.
    #[error(
        "the request was executed, but the node has another type for its result; raise VERSION"
    )]
    UnreadableReply,
    /// `App::query` has panicked. The node goes on.
    #[error("the query has panicked; the node's standard error has the message")]
    QueryPanicked,
    /// The query has read a record from a version of the application that the node's program does not contain.
    #[error("a record is of a version that the node lacks; name that version in `App::previous`")]
    UnreadableRecord,
    /// The records that the query needs are lost or damaged, or they exceed the limit on what one query may read.
    #[error(transparent)]
    Journal(ReadError),
    /// The node has refused the request, as when its disk is full. Nothing was executed.
    #[error("the node has refused the request: {0:?}")]
    Refused(Status),
    /// The cluster has forgotten this client's session while the command was on its way, so it **may have been
    /// executed**.
    #[error("it is unknown whether the command was executed; look its effect up with a query")]
    OutcomeUnknown,
    /// The client has ended, or no node admits it. A command that had been sent **may have been executed**.
    #[error(transparent)]
    Connection(CallError),
}

impl From<CallError> for Error {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Refused(Status::UnknownOperation) => Self::OtherVersion,
            CallError::Refused(Status::UnknownGroup) => Self::WrongGroup,
            CallError::Refused(Status::TooLarge) => Self::TooLarge,
            CallError::Refused(status) => Self::Refused(status),
            CallError::OutcomeUnknown => Self::OutcomeUnknown,
            CallError::ReplyTooLong => Self::ReplyTooLarge,
            other => Self::Connection(other),
        }
    }
}

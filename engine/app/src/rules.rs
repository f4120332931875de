//! The type-erased form of an application, so that one state machine can run any version of it.

use std::any::Any;

use crate::app::App;
use crate::codec::{Codec, REQUEST_DEPTH_MAX};
use crate::context::{Context, Place, Resources};
use crate::state::{Snapshot, State};
use crate::view::{Sources, View};
use crate::wire::Outcome;

/// The state of one group under one version's rules. Commands and queries are archives.
pub(crate) trait Rules: Any + Send {
    /// Applies a command, and appends the archive of its reply.
    fn apply(&mut self, resources: &mut Resources, command: &[u8], reply: &mut Vec<u8>) -> Outcome;

    /// Appends the archive of a query's answer.
    fn query(
        &self,
        sources: &Sources<'_>,
        place: Place,
        query: &[u8],
        answer: &mut Vec<u8>,
    ) -> Outcome;

    fn snapshot(&self) -> Snapshot;

    fn digest(&self) -> u128;

    fn fingerprint(&self) -> u128;
}

/// Returns whether a command is well-formed, passes the application's check, and belongs to this group.
pub(crate) fn admits<A: App>(place: Place, command: &[u8]) -> bool {
    A::Command::access(command, REQUEST_DEPTH_MAX).is_some_and(|command| {
        A::check(command).is_ok() && A::command_key(command).is_none_or(|key| place.has(key))
    })
}

/// The rules of the application `A`, with its state.
pub(crate) struct Typed<A>(pub(crate) A);

impl<A: App> Rules for Typed<A> {
    fn apply(&mut self, resources: &mut Resources, command: &[u8], reply: &mut Vec<u8>) -> Outcome {
        let Some(archived) = A::Command::access(command, REQUEST_DEPTH_MAX) else {
            return Outcome::Malformed;
        };
        let result = App::apply(&mut self.0, &mut Context::new(resources, command), archived);
        result.append_to(reply);
        Outcome::Done
    }

    fn query(
        &self,
        sources: &Sources<'_>,
        place: Place,
        query: &[u8],
        answer: &mut Vec<u8>,
    ) -> Outcome {
        let query = A::Query::access(query, REQUEST_DEPTH_MAX);
        let query = query.filter(|query| A::query_key(query).is_none_or(|key| place.has(key)));
        match query.map(|query| App::query(&self.0, &View::new(sources), query)) {
            None => Outcome::Malformed,
            Some(Ok(result)) if !sources.lacks_version.get() => {
                result.append_to(answer);
                Outcome::Done
            }
            // If the records only had to be fetched first, the journal discards this outcome and runs the query
            // again.
            Some(_) => Outcome::UnreadableRecord,
        }
    }

    fn snapshot(&self) -> Snapshot {
        State::snapshot(&self.0)
    }

    fn digest(&self) -> u128 {
        State::digest(&self.0)
    }

    fn fingerprint(&self) -> u128 {
        State::fingerprint(&self.0)
    }
}

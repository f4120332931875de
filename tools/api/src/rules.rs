//! Serves the two routes that concern a region's rules. Both block, so they run beside the API's thread.

use engine::{Client, ClientError};
use ledger::amendment::Amendment;
use net::request::Status;
use rulebook::explanation;
use rulebook::stored::ReadError;
use zerocopy::{FromBytes, IntoBytes};

use crate::clients::{unavailable, unread};
use crate::problem::{NOT_FOUND, OUTCOME_UNKNOWN, Problem};

/// Returns the JSON list of the explanations for an id.
pub(crate) fn explain(client: &mut Client, id: u128) -> Result<Vec<u8>, Problem> {
    let groups = client.layout().groups;
    let found = explanation::why(client, groups, id).map_err(|error| match error {
        ReadError::Client(error) => unread(error),
        error => unavailable(error),
    })?;
    if found.is_empty() {
        let cause = format!("no rule and no missing right has refused an event with the id {id}");
        return Err(NOT_FOUND.because(cause));
    }
    Ok(serde_json::to_vec(&found).expect("memory takes any write"))
}

/// Sends amendments, and returns the bytes of their results.
pub(crate) fn amend(client: &mut Client, events: &[u8]) -> Result<Vec<u8>, Problem> {
    let events = <[Amendment]>::ref_from_bytes(events).expect("the route has these records");
    match client.amend_accounts(events) {
        Ok(results) => Ok(results.as_bytes().to_vec()),
        // An earlier group may have answered, so even this refusal leaves the outcome open.
        Err(ClientError::Refused(Status::UnknownOperation)) => Err(OUTCOME_UNKNOWN.because(
            "a group is below level 5; run `quorate upgrade`, and send the same request again",
        )),
        Err(error) => Err(crate::handler::outcome_unknown(&error.to_string())),
    }
}

//! Learns the number of groups for a client whose caller has supplied the layout.
//!
//! That number decides which group has a ledger. With a wrong number, the client would book transfers in groups where
//! no other client looks for them, and a repetition by another client would be booked again.

use std::time::Duration;

use machine::ids::Time;
use net::client::ClientError;
use net::session::SessionError;

use node::client::search::{Reply, Search};
use node::config::Layout;
use node::network::addresses::place::Place;

/// The check of a layout, during which the client sends no request.
pub(super) struct LayoutCheck {
    layout: Layout,
    /// The addresses that have refused the client permanently.
    refusing: Vec<Place>,
}

impl LayoutCheck {
    /// The interval at which the worker polls for the answer. The answer arrives on another thread, which does not wake
    /// the worker.
    pub(super) const PAUSE: Duration = Duration::from_millis(2);

    pub(super) const fn new(layout: Layout) -> Self {
        Self {
            layout,
            refusing: Vec::new(),
        }
    }

    /// Queries the nodes, and returns the corrected layout once one of them has answered.
    ///
    /// # Errors
    /// Returns the refusal if all nodes have refused the client permanently.
    pub(super) fn advance(
        &mut self,
        search: &mut Search,
        now: Time,
    ) -> Result<Option<Layout>, SessionError> {
        search.begin(now);
        while let Some(reply) = search.next_reply(Duration::ZERO) {
            match reply {
                Reply::Found(_, answer) => {
                    self.layout.groups = answer.groups_total;
                    return Ok(Some(self.layout.clone()));
                }
                Reply::Failed(endpoint, ClientError::Session(cause)) if cause.is_for_good() => {
                    self.refusing.retain(|other| *other != endpoint);
                    self.refusing.push(endpoint);
                    if self.refusing.len() >= self.layout.nodes.len() {
                        self.refusing.clear();
                        return Err(cause);
                    }
                }
                Reply::Failed(..) => {}
            }
        }
        Ok(None)
    }
}

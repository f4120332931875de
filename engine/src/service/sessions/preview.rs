//! Says which commands an entry would pass to the inner state machine, without applying it.

use machine::caller::NAMED;
use machine::sessions::table::Asked;
use machine::state_machine::{Asker, Command, StateMachine};
use net::tigerbeetle::batches::Batches;

use crate::service::sessions::{REGISTER, Sessions};

impl<M: StateMachine> Sessions<M> {
    /// Calls `each` with the operation and payload of every command that the inner state machine would get if this
    /// entry were applied next. A repeated or refused request yields no commands.
    pub fn preview(&self, requester: Asker, command: Command<'_>, mut each: impl FnMut(u8, &[u8])) {
        let (caller, operation, payload) = self.split(command.operation, command.payload);
        let Some((once, payload, origin)) = self.once(operation, payload) else {
            if command.operation != REGISTER && !self.is_revocation(command.operation) {
                each(command.operation, command.payload);
            }
            return;
        };
        let request_id = Asked {
            client: requester.client,
            session: (requester.number >> 32) as u32,
            request: requester.number as u32,
            origin,
        };
        if self.table.is_new(&request_id)
            && (caller.is_some() || !self.inner.hooks().admitting.needs_caller(once.inner))
            && !self.is_anothers(caller, requester)
            && !self.is_claim(once)
            && !self.has_moved(once, requester, payload)
            && !self.has_to_wait(once, origin, requester, payload)
            && self.held_events(once, requester, payload).is_none()
            && let Ok(batches) = Batches::parse(payload, once.event_bytes)
        {
            batches.iter().for_each(|batch| match caller {
                Some(caller) => each(NAMED, &caller.name(once.inner, batch)),
                None => each(once.inner, batch),
            });
        }
    }
}

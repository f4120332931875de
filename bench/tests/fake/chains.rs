//! The fake replicas' two-phase commit of cross-group chains. A group prepares its part as an intent,
//! which is validated but not executed.

use crate::fake::{Fault, State};
use ledger::instruction::operation::RESERVE;
use ledger::transaction::{Answer, Reserve, Resolve, State as Stands};
use ledger::transfer::Transfer;
use zerocopy::{FromBytes, IntoBytes};

impl State {
    /// Executes one or more reserve or resolve requests in a group, and returns the reply's body.
    pub(super) fn transact(&mut self, group: usize, operation: u8, mut body: &[u8]) -> Vec<u8> {
        let mut answers = Vec::new();
        while !body.is_empty() {
            let mut answer = Answer {
                timestamp: 1.into(),
                ..Answer::default()
            };
            let state = if operation == RESERVE {
                let (head, rest) = Reserve::read_from_prefix(body).expect("a reservation");
                let (event, rest) = Transfer::read_from_prefix(rest).expect("one event a group");
                assert_eq!(head.events.get(), 1);
                (body, answer.first_group) = (rest, head.first_group);
                self.reserve(group, head.number.get(), event)
            } else {
                let (request, rest) = Resolve::read_from_prefix(body).expect("an end");
                assert_eq!(
                    request.posts.get(),
                    1,
                    "nothing speaks against a chain here"
                );
                body = rest;
                self.post(group, request.number.get())
            };
            answer.state = (state as u32).into();
            answers.extend_from_slice(answer.as_bytes());
        }
        for replica in &mut self.replicas {
            replica[group].applied += 1;
        }
        answers
    }

    fn reserve(&mut self, group: usize, number: u128, event: Transfer) -> Stands {
        for replica in &mut self.replicas {
            replica[group].reserved.entry(number).or_insert(event);
        }
        Stands::Reserved
    }

    fn post(&mut self, group: usize, number: u128) -> Stands {
        self.chains += 1;
        // The fault drops every 20th post. That is an even-numbered post, and those go to the group
        // that records a chain's commit decision, so only that group is affected.
        let forgets = self.fault == Fault::HalfChain && self.chains.is_multiple_of(20);
        for replica in &mut self.replicas {
            let event = replica[group].reserved[&number];
            let is_new = !replica[group].transfers.contains_key(&event.id.get());
            if is_new && !forgets {
                replica[group].apply(event.as_bytes(), Fault::None);
            }
        }
        Stands::Posted
    }
}

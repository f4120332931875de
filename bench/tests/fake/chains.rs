//! The fake replicas' two-phase commit of cross-group chains. A group prepares its part either as an
//! intent (validated but not executed) or as a reservation (a pending transfer).

use crate::fake::{Fault, Group, State};
use ledger::instruction::operation::RESERVE;
use ledger::transaction::{Answer, Reserve, Resolve, State as Stands};
use ledger::transfer::{Transfer, TransferFlags};
use zerocopy::{FromBytes, IntoBytes};

impl State {
    /// Returns whether a request prepares a cross-group intent although the replicas do not support
    /// intents.
    pub(super) fn rejects(&self, operation: u8, body: &[u8]) -> bool {
        let head = Reserve::read_from_prefix(body)
            .ok()
            .filter(|_| operation == RESERVE);
        self.fault == Fault::NoIntents
            && head.is_some_and(|(head, _)| head.context().fingerprint != 0)
    }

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
            let held = Transfer {
                id: (number | 1 << 4).into(),
                pending_id: event.id,
                flags: TransferFlags::PENDING.0.into(),
                ..event
            };
            if replica[group].reserved.insert(number, event).is_none()
                && self.fault == Fault::NoIntents
            {
                replica[group].store(held.as_bytes().to_vec());
            }
        }
        Stands::Reserved
    }

    fn post(&mut self, group: usize, number: u128) -> Stands {
        self.chains += 1;
        // The fault drops every 20th post. Even-numbered posts go to the group that records a chain's
        // commit decision, so only that group is affected.
        let forgets = self.fault == Fault::HalfChain && self.chains.is_multiple_of(20);
        for replica in &mut self.replicas {
            let event = replica[group].reserved[&number];
            let post = Transfer {
                pending_id: (number | 1 << 4).into(),
                flags: TransferFlags::POST_PENDING_TRANSFER.0.into(),
                ..event
            };
            let post = if self.fault == Fault::NoIntents {
                post
            } else {
                event
            };
            let is_new = !replica[group].transfers.contains_key(&event.id.get());
            if is_new && !forgets {
                replica[group].apply(post.as_bytes(), Fault::None);
            }
        }
        Stands::Posted
    }
}

impl Group {
    /// Stores a transfer without changing any balance.
    fn store(&mut self, row: Vec<u8>) {
        let id = u128::from_le_bytes(*row.first_chunk().expect("a row"));
        self.stored += 1;
        self.ids = self.ids.wrapping_add(ledger::id_index::id_hash(id).into());
        self.transfers.insert(id, row);
    }
}

//! A client's end of its [session](machine::sessions). The session numbers the client's requests, and knows when a
//! request may be sent again under another number.
//!
//! A group offers a session in its reply to a write. TigerBeetle's protocol has a request that registers one instead, so
//! the ledger's client [opens](Session::open) its sessions itself.

use machine::sessions::{FORGOTTEN, WANTS_SESSION, session_and_request, session_number};
use net::request::{ReplyHead, RequestHead, Status};

use super::is_passing;
use super::queue::random_identity;
use crate::config::clock::SystemClock;

/// The session of one client id, and the state of its one request in flight.
#[derive(Debug, Default)]
pub struct Session {
    /// The numbers of the session and of its latest request, once the session is open.
    numbers: Option<(u64, u32)>,
    /// How many request numbers are left out at the start of a session.
    skipped: u32,
    /// True if the latest attempt may be executed.
    is_out: bool,
    /// True if an earlier attempt may be executed.
    is_in_doubt: bool,
}

/// What a reply means for a request, beyond its status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Heard {
    /// The reply's status is the outcome of the request.
    Status,
    /// The request was not executed, and is sent again at once under another number.
    Again,
    /// The group refuses this attempt, but it may have executed an earlier attempt, or may still execute one.
    RefusedInDoubt,
    /// The request may have been executed, and must not be sent again.
    Unknown,
}

impl Session {
    /// Returns a session for a client that may share its identity with another client.
    ///
    /// The group may offer the same session to both clients. Each client therefore starts at a random request number,
    /// so that neither gets the stored reply to the other's request.
    pub(super) fn of_shared_identity() -> Self {
        let random = random_identity().map_or_else(|_| SystemClock.wall() as u32, |id| id as u32);
        Self {
            skipped: random >> 1,
            ..Self::default()
        }
    }

    /// Opens the session under this number, as if the request number `last` had just been used.
    pub const fn open(&mut self, session: u64, last: u32) {
        self.numbers = Some((session, last));
    }

    /// Returns the numbers of the session and of its latest request, or `None` if the session is not open.
    #[must_use]
    pub const fn numbers(&self) -> Option<(u64, u32)> {
        self.numbers
    }

    /// Begins the next request. If there is no number left for it, closes the session.
    pub(super) fn begin(&mut self) {
        let next = |(session, request): (u64, u32)| Some((session, request.checked_add(1)?));
        *self = Self {
            numbers: self.numbers.and_then(next),
            skipped: self.skipped,
            ..Self::default()
        };
    }

    /// Returns whether the session has a number.
    #[must_use]
    pub const fn is_open(&self) -> bool {
        self.numbers.is_some()
    }

    /// Returns whether the latest request had the session's last number.
    pub(super) const fn is_used_up(&self) -> bool {
        matches!(self.numbers, Some((_, u32::MAX)))
    }

    /// Returns whether some attempt of the request may be executed.
    pub(super) const fn may_be_executed(&self) -> bool {
        self.is_out || self.is_in_doubt
    }

    /// Puts the session's next request number into the head. If there is no session yet, marks the head as a request
    /// for a session.
    pub(super) const fn label(&self, mut head: RequestHead) -> RequestHead {
        match self.numbers {
            Some((session, request)) => head.number = session_number(session as u32, request),
            None => head.id |= WANTS_SESSION,
        }
        head
    }

    /// Records that an attempt is being sent. An attempt that asks for a session cannot be
    /// executed, provided that the node offers sessions.
    pub(super) const fn sending(&mut self, offers_sessions: bool) {
        self.is_in_doubt |= self.is_out;
        self.is_out = self.is_open() || !offers_sessions;
    }

    /// Records that the latest attempt has not left this process.
    pub(super) const fn unsent(&mut self) {
        self.is_out = false;
    }

    /// Takes the reply to the latest attempt.
    pub(super) fn hear(&mut self, reply: &ReplyHead) -> Heard {
        let offer = session_and_request(reply.index).filter(|_| !self.is_open());
        match reply.status {
            Status::Unavailable if reply.index == FORGOTTEN => self.numbers = None,
            Status::Busy if let Some((session, _)) = offer => {
                self.open(session.into(), 1 + self.skipped);
            }
            Status::Ok | Status::Unavailable => return Heard::Status,
            status => {
                self.is_out = false;
                return match self.is_in_doubt && self.is_open() && !is_passing(status) {
                    true => Heard::RefusedInDoubt,
                    false => Heard::Status,
                };
            }
        }
        self.is_out = false;
        match self.is_in_doubt {
            true => Heard::Unknown,
            false => Heard::Again,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hear(session: &mut Session, status: Status, index: u64) -> Heard {
        session.sending(true);
        let reply = RequestHead::default().reply(status);
        session.hear(&ReplyHead { index, ..reply })
    }

    fn opened() -> Session {
        let mut session = Session::default();
        assert_eq!(session.label(RequestHead::default()).id, WANTS_SESSION);
        // An attempt without a session is harmless, even if it gets no reply.
        session.sending(true);
        let offer = session_number(7, 0);
        assert_eq!(hear(&mut session, Status::Busy, offer), Heard::Again);
        let head = session.label(RequestHead::default());
        assert_eq!((head.id, head.number), (0, offer + 1));
        session
    }

    #[test]
    fn a_forgotten_request_is_sent_again_only_if_no_attempt_can_have_been_executed() {
        for (first, heard) in [
            (Status::NotLeader, Heard::Again),
            (Status::Busy, Heard::Again),
            (Status::Unavailable, Heard::Unknown),
        ] {
            let mut session = opened();
            assert_eq!(hear(&mut session, first, 0), Heard::Status);
            assert_eq!(hear(&mut session, Status::Unavailable, FORGOTTEN), heard);
            assert!(!session.is_open());
        }
    }

    #[test]
    fn a_refusal_is_not_final_after_an_attempt_without_a_reply() {
        let mut session = opened();
        session.sending(true);
        assert_eq!(
            hear(&mut session, Status::StateFull, 0),
            Heard::RefusedInDoubt
        );
        session.begin();
        assert_eq!(hear(&mut session, Status::StateFull, 0), Heard::Status);
    }

    #[test]
    fn a_write_that_an_older_node_may_have_executed_is_not_repeated_in_a_session() {
        let mut session = Session::default();
        session.sending(false);
        let offer = session_number(1, 0);
        assert_eq!(hear(&mut session, Status::Busy, offer), Heard::Unknown);
    }

    #[test]
    fn clients_that_are_offered_the_same_session_use_different_numbers() {
        let numbers = [(); 3].map(|()| {
            let mut session = Session::of_shared_identity();
            session.begin();
            hear(&mut session, Status::Busy, session_number(7, 0));
            session_and_request(session.label(RequestHead::default()).number).expect("it is open")
        });
        assert_eq!(numbers.map(|(session, _)| session), [7; 3]);
        assert!(numbers[0] != numbers[1] || numbers[1] != numbers[2]);
    }

    #[test]
    fn a_session_ends_when_its_numbers_are_used_up() {
        let mut session = Session::default();
        session.open(1, u32::MAX);
        session.begin();
        assert!(!session.is_open());
    }
}

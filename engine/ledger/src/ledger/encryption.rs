//! Encrypts the attachments of accounts in a request before it enters the log, and decrypts them when it is applied.
//!
//! The entry has each attachment's key too, because every replica and every replay of the log needs it. So the text
//! is safe only once that entry is gone.

use zerocopy::{FromBytes, IntoBytes};

use crate::instruction::Write;
use crate::ledger::Ledger;
use crate::records::encryption::Form;
use crate::records::transaction::{Context, Reserve};
use crate::records::transfer::Transfer;

impl Ledger {
    /// Returns the `body` of a request with its accounts' attachments in this form, or `None` if that changes nothing.
    #[inline]
    pub(super) fn converted(
        &self,
        request: &Write<'_>,
        body: &[u8],
        form: Form,
    ) -> Option<Vec<u8>> {
        self.books.features.encrypted_attachments.then_some(())?;
        let mut copy = None;
        let mut convert = |start: usize, bytes: &[u8]| {
            if <[Transfer]>::ref_from_bytes(bytes).is_ok_and(|events| form.changes(events)) {
                let own = &mut copy.get_or_insert_with(|| body.to_vec())[start..][..bytes.len()];
                form.convert(<[Transfer]>::mut_from_bytes(own).expect("the original has parsed"));
            }
        };
        match request {
            Write::CreateAccounts(_) | Write::PutAttachments(_) => convert(0, body),
            Write::Reserve(parts) => {
                let mut start = 0;
                for (head, events) in parts {
                    start += size_of::<Reserve>();
                    if head.context().has(Context::ACCOUNTS) {
                        convert(start, events.as_bytes());
                    }
                    start += size_of_val(*events);
                }
            }
            _ => {}
        }
        copy
    }
}

#[cfg(test)]
mod tests {
    use raft::state_machine::StateMachine;

    use super::*;
    use crate::commands::{apply, records, take_snapshot};
    use crate::instruction::operation::{CREATE_ACCOUNTS, PUT_ATTACHMENTS, RESERVE, RESOLVE};
    use crate::records::account::Account;
    use crate::records::limits::Limits;
    use crate::records::pieces::Events;
    use crate::records::transaction::{Answer, Resolve, State, hash_of};

    const NAME: &[u8] = b"Erika Mustermann";

    fn shows_name(bytes: &[u8]) -> bool {
        bytes.windows(NAME.len()).any(|part| part == NAME)
    }

    fn ledger_at(level: u8) -> Ledger {
        let mut ledger = Ledger::new(Limits::default()).expect("the limits are valid");
        ledger.raise(level);
        ledger
    }

    /// Returns the events that create accounts whose attachments have two pieces and a half.
    fn described(ids: &[u128]) -> Vec<u8> {
        let mut events = Events::default();
        for id in ids {
            events.account(&Account::new(*id, 1, 1), &NAME.repeat(16), [7; 16]);
        }
        events.bytes
    }

    fn reserve(id: u128) -> Vec<u8> {
        let bytes = described(&[id]);
        let events = <[Transfer]>::ref_from_bytes(&bytes).expect("they are events");
        let context = Context {
            fingerprint: hash_of(events).into(),
            flags: (Context::ACCOUNTS | Context::AT_HOME).into(),
            ..Context::default()
        };
        let head = Reserve {
            number: (id << 64).into(),
            events: (events.len() as u32).into(),
            ..Reserve::default()
        };
        [head.with_context(context).as_bytes(), &bytes].concat()
    }

    fn post(id: u128) -> Vec<u8> {
        let resolve = Resolve {
            number: (id << 64).into(),
            posts: 1.into(),
            ..Resolve::default()
        };
        resolve.as_bytes().to_vec()
    }

    #[test]
    fn an_encrypted_request_shows_no_text_and_does_the_same() {
        let mut replacement = Events::default();
        replacement.replacement(1, 1, NAME, [8; 16], 0);
        let requests = [
            (CREATE_ACCOUNTS, described(&[1, 2])),
            (PUT_ATTACHMENTS, replacement.bytes.clone()),
            (PUT_ATTACHMENTS, replacement.bytes),
            (CREATE_ACCOUNTS, described(&[1, 2])),
            (RESERVE, [reserve(2), reserve(3), reserve(4)].concat()),
            (RESERVE, reserve(3)),
        ];
        let [mut ledger, mut twin] = [7, 7].map(ledger_at);
        for (time, (operation, body)) in (1_000..).step_by(1_000).zip(requests) {
            assert_eq!(ledger_at(6).encrypt(operation, &body), None);
            let entry = ledger.encrypt(operation, &body).expect("it has a text");
            assert!(shows_name(&body) && !shows_name(&entry));
            assert_eq!(
                apply(&mut ledger, time, operation, &entry),
                apply(&mut twin, time, operation, &body)
            );
            assert_eq!(ledger.digest(), twin.digest());
        }
    }

    #[test]
    fn a_snapshot_has_the_attachment_of_an_open_transaction_only_encrypted() {
        let mut ledger = ledger_at(7);
        apply(&mut ledger, 1_000, RESERVE, &reserve(1));
        assert!(!shows_name(&take_snapshot(&mut ledger, 1 << 20)));
        let answers: Vec<Answer> = records(&apply(&mut ledger, 2_000, RESOLVE, &post(1)));
        assert_eq!(answers[0].state, State::Posted as u32);
        assert!(ledger.books.account_details.has(1, &NAME.repeat(16)));
    }
}

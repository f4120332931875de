//! A cluster of one group in memory, whose clock the test sets.

use bytes::Bytes;
use engine::changes::Source;
use engine::{
    Account, Caller, ClientError, Command, CreateResult, GroupId, Index, StateMachine, Transfer,
};
use ledger::instruction::operation::*;
use ledger::limits::Limits;
use ledger::operations::Operation;
use rulebook::file::File;
use rulebook::keys;
use rules::version::SigningKey;
use zerocopy::{FromBytes, IntoBytes};

pub(crate) const CREATED: u32 = u32::MAX;
pub(crate) const HOUR: u64 = 3_600_000_000_000;

pub(crate) fn time(text: &str) -> u64 {
    text.parse::<jiff::Timestamp>()
        .expect("a time")
        .as_nanosecond() as u64
}

/// Parses an example file of rules, with real keys in place of its placeholder keys, and signs it.
pub(crate) fn signed(example: &str) -> File {
    let approvers = [1, 2, 3].map(|seed| SigningKey::from_seed(&[seed; 32]));
    let replace = |text: String, (digit, key): (u8, &SigningKey)| {
        text.replace(
            &keys::public_text(&[digit * 0x11; 32]),
            &keys::public_text(&key.public()),
        )
    };
    let text = (1..).zip(&approvers).fold(example.to_owned(), replace);
    let mut file = File::parse(text.as_bytes()).expect("the file is valid");
    approvers[..2].iter().for_each(|key| file.version.sign(key));
    file
}

pub(crate) struct Bank {
    ledger: ledger::Ledger,
    pub(crate) now: u64,
}

impl Bank {
    /// Opens the customers' accounts 1 to 8, with two accounts per owner, and the bank's account 9.
    pub(crate) fn open(ledger: u32) -> Self {
        let limits = Limits {
            accounts_max: 100,
            transfers_max: 100_000,
            pendings_max: 10_000,
            ..Limits::default()
        };
        let mut bank = Self {
            ledger: ledger::Ledger::new(limits).expect("valid limits"),
            now: time("2027-03-30T12:00Z"),
        };
        bank.ledger.raise(6);
        let account = |id: u128| Account {
            user_data_128: (5_000 + id.div_ceil(2)).into(),
            ..Account::new(id, ledger, if id < 9 { 200 } else { 900 })
        };
        bank.send(
            CREATE_ACCOUNTS,
            Vec::from_iter((1..=9).map(account)).as_bytes(),
        );
        bank
    }

    fn apply(&mut self, operation: u8, payload: &[u8]) -> Vec<u8> {
        self.now += 1_000_000;
        let (command, mut reply) = (
            Command {
                index: Index(1),
                time: self.now,
                operation,
                payload,
            },
            Vec::new(),
        );
        self.ledger.hooks_mut().apply_named(
            Caller::new("client/shop").expect("a name"),
            command,
            &mut reply,
        );
        reply
    }

    pub(crate) fn send(&mut self, operation: u8, payload: &[u8]) -> Vec<u32> {
        let reply = self.apply(operation, payload);
        <[CreateResult]>::ref_from_bytes(&reply)
            .expect("results")
            .iter()
            .map(|one| one.status.get())
            .collect()
    }

    pub(crate) fn put(&mut self, file: &File) {
        assert_eq!(self.send(PUT_RULES, &file.version.encode()), [CREATED]);
    }

    pub(crate) fn pay(&mut self, transfer: Transfer) -> u32 {
        self.send(CREATE_TRANSFERS, transfer.as_bytes())[0]
    }
}

impl Source for Bank {
    fn query(&mut self, _: GroupId, operation: u8, body: &[u8]) -> Result<Bytes, ClientError> {
        if Operation::find(operation).is_some_and(|row| row.writes) {
            return Ok(self.apply(operation, body).into());
        }
        let mut reply = Vec::new();
        self.ledger.query(operation, body, &mut reply);
        Ok(reply.into())
    }
}

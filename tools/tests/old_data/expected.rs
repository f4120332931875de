//! The answers that a cluster must give if it runs on a fixture's data, or was restored from the fixture's backup.

use engine::{Client, GroupId};
use ledger::account::Account;
use ledger::audit::Audit;
use ledger::change::{Change, ChangesFilter};
use ledger::instruction::operation;
use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transfer::Transfer;
use serde::Deserialize;
use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, Immutable, IntoBytes};

/// The amount of each transfer of a [`Payment`].
const AMOUNT: u128 = 10;
/// The lowest id that no fixture uses.
const FIRST_FREE_ID: u128 = 1 << 32;

/// A series of transfers between two accounts that nothing else uses.
#[derive(Deserialize)]
struct Payment {
    group: u64,
    ledger: u32,
    accounts: [u128; 2],
    ids: Vec<u128>,
}

/// A request, with the reply that it got when it was first sent.
struct Answer {
    group: GroupId,
    operation: u8,
    body: Vec<u8>,
    reply: Vec<u8>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Expected {
    /// Open pending transfers.
    pending: Vec<Payment>,
    /// Requests that had no reply when the release's nodes were killed. Each is booked completely or not at all.
    in_flight: Vec<Payment>,
    /// Parts of open cross-group chains that the deciding group had already committed.
    posted: Vec<Payment>,
    /// Parts of open cross-group chains that were not decided, and so must be voided.
    voided: Vec<Payment>,
    #[serde(skip)]
    answers: Vec<Answer>,
    /// The number of ids that were used since the fixture was written.
    #[serde(skip)]
    ids_used: u128,
}

impl Expected {
    /// Adds the answers in a fixture's file `answers`.
    pub(super) fn add_answers(&mut self, mut file: &[u8]) {
        while !file.is_empty() {
            let (head, rest) = <[U32; 4]>::read_from_prefix(file).expect("a head");
            let [group, operation, body_bytes, reply_bytes] = head.map(U32::get);
            let (body, rest) = rest.split_at(body_bytes as usize);
            let (reply, rest) = rest.split_at(reply_bytes as usize);
            self.answers.push(Answer {
                group: GroupId(group.into()),
                operation: operation as u8,
                body: body.to_vec(),
                reply: reply.to_vec(),
            });
            file = rest;
        }
        assert!(!self.answers.is_empty() && !self.pending.is_empty());
    }

    /// Checks a cluster that has no open chain. The requests in flight must keep the outcome that
    /// the first check finds.
    pub(super) fn check(&mut self, client: &mut Client) {
        self.answers.iter().for_each(|one| one.check(client));
        for payment in std::mem::take(&mut self.in_flight) {
            match payment.transfers(client).is_empty() {
                true => self.voided.push(payment),
                false => self.posted.push(payment),
            }
        }
        for payment in &self.posted {
            payment.assert_booked(client, payment.ids.len(), 0, payment.sum());
        }
        for payment in &self.voided {
            payment.assert_booked(client, 0, 0, 0);
        }
        for payment in &self.pending {
            payment.assert_booked(client, 1, AMOUNT, 0);
            let audit: Vec<Audit> = read(client, GroupId(payment.group), operation::AUDIT, &[]);
            assert_eq!(audit[0].conservation_holds, 1);
        }
    }

    /// Books `count` transfers between new accounts of a group, and adds them to the expected answers. Returns the last
    /// timestamp.
    pub(super) fn write_on(&mut self, client: &mut Client, group: GroupId, count: u128) -> u64 {
        let old = self.pending.iter().find(|one| one.group == group.0);
        let ledger = old.expect("each group has one").ledger;
        let first = FIRST_FREE_ID + self.ids_used;
        self.ids_used += count;
        let payment = Payment {
            group: group.0,
            ledger,
            accounts: [first, first + 1],
            ids: (first..first + count).collect(),
        };
        let accounts = payment.accounts.map(|id| Account::new(id, ledger, 1));
        let body = accounts.as_bytes();
        let _: Vec<CreateResult> = read(client, group, operation::CREATE_ACCOUNTS, body);
        let transfers = Vec::from_iter(payment.ids.iter().map(|id| payment.transfer(*id)));
        let timestamp = create(client, group, &transfers);
        self.posted.push(payment);
        timestamp
    }

    /// Posts the pending transfers that the release left open. No check may follow.
    pub(super) fn post_pending(&self, client: &mut Client) {
        for payment in &self.pending {
            let post = payment.transfer(2 * FIRST_FREE_ID + payment.ids[0]);
            let post = post.posting(payment.ids[0]);
            create(client, GroupId(payment.group), &[post]);
            payment.assert_booked(client, 1, 0, AMOUNT);
        }
    }
}

impl Answer {
    fn check(&self, client: &mut Client) {
        if self.operation == operation::GET_CHANGES {
            return self.check_changes(client);
        }
        let reply: Vec<u8> = read(client, self.group, self.operation, &self.body);
        let (group, operation, body) = (self.group, self.operation, &self.body);
        let what = || format!("{group:?}, operation {operation}, {:?}", &body[..16]);
        if operation == operation::CREATE_TRANSFERS {
            // A failed transfer's timestamp is that of the attempt.
            let status = |reply| {
                CreateResult::read_from_bytes(reply)
                    .map(|it| it.status)
                    .ok()
            };
            return assert_eq!(status(&reply), status(&self.reply), "{}", what());
        }
        let mut rows = reply.chunks(128).zip(self.reply.chunks(128));
        let difference = rows.find(|(found, old)| found != old);
        assert_eq!(difference, None, "{}", what());
        assert_eq!(reply.len(), self.reply.len(), "{}", what());
    }

    /// Compares the changes, except for placeholder changes, which the release of format level 5 omits.
    fn check_changes(&self, client: &mut Client) {
        let mut filter = ChangesFilter::read_from_bytes(&self.body).expect("a filter");
        let mut old = <[Change]>::ref_from_bytes(&self.reply)
            .expect("changes")
            .to_vec();
        let end = old.last().expect("a change").number.get() + 1;
        filter.limit.set((end - filter.number_min.get()) as u32);
        let mut found: Vec<Change> = read(client, self.group, self.operation, filter.as_bytes());
        for changes in [&mut old, &mut found] {
            changes.retain(|change| !change.event.is_placeholder());
        }
        let difference = found.iter().zip(&old).find(|(found, old)| found != old);
        assert_eq!((difference, found.len()), (None, old.len()));
    }
}

impl Payment {
    fn sum(&self) -> u128 {
        AMOUNT * self.ids.len() as u128
    }

    fn transfer(&self, id: u128) -> Transfer {
        let [debit, credit] = self.accounts;
        let transfer = Transfer::new(id, self.ledger, 1);
        transfer.between(debit, credit).with_amount(AMOUNT)
    }

    fn transfers(&self, client: &mut Client) -> Vec<Transfer> {
        let ids = self.ids.as_bytes();
        read(
            client,
            GroupId(self.group),
            operation::LOOKUP_TRANSFERS,
            ids,
        )
    }

    /// Checks that this many of the transfers exist, and that both accounts have these balances.
    #[track_caller]
    fn assert_booked(&self, client: &mut Client, count: usize, pending: u128, posted: u128) {
        let essence = |one: &Transfer| {
            [
                one.id,
                one.debit_account_id,
                one.credit_account_id,
                one.amount,
            ]
            .map(u128::from)
        };
        let found = Vec::from_iter(self.transfers(client).iter().map(essence));
        let sent = self.ids[..count].iter().map(|id| self.transfer(*id));
        assert_eq!(found, Vec::from_iter(sent.map(|one| essence(&one))));

        let (group, ids) = (GroupId(self.group), self.accounts.as_bytes());
        let accounts: Vec<Account> = read(client, group, operation::LOOKUP_ACCOUNTS, ids);
        let balances = accounts.iter().map(|one| {
            let [debits, credits] = [
                [one.debits_pending, one.debits_posted],
                [one.credits_pending, one.credits_posted],
            ];
            (debits.map(u128::from), credits.map(u128::from))
        });
        let expected = [([pending, posted], [0, 0]), ([0, 0], [pending, posted])];
        assert_eq!(Vec::from_iter(balances), expected, "{:?}", self.accounts);
    }
}

/// Creates transfers that must succeed, and returns the last timestamp.
fn create(client: &mut Client, group: GroupId, transfers: &[Transfer]) -> u64 {
    let body = transfers.as_bytes();
    let results: Vec<CreateResult> = read(client, group, operation::CREATE_TRANSFERS, body);
    // The client repeats a request whose leader was replaced.
    let successes = [CreateTransferStatus::Created, CreateTransferStatus::Exists];
    for result in &results {
        let status = result.transfer_status();
        assert!(
            status.is_some_and(|it| successes.contains(&it)),
            "{status:?}"
        );
    }
    results[transfers.len() - 1].timestamp.get()
}

fn read<T: FromBytes + Immutable + Clone>(
    client: &mut Client,
    group: GroupId,
    operation: u8,
    body: &[u8],
) -> Vec<T> {
    let reply = client.request(group, operation, body.to_vec());
    let reply = reply.unwrap_or_else(|error| panic!("{group:?}, operation {operation}: {error}"));
    <[T]>::ref_from_bytes(&reply).expect("records").to_vec()
}

//! The transfers of a check, each of which follows from its number, and the proof that the ledger
//! still answers for the oldest ones.

use std::ops::Range;

use engine::{LedgerClient, LedgerClientError, Pending};
use hdrhistogram::Histogram;
use ledger::account::{Account, AccountFlags};
use ledger::filter::AccountFilter;
use ledger::status::CreateResult;
use ledger::status::CreateTransferStatus::{Created, Exists};
use ledger::transfer::Transfer;
use zerocopy::{FromBytes, FromZeros, Immutable, KnownLayout, Unaligned};

use crate::clock::Clock;
use crate::error::BenchError;
use crate::payments::{self, TIMEOUT, failed, scatter};

/// The number of rows in a chapter.
pub(super) const CHAPTER: u64 = 1 << 16;

const ACCOUNTS: u64 = 10_000;

/// The account whose statement is checked. It pays in every so many of the first transfers.
const RARE_ACCOUNT: u128 = 1;
const RARE_EVERY: u64 = 9_973;
const RARE_UNTIL: u64 = 7 * CHAPTER;

/// The number of the first transfers that are pending and stay open until a check posts them.
pub(super) const HOLDS: u64 = 5_000;

/// The transfers in each batch of payments, which are offered at 50,000 a second.
const BATCH: u64 = 50;
const BATCH_EVERY_NS: u64 = 1_000_000;

/// A client of a check's ledger.
pub(super) struct Books {
    pub(super) client: LedgerClient,
    has_random_ids: bool,
    /// The number of the next transfer.
    pub(super) next: u64,
    /// The number of the next hold to post.
    posted: u64,
}

fn answer<T>(call: Result<Pending<T>, LedgerClientError>) -> Result<Vec<T>, BenchError>
where
    T: FromBytes + Immutable + KnownLayout + Unaligned + Clone,
{
    call.and_then(|call| call.wait_for(TIMEOUT)).map_err(failed)
}

fn require(holds: bool, otherwise: &str) -> Result<(), BenchError> {
    holds.then_some(()).ok_or_else(|| failed(otherwise))
}

impl Books {
    /// Creates the accounts.
    pub(super) fn open(client: LedgerClient, has_random_ids: bool) -> Result<Self, BenchError> {
        let account = |id: u64| Account::new(id.into(), 1, 1).with_flags(AccountFlags::HISTORY);
        let send = |accounts: &[Account]| client.create_accounts(accounts);
        payments::create(1..ACCOUNTS + 1, account, send, || Ok(()))?;
        Ok(Self {
            client,
            has_random_ids,
            next: 0,
            posted: 0,
        })
    }

    /// Returns the same books for another client.
    pub(super) const fn through(&self, client: LedgerClient) -> Self {
        Self { client, ..*self }
    }

    fn id(&self, number: u64) -> u128 {
        const ODD: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;
        let rising = u128::from(number) + 1;
        let mixed = rising.wrapping_mul(ODD);
        match self.has_random_ids {
            true => (mixed ^ mixed >> 64).wrapping_mul(ODD),
            false => rising,
        }
    }

    fn transfer(&self, number: u64) -> Transfer {
        let (debit, apart) = (
            scatter(number, ACCOUNTS - 1),
            scatter(!number, ACCOUNTS - 2),
        );
        let credit = u128::from(2 + (debit + 1 + apart) % (ACCOUNTS - 1));
        let is_rare = (HOLDS..RARE_UNTIL).contains(&number) && number.is_multiple_of(RARE_EVERY);
        let debit = if is_rare {
            RARE_ACCOUNT
        } else {
            u128::from(2 + debit)
        };
        let transfer = Transfer::new(self.id(number), 1, 1).between(debit, credit);
        let transfer = transfer.with_amount(u128::from(1 + number % 1_000));
        if number < HOLDS {
            transfer.pending(0)
        } else {
            transfer
        }
    }

    /// Returns a new transfer that posts the oldest hold that is still open.
    fn post(&mut self) -> Transfer {
        (self.next, self.posted) = (self.next + 1, self.posted + 1);
        let post = Transfer::new(self.id(self.next - 1), 1, 1).posting(self.id(self.posted - 1));
        post.with_amount(u128::MAX)
    }

    /// Sends transfers as fast as possible until there are `end`, and calls `look` before each batch.
    pub(super) fn fill(&mut self, end: u64, mut look: impl FnMut()) -> Result<(), BenchError> {
        let send = |transfers: &[Transfer]| self.client.create_transfers(transfers);
        let go_on = || {
            look();
            Ok(())
        };
        payments::create(self.next..end, |it| self.transfer(it), send, go_on)?;
        self.next = self.next.max(end);
        Ok(())
    }

    /// Offers 50,000 transfers a second while `goes_on` returns true for the nanoseconds since the
    /// beginning, and returns their latencies. Every 200th batch also posts an old hold if `posts` is set.
    pub(super) fn pay(
        &mut self,
        (client, clock): (&LedgerClient, Clock),
        posts: bool,
        goes_on: impl Fn(u64) -> bool,
    ) -> Result<Histogram<u64>, BenchError> {
        let mut latencies = Histogram::new(3).expect("three digits are allowed");
        let batch = |elapsed: u64| {
            let numbers = self.next..self.next + BATCH;
            let mut batch = Vec::from_iter(numbers.map(|number| self.transfer(number)));
            self.next += BATCH;
            if posts && elapsed.is_multiple_of(200 * BATCH_EVERY_NS) {
                batch.push(self.post());
            }
            Ok(goes_on(elapsed).then_some(batch))
        };
        payments::offer((client, clock), BATCH_EVERY_NS, batch, &mut latencies)?;
        Ok(latencies)
    }

    /// Sends one batch after the other while `goes_on` returns true, which survives elections.
    pub(super) fn keep_paying(&mut self, goes_on: impl Fn() -> bool) -> Result<(), BenchError> {
        while goes_on() {
            self.fill(self.next + 4 * BATCH, || ())?;
        }
        Ok(())
    }

    /// Sends this many transfers between accounts with ids up to `accounts`.
    pub(super) fn spread(&mut self, accounts: u64, count: u64) -> Result<(), BenchError> {
        let transfer = |number: u64| {
            let debit = u128::from(2 + scatter(number, accounts - 2));
            let transfer = Transfer::new(self.id(number), 1, 1).between(debit, debit + 1);
            transfer.with_amount(scatter(!number, 1_000_000).into())
        };
        let send = |transfers: &[Transfer]| self.client.create_transfers(transfers);
        payments::create(self.next..self.next + count, transfer, send, || Ok(()))?;
        self.next += count;
        Ok(())
    }

    /// Sends these transfers again, and fails unless all answer `exists`.
    pub(super) fn repeat(&self, numbers: impl Iterator<Item = u64>) -> Result<(), BenchError> {
        let transfers = Vec::from_iter(numbers.map(|number| self.transfer(number)));
        transfers.chunks(1_000).try_for_each(|batch| {
            payments::expect(self.client.create_transfers(batch).map_err(failed)?, Exists)
        })
    }

    /// Sends these transfers again, each in a call of its own, and does not wait for the answers.
    pub(super) fn begin_repeats(
        &self,
        client: &LedgerClient,
        numbers: impl Iterator<Item = u64>,
    ) -> Result<Vec<Pending<CreateResult>>, BenchError> {
        let send = |number| client.create_transfers(&[self.transfer(number)]);
        numbers.map(|number| send(number).map_err(failed)).collect()
    }

    /// Fails unless a lookup finds these transfers as they were sent, and returns them.
    pub(super) fn look_up(
        &self,
        numbers: impl Iterator<Item = u64>,
    ) -> Result<Vec<Transfer>, BenchError> {
        let sent = Vec::from_iter(numbers.map(|number| self.transfer(number)));
        let ids = Vec::from_iter(sent.iter().map(|it| it.id.get()));
        let found = answer(self.client.lookup_transfers(&ids))?;
        let unstamped = found.iter().map(|it| Transfer {
            timestamp: 0.into(),
            ..*it
        });
        require(
            unstamped.eq(sent),
            "a lookup has other transfers than were sent",
        )?;
        Ok(found)
    }

    /// Fails unless the statement and the past balances of the rare account are right, and returns
    /// the statement.
    pub(super) fn statement(&self) -> Result<Vec<Transfer>, BenchError> {
        let mut filter = AccountFilter::new_zeroed();
        (filter.account_id, filter.limit) = (RARE_ACCOUNT.into(), 1_000.into());
        filter.flags = (AccountFilter::DEBITS | AccountFilter::CREDITS).into();
        let statement = answer(self.client.account_transfers(&filter))?;
        let numbers = (HOLDS..RARE_UNTIL).filter(|number| number.is_multiple_of(RARE_EVERY));
        // Batches that were in flight together may have been applied in another order.
        let mut expected = self.look_up(numbers)?;
        expected.sort_by_key(|transfer| transfer.timestamp.get());
        require(statement == expected, "a statement is wrong")?;
        let sums = statement.iter().scan(0, |sum, it| {
            *sum += it.amount.get();
            Some(*sum)
        });
        let balances = answer(self.client.account_balances(&filter))?;
        let balances = balances.iter().map(|it| it.debits_posted.get());
        require(balances.eq(sums), "a past balance is wrong")?;
        Ok(statement)
    }

    /// Proves that the ledger answers for its first transfers and for a sample of `numbers`, and that
    /// one of its first holds can be posted. Returns the answers, which have the ledger's timestamps.
    pub(super) fn prove(&mut self, numbers: Range<u64>) -> Result<Vec<Transfer>, BenchError> {
        let length = numbers.end - numbers.start;
        let sample = (0..200).map(|nth| numbers.start + scatter(nth, length));
        self.repeat(sample.clone())?;
        let post = [self.post()];
        payments::expect(
            self.client.create_transfers(&post).map_err(failed)?,
            Created,
        )?;
        Ok([self.look_up(sample)?, self.statement()?].concat())
    }
}

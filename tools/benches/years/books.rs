//! Generates the transfers of a check from their sequence numbers, and verifies that the ledger can
//! still answer requests about the oldest ones.

use std::ops::Range;

use hdrhistogram::Histogram;
use ledger::account::{Account, AccountFlags};
use ledger::filter::AccountFilter;
use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transfer::Transfer;
use net::tigerbeetle::operation::GET_ACCOUNT_BALANCES;
use zerocopy::FromZeros;

use bench::clock::Clock;
use bench::driver::as_sent;
use bench::driver::scatter;
use bench::driver::session::{Session, failed};
use bench::driver::{Driver, fill};
use bench::error::BenchError;

/// The number of rows in a chapter, which is an immutable file of past transfers.
pub(crate) const CHAPTER: u64 = 1 << 16;

const ACCOUNTS: u64 = 10_000;

/// The account whose statement is checked. It is the payer of one in every `RARE_EVERY` transfers, up to the sequence
/// number `RARE_UNTIL`.
const RARE_ACCOUNT: u128 = 1;
const RARE_EVERY: u64 = 9_973;
const RARE_UNTIL: u64 = 7 * CHAPTER;

/// The first `HOLDS` transfers are pending, and stay open until a check posts them.
pub(crate) const HOLDS: u64 = 5_000;

/// The number of transfers in a batch of payments. Payments are offered at 50,000 transfers a second.
const BATCH: u64 = 50;
const BATCHES_PER_S: f64 = 1_000.0;

pub(crate) struct Books {
    pub(crate) session: Session,
    has_random_ids: bool,
    /// The sequence number of the next transfer.
    pub(crate) next: u64,
    /// The sequence number of the next pending transfer to post.
    posted: u64,
}

/// Returns a driver that sends payments at a fixed rate, starting at once.
pub(crate) fn steady(clock: Clock) -> Driver {
    Driver::steady(clock, BATCHES_PER_S)
}

/// Fails unless these are the results of transfers that existed already.
pub(crate) fn all_exist(results: &[CreateResult]) -> Result<(), BenchError> {
    let exists = Some(CreateTransferStatus::Exists);
    match results.iter().find(|it| it.transfer_status() != exists) {
        Some(other) => Err(failed(format!("an event got the status {}", other.status))),
        None => Ok(()),
    }
}

fn require(holds: bool, otherwise: &str) -> Result<(), BenchError> {
    holds.then_some(()).ok_or_else(|| failed(otherwise))
}

impl Books {
    pub(crate) fn open(session: Session, has_random_ids: bool) -> Result<Self, BenchError> {
        let account = |id: u64| Account::new(id.into(), 1, 1).with_flags(AccountFlags::HISTORY);
        fill(&session, (1..=ACCOUNTS).map(account), || Ok(()))?;
        Ok(Self {
            session,
            has_random_ids,
            next: 0,
            posted: 0,
        })
    }

    /// Returns a client of the same ledger that uses another session.
    pub(crate) const fn through(&self, session: Session) -> Self {
        Self { session, ..*self }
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

    pub(crate) fn transfer(&self, number: u64) -> Transfer {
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

    /// Returns a new transfer that posts the oldest pending transfer that is still open.
    fn post(&mut self) -> Transfer {
        (self.next, self.posted) = (self.next + 1, self.posted + 1);
        let post = Transfer::new(self.id(self.next - 1), 1, 1).posting(self.id(self.posted - 1));
        post.with_amount(u128::MAX)
    }

    /// Sends transfers as fast as possible until the ledger has `end` of them, and keeps calling `look` meanwhile.
    pub(crate) fn fill(&mut self, end: u64, mut look: impl FnMut()) -> Result<(), BenchError> {
        let go_on = || {
            look();
            Ok(())
        };
        let transfers = (self.next..end).map(|number| self.transfer(number));
        fill(&self.session, transfers, go_on)?;
        self.next = self.next.max(end);
        Ok(())
    }

    /// Sends batches at the driver's pace, and returns their latencies. Every 200th batch also
    /// posts an old pending transfer if `posts` is set.
    pub(crate) fn pay(
        &mut self,
        session: &Session,
        driver: &Driver,
        posts: bool,
    ) -> Result<Histogram<u64>, BenchError> {
        driver.latencies(session, |nth| {
            let numbers = self.next..self.next + BATCH;
            let mut batch = Vec::from_iter(numbers.map(|number| self.transfer(number)));
            self.next += BATCH;
            if posts && nth.is_multiple_of(200) {
                batch.push(self.post());
            }
            Ok(batch)
        })
    }

    /// Sends this many transfers between accounts with ids up to `accounts`.
    pub(crate) fn spread(&mut self, accounts: u64, count: u64) -> Result<(), BenchError> {
        let transfer = |number: u64| {
            let debit = u128::from(2 + scatter(number, accounts - 2));
            let transfer = Transfer::new(self.id(number), 1, 1).between(debit, debit + 1);
            transfer.with_amount(scatter(!number, 1_000_000).into())
        };
        let numbers = self.next..self.next + count;
        fill(&self.session, numbers.map(transfer), || Ok(()))?;
        self.next += count;
        Ok(())
    }

    /// Sends these transfers again, and fails unless all answer `exists`.
    pub(crate) fn repeat(&self, numbers: impl Iterator<Item = u64>) -> Result<(), BenchError> {
        let transfers = Vec::from_iter(numbers.map(|number| self.transfer(number)));
        (transfers.chunks(1_000)).try_for_each(|batch| all_exist(&self.session.submit(batch)?))
    }

    /// Fails unless a lookup finds these transfers as they were sent, and returns them.
    pub(crate) fn look_up(
        &self,
        numbers: impl Iterator<Item = u64>,
    ) -> Result<Vec<Transfer>, BenchError> {
        let sent = Vec::from_iter(numbers.map(|number| self.transfer(number)));
        let ids = Vec::from_iter(sent.iter().map(|it| it.id.get()));
        let found = self.session.lookup_transfers(&ids)?;
        let are_equal = found.iter().map(as_sent).eq(sent);
        require(are_equal, "a lookup has other transfers than were sent")?;
        Ok(found)
    }

    /// Fails unless the statement and the past balances of `RARE_ACCOUNT` are right, and returns the
    /// statement.
    pub(crate) fn statement(&self) -> Result<Vec<Transfer>, BenchError> {
        let mut filter = AccountFilter::new_zeroed();
        (filter.account_id, filter.limit) = (RARE_ACCOUNT.into(), 1_000.into());
        filter.flags = (AccountFilter::DEBITS | AccountFilter::CREDITS).into();
        let statement = self.session.statement(filter)?;
        let numbers = (HOLDS..RARE_UNTIL).filter(|number| number.is_multiple_of(RARE_EVERY));
        // Batches that were in flight together may have been applied in another order.
        let mut expected = self.look_up(numbers)?;
        expected.sort_by_key(|transfer| transfer.timestamp.get());
        require(statement == expected, "a statement is wrong")?;
        let sums = statement.iter().scan(0, |sum, it| {
            *sum += it.amount.get();
            Some(*sum)
        });
        let balances = self
            .session
            .call(GET_ACCOUNT_BALANCES, &[filter], |client| {
                client.account_balances(&filter)
            })?;
        let balances = balances.iter().map(|it| it.debits_posted.get());
        require(balances.eq(sums), "a past balance is wrong")?;
        Ok(statement)
    }

    /// Verifies the ledger's answers about its first transfers and about a sample of `numbers`.
    ///
    /// Also verifies that one of the first pending transfers can be posted. Returns the answers, which include the
    /// ledger's timestamps.
    pub(crate) fn prove(&mut self, numbers: Range<u64>) -> Result<Vec<Transfer>, BenchError> {
        let length = numbers.end - numbers.start;
        let sample = (0..200).map(|nth| numbers.start + scatter(nth, length));
        self.repeat(sample.clone())?;
        let post = [self.post()];
        self.session.create(&post)?;
        Ok([self.look_up(sample)?, self.statement()?].concat())
    }
}

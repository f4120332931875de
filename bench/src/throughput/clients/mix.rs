//! The accounts and the requests of the workloads `plain` and `bank`.
//!
//! A session's requests depend only on the seed and on their numbers, so the verification can
//! regenerate them.

use std::collections::VecDeque;

use ledger::account::{Account, AccountFlags};
use ledger::transfer::{Transfer, TransferFlags};

use super::{ClientLoad, FIRST_LEDGER};
use crate::basics::error::BenchError;
use crate::basics::options::Options;
use crate::generator::choice::Choice;
use crate::generator::workload::mix;

/// The `user_data_64` by which the benchmark recognises its own accounts.
pub(crate) const ACCOUNT_TAG: u64 = u64::from_be_bytes(*b"q-bench!");
/// The `bank` workload reads a balance once per this many transfers. The next constant is the same for statements.
pub(crate) const TRANSFERS_PER_BALANCE: u64 = 4;
pub(crate) const TRANSFERS_PER_STATEMENT: u64 = 1_000;
/// The Zipf exponent with which the `bank` workload chooses accounts, unless `--zipf` gives another.
const ZIPF: f64 = 0.99;
/// The opening balance of a bank's accounts, which no run uses up.
const FUNDS: u128 = 1 << 40;

/// The amount of a payment that is meant to be refused. No account can afford it.
const TOO_MUCH: u128 = 1 << 60;

/// The `code` of each kind of transfer.
const PAYMENT: u16 = 1;
const HOLD: u16 = 2;
const FEE: u16 = 3;
const EXCHANGE: u16 = 4;
const DEPOSIT: u16 = 5;

/// The bank's own accounts in each ledger, which are numbered after the customers' accounts.
#[derive(Clone, Copy)]
enum Own {
    Source,
    Fees,
    Liquidity,
}

/// The workload of one run.
pub(crate) struct Mix {
    /// The upper half of the run's ids, which begins with the run's start time.
    pub(crate) run: u64,
    pub(crate) is_bank: bool,
    has_random_ids: bool,
    /// The number of requests in 100 that have a refused payment.
    refusing: u64,
    /// The timeout of each hold in seconds, or 0 for none.
    hold_timeout: u32,
    pub(super) attachment_bytes: usize,
    seed: u64,
    pub(crate) ledgers: std::ops::Range<u32>,
    customers: u32,
    choice: Choice,
    batch: u64,
}

impl Mix {
    /// Creates the workload for a cluster with this many groups. Consecutive ledgers lie in different groups.
    pub(crate) fn new(
        load: &ClientLoad,
        options: &Options,
        groups: u32,
        run: u64,
    ) -> Result<Self, BenchError> {
        let first = load.first_ledger.unwrap_or(FIRST_LEDGER);
        let count = groups.min(options.clients).max(1 + u32::from(load.is_bank));
        let end = first
            .checked_add(count)
            .filter(|_| first > 0)
            .ok_or(BenchError::Option {
                option: "--first-ledger",
                given: first.to_string(),
                wanted: "above 0, and leave room for a ledger in each group",
            })?;
        let zipf = options.zipf.or(load.is_bank.then_some(ZIPF));
        Ok(Self {
            run,
            is_bank: load.is_bank,
            has_random_ids: load.is_bank || load.has_random_ids,
            refusing: load.refusing.into(),
            hold_timeout: load.hold_timeout.as_secs_f64().ceil() as u32,
            attachment_bytes: load.attachment_bytes.into(),
            seed: mix(options.seed),
            ledgers: first..end,
            customers: options.accounts,
            choice: zipf.map_or(Choice::uniform(options.accounts), |skew| {
                Choice::zipf(options.accounts, skew)
            }),
            batch: options.batch.into(),
        })
    }

    pub(crate) fn accounts_per_ledger(options: &Options) -> u64 {
        u64::from(options.accounts) + 3
    }

    /// Returns the number of accounts in all ledgers.
    pub(crate) fn account_count(&self) -> usize {
        self.ledgers.len() * (self.customers as usize + 3)
    }

    pub(super) fn account_id(&self, ledger: u32, number: u32) -> u128 {
        let before = u64::from(ledger - self.ledgers.start) * u64::from(self.customers + 3);
        u128::from(self.run) << 64 | u128::from(before + u64::from(number))
    }

    fn own(&self, ledger: u32, role: Own) -> u128 {
        self.account_id(ledger, self.customers + role as u32)
    }

    pub(crate) fn accounts(&self) -> impl Iterator<Item = Account> {
        self.ledgers.clone().flat_map(move |ledger| {
            (0..self.customers + 3).map(move |number| {
                let mut account = Account::new(self.account_id(ledger, number), ledger, 1);
                account.user_data_64 = ACCOUNT_TAG.into();
                match self.is_bank && account.id != self.own(ledger, Own::Source) {
                    true => account.with_flags(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS),
                    false => account,
                }
            })
        })
    }

    /// Returns the transfers that pay the opening balances of the accounts with a limit.
    pub(crate) fn deposits(&self) -> impl Iterator<Item = Transfer> {
        self.accounts()
            .filter(|account| account.flags.get() != 0)
            .map(|account| {
                let (ledger, id) = (account.ledger.get(), account.id.get());
                Transfer::new(id, ledger, DEPOSIT)
                    .between(self.own(ledger, Own::Source), id)
                    .with_amount(FUNDS)
            })
    }

    /// Returns the id of a transfer. The ids are higher than those of the deposits, and increase with
    /// the request's number.
    fn transfer_id(&self, request: u64, position: usize) -> u128 {
        let (mut high, mut low) = (self.run, 1 << 63 | request << 16 | position as u64);
        if self.has_random_ids {
            high ^= mix(low);
            low ^= mix(high);
        }
        u128::from(high) << 64 | u128::from(low)
    }
}

/// Returns whether this is a payment that the ledger must refuse for lack of funds.
pub(crate) fn is_overdraft(transfer: &Transfer) -> bool {
    transfer.amount == TOO_MUCH
}

/// The requests of one session.
pub(crate) struct Stream<'a> {
    pub(crate) mix: &'a Mix,
    ledger: u32,
    /// The states of two random generators, one for writes and one for reads.
    random: [u64; 2],
    /// The number of transfers generated so far. `due` is what that number would be if every batch were exactly full.
    pub(crate) made: u64,
    due: u64,
    /// The pending transfers of earlier requests that have not been posted yet.
    holds: VecDeque<Transfer>,
}

impl<'a> Stream<'a> {
    pub(crate) fn new(of: &'a Mix, session: usize) -> Self {
        Self {
            mix: of,
            ledger: of.ledgers.start + (session % of.ledgers.len()) as u32,
            random: [0, 1].map(|kind| mix(of.seed ^ (2 * session as u64 + kind))),
            made: 0,
            due: 0,
            holds: VecDeque::new(),
        }
    }

    fn draw(&mut self, kind: usize) -> u64 {
        self.random[kind] = self.random[kind].wrapping_add(1);
        mix(self.random[kind])
    }

    /// Returns a random customer account for the next read.
    pub(crate) fn reader(&mut self) -> u128 {
        let number = self.mix.choice.draw(self.draw(1));
        self.mix.account_id(self.ledger, number)
    }

    /// Replaces `transfers` with those of the request with this number. A request that ends with a
    /// linked pair may exceed the batch size by one. The next request then has one transfer less, which
    /// may leave it empty.
    pub(crate) fn fill(&mut self, request: u64, transfers: &mut Vec<Transfer>) {
        transfers.clear();
        self.due += self.mix.batch;
        while self.made + (transfers.len() as u64) < self.due {
            self.add_payment(transfers);
        }
        for (position, transfer) in transfers.iter_mut().enumerate() {
            transfer.id = self.mix.transfer_id(request, position).into();
        }
        self.overdraw(request, transfers);
        self.made += transfers.len() as u64;
        self.holds.extend(
            transfers
                .iter()
                .filter(|one| one.flags().has(TransferFlags::PENDING)),
        );
    }

    /// Makes one plain payment overdraw its account, in `refusing` percent of the requests. The other
    /// transfers do not depend on `refusing`.
    fn overdraw(&self, request: u64, transfers: &mut [Transfer]) {
        let bits = mix(self.random[0] ^ mix(request));
        if bits % 100 >= self.mix.refusing || transfers.is_empty() {
            return;
        }
        let (before, after) = transfers.split_at_mut((bits >> 32) as usize % transfers.len());
        let is_plain = |one: &&mut Transfer| one.code == PAYMENT && one.flags == 0;
        if let Some(payment) = after.iter_mut().chain(before).find(is_plain) {
            payment.amount.set(TOO_MUCH);
        }
    }

    /// Appends the transfers of one payment, without their ids.
    fn add_payment(&mut self, transfers: &mut Vec<Transfer>) {
        let (of, ledger, bits) = (self.mix, self.ledger, self.draw(0));
        let (payer, payee) = (of.choice.draw(self.draw(0)), of.choice.draw(self.draw(0)));
        let payee = if payee == payer {
            (payer + 1) % of.customers
        } else {
            payee
        };
        let (from, amount) = (of.account_id(ledger, payer), 1 + u128::from(bits >> 50));
        let transfer = |code, from, to| {
            Transfer::new(0, ledger, code)
                .between(from, to)
                .with_amount(amount)
        };
        let payment = |code| transfer(code, from, of.account_id(ledger, payee));
        match if of.is_bank { bits % 100 } else { 0 } {
            55..70 => transfers.push(payment(HOLD).pending(of.hold_timeout)),
            70..85 if !self.holds.is_empty() => {
                let hold = self.holds.pop_front().expect("there is one");
                let (pending_id, flags) = (hold.id, TransferFlags::POST_PENDING_TRANSFER.0.into());
                transfers.push(Transfer {
                    pending_id,
                    flags,
                    timeout: 0.into(),
                    ..hold
                });
            }
            85..95 => transfers.extend([
                payment(PAYMENT).with_flags(TransferFlags::LINKED),
                transfer(FEE, from, of.own(ledger, Own::Fees)).with_amount(1 + amount / 100),
            ]),
            95.. => {
                let step = 1 + (bits >> 8) as u32 % (of.ledgers.len() as u32 - 1);
                let other =
                    of.ledgers.start + (ledger - of.ledgers.start + step) % of.ledgers.len() as u32;
                let bought = transfer(
                    EXCHANGE,
                    of.own(other, Own::Liquidity),
                    of.account_id(other, payer),
                );
                transfers.extend([
                    transfer(EXCHANGE, from, of.own(ledger, Own::Liquidity))
                        .with_flags(TransferFlags::LINKED),
                    Transfer {
                        ledger: other.into(),
                        ..bought
                    },
                ]);
            }
            _ => transfers.push(payment(PAYMENT)),
        }
    }
}

#[test]
fn a_bank_has_every_kind_of_payment_even_in_batches_of_one() {
    for batch in [1, 100] {
        let load = ClientLoad {
            is_bank: true,
            ..ClientLoad::default()
        };
        let bank = Mix::new(
            &load,
            &Options {
                batch,
                ..Options::default()
            },
            3,
            7,
        )
        .unwrap();
        let (mut stream, mut request, mut all) = (Stream::new(&bank, 1), Vec::new(), Vec::new());
        for number in 0..u64::from(115_000 / batch) {
            stream.fill(number, &mut request);
            assert!(
                request
                    .last()
                    .is_none_or(|last| !last.flags().has(TransferFlags::LINKED))
            );
            all.extend_from_slice(&request);
        }
        assert!((115_000..=115_001).contains(&all.len()));
        let percent = |is: &dyn Fn(&Transfer) -> bool| {
            (all.iter().filter(|one| is(one)).count() + 500) / 1_000
        };
        let has = |flags| percent(&|one| one.flags().has(flags));
        assert_eq!(
            [
                has(TransferFlags::PENDING),
                has(TransferFlags::POST_PENDING_TRANSFER)
            ],
            [15, 15]
        );
        assert_eq!(
            [
                percent(&|one| one.code == FEE),
                percent(&|one| one.ledger != FIRST_LEDGER + 1)
            ],
            [10, 5]
        );
        assert!(percent(&|one| one.debit_account_id == bank.account_id(FIRST_LEDGER + 1, 0)) >= 10);
        assert!(!all.is_sorted_by_key(|one| one.id.get()));
    }
}

#[test]
fn refusals_change_one_payment_in_the_given_share_of_requests_and_nothing_else() {
    let requests = |refusing| {
        let load = ClientLoad {
            is_bank: true,
            refusing,
            ..ClientLoad::default()
        };
        let options = Options {
            batch: 50,
            ..Options::default()
        };
        let bank = Mix::new(&load, &options, 2, 7).unwrap();
        let mut stream = Stream::new(&bank, 0);
        Vec::from_iter((0..2_000).map(|number| {
            let mut request = Vec::new();
            stream.fill(number, &mut request);
            request
        }))
    };
    let mut refusing = 0;
    for (usual, other) in requests(0).iter().zip(requests(10)) {
        let changed = Vec::from_iter(usual.iter().zip(other).filter(|(one, two)| *one != two));
        assert!(changed.len() <= 1 && changed.iter().all(|(_, one)| is_overdraft(one)));
        refusing += changed.len();
    }
    assert!((160..240).contains(&refusing), "{refusing} of 2,000");
}

#[test]
fn only_holds_get_the_timeout() {
    let load = ClientLoad {
        is_bank: true,
        hold_timeout: std::time::Duration::from_secs(3_600),
        ..ClientLoad::default()
    };
    let bank = Mix::new(&load, &Options::default(), 1, 7).unwrap();
    let (mut stream, mut request) = (Stream::new(&bank, 0), Vec::new());
    (0..2).for_each(|number| stream.fill(number, &mut request));
    for one in request {
        let is_hold = one.flags().has(TransferFlags::PENDING);
        assert_eq!(one.timeout, 3_600 * u32::from(is_hold));
    }
}

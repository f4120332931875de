//! Random requests with all flags, hot accounts, repeated ids and failing chains.

use ledger::account::{Account, AccountFlags};
use ledger::transfer::{Transfer, TransferFlags as F};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

/// The number of ledgers. An id belongs to the ledger `id % LEDGERS + 1`.
pub(crate) const LEDGERS: u64 = 4;

pub(crate) fn ledger_of(id: u128) -> u32 {
    (id % u128::from(LEDGERS)) as u32 + 1
}

pub(crate) struct Events {
    random: ChaCha8Rng,
    accounts: u64,
    /// One in this many events is unusual. A request without unusual events succeeds as a single transaction.
    calm: u64,
    ids: u64,
    pendings: Vec<Transfer>,
}

impl Events {
    pub(crate) fn new(seed: u64) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        Self {
            accounts: [3, 6, 40][random.next_u64() as usize % 3],
            calm: [2, 6, 200][random.next_u64() as usize % 3],
            random,
            ids: 1_000,
            pendings: Vec::new(),
        }
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.random.next_u64() % bound
    }

    /// Returns the accounts. A third of them have a limit on their debits, and some have a limit on their credits.
    pub(crate) fn accounts(&self) -> Vec<Account> {
        let account = |at: u64| {
            let id = u128::from(LEDGERS + at);
            let limit = match at / LEDGERS % 6 {
                1 | 4 if self.calm < 200 || at / LEDGERS == 1 => {
                    AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS
                }
                5 if self.calm < 200 => AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS,
                _ => AccountFlags::NONE,
            };
            Account {
                flags: limit.with(AccountFlags::HISTORY).0.into(),
                ..Account::new(id, ledger_of(id), 1)
            }
        };
        (0..self.accounts * LEDGERS).map(account).collect()
    }

    pub(crate) fn request(&mut self) -> Vec<Transfer> {
        let longest = [4, 30, 120][self.below(3) as usize];
        let mut events: Vec<Transfer> = (0..=self.below(longest)).map(|_| self.event()).collect();
        let last = events.len() - 1;
        for (at, event) in events.iter_mut().enumerate() {
            if self.below(if at == last { 20 } else { 2 }) == 0 {
                event.flags |= F::LINKED.0;
            }
        }
        events
    }

    fn id(&mut self, ledger: u64) -> u128 {
        self.ids += 1;
        let back = match self.below(6 * self.calm) {
            0 => self.below(30),
            _ => 0,
        };
        ((self.ids - back) * LEDGERS + ledger).into()
    }

    fn event(&mut self) -> Transfer {
        let ledger = self.below(LEDGERS);
        let (id, debit) = (self.id(ledger), self.below(self.accounts));
        let credit = (debit + 1 + self.below(self.accounts - 1)) % self.accounts;
        let [debit, credit] = [debit, credit].map(|at| u128::from((at + 1) * LEDGERS + ledger));
        let mut event = Transfer::new(id, ledger_of(id), 1).between(debit, credit);
        event.amount.set(self.below(20).into());
        event.user_data_32.set(self.below(3) as u32);
        if self.below(self.calm) > 0 {
            return event;
        }
        let flags = match self.below(20) {
            0..=4 => F::PENDING,
            5..=11 => return self.resolving().unwrap_or(event),
            12 | 13 => F::BALANCING_DEBIT,
            14 => F::BALANCING_CREDIT | F::PENDING,
            15 if self.below(3) == 0 => {
                F::PENDING | [F::CLOSING_DEBIT, F::CLOSING_CREDIT][self.below(2) as usize]
            }
            16 => F(1 << self.below(10)),
            17 => return event.between(debit, 1 << 40),
            18 if self.below(20) == 0 => return event.with_amount(u128::MAX >> self.below(3)),
            _ => return event.with_amount(500),
        };
        event.flags.set(flags.0);
        if flags.has(F::BALANCING) && self.below(2) == 0 {
            event.amount.set(u128::MAX);
        }
        if flags.has(F::PENDING) {
            event.timeout.set(self.below(3) as u32 * 1_000);
            self.pendings.push(event);
        }
        event
    }

    /// Returns a post or a void, mostly of a recent pending transfer.
    fn resolving(&mut self) -> Option<Transfer> {
        let back = self.below(6) as usize;
        let at = self.pendings.len().checked_sub(1 + back)?;
        let pending = match self.below(3) {
            0 => self.pendings[at],
            _ => self.pendings.remove(at),
        };
        let id = self.id(u64::from(pending.ledger.get() - 1));
        let posts = self.below(2) == 0 && !pending.flags().has(F::CLOSING);
        let (flags, amount) = match posts {
            true => (
                F::POST_PENDING_TRANSFER,
                [u128::MAX, 3][self.below(2) as usize],
            ),
            false => (F::VOID_PENDING_TRANSFER, 0),
        };
        Some(Transfer {
            pending_id: pending.id,
            flags: flags.0.into(),
            ..Transfer::new(id, pending.ledger.get(), 0).with_amount(amount)
        })
    }
}

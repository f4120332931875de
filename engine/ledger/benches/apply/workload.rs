//! The benchmark's workload generator, which creates accounts and transfers from a fixed seed.

use ledger::account::{Account, AccountFlags};
use ledger::transfer::{Transfer, TransferFlags};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use zerocopy::IntoBytes;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Accounts {
    /// Every account is equally likely.
    Uniform,
    /// A few accounts are far more likely than the rest, following a Zipf distribution with
    /// exponent 0.99.
    Zipf,
    /// Every transfer debits the same account.
    OneHot,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ids {
    /// Ids count up from 1.
    Counting,
    /// Ids have milliseconds in the upper bits and a random counter in the lower bits, as
    /// TigerBeetle's clients generate them.
    TimeBased,
    /// Ids are 128 random bits.
    Random,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TransferMix {
    /// Transfers have user data but no flags.
    Plain,
    /// Transfers have neither flags nor user data.
    Bare,
    /// Transfers have no flags, and all accounts have the `history` flag.
    History,
    /// 30 % of the transfers are pending transfers or their later posts and voids.
    TwoPhase,
    /// The transfers are 70 % plain, 20 % two-phase with timeouts, 5 % linked in pairs, 2 %
    /// balancing, 2 % retries and 1 % invalid. A tenth of the accounts have a balance limit or the
    /// `history` flag.
    Mix,
}

/// One benchmark case, which is one row of the printed table.
pub(crate) struct Case {
    pub(crate) name: &'static str,
    pub(crate) accounts: usize,
    choice: Accounts,
    ids: Ids,
    kind: TransferMix,
    /// The throughput target in millions of transfers per second.
    pub(crate) goal: f64,
    /// True if finished rows are written to chapters.
    pub(crate) chapters: bool,
}

impl Case {
    pub(crate) const fn new(
        name: &'static str,
        accounts: usize,
        choice: Accounts,
        ids: Ids,
        kind: TransferMix,
        goal: f64,
    ) -> Self {
        Self {
            name,
            accounts,
            choice,
            ids,
            kind,
            goal,
            chapters: false,
        }
    }

    pub(crate) const fn with_chapters(mut self) -> Self {
        self.chapters = true;
        self
    }
}

pub(crate) struct Generator<'a> {
    case: &'a Case,
    random: ChaCha8Rng,
    made: u128,
    batch: u128,
    id_base: u128,
    /// The cumulative weights of the accounts for the Zipf distribution. It is empty for other
    /// distributions.
    weights: Vec<f64>,
    /// The ids of the pending transfers that have not been posted or voided yet.
    open: Vec<u128>,
    last: Transfer,
}

impl<'a> Generator<'a> {
    pub(crate) fn new(case: &'a Case) -> Self {
        let mut weights = Vec::new();
        if case.choice == Accounts::Zipf {
            let mut sum = 0.0;
            for rank in 1..=case.accounts {
                sum += (rank as f64).powf(-0.99);
                weights.push(sum);
            }
        }
        let random = ChaCha8Rng::seed_from_u64(42);
        let (made, batch, id_base, open, last) = (0, 0, 0, Vec::new(), Transfer::default());
        Self {
            case,
            random,
            made,
            batch,
            id_base,
            weights,
            open,
            last,
        }
    }

    fn below(&mut self, bound: u64) -> u64 {
        ((u128::from(self.random.next_u64()) * u128::from(bound)) >> 64) as u64
    }

    /// Returns the body of a request that creates `count` accounts, with ids from `first + 1` on.
    pub(crate) fn accounts(&mut self, first: usize, count: usize) -> Vec<u8> {
        let mut body = Vec::with_capacity(count * 128);
        for id in first..first + count {
            let flags = match (self.case.kind, id % 20) {
                (TransferMix::History, _) | (TransferMix::Mix, 0) => AccountFlags::HISTORY,
                (TransferMix::Mix, 1) => AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS,
                _ => AccountFlags::NONE,
            };
            let account = Account::new(id as u128 + 1, 1, 1).with_flags(flags);
            body.extend_from_slice(account.as_bytes());
        }
        body
    }

    fn account(&mut self) -> u128 {
        let rank = match self.case.choice {
            Accounts::Zipf => {
                let unit = (self.random.next_u64() >> 11) as f64 / (1_u64 << 53) as f64;
                let target = unit * self.weights.last().copied().unwrap_or(1.0);
                self.weights.partition_point(|weight| *weight < target) as u64
            }
            Accounts::Uniform | Accounts::OneHot => self.below(self.case.accounts as u64),
        };
        // Scatter the ranks over the rows, so that popular accounts are not adjacent in memory.
        1 + u128::from(rank.wrapping_mul(0x9E37_79B1) % self.case.accounts as u64)
    }

    fn id(&mut self) -> u128 {
        self.made += 1;
        match self.case.ids {
            Ids::Counting => self.made,
            Ids::Random => (u128::from(self.random.next_u64()) << 64
                | u128::from(self.random.next_u64()))
            .max(1),
            Ids::TimeBased => self.id_base + self.made,
        }
    }

    /// Fills `body` with a request that creates `count` transfers.
    pub(crate) fn transfers(&mut self, count: usize, body: &mut Vec<u8>) {
        body.clear();
        self.batch += 1;
        let random = u128::from(self.random.next_u64()) << 15;
        self.id_base = (1_790_000_000_000 + self.batch * 2) << 80 | random;
        for index in 0..count {
            let transfer = self.transfer(index + 1 == count);
            body.extend_from_slice(transfer.as_bytes());
            self.last = transfer;
        }
    }

    fn transfer(&mut self, last_of_batch: bool) -> Transfer {
        let roll = self.below(1_000);
        match self.case.kind {
            TransferMix::TwoPhase if roll < 150 => self.reservation(0),
            TransferMix::TwoPhase if roll < 300 => self.resolution(),
            TransferMix::Mix => match roll {
                0..100 => self.reservation(30),
                100..200 => self.resolution(),
                200..225 if !last_of_batch => self.flagged(TransferFlags::LINKED),
                225..245 => self.flagged(TransferFlags::BALANCING_DEBIT),
                // Linked transfers are not retried, because that could leave a chain open.
                245..265 if !self.last.flags().has(TransferFlags::LINKED) => self.last,
                265..275 => Transfer {
                    code: 0.into(),
                    ..self.flagged(TransferFlags::NONE)
                },
                _ => self.flagged(TransferFlags::NONE),
            },
            _ => self.flagged(TransferFlags::NONE),
        }
    }

    fn flagged(&mut self, flags: TransferFlags) -> Transfer {
        let debit = if self.case.choice == Accounts::OneHot {
            1
        } else {
            self.account()
        };
        let mut credit = self.account();
        while credit == debit {
            credit = 1 + u128::from(self.below(self.case.accounts as u64));
        }
        let amount = u128::from(1 + self.below(10_000));
        let marked = u128::from(self.case.kind != TransferMix::Bare);
        Transfer {
            id: self.id().into(),
            debit_account_id: debit.into(),
            credit_account_id: credit.into(),
            amount: amount.into(),
            user_data_128: (u128::from(self.random.next_u64()) * marked).into(),
            user_data_64: (self.random.next_u64() * marked as u64).into(),
            user_data_32: (self.random.next_u32() * marked as u32).into(),
            ledger: 1.into(),
            code: 1.into(),
            flags: flags.0.into(),
            ..Transfer::default()
        }
    }

    fn reservation(&mut self, timeout: u32) -> Transfer {
        let transfer = Transfer {
            timeout: timeout.into(),
            ..self.flagged(TransferFlags::PENDING)
        };
        self.open.push(transfer.id.get());
        transfer
    }

    fn resolution(&mut self) -> Transfer {
        if self.open.len() < 1_000 {
            return self.reservation(30);
        }
        let index = self.below(self.open.len() as u64) as usize;
        let pending_id = self.open.swap_remove(index);
        let posts = self.below(4) > 0;
        let flags = if posts {
            TransferFlags::POST_PENDING_TRANSFER
        } else {
            TransferFlags::VOID_PENDING_TRANSFER
        };
        Transfer {
            id: self.id().into(),
            pending_id: pending_id.into(),
            amount: if posts { u128::MAX } else { 0 }.into(),
            flags: flags.0.into(),
            ..Transfer::default()
        }
    }
}

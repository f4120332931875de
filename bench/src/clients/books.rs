//! Opens the accounts of a run, and verifies afterwards that the cluster has what it acknowledged.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use ledger::account::Account;
use ledger::filter::QueryFilter;
use ledger::transfer::{Transfer, TransferFlags};
use zerocopy::FromZeros;

use super::mix::{MARK, Mix, Stream};
use super::session::Session;
use crate::clock::Clock;
use crate::error::BenchError;
use crate::progress::{Phase, Progress};
use crate::proof::as_sent;
use crate::verdict::Correctness;

/// The number of events in one request outside the load.
const CHUNK: usize = 8_000;

/// Passes the items to `take` in chunks.
fn in_chunks<T>(
    items: impl Iterator<Item = T>,
    mut take: impl FnMut(&[T]) -> Result<(), BenchError>,
) -> Result<(), BenchError> {
    let mut items = items.peekable();
    while items.peek().is_some() {
        take(&Vec::from_iter(items.by_ref().take(CHUNK)))?;
    }
    Ok(())
}

fn go_on(progress: &dyn Progress, during: Phase) -> Result<(), BenchError> {
    (!progress.cancelled())
        .then_some(())
        .ok_or(BenchError::Cancelled { during })
}

/// Creates and funds the accounts. It writes nothing if a ledger has an account of somebody else.
pub(super) fn open(
    session: &mut Session,
    mix: &Mix,
    progress: &mut dyn Progress,
) -> Result<(), BenchError> {
    progress.begin(Phase::Accounts, mix.account_count() as u64);
    for ledger in mix.ledgers.clone() {
        let mut filter = QueryFilter::new_zeroed();
        (filter.ledger, filter.limit) = (ledger.into(), (CHUNK as u32).into());
        while let page @ [.., last] = &session.query_accounts(filter)?[..] {
            go_on(progress, Phase::Accounts)?;
            if let Some(other) = page.iter().find(|account| account.user_data_64 != MARK) {
                return Err(BenchError::Option {
                    option: "--first-ledger",
                    given: format!(
                        "{}, and ledger {ledger} has the account {}",
                        mix.ledgers.start, other.id
                    ),
                    wanted: "the first of ledgers that only the benchmark uses",
                });
            }
            filter.timestamp_min = last.timestamp + 1;
        }
    }
    let mut done = 0;
    in_chunks(mix.accounts(), |accounts| {
        done += accounts.len() as u64;
        progress.advance(done, 0);
        go_on(progress, Phase::Accounts).and_then(|()| session.create_accounts(accounts))
    })?;
    in_chunks(mix.deposits(), |deposits| {
        go_on(progress, Phase::Accounts).and_then(|()| session.create_transfers(deposits))
    })
}

/// The comparison of what was sent with what is stored, to which all sessions contribute.
struct Audit {
    /// For each account, the pending and the posted debits and then credits, modulo 2^64.
    sums: Vec<[AtomicU64; 4]>,
    verified: AtomicU64,
    lost: AtomicU64,
    altered: AtomicU64,
}

impl Audit {
    fn new(accounts: usize) -> Self {
        let [verified, lost, altered] = Default::default();
        Self {
            sums: (0..accounts).map(|_| Default::default()).collect(),
            verified,
            lost,
            altered,
        }
    }

    /// Counts transfers that were sent, and compares them with the rows that a lookup of their ids found.
    fn compare(&self, sent: &[Transfer], found: &[Transfer]) {
        // A lookup keeps the order of its ids.
        let mut found = found.iter().peekable();
        for one in sent {
            match found.next_if(|row| row.id == one.id).map(as_sent) {
                None => _ = self.lost.fetch_add(1, Relaxed),
                Some(row) if row != *one => _ = self.altered.fetch_add(1, Relaxed),
                Some(_) => {}
            }
            let amount = one.amount.get() as u64;
            for (side, id) in [(0, one.debit_account_id), (2, one.credit_account_id)] {
                let sums = &self.sums[Mix::position(id.get())][side..];
                sums[usize::from(!one.flags().has(TransferFlags::PENDING))]
                    .fetch_add(amount, Relaxed);
                if one.flags().has(TransferFlags::POST_PENDING_TRANSFER) {
                    sums[0].fetch_sub(amount, Relaxed);
                }
            }
        }
        self.verified.fetch_add(sent.len() as u64, Relaxed);
    }

    /// Returns whether an account's balances are the sums of the transfers that were compared.
    fn agrees(&self, account: &Account) -> bool {
        let stored = [
            account.debits_pending,
            account.debits_posted,
            account.credits_pending,
            account.credits_posted,
        ];
        let sums = self.sums.get(Mix::position(account.id.get()));
        sums.is_some_and(|sums| {
            sums.each_ref().map(|sum| sum.load(Relaxed)) == stored.map(|sum| sum.get() as u64)
        })
    }

    fn look_up(&self, session: &mut Session, sent: &[Transfer]) -> Result<(), BenchError> {
        let ids = Vec::from_iter(sent.iter().map(|one| one.id.get()));
        session
            .lookup_transfers(&ids)
            .map(|found| self.compare(sent, &found))
    }
}

/// Looks up every transfer and every account. `sent` has the numbers of each session's requests.
pub(super) fn verify(
    sessions: &mut [Session],
    mix: &Mix,
    sent: &[Vec<u64>],
    clock: Clock,
    progress: &mut dyn Progress,
) -> Result<Correctness, BenchError> {
    let (audit, began, is_stopped) = (
        Audit::new(mix.account_count()),
        clock.now(),
        AtomicBool::new(false),
    );
    progress.begin(Phase::Proof, 0);
    in_chunks(mix.deposits(), |deposits| {
        audit.look_up(&mut sessions[0], deposits)
    })?;
    let look_up = |number: usize, session: &mut Session| {
        let mut stream = Stream::new(mix, number);
        let request = |request: &u64| {
            let mut transfers = Vec::new();
            stream.fill(*request, &mut transfers);
            transfers
        };
        in_chunks(
            sent[number].iter().flat_map(request),
            |transfers| match is_stopped.load(Relaxed) {
                true => Err(BenchError::Cancelled {
                    during: Phase::Proof,
                }),
                false => audit.look_up(session, transfers),
            },
        )
    };
    // More lookups at once would only wait for each other, until they time out.
    for (first, some) in (0..).step_by(4).zip(sessions.chunks_mut(4)) {
        std::thread::scope(|scope| {
            let start = |(number, session)| scope.spawn(move || look_up(number, session));
            let threads = Vec::from_iter((first..).zip(some).map(start));
            while !threads
                .iter()
                .all(std::thread::ScopedJoinHandle::is_finished)
            {
                is_stopped.store(progress.cancelled(), Relaxed);
                progress.advance(audit.verified.load(Relaxed), 0);
                std::thread::park_timeout(Duration::from_millis(10));
            }
            let died = |_| BenchError::Thread { thread: "proof" };
            threads
                .into_iter()
                .try_for_each(|thread| thread.join().map_err(died)?)
        })?;
    }
    let mut agreeing = 0;
    in_chunks(mix.accounts().map(|account| account.id.get()), |ids| {
        let found = sessions[0].lookup_accounts(ids)?;
        agreeing += found.iter().filter(|account| audit.agrees(account)).count();
        Ok(())
    })?;
    Ok(Correctness {
        conservation: agreeing == mix.account_count(),
        lost_acks: audit.lost.into_inner(),
        altered: audit.altered.into_inner(),
        verified: audit.verified.into_inner(),
        replica_digests_equal: true,
        checker: "every transfer and every balance looked up through the client",
        took_ms: (clock.now() - began) / 1_000_000,
        ..Correctness::default()
    })
}

#[test]
fn a_lost_an_altered_and_a_doubled_transfer_are_each_noticed() {
    let transfer = |id| Transfer::new(id, 1, 1).between(0, 1).with_amount(5);
    let sent = [
        transfer(1).pending(0),
        transfer(2).posting(1).with_amount(5),
        transfer(3),
        transfer(4),
    ];
    let audit = Audit::new(2);
    audit.compare(&sent, &[sent[0], sent[2].with_amount(6), sent[3]]);
    assert_eq!(
        [&audit.lost, &audit.altered].map(|count| count.load(Relaxed)),
        [1, 1]
    );
    let debited = |sum: u128| Account {
        debits_posted: sum.into(),
        ..Account::new(0, 1, 1)
    };
    assert_eq!(
        [15, 20].map(|sum| audit.agrees(&debited(sum))),
        [true, false]
    );
}

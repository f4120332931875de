//! Opens the accounts of a run, and verifies afterwards that the cluster has what it acknowledged.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::ScopedJoinHandle;
use std::time::Duration;

use ledger::filter::QueryFilter;
use zerocopy::FromZeros;

use super::mix::{ACCOUNT_TAG, Mix, Stream, is_overdraft};
use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::basics::progress::{Phase, Progress};
use crate::driver::audit::{Audit, Sent};
use crate::driver::fill;
use crate::driver::history::Outcome;
use crate::driver::session::{CHUNK, Session, failed};
use crate::measurement::verdict::Correctness;

fn go_on(is_cancelled: bool, during: Phase) -> Result<(), BenchError> {
    match is_cancelled {
        true => Err(BenchError::Cancelled { during }),
        false => Ok(()),
    }
}

/// Creates and funds the accounts. To protect real data, it writes nothing if one of the ledgers has an
/// account that a benchmark did not create.
pub(super) fn open(
    session: &Session,
    mix: &Mix,
    progress: &mut dyn Progress,
) -> Result<(), BenchError> {
    progress.begin(Phase::Accounts, mix.account_count() as u64);
    for ledger in mix.ledgers.clone() {
        let mut filter = QueryFilter::new_zeroed();
        (filter.ledger, filter.limit) = (ledger.into(), (CHUNK as u32).into());
        while let page @ [.., last] = &session.query_accounts(filter)?[..] {
            go_on(progress.cancelled(), Phase::Accounts)?;
            if let Some(other) = page
                .iter()
                .find(|account| account.user_data_64 != ACCOUNT_TAG)
            {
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
    let done = Cell::new(0);
    let mut show = || {
        progress.advance(done.get(), 0);
        go_on(progress.cancelled(), Phase::Accounts)
    };
    let accounts = mix.accounts().inspect(|_| done.set(done.get() + 1));
    fill(session, accounts, &mut show)?;
    check_readable(session, mix)?;
    fill(session, mix.deposits(), show)
}

/// Fails if the client cannot see its new accounts, because the verification would then report all its transfers as
/// lost.
fn check_readable(session: &Session, mix: &Mix) -> Result<(), BenchError> {
    for ledger in mix.ledgers.clone() {
        if session
            .lookup_accounts(&[mix.account_id(ledger, 0)])?
            .is_empty()
        {
            return Err(failed(format!(
                "a new account of ledger {ledger} cannot be found, as when the rules do not let the client read that ledger"
            )));
        }
    }
    Ok(())
}

/// Looks up every transfer and every account. `sent` has the numbers of each session's requests.
pub(super) fn verify(
    sessions: &[Session],
    mix: &Mix,
    sent: &[Vec<u64>],
    clock: Clock,
    progress: &mut dyn Progress,
) -> Result<Correctness, BenchError> {
    let (began, is_stopped) = (clock.now(), AtomicBool::new(false));
    let audit = Audit::new(mix.accounts().map(|account| account.id.get()));
    let go_on = || go_on(is_stopped.load(Ordering::Relaxed), Phase::Proof);
    progress.begin(Phase::Proof, 0);
    let deposits = mix.deposits().map(|one| Sent::created(0, vec![one]));
    audit.check_requests(&sessions[0], deposits, go_on, |_, _| ())?;
    let check = |session: usize| {
        let mut stream = Stream::new(mix, session);
        let records = sent[session].iter().flat_map(|&number| {
            let mut transfers = Vec::new();
            stream.fill(number, &mut transfers);
            let refused = Sent {
                number,
                outcome: Outcome::Refused,
                transfers: transfers.extract_if(.., |one| is_overdraft(one)).collect(),
            };
            [Sent::created(number, transfers), refused]
        });
        audit.check_requests(&sessions[session], records, go_on, |_, _| ())
    };
    // More concurrent lookups would only queue behind each other, and time out.
    for some in Vec::from_iter(0..sessions.len()).chunks(4) {
        std::thread::scope(|scope| {
            let start = |&session: &usize| scope.spawn(move || check(session));
            let threads = Vec::from_iter(some.iter().map(start));
            while !threads.iter().all(ScopedJoinHandle::is_finished) {
                is_stopped.store(progress.cancelled(), Ordering::Relaxed);
                let verified = audit.findings().verified;
                progress.advance(verified, 0);
                std::thread::park_timeout(Duration::from_millis(10));
            }
            let died = |_| BenchError::Thread { thread: "proof" };
            (threads.into_iter()).try_for_each(|thread| thread.join().map_err(died)?)
        })?;
    }
    audit.check_balances(&sessions[0])?;
    let findings = audit.findings();
    Ok(Correctness {
        conservation: findings.wrong_accounts == 0,
        lost_acks: findings.lost,
        altered: findings.altered,
        refused_but_present: findings.unwanted,
        verified: findings.verified,
        checker: "every transfer and every balance looked up through the client",
        took_ms: (clock.now() - began) / 1_000_000,
        ..Correctness::default()
    })
}

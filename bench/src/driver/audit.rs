//! Compares the recorded requests of a load with the ledger, by looking up every transfer and every
//! account.
//!
//! - An acknowledged request is stored completely, and a refused one is absent. A request in doubt
//!   (without a reply) may be stored or absent, but is never stored in part.
//! - Every transfer is stored as it was sent.
//! - Each balance equals the sum of these transfers, which shows that the account has no other transfers.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ledger::account::Account;
use ledger::transfer::{Transfer, TransferFlags};

use super::history::{Outcome, Record};
use super::session::{CHUNK, Session};
use crate::basics::error::BenchError;

/// A recorded request, with its transfers regenerated from the workload.
pub(crate) struct Sent {
    pub(crate) number: u64,
    pub(crate) outcome: Outcome,
    pub(crate) transfers: Vec<Transfer>,
}

impl Sent {
    pub(crate) fn of(record: &Record, transfers: Vec<Transfer>) -> Self {
        Self {
            number: record.number,
            outcome: record.outcome,
            transfers,
        }
    }

    /// Describes an acknowledged request whose timestamp was not recorded.
    pub(crate) fn created(number: u64, transfers: Vec<Transfer>) -> Self {
        Self {
            number,
            outcome: Outcome::Created(0),
            transfers,
        }
    }
}

/// The audit of one cluster, to which several threads can contribute.
pub(crate) struct Audit {
    /// The ids of the accounts, in ascending order.
    accounts: Vec<u128>,
    /// The time to which the cluster was restored. If it is `None`, timestamps are not compared.
    ///
    /// The timestamp of a request's first transfer decides whether the whole request must be present. A
    /// batch is one log entry, and a restore never splits an entry. A cross-group chain commits at the
    /// moment when its first transfer is posted.
    pub(crate) restore_point: Option<u64>,
    findings: Mutex<Findings>,
}

#[derive(Default)]
pub(crate) struct Findings {
    /// The number of transfers that were looked up.
    pub(crate) verified: u64,
    /// The number of acknowledged transfers that are missing.
    pub(crate) lost: u64,
    /// The number of transfers that are not stored as they were sent.
    pub(crate) altered: u64,
    /// The number of refused transfers that are stored.
    pub(crate) unwanted: u64,
    /// The number of accounts that are missing or have wrong balances.
    pub(crate) wrong_accounts: usize,
    /// For each kind of error: the number of the first request with that error, and the count of such requests.
    faults: BTreeMap<&'static str, (u64, u64)>,
    /// For each account, its pending debits, posted debits, pending credits and posted credits.
    sums: Vec<[u128; 4]>,
}

impl Audit {
    pub(crate) fn new(accounts: impl IntoIterator<Item = u128>) -> Self {
        let mut accounts = Vec::from_iter(accounts);
        accounts.sort_unstable();
        let findings = Findings {
            sums: vec![[0; 4]; accounts.len()],
            ..Findings::default()
        };
        Self {
            accounts,
            restore_point: None,
            findings: Mutex::new(findings),
        }
    }

    /// Looks up the recorded requests, and passes each with its stored rows to `found`. It ends
    /// early if `go_on` fails.
    pub(crate) fn check_requests(
        &self,
        session: &Session,
        records: impl IntoIterator<Item = Sent>,
        mut go_on: impl FnMut() -> Result<(), BenchError>,
        mut found: impl FnMut(&Sent, &[Transfer]),
    ) -> Result<(), BenchError> {
        let records = records.into_iter().filter(|one| !one.transfers.is_empty());
        let mut records = records.peekable();
        while records.peek().is_some() {
            go_on()?;
            let (mut requests, mut ids) = (Vec::new(), Vec::new());
            while let Some(one) =
                records.next_if(|one| ids.is_empty() || ids.len() + one.transfers.len() <= CHUNK)
            {
                ids.extend(one.transfers.iter().map(|transfer| transfer.id.get()));
                requests.push(one);
            }
            self.compare(&requests, &session.lookup_transfers(&ids)?, &mut found);
        }
        Ok(())
    }

    /// Compares every account with the sums of the transfers that were found.
    pub(crate) fn check_balances(&self, session: &Session) -> Result<(), BenchError> {
        for ids in self.accounts.chunks(CHUNK) {
            let found = session.lookup_accounts(ids)?;
            let right = found.iter().filter(|one| self.agrees(one)).count();
            self.findings().wrong_accounts += ids.len().abs_diff(right);
        }
        Ok(())
    }

    pub(crate) fn findings(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Describes each kind of fault that was found.
    pub(crate) fn faults(&self) -> Vec<String> {
        let findings = self.findings();
        let requests = findings.faults.iter().map(|(fault, (first, count))| {
            format!("{count} requests {fault}, first request {first}")
        });
        let wrong = findings.wrong_accounts;
        let accounts = (wrong > 0).then(|| {
            format!("{wrong} accounts are missing, or differ from the sums of their transfers")
        });
        requests.chain(accounts).collect()
    }

    /// Compares requests with the reply to a lookup of their transfers' ids. The reply's rows are in
    /// the order of the ids.
    fn compare(
        &self,
        requests: &[Sent],
        mut reply: &[Transfer],
        found: &mut impl FnMut(&Sent, &[Transfer]),
    ) {
        let mut findings = self.findings();
        for request in requests {
            let (mut count, mut altered) = (0, 0);
            for sent in &request.transfers {
                if let Some(row) = reply.get(count).filter(|row| row.id == sent.id) {
                    (count, altered) = (count + 1, altered + u64::from(as_sent(row) != *sent));
                    self.add(sent, &mut findings.sums);
                }
            }
            let rows;
            (rows, reply) = reply.split_at(count);
            findings.verified += request.transfers.len() as u64;
            findings.altered += altered;
            if request.outcome == Outcome::Refused {
                findings.unwanted += count as u64;
            } else if self.must_have(request) {
                findings.lost += (request.transfers.len() - count) as u64;
            }
            if let Some(fault) = self.judge(request, rows, altered > 0) {
                findings.note(fault, request);
            }
            found(request, rows);
        }
        if !reply.is_empty() {
            findings.altered += reply.len() as u64;
            findings.note("were looked up and got foreign rows", &requests[0]);
        }
    }

    fn must_have(&self, request: &Sent) -> bool {
        let until = self.restore_point.unwrap_or(u64::MAX);
        request.outcome.timestamp().is_some_and(|at| at <= until)
    }

    /// Returns what is wrong with a request, if anything, given the rows that the cluster stores
    /// for it.
    fn judge(&self, request: &Sent, rows: &[Transfer], is_altered: bool) -> Option<&'static str> {
        let Some(stored) = rows.first().map(|row| row.timestamp.get()) else {
            return self.must_have(request).then_some("are missing");
        };
        if rows.len() < request.transfers.len() {
            Some("are there only in part")
        } else if is_altered {
            Some("have other fields")
        } else if request.outcome == Outcome::Refused {
            Some("were refused and are there")
        } else if stored > self.restore_point? {
            Some("are later than the time")
        } else {
            (request.outcome.timestamp()? != stored).then_some("have another timestamp")
        }
    }

    fn add(&self, transfer: &Transfer, sums: &mut [[u128; 4]]) {
        let (amount, flags) = (transfer.amount.get(), transfer.flags());
        for (side, id) in [
            (0, transfer.debit_account_id),
            (2, transfer.credit_account_id),
        ] {
            let Some(index) = self.index(id.get()) else {
                continue;
            };
            // The sums use wrapping arithmetic, because a posting transfer may be counted before the
            // pending transfer that it posts.
            let (sums, is_posted) = (&mut sums[index][side..], !flags.has(TransferFlags::PENDING));
            sums[usize::from(is_posted)] = sums[usize::from(is_posted)].wrapping_add(amount);
            if flags.has(TransferFlags::POST_PENDING_TRANSFER) {
                sums[0] = sums[0].wrapping_sub(amount);
            }
        }
    }

    fn agrees(&self, account: &Account) -> bool {
        let stored = [
            account.debits_pending,
            account.debits_posted,
            account.credits_pending,
            account.credits_posted,
        ];
        let index = self.index(account.id.get());
        index.is_some_and(|index| self.findings().sums[index] == stored.map(|sum| sum.get()))
    }

    /// Returns the index of an account. The large workloads have consecutive ids, and need no search.
    fn index(&self, id: u128) -> Option<usize> {
        let guess = id.wrapping_sub(*self.accounts.first()?) as usize;
        match self.accounts.get(guess) == Some(&id) {
            true => Some(guess),
            false => self.accounts.binary_search(&id).ok(),
        }
    }
}

impl Findings {
    fn note(&mut self, fault: &'static str, request: &Sent) {
        self.faults.entry(fault).or_insert((request.number, 0)).1 += 1;
    }
}

/// Returns a stored transfer without its timestamp, which is how the client sent it.
pub fn as_sent(row: &Transfer) -> Transfer {
    Transfer {
        timestamp: 0.into(),
        ..*row
    }
}

#[test]
fn a_lost_an_altered_and_a_doubled_transfer_are_each_noticed() {
    let transfer = |id| Transfer::new(id, 1, 1).between(0, 9).with_amount(5);
    let post = transfer(2).posting(1).with_amount(5);
    let sent = [transfer(1).pending(0), post, transfer(3), transfer(4)];
    let (audit, rows) = (Audit::new([9, 0]), [sent[0], post, sent[3].with_amount(6)]);
    audit.compare(&[Sent::created(0, sent.to_vec())], &rows, &mut |_, _| ());
    let counts = |findings: &Findings| [findings.lost, findings.altered];
    assert_eq!(counts(&audit.findings()), [1, 1]);
    let credited = |sum: u128| Account {
        credits_posted: sum.into(),
        ..Account::new(9, 1, 1)
    };
    assert!(audit.agrees(&credited(10)) && !audit.agrees(&credited(15)));
}

#[test]
fn a_request_must_be_whole_up_to_the_time_and_absent_after_it() {
    use Outcome::{Created, InDoubt, Refused};
    let wanted = [1, 2].map(|id| Transfer::new(id, 1, 1).between(1, 2).with_amount(5));
    let mut rows = wanted;
    (rows[0].timestamp, rows[1].timestamp) = (10.into(), 20.into());
    let altered = [rows[0], rows[1].with_amount(6)];
    let mut flagged = rows;
    flagged[1].flags = 4.into();
    let (doubled, foreign) = ([rows, rows].concat(), "were looked up and got foreign rows");
    for (outcome, rows, time, fault) in [
        (Created(10), &rows[..], 10, None),
        (Created(10), &[], 9, None),
        (InDoubt, &rows, 10, None),
        (InDoubt, &[], 10, None),
        (Refused, &[], 10, None),
        (Created(10), &[], 10, Some("are missing")),
        (Created(10), &rows[..1], 10, Some("are there only in part")),
        (InDoubt, &rows[1..], 30, Some("are there only in part")),
        (Created(10), &altered, 10, Some("have other fields")),
        (Created(10), &flagged, 10, Some("have other fields")),
        (Created(10), &doubled, 10, Some(foreign)),
        (Refused, &rows, 10, Some("were refused and are there")),
        (Created(10), &rows, 9, Some("are later than the time")),
        (InDoubt, &rows, 9, Some("are later than the time")),
        (Created(9), &rows, 10, Some("have another timestamp")),
    ] {
        let (mut audit, mut sent) = (Audit::new([]), Sent::created(0, wanted.to_vec()));
        (audit.restore_point, sent.outcome) = (Some(time), outcome);
        audit.compare(&[sent], rows, &mut |_, _| ());
        let found = audit.findings().faults.keys().next().copied();
        assert_eq!(found, fault, "{outcome:?} at {time}");
    }
}

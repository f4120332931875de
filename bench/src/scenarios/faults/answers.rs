//! Checks that the answers to payments were truthful, by comparing each with the regions' final
//! ledgers.
//!
//! - A payment that was answered `created` or `exists` is complete, except in a region that has
//!   lost it in a restore.
//! - A refused request has no effect. If its payment is in the ledgers anyway, another request must
//!   have made that payment, and must still have been unanswered when the refused request was sent.
//! - Only one request creates a payment, and a payment without an answer is complete or absent.
//! - The balances of an account are the sums of its transfers.

use ledger::account::Account;
use ledger::status::CreateTransferStatus as Status;
use ledger::transfer::Transfer;
use std::collections::{BTreeMap, BTreeSet};

/// A chain of linked transfers, with every request that carried it.
#[derive(Clone, Debug)]
pub(super) struct Payment {
    /// The transfers, each with the index of the cluster that keeps it.
    pub(super) transfers: Vec<(usize, Transfer)>,
    /// The indexes of the clusters that may record the payment's commit or abort decision.
    pub(super) deciders: Vec<usize>,
    pub(super) attempts: Vec<Attempt>,
}

/// One request of one session, as far as it concerns one payment. Times are nanoseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    pub(super) sent_at: u64,
    /// The time of the answer, or the time at which the client gave up.
    pub(super) ended_at: u64,
    pub(super) answer: PaymentAnswer,
}

/// The meaning of the statuses of a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PaymentAnswer {
    Created,
    Exists,
    /// The chain was refused with the status of this name.
    Refused(&'static str),
    /// Only some of the transfers were answered `created`.
    Mixed,
    /// No answer arrived.
    Unknown,
}

/// A period whose writes a cluster has lost.
#[derive(Clone, Copy, Debug)]
pub(super) struct Loss {
    pub(super) cluster: usize,
    /// The cluster still has everything that was answered before this time.
    pub(super) from: u64,
    pub(super) until: u64,
    /// True if payments were under way at the loss. The cluster may then have lost decisions that
    /// other regions had not learned yet.
    pub(super) was_under_load: bool,
}

/// The contents of one cluster after the case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Books {
    pub(super) accounts: Vec<Account>,
    /// The ids of the payments' transfers that the cluster has.
    pub(super) transfers: BTreeSet<u128>,
}

/// Describes every untruthful answer and every wrong balance. `books` has one entry per cluster.
pub(super) fn judge(payments: &[Payment], losses: &[Loss], books: &[Books]) -> Vec<String> {
    let described = payments.iter().filter_map(|payment| {
        let finding = payment.finding(losses, books)?;
        let id = payment.transfers[0].1.id.get();
        let parts = payment.transfers.iter();
        let parts = parts.map(|(cluster, transfer)| (cluster, books[*cluster].has(transfer)));
        let parts: Vec<_> = parts.collect();
        let attempts = &payment.attempts;
        Some(format!(
            "payment {id:#x} {finding} (cluster and presence of its transfers: {parts:?}; {attempts:?})"
        ))
    });
    described.chain(wrong_balances(payments, books)).collect()
}

impl PaymentAnswer {
    /// Interprets the statuses of one chain.
    pub(super) fn of(statuses: &[u32]) -> Self {
        let is_created = |status: &u32| *status == Status::Created.number();
        if statuses.iter().all(is_created) {
            return Self::Created;
        }
        if statuses.iter().any(is_created) {
            return Self::Mixed;
        }
        let mut causes = statuses.iter().map(|&status| Status::from_number(status));
        let cause = causes.find(|&status| status != Some(Status::LinkedEventFailed));
        match cause.unwrap_or(Some(Status::LinkedEventFailed)) {
            Some(Status::Exists) => Self::Exists,
            status => Self::Refused(status.map_or("an unknown status", Status::name)),
        }
    }
}

impl Books {
    fn has(&self, transfer: &Transfer) -> bool {
        self.transfers.contains(&transfer.id.get())
    }
}

impl Payment {
    pub(super) fn was_created(&self) -> bool {
        self.answered(PaymentAnswer::Created).next().is_some()
    }

    fn answered(&self, answer: PaymentAnswer) -> impl Iterator<Item = &Attempt> {
        self.attempts.iter().filter(move |one| one.answer == answer)
    }

    /// Names the first rule that the payment breaks.
    fn finding(&self, losses: &[Loss], books: &[Books]) -> Option<&'static str> {
        let first_sent_at = self.attempts.iter().map(|one| one.sent_at).min()?;
        let is_there = |(cluster, transfer): &(usize, Transfer)| books[*cluster].has(transfer);
        // A payment made between these times counts as complete if each of its transfers is stored,
        // or may have been lost with its cluster's data.
        let is_complete = |from, until| {
            self.transfers
                .iter()
                .all(|one| is_there(one) || self.may_be_lost(one.0, from, until, losses))
        };
        let mut created = self.answered(PaymentAnswer::Created);
        let mut existing = self.answered(PaymentAnswer::Exists);
        let has_happened = self.transfers.iter().any(is_there);
        let may_have_happened =
            self.was_created() || self.answered(PaymentAnswer::Unknown).count() > 0;
        if self.answered(PaymentAnswer::Mixed).count() > 0 {
            Some("was answered `created` in part")
        } else if created.any(|one| !is_complete(one.sent_at, one.ended_at)) {
            Some("was answered `created` and is not complete")
        } else if existing.any(|one| !is_complete(first_sent_at, one.ended_at)) {
            Some("was answered `exists` and is not complete")
        } else if has_happened && !may_have_happened {
            Some("has happened, although no request may have created it")
        } else if has_happened && !is_complete(first_sent_at, u64::MAX) {
            Some("has happened in part")
        } else {
            self.contradiction(losses)
        }
    }

    /// Finds an answer that is impossible given that another request for this payment was answered
    /// `created`.
    fn contradiction(&self, losses: &[Loss]) -> Option<&'static str> {
        let is_kept = |one: &&Attempt| {
            let mut clusters = self.transfers.iter().map(|(cluster, _)| *cluster);
            !clusters.any(|cluster| self.may_be_lost(cluster, one.sent_at, one.ended_at, losses))
        };
        let mut kept = self.answered(PaymentAnswer::Created).filter(is_kept);
        let created = kept.next()?;
        if kept.next().is_some() {
            return Some("was answered `created` twice");
        }
        let mut later = self
            .attempts
            .iter()
            .filter(|one| one.sent_at > created.ended_at);
        let is_denied = later.any(|one| matches!(one.answer, PaymentAnswer::Refused(_)));
        is_denied.then_some("was refused after it had happened")
    }

    /// Returns true if a data loss can explain that `cluster` lacks its part of a payment made between
    /// `from` and `until`.
    fn may_be_lost(&self, cluster: usize, from: u64, until: u64, losses: &[Loss]) -> bool {
        let mut during = losses
            .iter()
            .filter(|loss| from < loss.until && until > loss.from);
        during.any(|loss| {
            loss.cluster == cluster || loss.was_under_load && self.deciders.contains(&loss.cluster)
        })
    }
}

/// Describes the accounts whose posted balances differ from the sums of their transfers.
fn wrong_balances(payments: &[Payment], books: &[Books]) -> Vec<String> {
    let mut sums: BTreeMap<(usize, u128), (u128, u128)> = BTreeMap::new();
    for (cluster, transfer) in payments.iter().flat_map(|payment| &payment.transfers) {
        if books[*cluster].has(transfer) {
            let amount = transfer.amount.get();
            let debited = (*cluster, transfer.debit_account_id.get());
            let credited = (*cluster, transfer.credit_account_id.get());
            sums.entry(debited).or_default().0 += amount;
            sums.entry(credited).or_default().1 += amount;
        }
    }
    let mut wrong = Vec::new();
    for (cluster, books) in books.iter().enumerate() {
        for account in &books.accounts {
            let id = account.id.get();
            let posted = (account.debits_posted.get(), account.credits_posted.get());
            let sums = sums.get(&(cluster, id)).copied().unwrap_or_default();
            if posted != sums {
                wrong.push(format!(
                    "account {id} of cluster {cluster} has the debits and credits {posted:?}, and its transfers sum to {sums:?}"
                ));
            }
        }
    }
    wrong
}

#[cfg(test)]
mod tests {
    use super::PaymentAnswer::{Created, Exists, Mixed, Unknown};
    use super::*;

    const EXPIRED: PaymentAnswer = PaymentAnswer::Refused("pending_transfer_expired");
    const BOTH: [bool; 2] = [true, true];
    const NEITHER: [bool; 2] = [false, false];
    const PAYER_ONLY: [bool; 2] = [true, false];

    /// Builds a payment from cluster 0 to cluster 1, whose commit decision cluster 0 records. The
    /// request with index `n` is sent at the time `10 * n + 10` and ends at `10 * n + 15`.
    fn payment_with(answers: &[PaymentAnswer], present: [bool; 2]) -> (Payment, Vec<Books>) {
        let transfer = |id: u128| Transfer {
            id: id.into(),
            debit_account_id: 7.into(),
            amount: 3.into(),
            ..Transfer::default()
        };
        let attempt = |(nth, &answer): (u64, &PaymentAnswer)| Attempt {
            sent_at: 10 * nth,
            ended_at: 10 * nth + 5,
            answer,
        };
        let payment = Payment {
            transfers: vec![(0, transfer(1)), (1, transfer(2))],
            deciders: vec![0],
            attempts: (1..).zip(answers).map(attempt).collect(),
        };
        let books = |(id, is_present): (u128, bool)| Books {
            accounts: vec![Account {
                id: 7.into(),
                debits_posted: (3 * u128::from(is_present)).into(),
                ..Account::default()
            }],
            transfers: is_present.then_some(id).into_iter().collect(),
        };
        (payment, (1..).zip(present).map(books).collect())
    }

    #[track_caller]
    fn check(
        answers: &[PaymentAnswer],
        present: [bool; 2],
        losses: &[Loss],
        expected: Option<&str>,
    ) {
        let (payment, books) = payment_with(answers, present);
        let found = judge(&[payment], losses, &books);
        match expected {
            None => assert_eq!(found, [""; 0]),
            Some(text) => assert!(found.len() == 1 && found[0].contains(text), "{found:?}"),
        }
    }

    fn loss(cluster: usize, from: u64, until: u64, was_under_load: bool) -> [Loss; 1] {
        [Loss {
            cluster,
            from,
            until,
            was_under_load,
        }]
    }

    #[test]
    fn truthful_histories_pass() {
        check(&[Created, Exists], BOTH, &[], None);
        check(&[EXPIRED, Created], BOTH, &[], None);
        check(&[Unknown, Exists], BOTH, &[], None);
        check(&[Unknown, EXPIRED], NEITHER, &[], None);
    }

    #[test]
    fn planted_wrong_answers_are_found() {
        check(&[Created], PAYER_ONLY, &[], Some("`created` and is not"));
        check(&[Created], NEITHER, &[], Some("`created` and is not"));
        check(
            &[Unknown, Exists],
            NEITHER,
            &[],
            Some("`exists` and is not"),
        );
        check(&[EXPIRED], BOTH, &[], Some("no request may have"));
        check(&[EXPIRED, Exists], BOTH, &[], Some("no request may have"));
        check(&[Unknown], PAYER_ONLY, &[], Some("happened in part"));
        check(&[Mixed], BOTH, &[], Some("`created` in part"));
        check(&[Created, Created], BOTH, &[], Some("twice"));
        check(&[Created, EXPIRED], BOTH, &[], Some("refused after"));
    }

    #[test]
    fn a_restore_excuses_only_its_cluster_and_its_period() {
        let incomplete = Some("`created` and is not");
        check(&[Created], PAYER_ONLY, &loss(1, 5, 18, false), None);
        check(&[Created], PAYER_ONLY, &loss(1, 2, 8, true), incomplete);
        check(&[Created], PAYER_ONLY, &loss(1, 16, 18, true), incomplete);
        check(&[Created], PAYER_ONLY, &loss(0, 5, 18, false), incomplete);
        check(&[Created], NEITHER, &loss(0, 5, 18, true), None);
        check(&[Created], NEITHER, &loss(1, 5, 18, true), incomplete);
        let refused = Some("no request may have");
        check(&[EXPIRED], BOTH, &loss(0, 5, 18, true), refused);
    }

    #[test]
    fn money_that_moved_twice_is_found() {
        let (payment, mut books) = payment_with(&[Created], BOTH);
        books[1].accounts[0].debits_posted = 6.into();
        let found = judge(&[payment], &[], &books);
        assert!(found.len() == 1 && found[0].starts_with("account 7 of cluster 1"));
    }

    #[test]
    fn statuses_are_read_as_one_answer() {
        let of = |statuses: [Status; 2]| PaymentAnswer::of(&statuses.map(Status::number));
        let linked = Status::LinkedEventFailed;
        assert_eq!(of([Status::Created; 2]), Created);
        assert_eq!(of([Status::Created, linked]), Mixed);
        assert_eq!(of([Status::Exists, linked]), Exists);
        assert_eq!(of([linked, Status::PendingTransferExpired]), EXPIRED);
    }
}

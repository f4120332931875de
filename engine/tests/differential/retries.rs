//! Tests that a retry gets the same answer as the first attempt, even if its lookups of pending transfers have
//! different results. A post needs such a lookup if it omits its ledger.

use engine::{CreateResult, CreateTransferStatus as S, Transfer, TransferFlags as F};
use ledger::instruction::operation as op;

use super::cluster::Cluster;
use super::ids::{pay, payment, with_accounts};

fn post(id: u128, hold: u128) -> Transfer {
    Transfer::new(id, 0, 0).posting(hold)
}

/// Sends a request, lets another client send `meanwhile`, and retries the request. Returns the statuses of both attempts.
fn retried(mut cluster: Cluster, events: &[Transfer], meanwhile: &[Transfer]) -> Vec<S> {
    let mut other = cluster.another_client(8);
    let first: Vec<CreateResult> = cluster.call(op::CREATE_TRANSFERS, &[events]);
    cluster.lend(&mut other, |other| pay(other, &[meanwhile]));
    cluster.restart_coordinator();
    let again = cluster.repeat(op::CREATE_TRANSFERS, &[events]);
    let statuses =
        |all: &[CreateResult]| Vec::from_iter(all.iter().flat_map(CreateResult::transfer_status));
    let again = statuses(&again.expect("a reply"));
    assert_eq!(again, statuses(&first), "{events:?} {meanwhile:?}");
    again
}

fn pairs_of_ledgers() -> impl Iterator<Item = (u32, u32)> {
    (1..=4).flat_map(|one| (1..=4).map(move |other| (one, other)))
}

#[test]
fn a_retry_finds_the_group_of_a_spent_hold_although_its_posts_have_one_id() {
    for ledger in 1..=4 {
        let mut cluster = with_accounts(Cluster::new(4));
        pay(
            &mut cluster,
            &[&[payment(1, ledger).between(98, 99).pending(0)]],
        );
        let statuses = retried(cluster, &[post(2, 1), post(2, 1)], &[]);
        assert_eq!(statuses, [S::PendingTransferNotFound, S::IdAlreadyFailed]);
    }
}

#[test]
fn a_retry_does_not_see_a_hold_that_another_client_has_made_since() {
    for (own, held) in pairs_of_ledgers() {
        let failing = payment(3, own).between(98, 99).with_flags(F::LINKED);
        let malformed = post(2, 1).with_flags(F::PENDING | F::POST_PENDING_TRANSFER);
        for middle in [
            &[post(2, 1)][..],
            &[malformed],
            &[failing, post(2, 1)],
            &[payment(3, own).with_flags(F::LINKED), post(2, 1)],
            &[
                post(2, 1).with_flags(F::LINKED | F::POST_PENDING_TRANSFER),
                payment(3, own),
            ],
        ] {
            let events = [&[payment(4, own)], middle, &[payment(5, held)]].concat();
            let hold = payment(1, held).pending(0);
            let statuses = retried(with_accounts(Cluster::new(4)), &events, &[hold]);
            let created = statuses.iter().filter(|status| **status == S::Created);
            assert_eq!(created.count(), 2, "{statuses:?}");
        }
    }
}

#[test]
fn a_retry_does_not_follow_an_id_that_another_client_has_used_since() {
    for (own, other) in pairs_of_ledgers() {
        let mut cluster = with_accounts(Cluster::new(4));
        pay(&mut cluster, &[&[payment(1, own)]]);
        let statuses = retried(
            cluster,
            &[payment(3, own), post(2, 1)],
            &[payment(2, other)],
        );
        assert_eq!(statuses, [S::Created, S::PendingTransferNotPending]);

        let malformed = payment(1, own).between(0, 0).pending(0);
        let (events, hold) = (
            [payment(3, own), malformed, post(2, 1)],
            payment(1, other).pending(0),
        );
        let statuses = retried(with_accounts(Cluster::new(4)), &events, &[hold]);
        assert_eq!(
            (statuses[0], statuses[2]),
            (S::Created, S::PendingTransferNotFound)
        );
    }
}

#[test]
fn the_post_of_an_existing_hold_takes_no_fence_and_no_transaction() {
    let mut cluster = with_accounts(Cluster::new(4));
    pay(&mut cluster, &[&[payment(1, 1).pending(0)]]);
    let before = cluster.messages;
    assert_eq!(pay(&mut cluster, &[&[post(2, 1)]]), [S::Created]);
    let (lookups, claim, checks, write) = (2 * 4, 1, 4, 1);
    assert_eq!(cluster.messages - before, lookups + claim + checks + write);
}

//! Tests payments whose payee votes straight to the decision cluster, with real ledgers.

use ledger::instruction::operation::{RESERVE, RESOLVE};
use ledger::status::CreateTransferStatus as S;
use ledger::transaction::{Answer, RESTARTED, Resolve, State};
use ledger::transfer::{Transfer, TransferFlags};
use transaction::routes::{Route, Routes};
use transaction::sequence::{Across, Chain, IntentCoordinator, Member};
use transaction::votes::{self, BallotBox};
use transaction::{Ask, address, numbers};
use zerocopy::{FromBytes, IntoBytes};

use crate::bank::transfer_statuses;
use crate::world::{World, transfer};

const PAYER: u64 = address::of(1, 0);
const PAYEE: u64 = address::of(2, 0);
const DECIDER: u64 = address::of(8, 0);
/// An amount that is too large for the payee's account 2, whose balance is 100.
const TOO_MUCH: u128 = 500;
const CREATED: [S; 2] = [S::Created; 2];
const REFUSED: [S; 2] = [S::LinkedEventFailed, S::ExceedsCredits];

/// The regions, with the ballot box of their decision cluster.
struct Bank {
    world: World,
    ballots: BallotBox<usize>,
    now: u64,
    /// The number of rounds that have waited for another region.
    trips: usize,
    /// True if the payee's port finds that another group's intent has an id of the next payment.
    has_rival: bool,
}

impl Bank {
    fn new() -> Self {
        let mut worlds = (0..).map(World::of_regions);
        let world = worlds.find(|world| world.deciders() == [DECIDER]);
        Self {
            world: world.expect("some seed draws it"),
            ballots: BallotBox::default(),
            now: 0,
            trips: 0,
            has_rival: false,
        }
    }

    /// Delivers a request of the payer's region with the votes that it causes, and returns the answer.
    fn deliver(&mut self, request: &Ask) -> Vec<u8> {
        let mut reply = self.world.execute_from(1, request);
        if (request.group, request.operation) == (PAYEE, RESERVE)
            && std::mem::take(&mut self.has_rival)
        {
            let (first, _) = Answer::mut_from_prefix(&mut reply).expect("an answer");
            first.status.set(RESTARTED);
        }
        for vote in votes::cast(request.group, request.operation, &request.body, &reply) {
            assert_eq!((request.group, vote.group), (PAYEE, DECIDER));
            assert!(self.ballots.count(2, vote.operation, &vote.body, self.now));
        }
        reply
    }

    /// Runs one round of a coordinator, and returns false if it has ended.
    fn round(&mut self, sequence: &mut IntentCoordinator) -> bool {
        let requests = sequence.asks();
        sequence
            .take_news()
            .iter()
            .for_each(|news| drop(self.deliver(news)));
        let mut answers = vec![Vec::new(); requests.len()];
        for (at, request) in requests.iter().enumerate() {
            if !self
                .ballots
                .hold(at, request.operation, &request.body, self.now)
            {
                answers[at] = self.deliver(request);
            }
        }
        let mut released = self.ballots.release(self.now);
        if let Some(due) = self.ballots.next_due() {
            self.now = due;
            released.extend(self.ballots.release(due));
        }
        for (at, body) in released {
            answers[at] = self.deliver(&Ask {
                body,
                ..requests[at]
            });
        }
        self.trips += usize::from(requests.iter().any(|request| request.group != PAYER));
        sequence.answered(&answers).expect("they fit");
        !requests.is_empty()
    }
}

/// Returns a payment with the ids `id` and `id + 1`, which takes this amount from an account of the payee.
fn payment(id: u128, amount: u128) -> Vec<(u64, Transfer)> {
    let here = transfer(id, (1, 3), 1, 1_000).with_flags(TransferFlags::LINKED);
    vec![
        (PAYER, here),
        (PAYEE, transfer(id + 1, (2, 3), amount, 2_000)),
    ]
}

fn coordinator(payments: &[Vec<(u64, Transfer)>], is_shortcut: bool) -> IntentCoordinator {
    let member = |(at, events): (u16, &Vec<(u64, Transfer)>)| {
        Member::from(Chain {
            number: numbers::first(1, 7, 1, at, events.iter().map(|one| &one.1)),
            events: events.clone(),
            across: Some(Across {
                home: 1,
                decider: Some(DECIDER),
            }),
        })
    };
    let routes = Routes::from([(2, Route::new(DECIDER, is_shortcut))]);
    IntentCoordinator::new((0..).zip(payments).map(member).collect(), 0, &[DECIDER])
        .by_routes(&routes)
}

fn statuses(sequence: &IntentCoordinator) -> Vec<Vec<S>> {
    Vec::from_iter(sequence.results().iter().map(|one| transfer_statuses(one)))
}

#[test]
fn posts_and_refusals_wait_for_other_regions_once_instead_of_twice() {
    let payments = [payment(1, 5), payment(3, TOO_MUCH), payment(5, 5)];
    for (is_shortcut, trips) in [(true, 1), (false, 2)] {
        let (mut bank, mut sequence) = (Bank::new(), coordinator(&payments, is_shortcut));
        while bank.round(&mut sequence) {}
        assert_eq!(statuses(&sequence), [CREATED, REFUSED, CREATED]);
        assert_eq!((bank.trips, bank.now), (trips, 0));
        let posted = payments
            .concat()
            .into_iter()
            .map(|one| bank.world.has_transfer(&one));
        assert!(posted.eq([true, true, false, false, true, true]));
        // The refusal has used up the id of the payee's transfer, as it would in a single group.
        let mut again = coordinator(&[[payment(9, 1)[0], payment(3, 1)[1]].into()], is_shortcut);
        while bank.round(&mut again) {}
        assert_eq!(
            statuses(&again),
            [[S::LinkedEventFailed, S::IdAlreadyFailed]]
        );
    }
}

#[test]
fn a_payment_that_loses_a_race_for_its_id_pauses_and_is_not_overtaken() {
    let payments = [payment(1, 5), payment(3, 5)];
    for is_shortcut in [true, false] {
        let (mut bank, mut sequence) = (Bank::new(), coordinator(&payments, is_shortcut));
        let mut pause_ns = 0;
        bank.has_rival = true;
        while bank.round(&mut sequence) {
            pause_ns += sequence.pause_ns();
            let [first, second] = [0, 1].map(|at| bank.world.has_transfer(&payments[at][0]));
            assert!(first || !second);
        }
        assert_eq!(statuses(&sequence), [CREATED, CREATED]);
        assert!(pause_ns > 0);
        assert!((payments.concat().iter()).all(|one| bank.world.has_transfer(one)));
    }
}

#[test]
fn a_request_with_another_payee_takes_the_long_path() {
    let mut bank = Bank::new();
    let local = vec![(PAYER, transfer(9, (1, 3), 1, 1_000))];
    let mut sequence = coordinator(&[payment(1, 5), local], true);
    while bank.round(&mut sequence) {}
    assert_eq!(
        (statuses(&sequence)[0].as_slice(), bank.trips),
        (&CREATED[..], 2)
    );
}

#[test]
fn only_the_payee_that_was_named_can_vote() {
    let (mut bank, mut sequence) = (Bank::new(), coordinator(&[payment(1, 5)], true));
    assert!(bank.round(&mut sequence) && bank.round(&mut sequence));
    let [reserve, decide] = &sequence.asks()[..] else {
        panic!("the payee and the decider are asked");
    };
    let reply = bank.world.execute_from(1, reserve);
    assert_eq!(reply[0], State::Reserved as u8);
    let released_by = |voter: u64, sender: u32| {
        let vote = votes::cast(voter, reserve.operation, &reserve.body, &reply).remove(0);
        let mut ballots = BallotBox::default();
        assert!(
            ballots.count(sender, RESOLVE, &vote.body, 0)
                && ballots.hold((), RESOLVE, &decide.body, 0)
        );
        let (_, body) = ballots.release(0).pop()?;
        Resolve::read_from_bytes(body.as_bytes())
            .ok()
            .map(|one| one.posts.get())
    };
    assert_eq!(released_by(PAYEE, 2), Some(1));
    assert_eq!(released_by(PAYEE, 3), None);
    assert_eq!(released_by(address::of(3, 0), 3), None);
    assert_eq!(released_by(address::of(2, 1), 2), None);
}

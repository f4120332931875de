//! An exhaustive breadth-first search of a small model of the two-phase commit that format level 5 introduced.
//!
//! An *intent* is a group's prepared part, and the *home group* is the payment's first group in the client's region.
//!
//! The model has a home group, one more local group, a remote payee, two decision clusters, up to two coordinators of
//! one request, all resolvers, a restore and a reconciliation. Requests interleave freely, answers may be lost, and a
//! request to reserve may arrive after its sender has given up. A crash is modelled as a coordinator that takes no
//! further step.

mod system;

use std::collections::{BTreeSet, VecDeque};

use self::system::{DECIDERS, GATE, LOCAL, PAYEE, Scenario, State, System};

const FIRST: u8 = DECIDERS[0];
const SECOND: u8 = DECIDERS[1];

/// A deliberate bug in the model. The production code has a mutant of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    PostsUndecided,
    FollowForgotten,
    SilenceIsConsent,
    DeciderForgotten,
    VoidsAlone,
    UnknownIsAnEnd,
    SuccessorDecides,
    WithdrawsAfterDelegation,
    NoFence,
}

fn scenario(maps: &'static [u8]) -> Scenario {
    Scenario {
        maps,
        restored: &[],
        has_successor: false,
        fault: None,
    }
}

/// Returns all reachable states, or the first state that violates an invariant.
fn search(scenario: &Scenario) -> Result<BTreeSet<System>, String> {
    let first = System::new(scenario);
    let (mut seen, mut queue, mut next) =
        (BTreeSet::from([first]), VecDeque::from([first]), Vec::new());
    while let Some(system) = queue.pop_front() {
        system.resolve(scenario, &mut next);
        system.reconcile(scenario, &mut next);
        next.retain(|one| *one != system);
        // Records never go back to an earlier state. So all intents end if every state with an open
        // intent allows a further step.
        let is_open = system.groups.iter().any(|one| one.state == State::Open);
        let is_stuck = is_open && next.is_empty() && system.reconciled.is_none();
        if let Some(promise) = system
            .broken_promise()
            .or(is_stuck.then_some("every intent ends"))
        {
            return Err(format!(
                "it is not true that {promise}: {scenario:?}, {system:?}"
            ));
        }
        system.coordinate(scenario, &mut next);
        system.restore(scenario, &mut next);
        queue.extend(
            next.drain(..)
                .filter(|one| *one != system && seen.insert(*one)),
        );
    }
    Ok(seen)
}

#[test]
fn a_payment_is_atomic_and_answered_truthfully_whichever_deciders_the_maps_name() {
    for maps in [
        &[GATE, GATE],
        &[FIRST, FIRST],
        &[GATE, FIRST],
        &[FIRST, SECOND],
    ] {
        let states = search(&scenario(maps)).unwrap();
        println!("{maps:?}: {} states", states.len());
        for is_made in [true, false] {
            assert!(
                states
                    .iter()
                    .any(|one| one.reported_outcomes().eq([is_made; 2])),
                "{maps:?}"
            );
        }
    }
}

#[test]
fn after_any_restore_a_reconciliation_settles_the_payment_for_good() {
    let cases: [(&[u8], &[u8]); 5] = [
        (&[GATE], &[GATE, LOCAL]),
        (&[GATE], &[PAYEE]),
        (&[FIRST], &[GATE, LOCAL]),
        (&[FIRST], &[PAYEE]),
        (&[FIRST], &[FIRST]),
    ];
    for (maps, restored) in cases {
        for has_successor in [true, false] {
            let states = search(&Scenario {
                restored,
                has_successor,
                ..scenario(maps)
            })
            .unwrap();
            println!("{maps:?}, {restored:?}: {} states", states.len());
            let found: BTreeSet<u8> = states.iter().filter_map(|one| one.reconciled).collect();
            assert!(found.contains(&0) && found.contains(&3), "{restored:?}");
            assert!(found.len() > 2, "no payment is partial: {restored:?}");
        }
    }
}

#[test]
fn the_search_refutes_every_planted_fault() {
    let with_successor = Scenario {
        restored: &[FIRST],
        has_successor: true,
        ..scenario(&[FIRST])
    };
    for (fault, scenario) in [
        (Fault::PostsUndecided, scenario(&[GATE])),
        (Fault::FollowForgotten, scenario(&[GATE])),
        (Fault::SilenceIsConsent, scenario(&[GATE])),
        (Fault::DeciderForgotten, scenario(&[GATE, FIRST])),
        (Fault::VoidsAlone, scenario(&[GATE])),
        (Fault::UnknownIsAnEnd, scenario(&[FIRST])),
        (Fault::SuccessorDecides, with_successor),
        (Fault::WithdrawsAfterDelegation, scenario(&[FIRST])),
        (Fault::NoFence, scenario(&[FIRST])),
    ] {
        let refuted = search(&Scenario {
            fault: Some(fault),
            ..scenario
        });
        assert!(refuted.is_err(), "{fault:?} is not noticed");
    }
}

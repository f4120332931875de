//! Tests that cross-group chains in the load are timed separately and verified to be atomic.

use crate::fake::Fault;
use crate::life::{run, short};
use bench::{BenchError, Options};

fn mixed() -> Options {
    Options {
        batch: 1,
        across: 300,
        ..short()
    }
}

#[test]
fn chains_are_timed_beside_plain_requests_and_found_whole() {
    let open = Options {
        rate: Some(2_000.0),
        threads: 2,
        ..mixed()
    };
    for options in [mixed(), open] {
        let report = run(Fault::None, 3, &options);
        let text = report.to_text();
        assert!(report.passed(), "{text}");
        let across = report.across.expect("a third of the requests");
        assert!(across.accepted > 0 && across.verified >= across.accepted);
        assert_eq!((across.refused, across.halves, across.in_doubt), (0, 0, 0));
        assert!(across.latency.count > 0 && report.latency.client_e2e.count > 0);
        assert!(across.p50_ratio.is_some_and(|ratio| ratio > 0.0));
        assert!(text.contains("Chains over two groups"), "{text}");
    }
}

#[test]
fn chains_alone_are_a_load_too() {
    let options = Options {
        across: 1_000,
        ..mixed()
    };
    let report = run(Fault::None, 2, &options);
    assert!(report.passed(), "{}", report.to_text());
    assert_eq!(report.latency.client_e2e.count, 0);
    let across = report.across.expect("nothing else");
    assert_eq!(report.claim.accepted, 2 * across.accepted);
    assert_eq!(across.p50_ratio, None, "there is nothing beside them");
}

#[test]
fn chains_are_asked_for_again_like_everything_else() {
    for fault in [Fault::Busy, Fault::HandOver, Fault::BreakAfter] {
        let report = run(fault, 2, &mixed());
        assert!(report.passed(), "{fault:?}: {}", report.to_text());
        let across = report.across.expect("some of the requests");
        assert_eq!((across.halves, across.in_doubt), (0, 0), "{fault:?}");
    }
}

#[test]
fn half_a_chain_fails_the_run() {
    let report = run(Fault::HalfChain, 2, &mixed());
    assert!(!report.passed(), "{}", report.to_text());
    assert!(report.correctness.lost_acks > 0);
    assert!(report.across.is_some_and(|across| across.halves > 0));
}

#[test]
fn chains_over_two_groups_need_two() {
    let options = Options {
        groups: 1,
        ..mixed()
    };
    let refused = options.check();
    assert!(matches!(
        refused,
        Err(BenchError::Option {
            option: "--groups",
            ..
        })
    ));
}

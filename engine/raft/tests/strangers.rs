//! Property tests that send a replica random, well-formed messages which no correct peer would
//! send.

use machine::ids::{EntryId, Index, NodeId, Term};
use proptest::prelude::*;
use raft::message::{Append, AppendReply, Body, Message};
use raft::wire::encode;

use crate::bytes::{body, id_below, outcome, runs_after};
use crate::chaos::cases;
use crate::stranger::{self, Stranded};

/// Generates small terms and indexes, so that they often coincide with the entries in the replica's
/// log.
fn near() -> impl Strategy<Value = EntryId> {
    id_below(6, 12)
}

fn near_append() -> impl Strategy<Value = Body> {
    let runs = proptest::collection::vec((1..4_u64, 1..3_u64), 0..=2);
    (near(), runs, 0..20_u64, any::<[bool; 2]>()).prop_map(
        |(prev, runs, commit, [reply, repaired])| {
            let (list, last) = runs_after(prev, runs);
            Body::Append(Append {
                prev,
                last: last.index,
                runs: list,
                commit: Index(commit),
                round: commit,
                reply,
                repaired,
                configurations: Default::default(),
            })
        },
    )
}

fn near_reply() -> impl Strategy<Value = Body> {
    (near(), near(), any::<[bool; 2]>()).prop_map(|(one, hint, [accepted, damaged])| {
        Body::AppendReply(AppendReply {
            outcome: outcome(accepted, one.index, hint),
            commit: hint.index,
            round: one.term.0,
            damaged,
        })
    })
}

fn message() -> impl Strategy<Value = Message> {
    let bodies = prop_oneof![
        4 => near_append(),
        2 => near_reply(),
        1 => any::<bool>().prop_map(|granted| Body::VoteReply { granted }),
        1 => near().prop_map(|last| Body::Vote { last, transfer: true }),
        1 => body(),
    ];
    (0..8_u64, bodies).prop_map(|(term, body)| Message {
        term: Term(term),
        body,
    })
}

proptest! {
    #![proptest_config(cases(3000))]

    #[test]
    fn no_message_makes_a_replica_panic(
        frames in proptest::collection::vec((0..7_u32, any::<u8>(), message()), 1..40),
    ) {
        let mut stranded = Stranded::new();
        for (from, mood, message) in &frames {
            stranded.take(NodeId(*from), message, *mood);
        }
    }

    #[test]
    fn no_bytes_make_a_replica_panic(
        frames in proptest::collection::vec((any::<u8>(), any::<u8>(), message()), 1..40),
    ) {
        let mut bytes = Vec::new();
        for (from, mood, message) in &frames {
            let mut frame = Vec::new();
            encode(message, &mut frame);
            let length = frame.len().min(255);
            bytes.extend([*from, *mood, length as u8]);
            bytes.extend(&frame[..length]);
        }
        stranger::check(&bytes);
    }
}

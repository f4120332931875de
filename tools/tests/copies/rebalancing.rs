//! Tests the measurement of the load and `quorate cluster rebalance`, with two busy ledgers on one node.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::*;
use crate::processes::SetOnDrop;

const REBALANCE: &str = "cluster rebalance --duration 6s --timeout 2m";
/// The transfers in a request, and the pause between two requests to a ledger.
type Pace = (u128, Duration);
const FULL_SPEED: Pace = (4_000, Duration::ZERO);
const LEISURELY: Pace = (20, Duration::from_millis(10));

/// Pays equally in both ledgers while `change` runs, and then checks the payees' balances.
fn while_busy(client: &LedgerClient, ledgers: [u32; 2], pace: Pace, change: impl FnOnce()) {
    let (count, pause) = pace;
    let payer_in = |ledger: u32| OTHER_IDS * u128::from(ledger);
    for ledger in ledgers {
        let accounts = [0, 1].map(|at| Account::new(payer_in(ledger) + at, ledger, 1));
        results_of(client.create_accounts(&accounts));
    }
    let (is_done, mut paid) = (AtomicBool::new(false), 0);
    std::thread::scope(|scope| {
        let _stop = SetOnDrop(&is_done);
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                for ledger in ledgers {
                    let payer = payer_in(ledger);
                    let payment = |at| {
                        Transfer::new(payer + at, ledger, 1)
                            .between(payer, payer + 1)
                            .with_amount(1)
                    };
                    let batch = Vec::from_iter((paid..paid + count).map(payment));
                    assert!(
                        results_of(client.create_transfers(&batch))
                            .iter()
                            .all(|one| one.is_created())
                    );
                }
                paid += count;
                std::thread::park_timeout(pause);
            }
        });
        change();
    });
    let payees = results_of(client.lookup_accounts(&ledgers.map(|ledger| payer_in(ledger) + 1)));
    assert!(
        payees
            .iter()
            .map(|payee| payee.credits_posted.get())
            .eq([paid; 2])
    );
}

#[test]
#[ignore = "slow"]
fn two_busy_groups_on_one_node_are_parted_under_load_and_then_stay() {
    let cluster = founded(3);
    let (shell, before) = (operator(&cluster), holders(&change(&cluster, "--copies 1")));
    // Checking ids against all groups would load the other groups, perhaps enough to justify a move of its own.
    shell.text("cluster unique-ids --only names");
    let neighbour = (1..before.len()).find(|group| before[*group] == before[0]);
    let busy = [0, neighbour.expect("each node has two groups")];
    let client = LedgerClient::new(cluster.layout()).expect("a client");
    while_busy(
        &client,
        busy.map(|group| GROUPS + group as u32),
        FULL_SPEED,
        || {
            let proposal = shell.until(REBALANCE, |_, report| report["moves"][0]["kind"] == "copy");
            assert!(
                busy.iter()
                    .any(|group| proposal["moves"][0]["group"] == *group),
                "{proposal:#}"
            );
            assert_eq!(holders(&change(&cluster, "")), before);

            let apply = format!("{REBALANCE} --apply");
            until("a move is made", || {
                shell.run(&apply).1.contains("All changes were made")
            });
            let after = holders(&change(&cluster, ""));
            assert!(after[busy[0]].is_disjoint(&after[busy[1]]));
            assert_eq!(
                before
                    .iter()
                    .zip(&after)
                    .filter(|(old, new)| old != new)
                    .count(),
                1
            );
            assert_contains!(shell.text(&apply), "No move");
        },
    );
    shell.await_health();
}

#[test]
fn the_status_shows_the_load_of_the_nodes_that_have_the_busy_ledgers() {
    let cluster = founded(3);
    let (shell, holders) = (operator(&cluster), holders(&change(&cluster, "--copies 1")));
    let client = LedgerClient::new(cluster.layout()).expect("a client");
    while_busy(&client, [GROUPS + 1, 2 * GROUPS + 1], LEISURELY, || {
        // The nodes measure at different moments, so only a steady load makes their figures agree.
        shell.status_when(|status| {
            let rates = |list: &str| {
                let rows = status["load"][list].as_array().into_iter().flatten();
                Vec::from_iter(
                    rows.map(|row| row["transfers_per_second"].as_f64().expect("a rate")),
                )
            };
            let nodes = rates("nodes");
            let busy = BTreeSet::from_iter((0..nodes.len()).filter(|node| nodes[*node] > 0.0));
            let [groups, ledgers] =
                ["groups", "ledgers"].map(|list| rates(list).iter().sum::<f64>());
            (nodes.len(), rates("ledgers").len()) == (3, 2)
                && busy == holders[1]
                && (ledgers / groups - 1.0).abs() < 0.2
        });
        until("the text has both ledgers", || {
            let text = shell.text("status --watch 200ms --until healthy");
            ["busy, by core", "applying", "\n     7 ", "\n    13 "]
                .iter()
                .all(|part| text.contains(part))
        });
    });
}

#[test]
fn a_cluster_without_copies_or_with_a_stopped_node_is_not_rebalanced() {
    let mut cluster = founded(3);
    let apply = format!("{REBALANCE} --apply --output json");
    operator(&cluster).ends(&apply, 0, &["every node has every group"]);
    change(&cluster, "--copies 3");
    cluster.kill(0);
    operator(&cluster).ends(&apply, 1, &["node 1 does not answer"]);
}

//! Tests the official client in two cases: a group has reached its limit of transfers, and a cluster
//! has more nodes than the six that the client can address.

use official::{Cluster, Plan, wait_for};
use tigerbeetle as tb;

use crate::{A, T, account, block_on, client, create, create_accounts, transfer};

#[test]
fn a_client_waits_at_a_full_table_and_goes_on_when_its_limit_is_raised() {
    let mut cluster = Cluster::start(Plan {
        transfers_max: 100,
        ..Plan::new(3)
    });
    // Wait for the format level to rise. A new cluster allows only the features of the first release
    // until its leader has received a message from every node.
    wait_for("the level", || {
        cluster.ask(&["cluster", "limits"])["groups"][0]["transfers"] == 0
    });
    let client = client(&cluster);
    assert_eq!(
        create_accounts(&client, &[account(1, 1), account(2, 1)]),
        [A::Created; 2]
    );
    let batch = |first: u128| -> Vec<_> {
        (first..first + 60)
            .map(|id| transfer(id, 1, 1, 2, 1))
            .collect()
    };
    assert_eq!(create(&client, &batch(1)), [T::Created; 60]);
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| create(&client, &batch(100)));
        wait_for("status to say so", || {
            cluster.status()["troubles"]
                .to_string()
                .contains("table_full")
        });
        cluster.kill(cluster.leader());
        let raised = cluster.ask(&["cluster", "limits", "--transfers-max", "1000"]);
        assert_eq!(raised["groups"][0]["transfers"], 60, "{raised}");
        assert_eq!(waiting.join().expect("it is not evicted"), [T::Created; 60]);
    });
    let found = block_on(client.lookup_accounts(&[2])).expect("an answer");
    assert_eq!(found[0].credits_posted, 120);
}

#[test]
fn a_client_with_six_addresses_pays_while_the_seventh_node_leads_and_after_its_end() {
    let mut cluster = Cluster::start(Plan::new(7));
    let all = cluster.addresses();
    let (six, _) = all.rsplit_once(',').expect("seven addresses");
    let client = tb::Client::new(Cluster::ID, six).expect("six are allowed");
    let pays = |id| assert_eq!(create(&client, &[transfer(id, 1, 1, 2, 1)]), [T::Created]);
    assert_eq!(
        create_accounts(&client, &[account(1, 1), account(2, 1)]),
        [A::Created; 2]
    );
    wait_for("the seventh node to lead", || {
        cluster.ask(&["cluster", "members", "--rest", "1,2,3,4,5,6"]);
        cluster.leader() == 6
    });
    pays(1);
    let late = tb::Client::new(Cluster::ID, six).expect("six are allowed");
    assert_eq!(create(&late, &[transfer(2, 1, 1, 2, 1)]), [T::Created]);
    cluster.kill(6);
    pays(3);
}

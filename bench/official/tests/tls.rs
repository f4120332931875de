//! Tests the official client behind `quorate proxy`, with a cluster that requires TLS.

use official::{Cluster, Plan};

use crate::{A, T, account, block_on, client, create, create_accounts, transfer};

#[test]
fn money_moves_through_the_proxy_and_over_a_dead_leader() {
    let mut cluster = Cluster::start_secured(Plan::new(3));
    let client = client(&cluster);
    let accounts = [account(1, 1), account(2, 1)];
    assert_eq!(create_accounts(&client, &accounts), [A::Created; 2]);
    let batch: Vec<_> = (1..=8189).map(|id| transfer(id, 1, 1, 2, 1)).collect();
    let told = create(&client, &batch);
    assert_eq!(told, vec![T::Created; batch.len()]);

    let status = cluster.status();
    for node in status["nodes"].as_array().expect("a list of nodes") {
        let tls = &node["beside"]["tls"];
        assert_eq!(tls["plain_open"], 0, "{tls}");
        assert!(tls["secured"].as_u64() > Some(0), "{tls}");
    }

    let leader = cluster.leader();
    cluster.kill(leader);
    assert_eq!(create(&client, &[transfer(9000, 1, 1, 2, 1)]), [T::Created]);
    cluster.start_node(leader);
    let found = block_on(client.lookup_accounts(&[2])).expect("an answer");
    assert_eq!(found[0].credits_posted, 8190);
}

//! Tests writes that demand a copy on a node that is removed before they are sent, or while they wait.

use engine::{Durability, LedgerClient, LedgerClientError, Transfer};
use serde_json::json;

use crate::cluster::Cluster;
use crate::http::client::{Http, JSON};
use crate::http::{open_accounts, transfer};
use crate::processes::{TIMEOUT, results_of, until};

#[test]
fn a_demand_for_a_removed_node_is_refused_and_one_that_has_waited_for_it_ends() {
    let mut cluster = Cluster::of(3).with_http().started();
    let mut http = Http::of(&cluster, 0);
    open_accounts(&mut http);
    let demands = ["copies=3", "copy_on=3"];
    let mut pay = |id: u64, demand: &str| {
        let body = json!([transfer(id, 1, 2, 1, 1)]).to_string();
        http.request(&format!("POST /v1/transfers?{demand}"), JSON, &body)
            .0
    };
    assert_eq!(demands.map(|demand| pay(1, demand)), [200; 2]);
    let client = LedgerClient::new(cluster.layout()).expect("a client");
    let client = client
        .with_durability(Durability::CopyOn(3))
        .expect("three nodes");
    let send = |id| {
        client
            .create_transfers(&[Transfer::new(id, 1, 1).between(1, 2)])
            .expect("room")
    };

    cluster.kill(2);
    let waiting = send(2);
    cluster.remote().text("cluster members --remove 3");
    let ended = waiting.wait_for(TIMEOUT);
    assert!(
        matches!(
            ended,
            Err(LedgerClientError::Refused(_) | LedgerClientError::Forgotten)
        ),
        "{ended:?}"
    );
    let refused = send(3).wait_for(TIMEOUT);
    assert!(
        matches!(refused, Err(LedgerClientError::Refused(_))),
        "{refused:?}"
    );
    for demand in demands {
        until("the API knows of the removal", || {
            let status = pay(4, demand);
            assert!([409, 503].contains(&status), "{status}");
            status == 409
        });
    }
    assert_eq!(pay(5, "copies=2"), 200);
    let booked = results_of(client.lookup_transfers(&[3, 4, 5]));
    assert_eq!(Vec::from_iter(booked.iter().map(|one| one.id.get())), [5]);
}

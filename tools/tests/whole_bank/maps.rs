//! Tests that running nodes reload a changed map of regions, and refuse one that would do harm.

use std::sync::atomic::{AtomicBool, Ordering};

use ledger::transaction::number;

use super::*;
use crate::crossing::abandon;
use crate::processes::SetOnDrop;

const JP: usize = 2;
const NORTH: usize = 3;

#[test]
#[ignore = "slow"]
fn a_third_region_joins_two_under_load_without_a_restart_or_a_failed_request() {
    let plan = Plan {
        nodes: 3,
        groups: 2,
        ..Plan::SMALL
    };
    let mut bank = Bank::open(
        plan,
        &[("de", 49), ("us", 1), ("jp", 81)],
        &[("north", 9001)],
    );
    bank.write("live.toml", &bank.map_without("jp", plan.timeout));
    // Format the decision cluster again, so that it keeps no account for the new region from its
    // earlier start.
    bank[NORTH].kill(0);
    bank[NORTH].format(0);
    [DE, US, NORTH]
        .into_iter()
        .for_each(|at| bank.start(at, "live.toml"));
    until_healthy(&bank);
    until("the newcomer is refused", || {
        trouble(&bank, JP, "region_silent").is_some()
    });

    let (clients, is_done) = ([bank.client(DE), bank.client(US)], AtomicBool::new(false));
    let mut sent: Vec<Vec<Transfer>> = std::thread::scope(|scope| {
        let (bank, is_done, ends_load) = (&bank, &is_done, SetOnDrop(&is_done));
        let load = |(from, mut client): (usize, crate::caller::Caller)| {
            let ids = ((from as u128 + 1) << 32..).take_while(|_| !is_done.load(Ordering::Relaxed));
            let payments = ids.map(move |id| bank.payment(id, from, &[1 - from], 1));
            scope.spawn(move || {
                Vec::from_iter(
                    payments.inspect(|one| assert_eq!(client.create_transfers(one), [CREATED; 2])),
                )
            })
        };
        let loads = Vec::from_iter(clients.into_iter().enumerate().map(load));
        bank.write("live.toml", &bank.map_without("", plan.timeout));
        until("all nodes have the new map", || {
            let view = bank.document(JP, "status --bank");
            view["same_map"] == true
        });
        assert_eq!(
            run(&[
                "status",
                "--bank",
                "--until=same-map",
                &address_of(bank, DE)
            ])
            .0,
            Some(0)
        );
        drop(ends_load);
        loads
            .into_iter()
            .flat_map(|load| load.join().expect("no payment has failed"))
            .collect()
    });
    assert!(sent.len() > 2);
    for (id, (from, to)) in (1..).zip([(DE, JP), (JP, US), (US, JP)]) {
        sent.push(bank.payment(id, from, &[to], 3));
        assert_eq!(
            bank.client(from).create_transfers(&sent[sent.len() - 1]),
            [CREATED; 2]
        );
    }
    assert_eq!(bank.check(&sent), sent.len());
}

/// Returns maps that a running node of `de` must refuse, each with a part of the expected error.
fn harmful_changes(map: &str, own_port: &str) -> [(String, &'static str); 7] {
    let without_decider = &map[..map
        .find("[[region]]\nname = \"north\"")
        .expect("it is last")];
    [
        (
            map.replace("cluster = 1\n", "cluster = one\n"),
            "line 12 has an error",
        ),
        (
            map.replace("1000..1999", "2000..2999"),
            "takes ledger 1000 away from region us",
        ),
        (
            map.replace("cluster = 1\n", "cluster = 2\n"),
            "gives region us another cluster than 1",
        ),
        (
            map.replace("cluster = 1\n", "cluster = 1\ngroups = 2\n"),
            "changes the groups of region us",
        ),
        (
            without_decider.to_owned(),
            "drops the decision cluster north",
        ),
        (
            map.replace(own_port, "localhost:1"),
            "where this node's peering port listens",
        ),
        (
            map.replace(own_port, &format!("localhost:1\", \"{own_port}")),
            "would restart with a wrong peering address",
        ),
    ]
}

#[test]
#[ignore = "slow"]
fn a_node_keeps_its_map_if_the_new_one_would_do_harm_and_reports_one_that_differs() {
    let plan = Plan {
        timeout: "10m",
        ..Plan::SMALL
    };
    let mut bank = Bank::open(plan, &[("de", 49), ("us", 1)], &[("north", 9001)]);
    let map = bank.map();
    bank.write("de.toml", &map);
    bank.start(DE, "de.toml");
    until_healthy(&bank);
    // This part of a payment is waiting for the decision cluster, so a new map must not remove that cluster.
    let event = Transfer::new(5, bank.regions[DE].ledger(), 1).between(PAYER, PAYER + 1);
    abandon(
        &mut bank[DE].client(1),
        0,
        number(1, 1, 1, 0),
        transaction::address::of(9001, 0),
        &[event],
    );
    let own_port = bank[DE].ports[0].peering.to_string();
    let mut client = bank.client(DE);
    for (id, (new, cause)) in (1..).zip(harmful_changes(&map, &own_port)) {
        bank.write("de.toml", &new);
        until(cause, || {
            trouble(&bank, DE, "map_not_taken").is_some_and(|text| text.contains(cause))
        });
        assert_eq!(
            client.create_transfers(&bank.payment(id, DE, &[US], 1)),
            [CREATED; 2]
        );
    }
    let view = bank.document(US, "status --bank");
    assert!(
        view["regions"][DE]["nodes"][0]["open_payments"].as_u64() >= Some(1),
        "{view}"
    );

    bank.write("de.toml", &format!("rate = 5000\n{map}"));
    until("the other region sees the difference", || {
        trouble(&bank, US, "map_differs").as_deref()
            == Some("nodes of de have another map of regions")
    });
    assert_eq!(trouble(&bank, DE, "map_not_taken"), None);
}

#[test]
fn a_node_refuses_a_map_that_gives_away_a_ledger_with_local_accounts() {
    let mut bank = Bank::open(Plan::SMALL, &[("de", 49), ("us", 1)], &[]);
    let map = bank.map();
    bank.write("de.toml", &map);
    bank.start(DE, "de.toml");
    // The account in ledger 77 is not on the first page of the search.
    let account = |id| Account::new(id, if id == 1_003_000 { 77 } else { 5 }, 1);
    let accounts = Vec::from_iter((1_000_000..=1_003_000).map(account));
    bank.client(DE).create_accounts(&accounts);
    let peering = crate::ports::free_address(1);
    let with_newcomer = |ledgers: &str| {
        let entry = "[[region]]\nname = 'jp'\ncluster = 81";
        format!("{map}\n{entry}\npeering = ['{peering}']\nledgers = ['{ledgers}']\n")
    };
    let remembered = bank[DE].folder_of(0).join("map-used");
    until("the map is remembered", || {
        remembered.metadata().is_ok_and(|about| about.len() > 0)
    });
    bank.write("de.toml", &with_newcomer("70..79"));
    let await_refusal = |bank: &Bank| {
        until("the map is refused", || {
            trouble(bank, DE, "map_not_taken").is_some_and(|text| text.contains("ledger 77"))
        });
    };
    await_refusal(&bank);

    // A restart does not put the refused map in force either, so the ledger stays local.
    bank.start(DE, "de.toml");
    let further = [Account::new(2_000_000, 77, 1)];
    assert_eq!(bank.client(DE).create_accounts(&further), [CREATED]);
    await_refusal(&bank);
    bank.write("de.toml", &with_newcomer("80..89"));
    bank[DE].log(0).says("is in force, with 3 clusters");
}

#[test]
fn a_nodes_first_map_is_checked_before_the_gateway_routes_by_it() {
    let mut bank = Bank::open(Plan::SMALL, &[("de", 49), ("us", 1)], &[]);
    bank.client(DE).create_accounts(&[Account::new(7, 77, 1)]);
    bank[DE].kill(0);
    std::fs::remove_file(bank[DE].folder_of(0).join("map-used")).expect("it was written");
    bank.write("de.toml", &bank.map().replace("1000..1999", "70..1999"));
    bank.start(DE, "de.toml");
    let further = [Account::new(8, 77, 1)];
    assert_eq!(bank.client(DE).create_accounts(&further), [CREATED]);
    until("the ledger is reported", || {
        trouble(&bank, DE, "map_not_taken").is_some_and(|text| text.contains("ledger 77"))
    });
    bank.write("de.toml", &bank.map());
    until("the corrected map is in force", || {
        trouble(&bank, DE, "map_not_taken").is_none()
    });
    let payment = bank.payment(1, DE, &[US], 1);
    assert_eq!(bank.client(DE).create_transfers(&payment), [CREATED; 2]);
}

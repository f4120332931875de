//! Tests residency and copies at several sites, on real nodes that are moved, emptied and stopped.

use std::path::Path;
use std::time::Duration;

use engine::CreateTransferStatus::Created;
use engine::{GroupId, Transfer};
use ledger::instruction::operation::CREATE_TRANSFERS;
use zerocopy::IntoBytes;

use super::Office;
use super::border::has_bytes;
use crate::cluster::Cluster;
use crate::processes::{
    CLUSTER, TIMEOUT, create_accounts, create_transfers, files_below, large_transfers, results_of,
    transfers, until,
};

const INDIA: &str = "[residency]\nsites = ['Chennai', 'Pune', 'Hyderabad']\n";

/// Starts three nodes at these sites. An empty site means no location.
fn three(sites: [&str; 3]) -> (Cluster, Office) {
    let mut cluster = Cluster::of(3).formatted();
    for (node, site) in sites.iter().enumerate() {
        cluster.start(node, &format!("--location={site}"));
    }
    create_accounts(&mut cluster.client(1));
    let office = Office::of(&cluster);
    (cluster, office)
}

/// Makes a payment, and returns the bytes by which it can be recognised in files.
pub(super) fn pay_secretly(cluster: &Cluster, id: u128) -> [u8; 16] {
    let payment = large_transfers(id, 1);
    create_transfers(&mut cluster.client(id), &payment);
    payment[0].user_data_128.to_bytes()
}

impl Office {
    /// Waits until the backup has everything that has been answered so far.
    pub(super) fn await_backup(&self) {
        let now = engine::clock::SystemClock.wall();
        // An idle cluster stores no further restore point, so make a write.
        self.expect("account create 77777 --ledger 1000", 0, "");
        self.shell
            .status_when(|status| status["backup"]["newest_ns"].as_u64() >= Some(now));
    }

    fn await_trouble(&self, words: &str) {
        until(words, || self.shell.run("status").1.contains(words));
    }
}

#[test]
fn a_node_at_a_forbidden_site_gets_no_entry_however_it_came_there() {
    let (mut cluster, office) = three(["Chennai", "Pune", "Virginia"]);
    office.expect("status --until healthy", 0, "");
    office.prepare(1, INDIA);
    office.expect(
        "rules put r.toml",
        1,
        "node 3 has the location \"Virginia\"",
    );
    cluster.start(2, "--location Hyderabad");
    office.expect("status --until healthy", 0, "");
    office.expect("rules put r.toml", 0, "in force");
    office.prepare(2, &format!("{INDIA}encrypted = true\n"));
    office.expect("rules put r.toml", 1, "node 1 has no --keys");

    let (mut secrets, folders) = (Vec::new(), [0, 1, 2].map(|node| cluster.folder_of(node)));
    for (id, flag) in [(10, ""), (11, "--lost-disk")] {
        cluster.kill(2);
        if !flag.is_empty() {
            cluster.format(2);
        }
        cluster.start(2, &format!("--location Virginia {flag}"));
        secrets.push(pay_secretly(&cluster, id));
        office.await_trouble("node 3 receives no data");
        assert!(has_bytes(&folders[0], &secrets) && !has_bytes(&folders[2], &secrets));
    }
    cluster.start(2, "--location Hyderabad --lost-disk");
    until("it has caught up", || has_bytes(&folders[2], &secrets[1..]));
    office.expect("status --until healthy", 0, "");

    let (folder, address) = (cluster.path("node-4"), cluster.add().expect("free ports"));
    let (code, reply) = office.local(&format!(
        "format --data-dir node-4 --cluster {CLUSTER} --node 4 --join {} --address {address}",
        cluster.address(0)
    ));
    assert_eq!(code, 0, "{reply}");
    cluster.start(3, "--location Virginia");
    let (add, cause) = (
        format!("cluster members --add 4={address}"),
        "the address of node 4",
    );
    until("the new node answers", || {
        office
            .shell
            .run(&format!("{add} --dry-run"))
            .1
            .contains(cause)
    });
    for flags in ["", "--copies 3"] {
        office
            .shell
            .refused(&format!("{add} --timeout 5s {flags}"), &["E4040"]);
    }
    assert!(office.shell.json("cluster members")["nodes"][3].is_null());

    // If a node is added before it starts, its site cannot be checked in advance.
    cluster.kill(3);
    office
        .shell
        .refused(&format!("{add} --timeout 2s"), &["E4042"]);
    cluster.start(3, "--location Virginia");
    office.await_trouble("node 4 receives no data");
    assert!(!has_bytes(&folder, &secrets));
}

#[test]
fn a_restart_of_all_nodes_does_not_forget_the_residency() {
    let (mut cluster, office) = three(["Pune", "Pune", ""]);
    office.expect("status --until healthy", 0, "");
    office.prepare(1, "[[rule]]\nname = 'two'\nwhen = {}\nsites = 2\n");
    office.expect("rules put r.toml", 1, "name only 1");
    cluster.kill(2);
    let secret = pay_secretly(&cluster, 10);
    office.put(1, INDIA);
    cluster.kill_all();
    cluster.start(2, "--location Virginia");
    cluster.start(0, "--location Pune");
    office.await_trouble("node 3 receives no data");
    assert!(!has_bytes(&cluster.folder_of(2), &[secret]));
}

#[test]
fn a_store_that_is_not_listed_gets_no_object() {
    let mut cluster = Cluster::of(1)
        .flags("--location Pune --cold-every 100ms")
        .formatted();
    let [local, remote] = ["home", "abroad"].map(|name| cluster.path(name));
    for store in [&local, &remote] {
        std::fs::create_dir(store).expect("it is writable");
    }
    cluster.start(0, "--cold @home");
    create_accounts(&mut cluster.client(1));
    let office = Office::of(&cluster);
    let listing = |store: &Path| format!("[residency]\nstores = ['file://{}']\n", store.display());
    office.prepare(1, &listing(&remote));
    office.expect("rules put r.toml", 1, "which `stores` does not list");
    office.put(1, &listing(&local));
    cluster.start(0, "--cold @abroad");
    pay_secretly(&cluster, 10);
    office.await_trouble("do not list this node's object store");
    assert_eq!(files_below(&remote), [] as [std::path::PathBuf; 0]);
    office.put(2, &listing(&remote));
    until("it uploads", || !files_below(&remote).is_empty());
}

#[test]
fn a_large_payment_waits_for_three_sites_while_a_small_one_does_not() {
    let (mut cluster, office) = three(["Chennai", "Pune", "Hyderabad"]);
    let rule = |sites: u8| {
        format!("[[rule]]\nname = 'large'\nwhen = {{ amount_above = 100 }}\nsites = {sites}\n")
    };
    office.expect("status --until healthy", 0, "");
    office.prepare(1, &rule(4));
    office.expect("rules put r.toml", 1, "name only 3");
    office.prepare(1, &rule(3));
    office.expect("rules put r.toml", 0, "exactly 3 sites");
    for flags in ["--remove 3", "--copies 2"] {
        office.expect(
            &format!("cluster members --dry-run {flags}"),
            1,
            "would be at 2 sites",
        );
    }
    cluster.kill(2);
    let (mut payer, large) = (
        cluster.client(2),
        Transfer::new(10, 1, 1).between(1, 2).with_amount(101),
    );
    create_transfers(&mut payer, &transfers(11, 1));
    payer.set_patience(Duration::from_secs(2));
    for _attempt_and_repetition in 0..2 {
        assert!(
            payer
                .request(GroupId(0), CREATE_TRANSFERS, large.as_bytes().to_vec())
                .is_err()
        );
    }
    payer.set_patience(TIMEOUT);
    create_transfers(&mut payer, &transfers(12, 1));
    office.await_trouble("demands copies at 3 sites and 2 are alive");

    // The number of waiting large payments exceeds the number of a ledger client's sessions.
    let client = engine::LedgerClient::connect(CLUSTER, &[cluster.address(0)]).expect("it is up");
    let durable = client.with_durability(engine::Durability::Copies(2));
    let clients = [client, durable.expect("the cluster has three nodes")];
    let pay = |id: u128, amount| {
        let transfer = Transfer::new(id, 1, 1).between(1, 2).with_amount(amount);
        clients[id as usize % 2].create_transfers(&[transfer])
    };
    let waiting = Vec::from_iter((100..140).map(|id| {
        let large = pay(id, 101);
        assert_eq!(
            results_of(pay(id + 100, 1))[0].transfer_status(),
            Some(Created)
        );
        large
    }));
    cluster.start(2, "--location Hyderabad");
    create_transfers(&mut payer, &[large]);
    for large in waiting {
        assert_eq!(results_of(large)[0].transfer_status(), Some(Created));
    }
}

//! The table of operator procedures that the test runs. Each follows the manual.

use std::fs;
use std::path::Path;

use engine::CreateTransferStatus as Status;
use serde_json::Value;

use super::deployment::{
    AUDITOR, CORES_MAX, Deployment, KEYS, Node, OPERATOR, SHOP, SITES, TELLER,
};
use super::features::{
    CASH, CUSTOMER, IMPORTED, SCHEME, check_exported_transfers, put_rules, void_the_transaction,
};
use super::interfaces::{Interface, list};
use super::model::{EUROS, row_of};
use super::{Bank, Buckets, details, faults};
use crate::ports::free_address;
use crate::processes::{KillOnDrop, copy, eventually, objects_below};
use crate::shell::Shell;

pub(super) struct Procedure {
    pub(super) name: &'static str,
    /// Carries the procedure out. The cluster must become healthy afterwards.
    pub(super) run: fn(&mut Bank),
}

/// The first store is the bucket with object lock, so the procedures that keep using that store come first.
#[rustfmt::skip]
pub(super) const PROCEDURES: &[Procedure] = &[
    Procedure { name: "a rotation of keys",                  run: rotate_keys },
    Procedure { name: "a crash and a restart",               run: |bank| bank.deployment.start_all() },
    Procedure { name: "a clean stop",                        run: stop_cleanly },
    Procedure { name: "a node that hangs",                   run: faults::pause_a_node },
    Procedure { name: "damaged chapters",                    run: faults::damage_chapters },
    Procedure { name: "a log that has lost its end",         run: faults::cut_a_log },
    Procedure { name: "an old copy of a folder",             run: faults::put_back_an_old_folder },
    Procedure { name: "other numbers of cores",              run: change_cores },
    Procedure { name: "a split",                             run: split },
    Procedure { name: "a new disk",                          run: replace_a_disk },
    Procedure { name: "a new member",                        run: replace_a_member },
    Procedure { name: "groups on some of the nodes",         run: grow_and_shrink },
    Procedure { name: "a rebalance",                         run: rebalance },
    Procedure { name: "a restore in place, and one of that", run: restore_twice_in_place },
    Procedure { name: "a new version of the rules",          run: put_rules },
    Procedure { name: "a move to another store",             run: move_to_another_store },
    Procedure { name: "a store that loses objects",          run: lose_objects },
    Procedure { name: "a restore in full",                   run: restore_in_full },
    Procedure { name: "a standby's take-over",               run: take_over },
    Procedure { name: "new certificates",                    run: renew_certificates },
    Procedure { name: "a new map",                           run: change_the_map },
    Procedure { name: "an import",                           run: import_again },
    Procedure { name: "a load",                              run: load_twice },
    Procedure { name: "an export of the backup",             run: export_the_backup },
];

/// The procedure that comes first if an older release has founded the ledger.
pub(super) const UPGRADE: Procedure = Procedure {
    name: "an upgrade",
    run: upgrade,
};

fn upgrade(bank: &mut Bank) {
    let deployment = &mut bank.deployment;
    deployment.older = None;
    deployment.remote.stop();
    deployment.start_remote();
    restart_in_turn(deployment, "healthy");
    for shell in [deployment.shell(OPERATOR), deployment.remote_shell()] {
        shell.text("cluster upgrade --timeout 2m");
    }
}

fn restart_in_turn(deployment: &mut Deployment, state: &str) {
    for at in 0..deployment.nodes.len() {
        deployment.nodes[at].stop();
        deployment.start(at, "");
        deployment.await_state(state);
    }
}

/// Gives each node a different number of cores, which it keeps until its folder is replaced.
pub(super) fn change_cores(bank: &mut Bank) {
    let (first, deployment) = (
        bank.random.below(CORES_MAX.into()) as usize,
        &mut bank.deployment,
    );
    for at in 0..deployment.nodes.len() {
        deployment.nodes[at].stop();
        deployment.start(
            at,
            &format!("--cores {}", 1 + (first + at) % usize::from(CORES_MAX)),
        );
        deployment.await_health();
    }
}

/// Splits the ledger that has all features off into a new group. Some empty ledgers go with it, fewer
/// each time, so that the new group can be split again.
pub(super) fn split(bank: &mut Bank) {
    // A split waits for open transactions.
    void_the_transaction(bank);
    let (shell, group) = (
        bank.deployment.shell(OPERATOR),
        bank.memory.group_of_euros.max(1) + 1,
    );
    let ledgers =
        Vec::from_iter((1..40 - group as u32).map(|nth| (nth * EUROS).to_string())).join(",");
    // The command is refused until the regions have exchanged their reports.
    let report = shell.until(
        &format!("cluster split --ledgers {ledgers}"),
        |is_done, _| is_done,
    );
    assert_eq!(report["groups"], group + 1);
    bank.memory.group_of_euros = group;
    let is_refused = |_, report: &Value| {
        report
            .to_string()
            .contains("the map names an account of ledger 1000")
    };
    bank.deployment
        .remote_shell()
        .until("cluster split --ledgers 1000", is_refused);
}

fn rebalance(bank: &mut Bank) {
    let report = bank
        .deployment
        .shell(OPERATOR)
        .json("cluster rebalance --duration 6s --apply --timeout 2m");
    assert_eq!(
        list(&report["splits"]).count(),
        0,
        "an idle group is not split"
    );
}

fn stop_cleanly(bank: &mut Bank) {
    bank.deployment
        .nodes
        .iter_mut()
        .for_each(|node| node.stop());
    bank.deployment.start_all();
}

/// Destroys the old key as soon as the checks pass, and restarts the nodes, which had it in memory.
pub(super) fn rotate_keys(bank: &mut Bank) {
    let deployment = &mut bank.deployment;
    deployment.run("keys new home.keys");
    let [all, newest] = ["home.keys", "newest.keys"].map(|name| deployment.path(name));
    let keys = fs::read_to_string(&all).expect("it is readable");
    copy(&all, &newest);
    fs::write(&newest, keys.lines().last().expect("a key")).expect("it is writable");
    let folders = deployment.nodes.iter();
    let folders = folders.map(|node| format!("--data-dir {}", node.folder));
    for target in folders.chain([format!("--cold {}", deployment.store)]) {
        // An upload that began before the rotation may still bring an object with the old key.
        eventually(|| {
            deployment.run(&format!("keys rotate {KEYS} {target}"));
            let line = format!("keys check --keys file:newest.keys {target}");
            let (has_passed, report) = deployment.local().report(&line);
            has_passed.then_some(()).ok_or(report.to_string())
        });
    }
    fs::rename(newest, all).expect("it is writable");
    deployment.start_all();
}

/// Kills a node, and gives it an empty folder. `prepare` may change its number and address.
fn join(bank: &mut Bank, prepare: fn(&mut Deployment, usize)) -> usize {
    let deployment = &mut bank.deployment;
    let at = bank.random.below(deployment.nodes.len() as u64) as usize;
    deployment.nodes[at].process = None;
    fs::remove_dir_all(deployment.path(&deployment.nodes[at].folder)).expect("it is ours");
    prepare(deployment, at);
    format_joining(deployment, at);
    at
}

fn format_joining(deployment: &Deployment, at: usize) {
    let (node, peer) = (
        &deployment.nodes[at],
        &deployment.nodes[usize::from(at == 0)],
    );
    let (id, tls) = (node.id, deployment.certificates());
    deployment.run(&format!(
        "format --data-dir {} --segment 4MiB --node {id} --join {} --address {} --tls {tls}/node-{id}",
        node.folder, peer.listen, node.listen ));
}

/// Starts a new node at each of these sites, and returns the nodes as `--add` takes them.
pub(super) fn add_nodes(deployment: &mut Deployment, sites: &[&'static str]) -> Vec<String> {
    let (known, mut new) = (deployment.nodes.len(), Vec::new());
    let highest = deployment.nodes.iter().map(|node| node.id).max();
    for (id, site) in (highest.expect("a node") + 1..).zip(sites) {
        deployment.run(&format!(
            "cert add node {id} --out {}",
            deployment.certificates()
        ));
        let node = Node::new(id, format!("node-{id}-of-{}", deployment.cluster), site);
        new.push(format!("{id}={}", node.listen));
        deployment.nodes.push(node);
    }
    deployment.write_map();
    for at in known..deployment.nodes.len() {
        format_joining(deployment, at);
        deployment.start(at, "");
    }
    new
}

/// Adds a second node at each site, so that every node has half of the groups.
pub(super) fn grow(bank: &mut Bank) {
    let deployment = &mut bank.deployment;
    let new = add_nodes(deployment, &SITES);
    let line = format!(
        "cluster members --copies 3 --add {} --timeout 2m",
        new.join(",")
    );
    // The command is refused until the new nodes have started.
    let report = deployment
        .shell(OPERATOR)
        .until(&line, |is_done, _| is_done);
    let nodes = report["nodes"].as_array().expect("a list");
    let groups = bank.memory.group_of_euros.max(1) + 1;
    assert!(
        nodes.iter().all(|node| node["votes"]
            .as_u64()
            .is_some_and(|votes| (1..=groups.div_ceil(2)).contains(&votes))),
        "{report:#}"
    );
}

/// Checks everything on six nodes, and then removes the first three.
fn grow_and_shrink(bank: &mut Bank) {
    let old = Vec::from_iter(bank.deployment.nodes.iter().map(|node| node.id.to_string()));
    grow(bank);
    bank.check_everything();

    let deployment = &mut bank.deployment;
    deployment.shell(OPERATOR).text(&format!(
        "cluster members --remove {} --timeout 2m",
        old.join(",")
    ));
    deployment.nodes.drain(..old.len());
    deployment.write_map();
}

/// Replaces a node's disk. The node first comes back at a forbidden site, unless a restore has
/// suspended the data residency rules.
fn replace_a_disk(bank: &mut Bank) {
    let (at, deployment) = (join(bank, |_, _| ()), &mut bank.deployment);
    if bank.memory.rules.1 == deployment.cluster {
        let site = std::mem::replace(&mut deployment.nodes[at].site, "Virginia");
        deployment.start(at, "--lost-disk");
        deployment.await_trouble("outside_residency");
        deployment.nodes[at].site = site;
    }
    deployment.start(at, "--lost-disk");
}

fn replace_a_member(bank: &mut Bank) {
    let before = Vec::from_iter(bank.deployment.nodes.iter().map(|node| node.id));
    let at = join(bank, |deployment, at| {
        let ids = deployment.nodes.iter().map(|node| node.id);
        let (id, tls) = (ids.max().expect("a node") + 1, deployment.certificates());
        deployment.run(&format!("cert add node {id} --out {tls}"));
        (deployment.nodes[at].id, deployment.nodes[at].listen) = (id, free_address(CORES_MAX));
    });
    bank.deployment.start(at, "");
    let (old, new) = (before[at], &bank.deployment.nodes[at]);
    let line = format!(
        "cluster members --replace {old}={}={} --timeout 2m",
        new.id, new.listen
    );
    // With --copies, the command is refused until the new node has started.
    bank.deployment
        .shell(OPERATOR)
        .until(&line, |is_done, _| is_done);
}

/// Deletes a store. A locked bucket cannot be emptied, so the test just stops using it.
fn delete_store(store: &str) {
    if let Some(folder) = store.strip_prefix("file://") {
        fs::remove_dir_all(folder).expect("it is ours");
    }
}

/// Makes a new store the nodes' store at their next start, and returns the old one.
fn choose_a_new_store(bank: &mut Bank, may_be_bucket: bool) -> String {
    let wants_bucket = match bank.later_buckets {
        Buckets::Some if may_be_bucket => bank.random.one_in(3),
        Buckets::All => may_be_bucket,
        _ => false,
    };
    let new = bank.deployment.new_store(wants_bucket);
    std::mem::replace(&mut bank.deployment.store, new)
}

fn delete_the_previous_store_when_healthy(deployment: &mut Deployment) {
    deployment.await_health();
    delete_store(&deployment.previous_store.take().expect("there is one"));
}

pub(super) fn move_to_another_store(bank: &mut Bank) {
    move_to(bank, true);
}

fn move_to(bank: &mut Bank, may_be_bucket: bool) {
    bank.deployment.previous_store = Some(choose_a_new_store(bank, may_be_bucket));
    restart_in_turn(&mut bank.deployment, "replicated");
    delete_the_previous_store_when_healthy(&mut bank.deployment);
}

/// Deletes two objects from the store: the only copy of the oldest chapter (a file of transfers), and a file of the
/// oldest index over chapters.
///
/// The chapter is put back from a replica of the store, and the cluster must rebuild the indexes.
fn lose_objects(bank: &mut Bank) {
    if !bank.deployment.store.starts_with("file://") {
        move_to(bank, false);
    }
    let deployment = &mut bank.deployment;
    let group = Path::new(&deployment.store["file://".len()..]).join("v2/0000000000000000");
    let [chapter, index] =
        ["chapters", "volumes"].map(|kind| objects_below(&group.join(kind)).remove(0));
    fs::rename(&chapter, deployment.path("replica")).expect("it is ours");
    fs::remove_file(&index).expect("it is ours");
    // A node scrubs the store when it starts, and otherwise only once an hour.
    deployment.start_all();
    deployment.await_trouble("history_missing");
    fs::rename(deployment.path("replica"), &chapter).expect("it is ours");
    deployment.await_health();
    let line = format!("backup verify {KEYS} --cold {}", deployment.store);
    deployment.local().until(&line, |is_intact, _| is_intact);
}

/// Makes a last payment, waits until the backup has it, and returns its timestamp.
pub(super) fn await_backup(bank: &mut Bank) -> u64 {
    let mut caller = bank.deployment.nodes[0].caller(bank.deployment.cluster);
    let last = bank.model.transfer(CASH, CUSTOMER, 2);
    assert_eq!(
        caller.create_transfers(&[last]),
        [bank.model.book(&[last]).number()]
    );
    let time = caller.transfers(&[last.id.get()])[0].1;
    let has_it = |_, status: &Value| status["backup"]["newest_ns"].as_u64() >= Some(time);
    bank.deployment.shell(OPERATOR).until("status", has_it);
    time
}

/// Starts a restore for each node of the *successor*, the cluster that replaces the lost one, in a new
/// folder.
pub(super) fn spawn_restores(deployment: &Deployment, flags: &str) -> Vec<KillOnDrop> {
    let (store, cluster, nodes) = (
        &deployment.store,
        deployment.cluster + 1,
        deployment.listed(),
    );
    let spawn = |id| {
        let line = format!(
            "backup restore --store {store} {KEYS} --cluster {cluster} --node {id} --nodes {nodes} \
             --data-dir node-{cluster}-{id} --segment 4MiB {flags}"
        );
        deployment.local().spawn(&line)
    };
    (1..=deployment.nodes.len()).map(spawn).collect()
}

pub(super) fn await_success(processes: Vec<KillOnDrop>) {
    for mut process in processes {
        assert!(process.0.wait().expect("it is ours").success());
    }
}

/// Kills the nodes and deletes their disks. The export must be started again for the restored cluster.
pub(super) fn lose_all_disks(bank: &mut Bank) {
    bank.memory.export = None;
    bank.deployment.kill_all();
    for node in &bank.deployment.nodes {
        fs::remove_dir_all(bank.deployment.path(&node.folder)).expect("it is ours");
    }
}

/// Starts the restored folders with new certificates, a new map of regions and a new store, and
/// reconciles the regions.
pub(super) fn start_successor(bank: &mut Bank, is_in_place: bool) {
    let (old, deployment) = (choose_a_new_store(bank, true), &mut bank.deployment);
    match is_in_place {
        true => deployment.previous_store = Some(old),
        false => delete_store(&old),
    }
    fs::remove_dir_all(deployment.path(&deployment.certificates())).expect("it is ours");
    deployment.cluster += 1;
    for (id, node) in (1..).zip(&mut deployment.nodes) {
        (node.id, node.folder) = (id, format!("node-{}-{id}", deployment.cluster));
    }
    deployment.certify();
    deployment.write_map();
    deployment.start_all();
    deployment.await_state("same-map --bank");
    let (local, remote) = (deployment.nodes[0].listen, deployment.remote.listen);
    deployment.run(&format!(
        "payments reconcile --map map.toml --region home={local} --region abroad={remote} --tls home={}/node-1",
        deployment.certificates()
    ));
    if is_in_place {
        delete_the_previous_store_when_healthy(deployment);
    }
}

fn restore_twice_in_place(bank: &mut Bank) {
    for _ in 0..2 {
        await_backup(bank);
        lose_all_disks(bank);
        await_success(spawn_restores(&bank.deployment, "--in-place"));
        start_successor(bank, true);
    }
}

/// Restores to a time before a transfer that is in the backup. That transfer's id must be free
/// again, and an attachment that was erased after that time must stay erased.
fn restore_in_full(bank: &mut Bank) {
    bank.memory.export = None;
    details::describe(bank);
    let (time, mut model) = (await_backup(bank), bank.model.clone());
    details::erase(bank);
    await_backup(bank);
    let undone = *bank.model.transfers.last().expect("it was booked");
    model.ids(1);
    bank.model = model;
    lose_all_disks(bank);
    await_success(spawn_restores(&bank.deployment, &format!("--at {time}")));
    start_successor(bank, false);
    let mut caller = bank.deployment.nodes[0].caller(bank.deployment.cluster);
    assert_eq!(
        caller.create_transfers(&[undone]),
        [bank.model.book(&[undone]).number()]
    );
}

fn take_over(bank: &mut Bank) {
    details::describe(bank);
    await_backup(bank);
    let _standbys = spawn_restores(&bank.deployment, "--follow");
    let cluster = bank.deployment.cluster + 1;
    let folders = [1, 2, 3].map(|id| format!("node-{cluster}-{id}"));
    for folder in &folders {
        let record = bank.deployment.path(folder).join("restore.json");
        eventually(|| record.exists().then_some(()).ok_or(format!("{record:?}")));
    }
    details::erase(bank);
    await_backup(bank);
    lose_all_disks(bank);
    let take_over = |folder: &String| {
        let line = format!("backup restore --take-over {KEYS} --data-dir {folder}");
        bank.deployment.local().spawn(&line)
    };
    await_success(folders.iter().map(take_over).collect());
    start_successor(bank, false);
}

/// Renews every certificate of the running cluster, and waits until the shop's old certificate is refused.
pub(super) fn renew_certificates(bank: &mut Bank) {
    let (deployment, tls) = (&bank.deployment, bank.deployment.certificates());
    let stolen = format!("stolen-{}", bank.model.ids(1));
    copy(deployment.path(&tls).join(SHOP), deployment.path(&stolen));
    let nodes = Vec::from_iter(
        deployment
            .nodes
            .iter()
            .map(|node| format!("node-{}", node.id)),
    );
    deployment.run(&format!("cert revoke {tls}/{SHOP}"));
    let holders = nodes.iter().map(String::as_str);
    for holder in holders.chain([SHOP, TELLER, AUDITOR, OPERATOR]) {
        deployment.run(&format!("cert renew {tls}/{holder}"));
    }
    deployment.run("cert renew tls/region-home tls/region-abroad");
    let [list, tls] = [&format!("{tls}/authority/revoked.txt"), &tls].map(|it| deployment.path(it));
    nodes.iter().for_each(|node| copy(&list, tls.join(node)));
    let thief = Shell {
        flags: format!("--addresses {} --tls {stolen}", deployment.nodes[0].listen),
        ..deployment.local()
    };
    let is_refused = |_, report: &Value| report["error"]["code"] == "E4011";
    thief.until(&format!("account show {CASH}"), is_refused);
}

fn change_the_map(bank: &mut Bank) {
    let rate = 100_000 + bank.model.ids(1);
    let deployment = &mut bank.deployment;
    let map =
        || deployment.shell(OPERATOR).json("status --bank")["regions"][0]["nodes"][0]["map"].take();
    let before = map();
    assert!(!before.is_null());
    deployment.map_settings = format!("patience = '1h'\nrate = {rate}");
    deployment.write_map();
    let has_changed = |_, status: &Value| status["regions"][0]["nodes"][0]["map"] != before;
    deployment
        .shell(OPERATOR)
        .until("status --bank", has_changed);
    deployment.await_state("same-map --bank");
}

/// Runs the import again although the ledger has moved on, and repeats the source's requests. Neither
/// may book anything.
fn import_again(bank: &mut Bank) {
    let line = bank.memory.source.as_ref().expect("it runs").import_line();
    let report = bank.deployment.shell(SHOP).report(&line).1;
    assert_eq!(report["error"]["code"], "E4013", "{report}");
    let imported = bank.model.transfers.clone().into_iter();
    for transfer in imported.filter(|one| row_of(one)[1] == IMPORTED.0) {
        assert_eq!(bank.send(&[transfer]), Status::Exists);
    }
}

/// Loads a file that mixes new transfers for both groups with repeats of evicted ones.
fn load_twice(bank: &mut Bank) {
    let old = bank.model.history_samples().to_vec();
    let mut rows = Vec::new();
    for (old, accounts) in old
        .chunks(25)
        .zip([(CASH, CUSTOMER), SCHEME].into_iter().cycle())
    {
        let new = bank.model.transfer(accounts.0, accounts.1, 11);
        bank.model.record(new);
        rows.extend([old, &[new]].concat());
    }
    for existed in [old.len(), rows.len()] {
        let report = bank.deployment.shell(SHOP).load(&rows);
        let counts = list(&report["ledgers"]).filter_map(|one| one["existed"].as_u64());
        assert_eq!(counts.sum::<u64>(), existed as u64, "{report}");
        assert_eq!(list(&report["refused"]).count(), 0, "{report}");
    }
}

/// Copies the folder of the running export, and brings the copy up to date from the backup alone.
fn export_the_backup(bank: &mut Bank) {
    bank.memory.export = None;
    await_backup(bank);
    let (deployment, lake) = (&bank.deployment, bank.deployment.path("lake-of-backup"));
    copy(deployment.path("lake"), &lake);
    deployment.run(&format!(
        "export --out lake-of-backup --cold-keys home.keys --keys none --store {}",
        deployment.store
    ));
    check_exported_transfers(bank, &lake);
    fs::remove_dir_all(lake).expect("it is ours");
}

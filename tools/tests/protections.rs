//! Tests that a node keeps the protections that it has had, and that other users cannot read its data.

use std::fs;
use std::os::unix::fs::MetadataExt;

use crate::cluster::Cluster;
use crate::ports::free_address;
use crate::processes::{create_accounts, files_below, until};

#[test]
fn a_start_without_a_protection_that_the_node_has_had_is_refused() {
    let mut cluster = Cluster::of(1).formatted();
    fs::write(cluster.path("token"), "sixteen-letters-or-more").expect("a file");
    let ports = format!(
        "--admin {} --tigerbeetle {}",
        free_address(1),
        free_address(1)
    );
    let (token, users) = ("--admin-token-file token", "--tigerbeetle-users 0");
    cluster.start(0, &format!("{ports} {token} {users}"));
    cluster.remote().await_health();
    let about = cluster.path("token").metadata().expect("it is there");
    assert_eq!(about.mode() & 0o007, 0, "other users cannot read the token");
    cluster.kill(0);
    let folder = cluster.folder_of(0);
    for (given, missing) in [
        (token, "--tigerbeetle-users"),
        (users, "--admin-token-file"),
    ] {
        let start = format!("start --data-dir {} {ports} {given}", folder.display());
        cluster.local().ends(&start, 2, &["E1008", missing]);
    }
    fs::remove_file(folder.join("admin-token-used")).expect("it was written");
    cluster.start(0, &format!("{ports} {users}"));
    cluster.remote().await_health();
}

#[test]
fn the_protections_of_a_store_and_of_a_region_are_remembered_by_an_embedded_server_too() {
    let mut cluster = Cluster::of(1).id(7).formatted();
    let (shell, folder) = (cluster.local(), cluster.folder_of(0));
    shell.text("keys new k");
    shell.text("cert new --domain bank.example --regions de,us --out bank");
    let region = |name: &str, cluster: u8| {
        let peering = free_address(1);
        format!(
            "[[region]]\nname = '{name}'\ncluster = {cluster}\nledgers = ['{cluster}0..{cluster}9']\npeering = ['{peering}']\n"
        )
    };
    fs::write(
        cluster.path("bank.toml"),
        region("de", 7) + &region("us", 8),
    )
    .expect("a file");
    let all = [
        "--map bank.toml --region-tls bank/region-de",
        "--cold-keys k",
        "--cold-retention lock:1",
    ];
    let cold = format!("--cold file://{}", cluster.path("store").display());
    cluster
        .start(0, &format!("{cold} {}", all.join(" ")))
        .says("is running");
    cluster.kill(0);
    for missing in all {
        let given = all.join(" ").replace(missing, "");
        let start = format!("start --data-dir {} {cold} {given}", folder.display());
        let flag = missing.split(' ').next().expect("a flag");
        shell.ends(&start, 2, &["E1008", flag]);
    }
    let refusal = engine::Server::builder(&folder)
        .start()
        .expect_err("it has no map");
    assert!(refusal.to_string().contains("map-used"), "{refusal}");
}

#[test]
fn other_users_cannot_read_a_folder_store_or_an_export() {
    let mut cluster = Cluster::of(1).formatted();
    let (store, lake) = (cluster.path("store"), cluster.path("lake"));
    cluster.start(0, &format!("--cold file://{}", store.display()));
    create_accounts(&mut cluster.client(1));
    until("the log is backed up", || files_below(&store).len() > 2);
    cluster.remote().text("export --out lake");
    cluster.kill(0);
    let files = [files_below(&store), files_below(&lake)].concat();
    assert!(files.iter().any(|file| file.starts_with(&lake)));
    for file in files {
        let about = file.metadata().expect("it is there");
        let is_closed = about.len() == 0 || about.mode() & 0o007 == 0;
        assert!(is_closed, "{}", file.display());
    }
}

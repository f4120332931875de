//! Tests that the rules on data residency hold for the copies outside of a cluster: in a store, a
//! standby, a restored folder and an export.

use std::net::TcpListener;

use super::Office;
use super::border::has_bytes;
use super::residency::pay_secretly;
use crate::cluster::Cluster;
use crate::processes::{create_accounts, quorate};

#[test]
fn standbys_restores_and_exports_obey_the_residency() {
    let mut cluster = Cluster::of(1).formatted();
    let office = Office::of(&cluster);
    cluster.local().text("keys new region.keys");
    let (store, keys) = ("@store", "--keys=file:region.keys");
    cluster.start(
        0,
        &format!("--location=Pune --cold {store} --cold-every=100ms {keys}"),
    );
    create_accounts(&mut cluster.client(1));
    office.put(1, "[residency]\nsites = ['Pune']\nencrypted = true\n");
    let secret = pay_secretly(&cluster, 10);
    office.await_backup();

    let restore = format!(
        "backup restore --store {store} --cluster 6 --node 1 --nodes 1=127.0.0.1:1 --data-dir"
    );
    for (line, words) in [
        (
            format!("{restore} plain --cold-keys region.keys --keys none"),
            "repeat the command with --keys",
        ),
        (
            format!("{restore} standby --follow {keys}"),
            "permit no standby",
        ),
        (
            format!("{restore} standby --follow {keys} --location Virginia"),
            "\"Virginia\"",
        ),
        (
            format!("export --out lake --store {store} {keys}"),
            "keep the data at Pune",
        ),
        (
            format!(
                "export --out lake --location Virginia {}",
                office.shell.flags
            ),
            "keep the data at Pune",
        ),
    ] {
        let (code, reply) = office.local(&line);
        assert!(
            code == 1 && reply.contains("E4114") && reply.contains(words),
            "{line}: {reply}"
        );
    }
    assert!(!has_bytes(cluster.folder(), &[secret]));
    // Shared memory is on no dm-crypt volume, whatever the machine's disks are.
    let clear = tempfile::tempdir_in("/dev/shm").expect("a folder");
    let export = format!("export --out {} --location Pune", clear.path().display());
    office.expect(&export, 1, "E4114");
    assert!(!clear.path().join("accounts").exists());
    office.expect(&format!("{export} --keys none"), 0, "wrote");
    let (code, reply) = office.local(&format!("{restore} plain {keys}"));
    assert_eq!(code, 0, "{reply}");
}

#[test]
fn an_endpoint_in_the_environment_is_part_of_a_stores_address() {
    // The store never answers, so the cluster is founded without it.
    let mut cluster = Cluster::of(1).started();
    create_accounts(&mut cluster.client(1));
    let server = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let endpoint = format!("http://{}", server.local_addr().expect("it is bound"));
    let store = "s3://ledger-in?region=ap-south-1";
    let mut start = quorate(&[]);
    start.env("AWS_ENDPOINT_URL", &endpoint);
    start.envs([("AWS_ACCESS_KEY_ID", "x"), ("AWS_SECRET_ACCESS_KEY", "y")]);
    cluster.start_as(start, 0, &format!("--cold {store}"));
    crate::processes::credits(&mut cluster.client(2));
    let office = Office::of(&cluster);
    office.prepare(1, &format!("[residency]\nstores = ['{store}']\n"));
    office.expect(
        "rules put r.toml",
        1,
        &format!("endpoint={endpoint}, which `stores` does not list"),
    );
    office.put(
        1,
        &format!("[residency]\nstores = ['{store}&endpoint={endpoint}']\n"),
    );
}

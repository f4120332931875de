//! The backups of the examples: restores, standbys, keys, verification and retention.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use node::NodeId;
use node::config::clock::SystemClock;
use quorate_app::{
    App, Client, ColdOptions, EngineError, Host, HostBuilder, Key, Provider, RestoreFailure,
    RestoreOptions, Retention,
};
use serde_json::Value;

use crate::books::Books;
use crate::cluster::{CLUSTER, Cluster, HANG, audit, done, pay, quick, wait_until};
use crate::ports::free_nodes;
use crate::wallets::{Command, LimitedWallets, Wallets};

const NEW_CLUSTER: u64 = 10;

impl Cluster {
    fn store_folder(&self) -> PathBuf {
        self.dir.path().join("store")
    }

    fn store(&self) -> String {
        format!("file://{}", self.store_folder().display())
    }

    /// Makes the store fail by replacing its folder with a file, and returns the path to which the folder was
    /// moved.
    fn break_store(&self) -> PathBuf {
        let (store, aside) = (self.store_folder(), self.dir.path().join("aside"));
        fs::rename(&store, &aside).expect("the store is there");
        while fs::write(&store, "not a folder").is_err() {
            // An upload has created the folder again.
            let _ = fs::remove_dir_all(&store);
        }
        aside
    }

    /// Returns the builder of the only node, which makes restore points often.
    fn backed_up<A: App>(&self) -> HostBuilder<A> {
        let builder = self.builder(1).cold(self.store());
        builder.cold_every(Duration::from_millis(100))
    }

    /// Returns the options for each of the `N` nodes of a new cluster.
    fn successors<const N: usize>(&self, name: &str) -> [RestoreOptions; N] {
        let nodes = free_nodes(N as u32, 1);
        let places = Vec::from_iter(nodes.iter().map(|node| (node.id, node.address.into())));
        std::array::from_fn(|rank| {
            let node = nodes[rank].id;
            let dir = self.dir.path().join(format!("{name}-{node}"));
            let mut options =
                RestoreOptions::new(dir, self.store(), NEW_CLUSTER, node, places.clone());
            options.segment_bytes = Some(4 << 20);
            options
        })
    }

    /// Restores the backup as of the time `at` into a cluster of one node, and starts that node.
    fn restored<A: App>(&self, at: Option<u64>) -> Host<A> {
        let [options] = self.successors(&format!("restored-{}", at.unwrap_or(0)));
        Host::<A>::restore(&options, at).expect("it is restored");
        quick(&options.dir).start().expect("the node starts")
    }
}

fn status<A: App>(host: &Host<A>) -> Value {
    let mut client = node::Client::new(host.layout().clone(), 1);
    client.status_of(NodeId(1)).unwrap_or_default()
}

fn await_restore_point<A: App>(host: &Host<A>) {
    wait_until("there is a restore point", || {
        status(host)["beside"]["backup"]["newest_ns"].is_u64()
    });
}

/// Returns the time of the payment with this number.
fn time_of(client: &Client<Books>, number: u64) -> u64 {
    let answer = done(client.query((format!("customer/{}", number % 7), number)));
    answer.expect("a statement").1[0].time
}

fn files_in(dir: &Path) -> Vec<PathBuf> {
    let paths = dir
        .read_dir()
        .expect("a folder")
        .flatten()
        .map(|entry| entry.path());
    Vec::from_iter(paths.flat_map(|path| match path.is_dir() {
        true => files_in(&path),
        false => vec![path],
    }))
}

#[test]
fn the_books_are_restored_to_a_time_and_to_the_newest_point() {
    let cluster = Cluster::new(1, 1);
    let host = cluster.backed_up::<Books>().start().unwrap();
    await_restore_point(&host);
    pay(&host.client(), 0..300);
    let between = time_of(&host.client(), 299);
    pay(&host.client(), 300..700);
    host.stop().unwrap();

    audit(&cluster.restored::<Books>(Some(between)).client(), 300);

    let nodes = cluster.successors::<3>("newest");
    let origin = Host::<Books>::restore(&nodes[0], None).unwrap();
    assert_eq!(origin.cluster, CLUSTER);
    for options in &nodes[1..] {
        let same = Host::<Books>::restore(options, Some(origin.time));
        assert_eq!(same.unwrap(), origin);
    }
    let hosts = nodes.map(|options| quick::<Books>(&options.dir).start().unwrap());
    pay(&hosts[2].client(), 700..710);
    audit(&hosts[0].client(), 710);
}

#[test]
fn two_groups_are_restored_to_one_time_with_their_timers() {
    let cluster = Cluster::new(1, 2);
    let host = cluster.backed_up::<Wallets>().start().unwrap();
    await_restore_point(&host);
    let wallet_in = |group| (0..99_u64).find(|it| Key::from(*it).group_among(2) == group);
    let [brief, lasting] = [0, 1].map(|group| wallet_in(group).unwrap());
    let submit = |host: &Host<Wallets>, command| done(host.client().submit(command)).unwrap();
    let statement = |host: &Host<Wallets>, wallet| done(host.client().query(wallet)).unwrap();
    for (wallet, millis) in [(brief, 1_000), (lasting, 3_600_000)] {
        let amount = 30;
        assert!(submit(&host, Command::Deposit { wallet, amount }));
        assert!(submit(
            &host,
            Command::Hold {
                wallet,
                amount,
                millis
            }
        ));
    }
    let between = SystemClock.wall();
    assert_eq!(statement(&host, lasting).0.held, 30);
    for wallet in [brief, lasting] {
        assert!(submit(
            &host,
            Command::Deposit {
                wallet,
                amount: 500
            }
        ));
    }
    host.stop().unwrap();

    let host = cluster.restored::<Wallets>(Some(between));
    wait_until("the hold expires", || statement(&host, brief).0.held == 0);
    assert!(submit(&host, Command::Capture { wallet: lasting }));
    let free = [brief, lasting].map(|wallet| statement(&host, wallet).0.free);
    assert_eq!(free, [30, 0]);
}

#[test]
fn a_standby_follows_an_encrypted_backup_and_takes_over() {
    let cluster = Cluster::new(1, 1);
    let file = cluster.dir.path().join("keys");
    fs::write(&file, format!("first {}\n", "5a".repeat(32))).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    let keys = || Provider::new(&format!("file:{}", file.display())).unwrap();
    let host = cluster.backed_up::<Books>().keys(keys()).start().unwrap();
    pay(&host.client(), 0..100);
    await_restore_point(&host);

    let [mut options] = cluster.successors("standby");
    let refusal = Host::<Books>::restore(&options, None).unwrap_err();
    assert!(refusal.to_string().contains("key"), "{refusal}");
    assert!(Host::<Books>::standby(options.clone()).is_err());
    options.keys = Some(keys());
    let (mut same_number, mut no_store) = (options.clone(), options.clone());
    same_number.cluster = CLUSTER;
    no_store.from.push_str("-missing");
    for wrong in [same_number, no_store] {
        assert!(Host::<Books>::standby(wrong).is_err());
    }
    let standby = Host::<Books>::standby(options.clone()).unwrap();
    for payments in [100..400, 400..800] {
        pay(&host.client(), payments.clone());
        let time = time_of(&host.client(), payments.end - 1);
        let status = standby.wait_until(time, HANG);
        assert!(status.time >= Some(time), "{status:?}");
    }
    host.stop().unwrap();
    Host::<Books>::verify(&cluster.store(), Some(keys())).unwrap();
    let refusal = quick::<Books>(&options.dir).start().unwrap_err();
    assert!(refusal.to_string().contains("holds a standby"), "{refusal}");
    standby.promote(None).unwrap();

    assert!(quick::<Books>(&options.dir).start().is_err());
    let host = quick::<Books>(&options.dir).keys(keys()).start().unwrap();
    pay(&host.client(), 800..810);
    audit(&host.client(), 810);
}

#[test]
fn a_backup_is_restored_only_by_its_application_and_by_no_earlier_version() {
    let cluster = Cluster::new(1, 1);
    let host = cluster.backed_up::<Wallets>().start().unwrap();
    let (wallet, amount) = (7, 5_000);
    assert_eq!(
        done(host.client().submit(Command::Deposit { wallet, amount })),
        Ok(true)
    );
    await_restore_point(&host);
    host.stop().unwrap();

    let [options] = cluster.successors("other");
    let refusal = Host::<Books>::restore(&options, None)
        .unwrap_err()
        .to_string();
    let cause = "made by the application \"wallets\" in version 1, so the application \"books\"";
    assert!(
        refusal.contains(cause) && refusal.contains("Host::restore"),
        "{refusal}"
    );
    assert!(!options.dir.exists());

    // The later version replays the deposit with the rules of the earlier version.
    let host = cluster.restored::<LimitedWallets>(None);
    assert_eq!(done(host.client().query(wallet)).unwrap().0.free, 5_000);

    let later = Cluster::new(1, 1);
    await_restore_point(&later.backed_up::<LimitedWallets>().start().unwrap());
    let refusal = Host::<Wallets>::verify(&later.store(), None).unwrap_err();
    assert!(
        matches!(refusal, RestoreFailure::NewerApplication { own: 1, .. }),
        "{refusal}"
    );
}

#[test]
fn verification_names_a_damaged_object() {
    let cluster = Cluster::new(1, 1);
    let host = cluster.backed_up::<Books>().start().unwrap();
    await_restore_point(&host);
    pay(&host.client(), 0..500);
    let last = time_of(&host.client(), 499);
    host.stop().unwrap();
    let verified = Host::<Books>::verify(&cluster.store(), None).unwrap();
    assert!(
        verified.cluster == CLUSTER && verified.newest >= last,
        "{verified:?}"
    );

    let files = files_in(&cluster.store_folder()).into_iter();
    let largest = files.max_by_key(|it| it.metadata().unwrap().len()).unwrap();
    let mut bytes = fs::read(&largest).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::remove_file(&largest).unwrap();
    fs::write(&largest, bytes).unwrap();
    let refusal = Host::<Books>::verify(&cluster.store(), None)
        .unwrap_err()
        .to_string();
    let name = largest.file_name().unwrap().to_str().unwrap();
    assert!(refusal.contains(name), "{name}: {refusal}");
}

#[test]
fn the_old_log_expires_and_the_newest_time_keeps_all_records() {
    let cluster = Cluster::new(1, 1);
    let store = ColdOptions {
        stay: Retention::Expire(Duration::from_secs(1)),
        chores_every: Duration::from_secs(1),
        ..cluster.store().into()
    };
    let host = cluster.backed_up::<Books>().cold(store).start().unwrap();
    await_restore_point(&host);
    pay(&host.client(), 0..100);
    let mut paid = 100;
    wait_until("a segment of the log has expired", || {
        pay(&host.client(), paid..paid + 1);
        paid += 1;
        status(&host)["store"]["expired_segments"].as_u64() > Some(0)
    });
    host.stop().unwrap();

    audit(&cluster.restored::<Books>(None).client(), paid);
}

#[test]
fn a_node_whose_store_fails_reports_a_trouble() {
    let cluster = Cluster::new(1, 1);
    let host = cluster.backed_up::<Books>().start().unwrap();
    await_restore_point(&host);
    let trouble = || status(&host)["beside"]["backup"]["trouble"].clone();
    assert_eq!(trouble(), Value::Null);

    let aside = cluster.break_store();
    pay(&host.client(), 0..10);
    wait_until("the status shows it", || {
        (trouble()["text"].as_str()).is_some_and(|text| text.contains("the backup lacks the last"))
    });
    fs::remove_file(cluster.store_folder()).unwrap();
    wait_until("the store is back", || {
        // An upload may have created the folder again.
        let _ = fs::remove_dir_all(cluster.store_folder());
        fs::rename(&aside, cluster.store_folder()).is_ok()
    });
}

#[test]
fn a_stop_fails_if_the_backup_lacks_commands() {
    let cluster = Cluster::new(1, 1);
    let host = cluster.backed_up::<Books>().start().unwrap();
    await_restore_point(&host);
    cluster.break_store();
    pay(&host.client(), 0..10);
    let error = host.stop().unwrap_err();
    assert!(
        matches!(
            error,
            EngineError::BackupIncomplete {
                newest: Some(_),
                ..
            }
        ),
        "{error}"
    );
}

//! Tests that `quorate backup` lists the times that a real node's store can restore, and proves them by a replay. A
//! damaged backup, or a store without a backup, must never pass.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use backup::identity::IDENTITY;
use backup::moment::{Moment, StoredMoment};
use backup::name;
use backup::runner::{Runner, Store};
use cold::key::FileKeeper;
use cold::location::Location;
use cold::store::remote::Remote;
use serde_json::Value;

use super::{fill, json, quorate};
use crate::cluster::Cluster;
use crate::processes::{CLUSTER, create_accounts, create_transfers, transfers, until};

/// Runs a command that must fail with this error, and returns its message.
fn refusal(line: &str, code: &str) -> String {
    let output = quorate(line);
    let message = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(
        !output.status.success() && message.contains(code),
        "{line}: {output:?}"
    );
    message
}

fn text(line: &str) -> String {
    String::from_utf8_lossy(&quorate(line).stdout).into_owned()
}

fn nanoseconds(time: &Value) -> u64 {
    let time: jiff::Timestamp = time.as_str().expect("a text").parse().expect("a time");
    time.as_nanosecond() as u64
}

fn on_store(folder: &Path, keys: &str, procedure: impl AsyncFnOnce(&Store)) {
    let key_provider = Box::new(FileKeeper::parse(keys).expect("keys"));
    let store = Remote::open(
        &Location::Folder(folder.into()),
        Some(key_provider),
        Arc::new(|| {}),
    );
    let mut runner = Runner::new(store.expect("the folder is there"), true);
    let store = runner.store();
    runner.finish(procedure(&store), |_| {
        std::thread::yield_now();
        (0, 0)
    });
}

/// Runs a node until its store can restore two requests, and returns the time of the second.
fn back_up(base: &Path, cold: &str) -> u64 {
    let cluster = Cluster::of(1)
        .flags(&format!("{cold} --cold-every 200ms"))
        .started();
    let mut client = cluster.client(1);
    create_accounts(&mut client);
    create_transfers(&mut client, &transfers(1, 100));
    create_transfers(&mut client, &transfers(101, 100));
    let paid = engine::clock::SystemClock.wall();
    // A restore point may already cover both requests, and an idle cluster stores the next restore point only after a
    // minute.
    create_transfers(&mut client, &transfers(201, 1));
    until("the transfers can be restored", || {
        let report = json(&quorate(&format!("backup ls {cold} --output json")));
        let last = report["backup"]["periods"][0].get("last");
        // The object that identifies the store may be uploaded after the first restore point.
        last.is_some_and(|last| nanoseconds(last) > paid)
            && base.join("cold").join(IDENTITY).exists()
    });
    paid
}

#[test]
fn a_backup_is_listed_verified_and_replayed_and_a_wrong_one_is_refused() {
    let base = tempfile::tempdir().expect("a folder");
    let (folder, file) = (base.path().join("cold"), base.path().join("keys"));
    let keys = format!("first {}\n", "3c".repeat(32));
    std::fs::write(&file, &keys).expect("a file");
    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o600)).expect("it is ours");
    std::fs::create_dir(&folder).expect("a folder");
    let keyless = format!("--cold file://{}", folder.display());
    let cold = format!("{keyless} --cold-keys {}", file.display());
    let paid = back_up(base.path(), &cold);

    let listed = text(&format!("backup ls {cold}"));
    let cluster = format!("backup of cluster {CLUSTER} ");
    for part in [&cluster, "can be restored: ", "estimate: "] {
        assert_contains!(listed, part);
    }
    let proved = quorate(&format!(
        "backup verify {cold} --replay --at {paid} --output json"
    ));
    assert!(proved.status.success(), "{proved:?}");
    let backup = &json(&proved)["backup"];
    assert_eq!(nanoseconds(&backup["replay"]["time"]), paid);
    assert!(
        backup["replay"]["groups"][0]["entries"].as_u64() > Some(0),
        "{backup}"
    );
    assert!(backup["verified"]["moments"].as_u64() > Some(0), "{backup}");
    let period = &backup["periods"][0];
    for (at, end) in [("2001-01-01", "first"), ("2200-01-01", "last")] {
        let message = refusal(&format!("backup verify {cold} --replay --at {at}"), "E6202");
        assert_contains!(message, period[end].as_str().expect("a time"));
    }
    refusal(
        &format!("backup verify {cold} --replay --group 1"),
        "no group 1",
    );

    refusal(&format!("backup verify {keyless} --replay"), "E6004");
    for action in ["ls", "verify --without-keys"] {
        let output = quorate(&format!("backup {action} {keyless} --output json"));
        assert!(output.status.success() && json(&output)["backup"]["restorable"].is_null());
    }

    let newest = nanoseconds(&period["last"]);
    on_store(&folder, &keys, async |store| {
        let stored = StoredMoment::get(store, newest).await.expect("it is there");
        let mut wrong = Moment::default();
        (wrong.source, wrong.time) = (stored.source(), newest + 1);
        wrong.marks.extend(stored.marks());
        wrong.marks[0].digest ^= 1;
        wrong.put(store).await.expect("it is stored");
    });
    refusal(&format!("backup verify {cold} --replay"), "E6208");

    let object = name::moment(newest + 1);
    std::fs::write(folder.join(&object), b"rot").expect("written");
    let verified = quorate(&format!("backup verify {cold} --replay --output json"));
    assert_eq!(verified.status.code(), Some(3), "{verified:?}");
    let backup = &json(&verified)["backup"];
    assert_eq!(backup["damaged"][0]["object"], object);
    assert_eq!(nanoseconds(&backup["replay"]["time"]), newest);
}

#[test]
fn a_store_that_has_lost_all_its_moments_is_damaged() {
    let base = tempfile::tempdir().expect("a folder");
    let cold = format!("--cold file://{}/cold", base.path().display());
    back_up(base.path(), &cold);
    for folder in ["v2/moments", "v1"] {
        std::fs::remove_dir_all(base.path().join("cold").join(folder)).expect("it is there");
        for action in ["ls", "verify"] {
            let output = quorate(&format!("backup {action} {cold}"));
            assert_eq!(output.status.code(), Some(3), "{output:?}");
        }
    }
}

/// Checks a store that has intact segments and no restore point.
fn is_no_backup(cold: &str) {
    let verified = quorate(&format!("backup verify {cold} --output json"));
    assert!(verified.status.success(), "{verified:?}");
    assert_eq!(json(&verified)["backup"]["restorable"], false);
    assert!(text(&format!("backup ls {cold}")).contains("NOT A BACKUP"));
    refusal(
        &format!("backup verify {cold} --replay"),
        "no restore point",
    );
}

#[test]
fn a_store_without_moments_does_not_pass_as_a_backup() {
    let folder = tempfile::tempdir().expect("a folder");
    let cold = format!("--cold file://{}", folder.path().display());
    refusal(
        &format!("backup verify {cold} --replay"),
        "the store is empty",
    );
    fill(folder.path());
    is_no_backup(&cold);
}

//! Tests a folder store on a share that is unmounted or exchanged, or that has no hard links.

use std::fs;
use std::path::Path;
use std::process::Command;

use cold::location::Location;
use cold::store::{StoreError, Task};

use crate::folder::Real;

const OBJECT: &str = "v2/moments/1/2";

fn owner(cluster: u64) -> String {
    let checksum = xxhash_rust::xxh3::xxh3_64(&cluster.to_le_bytes());
    format!("cluster {cluster} {checksum:016x}\n")
}

fn identity(store: &str) -> String {
    let checksum = xxhash_rust::xxh3::xxh3_64(store.as_bytes());
    format!("{store} {checksum:016x}\n")
}

fn open(folder: &Path) -> Real {
    Real::open(&Location::Folder(folder.into()), false).expect("it opens")
}

fn founded(folder: &Path, cluster: u64, store: &str) -> Real {
    let mut real = open(folder);
    for (name, content) in [
        (OBJECT, "a"),
        ("owner", &owner(cluster)),
        ("identity", &identity(store)),
    ] {
        real.create(name, content).expect("it is stored");
    }
    real
}

/// Checks that every kind of task fails with a temporary error that names this cause.
fn is_refused(real: &mut Real, cause: &str) {
    let name = OBJECT.to_owned();
    for result in [
        real.read(OBJECT).map(drop),
        real.perform(Task::Head { name }).map(drop),
        real.names("v2/", "").map(drop),
        real.create("v1/a/b", ""),
        real.create("owner", &owner(7)),
        real.delete(OBJECT),
    ] {
        let is_right = matches!(&result, Err(StoreError::Unavailable(why)) if why.contains(cause));
        assert!(is_right, "{result:?}");
    }
}

#[test]
fn a_folder_keeps_the_contract_of_a_bucket() {
    let folder = tempfile::tempdir().unwrap();
    crate::clouds::keeps_the_contract(&mut open(folder.path()));
}

#[test]
fn a_bare_mount_point_gets_nothing_and_no_object_looks_lost() {
    for below in ["mnt", "mnt/store"] {
        let top = tempfile::tempdir().unwrap();
        let [store, mount, share] = [below, "mnt", "share"].map(|name| top.path().join(name));
        let (mut writer, mut reader) = (founded(&store, 7, "one"), open(&store));
        assert_eq!(reader.read(OBJECT).as_deref(), Ok("a"));
        let mut descriptors = fs::read_dir("/proc/self/fd").unwrap().flatten();
        let is_inside = |path: std::path::PathBuf| path.starts_with(top.path());
        assert!(!descriptors.any(|it| fs::read_link(it.path()).is_ok_and(is_inside)));

        fs::rename(&mount, &share).unwrap();
        fs::create_dir(&mount).unwrap();
        is_refused(&mut writer, "the share is probably not mounted");
        is_refused(&mut reader, "the share is probably not mounted");
        assert_eq!(open(&store).read("owner"), Err(StoreError::NotFound));
        fs::remove_dir(&mount).expect("it is empty");
        fs::rename(&share, &mount).unwrap();
        assert_eq!(writer.create("v1/a/b", "b"), Ok(()));
        assert_eq!(reader.read("v1/a/b").as_deref(), Ok("b"));
    }
}

#[test]
fn another_store_in_the_same_place_is_not_touched() {
    for (cluster, identity, cause) in [
        (8, Some("one"), "another object `owner`"),
        (7, Some("two"), "another object `identity`"),
        (7, None, "no object `identity`"),
    ] {
        let top = tempfile::tempdir().unwrap();
        let store = top.path().join("store");
        let mut real = founded(&store, 7, "one");
        fs::rename(&store, top.path().join("away")).unwrap();
        founded(&store, cluster, identity.unwrap_or_default());
        if identity.is_none() {
            fs::remove_file(store.join("identity")).unwrap();
        }
        is_refused(&mut real, cause);
        assert!(store.join(OBJECT).exists() && !store.join("v1").exists());
    }
}

#[test]
fn a_lost_or_damaged_owner_or_identity_can_be_created_again() {
    let folder = tempfile::tempdir().unwrap();
    let (mut real, path) = (
        founded(folder.path(), 7, "one"),
        folder.path().join("owner"),
    );
    fs::write(&path, owner(7).replacen('7', "6", 1)).unwrap();
    let mut late = open(folder.path());
    assert!(real.read(OBJECT).is_ok() && late.read(OBJECT).is_ok());
    fs::remove_file(&path).unwrap();
    assert_eq!(real.read("owner"), Err(StoreError::NotFound));
    assert_eq!(real.create("owner", &owner(7)), Ok(()));
    assert_eq!(late.read("owner"), Ok(owner(7)));
    fs::remove_file(folder.path().join("identity")).unwrap();
    assert_eq!(real.read("identity"), Err(StoreError::NotFound));
    assert!(real.create("identity", &identity("two")).is_err());
    assert_eq!(real.create("identity", &identity("one")), Ok(()));
    assert!(late.read(OBJECT).is_ok());
}

#[test]
fn a_named_pipe_in_place_of_an_object_is_not_waited_for() {
    let folder = tempfile::tempdir().unwrap();
    let mut real = open(folder.path());
    rustix::fs::mkfifoat(rustix::fs::CWD, folder.path().join("pipe"), 0o600.into()).unwrap();
    let why = real.read("pipe").expect_err("it is no object").to_string();
    assert!(why.contains("not a regular file"), "{why}");
}

/// The next test runs this test again under `strace`.
#[test]
fn of_several_writers_of_one_name_one_wins() {
    let folder = tempfile::tempdir().unwrap();
    let create = |nth: usize| open(folder.path()).create("v1/a/raced", &nth.to_string());
    let results = std::thread::scope(|scope| {
        let writers = [0, 1, 2, 3].map(|nth| scope.spawn(move || create(nth)));
        writers.map(|writer| writer.join().unwrap())
    });
    let lost = results.iter().filter(|it| **it == Err(StoreError::Exists));
    assert_eq!(lost.count(), 3, "{results:?}");
    let winner = results.iter().position(Result::is_ok).unwrap();
    assert_eq!(
        open(folder.path()).read("v1/a/raced"),
        Ok(winner.to_string())
    );
    assert_eq!(fs::read_dir(folder.path().join("v1/a")).unwrap().count(), 1);
}

#[test]
fn without_hard_links_an_object_is_still_created_once_and_durably() {
    let folder = tempfile::tempdir().unwrap();
    let strace = || {
        let mut command = Command::new("strace");
        command.arg("-o").arg(folder.path().join("trace"));
        command
    };
    if !(strace().arg("true").status()).is_ok_and(|status| status.success()) {
        return crate::skipping::skip("strace", "it makes hard links fail");
    }
    let ran = strace()
        .args(["-ff", "-y", "-e", "trace=linkat,renameat2,fsync"])
        .args(["-e", "inject=linkat:error=EOPNOTSUPP"])
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", "shares::of_several_writers_of_one_name_one_wins"])
        .output();
    assert!(ran.as_ref().unwrap().status.success(), "{ran:?}");
    let traces = fs::read_dir(folder.path()).unwrap().flatten();
    let traces = traces.map(|file| fs::read_to_string(file.path()).unwrap());
    let writers = Vec::from_iter(traces.filter(|trace| trace.contains("RENAME_NOREPLACE")));
    assert_eq!(writers.len(), 4);
    for trace in writers {
        let calls = Vec::from_iter(trace.lines().filter(|line| line.contains('(')));
        let [root, above, file, _link, rename, directory] = calls[..] else {
            panic!("{trace}");
        };
        assert!(rename.starts_with("renameat2("), "{trace}");
        for (call, of) in [
            (root, ">"),
            (above, "/v1>"),
            (file, "/raced#"),
            (directory, "/a>"),
        ] {
            assert!(call.starts_with("fsync(") && call.contains(of), "{trace}");
        }
    }
}

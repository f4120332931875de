//! Tests a bucket with Object Lock, in which a deletion hides a locked version behind a marker.

use cold::store::remote::Remote;
use cold::store::{Outcome, StoreError, Task};

use crate::folder::Real;
use crate::served::open;
use crate::server::Server;

const CHAPTERS: &str = "v2/0000000000000001/chapters/";
const CHAPTER: &str = "v2/0000000000000001/chapters/0/1-0-0";
const RESTORE_POINTS: &str = "v2/moments/";

/// Returns a bucket with Object Lock and two clients for it. The first client is configured as in a node, and the
/// second as in a restore.
fn bucket() -> (Server, Real, Real) {
    let server = Server::start();
    server.bucket().has_locks = true;
    let location = server.location("x");
    let reader = Real::over(false, |wake| {
        Ok(Remote::open_with(&location, None, wake, server.variables())?.finding_all_hidden())
    });
    let node = open(&server, "x");
    (server, node, reader.expect("it opens"))
}

fn store_locked(node: &mut Real, name: &str, until: u64) {
    node.create(name, name).expect("it is stored");
    let name = name.to_owned();
    node.perform(Task::Lock { name, until })
        .expect("it is locked");
}

/// Deletes locked objects. Checks that a restore still finds all of them, and that a node still finds the files that
/// hold its old transfers.
pub(crate) fn outlives_its_deletion(mut node: Real, mut reader: Real, until: u64) {
    let [hidden, unlocked, present] = ["1", "2", "3"].map(|name| format!("{RESTORE_POINTS}{name}"));
    node.create("owner", "").expect("it is stored");
    node.create(&unlocked, "").expect("it is stored");
    for name in [CHAPTER, &hidden, &present] {
        store_locked(&mut node, name, until);
    }
    for name in ["owner", CHAPTER, &hidden, &unlocked] {
        node.delete(name).expect("the bucket accepts it");
    }
    assert_eq!(
        reader.names(RESTORE_POINTS, ""),
        Ok(vec![hidden.clone(), present.clone()])
    );
    assert_eq!(
        reader.names(RESTORE_POINTS, &hidden),
        Ok(vec![present.clone()])
    );
    assert_eq!(reader.names("v1/", ""), Ok(Vec::new()));
    assert_eq!(reader.read(&hidden), Ok(hidden.clone()));
    assert_eq!(reader.read(&unlocked), Err(StoreError::NotFound));

    assert_eq!(node.names(RESTORE_POINTS, ""), Ok(vec![present]));
    assert_eq!(node.names(CHAPTERS, ""), Ok(vec![CHAPTER.to_owned()]));
    assert_eq!(node.read(CHAPTER).as_deref(), Ok(CHAPTER));
    let (name, until) = (|| CHAPTER.to_owned(), until + 60);
    let head = node.perform(Task::Head { name: name() });
    assert!(matches!(head, Ok(Outcome::Length(36, _))), "{head:?}");
    let name_locked = name();
    let renewed = node.perform(Task::Lock {
        name: name_locked,
        until,
    });
    let lock = renewed.and_then(|_| node.perform(Task::LockOf { name: name() }));
    assert_eq!(lock, Ok(Outcome::LockedUntil(until)));
}

#[test]
fn a_locked_object_outlives_its_deletion() {
    let (_server, node, reader) = bucket();
    outlives_its_deletion(node, reader, 2_000_000);
}

#[test]
fn what_was_deleted_after_its_lock_stays_gone_and_costs_few_requests() {
    let (server, mut node, mut reader) = bucket();
    let names = Vec::from_iter((100..300).map(|nth| format!("{RESTORE_POINTS}{nth}")));
    let (expired, kept) = names.split_at(100);
    for (some, until) in [(expired, 1_000_100), (kept, 1_000_900)] {
        (some.iter()).for_each(|name| store_locked(&mut node, name, until));
    }
    server.bucket().now += 200;
    (expired.iter()).for_each(|name| node.delete(name).expect("it is deleted"));
    server.bucket().requests.clear();
    assert_eq!(reader.names(RESTORE_POINTS, "").expect("a listing"), kept);
    assert!(server.bucket().requests.len() < 20);
    assert_eq!(reader.read(&expired[7]), Err(StoreError::NotFound));
    server.bucket().now += 200;
    (kept.iter()).for_each(|name| node.delete(name).expect("it is hidden"));
    // The hidden object is still found after its lock has ended.
    server.bucket().now += 9_000;
    assert_eq!(reader.names(RESTORE_POINTS, "").expect("a listing"), kept);
}

#[test]
fn a_prefix_that_was_emptied_and_used_again_does_not_get_its_former_objects() {
    let (server, mut node, mut reader) = bucket();
    for name in ["owner", CHAPTER] {
        store_locked(&mut node, name, 2_000_000);
        node.delete(name).expect("it is hidden");
    }
    server.bucket().now += 60;
    node.create("owner", "another").expect("it is stored");
    assert_eq!(node.read(CHAPTER), Err(StoreError::NotFound));
    assert_eq!(reader.names("v2/", ""), Ok(Vec::new()));
}

#[test]
fn a_busy_bucket_makes_no_hidden_object_look_lost() {
    let (server, mut node, mut reader) = bucket();
    store_locked(&mut node, CHAPTER, 2_000_000);
    node.delete(CHAPTER).expect("it is hidden");
    for (real, query) in [(&mut node, "versions"), (&mut reader, "object-lock")] {
        server.answers(move |it| (it.query.contains_key(query)).then_some((503, "SlowDown")));
        assert!(real.read(CHAPTER).is_err_and(|busy| busy.is_passing()));
        server.answers(|_| None);
        assert_eq!(real.read(CHAPTER).as_deref(), Ok(CHAPTER));
    }
}

#[test]
fn a_server_without_versions_need_not_answer_the_question_for_locks() {
    let server = Server::start();
    server.answers(|it| (it.query.contains_key("object-lock")).then_some((500, "")));
    let mut node = open(&server, "x");
    assert_eq!(node.read(CHAPTER), Err(StoreError::NotFound));
    node.create(CHAPTER, "").expect("it is stored");
    assert_eq!(node.names(CHAPTERS, ""), Ok(vec![CHAPTER.to_owned()]));
}

#[test]
fn without_the_right_to_list_versions_the_cause_and_the_way_back_are_named() {
    let (server, mut node, mut reader) = bucket();
    server.answers(|it| (it.query.contains_key("versions")).then_some((403, "AccessDenied")));
    for name in ["owner", "v2/moments/1"] {
        store_locked(&mut node, name, 2_000_000);
    }
    assert_eq!(
        reader.names(RESTORE_POINTS, "").expect("a listing").len(),
        1
    );
    for name in ["owner", "v2/moments/1", "created-once"] {
        node.delete(name).expect("it is hidden");
    }
    let why = reader
        .names(RESTORE_POINTS, "")
        .expect_err("it is hidden")
        .to_string();
    assert!(why.contains("delete markers") && why.contains("s3:ListBucketVersions"));
}

//! Tests the encryption of objects that were stored unencrypted. The tests use an in-memory store, a folder and a
//! bucket.

use std::fs;
use std::pin::pin;
use std::task::Poll;

use cold::encrypting::{LeftInClear, Pass, find_clear};
use cold::jobs::JobError;
use cold::location::Location;
use cold::name::Segment;
use cold::object::Encoder;
use cold::offload::Policy;
use cold::rewrap::{check, clear_remnants};
use cold::store::memory::{Faults, Memory};
use cold::store::remote::Remote;
use cold::store::{Outcome, StoreError, Task};
use cold::store_port::StorePort;

use crate::driving::{Driven, file, key_provider, perform, seeded_random};
use crate::folder::Real;
use crate::server::Server;

const CHAPTER: &str = "v2/0000000000000007/chapters/0/1-0-0";
const BYTES: usize = 70_000;
const NOW: u64 = 1_000_000;

type Perform<'a> = &'a mut dyn FnMut(Task) -> Result<Outcome, StoreError>;

/// Returns the `nth` test segment as an unencrypted object.
fn clear_object(nth: u64) -> Vec<u8> {
    let (segment, content) = file(nth, BYTES);
    let mut encoder = Encoder::new(&segment, None);
    assert!(encoder.step(&content, BYTES));
    encoder.finish().concat()
}

/// Stores the test segments 0 and 1. Also stores the content of segment 2 as an object of the kind `Chapter`.
fn fill(perform: Perform<'_>) -> [Segment; 2] {
    let segments = [0, 1].map(|nth| file(nth, BYTES).0);
    for (nth, name) in (0..).zip([segments[0].object(), segments[1].object(), CHAPTER.into()]) {
        let pieces = vec![clear_object(nth).into()];
        perform(Task::Create { name, pieces }).expect("room");
    }
    segments
}

/// Runs a procedure to its end, and skips the pauses between its retries.
fn finish<T>(perform: Perform<'_>, procedure: impl AsyncFnOnce(&StorePort) -> T) -> T {
    let store = StorePort::new(8);
    let (mut running, mut now) = (pin!(procedure(&store)), 0);
    loop {
        if let Poll::Ready(output) = store.poll(running.as_mut(), now, usize::MAX) {
            return output;
        }
        let mut tasks = Vec::new();
        store.submit(|token, task| {
            tasks.push((token, task));
            Ok(())
        });
        for (token, task) in tasks {
            store.answer(token, perform(task));
        }
        now += 60_000_000_000;
    }
}

fn encrypt(perform: Perform<'_>, second: u64) -> Result<LeftInClear, JobError> {
    finish(perform, async |store| {
        let (policy, second) = (Policy::Lock(100), &|| second);
        let pass = Pass {
            store,
            policy,
            second,
        };
        pass.run().await
    })
}

fn first_clear(perform: Perform<'_>) -> Option<String> {
    finish(perform, find_clear).expect("it answers")
}

#[test]
fn a_pass_that_meets_faults_or_ends_at_any_step_loses_nothing_and_is_repeated() {
    for steps in 0..40 {
        let store = Memory::with_faults(Faults::default(), seeded_random(steps));
        let mut store = store.with_keeper(key_provider(&[1]));
        let segments = fill(&mut |task| perform(&mut store, task));
        store.set_faults(Faults {
            lost_answer: 30,
            lost_task: 30,
            flipped: 20,
            ..Faults::default()
        });
        let mut left = 0..steps;
        let killed = || Err(StoreError::Unknown("killed".to_owned()));
        let mortal = &mut |task| {
            left.next()
                .map_or_else(killed, |_| perform(&mut store, task))
        };
        let _interrupted = encrypt(mortal, NOW);
        store.set_faults(Faults::default());
        let sound = &mut |task| perform(&mut store, task);
        assert_eq!(encrypt(sound, NOW), Ok(LeftInClear::default()));
        assert_eq!(first_clear(sound), None);
        assert_eq!(check(sound).map(|it| (it.opened, it.clear)), Ok((3, 0)));
        let mut reader = Driven::new(store, true, 1);
        for (nth, segment) in (0..).zip(segments) {
            assert_eq!(reader.fetch(segment).as_ref(), Ok(&*file(nth, BYTES).1));
        }
    }
}

#[test]
fn damaged_and_retained_objects_are_named_and_the_others_are_encrypted() {
    let mut store = Memory::new().with_keeper(key_provider(&[1]));
    store.has_locks = true;
    let [damaged, _] = fill(&mut |task| perform(&mut store, task)).map(|it| it.object());
    store.damage(&damaged, |bytes| bytes[999] ^= 1);
    let perform = &mut |task| perform(&mut store, task);
    let (name, until) = (CHAPTER.to_owned(), 50);
    perform(Task::Lock { name, until }).expect("it has locks");
    let left = encrypt(perform, 0).expect("it answers");
    assert_eq!((left.locked.count, &*left.locked.first), (1, CHAPTER));
    assert!(left.failed.count == 1 && left.failed.first.starts_with(&damaged));
    assert_eq!(check(perform).map(|it| (it.opened, it.clear)), Ok((1, 2)));
}

#[test]
fn a_folder_loses_its_temporary_files_and_gets_no_deleted_object_back() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut real = Real::open(&Location::Folder(folder.path().into()), true).expect("it opens");
    let [kept, deleted] = fill(&mut |task| real.perform(task));
    let temporary = format!("{CHAPTER}#123");
    fs::write(folder.path().join(&temporary), &clear_object(2)[..999]).expect("room");
    let found = clear_remnants(&mut |task| real.perform(task));
    assert_eq!(found, Ok(vec![temporary.clone()]));
    let deleting = &mut |task| {
        if matches!(&task, Task::Replace { name, .. } if *name == deleted.object()) {
            real.delete(&deleted.object()).expect("it is writable");
        }
        real.perform(task)
    };
    assert_eq!(encrypt(deleting, NOW), Ok(LeftInClear::default()));
    assert_eq!(first_clear(deleting), None);
    assert!(
        ![temporary, deleted.object()]
            .iter()
            .any(|name| folder.path().join(name).exists())
    );
    assert_eq!(real.fetch(kept).as_ref(), Ok(&*file(0, BYTES).1));
}

#[test]
fn a_bucket_keeps_only_locked_versions_in_clear_and_their_replacements_are_locked_too() {
    let server = Server::start();
    server.bucket().has_locks = true;
    let (location, keys) = (server.location("x"), Some(key_provider(&[1])));
    let open = |wake| Remote::open_with(&location, keys, wake, server.variables());
    let mut real = Real::over(true, open).expect("it opens");
    let [kept, deleted] = fill(&mut |task| real.perform(task));
    real.delete(&deleted.object()).expect("it is hidden");
    let perform = &mut |task| real.perform(task);
    let (name, until) = (|| CHAPTER.to_owned(), NOW + 50);
    perform(Task::Lock {
        name: name(),
        until,
    })
    .expect("it has locks");
    let in_clear = || [0, 1, 2].map(|nth| server.bucket().versions_with(&file(nth, BYTES).1[..32]));
    assert_eq!(in_clear(), [1, 1, 1]);

    let left = encrypt(perform, NOW).expect("it answers");
    let version = format!("{CHAPTER}#old");
    assert_eq!((&left.locked.first, left.locked_until), (&version, until));
    assert_eq!((in_clear(), left.failed.count), ([0, 0, 1], 0));
    assert_eq!(first_clear(perform), Some(version));
    let lock = perform(Task::LockOf { name: name() });
    assert_eq!(lock, Ok(Outcome::LockedUntil(NOW + 100)));

    server.answers(|request| (request.method == "DELETE").then_some((403, "AccessDenied")));
    let refused = encrypt(perform, until).expect("it answers").failed.first;
    assert!(refused.contains("s3:DeleteObjectVersion"), "{refused}");
    server.answers(|_| None);
    assert_eq!(encrypt(perform, until), Ok(LeftInClear::default()));
    assert_eq!((in_clear(), first_clear(perform)), ([0; 3], None));
    assert_eq!(real.fetch(kept).as_ref(), Ok(&*file(0, BYTES).1));
}

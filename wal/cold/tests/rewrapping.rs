//! Tests the rewrapping of keys, with an interruption at every step, and the timeout for a key
//! program that hangs.

use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use cold::key::command::{CommandError, KeyCommand};
use cold::location::Location;
use cold::object::Encoder;
use cold::rewrap::{check, rewrap};
use cold::store::memory::Memory;
use cold::store::remote::Remote;
use cold::store::{ObjectStore, Outcome, StoreError, Task};
use proptest::prelude::{any, prop, proptest};

use crate::driving::{file, key_provider, perform};

/// Opens a store whose provider has these keys, and returns a function that performs tasks on it.
fn store(
    location: &Location,
    keys: &[u8],
) -> impl FnMut(Task) -> Result<Outcome, StoreError> + use<> {
    let (wake, woken) = channel();
    let wake = Arc::new(move || wake.send(()).unwrap_or(()));
    let mut store = Remote::open(location, Some(key_provider(keys)), wake).expect("a folder");
    move |task| {
        let mut ended = Vec::new();
        store.submit(0, task).expect("it is idle");
        woken.recv().expect("it answers");
        store.poll(&mut ended);
        ended.remove(0).result
    }
}

/// Returns the task that stores an object under key 1, and the object's data key.
fn object(nth: u64) -> (Task, Outcome) {
    let ((segment, content), (key, wrapped)) =
        (file(nth, 10), key_provider(&[1]).generate().expect("a key"));
    let mut encoder = Encoder::new(&segment, Some((&key, &wrapped)));
    assert!(encoder.step(&content, 1 << 20));
    (
        Task::Create {
            name: segment.object(),
            pieces: encoder.finish(),
        },
        Outcome::Key(key, wrapped),
    )
}

#[test]
fn rewrapping_that_ends_at_any_step_loses_nothing_and_is_repeated() {
    for steps in 0.. {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let location = Location::Folder(folder.path().to_owned());
        let (mut both, objects) = (store(&location, &[1, 2]), [0, 1].map(object));
        for (create, _) in &objects {
            both(create.clone()).expect("room");
        }
        let opened = |keys: &[u8]| {
            check(&mut store(&location, keys))
                .expect("it answers")
                .opened
        };
        assert_eq!(opened(&[2]), 0);
        let mut left = 0..steps;
        let killed = || Err(StoreError::Unknown("killed".to_owned()));
        let is_done = rewrap(
            &mut |task| left.next().map_or_else(killed, |_| both(task)),
            0,
        )
        .is_ok();
        assert_eq!(opened(&[1, 2]), 2, "after {steps} steps");
        rewrap(&mut both, 0).expect("it answers");
        rewrap(&mut store(&location, &[2, 3]), 0).expect("it answers");
        for (_, key) in objects {
            let Outcome::Key(_, wrapped) = key.clone() else {
                unreachable!()
            };
            assert_eq!(store(&location, &[3])(Task::OpenKey(wrapped)), Ok(key));
        }
        if is_done {
            return assert!(steps > 10);
        }
    }
}

#[test]
fn the_key_of_a_locked_object_is_locked_as_long() {
    let mut store = Memory::new().with_keeper(key_provider(&[1, 2]));
    perform(&mut store, object(0).0).expect("room");
    let mut locks = Vec::new();
    let mut locking = |task| match task {
        Task::LockOf { .. } => Ok(Outcome::LockedUntil(900)),
        Task::Lock { name, until } => {
            locks.push((name.starts_with("keys/"), until));
            Ok(Outcome::Done)
        }
        task => perform(&mut store, task),
    };
    for second in [100, 1_000] {
        rewrap(&mut locking, second).expect("it answers");
    }
    assert_eq!(locks, [(true, 900)]);
}

#[test]
fn a_key_program_that_hangs_is_given_up() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    // Let a child process write the script. If this process wrote it, a child forked by a parallel test could inherit
    // the open file, and running the script would fail with `ETXTBSY`.
    let script = "printf '#!/bin/sh\\nsleep 600\\n' > kms; chmod +x kms";
    let made = std::process::Command::new("sh")
        .args(["-c", script])
        .current_dir(&folder)
        .status();
    assert!(made.expect("a shell").success());
    let result = KeyCommand::new(folder.path().join("kms"), Duration::from_millis(50)).generate();
    assert!(matches!(result, Err(CommandError::Silent(_))), "{result:?}");
}

proptest! {
    #[test]
    fn any_bytes_are_judged_as_keys(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        cold::fuzz::keys(&bytes);
        cold::fuzz::names(&String::from_utf8_lossy(&bytes));
    }
}

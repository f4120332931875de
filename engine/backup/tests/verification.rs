//! The verification of all objects of a backup, and the rotation of their keys.

use backup::error::ObjectError;
use backup::name;
use backup::runner::Runner;
use backup::verification::Verification;
use cold::key::FileKeeper;
use cold::rewrap;
use cold::store::ObjectStore;
use cold::store::memory::Memory;

use crate::history::{HOUR, History};

/// Returns an encrypted backup with two segments, two moments, two states and three blocks.
fn encrypted() -> History {
    let keeper = FileKeeper::parse(&format!("first {}", "ab".repeat(32))).unwrap();
    let runner = Runner::new(Memory::new().with_keeper(Box::new(keeper)), true);
    let mut history = History::on(runner, 1);
    for _ in 0..2 {
        history.step(HOUR);
        history.state(0);
    }
    history
}

/// Returns the numbers of moments, states and blocks, and the names of the objects with defects.
fn verify(history: &mut History, has_keys: bool) -> Result<([u64; 3], Vec<String>), ObjectError> {
    history.run(async |store| {
        let mut done = Verification::new(store, has_keys, &|_| {});
        done.check_moments().await?;
        done.check_group(0).await?;
        let names = done.defects.iter().map(|one| one.object().to_owned());
        Ok(([done.moments, done.states, done.blocks], names.collect()))
    })
}

#[test]
fn damage_to_any_object_is_found_with_and_without_keys() {
    assert_eq!(verify(&mut encrypted(), true), Ok(([2, 2, 3], Vec::new())));
    for name in encrypted().names("v2/") {
        let mut history = encrypted();
        history.damage(&name);
        assert_eq!(verify(&mut history, true).unwrap().1, [name.as_str()]);
        let other = FileKeeper::parse(&format!("other {}", "cd".repeat(32))).unwrap();
        let memory = std::mem::take(history.runner.objects());
        *history.runner.objects() = memory.with_keeper(Box::new(other));
        assert!(verify(&mut history, true).unwrap_err().is_of_keys());
        assert_eq!(verify(&mut history, false), Ok(([2, 2, 3], vec![name])));
    }
}

#[test]
fn a_missing_chapter_is_reported_once() {
    let mut history = encrypted();
    let chapter = history.names(&name::chapters_of(0)).remove(0);
    history.runner.objects().lose(&chapter);
    assert_eq!(verify(&mut history, true).unwrap().1, [chapter]);
}

#[test]
fn the_keys_of_all_objects_are_rotated() {
    let mut history = encrypted();
    let store = history.runner.objects();
    let perform = &mut |task| {
        let mut ended = Vec::new();
        store.submit(0, task).unwrap();
        store.poll(&mut ended);
        ended.remove(0).result
    };
    assert_eq!(rewrap::rewrap(perform, 0).unwrap().opened, 9);
    assert_eq!(history.names("keys/").len(), 9);
}

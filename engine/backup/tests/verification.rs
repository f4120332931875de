//! The verification of all objects of a backup, and the rotation of their keys.

use backup::error::ObjectError;
use backup::identity::IDENTITY;
use backup::verification::Verification;
use backup::{name, old_history};
use cold::kinds::{Check, Kind, TABLE};
use cold::offload::Policy;
use cold::rewrap;
use cold::store::{ObjectStore, Task};

use crate::fake_backup::{FakeBackup, HOUR};

/// Returns an encrypted backup with two segments, two restore points, two stored snapshots and three blocks.
fn encrypted() -> FakeBackup {
    let mut fixture = FakeBackup::encrypted("first");
    for _ in 0..2 {
        fixture.step(HOUR);
        fixture.state(0);
    }
    fixture
}

/// Returns the numbers of restore points, stored snapshots and blocks, and the names of the objects with defects.
fn verify(
    fixture: &mut FakeBackup,
    has_keys: bool,
) -> Result<([u64; 3], Vec<String>), ObjectError> {
    fixture.run(async |store| {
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
        let mut fixture = encrypted();
        fixture.damage(&name);
        assert_eq!(verify(&mut fixture, true).unwrap().1, [name.as_str()]);
        fixture.set_key("other", "cd");
        assert!(verify(&mut fixture, true).unwrap_err().is_of_keys());
        assert_eq!(verify(&mut fixture, false), Ok(([2, 2, 3], vec![name])));
    }
}

#[test]
fn damage_is_found_in_every_kind_of_object_that_the_table_has_verified() {
    let verified = TABLE.iter();
    for row in verified.filter(|row| row.check == Check::Scrub) {
        let mut fixture = encrypted();
        let volume =
            async |store: &_| old_history::put(store, (0, u64::MAX), b"index", Policy::Keep).await;
        fixture.run(volume).unwrap();
        match row.kind {
            // `quorate backup verify` reads these with the jobs of the cold tier.
            Kind::Segment | Kind::Page => continue,
            kind => assert!(!fixture.names(&kind.prefix(0)).is_empty(), "add a {kind:?}"),
        }
        let name = fixture.names(&row.kind.prefix(0)).remove(0);
        fixture.damage(&name);
        assert_eq!(verify(&mut fixture, true).unwrap().1, [name]);
    }
}

#[test]
fn a_moment_and_a_state_of_another_cluster_are_defects_and_restore_nothing() {
    let mut fixture = encrypted();
    let text = "cluster 9 origin 1 store 0000000000000001";
    let line = format!(
        "{text} {:016x}\n",
        xxhash_rust::xxh3::xxh3_64(text.as_bytes())
    );
    let (name, pieces) = (IDENTITY.to_owned(), vec![line.into()]);
    let created = fixture.run(async |store| store.perform(Task::Create { name, pieces }).await);
    created.unwrap();
    let foreign = [name::MOMENTS, &name::states_of(0)].map(|it| fixture.names(it));
    assert!(
        verify(&mut fixture, true)
            .unwrap()
            .1
            .starts_with(&foreign.concat())
    );
    let refusal = fixture.route(None).unwrap_err().to_string();
    assert!(refusal.contains("the store to cluster 9"), "{refusal}");
}

#[test]
fn a_missing_chapter_is_reported_once() {
    let mut fixture = encrypted();
    let chapter = fixture.names(&name::chapters_of(0)).remove(0);
    fixture.runner.objects().lose(&chapter);
    assert_eq!(verify(&mut fixture, true).unwrap().1, [chapter]);
}

#[test]
fn the_keys_of_all_objects_are_rotated() {
    let mut fixture = encrypted();
    let store = fixture.runner.objects();
    let perform = &mut |task| {
        let mut ended = Vec::new();
        store.submit(0, task).unwrap();
        store.poll(&mut ended);
        ended.remove(0).result
    };
    assert_eq!(rewrap::rewrap(perform, 0).unwrap().opened, 9);
    assert_eq!(fixture.names("keys/").len(), 9);
}

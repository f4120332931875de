//! Tests against real servers, which are skipped with a notice unless environment variables name
//! such servers.
//!
//! Each variable holds addresses in the form of `--cold`, separated by spaces. The credentials come
//! from the environment.
//!
//! - `QUORATE_S3` names ordinary buckets.
//! - `QUORATE_S3_LOCKED` names buckets that were created with Object Lock.
//! - `QUORATE_S3_REPLACING` names buckets that wrongly overwrite existing objects.
//! - `QUORATE_AZURE` names containers of Azure Blob Storage.

use cold::jobs::JobError;
use cold::jobs::publish::Change;
use cold::location::Location;
use cold::manifest::Retention;
use cold::store::{Outcome, StoreError, Task};
use cold::tier::{Finished, stored};

use crate::driving::file;
use crate::folder::{Real, nothing_is_behind_the_end};

fn addresses(variable: &str) -> Vec<Location> {
    let Ok(text) = std::env::var(variable) else {
        crate::skipping::skip(variable, "it names no servers");
        return Vec::new();
    };
    text.split_whitespace()
        .map(|text| text.parse().expect("the variable holds addresses"))
        .collect()
}

fn locations() -> Vec<Location> {
    [addresses("QUORATE_S3"), addresses("QUORATE_AZURE")].concat()
}

/// Returns the location with a prefix for this test and process, so that runs do not interfere.
fn with_own_prefix(location: &Location, test: &str) -> Location {
    let mut location = location.clone();
    if let Location::Bucket(bucket) = &mut location {
        bucket.prefix = format!("{}/{test}-{}", bucket.prefix, std::process::id());
    }
    location
}

#[test]
fn segments_go_to_a_bucket_and_come_back() {
    for location in locations() {
        println!("at {location}");
        for is_secret in [false, true] {
            let location = with_own_prefix(&location, if is_secret { "secret" } else { "plain" });
            let mut real = Real::open(&location, is_secret).expect("it opens");
            let segments: Vec<_> = (0..12).map(|nth| real.offload(nth, 300_000)).collect();
            for (nth, segment) in (0..).zip(&segments) {
                assert_eq!(real.fetch(*segment).as_ref(), Ok(&*file(nth, 300_000).1));
            }
            let missing = file(99, 5).0;
            assert_eq!(
                real.fetch(missing),
                Err(JobError::Store(StoreError::NotFound))
            );
            let swept = real.delete_upto(100);
            assert_eq!((swept.named, swept.deleted), (2, 10));
        }
    }
}

#[test]
fn nothing_is_behind_the_end_of_an_object() {
    for location in locations() {
        println!("at {location}");
        let mut real = Real::open(&with_own_prefix(&location, "end"), false).expect("it opens");
        nothing_is_behind_the_end(&mut real);
    }
}

/// An aborted upload keeps no parts, so the store refuses to continue it.
#[test]
fn an_upload_that_is_given_up_is_gone() {
    for location in addresses("QUORATE_S3") {
        println!("at {location}");
        let mut real = Real::open(&with_own_prefix(&location, "abort"), false).expect("it opens");
        let (segment, content) = file(5, 6 << 20);
        let name = segment.object();
        let begun = real.perform(Task::Begin { name: name.clone() });
        let Ok(Outcome::Begun(upload)) = begun else {
            panic!("{begun:?}");
        };
        let part = |upload: &str| Task::Part {
            name: name.clone(),
            upload: upload.to_owned(),
            part: 0,
            pieces: vec![content.to_vec().into()],
        };
        let first = real.perform(part(&upload));
        assert!(matches!(first, Ok(Outcome::Part(_))), "{first:?}");
        for time in 0..2 {
            let id = real.tier.abort(segment, upload.clone()).expect("idle");
            let ended = real.finish(id);
            assert!(matches!(ended, Ok(Finished::Aborted)), "{time}: {ended:?}");
        }
        let late = real.perform(part(&upload));
        assert!(late.is_err(), "no part is taken any more: {late:?}");
    }
}

#[test]
fn a_large_segment_is_stored() {
    for location in locations() {
        println!("at {location}");
        let mut real = Real::open(&with_own_prefix(&location, "parts"), true).expect("it opens");
        let segment = real.offload(1, 70 << 20);
        assert_eq!(real.fetch(segment).map(|file| file.len()), Ok(70 << 20));
    }
}

#[test]
fn of_two_writers_of_one_manifest_number_one_wins() {
    for location in locations() {
        println!("at {location}");
        let location = with_own_prefix(&location, "race");
        let mut writers: Vec<Real> = (0..2)
            .map(|_| Real::open(&location, false).expect("it opens"))
            .collect();
        let mut wanted = Vec::new();
        for round in 0..6 {
            for (which, real) in writers.iter_mut().enumerate() {
                let nth = round * 2 + which as u64;
                wanted.push(real.upload(nth, 1_000).expect("stored"));
            }
            let newest: Vec<_> = wanted[wanted.len() - 2..].to_vec();
            std::thread::scope(|scope| {
                for (real, segment) in writers.iter_mut().zip(&newest) {
                    scope.spawn(move || {
                        let change = stored(*segment, Retention::Keep);
                        real.publish(change).expect("published");
                    });
                }
            });
        }
        let manifest = writers[0].publish(Change::Read).expect("it reads");
        for segment in &wanted {
            assert!(
                manifest.names(segment),
                "{segment:?} was published and is lost"
            );
        }
    }
}

/// Returns the real Unix time, because a lock must end in the future by the server's clock.
#[expect(clippy::disallowed_methods, reason = "real servers keep real time")]
fn second() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.expect("it is after 1970").as_secs()
}

/// Uploads one file with a lock until the Unix time `until`.
fn upload_locked(real: &mut Real, nth: u64, until: u64) -> cold::name::Segment {
    let (segment, content) = file(nth, 10_000);
    let id = real.tier.upload_locked(segment, content, None, Some(until));
    match real.finish(id.expect("idle")) {
        Ok(Finished::Uploaded(stored)) => stored,
        other => panic!("it is stored: {other:?}"),
    }
}

#[test]
fn a_bucket_with_locks_keeps_what_is_locked() {
    for location in addresses("QUORATE_S3_LOCKED") {
        println!("at {location}");
        let mut real = Real::open(&with_own_prefix(&location, "lock"), false).expect("it opens");
        // The lock is short, so that the bucket can be emptied soon after the tests.
        let until = second() + 600;
        let segment = upload_locked(&mut real, 1, until);
        assert_eq!(real.lock_of(segment), Ok(until));
        // Uploading the same file with a later lock date extends the lock. An earlier date succeeds and changes
        // nothing.
        assert_eq!(upload_locked(&mut real, 1, until + 60), segment);
        assert_eq!(real.lock_of(segment), Ok(until + 60));
        assert_eq!(upload_locked(&mut real, 1, until), segment);
        assert_eq!(real.lock_of(segment), Ok(until + 60));
        let free = real.offload(2, 10_000);
        assert_eq!(real.lock_of(free), Ok(0));
        assert_eq!(real.fetch(segment).as_ref(), Ok(&*file(1, 10_000).1));
        let never = file(3, 10_000).0;
        assert_eq!(
            real.lock_of(never),
            Err(JobError::Store(StoreError::NotFound))
        );
    }
}

#[test]
fn a_bucket_without_locks_says_so_and_takes_the_file() {
    for location in locations() {
        println!("at {location}");
        let mut real = Real::open(&with_own_prefix(&location, "no-lock"), false).expect("it opens");
        let segment = upload_locked(&mut real, 1, second() + 600);
        assert_eq!(real.lock_of(segment), Ok(0));
        assert_eq!(real.fetch(segment).as_ref(), Ok(&*file(1, 10_000).1));
    }
}

#[test]
fn a_bucket_that_replaces_what_it_should_create_once_is_refused() {
    for location in addresses("QUORATE_S3_REPLACING") {
        println!("at {location}");
        let mut real =
            Real::open(&with_own_prefix(&location, "replaces"), false).expect("it opens");
        for nth in [1, 2] {
            match real.upload(nth, 10_000) {
                Err(JobError::Store(StoreError::Denied(why))) => {
                    assert!(why.contains("create only once"), "{why}");
                }
                other => panic!("its manifest would be safe from nobody: {other:?}"),
            }
        }
    }
}

#[test]
fn objects_are_created_once_listed_in_order_and_deleted() {
    for location in locations() {
        println!("at {location}");
        let mut real = Real::open(&with_own_prefix(&location, "order"), false).expect("it opens");
        crate::clouds::keeps_the_contract(&mut real);
    }
}

#[test]
fn a_container_that_does_not_exist_is_no_missing_object() {
    for mut location in addresses("QUORATE_AZURE") {
        if let Location::Bucket(bucket) = &mut location {
            bucket.name += "-absent";
        }
        let mut real = Real::open(&location, false).expect("it opens");
        let name = "a".to_owned();
        for result in [
            real.perform(Task::Head { name }).map(drop),
            real.delete("a"),
        ] {
            let why = result.expect_err("there is none").to_string();
            assert!(why.contains("container does not exist"), "{why}");
        }
    }
}

#[test]
fn a_locked_object_that_was_deleted_is_still_found() {
    for location in addresses("QUORATE_S3_LOCKED") {
        println!("at {location}");
        let location = with_own_prefix(&location, "hidden");
        let node = Real::open(&location, false).expect("it opens");
        let reader = Real::over(false, |wake| {
            Ok(cold::store::remote::Remote::open(&location, None, wake)?.finding_all_hidden())
        });
        crate::hidden::outlives_its_deletion(node, reader.expect("it opens"), second() + 600);
    }
}

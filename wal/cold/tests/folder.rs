//! Tests the production store, with its background thread, on a real folder.

use std::sync::Arc;
use std::sync::mpsc::channel;

use cold::jobs::JobError;
use cold::location::Location;
use cold::store::remote::{OpenError, Remote, Wake};
use cold::store::{ObjectStore, Outcome, StoreError, Task};
use cold::tier::{Finished, Tier};

use crate::driving::{Driven, GROUP, file, key_provider, seeded_random};

/// A tier on a real store, which runs a turn whenever the store reports a result.
pub(crate) type Real = Driven<Remote>;

impl Real {
    pub(crate) fn open(location: &Location, is_secret: bool) -> Result<Self, OpenError> {
        let provider = is_secret.then(|| key_provider(&[1]));
        Self::over(is_secret, |wake| Remote::open(location, provider, wake))
    }

    /// Opens the store with these variables and ignores the environment.
    pub(crate) fn open_with(location: &Location, variables: Vec<(String, String)>) -> Self {
        Self::over(false, |wake| {
            Remote::open_with(location, None, wake, variables)
        })
        .expect("it opens")
    }

    pub(crate) fn over(
        is_secret: bool,
        open: impl FnOnce(Wake) -> Result<Remote, OpenError>,
    ) -> Result<Self, OpenError> {
        let (wake, woken) = channel();
        // The send fails only if the test has ended.
        let wake = Arc::new(move || {
            let _ = wake.send(());
        });
        Ok(Self {
            tier: Tier::new(open(wake)?, is_secret, 256 << 20),
            woken: Some(woken),
            now: 0,
            random: seeded_random(1),
        })
    }

    /// Performs one task directly on the store, without the tier.
    pub(crate) fn perform(&mut self, task: Task) -> Result<Outcome, StoreError> {
        let store = self.tier.store();
        store.submit(u64::MAX, task).expect("idle");
        let mut ended = Vec::new();
        while ended.is_empty() {
            self.wait();
            self.tier.store().poll(&mut ended);
        }
        ended.remove(0).result
    }

    pub(crate) fn create(&mut self, name: &str, content: &str) -> Result<(), StoreError> {
        let (name, pieces) = (name.to_owned(), vec![content.to_owned().into()]);
        self.perform(Task::Create { name, pieces }).map(drop)
    }

    pub(crate) fn read(&mut self, name: &str) -> Result<String, StoreError> {
        let (name, range) = (name.to_owned(), 0..256 << 20);
        match self.perform(Task::Get { name, range })? {
            Outcome::Bytes(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn delete(&mut self, name: &str) -> Result<(), StoreError> {
        let name = name.to_owned();
        self.perform(Task::Delete { name }).map(drop)
    }

    /// Returns the names in one listing.
    pub(crate) fn names(&mut self, prefix: &str, after: &str) -> Result<Vec<String>, StoreError> {
        let (prefix, after) = (prefix.to_owned(), after.to_owned());
        match self.perform(Task::List { prefix, after })? {
            Outcome::Listed(listed, _) => Ok(listed.into_iter().map(|one| one.name).collect()),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_folder_keeps_segments_over_processes() {
    let folder = tempfile::tempdir().expect("a folder");
    let location = Location::Folder(folder.path().join("cold"));
    let mut segments = Vec::new();
    for (life, is_secret) in [(0, false), (1, true)] {
        let mut real = Real::open(&location, is_secret).expect("it opens");
        for nth in 0..3 {
            segments.push((life * 3 + nth, real.offload(life * 3 + nth, 200_000)));
        }
    }
    let mut real = Real::open(&location, true).expect("it opens");
    let id = real.tier.groups().expect("idle");
    assert!(matches!(real.finish(id), Ok(Finished::Groups(groups)) if groups == [GROUP]));
    for (nth, segment) in &segments {
        assert_eq!(real.fetch(*segment).as_ref(), Ok(&*file(*nth, 200_000).1));
    }
    let swept = real.delete_upto(30);
    assert_eq!((swept.named, swept.deleted), (3, 3));
    assert!(real.fetch(segments[0].1).is_err());
    assert!(real.fetch(segments[5].1).is_ok());
}

/// Checks that reading a range that starts at or beyond an object's end returns no bytes and no
/// error.
pub(crate) fn nothing_is_behind_the_end(real: &mut Real) {
    let segment = real.offload(77, 1_000);
    let head = real.perform(Task::Head {
        name: segment.object(),
    });
    let Ok(Outcome::Length(bytes, _)) = head else {
        panic!("{head:?}");
    };
    for (range, expected) in [
        (0..bytes + 50, bytes),
        (bytes..bytes + 9, 0),
        (bytes + 5..bytes + 9, 0),
    ] {
        let got = real.perform(Task::Get {
            name: segment.object(),
            range: range.clone(),
        });
        match got {
            Ok(Outcome::Bytes(bytes)) => assert_eq!(bytes.len() as u64, expected, "{range:?}"),
            other => panic!("{range:?}: {other:?}"),
        }
    }
    let missing = real.perform(Task::Get {
        name: file(99, 5).0.object(),
        range: 0..9,
    });
    assert_eq!(missing, Err(StoreError::NotFound));
}

#[test]
fn an_object_that_was_cut_short_is_damaged_and_no_store_out_of_reach() {
    let folder = tempfile::tempdir().expect("a folder");
    let location = Location::Folder(folder.path().into());
    let mut real = Real::open(&location, false).expect("it opens");
    nothing_is_behind_the_end(&mut real);
    let segment = real.offload(1, 30 << 20);
    let path = folder.path().join(segment.object());
    let bytes = std::fs::read(&path).expect("it is there");
    for left in [0, 50, 90_000, 8 << 20, 16 << 20, bytes.len() - 1] {
        std::fs::write(&path, &bytes[..left]).expect("written");
        let error = real.fetch(segment).expect_err("it is cut");
        assert!(matches!(error, JobError::Object { .. }), "{left}: {error}");
    }
}

#[test]
fn a_large_segment_goes_into_a_folder_whole() {
    let folder = tempfile::tempdir().expect("a folder");
    let location = Location::Folder(folder.path().into());
    let mut real = Real::open(&location, false).expect("it opens");
    let segment = real.offload(1, 70 << 20);
    assert_eq!(real.fetch(segment).map(|file| file.len()), Ok(70 << 20));
}

#[test]
fn a_folder_that_cannot_be_is_told() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("file");
    std::fs::write(&file, "x").expect("written");
    let location = Location::Folder(file.join("below"));
    assert!(matches!(
        Real::open(&location, false),
        Err(OpenError::Folder(..))
    ));
}

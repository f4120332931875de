//! Tests a store whose keys come from a key service, which is slow and is therefore called seldom.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};

use cold::key::{DataKey, FileKeeper, KeyError, KeyKeeper, WrappedKey};
use cold::location::Location;
use cold::name::Segment;
use cold::rewrap::{check, rewrap};
use cold::store::remote::Remote;
use cold::store::{ObjectStore, Outcome, Task};

use crate::driving::key_file;
use crate::folder::Real;

/// A key service with its keys, and the number of calls that it has had.
#[derive(Clone)]
struct Service(Arc<Mutex<(FileKeeper, usize)>>);

impl Service {
    fn new(keys: &[u8]) -> Self {
        Self(Arc::new(Mutex::new((key_file(keys), 0))))
    }

    fn has(&self, keys: &[u8]) {
        self.0.lock().expect("no call panics").0 = key_file(keys);
    }

    fn take_calls(&self) -> usize {
        std::mem::take(&mut self.0.lock().expect("no call panics").1)
    }

    fn call<T>(&self, call: impl FnOnce(&mut FileKeeper) -> T) -> T {
        let mut service = self.0.lock().expect("no call panics");
        service.1 += 1;
        call(&mut service.0)
    }
}

impl KeyKeeper for Service {
    fn generate(&mut self) -> Result<(DataKey, WrappedKey), KeyError> {
        self.call(FileKeeper::generate)
    }

    fn open(&mut self, wrapped: &WrappedKey) -> Result<DataKey, KeyError> {
        self.call(|provider| provider.open(wrapped))
    }

    fn is_service(&self) -> bool {
        true
    }
}

fn open(folder: &Path, provider: impl KeyKeeper + 'static) -> Real {
    let (location, provider) = (Location::Folder(folder.into()), Box::new(provider));
    Real::over(true, |wake| Remote::open(&location, Some(provider), wake)).expect("it opens")
}

fn upgraded(folder: &Path, service: &Service) -> Real {
    let mut node = open(folder, service.clone());
    node.create("identity", "one").expect("it is stored");
    node
}

fn new_key(node: &mut Real) -> (DataKey, WrappedKey) {
    match node.perform(Task::NewKey) {
        Ok(Outcome::Key(key, wrapped)) => (key, wrapped),
        other => panic!("{other:?}"),
    }
}

fn are_readable(folder: &Path, provider: impl KeyKeeper + 'static, segments: &[Segment]) -> bool {
    let mut reader = open(folder, provider);
    segments.iter().all(|it| reader.fetch(*it).is_ok())
}

#[test]
fn many_objects_need_one_call_and_each_has_a_key_of_its_own() {
    let (folder, service) = (tempfile::tempdir().unwrap(), Service::new(&[1]));
    let mut node = upgraded(folder.path(), &service);
    let segments = Vec::from_iter((0..5).map(|nth| node.offload(nth, 100)));
    let keys = BTreeSet::from_iter((0..100).map(|_| new_key(&mut node).0.0));
    assert_eq!((keys.len(), service.take_calls()), (100, 1));
    assert!(are_readable(folder.path(), service.clone(), &segments));
    assert_eq!(service.take_calls(), 1);
}

#[test]
fn until_the_cluster_is_upgraded_older_versions_can_open_every_key() {
    let (folder, service) = (tempfile::tempdir().unwrap(), Service::new(&[1]));
    let mut node = open(folder.path(), service.clone());
    let before = [node.offload(0, 100)];
    let (key, wrapped) = new_key(&mut node);
    assert_eq!(key_file(&[1]).open(&wrapped), Ok(key));
    node.create("identity", "one").expect("it is stored");
    assert!(key_file(&[1]).open(&new_key(&mut node).1).is_err());
    assert!(are_readable(folder.path(), service, &before));
}

#[test]
fn a_rotation_covers_what_a_running_node_stores_later_with_its_old_key() {
    let (folder, service) = (tempfile::tempdir().unwrap(), Service::new(&[1]));
    let mut node = upgraded(folder.path(), &service);
    let mut segments = Vec::from_iter((0..5).map(|nth| node.offload(nth, 100)));
    let unreadable = || {
        let mut checker = open(folder.path(), Service::new(&[2]));
        let objects = check(&mut |task| checker.perform(task)).expect("it answers");
        objects.unreadable.len()
    };
    assert_eq!(unreadable(), 5);
    service.has(&[1, 2]);
    service.take_calls();
    let mut rotator = open(folder.path(), service.clone());
    let rotated = rewrap(&mut |task| rotator.perform(task), 0).expect("it answers");
    assert_eq!((rotated.opened, service.take_calls()), (5, 2));
    assert_eq!(rotator.names("keys/", "").expect("a listing").len(), 1);
    service.has(&[2]);
    segments.push(node.offload(5, 100));
    assert_eq!((unreadable(), service.take_calls()), (0, 0));
    assert!(are_readable(folder.path(), service.clone(), &segments));
    assert_eq!(service.take_calls(), 1);
    assert!(are_readable(folder.path(), key_file(&[2]), &segments));
    assert!(!are_readable(folder.path(), key_file(&[3]), &segments));
}

#[test]
fn after_a_rotation_objects_with_wrapped_keys_of_their_own_need_one_call() {
    let (folder, service) = (tempfile::tempdir().unwrap(), Service::new(&[1]));
    let mut older = open(folder.path(), key_file(&[1]));
    let segments = Vec::from_iter((0..5).map(|nth| older.offload(nth, 100)));
    let mut rotator = upgraded(folder.path(), &service);
    rewrap(&mut |task| rotator.perform(task), 0).expect("it answers");
    service.take_calls();
    assert!(are_readable(folder.path(), service.clone(), &segments));
    assert_eq!(service.take_calls(), 1);
}

/// A provider that reports each call, and then waits until the test ends.
struct Hanging(Sender<()>, Receiver<()>);

impl KeyKeeper for Hanging {
    fn generate(&mut self) -> Result<(DataKey, WrappedKey), KeyError> {
        let _ = (self.0.send(()), self.1.recv());
        Err(KeyError::Unavailable)
    }

    fn open(&mut self, _: &WrappedKey) -> Result<DataKey, KeyError> {
        self.generate().map(|(key, _)| key)
    }
}

#[test]
fn a_call_that_never_returns_holds_up_neither_other_tasks_nor_the_end() {
    let folder = tempfile::tempdir().unwrap();
    let ((called, is_called), (_release, released)) = (channel(), channel());
    let mut node = open(folder.path(), Hanging(called, released));
    node.tier.store().submit(1, Task::NewKey).expect("idle");
    is_called.recv().expect("it is called");
    assert_eq!(node.create("a", "content"), Ok(()));
    assert_eq!(node.read("a").as_deref(), Ok("content"));
    drop(node);
}

//! The faults that make an object store lose objects that it has acknowledged, and the records that are
//! needed to check such runs.
//!
//! - A hidden object is missing until it is revealed. If another object has taken its name meanwhile,
//!   it does not come back.
//! - An unmounted store returns errors to the connections that have used it before, as a store in a
//!   folder does in production. New connections see an empty store instead, and what they write
//!   vanishes at the next mount.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use cold::key::{DataKey, KeyError, KeyKeeper, WrappedKey};
use cold::offload::Policy;
use cold::rewrap;
use cold::store::memory::{Faults, Memory};
use cold::store::{Outcome, StoreError, Task};

use super::contents::{Decoded, file_of};
use super::{Inner, KeyRing, MILLISECOND, SimObjectStore};

/// The checker notices within this time that a node has deleted its local copy of a file after reading
/// the store's copy.
///
/// If a second read within this time finds the object changed or missing, the checker keeps its record of the first
/// read. The second read may have come after the deletion, or may concern another part of the file.
const JUDGED_WITHIN_NS: u64 = 200 * MILLISECOND;

/// The additional state of a store that may lose objects.
pub(super) struct Losses {
    pub(super) keys: Rc<RefCell<KeyRing>>,
    pub(super) hidden: BTreeMap<String, Bytes>,
    /// The real store, while an empty store stands in for it.
    pub(super) unmounted: Option<Memory>,
    /// For each node and object of old history, the time of the node's last read and the object's
    /// content at that time.
    pub(super) reads: BTreeMap<(usize, String), (u64, Bytes)>,
    /// The objects of old history that were deleted since the checker last looked.
    pub(super) deleted: Vec<(String, Bytes)>,
    /// The name of the first object that was created or deleted since the checker last looked.
    pub(super) changed: Option<String>,
    pub(super) decoded: Decoded,
}

impl Inner {
    pub(super) const fn losses(&mut self) -> &mut Losses {
        self.losses.as_mut().expect("the store may lose objects")
    }

    pub(super) fn is_unmounted(&self) -> bool {
        (self.losses.as_ref()).is_some_and(|losses| losses.unmounted.is_some())
    }

    pub(super) fn perform_without_faults(&mut self, task: Task) -> Result<Outcome, StoreError> {
        self.store.set_faults(Faults::default());
        let result = self.perform_directly(task);
        self.store.set_faults(self.faults);
        result
    }

    fn object(&self, name: &str) -> Option<Bytes> {
        let mut objects = self.store.objects();
        objects.find_map(|(own, bytes)| (own == name).then(|| bytes.clone()))
    }

    fn put(&mut self, name: String, bytes: Bytes) {
        let pieces = vec![bytes];
        // If another object was created under this name meanwhile, that one is kept.
        let _ = self.perform_without_faults(Task::Create { name, pieces });
    }

    /// Records for the checker which object a node is about to read, create or delete.
    pub(super) fn note(&mut self, node: Option<usize>, task: &Task) {
        if (self.losses.as_ref()).is_none_or(|losses| losses.unmounted.is_some()) {
            return;
        }
        let old = |name: &str| file_of(name).and_then(|_| self.object(name));
        match (task, node) {
            (Task::Get { name, .. }, Some(node)) => {
                let (now, object, key) = (self.now, old(name), (node, name.clone()));
                let reads = &mut self.losses().reads;
                let has_just_changed = reads.get(&key).is_some_and(|(at, seen)| {
                    now <= at + JUDGED_WITHIN_NS && object.as_ref() != Some(seen)
                });
                match object {
                    _ if has_just_changed => {}
                    Some(object) => drop(reads.insert(key, (now, object))),
                    None => drop(reads.remove(&key)),
                }
            }
            (Task::Delete { name }, _) => {
                let deleted = old(name).map(|bytes| (name.clone(), bytes));
                self.losses().deleted.extend(deleted);
                self.losses().changed.get_or_insert_with(|| name.clone());
            }
            (Task::Create { name, .. } | Task::Complete { name, .. }, _)
                if !self.store.has(name) =>
            {
                self.losses().changed.get_or_insert_with(|| name.clone());
            }
            _ => {}
        }
    }

    /// Answers a task for the key provider, if the store uses a key ring.
    pub(super) fn perform_on_key_ring(&self, task: &Task) -> Option<Result<Outcome, StoreError>> {
        let keys = &mut *self.losses.as_ref()?.keys.borrow_mut();
        let key = match task {
            Task::NewKey => keys.generate(),
            Task::OpenKey(wrapped) => {
                open_key(&self.store, keys, wrapped).map(|key| (key, wrapped.clone()))
            }
            _ => return None,
        };
        let outcome = key.map(|(key, wrapped)| Outcome::Key(key, wrapped));
        Some(outcome.map_err(StoreError::from))
    }
}

/// Unwraps an object's key. If that fails, it tries the key's rewrapped forms, as the production client does.
pub(super) fn open_key(
    store: &Memory,
    keys: &mut KeyRing,
    wrapped: &WrappedKey,
) -> Result<DataKey, KeyError> {
    keys.open(wrapped).or_else(|error| {
        let prefix = rewrap::prefix(wrapped);
        let after = store.objects().skip_while(|(name, _)| **name < *prefix);
        let mut forms = after.take_while(|(name, _)| name.starts_with(&prefix));
        let key = forms.find_map(|(_, form)| rewrap::open(form, wrapped, keys).ok());
        key.ok_or(error)
    })
}

impl SimObjectStore {
    /// Creates an empty store that may lose objects.
    pub(crate) fn losing(seed: u64, policy: Policy, keys: &Rc<RefCell<KeyRing>>) -> Self {
        let store = Self::new(seed, (MILLISECOND, 20 * MILLISECOND), None).for_backup(policy);
        store.0.borrow_mut().losses = Some(Losses {
            keys: Rc::clone(keys),
            hidden: BTreeMap::new(),
            unmounted: None,
            reads: BTreeMap::new(),
            deleted: Vec::new(),
            changed: None,
            decoded: Decoded::default(),
        });
        store
    }

    /// Creates another empty store with the same keys and settings.
    pub(crate) fn sibling(&self, seed: u64) -> Self {
        let sibling = Self::losing(seed, self.policy(), &self.keys());
        sibling.set_encrypted(self.is_encrypted());
        sibling
    }

    pub(crate) fn set_encrypted(&self, is_encrypted: bool) {
        self.0.borrow_mut().is_encrypted = is_encrypted;
    }

    pub(crate) fn keys(&self) -> Rc<RefCell<KeyRing>> {
        Rc::clone(&self.0.borrow_mut().losses().keys)
    }

    /// Performs a task of the operator's tools with these keys, without delays or transient faults.
    pub(crate) fn perform_with(
        &self,
        keys: &Rc<RefCell<KeyRing>>,
        task: Task,
    ) -> Result<Outcome, StoreError> {
        let inner = &mut *self.0.borrow_mut();
        let own = std::mem::replace(&mut inner.losses().keys, Rc::clone(keys));
        let result = inner.perform_without_faults(task);
        inner.losses().keys = own;
        result
    }

    /// Discards the requests that dead processes still have in flight.
    pub(crate) fn drop_late_tasks(&self) {
        self.0.borrow_mut().late.clear();
    }

    pub(crate) fn has_identity(&self) -> bool {
        self.0.borrow().store.has(backup::identity::IDENTITY)
    }

    pub(crate) fn lose(&self, name: &str) {
        self.0.borrow_mut().store.lose(name);
    }

    pub(crate) fn damage(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        self.0.borrow_mut().store.damage(name, change);
    }

    /// Exchanges the contents of two objects.
    pub(crate) fn swap(&self, one: &str, other: &str) {
        let inner = &mut *self.0.borrow_mut();
        if let Some((first, second)) = inner.object(one).zip(inner.object(other)) {
            inner.store.damage(one, |bytes| *bytes = second.into());
            inner.store.damage(other, |bytes| *bytes = first.into());
        }
    }

    pub(crate) fn hide(&self, name: &str) {
        let inner = &mut *self.0.borrow_mut();
        if let Some(bytes) = inner.object(name) {
            inner.store.lose(name);
            inner.losses().hidden.insert(name.to_owned(), bytes);
        }
    }

    pub(crate) fn hide_all(&self) {
        let inner = &mut *self.0.borrow_mut();
        if inner.losses().unmounted.is_none() {
            let objects = inner
                .store
                .objects()
                .map(|(name, bytes)| (name.to_owned(), bytes.clone()));
            for (name, bytes) in Vec::from_iter(objects) {
                inner.store.lose(&name);
                inner.losses().hidden.insert(name, bytes);
            }
        }
    }

    pub(crate) fn unmount(&self) {
        let inner = &mut *self.0.borrow_mut();
        if inner.losses().unmounted.is_none() {
            let mut bare = Memory::new();
            bare.now = inner.store.now;
            inner.losses().unmounted = Some(std::mem::replace(&mut inner.store, bare));
        }
    }

    /// Mounts the store again, and brings its hidden objects back.
    pub(crate) fn reveal(&self) {
        let inner = &mut *self.0.borrow_mut();
        if let Some(mut real) = inner.losses().unmounted.take() {
            real.now = inner.store.now;
            real.set_faults(inner.faults);
            inner.store = real;
        }
        for (name, bytes) in std::mem::take(&mut inner.losses().hidden) {
            inner.put(name, bytes);
        }
    }

    pub(crate) fn erase(&self) {
        self.reveal();
        let store = &mut self.0.borrow_mut().store;
        let names = Vec::from_iter(store.objects().map(|(name, _)| name.to_owned()));
        names.iter().for_each(|name| store.lose(name));
    }
}

//! Performs the tasks that generate and unwrap data keys, and keeps the number of calls to a key service low.
//!
//! - With a key file, each object gets a key from the provider. With a key service, the keys of
//!   objects are [derived](crate::key::derived) from a parent key, which is replaced every hour.
//! - Older versions cannot open derived keys. Derived keys are therefore used only if the store has the object
//!   `identity`. A cluster creates that object once all its nodes are new enough.
//! - A key rotation finds a parent key only through a stored object that uses it. A parent key is
//!   therefore replaced early if no object has been stored with it for some minutes.
//! - The provider runs on a thread of its own, so a provider that hangs delays no other task.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Mutex as Turn;
use tokio::time::{Instant, timeout};

use super::backend::Backend;
use super::deadline::locked;
use super::{IDENTITY, Outcome, StoreError, Task};
use crate::key::{DataKey, KeyError, KeyKeeper, WrappedKey, derived};
use crate::object::read_head;
use crate::rewrap;

/// The time for which a key from a key service is used without calling the service again.
const LIFETIME: Duration = Duration::from_secs(3_600);

/// The time for which a parent key stays in use after an object was last stored with a key derived from it.
const AFTER_STORED: Duration = Duration::from_secs(300);

/// The time for which a new parent key stays in use if no object has been stored with it yet.
const BEFORE_STORED: Duration = Duration::from_secs(30);

/// The time for which a task waits for the provider, including the time spent behind earlier calls.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of unwrapped keys that are kept.
const OPENED_MAX: usize = 4_096;

pub(super) struct Keys {
    provider: Option<Arc<Turn<Cached>>>,
    is_service: bool,
    opened: Opened,
    parent: Mutex<Option<Parent>>,
    /// A lock that is held while a new parent key is generated. The value is true once the object `identity` has been
    /// found in the store, which allows derived keys.
    renewal: Turn<bool>,
}

/// The key from which the keys of new objects are derived.
struct Parent {
    key: DataKey,
    wrapped: WrappedKey,
    made: Instant,
    until: Instant,
}

impl Keys {
    pub(super) fn new(provider: Option<Box<dyn KeyKeeper>>) -> Self {
        let is_service = provider
            .as_ref()
            .is_some_and(|provider| provider.is_service());
        let opened = Opened(is_service.then(|| Arc::new(Mutex::new(Cache::new(OPENED_MAX)))));
        let cached = |provider| Cached(provider, opened.clone());
        Self {
            provider: provider.map(|provider| Arc::new(Turn::new(cached(provider)))),
            is_service,
            opened,
            parent: Mutex::new(None),
            renewal: Turn::new(false),
        }
    }

    /// Returns a key for one new object.
    pub(super) async fn generate(
        &self,
        store: &Backend,
    ) -> Result<(DataKey, WrappedKey), StoreError> {
        if !self.is_service {
            return Ok(self.call(Cached::generate).await?);
        }
        let turn = timeout(PROVIDER_TIMEOUT, self.renewal.lock()).await;
        let mut may_derive = turn.map_err(|_| KeyError::Unavailable)?;
        if let Some(key) = self.derive(Instant::now()) {
            return Ok(key);
        }
        if !*may_derive {
            let name = IDENTITY.to_owned();
            *may_derive = store.perform(Task::Head { name }).await.is_ok();
        }
        let (key, wrapped) = self.call(Cached::generate).await?;
        // If derived keys are not allowed yet, or the wrapped key leaves no room for a salt, the
        // new key is used directly for this one object.
        let Some(first) = derived::generate(&key, &wrapped).filter(|_| *may_derive) else {
            return Ok((key, wrapped));
        };
        let made = Instant::now();
        *locked(&self.parent) = Some(Parent {
            key,
            wrapped,
            made,
            until: made + BEFORE_STORED,
        });
        Ok(first)
    }

    fn derive(&self, now: Instant) -> Option<(DataKey, WrappedKey)> {
        let parent = locked(&self.parent);
        let parent = parent.as_ref().filter(|parent| now < parent.until)?;
        derived::generate(&parent.key, &parent.wrapped)
    }

    /// Records that an object was stored. `start` is the beginning of the object, which contains its wrapped key.
    pub(super) fn stored(&self, start: &[u8]) {
        self.stored_at(start, Instant::now());
    }

    fn stored_at(&self, start: &[u8], now: Instant) {
        if let Some(parent) = locked(&self.parent).as_mut()
            && let Some(wrapped) = read_head(start).ok().and_then(|head| head.key)
            && derived::parent_of(&wrapped) == parent.wrapped
        {
            parent.until = (now + AFTER_STORED).min(parent.made + LIFETIME);
        }
    }

    /// Returns an object's key, from its own wrapped key or from a rewrapped form.
    pub(super) async fn open(
        &self,
        store: &Backend,
        wrapped: &WrappedKey,
    ) -> Result<DataKey, StoreError> {
        let parent = derived::parent_of(wrapped);
        if let Some(key) = self.opened.get(&parent, Instant::now()) {
            return Ok(derived::open(key, wrapped));
        }
        // With a key service, try the rewrapped keys first. One rotation encrypts them all with the
        // same key, so a single call to the service opens many of them.
        let mut rewrapped = None;
        if self.is_service {
            match self.open_rewrapped(store, &parent).await {
                Ok(Some(key)) => return Ok(derived::open(key, wrapped)),
                other => rewrapped = Some(other),
            }
        }
        let own = parent.clone();
        let key = match (self.call(move |it| it.open(&own)).await, rewrapped) {
            (Ok(key), _) => key,
            (Err(failed @ KeyError::NoKeeper), _) => return Err(failed.into()),
            (Err(failed), Some(rewrapped)) => rewrapped?.ok_or(failed)?,
            (Err(failed), None) => self.open_rewrapped(store, &parent).await?.ok_or(failed)?,
        };
        Ok(derived::open(key, wrapped))
    }

    /// Tries the rewrapped forms of a key, the newest first. Returns `None` if none can be opened.
    async fn open_rewrapped(
        &self,
        store: &Backend,
        original: &WrappedKey,
    ) -> Result<Option<DataKey>, StoreError> {
        let mut without_key = Ok(None);
        let (prefix, after) = (rewrap::prefix(original), String::new());
        let Outcome::Listed(mut listed, _) = store.perform(Task::List { prefix, after }).await?
        else {
            return without_key;
        };
        listed.sort_by_key(|object| std::cmp::Reverse(object.written));
        for object in listed {
            let get = rewrap::beginning(&object.name, rewrap::BYTES_MAX);
            let Outcome::Bytes(bytes) = store.perform(get).await? else {
                continue;
            };
            let original = original.clone();
            let open = move |provider: &mut Cached| {
                let key = rewrap::open(&bytes, &original, provider)?;
                provider.1.insert(&original, &key);
                Ok(key)
            };
            match self.call(open).await {
                Ok(key) => return Ok(Some(key)),
                Err(KeyError::Unavailable) => without_key = Err(KeyError::Unavailable.into()),
                Err(_) => {}
            }
        }
        without_key
    }

    /// Calls the provider on another thread. A call that hangs keeps the lock, so no other call
    /// starts.
    async fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut Cached) -> Result<T, KeyError> + Send + 'static,
    ) -> Result<T, KeyError> {
        let provider = self.provider.clone().ok_or(KeyError::NoKeeper)?;
        let in_turn = async {
            let mut provider = provider.lock_owned().await;
            tokio::task::spawn_blocking(move || call(&mut provider)).await
        };
        match timeout(PROVIDER_TIMEOUT, in_turn).await {
            Ok(Ok(result)) => result,
            _ => Err(KeyError::Unavailable),
        }
    }
}

type Cache = quick_cache::unsync::Cache<Vec<u8>, (DataKey, Instant)>;

/// A cache of the keys that a key service has unwrapped recently. Keys from a key file are not cached, so that a change
/// of the file takes effect at once.
#[derive(Clone)]
struct Opened(Option<Arc<Mutex<Cache>>>);

impl Opened {
    fn get(&self, wrapped: &WrappedKey, now: Instant) -> Option<DataKey> {
        let (key, since) = locked(self.0.as_ref()?).get(&wrapped.0)?.clone();
        (now < since + LIFETIME).then_some(key)
    }

    fn insert(&self, wrapped: &WrappedKey, key: &DataKey) {
        if let Some(cache) = &self.0 {
            locked(cache).insert(wrapped.0.clone(), (key.clone(), Instant::now()));
        }
    }
}

/// A key provider together with its cache of unwrapped keys. It also opens derived keys.
struct Cached(Box<dyn KeyKeeper>, Opened);

impl KeyKeeper for Cached {
    fn generate(&mut self) -> Result<(DataKey, WrappedKey), KeyError> {
        let generated = self.0.generate();
        generated.inspect(|(key, wrapped)| self.1.insert(wrapped, key))
    }

    fn open(&mut self, wrapped: &WrappedKey) -> Result<DataKey, KeyError> {
        let parent = derived::parent_of(wrapped);
        let key = match self.1.get(&parent, Instant::now()) {
            Some(key) => key,
            None => (self.0.open(&parent)).inspect(|key| self.1.insert(&parent, key))?,
        };
        Ok(derived::open(key, wrapped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::{ContentHash, Segment};
    use crate::object::Encoder;

    fn start_of(key: &DataKey, wrapped: &WrappedKey) -> bytes::Bytes {
        let segment = Segment {
            group: 1,
            first: 1,
            last: 1,
            bytes: 0,
            hash: ContentHash::of(&[]),
            copy: 0,
        };
        let pieces = Encoder::new(&segment, Some((key, wrapped))).finish();
        pieces[0].clone()
    }

    #[test]
    fn a_parent_key_lasts_only_while_objects_are_stored_with_it_and_at_most_an_hour() {
        let (keys, made) = (Keys::new(None), Instant::now());
        *locked(&keys.parent) = Some(Parent {
            key: DataKey([1; 32]),
            wrapped: WrappedKey(b"parent".to_vec()),
            made,
            until: made + BEFORE_STORED,
        });
        let other = derived::generate(&DataKey([2; 32]), &WrappedKey(b"other".to_vec()));
        let (key, wrapped) = other.unwrap();
        keys.stored_at(&start_of(&key, &wrapped), made);
        assert!(keys.derive(made + BEFORE_STORED).is_none());
        let mut now = made;
        while let Some((key, wrapped)) = keys.derive(now) {
            keys.stored_at(&start_of(&key, &wrapped), now);
            assert!(keys.derive(now + AFTER_STORED).is_none());
            now += Duration::from_secs(60);
        }
        assert_eq!(now, made + LIFETIME);
    }

    #[test]
    fn an_unwrapped_key_is_forgotten_after_an_hour() {
        let opened = Opened(Some(Arc::new(Mutex::new(Cache::new(OPENED_MAX)))));
        let (key, wrapped, before) = (DataKey([1; 32]), WrappedKey(vec![7]), Instant::now());
        opened.insert(&wrapped, &key);
        assert_eq!(opened.get(&wrapped, before), Some(key));
        assert_eq!(opened.get(&wrapped, Instant::now() + LIFETIME), None);
    }
}

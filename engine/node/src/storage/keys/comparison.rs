//! Compares a node's keys with those of its peers, by unwrapping a *sample* from each peer, which
//! is a data key that the peer has wrapped.
//!
//! The key provider may block, so it runs on a thread of its own, and core 0 only hands it work.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread;

use cold::key::{FileKeeper, KeyError, KeyKeeper, WrappedKey};
use machine::ids::NodeId;
use shard::peers::encryption::{Encryption, Samples};

use crate::config::error::EngineError;
use crate::storage::keys::FolderKeys;

/// If a key service fails to unwrap a peer's sample key, it is called again after this many rounds. A round lasts one
/// second.
const RETRY_ROUNDS: u64 = 60;

/// This node's wrapped sample key, and the peers whose sample keys it cannot unwrap.
type Findings = (Vec<u8>, BTreeSet<NodeId>);

/// A node's encryption setup, from which each of its cores gets its settings.
#[derive(Clone, Debug)]
pub(crate) struct NodeEncryption {
    of_disk: bool,
    is_optional: bool,
    /// The input of the comparing thread, if the node has keys. The thread ends with the last clone.
    samples: Option<SyncSender<Samples>>,
    findings: Arc<Mutex<Option<Findings>>>,
}

impl NodeEncryption {
    /// Starts the comparing thread if the node has keys. The thread compares the keys that encrypt the
    /// object store, because every node must be able to read the objects there.
    pub(crate) fn start(
        keys: Option<&FolderKeys>,
        cold_keys: Option<FileKeeper>,
        is_optional: bool,
    ) -> Result<Self, EngineError> {
        let comparer = match (cold_keys, keys) {
            (Some(key_provider), _) => Some(Comparer::new(Box::new(key_provider), true)),
            (None, Some(keys)) => {
                let provider = keys.provider();
                let is_file = provider.is_file();
                Some(Comparer::new(Box::new(provider), is_file))
            }
            (None, None) => None,
        };
        let findings = Arc::default();
        let samples = comparer.map(|comparer| comparer.spawn(Arc::clone(&findings)));
        let failed = |source| EngineError::Start { core: 0, source };
        Ok(Self {
            of_disk: keys.is_some(),
            is_optional,
            samples: samples.transpose().map_err(failed)?,
            findings,
        })
    }

    pub(crate) fn of_core(self, core: u16) -> Encryption {
        let mut encryption = Encryption::default();
        encryption.of_disk = self.of_disk;
        encryption.of_objects = self.samples.is_some();
        encryption.is_optional = self.is_optional;
        if let Some(sender) = self.samples.filter(|_| core == 0) {
            let findings = self.findings;
            encryption.compare = Some(Box::new(move |samples| {
                // If the thread is still busy, it gets the samples of a later round.
                let _ = sender.try_send(samples);
                findings.try_lock().ok()?.take()
            }));
        }
        encryption
    }
}

struct Comparer {
    key_provider: Box<dyn KeyKeeper>,
    /// True if the keys are in a file. The samples are then unwrapped again in every round, so that
    /// changes of the file are noticed. A key service is called only once for each sample, because its
    /// calls are slow and cost money.
    is_file: bool,
    round: u64,
    own: Vec<u8>,
    /// The last sample of each peer, and the error with which unwrapping it failed.
    tried: BTreeMap<NodeId, (Vec<u8>, Option<KeyError>)>,
}

impl Comparer {
    fn new(key_provider: Box<dyn KeyKeeper>, is_file: bool) -> Self {
        Self {
            key_provider,
            is_file,
            round: 0,
            own: Vec::new(),
            tried: BTreeMap::new(),
        }
    }

    fn spawn(mut self, findings: Arc<Mutex<Option<Findings>>>) -> io::Result<SyncSender<Samples>> {
        let (sender, rounds) = sync_channel(1);
        let thread = thread::Builder::new().name("quorate-keys".to_owned());
        thread.spawn(move || {
            for samples in rounds {
                let found = self.compare(samples);
                if let Ok(mut findings) = findings.lock() {
                    *findings = Some(found);
                }
            }
        })?;
        Ok(sender)
    }

    fn compare(&mut self, samples: Samples) -> Findings {
        let retries = self.round.is_multiple_of(RETRY_ROUNDS);
        self.round += 1;
        if (self.is_file || retries && self.own.is_empty())
            && let Ok((_, wrapped)) = self.key_provider.generate()
        {
            self.own = wrapped.0;
        }
        let mut before = std::mem::take(&mut self.tried);
        for (node, sample) in samples {
            let error = match before.remove(&node) {
                Some((tried, error))
                    if !self.is_file && tried == sample && !(retries && error.is_some()) =>
                {
                    error
                }
                _ => self.key_provider.open(&WrappedKey(sample.clone())).err(),
            };
            self.tried.insert(node, (sample, error));
        }
        // An unavailable key service does not show that the keys differ, so it does not count as a
        // refusal.
        let tried = self.tried.iter();
        let refused =
            tried.filter(|(_, (_, error))| !matches!(error, None | Some(KeyError::Unavailable)));
        (self.own.clone(), refused.map(|(node, _)| *node).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use cold::key::DataKey;

    use super::*;

    /// A key service that counts its calls. It is unavailable for the sample `away`, and refuses the sample `other`.
    struct Service(Arc<AtomicU32>);

    impl KeyKeeper for Service {
        fn generate(&mut self) -> Result<(DataKey, WrappedKey), KeyError> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Ok((DataKey([0; 32]), WrappedKey(b"own".to_vec())))
        }

        fn open(&mut self, wrapped: &WrappedKey) -> Result<DataKey, KeyError> {
            self.0.fetch_add(1, Ordering::Relaxed);
            match &wrapped.0[..] {
                b"away" => Err(KeyError::Unavailable),
                b"other" => Err(KeyError::Damaged),
                _ => Ok(DataKey([0; 32])),
            }
        }
    }

    #[test]
    fn a_key_service_is_asked_again_only_about_failures_and_its_outage_is_no_difference() {
        let calls = Arc::new(AtomicU32::new(0));
        let mut comparer = Comparer::new(Box::new(Service(Arc::clone(&calls))), false);
        let samples = (2..)
            .map(NodeId)
            .zip(["same", "away", "other"].map(Vec::from));
        let samples: Samples = samples.collect();
        for round in 0..2 * RETRY_ROUNDS {
            let found = comparer.compare(samples.clone());
            assert_eq!(found, (b"own".to_vec(), [NodeId(4)].into()));
            let expected = if round < RETRY_ROUNDS { 4 } else { 6 };
            assert_eq!(calls.load(Ordering::Relaxed), expected, "round {round}");
        }
    }
}

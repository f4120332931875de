//! Tracks the token holders that are locked out by the token files of other nodes.
//!
//! The node keeps each peer's last list in its data folder, so a holder stays locked out while that peer is down.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use engine::revocations::{Refusals, RevocationFile, Revocations};
use engine::{EngineError, Holder};

pub(super) struct PeerRefusals {
    shared: Revocations,
    file: RevocationFile,
    state: Mutex<State>,
}

struct State {
    written: Refusals,
    /// For each refused holder, one peer that refuses it.
    peers: BTreeMap<Holder, u32>,
}

impl PeerRefusals {
    pub(super) fn open(folder: &Path, shared: Revocations) -> io::Result<Self> {
        let parse = |text: &str| match text {
            "" => Ok(Refusals::new()),
            _ => serde_json::from_str(text),
        };
        let (file, written) =
            RevocationFile::open(folder, "refused-holders", parse).map_err(io::Error::other)?;
        shared.recall_refusals(written.clone());
        let peers = BTreeMap::new();
        Ok(Self {
            shared,
            file,
            state: Mutex::new(State { written, peers }),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends the node's own list of refused holders to its peers, and adopts their lists. The peers' lists take effect
    /// even if they cannot be saved.
    pub(super) fn exchange(&self, own: BTreeSet<String>) -> Result<(), EngineError> {
        let mut refusals = self.shared.exchange_refusals(own);
        refusals.retain(|_, names| !names.is_empty());
        let peers = refusals.iter().flat_map(|(peer, names)| {
            (names.iter()).filter_map(move |name| Some((name.parse::<Holder>().ok()?, *peer)))
        });
        self.state().peers = peers.collect();
        if self.state().written != refusals {
            let text = serde_json::to_string(&refusals).expect("its keys are numbers");
            self.file.replace(&text)?;
            self.state().written = refusals;
        }
        Ok(())
    }

    /// Returns a peer whose file refuses this holder.
    pub(super) fn refusing(&self, holder: &Holder) -> Option<u32> {
        self.state().peers.get(holder).copied()
    }
}

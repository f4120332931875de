//! The revocations that a node offers to its peers and takes from them: certificates of the cluster and of regions,
//! and tokens.
//!
//! Revocations only ever grow, so nodes agree by taking the union of their lists, and need no consensus. A token file
//! may also *refuse* all tokens of a holder (the party to whom tokens are issued). Unlike a revocation, a refusal can
//! be undone. So each node offers only its own refusals, and stores each peer's separately.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use machine::ids::NodeId;
use net::tls::revoked::Revoked;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::network::tls::Tls;

const PAGE_BYTES: usize = 256 << 10;

/// The SHA-256 hashes of revoked tokens.
pub type RevokedTokens = BTreeSet<[u8; 32]>;

/// The holders whose tokens each peer refuses, by the peer's id.
pub type Refusals = BTreeMap<u32, BTreeSet<String>>;

/// All revocations of a node, as its peers get them.
#[derive(Serialize, Deserialize)]
struct Document {
    /// The lists of the cluster's and of the regions' certificates, in the format of `revoked.txt`.
    certificates: [String; 2],
    tokens: RevokedTokens,
    /// The holders that the node's own token file refuses, or `None` until the node has read that file.
    refused: Option<BTreeSet<String>>,
}

#[derive(Debug, Default)]
struct State {
    /// The revoked tokens, once the node's HTTP API accepts tokens.
    tokens: Option<RevokedTokens>,
    refused: Option<BTreeSet<String>>,
    /// The number of times that `refused` has changed.
    changes: usize,
    of_peers: Refusals,
    /// The number of revocations and of changes in `document`, once that exists.
    published: Option<usize>,
    document: Vec<u8>,
    hash: [u8; 16],
}

/// A node's revocations. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Revocations {
    certificates: [Option<Tls>; 2],
    state: Arc<Mutex<State>>,
}

impl Revocations {
    /// Returns a clone that also covers the cluster's and the regions' certificates.
    pub(crate) fn with_certificates(
        &self,
        of_cluster: Option<&Tls>,
        of_region: Option<&Tls>,
    ) -> Self {
        Self {
            certificates: [of_cluster.cloned(), of_region.cloned()],
            state: Arc::clone(&self.state),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Merges two sets of revoked tokens in both directions: `own`, and the node's set.
    pub fn exchange_tokens(&self, own: &mut RevokedTokens) {
        let mut state = self.state();
        let tokens = state.tokens.get_or_insert_default();
        if tokens != own {
            tokens.append(own);
            own.clone_from(tokens);
        }
    }

    /// Tells the peers which holders this node refuses, and returns the holders that the peers refuse.
    #[must_use]
    pub fn exchange_refusals(&self, own: BTreeSet<String>) -> Refusals {
        let mut state = self.state();
        if state.refused.as_ref() != Some(&own) {
            state.refused = Some(own);
            state.changes += 1;
        }
        state.of_peers.clone()
    }

    /// Adds the refusals that the node has stored on its disk. They apply to the peers that have not answered since the
    /// node started.
    pub fn recall_refusals(&self, remembered: Refusals) {
        let of_peers = &mut self.state().of_peers;
        for (peer, refused) in remembered {
            of_peers.entry(peer).or_insert(refused);
        }
    }

    /// Forgets the refusals of all nodes but these.
    pub(crate) fn keep_refusals_of(&self, peers: &[NodeId]) {
        (self.state().of_peers).retain(|peer, _| peers.contains(&NodeId(*peer)));
    }

    /// Returns whether the node accepts any credential that can be revoked.
    pub(crate) fn are_in_use(&self) -> bool {
        self.certificates.iter().any(Option::is_some) || self.state().tokens.is_some()
    }

    /// Rebuilds the encoded list of revocations that peers fetch, if it has changed.
    pub(crate) fn publish(&self) {
        let certificates = self.certificates.iter().flatten();
        let count: usize = certificates.map(|tls| tls.credentials().revoked()).sum();
        let state = self.state();
        let count = count + state.changes + state.tokens.as_ref().map_or(0, BTreeSet::len);
        if state.published == Some(count) {
            return;
        }
        let tokens = state.tokens.clone().unwrap_or_default();
        let refused = state.refused.clone();
        // A core reads the state, and must not wait for the encoding.
        drop(state);
        let list = |tls: &Tls| tls.credentials().revocation_list().to_string();
        let certificates = self.certificates.each_ref();
        let certificates = certificates.map(|tls| tls.as_ref().map(list).unwrap_or_default());
        let document = serde_json::to_vec(&Document {
            certificates,
            tokens,
            refused,
        });
        let document = document.expect("strings and numbers always serialize");
        let (hash, mut state) = (hash_of(&document), self.state());
        (state.published, state.document, state.hash) = (Some(count), document, hash);
    }

    /// Returns the document's hash as page 0, and its bytes in the following pages. Further pages are empty.
    pub(crate) fn page(&self, number: u32) -> Vec<u8> {
        let state = self.state();
        match (number as usize).checked_sub(1) {
            None => state.hash.to_vec(),
            Some(index) => (state.document.chunks(PAGE_BYTES).nth(index))
                .unwrap_or_default()
                .to_vec(),
        }
    }

    /// Adds the revocations in a peer's document. Returns `None` if the document is malformed or does not match the
    /// hash.
    pub(crate) fn take(&self, peer: NodeId, document: &[u8], hash: &[u8]) -> Option<()> {
        (hash_of(document) == hash).then_some(())?;
        let mut document: Document = serde_json::from_slice(document).ok()?;
        for (tls, list) in self.certificates.iter().zip(&document.certificates) {
            let list: Revoked = list.parse().ok()?;
            if let Some(tls) = tls {
                tls.credentials().revoke(list);
            }
        }
        let mut state = self.state();
        if let Some(tokens) = &mut state.tokens {
            tokens.append(&mut document.tokens);
        }
        (state.of_peers).extend(document.refused.map(|refused| (peer.0, refused)));
        Some(())
    }
}

fn hash_of(document: &[u8]) -> [u8; 16] {
    xxh3_128(document).to_le_bytes()
}

#[test]
fn a_document_of_several_pages_arrives_whole_or_not_at_all() {
    let token = |number: u16| std::array::from_fn(|at| number.to_le_bytes()[at % 2]);
    let (sender, receiver) = (Revocations::default(), Revocations::default());
    let mut own = RevokedTokens::from([token(9_000)]);
    receiver.exchange_tokens(&mut own);
    sender.exchange_tokens(&mut (0..9_000).map(token).collect());
    sender.publish();
    let pages = (1..).map(|number| sender.page(number));
    let pages = Vec::from_iter(pages.take_while(|page| !page.is_empty()));
    assert!(pages.len() > 1);
    assert_eq!(
        receiver.take(NodeId(1), &pages[1..].concat(), &sender.page(0)),
        None
    );
    assert_eq!(receiver.take(NodeId(1), b"{", &hash_of(b"{")), None);
    assert_eq!(
        receiver.take(NodeId(1), &pages.concat(), &sender.page(0)),
        Some(())
    );
    receiver.exchange_tokens(&mut own);
    assert_eq!(own, RevokedTokens::from_iter((0..=9_000).map(token)));
}

#[test]
fn a_peers_refusals_hold_until_it_takes_them_back_or_leaves() {
    let (sender, receiver) = (Revocations::default(), Revocations::default());
    let shop = || BTreeSet::from(["client/shop".to_owned()]);
    let passed = |own: Option<BTreeSet<String>>| {
        drop(own.map(|own| sender.exchange_refusals(own)));
        sender.publish();
        let taken = receiver.take(NodeId(1), &sender.page(1), &sender.page(0));
        assert_eq!(taken, Some(()));
        receiver.exchange_refusals(BTreeSet::new())
    };
    receiver.recall_refusals(Refusals::from([(1, shop())]));
    assert_eq!(passed(None)[&1], shop());
    assert!(passed(Some(BTreeSet::new()))[&1].is_empty());
    assert_eq!(passed(Some(shop()))[&1], shop());
    receiver.keep_refusals_of(&[NodeId(2)]);
    assert!(receiver.exchange_refusals(BTreeSet::new()).is_empty());
}

//! Wraps the node's byte-level client, and adds the calls that are specific to the ledger.

mod amendments;
mod cut;
mod directory;

use std::ops::{Deref, DerefMut};

use bytes::Bytes;
use machine::ids::GroupId;
use node::client::discovery::Discovery;
pub use node::client::{ClientError, discovery, log_reader, members};
use node::config::Layout;
use node::network::tls::Tls;

/// A blocking client that sends one request at a time to a group's leader. It has all methods of [`node::Client`], and
/// adds those that read a ledger's changes, directory and consistent cuts.
#[derive(Debug)]
pub struct Client(node::Client);

impl Client {
    /// Creates a client with a unique `identity`. It connects when the first request is sent.
    #[must_use]
    pub fn new(layout: Layout, identity: u128) -> Self {
        Self(node::Client::new(layout, identity))
    }

    /// Creates a client for a cluster that has been discovered; see [`node::Client::discovered`].
    #[must_use]
    pub fn discovered(discovery: Discovery, identity: u128) -> Self {
        Self(node::Client::discovered(discovery, identity))
    }

    /// Makes the client connect over TLS with these certificates.
    #[must_use]
    pub fn with_tls(self, tls: Tls) -> Self {
        Self(self.0.with_tls(tls))
    }

    /// Executes an operation in a group, and returns the reply; see [`node::Client::request`].
    ///
    /// # Errors
    /// Returns a `ClientError` if the request is refused or gets no result in time.
    pub fn request(
        &mut self,
        group: GroupId,
        operation: u8,
        body: impl Into<Bytes>,
    ) -> Result<Bytes, ClientError> {
        self.0.request(group, operation, body)
    }
}

impl From<node::Client> for Client {
    fn from(client: node::Client) -> Self {
        Self(client)
    }
}

impl Deref for Client {
    type Target = node::Client;

    fn deref(&self) -> &node::Client {
        &self.0
    }
}

impl DerefMut for Client {
    fn deref_mut(&mut self) -> &mut node::Client {
        &mut self.0
    }
}

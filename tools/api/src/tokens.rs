//! Verifies bearer tokens, and keeps reloading the token file, the server certificate and the identity provider's
//! keys.
//!
//! - Only a request whose token has an unknown key waits for the identity provider.
//! - While the token file cannot be used, every token is refused, because the file may revoke any of them.
//! - If a new certificate or key set cannot be used, the old one stays in force, and the problem is reported until it
//!   is fixed.
//! - A token that the node has once read as revoked stays revoked, whatever the file says later.
//! - A holder is refused while the file of any node of the cluster refuses it.

mod certificate;
mod claims;
pub mod file;
mod pauses;
pub(crate) mod provider;
mod purpose;
mod refusals;
mod signatures;

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use std::{fmt, io};

use engine::clock::SystemClock;
use engine::revocations::{RevocationFile, Revocations};
use engine::{Holder, Server};
use net::tls::handshake::Handshake;
use rustls::ServerConfig;

use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use self::certificate::Certificate;
use self::file::{Digest, Grant, TokenFile};
use self::pauses::Pauses;
use self::provider::KeySet;
use self::refusals::PeerRefusals;
use crate::problem::{Problem, UNAUTHORIZED, UNAVAILABLE};

const READ_EVERY: Duration = Duration::from_secs(1);
/// The number of consecutive failed reads after which the token file counts as unusable. One failure is tolerated,
/// because the file is briefly incomplete while `cp` overwrites it.
const FAILED_READS_MAX: u8 = 2;
const VERIFIED_MAX: usize = 10_000;
/// The longest time for which a request waits for new keys.
const KEYS_WAIT_MAX: Duration = Duration::from_secs(4);
const UNKNOWN_TOKEN: &str =
    "the token is unknown or revoked; `quorate cert token add` makes a new one";
pub(crate) const UNKNOWN_KEY: &str = "the token is not signed with a key of the identity provider, or its algorithm is not supported";

type Report = dyn Fn(&[String], bool) + Send + Sync;

/// The bearer tokens that an [`Api`](crate::Api) accepts, and how their transport from the client is protected.
pub struct Tokens {
    path: PathBuf,
    transport: Transport,
    report: Box<Report>,
    state: Mutex<State>,
    /// The file in which the node keeps the hashes of the revoked tokens.
    remembered: Mutex<Option<RevocationFile>>,
    /// The revocations that the node exchanges with its peers.
    shared: OnceLock<Revocations>,
    of_peers: OnceLock<PeerRefusals>,
    fetched: Notify,
}

#[derive(Debug)]
enum Transport {
    /// TLS with the node's own certificate or, if the node has none, plain HTTP on the loopback only.
    OfNode,
    Certificate(PathBuf),
    Proxy,
}

/// The inputs that are reloaded periodically.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Input {
    File,
    Certificate,
    Keys,
    Revocations,
}

#[derive(Default)]
struct State {
    file: TokenFile,
    /// The text from which `file` was parsed.
    text: String,
    failed_reads: u8,
    /// The hashes of the tokens that any version of the file has revoked.
    revoked: BTreeSet<Digest>,
    certificate: Option<Certificate>,
    keys: Option<Arc<KeySet>>,
    wants_keys: bool,
    /// The time at which the last successful fetch of the keys began.
    keys_as_of: Option<Instant>,
    /// The time before which the keys are not fetched again.
    paused_until: Option<Instant>,
    /// A cache of the provider's tokens whose signatures were verified with the current keys.
    verified: BTreeMap<Digest, Grant>,
    failures: BTreeMap<Input, String>,
    /// The problems that have already been logged.
    logged: Vec<String>,
}

impl State {
    fn set_keys(&mut self, keys: Option<KeySet>) {
        if self.keys.as_deref() != keys.as_ref() {
            self.keys = keys.map(Arc::new);
            self.verified.clear();
        }
    }

    fn set_file(&mut self, text: String, file: TokenFile) {
        if self.file.provider != file.provider {
            self.set_keys(
                self.keys
                    .as_ref()
                    .zip(file.provider.as_ref())
                    .map(|(keys, provider)| keys.under(provider)),
            );
            self.failures.remove(&Input::Keys);
        }
        log::info!(
            "the HTTP API has taken a changed file, which lists {} tokens",
            file.own.len()
        );
        self.revoked.extend(&file.revoked);
        (self.text, self.file) = (text, file);
    }

    const fn lacks_file(&self) -> bool {
        self.failed_reads >= FAILED_READS_MAX
    }

    /// Returns the current problems, and whether they make valid requests fail.
    fn troubles(&self) -> (Vec<String>, bool) {
        let lacks_keys = self.keys.is_none() && self.failures.contains_key(&Input::Keys);
        let failures = self.failures.iter().map(|(input, error)| match input {
            Input::File if self.lacks_file() => {
                format!("the HTTP API refuses all tokens, because it cannot use {error}")
            }
            Input::Revocations => format!("the node cannot remember its revoked tokens: {error}"),
            Input::Keys if lacks_keys => {
                format!("the HTTP API refuses the provider's tokens, because it cannot use {error}")
            }
            _ => format!(
                "the HTTP API goes on with what it had before, because it cannot use {error}"
            ),
        });
        let own = self.certificate.as_ref();
        let emptied = self.keys.as_deref().and_then(KeySet::trouble);
        let refuses = self.lacks_file() || lacks_keys || emptied.is_some();
        let others = emptied
            .into_iter()
            .chain(own.and_then(Certificate::trouble));
        (
            failures.chain(others).collect(),
            refuses || own.is_some_and(|own| !own.is_valid()),
        )
    }
}

/// Adds the name of a file or an address to an error.
fn failure(origin: impl fmt::Display, cause: impl fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{origin}: {cause}"))
}

/// Reads one of the files that the API keeps reloading.
fn read_text(path: &Path, bytes_max: u64) -> io::Result<String> {
    let read = || {
        let about = path.metadata()?;
        let cause = match () {
            () if !about.is_file() => {
                "it must be a regular file, because it is read again and again"
            }
            () if about.nlink() == 0 => {
                "it was replaced, but the old one is still mounted; mount its folder instead"
            }
            () if about.mode() & 0o002 != 0 => "every user may change it; chmod o-w it",
            () => return engine::config::text::read(path, bytes_max),
        };
        Err(io::Error::other(cause))
    };
    read().map_err(|error| failure(path.display(), error))
}

impl Tokens {
    /// Reads a file of tokens, which `docs/reference/tokens.md` describes. A running API follows its changes.
    ///
    /// # Errors
    /// Fails if that file, or a file of keys that it names, cannot be used.
    pub fn open(path: &Path) -> io::Result<Self> {
        let text = read_text(path, file::BYTES_MAX)?;
        let file = TokenFile::parse(&text).map_err(|cause| failure(path.display(), cause))?;
        let mut state = State {
            revoked: file.revoked.clone(),
            file,
            text,
            ..State::default()
        };
        let local = state
            .file
            .provider
            .as_ref()
            .filter(|provider| !provider.is_remote());
        state.set_keys(local.map(|provider| provider.read_keys(path)).transpose()?);
        Ok(Self {
            path: path.to_owned(),
            transport: Transport::OfNode,
            report: Box::new(|_, _| {}),
            state: Mutex::new(state),
            remembered: Mutex::default(),
            shared: OnceLock::new(),
            of_peers: OnceLock::new(),
            fetched: Notify::new(),
        })
    }

    /// Serves TLS with the ordinary server certificate in this folder, and follows its renewals.
    ///
    /// # Errors
    /// Fails if the folder has no certificate with its key.
    pub fn with_certificate(self, folder: &Path) -> io::Result<Self> {
        self.state().certificate = Some(certificate::read(folder)?);
        Ok(Self {
            transport: Transport::Certificate(folder.to_owned()),
            ..self
        })
    }

    /// Serves plain HTTP at any address, because a proxy ends TLS and the network behind it is trusted.
    #[must_use]
    pub fn behind_proxy(self) -> Self {
        Self {
            transport: Transport::Proxy,
            ..self
        }
    }

    /// Calls `report` every second with the current problems, and with whether they make valid requests fail.
    #[must_use]
    pub fn reporting(self, report: impl Fn(&[String], bool) + Send + Sync + 'static) -> Self {
        Self {
            report: Box::new(report),
            ..self
        }
    }

    /// Returns the scheme of the API's address, unless that depends on the node's TLS.
    #[must_use]
    pub fn scheme(&self) -> Option<&'static str> {
        match self.transport {
            Transport::OfNode => None,
            Transport::Certificate(_) => Some("https"),
            Transport::Proxy => Some("http"),
        }
    }

    pub(crate) fn may_cross_network(&self) -> bool {
        !matches!(self.transport, Transport::OfNode)
    }

    /// Returns the TLS configuration for one connection, or `None` for plain HTTP. A node with TLS passes its `handshake`.
    pub(crate) fn tls_config(&self, handshake: Option<&Handshake>) -> Option<Arc<ServerConfig>> {
        let own = match self.transport {
            Transport::OfNode => Arc::clone(&handshake?.config().cert_resolver),
            Transport::Certificate(_) => self
                .state()
                .certificate
                .as_ref()
                .expect("it was read with the folder")
                .resolver
                .clone(),
            Transport::Proxy => return None,
        };
        Some(certificate::config(own, handshake))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Loads the token revocations that this server and its peers know of, and from now on stores all revocations in
    /// the server's data folder.
    pub(crate) fn remember_revocations(&self, server: &Server) -> io::Result<()> {
        let folder = server.folder();
        let shared = self.shared.get_or_init(|| server.share_revoked_tokens());
        let of_peers = PeerRefusals::open(folder, shared.clone())?;
        self.of_peers.get_or_init(|| of_peers);
        let parse = |text: &str| {
            text.lines()
                .map(hex::FromHex::from_hex)
                .collect::<Result<Vec<Digest>, _>>()
        };
        let (file, revoked) =
            RevocationFile::open(folder, "revoked-tokens", parse).map_err(io::Error::other)?;
        self.state().revoked.extend(revoked);
        *self
            .remembered
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = Some(file);
        self.remember()
    }

    /// Exchanges new revocations with the node, and writes them to its data folder, if there is one.
    fn remember(&self) -> io::Result<()> {
        let own = BTreeSet::from_iter(self.state().file.refused.iter().map(Holder::to_string));
        let refusals = (self.of_peers.get()).map_or(Ok(()), |of_peers| of_peers.exchange(own));
        if let Some(shared) = self.shared.get() {
            shared.exchange_tokens(&mut self.state().revoked);
        }
        let mut kept = self
            .remembered
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let count = self.state().revoked.len();
        let lines = || {
            String::from_iter(
                self.state()
                    .revoked
                    .iter()
                    .map(|hash| hex::encode(hash) + "\n"),
            )
        };
        let written = kept
            .as_mut()
            .map_or(Ok(()), |file| file.update(count, lines));
        written.and(refusals).map_err(io::Error::other)
    }

    /// Returns the holder of a token that is valid now.
    pub(crate) fn holder(&self, token: &str) -> Result<Holder, Problem> {
        let (digest, state) = (file::digest(token), self.state());
        if state.lacks_file() {
            return Err(
                UNAVAILABLE.because("this node cannot use its file of tokens; its log says why")
            );
        }
        if state.revoked.contains(&digest) {
            return Err(UNAUTHORIZED.because(UNKNOWN_TOKEN));
        }
        let known = state
            .file
            .own
            .get(&digest)
            .or(state.verified.get(&digest))
            .copied();
        drop(state);
        let grant = known.map_or_else(|| self.verify(token, digest), Ok)?;
        if self.state().file.refused.contains(&grant.holder) {
            return Err(UNAUTHORIZED.because(format!("all tokens of {} are refused", grant.holder)));
        }
        if let Some(peer) = (self.of_peers.get()).and_then(|all| all.refusing(&grant.holder)) {
            return Err(UNAUTHORIZED.because(format!(
                "all tokens of {} are refused, because the file of node {peer} says so",
                grant.holder
            )));
        }
        let is_valid = SystemClock.wall() < grant.until;
        is_valid
            .then_some(grant.holder)
            .ok_or_else(|| UNAUTHORIZED.because(claims::EXPIRED))
    }

    fn verify(&self, token: &str, digest: Digest) -> Result<Grant, Problem> {
        let state = self.state();
        if state.file.provider.is_none() || token.starts_with(file::PREFIX) {
            return Err(UNAUTHORIZED.because(UNKNOWN_TOKEN));
        }
        let lacks = || {
            UNAVAILABLE.because(
                "this node does not have the identity provider's keys yet; its log says why",
            )
        };
        let keys = state.keys.clone().ok_or_else(lacks)?;
        drop(state);
        let (verdict, mut state) = (keys.verify(token), self.state());
        let Some(grant) = verdict? else {
            state.wants_keys = true;
            return Err(UNAUTHORIZED.because(UNKNOWN_KEY));
        };
        if state.verified.len() == VERIFIED_MAX {
            state.verified.pop_first();
        }
        if state
            .keys
            .as_ref()
            .is_some_and(|present| Arc::ptr_eq(present, &keys))
        {
            state.verified.insert(digest, grant);
        }
        Ok(grant)
    }

    /// Waits briefly until the node has fetched the provider's current keys, and returns whether it has them.
    pub(crate) async fn await_keys(&self) -> bool {
        let now = Instant::now();
        let has_them = || {
            let state = self.state();
            let is_remote =
                (state.file.provider.as_ref()).is_some_and(|provider| provider.is_remote());
            !is_remote || state.keys_as_of >= Some(now)
        };
        let fetched = async {
            loop {
                let next = self.fetched.notified();
                if has_them() {
                    return true;
                }
                self.state().wants_keys = true;
                if self.state().paused_until > Some(now + KEYS_WAIT_MAX) {
                    return false;
                }
                next.await;
            }
        };
        timeout(KEYS_WAIT_MAX, fetched).await.unwrap_or(false)
    }

    /// Starts one task that reloads the files, and one that fetches the provider's keys. They are separate, so that an
    /// unresponsive provider cannot delay a revocation in the token file.
    pub(crate) fn follow(self: &Arc<Self>) {
        let tokens = Arc::clone(self);
        tokio::spawn(async move {
            loop {
                sleep(READ_EVERY).await;
                let tokens = Arc::clone(&tokens);
                drop(spawn_blocking(move || tokens.read_files()).await);
            }
        });
        tokio::spawn(Arc::clone(self).follow_provider());
    }

    fn read_files(&self) {
        let changed = read_text(&self.path, file::BYTES_MAX).and_then(|text| {
            let is_new = text != self.state().text;
            let file = is_new
                .then(|| TokenFile::parse(&text))
                .transpose()
                .map_err(|cause| failure(self.path.display(), cause))?;
            Ok(file.map(|file| (text, file)))
        });
        if changed.is_err() {
            let mut state = self.state();
            state.failed_reads = state.failed_reads.saturating_add(1);
        }
        self.take(Input::File, changed, |state, changed| {
            state.failed_reads = 0;
            if let Some((text, file)) = changed {
                state.set_file(text, file);
            }
        });
        self.take(Input::Revocations, self.remember(), |_, ()| {});
        if let Transport::Certificate(folder) = &self.transport {
            let has_valid = self
                .state()
                .certificate
                .as_ref()
                .is_some_and(Certificate::is_valid);
            let read = certificate::read(folder).and_then(|new| match new.trouble() {
                Some(cause) if has_valid && !new.is_valid() => {
                    Err(failure(folder.display(), cause))
                }
                _ => Ok(new),
            });
            self.take(Input::Certificate, read, |state, own| {
                state.certificate = Some(own)
            });
        }
        let provider = self.state().file.provider.clone();
        if let Some(provider) = provider.filter(|provider| !provider.is_remote()) {
            self.take(
                Input::Keys,
                provider.read_keys(&self.path),
                |state, keys| state.set_keys(Some(keys)),
            );
        }
        let (causes, is_failure) = self.state().troubles();
        let logged = std::mem::replace(&mut self.state().logged, causes.clone());
        for cause in causes.iter().filter(|cause| !logged.contains(cause)) {
            log::warn!("{cause}");
        }
        (self.report)(&causes, is_failure);
    }

    async fn follow_provider(self: Arc<Self>) {
        let mut failures = 0_u32;
        loop {
            let provider = self.state().file.provider.clone();
            let mut pauses = Pauses::AFTER_SUCCESS;
            self.state().paused_until = None;
            if let Some(remote) = provider.as_ref().filter(|provider| provider.is_remote()) {
                self.state().wants_keys = false;
                let began = Instant::now();
                let (fetched, asked) = remote.fetch_keys().await;
                if self.state().file.provider != provider {
                    continue;
                }
                if fetched.is_ok() {
                    failures = 0;
                } else {
                    failures = failures.saturating_add(1);
                    let has_keys = self.state().keys.is_some();
                    pauses = Pauses::after_failures(failures, has_keys, asked);
                }
                self.take(Input::Keys, fetched, |state, keys| {
                    if state.file.provider == provider {
                        state.set_keys(Some(keys));
                        state.keys_as_of = Some(began);
                    }
                });
            }
            let fetched_at = Instant::now();
            self.state().paused_until = Some(fetched_at + pauses.least);
            self.fetched.notify_waiters();
            let is_due = |state: &State| {
                let Pauses { least, usual } = pauses;
                state.file.provider != provider
                    || fetched_at.elapsed() >= if state.wants_keys { least } else { usual }
            };
            while !is_due(&self.state()) {
                sleep(READ_EVERY).await;
            }
        }
    }

    /// Applies an input that was read, or records why it cannot be used.
    fn take<T>(&self, input: Input, read: io::Result<T>, apply: impl FnOnce(&mut State, T)) {
        let mut state = self.state();
        match read.map(|value| apply(&mut state, value)) {
            Ok(()) => state.failures.remove(&input),
            Err(error) => state.failures.insert(input, error.to_string()),
        };
    }
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tokens")
            .field("path", &self.path)
            .field("transport", &self.transport)
            .finish_non_exhaustive()
    }
}

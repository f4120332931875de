//! A node that runs an application, and its builder.

use std::marker::PhantomData;
#[cfg(feature = "console")]
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

#[cfg(feature = "console")]
use admin::{access::Access, embedded::AdminPort, service::Profile};
use journal::PageCache;
use journal::lost_rows::{ACCEPT_LOSS, GET_LOST_ROWS};
use machine::ids::GroupId;
use machine::state_machine::StateMachine;
use node::config::methods::in_place_of_flags;
use node::network::access::allows_with;
use node::protections::START;
use node::runtime::service_thread::ServiceThread;
use node::{
    Application, ByteSize, EngineError, Holder, Layout, Node, NodeBuilder, Supervisor,
    SupervisorBuilder, SupervisorStopper, Workload,
};

use crate::app::App;
use crate::app_machine::Factory;
use crate::client::Client;
use crate::overflow;
use crate::snapshots::Spawner;
use crate::upgrades::{self, Upgrades};
use crate::wire::{self, COMMANDS, QUERIES, Tag};

/// By default, the cache of old records may use `1 / CACHE_SHARE` of the memory.
const CACHE_SHARE: u64 = 8;

/// A running node of the application `A`. It restarts by itself after an error that a restart repairs, and stops when
/// it is dropped.
pub struct Host<A> {
    client: Client<A>,
    supervisor: Supervisor,
    #[cfg(feature = "console")]
    console: Option<AdminPort>,
}

impl<A: App> Host<A> {
    /// Returns a builder for the node that keeps its data in `folder`.
    pub fn builder(folder: impl Into<PathBuf>) -> HostBuilder<A> {
        let factory = Factory::of::<A>();
        let application = Application {
            allows,
            operation_name: wire::name_of::<A>,
            counters: Some(Arc::new(factory.replicas.clone())),
            version: A::VERSION,
            demands_last_backup: true,
            shared_name: Some(A::NAME),
            ..Application::default()
        };
        HostBuilder {
            supervisor: Supervisor::builder(folder, application),
            factory,
            history_cache: None,
            #[cfg(feature = "console")]
            console: None,
            #[cfg(feature = "console")]
            console_access: Access::default(),
            app: PhantomData,
        }
    }

    /// Returns a client of the whole cluster. With TLS it uses the node's certificate.
    #[must_use]
    pub fn client(&self) -> Client<A> {
        self.client.clone()
    }

    /// Returns a client for an earlier version of the application. The cluster serves that version until every member
    /// runs the new version.
    ///
    /// # Errors
    /// Fails if the client's thread cannot be started.
    pub fn client_of<Old: App>(&self) -> io::Result<Client<Old>> {
        Client::discovered(self.supervisor.discovery())
    }

    /// Returns the node's data folder.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.supervisor.folder()
    }

    /// Returns the cluster's layout, with the addresses that the node was started with.
    #[must_use]
    pub fn layout(&self) -> &Layout {
        self.supervisor.layout()
    }

    /// Returns the console's address, or `None` if the node serves no console.
    #[cfg(feature = "console")]
    #[must_use]
    pub fn console_address(&self) -> Option<SocketAddr> {
        self.console.as_ref().map(AdminPort::address)
    }

    /// Returns a handle that stops the node, for signal handlers and other threads.
    pub fn stopper(&self) -> SupervisorStopper {
        self.supervisor.stopper()
    }

    /// Waits until the node has been stopped, or has failed.
    ///
    /// # Errors
    /// Returns the error that ended the node, such as a panic in `App::apply`.
    pub fn wait(self) -> Result<(), EngineError> {
        let dir = self.folder().to_owned();
        (self.supervisor.wait()).map_err(|error| without_flags(error, dir))
    }

    /// Hands over the node's leaderships, completes its backup, and then stops the node.
    ///
    /// # Errors
    /// Returns the error that had ended the node before, or [`EngineError::BackupIncomplete`] if the store still lacks
    /// acknowledged commands after five seconds.
    pub fn stop(self) -> Result<(), EngineError> {
        self.supervisor.stopper().stop();
        self.wait()
    }
}

/// Decides by role: clients may send commands and queries, auditors may send queries, and operators may accept the
/// loss of records. Only nodes may upgrade a group.
fn allows(holder: &Holder, operation: u8) -> bool {
    allows_with(holder, operation, |holder| match holder {
        Holder::Client(_) => {
            operation == machine::batch::BATCH
                || COMMANDS.contains(&operation)
                || QUERIES.contains(&operation)
        }
        Holder::Auditor(_) => QUERIES.contains(&operation),
        Holder::Operator(_) => matches!(operation, ACCEPT_LOSS | GET_LOST_ROWS),
        _ => false,
    })
}

/// The settings with which a [`Host`] is started. [`Host::builder`] creates it.
#[must_use]
pub struct HostBuilder<A> {
    supervisor: SupervisorBuilder,
    factory: Factory,
    history_cache: Option<ByteSize>,
    #[cfg(feature = "console")]
    console: Option<SocketAddr>,
    #[cfg(feature = "console")]
    console_access: Access,
    app: PhantomData<fn() -> A>,
}

impl<A: App> HostBuilder<A> {
    node::forward_settings!();

    /// Sets the size of the cache of old records, for all cores together. The default is an eighth of the machine's
    /// memory.
    pub fn history_cache(mut self, bytes: ByteSize) -> Self {
        self.history_cache = Some(bytes);
        self
    }

    /// Serves the console, `/metrics` and the health checks at this address, and writes the node's log to standard
    /// error. An address that other machines can reach needs [`Self::console_token`].
    #[cfg(feature = "console")]
    pub fn console(mut self, address: SocketAddr) -> Self {
        self.console = Some(address);
        self
    }

    /// Makes the console demand this token, as `Bearer` or as the password.
    #[cfg(feature = "console")]
    pub fn console_token(mut self, token: &str) -> Self {
        self.console_access = Access::new(Some(token), Vec::new());
        self
    }

    /// Starts the node, and returns when it accepts connections. It does not wait for the other nodes.
    ///
    /// # Errors
    /// Fails if the folder, a port or a setting cannot be used, if the folder belongs to another application or to a
    /// version that the program lacks, or if the program was built without overflow checks.
    pub fn start(self) -> Result<Host<A>, EngineError> {
        let (node, mut factory, cache) = (self.supervisor, self.factory, self.history_cache);
        let dir = node.node.dir.clone();
        if overflow::wraps::<A>() {
            return Err(EngineError::file(START, dir)(io::Error::other(
                overflow::REFUSAL,
            )));
        }
        crate::backup::check_finished(&dir)?;
        factory.spawner = Spawner::beside_caller().map_err(failed)?;
        #[cfg(feature = "console")]
        let (node, console) = match self.console {
            None => (node, None),
            Some(address) => {
                let profile = Profile {
                    version: env!("CARGO_PKG_VERSION"),
                    access: self.console_access,
                    ..Profile::default()
                };
                let (node, port) = AdminPort::serve(node, address, profile).map_err(failed)?;
                (node, Some(port))
            }
        };
        let supervisor = start(node, factory, cache).map_err(|error| without_flags(error, dir))?;
        Ok(Host {
            client: Client::discovered(supervisor.discovery()).map_err(failed)?,
            supervisor,
            #[cfg(feature = "console")]
            console,
        })
    }
}

/// Does the part of a start that is the same for all applications. It is not generic, so it is compiled only once.
fn start(
    builder: SupervisorBuilder,
    factory: Factory,
    history_cache: Option<ByteSize>,
) -> Result<Supervisor, EngineError> {
    builder.start(move |folder, _| {
        let layout = folder.layout().clone();
        let bytes = history_cache.map_or_else(
            || node::runtime::memory::bytes() / CACHE_SHARE,
            |bytes| bytes.0,
        );
        let of_core = (bytes / u64::from(layout.cores)) as usize;
        Groups {
            caches: Vec::from_iter((0..layout.cores).map(|_| PageCache::new(of_core))),
            layout,
            factory,
            recorded: None,
        }
    })
}

/// Rewrites the error's message so that it names the builder's methods in place of command-line flags.
fn without_flags(error: EngineError, dir: PathBuf) -> EngineError {
    if let EngineError::BackupIncomplete { newest, cause } = error {
        let cause = in_place_of_flags(&cause);
        return EngineError::BackupIncomplete { newest, cause };
    }
    let (action, path, message) = match &error {
        EngineError::File {
            action,
            path,
            source,
        } => (*action, path.clone(), source.to_string()),
        other => (START, dir, other.to_string()),
    };
    let rewritten = in_place_of_flags(&message);
    match rewritten != message {
        true => EngineError::file(action, path)(io::Error::other(rewritten)),
        false => error,
    }
}

fn failed(source: io::Error) -> EngineError {
    EngineError::Start { core: 0, source }
}

/// The application as the node's supervisor sees it. This type creates a state machine for each group, and starts the
/// thread that upgrades the groups.
struct Groups {
    factory: Factory,
    layout: Layout,
    /// Each core's cache of old records.
    caches: Vec<PageCache>,
    /// The application's version that was recorded in the data folder when the node started.
    recorded: Option<Tag>,
}

impl Workload for Groups {
    fn start_node(&mut self, builder: NodeBuilder) -> Result<Node, EngineError> {
        self.recorded = upgrades::check_folder(&builder.dir, &self.factory.versions)?;
        let (factory, layout) = (self.factory.clone(), self.layout.clone());
        let (name, caches) = (factory.versions.name(), self.caches.clone());
        builder.start_boxed(name, move |group: GroupId, _| -> Box<dyn StateMachine> {
            Box::new(factory.machine(caches[usize::from(layout.core_of(group))].clone()))
        })
    }

    fn start_services(
        &mut self,
        node: &Node,
        settings: &NodeBuilder,
    ) -> Result<Vec<ServiceThread>, EngineError> {
        let upgrades = Upgrades {
            dir: settings.dir.clone(),
            node: node.id(),
            client: node.client(),
            versions: Arc::clone(&self.factory.versions),
            replicas: self.factory.replicas.clone(),
            recorded: self.recorded,
        };
        Ok(vec![upgrades.start().map_err(failed)?])
    }
}

impl<A> fmt::Debug for Host<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Host").field(&self.supervisor).finish()
    }
}

impl<A> fmt::Debug for HostBuilder<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("HostBuilder")
            .field(&self.supervisor)
            .finish()
    }
}

//! The monitoring threads of a node. They check its health, notify systemd and serve the admin
//! port, at a lower priority than the cores.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;
use std::{io, thread};

use log::Level;
use node::config::clock::SystemClock;
use node::monitor::Trouble;
use node::monitor::{Monitor, Reloader};
use node::security::Security;
use tokio::sync::Notify;

use crate::access::Access;
use crate::kinds::{self, Finder};
use crate::peers::{self, Peers};
use crate::reading::NodeReading;
use crate::systemd::Systemd;
use crate::watch::{STUCK_NS, Watch};
use crate::words::{count, printable};
use crate::{SECOND, events, http, load, lock};

/// The time for which a trouble must be absent before it is logged again.
const FORGOTTEN_NS: u64 = 60 * SECOND;

/// The operator's settings for monitoring. All of them may change while the node runs.
#[derive(Clone, Debug, Default)]
pub struct Profile {
    /// The version of the binary.
    pub version: &'static str,
    /// The name of the node's location, such as a city.
    pub location: String,
    /// The node's latitude and longitude, in degrees.
    pub coordinates: Option<(f64, f64)>,
    /// The access rules of the admin port.
    pub access: Access,
    /// The key, value and source of each setting that the operator has given.
    pub settings: Vec<[String; 3]>,
    /// If the last reload of the settings file did not take full effect, this is the reason.
    pub not_taken: Option<String>,
}

#[derive(Debug)]
pub(crate) struct State {
    /// The node's monitor. A thread that needs both locks takes this one before `watch`.
    pub(crate) monitor: Mutex<Monitor>,
    pub(crate) watch: Mutex<Watch>,
    pub(crate) peers: Peers,
    systemd: Systemd,
    /// True once the threads are to end.
    pub(crate) is_closed: AtomicBool,
    /// Tells the port's thread to end.
    pub(crate) closing: Notify,
    port_thread: Mutex<Option<JoinHandle<()>>>,
}

/// The handle of the monitoring threads. Clones share the threads, which run until the process
/// ends, or until their [`AdminPort`](crate::embedded::AdminPort) is dropped.
#[derive(Clone, Debug)]
pub struct Admin(Arc<State>);

impl Admin {
    /// Starts the threads. Call it before the node starts, so that `/live` answers during a long
    /// recovery. `security` must be the node's.
    ///
    /// # Errors
    /// Fails if the system has no threads or file descriptors left.
    pub fn start(
        profile: Profile,
        listener: Option<TcpListener>,
        security: &Security,
    ) -> io::Result<Self> {
        events::detach()?;
        let (peers, wishes) = Peers::new();
        let state = Arc::new(State {
            monitor: Mutex::new(Monitor::new(events::of_engine).0),
            watch: Mutex::new(Watch::new(profile, SystemClock.wall())),
            peers,
            systemd: Systemd::of_environment(),
            is_closed: AtomicBool::new(false),
            closing: Notify::new(),
            port_thread: Mutex::default(),
        });
        if let Some(listener) = listener {
            let port_thread = http::start(listener, Arc::clone(&state), security)?;
            *lock(&state.port_thread) = Some(port_thread);
            peers::start(Arc::clone(&state), wishes, security.tls().cloned())?;
        }
        let watched = Arc::clone(&state);
        spawn("watch", move || {
            let mut logged = BTreeMap::new();
            while !watched.is_closed.load(Ordering::Acquire) {
                look(&watched, &mut logged);
                thread::park_timeout(Duration::from_secs(1));
            }
        })?;
        Ok(Self(state))
    }

    /// Ends the threads, and returns when the port is free.
    pub(crate) fn close(&self) {
        self.0.is_closed.store(true, Ordering::Release);
        self.0.peers.wake();
        self.0.closing.notify_one();
        // A thread that has panicked has closed the port too.
        let _ = lock(&self.0.port_thread).take().map(JoinHandle::join);
    }

    /// Resets the health state and returns a new monitor. Call it each time the node starts.
    pub fn monitor(&self) -> (Monitor, Reloader) {
        let (new, reloader) = Monitor::new(events::of_engine);
        let (mut monitor, mut watch) = (lock(&self.0.monitor), lock(&self.0.watch));
        (*monitor, *watch) = (
            new.clone(),
            Watch::new(watch.profile.clone(), watch.started_wall),
        );
        new.publish(serde_json::to_value(watch.summary()).unwrap_or_default());
        (new, reloader)
    }

    /// Notifies systemd that all cores are serving. The notification does not wait for a quorum,
    /// because the other nodes may be started after this one.
    pub fn serves(&self) {
        self.0.systemd.notify("READY=1");
    }

    /// Marks the node as stopping, so that `/ready` fails, and notifies systemd.
    pub fn stops(&self) {
        if !std::mem::replace(&mut lock(&self.0.watch).is_stopping, true) {
            self.0.systemd.notify("STOPPING=1");
        }
    }

    /// Changes the monitoring settings (`Profile`) while the node runs, as after a reload of the
    /// settings file.
    pub fn change(&self, change: impl FnOnce(&mut Profile)) {
        change(&mut lock(&self.0.watch).profile);
    }

    /// Publishes or clears a problem with the HTTP API's tokens or certificate.
    pub fn report_api(&self, causes: &[String], is_failure: bool) {
        let fix = "mend the named file or server, which the node reads again by itself; a restart would lose what it still has";
        let warning = Trouble::warning(kinds::API_CREDENTIALS, causes.join("; "), fix);
        lock(&self.0.watch).api_trouble = (!causes.is_empty()).then_some(Trouble {
            is_failure,
            ..warning
        });
    }
}

/// Takes a reading, publishes the summary, logs new events and notifies systemd. `logged` holds the
/// time at which each logged kind of trouble was last seen.
fn look(state: &State, logged: &mut BTreeMap<String, u64>) {
    let monitor = lock(&state.monitor);
    let (reading, now) = (NodeReading::take(&monitor), SystemClock.now().0);
    let mut watch = lock(&state.watch);
    let (node, had_caught_up) = (reading.identity.node, watch.has_caught_up);
    let installs = reading
        .counters
        .installs
        .saturating_sub(watch.reading.counters.installs);
    watch.take(reading, now, SystemClock.wall());
    let mut summary = serde_json::json!(watch.summary());
    summary[load::KEY] = serde_json::json!(watch.reading.load());
    monitor.publish(summary);
    monitor.describe(|report| watch.describe(report));
    if watch.has_caught_up && !had_caught_up {
        events::say(
            Level::Info,
            "node.ready",
            format!("node {node}: has caught up and is ready"),
        );
    }
    if installs > 0 {
        let text = format!(
            "node {node}: has fetched a snapshot of {} from its peers",
            count(installs, "group")
        );
        events::say(Level::Info, "snapshot.installed", text);
    }
    logged.retain(|_, seen| now.saturating_sub(*seen) < FORGOTTEN_NS);
    let is_unlogged = |what: &str| {
        kinds::finder(what) == Finder::Watch
            && ![kinds::SETTINGS_NOT_TAKEN, kinds::API_CREDENTIALS].contains(&what)
    };
    for trouble in watch
        .troubles
        .iter()
        .filter(|trouble| is_unlogged(&trouble.what))
    {
        if logged.insert(trouble.what.clone(), now).is_none() {
            let level = if trouble.is_failure {
                Level::Error
            } else {
                Level::Warn
            };
            events::say(
                level,
                "node.trouble",
                format!("node {node}: {}; {}", trouble.text, trouble.what_to_do),
            );
        }
    }
    let why = watch
        .troubles
        .first()
        .map(|trouble| trouble.text.clone())
        .or_else(|| watch.unready());
    let why = why
        .map(|why| format!(": {}", printable(&why)))
        .unwrap_or_default();
    let watchdog = if watch.silent_core(STUCK_NS).is_none() {
        "\nWATCHDOG=1"
    } else {
        ""
    };
    let message = format!("STATUS={:?}{why}{watchdog}", watch.verdict());
    drop((watch, monitor));
    state.systemd.notify(&message);
}

/// Starts a thread with a lower priority than the cores.
pub(crate) fn spawn(
    name: &str,
    body: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    let nicely = || {
        // On Linux `nice` affects only the calling thread. If it is forbidden, the thread's rate
        // limits still protect the cores.
        let _ = rustix::process::nice(10);
        body();
    };
    thread::Builder::new().name(name.to_owned()).spawn(nicely)
}

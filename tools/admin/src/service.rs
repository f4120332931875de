//! The threads beside a node: they watch it, tell systemd, and serve the admin port, at a lower priority than the cores.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{io, thread};

use engine::clock::SystemClock;
use engine::monitor::{Monitor, Reloader};
use engine::tls::Tls;
use log::Level;

use crate::access::Access;
use crate::kinds::{self, Finder};
use crate::peers::{self, Peers};
use crate::reading::Reading;
use crate::systemd::Systemd;
use crate::watch::{STUCK_NS, Watch};
use crate::words::{count, printable};
use crate::{SECOND, events, http, lock};

/// A trouble is logged again only after it was gone for so long.
const FORGOTTEN_NS: u64 = 60 * SECOND;

/// What the operator says about the node. All of it may change while the node runs.
#[derive(Clone, Debug, Default)]
pub struct Profile {
    /// Of the program.
    pub version: &'static str,
    /// Where it stands.
    pub location: String,
    /// Latitude and longitude.
    pub coordinates: Option<(f64, f64)>,
    /// Who may use the admin port.
    pub access: Access,
    /// Key, value and origin of the settings that were given.
    pub settings: Vec<[String; 3]>,
    /// Why the file of settings is not in force as it was last read.
    pub not_taken: Option<String>,
}

#[derive(Debug)]
pub(crate) struct State {
    /// Locked before `watch`.
    pub(crate) monitor: Mutex<Monitor>,
    pub(crate) watch: Mutex<Watch>,
    pub(crate) peers: Peers,
    systemd: Systemd,
}

/// One per process; clones share it. Its threads end with the process.
#[derive(Clone, Debug)]
pub struct Admin(Arc<State>);

impl Admin {
    /// Call it before the node starts, so that `/live` answers during a long recovery. `tls` is for asking other nodes.
    ///
    /// # Errors
    /// When the system has no threads or files left.
    pub fn start(
        profile: Profile,
        listener: Option<TcpListener>,
        tls: Option<Tls>,
    ) -> io::Result<Self> {
        events::detach()?;
        let (peers, wishes) = Peers::new();
        let state = Arc::new(State {
            monitor: Mutex::new(Monitor::new(events::of_engine).0),
            watch: Mutex::new(Watch::new(profile, SystemClock.wall())),
            peers,
            systemd: Systemd::of_environment(),
        });
        if let Some(listener) = listener {
            http::start(listener, Arc::clone(&state))?;
            peers::start(Arc::clone(&state), wishes, tls)?;
        }
        let watched = Arc::clone(&state);
        spawn("watch", move || {
            let mut logged = BTreeMap::new();
            loop {
                look(&watched, &mut logged);
                thread::park_timeout(Duration::from_secs(1));
            }
        })?;
        Ok(Self(state))
    }

    /// Begins anew, for a start of the node.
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

    /// All cores serve. systemd does not wait for a majority: the other nodes may be started after this one.
    pub fn serves(&self) {
        self.0.systemd.tell("READY=1");
    }

    /// The node was told to stop.
    pub fn stops(&self) {
        if !std::mem::replace(&mut lock(&self.0.watch).is_stopping, true) {
            self.0.systemd.tell("STOPPING=1");
        }
    }

    /// Changes what is shown, and to whom.
    pub fn change(&self, change: impl FnOnce(&mut Profile)) {
        change(&mut lock(&self.0.watch).profile);
    }
}

/// Takes a reading and passes on what follows from it. `logged` has when each logged trouble was last seen.
fn look(state: &State, logged: &mut BTreeMap<String, u64>) {
    let monitor = lock(&state.monitor);
    let (reading, now) = (Reading::take(&monitor), SystemClock.now().0);
    let mut watch = lock(&state.watch);
    let (node, had_caught_up) = (reading.identity.node, watch.has_caught_up);
    let installs = reading
        .counters
        .installs
        .saturating_sub(watch.reading.counters.installs);
    watch.take(reading, now, SystemClock.wall());
    monitor.publish(serde_json::to_value(watch.summary()).unwrap_or_default());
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
    let is_unlogged =
        |what: &str| kinds::finder(what) == Finder::Watch && what != "settings_not_taken";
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
    state.systemd.tell(&message);
}

/// Starts a thread that gives way to the cores.
pub(crate) fn spawn(name: &str, body: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let nicely = || {
        // On Linux this concerns the calling thread alone. Where it is forbidden, the bounds on its work remain.
        let _ = rustix::process::nice(10);
        body();
    };
    thread::Builder::new()
        .name(name.to_owned())
        .spawn(nicely)
        .map(drop)
}

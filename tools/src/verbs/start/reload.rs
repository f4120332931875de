//! Starts a node's admin service, and reloads the settings on SIGHUP.
//!
//! - If the new settings contain an error, the reload changes nothing.
//! - A changed setting that needs a restart keeps its old value, and a warning names it.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{env, thread};

use admin::events;
use admin::service::Admin;
use engine::config::Options;
use engine::monitor::{Monitor, Reloader};
use engine::security::Security;
use log::Level;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use super::{Arguments, operation, protections};
use crate::catalogue::environment;
use crate::failure::Failure;
use crate::settings::given::{Setting, Settings};
use crate::settings::table;

/// The admin service of a node and the settings in effect. A process that runs a node has one.
#[derive(Clone)]
pub(super) struct Operated {
    pub(super) admin: Admin,
    /// The address of the admin port, or `None` with `--admin none`.
    address: Option<SocketAddr>,
    in_force: Arc<Mutex<InForce>>,
}

struct InForce {
    settings: Settings,
    options: Options,
    slow_requests: u16,
    node: Option<Reloader>,
}

impl InForce {
    fn notify_node(&self) {
        if let Some(node) = &self.node {
            node.reload(&self.options);
            node.keep_slow_requests(self.slow_requests.into());
        }
    }
}

impl Operated {
    pub(super) fn start(
        arguments: &Arguments,
        options: &Options,
        security: &Security,
    ) -> Result<Self, Failure> {
        let failed = |error: std::io::Error| {
            Failure::new(&environment::OPEN_FILES, error.to_string(), "quorate start")
        };
        let mut signals = Signals::new([SIGHUP, SIGINT, SIGTERM]).map_err(failed)?;
        let (operation, settings) = (&arguments.operation, arguments.operation.settings.clone());
        let address = operation.address()?;
        let profile = operation.profile(address)?;
        operation::check_transport(address, security)?;
        if settings.file.is_some() {
            let given: Vec<String> = settings.given.iter().map(Setting::described).collect();
            events::say(Level::Info, "config.read", given.join("; "));
        }
        let listener = address
            .map(|address| operation.listen(address, security))
            .transpose()?
            .flatten();
        let operated = Self {
            admin: Admin::start(profile, listener, security).map_err(failed)?,
            address,
            in_force: Arc::new(Mutex::new(InForce {
                settings,
                options: options.clone(),
                slow_requests: operation.slow_requests,
                node: None,
            })),
        };
        let notified = operated.clone();
        let wait = move || {
            for signal in signals.forever() {
                match signal {
                    SIGHUP => notified
                        .reload()
                        .unwrap_or_else(|failure| notified.refuse(&failure)),
                    _ => notified.admin.stops(),
                }
            }
        };
        thread::Builder::new()
            .name("reload".to_owned())
            .spawn(wait)
            .map_err(failed)?;
        Ok(operated)
    }

    /// Returns the monitor for one start of the node. The node also receives the current options,
    /// so that a restart within the process keeps the effect of earlier reloads.
    pub(super) fn monitor(&self) -> Monitor {
        let (monitor, reloader) = self.admin.monitor();
        let mut in_force = self.in_force();
        in_force.node = Some(reloader);
        in_force.notify_node();
        monitor
    }

    fn reload(&self) -> Result<(), Failure> {
        let (arguments, level) = operation::read(env::args_os())?;
        let new = &arguments.operation.settings;
        let mut options =
            operation::fitting_options(&arguments).map_err(|failure| new.blame(failure))?;
        let mut profile = arguments
            .operation
            .profile(self.address)
            .map_err(|failure| new.blame(failure))?;
        self.check_for_restart(&arguments)?;
        protections::check_ports(&arguments)?;
        protections::remember(&arguments)?;
        let mut in_force = self.in_force();
        let turns_snapshots =
            (options.image_after_bytes.0 == 0) != (in_force.options.image_after_bytes.0 == 0);
        if turns_snapshots {
            options.image_after_bytes = in_force.options.image_after_bytes;
        }
        let (mut given, mut changed, mut waiting) = (Vec::new(), Vec::new(), Vec::new());
        for definition in table::all() {
            let (before, after) = (
                in_force.settings.get(&definition.key),
                new.get(&definition.key),
            );
            let is_taken = definition.is_reloaded()
                && !(turns_snapshots && definition.key == "snapshot_after");
            if before.map(|setting| &setting.value) != after.map(|setting| &setting.value) {
                let shown = |setting: Option<&Setting>| {
                    setting.map_or("the default".to_owned(), |setting| {
                        setting.shown()[1].clone()
                    })
                };
                let list = if is_taken { &mut changed } else { &mut waiting };
                list.push(format!(
                    "{} from {} to {}",
                    definition.key,
                    shown(before),
                    shown(after)
                ));
            }
            given.extend(if is_taken { after } else { before }.cloned());
        }
        let waiting =
            (!waiting.is_empty()).then(|| format!("only a restart changes {}", waiting.join(", ")));
        (profile.settings, profile.not_taken) =
            (given.iter().map(Setting::shown).collect(), waiting.clone());
        self.admin.change(|before| *before = profile);
        (in_force.settings.given, in_force.options) = (given, options);
        in_force.slow_requests = arguments.operation.slow_requests;
        in_force.notify_node();
        log::set_max_level(level);
        events::set_format(arguments.operation.format());
        let changed = if changed.is_empty() {
            "nothing".to_owned()
        } else {
            changed.join(", ")
        };
        events::say(
            Level::Info,
            "config.reloaded",
            format!("the reload changed {changed}"),
        );
        if let Some(text) = waiting {
            events::say(Level::Warn, "config.needs_restart", text);
        }
        Ok(())
    }

    /// If a setting that needs a restart has changed, checks all settings as a start would. Other reloads skip this
    /// check, so that they do not depend on a key service, for example.
    fn check_for_restart(&self, arguments: &Arguments) -> Result<(), Failure> {
        let (old, new) = (
            self.in_force().settings.clone(),
            &arguments.operation.settings,
        );
        let waits = |setting: &table::Definition| {
            let value = |of: &Settings| of.get(&setting.key).map(|given| given.value.clone());
            !setting.is_reloaded() && value(&old) != value(new)
        };
        match table::all().iter().any(waits) {
            true => super::check(arguments).map(drop),
            false => Ok(()),
        }
    }

    /// Reports a refused reload in the log and the console. The report omits the cause, which could
    /// quote a secret value; `quorate config check` shows the cause.
    fn refuse(&self, failure: &Failure) {
        let text = format!("the reload was refused: {}", failure.brief());
        self.admin
            .change(|profile| profile.not_taken = Some(text.clone()));
        events::say(
            Level::Error,
            "config.refused",
            text + "; `quorate config check` shows why",
        );
    }

    fn in_force(&self) -> MutexGuard<'_, InForce> {
        self.in_force.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

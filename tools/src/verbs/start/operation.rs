//! The flags of `quorate start` that concern operations: the settings file, the log format and the
//! admin port.

use std::ffi::OsString;
use std::fs::Permissions;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use admin::access::Access;
use admin::events::{self, Format};
use admin::service::Profile;
use admin::settings_file::read_text;
use clap::{Args, ValueEnum};
use engine::addresses::place::Place;
use engine::config::{ConfigError, Options};
use engine::folder::Folder;
use engine::security::Security;
use log::{Level, LevelFilter};

use super::Arguments;
use super::options::options;
use crate::arguments::{Cli, ParsedLine, Verb};
use crate::catalogue::{cluster, usage};
use crate::failure::Failure;
use crate::refusal;
use crate::settings::given::{Setting, Settings};

pub(crate) const USUAL_ADMIN: SocketAddr =
    SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 9640));
const TOKEN_LETTERS_MIN: usize = 16;
const LOCATION_LETTERS_MAX: usize = 64;

/// The flags under the heading "Operation" in the help.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Operation")]
pub(crate) struct Operation {
    /// Settings file, which is read again on SIGHUP. A flag such as --log-max is named log_max in
    /// the file and QUORATE_LOG_MAX in the environment [default: /etc/quorate/node.toml, unless a
    /// data folder is given]
    #[arg(long, value_name = "FILE", env = "QUORATE_CONFIG")]
    config: Option<PathBuf>,

    /// Format of log lines: text, journal or json [default: journal under systemd, otherwise text]
    #[arg(long, value_enum, value_name = "FORMAT", hide_possible_values = true)]
    log_format: Option<LogFormat>,

    /// Address of the admin port, which serves the console, metrics and health checks, or `none`.
    /// An address other than the loopback requires --admin-token-file [default: 127.0.0.1:9640 if
    /// it is free]
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_admin)]
    admin: Option<AdminPort>,

    /// File with the token that requests to the admin port must present, except those for /live and
    /// /ready
    #[arg(long, value_name = "FILE")]
    admin_token_file: Option<PathBuf>,

    /// Host names, besides localhost, that requests may use to address an admin port that has no
    /// token
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    admin_names: Vec<String>,

    /// Name of the node's site, which the console and the metrics show; the rules use the name that
    /// the node was started with
    #[arg(long, value_name = "TEXT", value_parser = parse_location)]
    pub(super) location: Option<String>,

    /// Position of the node on the console's map, in degrees north and east, as in 50.1,8.7
    #[arg(long, value_name = "LAT,LON", value_parser = parse_coordinates, allow_hyphen_values = true)]
    coordinates: Option<(f64, f64)>,

    /// Number of the slowest writes, and of the slowest reads, that each core keeps for ten minutes for
    /// the console; 0 turns the recording off
    #[arg(long, value_name = "N", default_value_t = admin::embedded::SLOW_REQUESTS, value_parser = clap::value_parser!(u16).range(0..=64))]
    pub(super) slow_requests: u16,

    /// All settings that were given, each with its origin: a flag, a variable or the file.
    #[arg(skip)]
    pub(crate) settings: Settings,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum LogFormat {
    Text,
    Journal,
    Json,
}

#[derive(Clone, Debug)]
enum AdminPort {
    None,
    At(Place),
}

fn parse_admin(text: &str) -> Result<AdminPort, String> {
    match text {
        "none" | "off" | "false" => Ok(AdminPort::None),
        _ => text
            .parse()
            .map(AdminPort::At)
            .map_err(|error| format!("{error}; `none` turns the admin port off")),
    }
}

fn parse_location(text: &str) -> Result<String, String> {
    let fits = text.chars().count() <= LOCATION_LETTERS_MAX && !text.contains(char::is_control);
    fits.then(|| text.to_owned()).ok_or(format!(
        "expected one line of at most {LOCATION_LETTERS_MAX} characters"
    ))
}

fn parse_coordinates(text: &str) -> Result<(f64, f64), &'static str> {
    let degrees = |text: &str, most| {
        text.trim()
            .parse()
            .ok()
            .filter(|degrees: &f64| degrees.abs() <= most)
    };
    let both = text
        .split_once(',')
        .and_then(|(north, east)| degrees(north, 90.0).zip(degrees(east, 180.0)));
    both.ok_or("expected a latitude of -90 to 90 and a longitude of -180 to 180, as in 50.1,8.7")
}

/// Parses a `quorate start` command line together with the current environment and settings file.
/// Returns the arguments and the log level.
pub(crate) fn read(
    line: impl IntoIterator<Item = OsString>,
) -> Result<(Box<Arguments>, LevelFilter), Failure> {
    let cli = match Cli::read(line) {
        ParsedLine::Verb(cli) => cli,
        ParsedLine::Refused(_, failure) => return Err(failure),
        ParsedLine::Help(_) => {
            return Err(Failure::new(
                &usage::COMMAND_LINE,
                "expected the name of a file",
                "--config",
            ));
        }
    };
    let level = cli.log.unwrap_or(cli.verb.usual_log());
    let Verb::Start(arguments) = cli.verb else {
        unreachable!("the subcommand is `start`")
    };
    Ok((arguments, level))
}

/// Reads a node's settings as `quorate start` would, with the same variables and the same default file.
pub(crate) fn read_file(file: Option<&Path>) -> Result<Box<Arguments>, Failure> {
    let flag = file
        .into_iter()
        .flat_map(|file| ["--config".into(), file.into()]);
    Ok(read(
        ["quorate", "start"]
            .map(OsString::from)
            .into_iter()
            .chain(flag),
    )?
    .0)
}

/// Returns the engine's options after validating them against the layout in the data folder.
pub(super) fn fitting_options(arguments: &Arguments) -> Result<Options, Failure> {
    let (options, location) = (
        options(arguments)?,
        arguments.data_dir.display().to_string(),
    );
    let layout = Folder::peek(&arguments.data_dir, arguments.cluster)
        .map_err(|error| refusal::of_engine(&error, &location))?;
    options
        .check(&layout)
        .map_err(|error: ConfigError| refusal::of_engine(&error.into(), &location))?;
    Ok(options)
}

impl Operation {
    pub(super) fn format(&self) -> Format {
        match self.log_format {
            None => Format::detect(),
            Some(LogFormat::Text) => Format::Text,
            Some(LogFormat::Journal) => Format::Journal,
            Some(LogFormat::Json) => Format::Json,
        }
    }

    pub(crate) fn token_file(&self) -> Option<&Path> {
        self.admin_token_file.as_deref()
    }

    pub(crate) fn address(&self) -> Result<Option<SocketAddr>, Failure> {
        match &self.admin {
            None => Ok(Some(USUAL_ADMIN)),
            Some(AdminPort::None) => Ok(None),
            Some(AdminPort::At(host)) => host
                .resolve()
                .map(|found| found.first().copied())
                .map_err(|error| cannot_listen(&error, host)),
        }
    }

    /// Binds the admin port. If the default port cannot be bound, the node starts without it. If
    /// the operator chose the port, the failure is an error.
    pub(super) fn listen(
        &self,
        address: SocketAddr,
        security: &Security,
    ) -> Result<Option<TcpListener>, Failure> {
        let is_secured = security.tls().is_some() && !address.ip().is_loopback();
        let scheme = if is_secured { "https" } else { "http" };
        match engine::driver::listen(address) {
            Ok(listener) => {
                events::say(
                    Level::Info,
                    "admin.listening",
                    format!("the console is at {scheme}://{address}/"),
                );
                Ok(Some(listener))
            }
            Err(error) if self.admin.is_none() => {
                events::say(
                    Level::Warn,
                    "admin.off",
                    format!(
                        "the console and metrics are off, because the node cannot listen on {address}: {error}; choose another port with --admin"
                    ),
                );
                Ok(None)
            }
            Err(error) => Err(cannot_listen(&error, &address.into())),
        }
    }

    /// Fails if `listen` would fail for the node of the folder `dir`.
    pub(super) fn try_port(&self, dir: &Path, address: SocketAddr) -> Result<(), Failure> {
        match self.admin {
            None => Ok(()),
            Some(_) => engine::node::try_port(dir, address)
                .map_err(|error| cannot_listen(&error, &address.into())),
        }
    }

    pub(super) const fn has_token(&self) -> bool {
        self.admin_token_file.is_some()
    }

    /// Returns whether the node tries to open an admin port.
    pub(super) const fn has_port(&self) -> bool {
        !matches!(self.admin, Some(AdminPort::None))
    }

    /// Returns the configuration of an admin port at `address`. Fails if the token file is invalid,
    /// or if the address is not on the loopback and there is no token.
    pub(super) fn profile(&self, address: Option<SocketAddr>) -> Result<Profile, Failure> {
        let token = self
            .admin_token_file
            .as_deref()
            .map(read_token)
            .transpose()?;
        if let Some(address) =
            address.filter(|address| token.is_none() && !address.ip().is_loopback())
        {
            return Err(Failure::new(
                &usage::ADMIN_TOKEN,
                "other machines can reach this address, and there is no token",
                format!("--admin {address}"),
            ));
        }
        Ok(Profile {
            version: crate::arguments::VERSION.as_str(),
            location: self.location.clone().unwrap_or_default(),
            coordinates: self.coordinates,
            access: Access::new(token.as_deref(), self.admin_names.clone()),
            settings: self.settings.given.iter().map(Setting::shown).collect(),
            not_taken: None,
        })
    }
}

/// Fails if the token of an admin port at `address` would cross an untrusted network in clear.
pub(super) fn check_transport(
    address: Option<SocketAddr>,
    security: &Security,
) -> Result<(), Failure> {
    let is_safe = security.tls().is_some() || security.trusts_network();
    let Some(address) = address.filter(|address| !is_safe && !address.ip().is_loopback()) else {
        return Ok(());
    };
    let cause = "other machines can reach this address, and could read the token on its way";
    let fix = vec![
        "give the node --tls, and the admin port speaks HTTPS with its certificate".to_owned(),
        format!("or listen on the loopback:  --admin {USUAL_ADMIN}"),
        "or, if everybody who can reach the node may move money:  --trust-network".to_owned(),
    ];
    Err(Failure::new(&usage::ADMIN_TOKEN, cause, format!("--admin {address}")).with_fix(fix))
}

fn cannot_listen(error: &std::io::Error, host: &Place) -> Failure {
    let fix = "choose a free port on this machine, or give --admin none".to_owned();
    Failure::new(
        &cluster::CANNOT_LISTEN,
        error.to_string(),
        format!("--admin {host}"),
    )
    .with_fix(vec![fix])
}

pub(crate) fn read_token(path: &Path) -> Result<String, Failure> {
    let refused = |cause| {
        Failure::new(
            &usage::ADMIN_TOKEN,
            cause,
            format!("--admin-token-file {}", path.display()),
        )
    };
    let token = read_text(path)
        .map_err(|error| refused(error.to_string()))?
        .trim()
        .to_owned();
    // Revoke other users' access to the file. An error is ignored, because a mounted secret cannot be changed.
    if let Ok(mode) = path
        .metadata()
        .map(|about| about.permissions().mode() & 0o7777)
        && mode & 0o007 != 0
        && path.is_file()
    {
        let _ = std::fs::set_permissions(path, Permissions::from_mode(mode & !0o007));
    }
    let is_good =
        token.len() >= TOKEN_LETTERS_MIN && token.bytes().all(|byte| byte.is_ascii_graphic());
    is_good.then_some(token).ok_or_else(|| {
        refused(format!(
            "the token must be one word of at least {TOKEN_LETTERS_MIN} printable ASCII characters"
        ))
    })
}

//! What a node has for its operator: the file of settings, the form of log lines, the admin port.

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener};
use std::path::{Path, PathBuf};

use admin::access::Access;
use admin::events::{self, Format};
use admin::service::Profile;
use admin::settings_file::read_text;
use clap::{Args, ValueEnum};
use engine::addresses::place::Place;
use engine::config::{ConfigError, Options};
use engine::folder::Folder;
use log::{Level, LevelFilter};

use super::Arguments;
use super::options::{options, security};
use crate::arguments::{Cli, Reading, Verb};
use crate::catalogue::{cluster, usage};
use crate::failure::Failure;
use crate::refusal;
use crate::settings::given::{Setting, Settings};

const USUAL_ADMIN: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 9640));
const TOKEN_LETTERS_MIN: usize = 16;
const LOCATION_LETTERS_MAX: usize = 64;

/// The flags.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Operation")]
pub(crate) struct Operation {
    /// File of settings, read again on SIGHUP. --log-max is log_max there, and QUORATE_LOG_MAX in the environment [default:
    /// /etc/quorate/node.toml, unless a data folder is given]
    #[arg(long, value_name = "FILE", env = "QUORATE_CONFIG")]
    config: Option<PathBuf>,

    /// Form of log lines: text, journal or json [default: journal under systemd, else text]
    #[arg(long, value_enum, value_name = "FORMAT", hide_possible_values = true)]
    log_format: Option<LogFormat>,

    /// Serve the console, metrics and health checks here, or `none`; beyond the loopback only with a token [default:
    /// 127.0.0.1:9640 if it is free]
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_admin)]
    admin: Option<AdminPort>,

    /// File with a token that the admin port asks for, except at /live and /ready
    #[arg(long, value_name = "FILE")]
    admin_token_file: Option<PathBuf>,

    /// Host names by which an admin port without a token may be asked, besides localhost
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    admin_names: Vec<String>,

    /// Where the node stands, as the console and metrics call it
    #[arg(long, value_name = "TEXT", value_parser = parse_location)]
    location: Option<String>,

    /// Its place on the console's map, in degrees north and east, as in 50.1,8.7
    #[arg(long, value_name = "LAT,LON", value_parser = parse_coordinates, allow_hyphen_values = true)]
    coordinates: Option<(f64, f64)>,

    /// All that `start` was given, with origins.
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
            .map_err(|error| format!("{error}; or none")),
    }
}

fn parse_location(text: &str) -> Result<String, String> {
    let fits = text.chars().count() <= LOCATION_LETTERS_MAX && !text.contains(char::is_control);
    fits.then(|| text.to_owned()).ok_or(format!(
        "expected one line of at most {LOCATION_LETTERS_MAX} letters"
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

/// Reads a line with `start`, and the environment and the file as they are now.
pub(crate) fn read(
    line: impl IntoIterator<Item = OsString>,
) -> Result<(Box<Arguments>, LevelFilter), Failure> {
    let cli = match Cli::read(line) {
        Reading::Verb(cli) => cli,
        Reading::Refused(_, failure) => return Err(failure),
        Reading::Asked(_) => {
            return Err(Failure::new(
                &usage::COMMAND_LINE,
                "expected the name of a file",
                "--config",
            ));
        }
    };
    let level = cli.log.unwrap_or(cli.verb.usual_log());
    let Verb::Start(arguments) = cli.verb else {
        unreachable!("the line has the verb start")
    };
    Ok((arguments, level))
}

/// All checks of a start that need neither the folder's lock nor a port.
pub(crate) fn check(arguments: &Arguments) -> Result<(), Failure> {
    let check = || {
        arguments
            .operation
            .profile(arguments.operation.address()?)?;
        let has_tls = security(arguments)?.tls().is_some();
        let gateway = fitting_options(arguments)?.tigerbeetle.filter(|_| !has_tls);
        gateway
            .map_or(Ok(()), |gateway| gateway.check())
            .map_err(|error| refusal::of_engine(&error, "--tigerbeetle"))
    };
    check().map_err(|failure| arguments.operation.settings.blame(failure))
}

/// The engine's options, if they fit the data folder.
pub(super) fn fitting_options(arguments: &Arguments) -> Result<Options, Failure> {
    let (options, place) = (
        options(arguments)?,
        arguments.data_dir.display().to_string(),
    );
    let layout = Folder::peek(&arguments.data_dir, arguments.cluster)
        .map_err(|error| refusal::of_engine(&error, &place))?;
    options
        .check(&layout)
        .map_err(|error: ConfigError| refusal::of_engine(&error.into(), &place))?;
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

    pub(super) fn address(&self) -> Result<Option<SocketAddr>, Failure> {
        match &self.admin {
            None => Ok(Some(USUAL_ADMIN)),
            Some(AdminPort::None) => Ok(None),
            Some(AdminPort::At(place)) => place
                .resolve()
                .map(|found| found.first().copied())
                .map_err(|error| cannot_listen(&error, place)),
        }
    }

    /// A port that nobody asked for keeps no node from starting.
    pub(super) fn listen(&self, address: SocketAddr) -> Result<Option<TcpListener>, Failure> {
        match TcpListener::bind(address) {
            Ok(listener) => {
                events::say(
                    Level::Info,
                    "admin.listening",
                    format!("the console is at http://{address}/"),
                );
                Ok(Some(listener))
            }
            Err(error) if self.admin.is_none() => {
                events::say(
                    Level::Warn,
                    "admin.off",
                    format!(
                        "no console and no metrics: {address}: {error}; choose another port with --admin"
                    ),
                );
                Ok(None)
            }
            Err(error) => Err(cannot_listen(&error, &address.into())),
        }
    }

    /// For an admin port at this address.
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
                "others can reach this address, and there is no token",
                format!("--admin {address}"),
            ));
        }
        Ok(Profile {
            version: env!("QUORATE_VERSION"),
            location: self.location.clone().unwrap_or_default(),
            coordinates: self.coordinates,
            access: Access::new(token.as_deref(), self.admin_names.clone()),
            settings: self.settings.given.iter().map(Setting::shown).collect(),
            not_taken: None,
        })
    }
}

fn cannot_listen(error: &std::io::Error, place: &Place) -> Failure {
    let fix = "choose a free port of this machine, or --admin none".to_owned();
    Failure::new(
        &cluster::CANNOT_LISTEN,
        error.to_string(),
        format!("--admin {place}"),
    )
    .with_fix(vec![fix])
}

fn read_token(path: &Path) -> Result<String, Failure> {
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
    let is_good =
        token.len() >= TOKEN_LETTERS_MIN && token.bytes().all(|byte| byte.is_ascii_graphic());
    is_good.then_some(token).ok_or_else(|| {
        refused(format!(
            "a token is one word of at least {TOKEN_LETTERS_MIN} letters of ASCII"
        ))
    })
}

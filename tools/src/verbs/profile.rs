//! `quorate debug profile` fetches a processor profile, or the slowest requests, from a running node's admin port.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use admin::profiler::{SAMPLES_PER_SECOND, SECONDS_MAX, flame_graph, pprof};
use admin::words::{count, printable};
use clap::Args;
use engine::addresses::place::Place;
use engine::tls::Tls;
use net::tls::credentials::Protocol;
use net::tls::stream::Wire;
use serde_json::{Value, json};

use crate::answer::{Answer, SCHEMA_VERSION, formatted};
use crate::catalogue::{cluster, usage};
use crate::certificates;
use crate::choices::Output;
use crate::failure::Failure;
use crate::out_file::OutFile;
use crate::quantity::parse_positive_duration;
use crate::settings::given::USUAL_FILE;
use crate::verbs::start::operation::{self, USUAL_ADMIN, read_token};

const EXAMPLES: &str = "\
Examples:
  quorate debug profile
  quorate debug profile --config node.toml --duration 30s --out busy.folded
  quorate debug profile --admin 10.0.0.1:9640 --admin-token-file token --tls tls/operator-admin --slowest

The node samples itself, so neither perf nor root is needed. A file whose name ends in .svg gets a \
flame graph for a browser, and one that ends in .pprof or .pb.gz gets the format of pprof. Any \
other gets folded stacks, which speedscope, Grafana and flamegraph.pl read. \
Perfetto and chrome://tracing read the trace of the slowest requests.";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The time that a node may take after sampling. It resolves symbols at a low priority, which is
/// slow on a busy node.
const TIMEOUT: Duration = Duration::from_secs(120);
const ANSWER_BYTES_MAX: u64 = 256 << 20;

/// Flags of `quorate debug profile`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Address of the node's admin port [default: from the settings file, or else 127.0.0.1:9640]
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<Place>,

    /// File with the token of the admin port [default: from the settings file]
    #[arg(long, value_name = "FILE")]
    admin_token_file: Option<PathBuf>,

    /// Use HTTPS, and verify the node with the authority in this folder, which `quorate cert` creates
    #[arg(long, value_name = "DIR")]
    tls: Option<PathBuf>,

    /// Settings file of a node on this machine [default: without --admin, the file that `quorate start` reads]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    /// How long to sample, in whole seconds and at most two minutes
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_seconds)]
    duration: u64,

    /// Export the node's slowest recent requests as a Chrome trace instead
    #[arg(long, conflicts_with = "duration")]
    slowest: bool,

    /// The file to write [default: quorate-profile.svg, or quorate-trace.json]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

fn parse_seconds(text: &str) -> Result<u64, String> {
    let time = parse_positive_duration(text)?;
    let fits = time.subsec_nanos() == 0 && time.as_secs() <= SECONDS_MAX;
    (fits.then_some(time.as_secs()))
        .ok_or(format!("expected whole seconds, from 1s to {SECONDS_MAX}s"))
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let port = Port::of(arguments)?;
    let usual = if arguments.slowest {
        "quorate-trace.json"
    } else {
        "quorate-profile.svg"
    };
    let path = arguments.out.clone().unwrap_or_else(|| usual.into());
    let out = OutFile::new(&path, "--out")?;
    let (bytes, (field, number), content) = match arguments.slowest {
        true => trace(&port)?,
        false => profile(&port, arguments.duration, &path)?,
    };
    out.write(bytes)?;
    let file = path.display().to_string();
    let report = json!({ "schema_version": SCHEMA_VERSION, "file": file, field: number });
    let line = format!("wrote {} with {content}\n", printable(&file));
    Ok(Answer::done(formatted(output, &report, |_| line.clone())))
}

/// A fetched file: its bytes, the name and the number of the items in it, and a description of those items.
type Fetched = (Vec<u8>, (&'static str, u64), String);

fn profile(port: &Port, seconds: u64, path: &Path) -> Result<Fetched, Failure> {
    let folded = port.get(
        &format!("/profile?seconds={seconds}"),
        Duration::from_secs(seconds),
    )?;
    let no_profile = || port.failure("its answer is no profile");
    let picture = flame_graph(&folded).ok_or_else(no_profile)?;
    let weights = folded
        .lines()
        .filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok());
    let samples: u64 = weights.sum();
    let busy = samples as f64 / (SAMPLES_PER_SECOND * seconds) as f64;
    let content = format!(
        "{}; the node kept {busy:.2} processors busy",
        count(samples, "sample")
    );
    let name = path.to_string_lossy().to_ascii_lowercase();
    let bytes = if name.ends_with(".svg") {
        picture.into_bytes()
    } else if name.ends_with(".pprof") || name.ends_with(".pb.gz") {
        pprof(&folded, Duration::from_secs(seconds)).ok_or_else(no_profile)?
    } else {
        folded.into_bytes()
    };
    Ok((bytes, ("samples", samples), content))
}

fn trace(port: &Port) -> Result<Fetched, Failure> {
    let text = port.get("/trace", Duration::ZERO)?;
    let trace: Value = serde_json::from_str(&text).unwrap_or_default();
    let events = trace["traceEvents"]
        .as_array()
        .ok_or_else(|| port.failure("its answer is no trace"))?;
    let requests = events
        .iter()
        .filter(|event| event["name"] == "process_name")
        .count() as u64;
    let content = count(requests, "request");
    Ok((text.into_bytes(), ("requests", requests), content))
}

struct Port {
    address: Place,
    token: Option<String>,
    tls: Option<Tls>,
}

impl Port {
    fn of(arguments: &Arguments) -> Result<Self, Failure> {
        let has_usual =
            std::env::var_os("QUORATE_CONFIG").is_some() || Path::new(USUAL_FILE).exists();
        let (mut address, mut token_file) = (USUAL_ADMIN, arguments.admin_token_file.clone());
        if arguments.config.is_some() || arguments.admin.is_none() && has_usual {
            let node = operation::read_file(arguments.config.as_deref())?;
            let is_off = || {
                let fix = "give the node an admin port with its setting `admin`, and restart it"
                    .to_owned();
                Failure::new(
                    &usage::CONFIGURATION,
                    "the node has no admin port",
                    "the settings file",
                )
                .with_fix(vec![fix])
            };
            address = node.operation.address()?.ok_or_else(is_off)?;
            token_file = token_file.or(node.operation.token_file().map(Path::to_owned));
        }
        // `[::]` takes IPv4 too, and a machine without IPv6 has no `::1`.
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        Ok(Self {
            address: arguments.admin.clone().unwrap_or(address.into()),
            token: token_file.as_deref().map(read_token).transpose()?,
            tls: arguments
                .tls
                .as_deref()
                .map(certificates::open_valid)
                .transpose()?,
        })
    }

    /// Returns the body of the answer for a path. `takes` is the time that the node needs to produce
    /// it.
    fn get(&self, path: &str, takes: Duration) -> Result<String, Failure> {
        // First probe without the token. A port that requires HTTPS says so to any request, and the token must not be
        // sent in plain text to find that out.
        if self.token.is_some() && self.tls.is_none() {
            let answer = self.exchange("/icon.svg", None, Duration::ZERO);
            if answer.is_ok_and(|answer| {
                answer.split(' ').nth(1) == Some("403") && answer.contains("HTTPS")
            }) {
                let fix = vec![
                    "give a folder of certificates, as in  --tls tls/operator-admin".to_owned(),
                ];
                let cause = "the admin port takes its token from other machines only over HTTPS";
                return Err(Failure::new(&usage::ADMIN_TOKEN, cause, "--admin").with_fix(fix));
            }
        }
        let answer = self
            .exchange(path, self.token.as_deref(), takes)
            .map_err(|error| self.failure(&error.to_string()))?;
        let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
        let is_whole = head
            .lines()
            .any(|line| line == format!("Content-Length: {}", body.len()));
        match head.split(' ').nth(1).filter(|_| is_whole) {
            Some("200") => Ok(body.to_owned()),
            Some("401") => Err(Failure::new(
                &usage::ADMIN_TOKEN,
                "the admin port wants another token, or got none",
                "--admin-token-file",
            )),
            Some("404") => Err(self.failure("the node's version has no profiler")),
            Some(_) => Err(self.failure(body.lines().next().unwrap_or_default())),
            None => Err(self.failure("its answer is incomplete, or not that of an admin port")),
        }
    }

    fn exchange(&self, path: &str, token: Option<&str>, takes: Duration) -> io::Result<String> {
        let mut connected = Err(io::ErrorKind::AddrNotAvailable.into());
        for address in self.address.resolve()? {
            connected =
                connected.or_else(|_| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT));
        }
        let stream = connected?;
        stream.set_read_timeout(Some(takes + TIMEOUT))?;
        let mut stream = match &self.tls {
            Some(tls) => Wire::dialled(stream, tls.credentials(), Protocol::Http)?,
            None => Wire::plain(stream),
        };
        let token = token.map(|token| format!("Authorization: Bearer {token}\r\n"));
        stream.write_all(
            format!("GET {path} HTTP/1.0\r\n{}\r\n", String::from_iter(token)).as_bytes(),
        )?;
        let mut answer = Vec::new();
        stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer)?;
        Ok(String::from_utf8_lossy(&answer).into_owned())
    }

    fn failure(&self, cause: &str) -> Failure {
        let fix = "check that the node runs, and name its admin port with --admin or its settings file with --config";
        Failure::new(
            &cluster::NOBODY_ANSWERS,
            cause,
            format!("the admin port {}", self.address),
        )
        .with_fix(vec![fix.to_owned()])
    }
}

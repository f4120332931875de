//! `quorate demo --test` runs an empty temporary ledger for an application's tests.

use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::thread;

use api::TestApi;
use clap::Args;
use engine::security::Security;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::answer::{Answer, SCHEMA_VERSION};
use crate::catalogue::cluster;
use crate::failure::Failure;
use crate::verbs::start::http::TokenFlags;

/// The flags of the test ledger.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "A ledger for tests")]
pub(crate) struct TestFlags {
    /// Run an empty ledger that tests can reset and whose clock they can advance, and print its
    /// addresses as one line of JSON
    #[arg(long, conflicts_with_all = ["world", "data_dir"])]
    pub(super) test: bool,

    /// End when standard input ends, so that the ledger does not outlive a killed test
    #[arg(long, requires = "test", conflicts_with_all = ["world", "data_dir"])]
    until_eof: bool,

    /// Address of the HTTP API [default: a free port on the loopback]
    #[arg(long, value_name = "IP:PORT", requires = "test", conflicts_with_all = ["world", "data_dir"])]
    http: Option<SocketAddr>,

    #[command(flatten)]
    tokens: TokenFlags,
}

pub(super) fn run(flags: &TestFlags) -> Result<Answer, Failure> {
    let address = flags.http.unwrap_or((Ipv4Addr::LOCALHOST, 0).into());
    let failed = |error: io::Error| {
        let fix = "give a free port in --http, and a writable folder with 64 MiB of room in TMPDIR";
        Failure::new(
            &cluster::CANNOT_LISTEN,
            error.to_string(),
            format!("the test ledger at {address}"),
        )
        .with_fix(vec![fix.to_owned()])
    };
    flags.tokens.check(address, &Security::default())?;
    let mut signals = Signals::new([SIGHUP, SIGINT, SIGTERM]).map_err(failed)?;
    let api = TestApi::start(address, flags.tokens.open()?).map_err(failed)?;
    if flags.until_eof {
        let signals = signals.handle();
        let wait = move || {
            drop(io::copy(&mut io::stdin(), &mut io::sink()));
            signals.close();
        };
        thread::Builder::new()
            .name("input".to_owned())
            .spawn(wait)
            .map_err(failed)?;
    }
    let mut description = api.description();
    description["schema_version"] = SCHEMA_VERSION.into();
    if writeln!(io::stdout(), "{description}").is_ok() {
        signals.forever().next();
    }
    Ok(Answer::done(String::new()))
}

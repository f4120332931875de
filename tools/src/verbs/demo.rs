//! `quorate demo` runs a sample bank on temporary nodes, and takes commands that inject and heal failures.

mod customers;
mod test_ledger;

use std::io::{self, BufRead, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::Duration;

use admin::words::printable;
use bench::error::BenchError;
use bench::world::demo::{CUSTOMERS, Demo};
use clap::Args;
use engine::clock::SystemClock;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::answer::Answer;
use crate::catalogue::{internal, usage};
use crate::choices::{Io, Output};
use crate::failure::Failure;
use crate::polling;
use crate::refusal;
use crate::verbs::bench::driver;

const EXAMPLES: &str = "\
Examples:
  quorate demo
  quorate demo --world
  quorate demo --test

The demo prints the addresses of its consoles and its HTTP API, and some commands to try. Ctrl-C \
stops the nodes and removes their files.";

const LOOK: Duration = Duration::from_millis(100);
const SECOND_NS: u64 = 1_000_000_000;
/// The number of seconds for which the state is printed after a command.
const WATCH_SECONDS: u32 = 6;
const LINE_BYTES_MAX: u64 = 200;

/// Flags of `quorate demo`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Run three regions on three continents, which pay each other over simulated distances
    #[arg(long)]
    world: bool,

    /// Folder in which the temporary folder is made [default: the system's]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,

    /// I/O driver of the nodes [default: glommio where io_uring works, otherwise threads]
    #[arg(long, value_enum, env = "QUORATE_IO")]
    io: Option<Io>,

    #[command(flatten)]
    test: test_ledger::TestFlags,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    if arguments.test.test {
        return test_ledger::run(&arguments.test);
    }
    if output == Output::Json {
        let cause = "the demo prints only text";
        return Err(Failure::new(
            &usage::COMMAND_LINE,
            cause,
            "--output or QUORATE_OUTPUT",
        ));
    }
    let failed =
        |error: io::Error| Failure::new(&internal::RUN_FAILED, error.to_string(), "quorate demo");
    let stopped = Arc::new(AtomicBool::new(false));
    for signal in [SIGHUP, SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&stopped)).map_err(failed)?;
    }
    let (io, parent) = (driver(arguments.io), arguments.data_dir.clone());
    let commands = commands().map_err(failed)?;
    let demo = Demo::start(arguments.world, io, parent, Arc::clone(&stopped));
    if let Ok(Err(cause)) = demo.as_ref().map(customers::add)
        && !stopped.load(Ordering::Relaxed)
    {
        return Err(failed(io::Error::other(cause)));
    }
    match demo.and_then(|demo| converse(demo, &commands, &stopped)) {
        // A signal from a terminal also reaches the nodes, so the demo may first fail because a node has exited.
        Err(error) if !stopped.load(Ordering::Relaxed) => Err(refusal::of_bench(&error)),
        _ => Ok(Answer::done(
            "The nodes have ended, and their folder is removed.\n".to_owned(),
        )),
    }
}

/// Starts a thread that reads the lines of standard input.
fn commands() -> io::Result<Receiver<String>> {
    let (lines, commands) = sync_channel(0);
    let read = move || {
        let (stdin, own) = (io::stdin(), rustix::process::getpgrp());
        loop {
            // The terminal would suspend a background process that reads from it.
            if rustix::termios::tcgetpgrp(&stdin).is_ok_and(|foreground| foreground != own) {
                polling::pause(LOOK);
                continue;
            }
            let mut line = Vec::new();
            let read = stdin
                .lock()
                .take(LINE_BYTES_MAX)
                .read_until(b'\n', &mut line);
            if !matches!(read, Ok(1..))
                || lines.send(String::from_utf8_lossy(&line).into()).is_err()
            {
                return;
            }
        }
    };
    thread::Builder::new()
        .name("commands".to_owned())
        .spawn(read)?;
    Ok(commands)
}

/// Executes commands until the demo is stopped or nobody reads its output.
fn converse(
    mut demo: Demo,
    commands: &Receiver<String>,
    stopped: &AtomicBool,
) -> Result<(), BenchError> {
    let say = |text: &str| writeln!(io::stdout(), "{text}").is_ok();
    let (mut is_read, mut watches, mut watched_at) = (say(&welcome(&demo)), 0, SystemClock.now());
    while is_read && !stopped.load(Ordering::Relaxed) {
        if let Ok(line) = commands.try_recv() {
            let line = line.to_lowercase();
            match Vec::from_iter(line.split_whitespace())[..] {
                ["quit" | "exit"] => break,
                [] | ["status"] => is_read = say(&state(&demo)),
                [verb, name] if obey(&mut demo, verb, name)? => {
                    (watches, watched_at) = (WATCH_SECONDS, SystemClock.now());
                    is_read = say(&state(&demo));
                }
                _ => {
                    is_read = say(&format!(
                        "`{}` is no command.\n{}",
                        printable(line.trim()),
                        help(&demo)
                    ))
                }
            }
        }
        if watches > 0 && SystemClock.now().since(watched_at) >= SECOND_NS {
            (watches, watched_at) = (watches - 1, SystemClock.now());
            is_read = say(&state(&demo));
        }
        polling::pause(LOOK);
    }
    Ok(())
}

/// Carries out a command, and returns false if there is no such command.
fn obey(demo: &mut Demo, verb: &str, name: &str) -> Result<bool, BenchError> {
    let node = demo.nodes().iter().position(|node| node.name == name);
    let region = demo.regions().iter().position(|region| region.name == name);
    match (verb, node, region.filter(|_| demo.regions().len() > 1)) {
        ("kill", Some(node), _) => demo.kill_node(node)?,
        ("start" | "restart", Some(node), _) => demo.start_node(node)?,
        ("cut" | "join", _, Some(region)) => demo.cut(region, verb == "cut"),
        _ => return Ok(false),
    }
    Ok(true)
}

/// Describes the nodes and the payments, with one line for each region.
fn state(demo: &Demo) -> String {
    let lines = demo.regions().iter().enumerate().map(|(at, region)| {
        let nodes = demo
            .nodes()
            .iter()
            .enumerate()
            .filter(|(_, node)| node.region == at);
        let nodes = nodes.map(
            |(index, node)| match (demo.is_running(index), demo.leads(index)) {
                (false, _) => format!("{}: down   ", node.name),
                (true, true) => format!("{}: leader ", node.name),
                (true, false) => format!("{}: up     ", node.name),
            },
        );
        let [local, remote] = demo.tallies(at);
        let mut line = format!("{} {} payments", String::from_iter(nodes), local.made);
        if demo.regions().len() > 1 {
            line += &format!(
                " locally, {} remote, {} refused",
                remote.made, remote.refused
            );
        }
        line + if region.is_cut { ", cut off" } else { "" }
    });
    let end = if demo.regions().len() > 1 { "\n" } else { "" };
    Vec::from_iter(lines).join("\n") + end
}

fn help(demo: &Demo) -> String {
    let node = &demo.nodes()[0].name;
    let regions = match demo.regions() {
        [_, other, ..] => format!("`cut {0}`, `join {0}`, ", other.name),
        _ => String::new(),
    };
    format!(
        "Type `kill {node}`, `start {node}`, {regions}`status` or `quit`. Ctrl-C ends the demo too."
    )
}

fn welcome(demo: &Demo) -> String {
    let (first, ledger) = (&demo.nodes()[0], demo.regions()[0].ledger);
    let (payer, payee, folder) = (
        CUSTOMERS.start(),
        CUSTOMERS.start() + 1,
        demo.folder().display(),
    );
    let mut text = format!(
        "A sample bank runs on {} nodes in {folder}.\n\
         The accounts {payer} to {} began with 100000 cents each, and most of them keep paying each other.\n",
        demo.nodes().len(),
        CUSTOMERS.end(),
    );
    let transfer = |id, (debit, credit), ledger, more| {
        format!(
            r#"{{"id": {id}, "debit_account_id": {debit}, "credit_account_id": {credit}, "amount": 2500, "ledger": {ledger}, "code": 1{more}}}"#
        )
    };
    let mut transfers = transfer(1, (*payer, payee), ledger, "");
    let mut shown = first;
    if let [local_region, remote_region, ..] = demo.regions() {
        let [debt, receivable] = demo.settlement(0, 1);
        let local_leg = transfer(1, (*payer, debt), ledger, r#", "flags": ["linked"]"#);
        transfers = format!(
            "{local_leg}, {}",
            transfer(2, (receivable, payee), remote_region.ledger, "")
        );
        shown = demo
            .nodes()
            .iter()
            .find(|node| node.region == 1)
            .unwrap_or(first);
        text += &format!(
            "{}\nThe first command below pays from {} to {}.\n",
            bench::world::atlas::BUILT_IN_NOTICE,
            local_region.name,
            remote_region.name
        );
    }
    text += "\n  node  console                 API                     commands\n";
    for node in demo.nodes() {
        let (console, api) = (
            format!("http://{}/", node.console),
            format!("http://{}/", node.api),
        );
        let city = node
            .city
            .as_ref()
            .map_or(String::new(), |city| format!("  {city}"));
        text += &format!(
            "  {:<6}{console:<24}{api:<24}{}{city}\n",
            node.name, node.address
        );
    }
    text += &format!(
        "\nBrowse the books at http://{}/books and search for bakery.\n",
        first.api
    );
    text + &format!(
        "\nTry these in another terminal:\n\n  \
         curl http://{}/v1/transfers -H 'content-type: application/json' -d '[{transfers}]'\n  \
         curl http://{}/v1/accounts/{payee}\n  \
         quorate account statement {payer} --cluster 1 --addresses {}\n\n{}",
        first.api,
        shown.api,
        first.address,
        help(demo)
    )
}

//! Measures the example's ledger with entries of two legs, and the built-in ledger with plain transfers.
//!
//! Each ledger has three replicas and its client in this process, with default settings. The two
//! ledgers are measured in alternating turns, because a machine's speed drifts. The arguments are the
//! seconds of a turn, the number of turns, and the number of accounts.

#![allow(clippy::print_stdout)]

#[allow(dead_code)]
#[path = "../../../../engine/app/examples/books.rs"]
mod books;

use std::collections::VecDeque;
use std::error::Error;
use std::net::TcpListener;

use engine::clock::SystemClock;
use engine::{Account, Layout, NodeAddress, Server, Transfer};
use foundation::split_mix::SplitMix64;
use quorate_app::Host;

use crate::books::{Books, Entry, Reply};

type Outcome<T> = Result<T, Box<dyn Error>>;

/// The number of transfers or entries in one call. The next constant is the number of calls in flight.
const CALL_EVENTS: usize = 8_000;
const CALLS_IN_FLIGHT: usize = 4;
const WARM_UP_NS: u64 = 1_000_000_000;

fn main() -> Outcome<()> {
    let argument = |at, default| {
        std::env::args()
            .nth(at)
            .map_or(Ok(default), |text| text.parse::<u64>())
    };
    let (seconds, turns, accounts) = (argument(1, 5)?, argument(2, 3)?, argument(3, 10_000)?);
    if !(1..=3_600).contains(&seconds) || turns == 0 || !(2..=1_000_000).contains(&accounts) {
        return Err(
            "give 1 to 3,600 seconds, at least one turn, and 2 to 1,000,000 accounts".into(),
        );
    }
    println!("turn  built-in transfers/s  two-leg commands/s  ratio");
    let mut ratios = Vec::new();
    for turn in 1..=turns {
        let (transfers, commands) = (
            built_in(seconds, accounts)?,
            application(seconds, accounts)?,
        );
        let ratio = 100.0 * commands / transfers;
        println!("{turn:4}  {transfers:20.0}  {commands:18.0}  {ratio:3.0} %");
        ratios.push(ratio);
    }
    ratios.sort_by(f64::total_cmp);
    println!("median ratio: {:.0} %", ratios[ratios.len() / 2]);
    Ok(())
}

fn three_nodes() -> Outcome<Layout> {
    let mut nodes = Vec::new();
    for (id, listener) in (1..).zip([(); 3].map(|()| TcpListener::bind("127.0.0.1:0"))) {
        let address = listener?.local_addr()?;
        nodes.push(NodeAddress { id, address });
    }
    let mut layout = Layout::new(1, nodes, 1, 1);
    layout.limits.transfers_max = 1 << 32;
    Ok(layout)
}

/// Returns two different accounts, counted from 0.
fn pair(random: &mut SplitMix64, accounts: u64) -> (u64, u64) {
    let first = random.below(accounts);
    (first, (first + 1 + random.below(accounts - 1)) % accounts)
}

/// Keeps calls in flight, and returns how many transfers or entries were completed per second after the warm-up.
fn rate<C>(
    seconds: u64,
    mut send: impl FnMut() -> Outcome<C>,
    succeeds: impl Fn(C) -> Outcome<bool>,
) -> Outcome<f64> {
    let (began, mut calls) = (SystemClock.now(), VecDeque::new());
    let (mut measured_since, mut events) = (None, 0);
    loop {
        while calls.len() < CALLS_IN_FLIGHT {
            calls.push_back(send()?);
        }
        if !succeeds(calls.pop_front().ok_or("no call is in flight")?)? {
            return Err("a payment was refused".into());
        }
        let now = SystemClock.now();
        let Some(since) = measured_since else {
            measured_since = (now.since(began) >= WARM_UP_NS).then_some(now);
            continue;
        };
        events += CALL_EVENTS;
        let elapsed = now.since(since) as f64 / 1e9;
        if elapsed >= seconds as f64 {
            return Ok(events as f64 / elapsed);
        }
    }
}

fn built_in(seconds: u64, accounts: u64) -> Outcome<f64> {
    let (dir, layout, mut servers) = (tempfile::tempdir()?, three_nodes()?, Vec::new());
    for id in 1..=3 {
        let builder = Server::builder(dir.path().join(id.to_string()));
        servers.push(builder.format_if_new(layout.clone(), id).start()?);
    }
    let client = servers[0].client()?;
    let all = Vec::from_iter((1..=accounts).map(|id| Account::new(id.into(), 1, 1)));
    for some in all.chunks(CALL_EVENTS) {
        client.create_accounts(some)?.wait()?;
    }
    let (mut random, mut id, mut transfers) = (SplitMix64::new(1), 0, Vec::new());
    let send = || {
        transfers.clear();
        transfers.extend((0..CALL_EVENTS).map(|_| {
            let (debit, credit) = pair(&mut random, accounts);
            id += 1;
            let transfer = Transfer::new(id, 1, 1).with_amount(1);
            transfer.between((debit + 1).into(), (credit + 1).into())
        }));
        Ok(client.create_transfers(&transfers)?)
    };
    rate(seconds, send, |call| {
        Ok(call.wait()?.iter().all(|result| result.is_created()))
    })
}

fn application(seconds: u64, accounts: u64) -> Outcome<f64> {
    let (dir, layout, mut hosts) = (tempfile::tempdir()?, three_nodes()?, Vec::new());
    for id in 1..=3 {
        let builder = Host::<Books>::builder(dir.path().join(id.to_string()));
        hosts.push(builder.format_if_new(layout.clone(), id).start()?);
    }
    let client = hosts[0].client();
    // These accounts may be overdrawn, like those of the plain transfers.
    let names = Vec::from_iter((0..accounts).map(|number| format!("bank/{number}")));
    let legs = vec![(String::new(), -1), (String::new(), 1)];
    let (mut random, mut entries) = (SplitMix64::new(1), vec![Entry { legs }; CALL_EVENTS]);
    let send = || {
        for entry in &mut entries {
            let (debit, credit) = pair(&mut random, accounts);
            entry.legs[0].0.clone_from(&names[debit as usize]);
            entry.legs[1].0.clone_from(&names[credit as usize]);
        }
        Ok(client.submit_all(&entries))
    };
    rate(seconds, send, |call| {
        Ok(call
            .wait()
            .iter()
            .all(|reply| matches!(reply, Ok(Reply::Booked(_)))))
    })
}

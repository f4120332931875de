//! Inspects every byte that leaves a region.
//!
//! It reads the traffic through relays that end TLS with the regions' own certificates, and it reads the files and logs
//! of the other regions and of the decision cluster.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use engine::tls::Tls;
use engine::{Account, CreateTransferStatus as Status, Transfer};
use net::tls::credentials::Protocol;
use net::tls::stream::{Reception, Wire};

use super::Office;
use crate::ports::free_address;
use crate::processes::{files_below, until};
use crate::regions::bank::{Bank, CREATED, Plan};

const NAMES: [&str; 4] = ["de", "us", "in", "decider"];
const PAYMENTS: u64 = 125;
/// The first two bytes of every value that the test plants in payments, so that a single scan finds all
/// these values.
const TAG: u64 = 0xE7C5;

const RULES: &str = "\
[[rule]]\nname = 'only a token leaves'\nwhen = { outgoing = true }\nempty = ['user_data_64']\n\
[[rule]]\nname = 'sanctions'\nwhen = { codes = [66] }\nrefuse = true\nanswer = 'debit_account_already_closed'\n";

/// Returns whether a file below a folder contains one of the values.
///
/// A running node moves bytes from its log into new files, and from those into merged files, so the search continues
/// until the folder has no unread file.
pub(crate) fn has_bytes(folder: &Path, values: &[[u8; 16]]) -> bool {
    let has = |bytes: Vec<u8>| {
        values
            .iter()
            .any(|value| memchr::memmem::find(&bytes, value).is_some())
    };
    let mut seen = BTreeSet::new();
    loop {
        let mut paths = files_below(folder);
        paths.retain(|path| {
            let inode = path.metadata().ok().map(|file| file.ino());
            seen.insert((path.clone(), inode))
        });
        if paths.is_empty() {
            return false;
        }
        if paths.iter().any(|path| std::fs::read(path).is_ok_and(has)) {
            return true;
        }
    }
}

/// Returns a value to plant in a region's payment. The value does not compress, so a packed file would
/// show it too.
fn value(region: usize, payment: u64, field: u64) -> u64 {
    bench::workload::mix((region as u64) << 32 | payment << 8 | field) << 16 | TAG
}

/// Returns the tagged values in the bytes, whether they are binary or decimal.
fn values_in(bytes: &[u8]) -> BTreeSet<u64> {
    let offsets = memchr::memmem::find_iter(bytes, &TAG.to_le_bytes()[..2]).collect::<Vec<_>>();
    let binary = offsets
        .into_iter()
        .filter_map(|at| Some(u64::from_le_bytes(*bytes[at..].first_chunk()?)));
    let words = bytes
        .split(|byte| !byte.is_ascii_digit())
        .filter(|word| word.len() > 12);
    binary
        .chain(words.filter_map(|word| str::from_utf8(word).ok()?.parse().ok()))
        .collect()
}

/// The bytes that each region has sent over each connection.
type Received = Arc<Mutex<Vec<(usize, Vec<u8>)>>>;

/// Copies both directions of one connection until either side closes it.
fn pump(
    mut wires: [Wire<TcpStream>; 2],
    regions: [usize; 2],
    received: &Received,
) -> std::io::Result<()> {
    let first = {
        let mut all = received.lock().expect("no panic");
        all.extend(regions.map(|region| (region, Vec::new())));
        all.len() - 2
    };
    for wire in &mut wires {
        while wire.is_greeting() {
            wire.greet()?;
        }
        wire.socket().set_nodelay(true)?;
        wire.socket()
            .set_read_timeout(Some(Duration::from_millis(2)))?;
    }
    let mut buffer = vec![0; 1 << 16];
    for from in [0, 1].into_iter().cycle() {
        match wires[from].read(&mut buffer) {
            Ok(0) => break,
            Ok(count) => {
                received.lock().expect("no panic")[first + from]
                    .1
                    .extend(&buffer[..count]);
                wires[1 - from].write_all(&buffer[..count])?;
                wires[1 - from].push()?;
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Starts a relay for the connections of one region to another, and returns its address.
fn relay(bank: &Bank, regions: [usize; 2], to: SocketAddr, received: &Received) -> SocketAddr {
    let [caller, callee] =
        regions.map(|at| Tls::open(&bank.files.certificate(NAMES[at])).expect("good certificates"));
    let (address, received) = (free_address(1), Arc::clone(received));
    let listener = TcpListener::bind(address).expect("a free port");
    let reception = Reception {
        credentials: Arc::clone(callee.credentials()),
        takes_plain: false,
    };
    thread::spawn(move || {
        for (accepted, dialled) in listener
            .incoming()
            .flatten()
            .filter_map(|one| Some((one, TcpStream::connect(to).ok()?)))
        {
            let dialled = Wire::dialled(dialled, caller.credentials(), Protocol::Quorate)
                .expect("good certificates");
            let (wires, received) = (
                [
                    Wire::accepted(accepted, Some(&reception), Protocol::Quorate),
                    dialled,
                ],
                Arc::clone(&received),
            );
            thread::spawn(move || pump(wires, regions, &received));
        }
    });
    address
}

/// Restarts a region with an object store, a detailed log, and a map of regions whose addresses lead
/// through relays.
fn behind_relays(bank: &mut Bank, at: usize, received: &Received) {
    let mut map = bank.map();
    for other in (0..NAMES.len()).filter(|other| *other != at) {
        let port = bank[other].ports[0].peering;
        map = map.replace(
            &format!("\"{port}\""),
            &format!("\"{}\"", relay(bank, [at, other], port, received)),
        );
    }
    let name = format!("{}.toml", NAMES[at]);
    bank.write(&name, &map);
    std::fs::create_dir(bank[at].path("store")).expect("it is writable");
    bank.regions[at].more_flags[0] = "--log=debug --cold @store".into();
    bank.start(at, &name);
}

/// Makes a region's payments, with eight planted values each. Returns the values that may leave the
/// region.
fn pay(bank: &mut Bank, at: usize) -> BTreeSet<u64> {
    let (mut client, ledger, mut permitted) =
        (bank.client(at), bank.regions[at].ledger(), BTreeSet::new());
    for number in 0..PAYMENTS {
        let known = |field| value(at, number, field);
        let payer = Account {
            user_data_128: u128::from(known(1)).into(),
            ..Account::new(known(0).into(), ledger, 1)
        };
        assert_eq!(client.create_accounts(&[payer]), [CREATED]);
        let mut chain: Vec<Transfer> =
            bank.payment(0, at, &[(at + 1 + number as usize % 2) % 3], 5);
        (chain[0].id, chain[0].debit_account_id) = (u128::from(known(2)).into(), payer.id);
        (chain[0].user_data_128, chain[0].user_data_64) =
            (u128::from(known(3)).into(), known(4).into());
        (chain[1].id, chain[1].user_data_128) =
            (u128::from(known(5)).into(), u128::from(known(6)).into());
        let failed = Status::LinkedEventFailed.number();
        let expected = match number % 5 {
            0 => {
                chain[1].user_data_64 = known(7).into();
                [failed, Status::ExceedsCredits.number()]
            }
            1 => {
                chain[0].code = 66.into();
                [Status::DebitAccountAlreadyClosed.number(), failed]
            }
            _ => {
                permitted.extend([known(5), known(6)]);
                [CREATED; 2]
            }
        };
        assert_eq!(
            client.create_transfers(&chain),
            expected,
            "payment {number}"
        );
    }
    permitted
}

/// Returns the planted values that a region has sent, and the region's planted values that other clusters have stored.
fn found(bank: &Bank, at: usize, received: &Received) -> [BTreeSet<u64>; 2] {
    let known = BTreeSet::from_iter(
        (0..=PAYMENTS).flat_map(|number| (0..8).map(move |field| value(at, number, field))),
    );
    let received = received.lock().expect("no panic");
    let sent = received
        .iter()
        .filter(|(region, _)| *region == at)
        .flat_map(|(_, bytes)| values_in(bytes));
    let others = (0..NAMES.len()).filter(|other| *other != at);
    let paths = others.flat_map(|other| files_below(bank[other].folder()));
    let stored = paths
        .filter_map(|path| std::fs::read(path).ok())
        .flat_map(|bytes| values_in(&bytes));
    [
        &BTreeSet::from_iter(sent) & &known,
        &BTreeSet::from_iter(stored) & &known,
    ]
}

#[test]
#[ignore = "slow"]
fn only_the_permitted_fields_of_permitted_payments_leave_a_region() {
    let received = Received::default();
    let plan = Plan {
        timeout: "30s",
        ..Plan::SMALL
    };
    let mut bank = Bank::open(plan, &[("de", 1), ("us", 2), ("in", 3)], &[("decider", 4)]);
    (0..NAMES.len()).for_each(|at| behind_relays(&mut bank, at, &received));
    let offices = [0, 1, 2].map(|at| Office::of(&bank[at]));
    offices.iter().for_each(|office| office.put(1, RULES));
    let permitted = [0, 1, 2].map(|at| pay(&mut bank, at));
    until("no transaction is open", || {
        (0..3).all(|at| bank.has_open_transactions(at) == Some(false))
    });
    for (at, permitted) in permitted.iter().enumerate() {
        assert_eq!(
            found(&bank, at, &received),
            [permitted.clone(), permitted.clone()],
            "{}",
            NAMES[at]
        );
        let kept = offices[at].expect("rules log --count 1000", 0, "");
        assert!(
            permitted
                .iter()
                .all(|value| kept.contains(&value.to_string())),
            "the home region keeps each"
        );
    }
    offices[0].expect(
        &format!("rules why {}", value(0, 0, 5)),
        0,
        "only a token leaves",
    );

    // As a control, install a version of the rules without this restriction. The test must then detect
    // the leak.
    offices[0].put(2, "");
    let (mut chain, leak) = (bank.payment(2, 0, &[1], 5), value(0, PAYMENTS, 7));
    chain[1].user_data_64 = leak.into();
    assert_eq!(bank.client(0).create_transfers(&chain), [CREATED; 2]);
    assert_eq!(
        found(&bank, 0, &received).map(|all| Vec::from_iter(&all - &permitted[0])),
        [[leak]; 2]
    );
}

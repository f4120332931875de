//! Tests of running nodes as a client and an operator see them: concurrent calls, groups, timers, custom snapshots and
//! metrics.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use quorate_app::Key;

use crate::books::{Books, Reply};
use crate::cluster::{Cluster, done, payment, wait_until};
use crate::large_state::Points;
use crate::wallets::{Command, Wallet, Wallets};

#[test]
fn commands_of_many_threads_are_each_executed_once() {
    let cluster = Cluster::new(1, 1);
    let host = cluster.start::<Books>(1);
    let submit = |client: quorate_app::Client<Books>| {
        let calls = Vec::from_iter((0..100).map(|number| client.submit(payment(number))));
        Vec::from_iter(calls.into_iter().map(|call| match done(call) {
            Ok(Reply::Booked(position)) => position,
            other => panic!("{other:?}"),
        }))
    };
    let clients = [host.client(), host.client(), cluster.connect()];
    let threads = clients.map(|client| std::thread::spawn(move || submit(client)));
    let positions = threads.map(|thread| thread.join().expect("no panic"));

    assert_eq!(
        BTreeSet::from_iter(positions.concat()),
        BTreeSet::from_iter(0..300)
    );
}

#[test]
fn each_key_stays_in_its_group() {
    let cluster = Cluster::new(1, 4);
    let host = cluster.start::<Wallets>(1);
    let client = cluster.connect::<Wallets>();
    let deposits = (0..40).map(|wallet| Command::Deposit {
        wallet,
        amount: wallet as u32,
    });
    assert_eq!(done(client.submit_all(deposits)), [Ok(true); 40]);
    let mut counts = [0; 4];
    for wallet in 0..40_u64 {
        let group = Key::from(wallet).group_among(client.groups());
        let (found, postings) = done(host.client().query(wallet)).expect("an answer");
        // Each group has a journal of its own.
        assert_eq!(
            (found.free, postings[0].position),
            (wallet, counts[group as usize])
        );
        counts[group as usize] += 1;
    }
    assert!(counts.iter().all(|count| *count > 0), "{counts:?}");
}

#[test]
fn a_timer_outlasts_its_leader_and_fires_without_any_command() {
    let cluster = Cluster::new(3, 1);
    let mut hosts = cluster.start_all::<Wallets>();
    let client = hosts[&3].client();
    let commands = [(1, 1_500), (2, 3_600_000)].map(|(wallet, millis)| {
        let amount = 10;
        [
            Command::Deposit { wallet, amount },
            Command::Hold {
                wallet,
                amount,
                millis,
            },
        ]
    });
    assert_eq!(
        done(client.submit_all(commands.as_flattened())),
        [Ok(true); 4]
    );
    hosts.remove(&1).expect("it runs").stop().expect("no error");
    let wallet = |id: u64| done(client.query(id)).expect("an answer").0;
    wait_until("the hold expires", || {
        wallet(1) == Wallet { free: 10, held: 0 }
    });
    assert_eq!(wallet(2), Wallet { free: 0, held: 10 });
    assert_eq!(
        done(client.submit(Command::Capture { wallet: 1 })),
        Ok(false)
    );
    assert_eq!(
        done(client.submit(Command::Capture { wallet: 2 })),
        Ok(true)
    );
}

#[test]
fn a_state_with_its_own_snapshots_is_restored_from_one() {
    let cluster = Cluster::new(1, 1);
    let host = cluster.start::<Points>(1);
    let mut status = node::Client::new(cluster.layout.clone(), 1);
    let mut rounds = 0;
    wait_until("a snapshot is written", || {
        let replies = done(
            host.client()
                .submit_all((0..2_000_u32).map(|row| (row * 100, 1_u64))),
        );
        rounds += 1;
        assert!(replies.iter().all(|reply| *reply == Ok(rounds)));
        let status = status
            .status_page((node::NodeId(1), 0), 0)
            .expect("a status");
        status["groups"][0]["snapshot"].as_u64().expect("an index") > 0
    });
    host.stop().expect("no error");
    let host = cluster.start::<Points>(1);
    assert_eq!(done(host.client().query(199_900)), Ok(rounds));
}

fn get(address: SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("the console listens");
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("it is sent");
    let mut page = String::new();
    stream.read_to_string(&mut page).expect("a page");
    page
}

#[test]
fn the_console_and_the_metrics_have_the_applications_names() {
    let cluster = Cluster::new(1, 2);
    let builder = cluster.builder::<Wallets>(1);
    let host = builder
        .console(([127, 0, 0, 1], 0).into())
        .start()
        .expect("it starts");
    let address = host.console_address().expect("it was asked for");
    for wallet in 0..3 {
        assert_eq!(
            done(host.client().submit(Command::Release { wallet })),
            Ok(true)
        );
    }
    let counter = r#"quorate_application_total{application="wallets",counter="holds_released"} 3"#;
    wait_until("the metrics have the counter", || {
        get(address, "/metrics").contains(counter)
    });
    wait_until("the histograms have the operation", || {
        get(address, "/histograms").contains("settle")
    });
    wait_until("the metrics have the version", || {
        get(address, "/metrics").contains(r#"counter="running_version"} 1"#)
    });
    assert!(get(address, "/").contains("holds_released"));
}

//! Tests a polled worker whose node it can reach only through channels.

use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;

use ledger::account::Account;
use ledger::ledger::Ledger;
use ledger::status::CreateAccountStatus;

use super::*;
use crate::config::clock::SystemClock;
use crate::config::{Io, Layout, Options, SEGMENT_BYTES_MIN};
use crate::node::Node;
use crate::runtime::driver::bind;
use crate::service::gateway::with_sessions;
use crate::storage::folder::FormatOptions;

fn start(folder: &Path, local_cores: &LocalCores) -> Node {
    let options = Options {
        io: Io::Threads,
        awake_us: 0,
        election_timeout_ms: 100,
        ..Options::default()
    };
    let mut builder = Node::builder(folder).options(options);
    builder.local_cores = Some(local_cores.clone());
    let machine = |group, _| with_sessions(group, Ledger::new(Default::default()).unwrap());
    builder.start(machine).expect("it starts")
}

/// Creates an account, and runs the worker on this thread meanwhile.
fn create(client: &LedgerClient, worker: &mut PolledWorker) -> Option<CreateAccountStatus> {
    let pending = client.create_accounts(&[Account::new(1, 1, 1)]).unwrap();
    let deadline = SystemClock.now().plus(15_000_000_000);
    loop {
        let timeout = worker.turn(true).continue_value().expect("it has a client");
        if pending.is_ready() {
            return pending.wait().unwrap()[0].account_status();
        }
        assert!(SystemClock.now() < deadline, "the call gets no answer");
        std::thread::park_timeout(timeout.expect("a request is in flight"));
    }
}

#[test]
fn calls_reach_the_own_node_through_memory_even_after_it_restarts() {
    let (folder, local_cores) = (tempfile::tempdir().unwrap(), LocalCores::default());
    let port = bind(([127, 0, 0, 1], 0).into()).unwrap();
    let layout = Layout {
        segment_bytes: SEGMENT_BYTES_MIN,
        ..Layout::single_node(8, port.local_addr().unwrap().as_socket().unwrap(), 1)
    };
    crate::storage::log::format(folder.path(), &FormatOptions::new(layout, 1)).unwrap();
    let node = start(folder.path(), &local_cores);

    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let elsewhere = Layout::single_node(8, silent.local_addr().unwrap(), 1);
    let (discovery, thread) = (Discovery::known(elsewhere, None), std::thread::current());
    let wake = Wake::new(Arc::new(move || thread.unpark()));
    let (client, mut worker) = LedgerClient::polled(discovery, local_cores.clone(), wake).unwrap();
    assert_eq!(
        create(&client, &mut worker),
        Some(CreateAccountStatus::Created)
    );
    assert!(
        local_cores.take().is_none(),
        "one core has room for one client"
    );

    node.stop().unwrap();
    assert!(worker.turn(false).is_continue());
    assert_eq!(worker.work.upstreams.channels().count(), 0);
    // This call waits at the silent address until the worker finds the new channels.
    let waiting = client.lookup_accounts(&[1]).unwrap();
    assert!(worker.turn(false).is_continue());
    let _node = start(folder.path(), &local_cores);
    assert_eq!(
        create(&client, &mut worker),
        Some(CreateAccountStatus::Exists)
    );

    drop((client, waiting));
    assert!(worker.turn(false).is_break());
}

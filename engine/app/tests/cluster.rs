//! Clusters of an application in this process, and the calls that many tests make.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use node::config::clock::SystemClock;
use quorate_app::{App, ByteSize, Client, Host, HostBuilder, Layout, Pending};
use tempfile::TempDir;

use crate::books::{Books, Entry, Reply};
use crate::ports::free_nodes;

pub(crate) const CLUSTER: u64 = 9;
/// The time after which a test is taken to hang.
pub(crate) const HANG: Duration = Duration::from_secs(50);

pub(crate) fn small_layout(nodes: u32, groups: u64) -> Layout {
    quorate_app::use_small_chapters();
    let mut layout = Layout::new(CLUSTER, free_nodes(nodes, 1), 1, groups);
    layout.segment_bytes = 4 << 20;
    layout
}

/// Returns the builder of a node that elects quickly, and takes snapshots often.
pub(crate) fn quick<A: App>(folder: &Path) -> HostBuilder<A> {
    quorate_app::use_small_chapters();
    Host::builder(folder).configure(|options| {
        (options.election_timeout_ms, options.awake_us) = (300, 0);
        options.image_after_bytes = ByteSize(32 << 10);
    })
}

/// Polls a condition until it holds, and fails the test if it never does.
pub(crate) fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = SystemClock.now().plus(HANG.as_nanos() as u64);
    while !holds() {
        assert!(SystemClock.now() < deadline, "not in time: {what}");
        std::thread::park_timeout(Duration::from_millis(10));
    }
}

/// Returns a call's result, and fails the test if there is none.
#[track_caller]
pub(crate) fn done<T>(call: Pending<T>) -> T {
    call.wait_for(HANG).expect("an answer in time")
}

/// The folders and the layout of a cluster. The caller keeps the nodes that run.
pub(crate) struct Cluster {
    pub(crate) dir: TempDir,
    pub(crate) layout: Layout,
}

impl Cluster {
    pub(crate) fn new(nodes: u32, groups: u64) -> Self {
        Self {
            dir: tempfile::tempdir().expect("a folder"),
            layout: small_layout(nodes, groups),
        }
    }

    pub(crate) fn folder(&self, node: u32) -> PathBuf {
        self.dir.path().join(format!("node-{node}"))
    }

    pub(crate) fn builder<A: App>(&self, node: u32) -> HostBuilder<A> {
        quick(&self.folder(node)).format_if_new(self.layout.clone(), node)
    }

    pub(crate) fn start<A: App>(&self, node: u32) -> Host<A> {
        self.builder(node).start().expect("the node starts")
    }

    pub(crate) fn start_all<A: App>(&self) -> BTreeMap<u32, Host<A>> {
        let nodes = self.layout.nodes.iter();
        nodes.map(|node| (node.id, self.start(node.id))).collect()
    }

    /// Returns a remote client, which has found the cluster by its addresses.
    pub(crate) fn connect<A: App>(&self) -> Client<A> {
        let nodes = self.layout.nodes.iter();
        let addresses = Vec::from_iter(nodes.map(|node| node.address.to_string()));
        let addresses = Vec::from_iter(addresses.iter().map(String::as_str));
        let mut client = None;
        wait_until("a node answers", || {
            client = Client::connect(CLUSTER, &addresses, None).ok();
            client.is_some()
        });
        client.expect("it was found")
    }
}

/// Returns the entry with this number, which pays `number + 1` from the bank to one of seven customers.
pub(crate) fn payment(number: u64) -> Entry {
    let (customer, amount) = (format!("customer/{}", number % 7), number as i64 + 1);
    let legs = vec![("bank/cash".to_owned(), -amount), (customer, amount)];
    Entry { legs }
}

/// Books the payments with these numbers, which must continue the earlier ones. Each must get its number as its
/// position in the journal, which shows that no payment was lost or repeated.
pub(crate) fn pay(client: &Client<Books>, numbers: std::ops::Range<u64>) {
    let replies = done(client.submit_all(numbers.clone().map(payment)));
    let expected = numbers.map(|number| Ok(Reply::Booked(number)));
    assert_eq!(replies, Vec::from_iter(expected));
}

/// Checks the balances and the whole statements of two customers after this many payments.
pub(crate) fn audit(client: &Client<Books>, payments: u64) {
    for customer in [0, 5] {
        let own = (customer..payments).step_by(7);
        let expected = Vec::from_iter(own.clone().map(|number| (number, payment(number))));
        let mut found: Vec<(u64, Entry)> = Vec::new();
        loop {
            let from = found.last().map_or(0, |(position, _)| position + 1);
            let answer = done(client.query((format!("customer/{customer}"), from)));
            let (balance, page) = answer.expect("a statement");
            assert_eq!(
                balance,
                own.clone()
                    .map(|number| i128::from(number) + 1)
                    .sum::<i128>()
            );
            if page.is_empty() {
                break;
            }
            found.extend(
                page.into_iter()
                    .map(|stored| (stored.position, stored.record)),
            );
        }
        assert_eq!(found, expected);
    }
}

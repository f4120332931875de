//! Tests what happens on a real node after each typical mistake of a new user.

use std::sync::atomic::{AtomicBool, Ordering};

use foundation::split_mix::SplitMix64;
use node::{ClientError, GroupId, NodeId};
use quorate_app::{App, Context, EngineError, Error, HostBuilder, Key, Status, Unavailable, View};
use rkyv::{Archive, Archived, Deserialize, Serialize};

use crate::books::{Books, Entry};
use crate::cluster::{Cluster, HANG, audit, done, pay, payment, wait_until};
use crate::wallets::{Command, Wallets};

/// Stands for a bug that a later build of the program does not have.
static HAS_BUG: AtomicBool = AtomicBool::new(true);

/// An application that counts its commands. Each command names the number of bytes in its reply.
#[derive(Archive, Serialize, Deserialize, Default, Hash)]
struct Echo(u32);

impl App for Echo {
    const NAME: &'static str = "echo";
    const VERSION: u32 = 1;
    type Command = u32;
    type Reply = Vec<u8>;
    type Query = u32;
    type Answer = (u32, Vec<u8>);
    type Record = ();

    fn apply(&mut self, _: &mut Context<'_, Self>, bytes: &Archived<u32>) -> Vec<u8> {
        self.0 += 1;
        let is_bug = bytes.to_native() == 13 && HAS_BUG.load(Ordering::Relaxed);
        assert!(!is_bug, "an unlucky number");
        vec![7; bytes.to_native() as usize]
    }

    fn query(
        &self,
        _: &View<'_, Self>,
        bytes: &Archived<u32>,
    ) -> Result<Self::Answer, Unavailable> {
        assert!(bytes.to_native() != 13, "an unlucky number");
        Ok((self.0, vec![7; bytes.to_native() as usize]))
    }
}

#[test]
fn a_result_that_is_too_large_or_a_query_that_panics_fails_alone() {
    let cluster = Cluster::new(1, 1);
    let host = cluster.start::<Echo>(1);
    let client = host.client();
    let sizes: [u32; 7] = [1, 70_000, 60_000, 60_000, 60_000, 60_000, 60_000];
    let replies = done(client.submit_all(sizes));
    for (size, reply) in sizes.into_iter().zip(replies) {
        let expected = (size != 70_000)
            .then_some(size as usize)
            .ok_or(Error::ReplyTooLarge);
        assert_eq!(reply.map(|bytes| bytes.len()), expected);
    }
    assert_eq!(done(client.query(2_u32 << 20)), Err(Error::ReplyTooLarge));
    assert_eq!(done(client.query(13)), Err(Error::QueryPanicked));
    assert_eq!(done(client.query(0)), Ok((7, Vec::new())));
    host.stop().expect("the node has gone on");
}

#[test]
fn a_panic_in_a_command_stops_the_node_and_a_mended_program_applies_it_once() {
    let cluster = Cluster::new(1, 1);
    let host = cluster.start::<Echo>(1);
    let client = cluster.connect::<Echo>();
    assert_eq!(done(client.submit(1)), Ok(vec![7]));
    let unlucky = client.submit(13);
    let error = host.wait().expect_err("the node stops");
    assert!(
        matches!(error, EngineError::MachineFailed { .. }),
        "{error}"
    );
    assert!(error.to_string().contains("an unlucky number"), "{error}");

    HAS_BUG.store(false, Ordering::Relaxed);
    let _host = cluster.start::<Echo>(1);
    assert_eq!(done(unlucky), Ok(vec![7; 13]));
    assert_eq!(done(client.query(0)), Ok((2, Vec::new())));
}

#[test]
fn invalid_and_oversized_commands_are_refused_beside_valid_ones() {
    let cluster = Cluster::new(1, 1);
    let host = cluster.start::<Books>(1);
    let legs = |name: String, amount| vec![("bank/cash".to_owned(), -1), (name, amount)];
    let unbalanced = Entry {
        legs: legs("alice".to_owned(), 2),
    };
    let huge = Entry {
        legs: legs("x".repeat(600 << 10), 1),
    };
    let replies = done(host.client().submit_all([unbalanced, payment(0), huge]));
    assert!(matches!(
        replies[..],
        [Err(Error::Invalid(_)), Ok(_), Err(Error::TooLarge)]
    ));
    audit(&host.client(), 1);
}

/// The books example without its `check`, as in a client that was built from other code.
#[derive(Archive, Serialize, Deserialize, Default, Hash)]
struct Careless(Books);

impl App for Careless {
    const NAME: &'static str = Books::NAME;
    const VERSION: u32 = Books::VERSION;
    type Command = Entry;
    type Reply = crate::books::Reply;
    type Query = ();
    type Answer = ();
    type Record = Entry;

    fn apply(&mut self, _: &mut Context<'_, Self>, _: &Archived<Entry>) -> Self::Reply {
        unreachable!("it is only a client")
    }

    fn query(&self, _: &View<'_, Self>, _: &()) -> Result<(), Unavailable> {
        unreachable!("it is only a client")
    }
}

#[test]
fn the_leader_checks_commands_itself_and_survives_any_bytes() {
    let cluster = Cluster::new(1, 1);
    let host = cluster.start::<Books>(1);
    pay(&host.client(), 0..3);
    let careless = cluster.connect::<Careless>();
    let legs = vec![("alice".to_owned(), 1), ("bob".to_owned(), 1)];
    let malformed = Error::Refused(Status::Malformed);
    assert_eq!(done(careless.submit(Entry { legs })), Err(malformed));
    assert_eq!(done(careless.query(())), Err(malformed));

    let (mut raw, mut random) = (
        node::Client::new(cluster.layout.clone(), 1),
        SplitMix64::new(8),
    );
    raw.set_patience(HANG);
    for operation in [3, 4, 15, 16, 79, 226, 237].repeat(30) {
        let bytes = Vec::from_iter((0..random.below(40)).map(|_| random.next_u64() as u8));
        let refusal = raw.request(GroupId(0), operation, bytes);
        assert!(
            matches!(refusal, Err(ClientError::Refused(_))),
            "{refusal:?}"
        );
    }
    audit(&host.client(), 3);
}

#[test]
fn a_request_never_reaches_a_group_by_mistake() {
    let cluster = Cluster::new(1, 2);
    let host = cluster.start::<Books>(1);
    let client = host.client();
    assert_eq!(done(client.submit(payment(0))), Err(Error::NoKey));
    assert_eq!(done(client.query((String::new(), 0))), Err(Error::NoKey));
    assert_eq!(
        done(client.in_group(2).submit(payment(0))),
        Err(Error::WrongGroup)
    );
    pay(&client.in_group(1), 0..2);
    pay(&client.in_group(0), 0..1);

    let cluster = Cluster::new(1, 2);
    let host = cluster.start::<Wallets>(1);
    let other = host.client().in_group(1 - Key::from(7_u64).group_among(2));
    assert_eq!(
        done(other.submit(Command::Release { wallet: 7 })),
        Err(Error::WrongGroup)
    );
    assert_eq!(done(other.query(7)), Err(Error::WrongGroup));
}

#[test]
fn another_application_opens_neither_the_folder_nor_a_group() {
    let cluster = Cluster::new(1, 1);
    let host = cluster.start::<Books>(1);
    pay(&host.client(), 0..1);
    assert_eq!(
        done(cluster.connect::<Echo>().submit(1)),
        Err(Error::OtherVersion)
    );
    assert_eq!(
        done(cluster.connect::<Echo>().query(1)),
        Err(Error::OtherVersion)
    );
    let address = cluster.layout.nodes[0].address.to_string();
    let refusal = quorate_app::Client::<Books>::connect(2, &[&address], None);
    let refusal = refusal.expect_err("another cluster").to_string();
    assert!(
        refusal.contains(&address) && refusal.contains("cluster 9"),
        "{refusal}"
    );
    host.stop().expect("no error");
    let refusal = cluster
        .builder::<Echo>(1)
        .start()
        .expect_err("another name");
    assert!(
        matches!(refusal, EngineError::WrongMachine { .. }),
        "{refusal}"
    );
}

#[test]
fn a_node_of_another_application_is_refused_and_harms_no_new_cluster() {
    let cluster = Cluster::new(3, 1);
    let stranger = cluster.start::<Echo>(1);
    let hosts = [2, 3].map(|node| cluster.start::<Books>(node));
    let unanswered = stranger.client().submit(1);
    let mut client = node::Client::new(cluster.layout.clone(), 1);
    wait_until("both nodes have refused the stranger", || {
        [2, 3].into_iter().all(|node| {
            let status = client.status_page((NodeId(node), 0), 0).unwrap_or_default();
            status["network"]["refused"]["layout_differs"].as_u64() > Some(0)
        })
    });
    stranger.stop().expect("it has seen no entry");
    assert!(done(unanswered).is_err());

    std::fs::remove_dir_all(cluster.folder(1)).expect("it is ours");
    let _mended = cluster.start::<Books>(1);
    pay(&hosts[0].client(), 0..5);
    audit(&hosts[1].client(), 5);
}

#[test]
fn errors_name_the_methods_of_the_builder_and_no_flags() {
    let cluster = Cluster::new(1, 1);
    let refusal = |builder: HostBuilder<Books>| builder.start().expect_err("a refusal").to_string();
    let invalid = refusal(cluster.builder(1).cold("ftp://books"));
    assert!(
        invalid.contains("`cold`: objects cannot be kept"),
        "{invalid}"
    );
    let unread = quorate_app::Host::<Books>::verify("ftp://books", None);
    let unread = unread.expect_err("a refusal").to_string();
    assert!(
        unread.starts_with("cannot open the object store: objects cannot be kept"),
        "{unread}"
    );

    let store = format!("file://{}/store", cluster.dir.path().display());
    drop(
        cluster
            .builder::<Books>(1)
            .cold(store)
            .start()
            .expect("it starts"),
    );
    let forgotten = refusal(cluster.builder(1));
    assert!(
        forgotten.contains("has run with `cold` before"),
        "{forgotten}"
    );
}

//! Tests of address overrides: their precedence, their file, and their errors.

use std::fs;

use machine::ids::NodeId;

use super::{Addresses, FILE};
use crate::config::error::EngineError;
use crate::config::{Layout, NodeAddress};

fn layout() -> Layout {
    let nodes = (1..=3).map(|id| NodeAddress {
        id,
        address: ([10, 0, 0, id as u8], 4000).into(),
    });
    Layout::new(7, nodes.collect(), 2, 4)
}

fn with(node: u32, endpoint: &str) -> Addresses {
    let endpoint = endpoint.parse().expect("a place");
    Addresses::default().with_node(node, endpoint)
}

#[test]
fn what_is_given_wins_over_the_file_and_the_file_over_the_layout() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let written = with(2, "db2:4000").or(with(3, "10.0.1.3:4000"));
    written.write(dir.path()).expect("room for a file");
    let read = Addresses::read(dir.path()).expect("it was written so");
    assert_eq!(read, written);
    let names: Vec<u32> = read
        .endpoints()
        .filter(|(_, endpoint)| endpoint.fixed().is_none())
        .map(|(node, _)| node.0)
        .collect();
    assert_eq!(names, [2]);
    let now = with(3, "10.0.2.3:4000").or(read).apply(&layout());
    let now = now.expect("a layout as good as before");
    let endpoints: Vec<String> = (now.nodes.iter())
        .map(|node| node.address.to_string())
        .collect();
    assert_eq!(
        endpoints,
        ["10.0.0.1:4000", "10.0.0.2:4000", "10.0.2.3:4000"]
    );
    assert_eq!(now.layout_digest(), layout().layout_digest());
}

#[test]
fn a_file_that_people_wrote_is_read_or_refused_with_its_place() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let read = |text: &str| {
        fs::write(dir.path().join(FILE), text).expect("room for a file");
        Addresses::read(dir.path())
    };
    let good = "[[node]]\nid = 2\naddress = \"db2:4000\"\n";
    let expected = with(2, "db2:4000");
    assert_eq!(read(good).ok(), Some(expected.clone()));
    let windows = format!("\u{feff}{}", good.replace('\n', "\r\n"));
    assert_eq!(read(&windows).ok(), Some(expected));
    for wrong in [
        good.replace("address", "adress"),
        good.replace(":4000", ""),
        good.replace("\"", ""),
    ] {
        let refused = read(&wrong);
        assert!(
            matches!(refused, Err(EngineError::Addresses { .. })),
            "{wrong}"
        );
    }
}

#[test]
fn a_node_listens_where_it_is_told_else_where_it_is_found() {
    let listen = |addresses: &Addresses| {
        let listen = addresses.listen(&layout(), NodeId(1));
        listen.map(|address| address.to_string())
    };
    let found = listen(&Addresses::default());
    assert_eq!(found.ok().as_deref(), Some("10.0.0.1:4000"));
    let explicit = Addresses::default().with_listen("0.0.0.0:4000".parse().expect("a place"));
    assert_eq!(listen(&explicit).ok().as_deref(), Some("0.0.0.0:4000"));
    // Many systems resolve a machine's own name to 127.0.1.1, where other nodes could never reach
    // it.
    let cut_off = listen(&with(1, "localhost:4000"));
    let cause = cut_off.expect_err("others are elsewhere").to_string();
    assert!(cause.contains("--listen 0.0.0.0:4000"), "{cause}");
}

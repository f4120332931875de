//! Tests that a revoked certificate, or that of a removed node, is refused in new handshakes, and
//! that its open connections are closed.

use net::tls::credentials::Files;

use super::*;

/// Returns a copy of `files` with `list` as the revocation list.
fn with_list(files: &Files, list: &str) -> Files {
    Files {
        revoked: Some(list.as_bytes().to_vec()),
        ..files.clone()
    }
}

#[test]
fn a_revoked_certificate_is_refused_and_its_open_connections_end() {
    let authorities = Authorities::new();
    let files = authorities.files("node/1");
    let shown = Arc::new(Credentials::new(&files).expect("good files"));
    let [stolen, renewed, other] =
        ["client/a", "client/a", "client/b"].map(|holder| authorities.credentials(holder));
    let list = format!("client/a {} until then", stolen.certificate().serial);
    let nodes = Nodes::start_as(1, |_| (), |_, transport| secured(transport, &shown, false));
    let ((), mut node) = serve_on(nodes, |address| {
        let connect = |of| ClientConnection::connect_secured(address, options(), of);
        let mut thief = connect(&stolen).expect("it is believed");
        let mut friend = connect(&other).expect("it is believed");
        echo_request(&mut thief, WRITES, bulk(1, 10)).expect("it is believed");
        let bad = shown.exchange(&with_list(&files, "client/a"), 0);
        assert!(matches!(bad, Err(CredentialsError::BadList(_))), "{bad:?}");
        echo_request(&mut thief, WRITES, bulk(1, 10)).expect("no list, nobody revoked");

        shown
            .exchange(&with_list(&files, &list), 0)
            .expect("a good list");
        echo_request(&mut thief, WRITES, bulk(1, 10)).expect_err("its connection ends");
        // In TLS 1.3 the client learns the server's decision only after its own handshake.
        let again =
            connect(&stolen).and_then(|mut thief| echo_request(&mut thief, READS, bulk(1, 10)));
        again.expect_err("it is revoked");
        echo_request(&mut friend, WRITES, bulk(1, 10)).expect("others go on");
        connect(&renewed).expect("the same holder with a new certificate");

        shown
            .exchange(&files, 0)
            .expect("a list that is missing takes nothing back");
        let again =
            connect(&stolen).and_then(|mut thief| echo_request(&mut thief, READS, bulk(1, 10)));
        again.expect_err("it stays revoked");
    });
    let reasons = reasons(&mut node);
    assert_eq!(reasons.len(), 3, "{reasons:#?}");
    for reason in reasons {
        assert!(
            reason.contains("certificate of client/a is revoked"),
            "{reason}"
        );
    }
}

#[test]
fn a_node_that_is_revoked_loses_its_peers() {
    let authorities = Authorities::new();
    let files = [1, 2].map(|node| authorities.files(&format!("node/{node}")));
    let shown = files
        .each_ref()
        .map(|files| Arc::new(Credentials::new(files).expect("good files")));
    let mut nodes = connected_nodes(&shown);
    let list = format!("node/2 {}", shown[1].certificate().serial);
    let revoked = shown[0].exchange(&with_list(&files[0], &list), 0);
    revoked.expect("a good list");
    nodes.until("node 1 ends the connection", |nodes| {
        nodes.peer(0, 2).is_none()
    });
    let own = Credentials::new(&with_list(&files[1], &list)).expect_err("its own is revoked");
    assert_eq!(own, CredentialsError::Own(Fault::Revoked(Holder::Node(2))));
}

#[test]
fn the_certificate_of_a_removed_node_cannot_be_used_as_a_client() {
    let authorities = Authorities::new();
    let [removed, other] = ["node/7", "node/8"].map(|holder| authorities.credentials(holder));
    let nodes = node(&authorities, false);
    let address = nodes.transports[0].local_addr();
    let connect = |of| ClientConnection::connect_secured(address, options(), of);
    let (open, mut transport) = serve_on(nodes, |_| {
        [&removed, &other].map(|of| connect(of).expect("it is a member"))
    });
    let [mut of_removed, mut of_other] = open;
    transport.change_peers(net::transport::PeerChange::Refuse(7));
    let nodes = Nodes {
        transports: vec![transport],
        events: Vec::new(),
    };
    serve_on(nodes, |_| {
        let open = of_removed.receive(TIMEOUT).map(drop);
        for refused in [open, connect(&removed).map(drop)] {
            assert_eq!(refused.map_err(refusal_of), Err(Refusal::UnknownNode(7)));
        }
        echo_request(&mut of_other, WRITES, bulk(1, 10)).expect("others go on");
    });
}

//! Tests of the troubles that a node reports about its ports and its clock.

use super::*;
use crate::config::NodeAddress;

fn address(text: &str) -> SocketAddr {
    text.parse().expect("an address")
}

#[test]
fn a_clock_before_the_own_certificate_is_told() {
    let reported = clock_behind(1_800_000_000, 1_700_000_000).expect("it is behind");
    assert!(
        reported.text.contains("2027-01-15T08:00:00Z"),
        "{}",
        reported.text
    );
    assert!(clock_behind(1_800_000_000, 1_800_000_000).is_none());
}

#[test]
fn a_port_beyond_the_loopback_needs_tls_or_a_trusted_network() {
    let node = |id| NodeAddress {
        id,
        address: address("127.0.0.1:4000"),
    };
    let layout = Layout::new(7, (1..=3).map(node).collect(), 1, 1);
    let trusting = Security::default().trusting_network(true);
    for open in ["10.0.0.1:4000", "0.0.0.0:4000", "[::]:4000"].map(address) {
        let refused = Security::default().check_port(open, &layout);
        assert!(matches!(
            refused,
            Err(EngineError::PortOpen { nodes: 3, .. })
        ));
        assert!(trusting.check_port(open, &layout).is_ok());
    }
    for local in ["127.0.0.9:4000", "[::1]:4000"].map(address) {
        assert!(Security::default().check_port(local, &layout).is_ok());
    }
}

#[test]
fn a_trusted_network_opens_the_loopback_ports_unless_users_are_listed() {
    let (own, listed) = (LocalUsers::new(&[]), LocalUsers::new(&[33]));
    let trusting = Security::default().trusting_network(true);
    assert_eq!(Security::default().local_users().as_ref(), Some(&own));
    assert_eq!(trusting.local_users(), None);
    let private = trusting
        .with_gateway_users(listed.clone())
        .with_private_gateway();
    let gateway = GatewayOptions {
        address: address("127.0.0.1:3000"),
        anywhere: false,
    };
    assert_eq!(private.local_users(), Some(listed));
    assert_eq!(private.users_of_gateway(&gateway), Some(own));
}

#[test]
fn a_gateway_that_was_opened_to_all_is_reported_unless_the_network_is_trusted() {
    let gateway = GatewayOptions {
        address: address("10.0.0.1:3000"),
        anywhere: true,
    };
    let troubles =
        |security| SecurityReport::new(&security, Some(&gateway), &Arc::default()).troubles();
    let open = troubles(Security::default());
    assert!(open.len() == 1 && open[0].text.contains("10.0.0.1:3000"));
    assert!(troubles(Security::default().trusting_network(true)).is_empty());
}

//! Tests of the troubles that a node reports about its ports and its clock.

use super::*;
use crate::config::NodeAddress;

fn troubles(address: &str, security: &Security) -> Vec<String> {
    let address: SocketAddr = address.parse().expect("an address");
    let nodes = (1..=3).map(|id| NodeAddress { id, address }).collect();
    let layout = Layout::new(7, nodes, 1, 1);
    let gateway = GatewayOptions {
        address: SocketAddr::from(([10, 0, 0, 1], 3000)),
        anywhere: true,
    };
    let gateway = (!address.ip().is_loopback()).then_some(&gateway);
    let report = SecurityReport::new(security, &layout, address, gateway, &Arc::default());
    let reported = report.to_json();
    let reported = reported["troubles"].as_array().cloned().unwrap_or_default();
    reported.iter().map(ToString::to_string).collect()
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
fn ports_that_others_reach_are_told_with_the_command_that_closes_them() {
    let open = troubles("10.0.0.1:4000", &Security::default());
    assert_eq!(open.len(), 1);
    for part in [
        "open_port",
        "10.0.0.1:4000 and 10.0.0.1:3000",
        "quorate cert new --domain bank.example --cluster 7 --node-count 3 --out tls",
    ] {
        assert!(open[0].contains(part), "{part}: {}", open[0]);
    }
    let none: [String; 0] = [];
    assert_eq!(troubles("127.0.0.1:4000", &Security::default()), none);
    let trusting = Security::default().trusting_network(true);
    assert_eq!(troubles("10.0.0.1:4000", &trusting), none);
}

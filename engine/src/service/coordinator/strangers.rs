//! Tests that a remote region cannot answer sub-requests that were not sent to it.

use std::sync::Arc;

use bytes::Bytes;
use machine::ids::Time;
use net::request::{Consistency, RequestHead, Status};
use transaction::address;

use super::Coordinator;
use super::plan::PlannedRequest;
use super::sub_requests::SubRequest;
use node::config::Layout;
use node::telemetry::gateway::Counters;

#[test]
fn a_region_answers_for_its_own_groups_only() {
    let layout =
        "cluster = 8\ncores = 1\ngroups = 1\nnode = [{ id = 1, address = \"127.0.0.1:4008\" }]";
    let layout = Layout::parse(layout).expect("a layout");
    let mut coordinator = Coordinator::new(layout, 0, Arc::<Counters>::default());
    let (local, remote) = (0, address::of(49, 0));
    for (id, group) in [(1, local), (2, remote)] {
        let planned = PlannedRequest {
            group,
            operation: 0,
            body: Bytes::new(),
        };
        let sub_request = SubRequest {
            in_flight: 7,
            ..SubRequest::new(planned, Time(0))
        };
        coordinator.sub_requests.all.insert(id, sub_request);
    }
    let mut effects = Vec::new();
    let mut answer = |from: u32, id: u64, status: Status| {
        let head = RequestHead {
            id,
            group: 0,
            operation: 0,
            consistency: Consistency::Linearizable,
            sent_at: 0,
            client: 0,
            number: 0,
        };
        let head = head.reply(status);
        coordinator.answer(from, &head, Bytes::new(), Time(1), &mut effects);
        let mut open: Vec<u64> = coordinator.sub_requests.all.keys().copied().collect();
        open.sort_unstable();
        open
    };
    assert_eq!(answer(49, 1, Status::Ok), [1, 2], "not its own group");
    assert_eq!(answer(50, 2, Status::Ok), [1, 2], "another region's");
    assert_eq!(
        answer(49, 2, Status::Malformed),
        [1, 2],
        "asked again later"
    );
    assert_eq!(answer(49, 2, Status::Ok), [1]);
    assert_eq!(answer(0, 1, Status::Ok), [0; 0]);
}

//! The procedure that carries the newest version of the rules from group 0 to the other groups.

use transaction::versions::VersionCarrier;

use crate::service::background::Calls;

/// The pause between two rounds.
const EVERY_NS: u64 = 500_000_000;

pub(super) async fn carry_versions(calls: Calls) {
    let (mut groups, mut carrier) = (1, VersionCarrier::new(1));
    loop {
        while calls.groups() == 1 {
            calls.pause(EVERY_NS).await;
        }
        if groups != calls.groups() {
            (groups, carrier) = (calls.groups(), VersionCarrier::new(calls.groups()));
        }
        let first = carrier.begin();
        let mut answer = calls.read_local(0, first.operation, first.body).await;
        while let Some(request) = answer
            .ok()
            .and_then(|answer| carrier.answered(&answer).ok()?)
        {
            answer = calls
                .request(request.group, request.operation, request.body)
                .await;
        }
        calls.pause(EVERY_NS).await;
    }
}

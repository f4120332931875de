//! The procedure that copies the newest version of the rules from group 0 to the other groups. If group 0 has lost that
//! version, the procedure copies it back.

use ledger::instruction::operation::{GET_RULES, PUT_RULES};
use ledger::regime::RulesState;
use transaction::versions::{VersionCarrier, version_in};
use zerocopy::FromBytes;

use crate::service::background::Calls;

/// The pause between two rounds.
const EVERY_NS: u64 = 500_000_000;

pub(super) async fn carry_versions(calls: Calls) {
    let (mut groups, mut carrier) = (1, VersionCarrier::new(1));
    for round in 0..=u64::MAX {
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
        carry_back(&calls, 1 + round % (groups - 1)).await;
        calls.pause(EVERY_NS).await;
    }
}

/// If `group` has a newer version of the rules than group 0, copies the next version back to group 0.
///
/// That happens only after an accepted data loss. Without the copy, an operator could install different rules under the
/// same version number.
async fn carry_back(calls: &Calls, group: u64) -> Option<()> {
    let newest = |reply: &[u8]| Some(RulesState::read_from_prefix(reply).ok()?.0.newest.get());
    let get = |version: u64| version.to_le_bytes().to_vec();
    let own =
        newest(&calls.read_local(group, GET_RULES, get(0)).await.ok()?).filter(|own| *own > 0)?;
    let local = calls.read_local(0, GET_RULES, get(0)).await.ok();
    local
        .and_then(|reply| newest(&reply))
        .is_none_or(|first| first < own)
        .then_some(())?;
    let first =
        newest(&calls.request(0, GET_RULES, get(0)).await.ok()?).filter(|first| *first < own)?;
    let reply = calls.request(group, GET_RULES, get(first + 1)).await.ok()?;
    let (_, encoded) = version_in(&reply)?;
    calls.request(0, PUT_RULES, encoded).await.ok().map(drop)
}

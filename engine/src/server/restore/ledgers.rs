//! Adapts the built-in ledger to the interface that backup and restore use.
//!
//! In a cross-group transaction, the commit decision gets a later timestamp than the reservations, and each
//! post a later one than the decision. So the groups' logs up to any time contain no effect without its cause.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use backup::erasures::Erasure;
use backup::maker::{Obstacle, Requests};
use backup::replay::FIRST_ENTRY;
use backup::restorable::{Inquiry, Label, Redaction, Restorable, Splits, SplitsRead};
use ledger::directory::Listing;
use ledger::erasure::{Erasure as AccountErasure, ErasureLookup, REPEAT_ERASURES};
use ledger::instruction::operation::{
    CLOSE_TIME, GET_DIRECTORY, GET_ERASURES, GET_MARKS, MARK_MOMENT,
};
use ledger::inventory::ChapterOrder;
use ledger::ledger::{ChunkSource, Ledger};
use ledger::limits::{EVENTS_MAX, LANES_MAX};
use machine::ids::GroupId;
use machine::levels::BACKUP_LEVEL;
use machine::state_machine::{Asker, Command, StateMachine};
use machine::{Ask, barriers};
use node::config::Limits;
use xxhash_rust::xxh3::Xxh3;
use zerocopy::IntoBytes;

use crate::server::ledgers;
use crate::service::gateway::once::LEDGER_ONCE;
use crate::service::gateway::with_sessions;
use crate::service::sessions::Sessions;
use crate::service::sessions::redaction::SessionRedactor;

const _: () = assert!(CLOSE_TIME == barriers::CLOSE_TIME && GET_MARKS == barriers::GET_MARKS);
const _: () = assert!(MARK_MOMENT == barriers::MARK_MOMENT);
const _: () = assert!(64 * LANES_MAX * EVENTS_MAX as u64 <= backup::uploads::LEAD_NS_MAX);

const OWN_STATE: &str = "a replay passes only the state machines that `Ledgers` has made";

/// The built-in ledger of each group, in the form that the backup's procedures need.
pub struct Ledgers(Box<dyn Fn(u64) -> Sessions<Ledger> + Send + Sync>);

impl Ledgers {
    /// Uses the function `make` to create the ledger of each group.
    #[must_use]
    pub fn new(make: impl Fn(u64) -> Sessions<Ledger> + Send + Sync + 'static) -> Self {
        Self(Box::new(make))
    }

    /// Uses ledgers with these limits, which take the memory for their accounts from `accounts`.
    #[must_use]
    pub fn within(limits: Limits, accounts: Option<ChunkSource>) -> Self {
        Self::new(move |group| {
            let ledger = Ledger::new(ledgers::limits(limits, 0));
            let mut ledger = ledger.expect("the limits are within `ROWS_MAX`");
            if let Some(source) = accounts.clone() {
                ledger.draw_accounts_from(source);
            }
            with_sessions(GroupId(group), ledger)
        })
    }
}

impl Restorable for Ledgers {
    fn label(&self) -> Option<Label> {
        None
    }

    fn machine(&self, group: u64) -> Box<dyn StateMachine> {
        Box::new((self.0)(group))
    }

    fn splits(&self) -> Option<SplitsRead> {
        Some(SplitsRead {
            operation: GET_DIRECTORY,
            decode: |reply| {
                let Listing {
                    published,
                    proposed,
                } = Listing::decode(reply)?;
                Some(Splits {
                    published: published.splits().collect(),
                    proposed: proposed.as_ref().unwrap_or(&published).splits().collect(),
                })
            },
        })
    }

    fn erasures<'a>(
        &self,
        requests: &'a Requests,
        group: u64,
        after: u64,
    ) -> Inquiry<'a, (u64, Vec<Erasure>)> {
        Box::pin(async move {
            let (newest, erasures) = erasures_of(requests, group, after).await?;
            let stored = |erasure: AccountErasure| -> Erasure { zerocopy::transmute!(erasure) };
            Ok((newest, erasures.into_iter().map(stored).collect()))
        })
    }

    fn redaction<'a>(
        &self,
        requests: &'a Requests,
        groups: BTreeSet<u64>,
        time: u64,
    ) -> Inquiry<'a, Option<Redaction>> {
        Box::pin(async move { redaction_until(requests, groups, time).await.map(Some) })
    }

    fn first_timestamp(
        &self,
        state: &dyn StateMachine,
        requester: Asker,
        command: Command<'_>,
    ) -> u64 {
        let (sessions, mut first) = (sessions(state), 0);
        sessions.preview(requester, command, |operation, payload| {
            if first == 0 {
                first = (sessions.inner()).first_timestamp(command.time, operation, payload);
            }
        });
        first
    }

    fn digest(&self, state: &dyn StateMachine) -> u128 {
        sessions(state).inner().digest()
    }

    fn found(&self, state: &mut dyn StateMachine, time: u64, erasures: &[Erasure]) {
        // The restored state may predate the format level that allows backups, and the new cluster
        // needs that level.
        state.hooks_mut().raise(BACKUP_LEVEL);
        let close = Command {
            index: FIRST_ENTRY.index,
            time,
            operation: CLOSE_TIME,
            payload: &time.to_le_bytes(),
        };
        state.apply(close, &mut Vec::new());
        let erase = Command {
            operation: REPEAT_ERASURES,
            payload: erasures.as_bytes(),
            ..close
        };
        state.apply(erase, &mut Vec::new());
        let sessions = state.downcast_mut::<Sessions<Ledger>>();
        sessions.expect(OWN_STATE).forget_all();
    }

    fn chapter_order(&self, state: &dyn StateMachine) -> ChapterOrder {
        sessions(state).inner().chapter_order()
    }
}

impl fmt::Debug for Ledgers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ledgers").finish_non_exhaustive()
    }
}

fn sessions(state: &dyn StateMachine) -> &Sessions<Ledger> {
    state.downcast_ref().expect(OWN_STATE)
}

async fn erasures_of(
    requests: &Requests,
    group: u64,
    after: u64,
) -> Result<(u64, Vec<AccountErasure>), Obstacle> {
    let mut lookup = ErasureLookup::after(after);
    while let Some(body) = lookup.next_request() {
        let request = Ask {
            group,
            operation: GET_ERASURES,
            body,
        };
        (requests.send(request, |reply| lookup.answered(reply))).await?;
    }
    Ok(lookup.finish())
}

/// Rereads all erasures, because an accepted data loss may have undone an erasure that never reached the store. With
/// that stale erasure, the redaction would zero keys that are still in use.
async fn redaction_until(
    requests: &Requests,
    groups: BTreeSet<u64>,
    time: u64,
) -> Result<Redaction, Obstacle> {
    let request = Ask {
        group: 0,
        operation: GET_DIRECTORY,
        body: Vec::new(),
    };
    let directory = requests.send(request, Listing::decode).await?.published;
    let mut redaction = ledger::redaction::Redaction::default();
    // A split copies all attachment keys of a group, so an erasure applies to all groups that descend from the same
    // original group.
    let mut hashes = BTreeMap::<u64, Xxh3>::new();
    for group in groups {
        let (_, mut erasures) = erasures_of(requests, group, 0).await?;
        erasures.retain(|one| one.time <= time);
        erasures.sort_unstable_by_key(|one| one.account.get());
        redaction.add(group, &directory, &erasures);
        let hash = hashes.entry(directory.ancestor_at(group, 0)).or_default();
        hash.update(erasures.as_bytes());
    }
    let with_hash = |group| {
        Some((
            group,
            hashes.get(&directory.ancestor_at(group, 0))?.digest128(),
        ))
    };
    Ok(Redaction {
        redactor: Box::new(SessionRedactor::new(Arc::new(redaction), LEDGER_ONCE)),
        groups: (0..directory.groups()).filter_map(with_hash).collect(),
    })
}

//! Adds attachments to accounts and erases them while faults strike, and checks that the backups forget
//! the erased attachments.
//!
//! - After the faults have ended, every erased key is redacted from the stored log, unless the store's
//!   objects are locked.
//! - A restore to the newest time has the attachments of the running cluster.
//! - A restore to the oldest time has no attachment that was erased later.

use std::collections::BTreeMap;

use backup::runner::Store;
use cold::offload::Policy;
use ledger::account::Account;
use ledger::detail_lookup::{DetailKey, DetailLookup, DetailPart};
use ledger::instruction::operation::{LOOKUP_DETAILS, PUT_ATTACHMENTS};
use ledger::ledger::Ledger;
use ledger::pieces::{Events, Subject};
use machine::state_machine::StateMachine;
use sealed::SegmentReader;
use shard::group::redaction::{Erased, Owners};
use transaction::Ask;
use zerocopy::{FromBytes, IntoBytes};

use crate::chronicle::Watched;
use crate::stack::backup_judge::broken;
use crate::stack::bank::{CLOSED_ACCOUNT, account_id};
use crate::stack::restore::{Restorer, empty_stores};
use crate::stack::{SECOND, Stack};
use crate::verdict::{Broken, Scope};
use crate::world::World;

/// The time limit for the redaction of the store. Redactions run 48 seconds apart, and the last one may
/// have just failed.
const REDACTED_NS: u64 = 150 * SECOND;

const STAYS: &str = "erased attachments stay erased, and only those";

impl Stack {
    /// Puts or erases an attachment with some probability. The request is sent once, and may get lost.
    pub(super) fn change_attachment(&mut self, world: &mut World) {
        if !self.chance.permille(400) {
            return;
        }
        let cluster = self.chance.place(self.bank.ledger_clusters());
        let group = (self.chance).below(world.plan.asked.topology.clusters[cluster].groups);
        let account = account_id(group, self.chance.below(CLOSED_ACCOUNT));
        let (name, text) = match self.chance.permille(400) {
            true => ("attachment-erased", String::new()),
            false => ("attachment-put", format!("written at {}", world.now)),
        };
        let (ledger, mut events) = (
            self.bank.ledger(Scope { cluster, group }),
            Events::default(),
        );
        let secret = (u128::from(world.now) + 1).to_le_bytes();
        events.replacement(account, ledger, text.as_bytes(), secret, 0);
        let node = self.chance.pick(&world.nodes_of(cluster)[0].members);
        if let Some(process) = &mut self.processes[node] {
            process.services.officers.submit(Ask {
                group,
                operation: PUT_ATTACHMENTS,
                body: events.bytes,
            });
            world.note_action(node, name);
        }
    }
}

impl World {
    /// Waits for the redaction of a cluster's store, and checks the attachments of these accounts after restores.
    pub(super) fn judge_erasures(
        &mut self,
        cluster: usize,
        accounts: &[Account],
    ) -> Result<(), Broken> {
        let until = self.now + REDACTED_NS;
        let is_locked = matches!(self.backup_of(cluster).policy(), Policy::Lock(_));
        while !is_locked && let Some(place) = self.stored_erased_key(cluster)? {
            if self.now > until {
                return Err(broken("erased keys leave the store", cluster, place));
            }
            self.run_until(self.now + 5 * SECOND)?;
        }
        let (running, restorer) = (self.running_ledgers(cluster), Restorer::new(self, cluster));
        let mut erased_at = BTreeMap::<u128, u64>::new();
        for (group, ledger) in (0..).zip(&running) {
            for (account, time) in ledger
                .hooks()
                .secrets
                .redactor(0)
                .expect("a ledger has one")
                .erasures(group)
            {
                let known = erased_at.entry(account).or_default();
                *known = time.max(*known);
            }
        }
        for at in [None, Some(self.periods(cluster)?[0].first)] {
            let restore = async |store: &Store| restorer.restore(store, at, empty_stores(1)).await;
            let failed = |error: String| broken(STAYS, cluster, error);
            let restored = self.backup_of(cluster).inspect(restore).map_err(failed)?;
            let (loaded, time) = (
                restorer.load(&restored).map_err(failed)?,
                restored.route.time,
            );
            let ledgers = Vec::from_iter(loaded.iter().map(|sessions| sessions.inner()));
            for id in accounts.iter().map(|account| account.id.get()) {
                let found = attachment(&ledgers, id);
                let is_right = match at {
                    None => found == attachment(&running, id),
                    Some(_) => found.is_empty() || erased_at.get(&id) <= Some(&time),
                };
                if !is_right {
                    return Err(failed(format!(
                        "at the time {time}, account {id:#x} has {found:?}"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Returns the ledger of the most advanced replica of each of a cluster's groups.
    fn running_ledgers(&self, cluster: usize) -> Vec<&Ledger> {
        let nodes = self.nodes_of(cluster);
        let newest = |group| {
            let replicas = nodes
                .iter()
                .filter_map(|node| node.replica(Scope { cluster, group }));
            let replica = replicas.max_by_key(|replica| replica.applied)?;
            Watched::of(replica).machine().ledger()
        };
        Vec::from_iter((0..nodes[0].groups).map_while(newest))
    }

    /// Looks in the stored log for an entry that still contains a key which its group has erased, and
    /// describes that entry.
    fn stored_erased_key(&self, cluster: usize) -> Result<Option<String>, Broken> {
        let (ledgers, unreadable) = (self.running_ledgers(cluster), |why| {
            broken(STAYS, cluster, why)
        });
        let stored = self.backup_of(cluster).read_back(ledgers.len() as u64);
        for (manifest, files) in stored.map_err(unreadable)? {
            let group = manifest.group;
            let redactor = ledgers[group as usize]
                .hooks()
                .secrets
                .redactor(0)
                .expect("a ledger has one");
            let erased = Erased::of(&*redactor, group);
            for (_, file) in &files {
                let segment =
                    SegmentReader::open(&file[..]).map_err(|why| unreadable(why.to_string()))?;
                for entry in segment.entries(0).flatten() {
                    if Owners::default().scan(&*redactor, &erased, group, &entry) == Ok(true) {
                        return Ok(Some(format!(
                            "entry {} of group {group} has one",
                            entry.index
                        )));
                    }
                }
            }
        }
        Ok(None)
    }
}

/// Returns an account's attachment as text, from whichever of these ledgers has it.
fn attachment(ledgers: &[&Ledger], account: u128) -> String {
    let of = |ledger: &&Ledger| {
        let mut lookup = DetailLookup::new([DetailKey::new(Subject::Account, account, 0)]);
        while let Some(request) = lookup.next_request() {
            let mut reply = Vec::new();
            ledger.query(LOOKUP_DETAILS, request.as_bytes(), &mut reply);
            lookup.answered(<[DetailPart]>::ref_from_bytes(&reply).expect("it is a reply"));
        }
        Some(lookup.finish().remove(0)?.attachment).filter(|text| !text.is_empty())
    };
    String::from_utf8_lossy(&ledgers.iter().find_map(of).unwrap_or_default()).into_owned()
}

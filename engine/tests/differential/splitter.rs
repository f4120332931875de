//! Splits groups at random moments, with the steps that a node's services take.

use engine::GroupId;
use engine::gateway::with_sessions;

use engine::sessions::Sessions;
use ledger::directory::{Directory, Step, StepStatus};
use ledger::instruction::operation::REASSIGN;
use ledger::ledger::Ledger;
use machine::ids::Index;
use machine::state_machine::{Command, StateMachine};

use super::cluster::LIMITS;
use super::events::{Events, LEDGERS};

pub(super) struct Splitter {
    random: Events,
    directory: Directory,
    next_step: Option<Step>,
}

impl Splitter {
    pub(super) fn new(seed: u64, groups: u64) -> Self {
        Self {
            random: Events::new(!seed),
            directory: Directory::new(groups),
            next_step: None,
        }
    }

    /// Begins to move a ledger to a new group.
    pub(super) fn begin(&mut self, ledger: u32) {
        self.directory = self.directory.with(&[ledger], None).expect("a valid split");
        self.next_step = Some(Step::Propose);
    }

    pub(super) const fn is_splitting(&self) -> bool {
        self.next_step.is_some()
    }

    /// Sometimes begins a split, or applies the next step of the current split as the log entry with
    /// this index.
    pub(super) fn advance(&mut self, groups: &mut Vec<Sessions<Ledger>>, index: Index, time: u64) {
        let Some(step) = self.next_step else {
            return self.begin_sometimes();
        };
        if self.random.below(4) > 0 {
            return;
        }
        let last = self.directory.reassignments().last().expect("it was begun");
        let (group, next_step) = match step {
            Step::Propose => (0, Some(Step::Release)),
            Step::Release => (last.from as usize, Some(Step::Adopt)),
            Step::Adopt => (last.to as usize, Some(Step::Publish)),
            Step::Publish | Step::Withdraw | Step::ShareLess | Step::NarrowLane => (0, None),
        };
        let (payload, mut reply) = (&self.directory.encode(step as u8), Vec::new());
        groups[group].apply(
            Command {
                index,
                time,
                operation: REASSIGN,
                payload,
            },
            &mut reply,
        );
        if let (StepStatus::Done, recorded) = StepStatus::decode(&reply).expect("a status") {
            (self.directory, self.next_step) = (recorded, next_step);
        }
        if let Some(child) = groups[group]
            .hooks()
            .placement
            .ownership()
            .and_then(|own| own.child_at(index))
        {
            let child = self.clone_as(child, &mut groups[group]);
            groups.push(child);
        }
    }

    fn begin_sometimes(&mut self) {
        if self.random.below(self.directory.groups().pow(3) * 40) == 0 {
            let ledgers = [(); 2].map(|()| 1 + self.random.below(LEDGERS) as u32);
            if let Ok(next) = self
                .directory
                .with(&ledgers, None)
                .or_else(|_| self.directory.with(&ledgers[..1], None))
            {
                (self.directory, self.next_step) = (next, Some(Step::Propose));
            }
        }
    }

    fn clone_as(&self, group: u64, parent: &mut Sessions<Ledger>) -> Sessions<Ledger> {
        let (mut child, mut snapshot) = (
            with_sessions(GroupId(group), Ledger::new(LIMITS).expect("sound limits")),
            Vec::new(),
        );
        assert!(parent.begin_snapshot());
        while !parent.next_snapshot_piece(1 << 20, &mut snapshot) {}
        child
            .hooks_mut()
            .assign_group(group, self.directory.founding_groups());
        child.begin_restore();
        child
            .restore_piece(&snapshot)
            .and_then(|()| child.end_restore())
            .expect("a sound snapshot");
        child
    }
}

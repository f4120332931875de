//! The check of the parsers of requests and snapshots, which the fuzz target and the property test share.

use machine::ids::Index;
use machine::state_machine::{Admission, Command, StateMachine};
use rkyv::{Archive, Archived, Deserialize, Serialize};

use crate::app::App;
use crate::app_machine::{AppMachine, Factory};
use crate::context::Context;
use crate::map::Map;
use crate::requests::result_of;
use crate::versions::tag_of;
use crate::view::{Stored, Unavailable, View};
use crate::wire::{COMMANDS, QUERIES};

/// An application that keeps each name in its state, in its journal and in a timer.
#[derive(Archive, Serialize, Deserialize, Default, Hash)]
struct Names(Map<String, u64>);

impl App for Names {
    const NAME: &'static str = "names";
    const VERSION: u32 = 1;
    type Command = Vec<String>;
    type Reply = bool;
    type Query = String;
    type Answer = Vec<Stored<Vec<String>>>;
    type Record = Vec<String>;

    fn apply(&mut self, at: &mut Context<'_, Self>, names: &Archived<Vec<String>>) -> bool {
        for name in names.iter() {
            self.0.insert(name.as_str().to_owned(), at.now());
            at.set_timer(name, u64::MAX, &Vec::new());
        }
        at.append_command(names.iter()).is_ok()
    }

    fn query(
        &self,
        at: &View<'_, Self>,
        name: &Archived<String>,
    ) -> Result<Self::Answer, Unavailable> {
        at.records_of(name, .., journal::Order::NewestFirst, 1)
    }
}

/// Passes any bytes to a state machine as a command, as a query and as a snapshot.
///
/// # Panics
/// Panics if a request stops the machine, if an admitted command is not executed, or if a snapshot that was accepted
/// does not survive another snapshot.
pub fn fuzz(bytes: &[u8]) {
    let mut machine = Factory::of::<Names>().offline();
    let has_appended = submit(&mut machine, bytes);
    let request = [bytes, &tag_of::<Names>().to_bytes()[..]].concat();
    machine.query(*QUERIES.start(), &request, &mut Vec::new());
    assert_eq!(machine.hooks().health.failure(), None);
    let written = snapshot(&mut machine);
    let restored = restore(&written).expect("it is a snapshot");
    assert_eq!(restored.digest(), machine.digest());
    assert_eq!(restored.resources.journal.len(), u64::from(has_appended));

    if let Some(mut accepted) = restore(bytes) {
        let again = restore(&snapshot(&mut accepted)).expect("it is a snapshot");
        assert_eq!(again.digest(), accepted.digest());
    }
}

/// Applies an archived command, even one that a leader would not admit. Returns whether the command appended a record.
fn submit(machine: &mut AppMachine, archive: &[u8]) -> bool {
    let payload = [archive, &tag_of::<Names>().to_bytes()[..]].concat();
    let command = Command {
        index: Index(1),
        time: 1,
        operation: *COMMANDS.start(),
        payload: &payload,
    };
    let is_admitted = machine.admit(command.operation, &payload) == Ok(Admission::Write);
    let mut reply = Vec::new();
    machine.apply(command, &mut reply);
    let result = result_of::<bool>(&reply);
    assert_eq!(result.is_ok(), is_admitted);
    result == Ok(true)
}

fn snapshot(machine: &mut AppMachine) -> Vec<u8> {
    let mut bytes = Vec::new();
    assert!(machine.begin_snapshot());
    while !machine.next_snapshot_piece(100, &mut bytes) {}
    bytes
}

fn restore(bytes: &[u8]) -> Option<AppMachine> {
    let mut machine = Factory::of::<Names>().offline();
    machine.begin_restore();
    let mut pieces = bytes.chunks(37);
    pieces
        .try_for_each(|piece| machine.restore_piece(piece))
        .ok()?;
    machine.end_restore().ok().map(|()| machine)
}

#[test]
fn changed_and_cut_requests_and_snapshots_are_refused_or_understood() {
    let names = Vec::from(["a", "a name that is too long to be inline"].map(str::to_owned));
    let (command, mut machine) = (
        crate::codec::encode(&names),
        Factory::of::<Names>().offline(),
    );
    assert!(submit(&mut machine, &command));
    let mut random = foundation::split_mix::SplitMix64::new(98);
    for intact in [command, snapshot(&mut machine)] {
        for at in 0..intact.len() {
            let mut bytes = intact.clone();
            bytes[at] ^= 1 << random.below(8);
            fuzz(&bytes);
            fuzz(&intact[..at]);
        }
    }
}

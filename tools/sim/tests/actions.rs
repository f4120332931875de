//! Tests that every operator action occurs, and that clusters keep all guarantees through it.

use sim::actions::Action;
use sim::faults::Kind;
use sim::traits::Trait;

use crate::seeds::{check, options};

/// The number of seeds within which each action must occur.
const TRIES: u64 = 30;

/// The guarantees include truthful health reports: writes must succeed while `status` says healthy or
/// `/ready` answers 200.
#[test]
fn every_action_happens_and_breaks_no_promise() {
    for action in Action::ALL {
        let mut options = options(3, 12);
        // Most faults are mild, so that the cluster is healthy enough for the action.
        options.faults = [&[Kind::Transfer; 5][..], &[action.comes_with()]].concat();
        options.traits = options.traits.with(&[Trait::SmallChapters, Trait::Actions]);
        (options.all_on, options.cores) = (true, Some(1));
        let happens = |seed| (check(seed, &options).numbers.faults).contains_key(action.name());
        assert!((0..TRIES).any(happens), "{action:?}");
    }
}

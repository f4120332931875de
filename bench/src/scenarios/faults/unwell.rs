//! The faults that make a running node a bad leader: it gets hardly any CPU time, or its links
//! flap.
//!
//! - The affected node leads a group. Other nodes must soon lead all groups, and keep leading them
//!   while the fault lasts.

use crate::basics::ticker::Ticker;
use crate::basics::worker::Workers;
use crate::scenarios::faults::lab::Lab;
use crate::scenarios::faults::trouble::Trouble;
use crate::testbed::relay::State;
use rustix::process::Signal;

const MILLISECOND: u64 = 1_000_000;
/// A starved node runs for `1 / STARVED_PART` of the time.
const STARVED_PART: u64 = 20;
/// The number of batches per group between two checks of the leaders, and the number of checks.
const WRITES: u64 = 50;
const CHECKS: usize = 10;

/// Lets a leader run for only a twentieth of the time, in short bursts, as the kernel throttles a
/// container with a low CPU quota.
pub(super) fn starve(lab: &mut Lab) -> Result<(), Trouble> {
    let leader = some_leader(lab)?;
    let period = lab.random.one_of(&[100, 200, 500]) * MILLISECOND;
    let pid = lab.nodes.pid(leader);
    lab.record(format!(
        "node {} runs for a {STARVED_PART}th of each {} ms",
        lab.nodes.id(leader),
        period / MILLISECOND
    ));
    let runs = period / STARVED_PART;
    let starved = alternate([period - runs, runs], move |is_first| {
        let signal = if is_first { Signal::STOP } else { Signal::CONT };
        // If the node has ended, the next request to it reports that.
        let _ = rustix::process::kill_process(pid, signal);
    })?;
    is_led_by_others(lab, leader)?;
    drop(starved);
    lab.record("it runs as before".to_owned());
    Ok(())
}

/// Closes all links of a leader and opens them again, each second.
pub(super) fn flap(lab: &mut Lab) -> Result<(), Trouble> {
    let leader = some_leader(lab)?;
    let id = lab.nodes.id(leader);
    lab.record(format!("the links of node {id} fail each second"));
    let links = lab.nodes.links.of(leader);
    let flapping = alternate([500 * MILLISECOND; 2], move |is_first| {
        links.set(if is_first { State::Closed } else { State::Open });
    })?;
    is_led_by_others(lab, leader)?;
    drop(flapping);
    lab.record("the links are restored".to_owned());
    Ok(())
}

/// Waits for some writes, and returns the index of the leader of a random group.
fn some_leader(lab: &mut Lab) -> Result<usize, Trouble> {
    lab.await_writes(20)?;
    let group = lab.random.within(0..lab.nodes.target.groups as usize);
    let mut leader = None;
    lab.until("a group is led", |lab| {
        let leaders = leaders(lab, 0);
        leader = leaders
            .get(group)
            .and_then(|&id| lab.nodes.target.position(id));
        Ok(leader.is_none().then(|| format!("group {group}")))
    })?;
    Ok(leader.expect("it was waited for"))
}

/// Waits until other nodes lead all groups, and checks that this stays so while clients write.
fn is_led_by_others(lab: &mut Lab, unwell: usize) -> Result<(), Trouble> {
    let id = lab.nodes.id(unwell);
    let other = (unwell + 1) % lab.nodes.count();
    lab.until("others lead", |lab| {
        let leaders = leaders(lab, other);
        let is_so = !leaders.is_empty() && !leaders.iter().any(|&leader| [0, id].contains(&leader));
        Ok((!is_so).then(|| format!("node {id} is unwell, and groups are led by {leaders:?}")))
    })?;
    lab.record("others lead".to_owned());
    for _ in 0..CHECKS {
        lab.await_writes(WRITES)?;
        let leaders = leaders(lab, other);
        if leaders.contains(&id) {
            let back = format!("node {id} is unwell, and leads again: {leaders:?}");
            return Err(Trouble::Unsaid(back));
        }
    }
    Ok(())
}

/// Returns the id of each group's leader as one node knows it, or 0 for a group without one. The
/// list is empty if the node does not answer.
fn leaders(lab: &Lab, node: usize) -> Vec<u32> {
    let groups = lab.nodes.groups(node).unwrap_or_default();
    let ids = groups.iter().map(|group| group["leader"].as_u64());
    ids.map(|id| id.unwrap_or(0) as u32).collect()
}

/// Starts a thread that alternates between two states with the given durations. `set` gets true
/// for the first state. Dropping the result stops the thread, always in the second state.
fn alternate(
    lasts_ns: [u64; 2],
    mut set: impl FnMut(bool) + Send + 'static,
) -> Result<Workers<()>, Trouble> {
    let (mut worker, ticker) = (Workers::new("alternate"), Ticker::unset()?);
    worker.spawn(move |is_running| {
        while is_running() {
            for (is_first, lasts) in [true, false].into_iter().zip(lasts_ns) {
                set(is_first);
                if ticker.once_in(lasts).is_ok() {
                    ticker.wait();
                }
            }
        }
    })?;
    Ok(worker)
}

#[test]
fn the_second_state_is_left() {
    let (sender, states) = std::sync::mpsc::channel();
    let turns = alternate([1, 1], move |is_first| {
        // The receiver outlives the thread, so sending does not fail.
        let _ = sender.send(is_first);
    });
    let turns = turns.expect("a thread");
    assert_eq!(
        states.iter().take(3).collect::<Vec<_>>(),
        [true, false, true]
    );
    drop(turns);
    assert_eq!(states.iter().last(), Some(false));
}

//! The objects that retention removes, and the times that it leaves restorable.

use std::task::Poll;

use backup::catalog::RouteError;
use backup::error::ObjectError;
use backup::name::{self, Owner, StateName};
use backup::retention::{thin_group, thin_moments};
use backup::runner::Procedure;
use backup::state::{self, Block, State};
use cold::offload::Policy;
use cold::store::{Outcome, Task};
use rand_chacha::ChaCha8Rng;
use rand_core::{RngCore, SeedableRng};

use crate::fake_backup::{DAY, HOUR, History, SECOND, START};

impl History {
    /// Applies the policy to all objects, and returns the index up to which group 0's log may go.
    fn thin(&mut self, policy: Policy) -> u64 {
        self.run(async |store| thin_moments(store, policy).await)
            .unwrap();
        let upto = self
            .run(async |store| thin_group(store, 0, policy).await)
            .unwrap();
        self.expire(0, upto);
        upto
    }

    fn hours_of_states(&mut self) -> Vec<u64> {
        let states = self.run(async |store| state::list(store, 0).await).unwrap();
        Vec::from_iter(states.iter().map(|state| (state.time - START) / HOUR))
    }

    fn moments(&mut self) -> Vec<u64> {
        let names = self.names(name::MOMENTS);
        Vec::from_iter(
            names
                .iter()
                .rev()
                .filter_map(|one| name::time_of_moment(one)),
        )
    }

    fn locked_until(&mut self, name: String) -> u64 {
        match self.run(async |store| store.perform(Task::LockOf { name }).await) {
            Ok(Outcome::LockedUntil(until)) => until * SECOND,
            other => panic!("{other:?}"),
        }
    }

    /// Stores an entry, a restore point and a stored snapshot of group 0, at this interval.
    fn states_every(&mut self, hours: u64, count: u64) -> Vec<StateName> {
        let mut next = |_| {
            self.step(hours * HOUR);
            self.state(0)
        };
        (0..count).map(&mut next).collect()
    }
}

#[test]
fn old_states_are_thinned_by_their_age_and_their_blocks_follow() {
    let mut history = History::new(1);
    history.states_every(12, 2 * 62);
    let before = history.periods();
    assert_eq!(history.thin(Policy::Keep), 0);
    let daily = (33..=61).map(|day| day * 24);
    let expected = [12, 30 * 24, 32 * 24 + 12].into_iter().chain(daily);
    let expected = Vec::from_iter(expected.chain([61 * 24 + 12, 62 * 24]));
    assert_eq!(history.hours_of_states(), expected);
    assert_eq!(history.names(&name::blocks_of(0)).len(), expected.len());
    assert_eq!(history.names(&name::chapters_of(0)).len(), 1);
    assert_eq!(history.periods(), before);
}

#[test]
fn old_moments_are_thinned_except_the_newest_before_a_gap() {
    let mut history = History::new(2);
    let mut times = Vec::from_iter((0..10).map(|_| history.step(SECOND)));
    history.last[1] += 5;
    history.wall += SECOND;
    history.state(1);
    times.extend((0..10).map(|_| history.step(SECOND)));
    let before = history.periods();
    history.wall = START + HOUR;
    history.thin(Policy::Keep);
    assert_eq!(history.moments(), times);
    history.wall += HOUR;
    let (newest, before) = (history.moment(), (before.len(), history.periods()));
    history.thin(Policy::Keep);
    assert_eq!(history.moments(), [times[9], times[19], newest]);
    assert_eq!((2, history.periods()), before);
}

#[test]
fn expiry_keeps_the_base_of_the_period_and_the_newest_moment_whatever_their_age() {
    let (mut history, policy) = (History::new(1), Policy::Expire(10 * 3_600));
    let states = history.states_every(3, 8);
    assert_eq!(history.thin(policy), states[3].index);
    assert_eq!(history.hours_of_states(), [12, 15, 18, 21, 24]);
    assert_eq!(history.periods(), [(START + 12 * HOUR, history.wall)]);
    let newest = history.step(HOUR);
    history.wall += 400 * DAY;
    assert_eq!(history.thin(Policy::Expire(60)), states[7].index);
    assert_eq!(
        (history.moments(), history.hours_of_states()),
        (vec![newest], vec![24])
    );
    assert_eq!(history.route(None).unwrap().time, newest);
    let refusal = history.route(Some(START + 23 * HOUR)).unwrap_err();
    assert!(matches!(refusal, RouteError::TooEarly { .. }), "{refusal}");
}

#[test]
fn nothing_ages_beyond_the_newest_moment() {
    let (mut history, policy) = (History::new(1), Policy::Expire(10 * 3_600));
    history.states_every(3, 8);
    let now = history.wall;
    history.wall += 400 * DAY;
    history.thin(policy);
    assert_eq!(history.periods(), [(now - 12 * HOUR, now)]);
}

#[test]
fn nothing_expires_and_little_is_read_while_the_horizon_cannot_be_decrypted() {
    let mut history = History::encrypted("old");
    history.states_every(1, 40);
    history.set_key("new", "cd");
    let (policy, before) = (
        Policy::Expire(30 * 3_600),
        history.runner.objects().tasks_done("list"),
    );
    let upto = history.run(async |store| thin_group(store, 0, policy).await);
    let listings = history.runner.objects().tasks_done("list") - before;
    assert_eq!(upto, Ok(0));
    assert!(listings < 10, "{listings} listings");
    history.step(HOUR);
    let mut state = State::default();
    (state.index, state.time) = (history.last[0], history.wall);
    history.run(async |store| state.put(store).await).unwrap();
    history.step(31 * HOUR);
    assert_eq!(history.thin(policy), state.index);
}

#[test]
fn the_logs_of_many_groups_are_checked_concurrently() {
    let polls = |groups| {
        let mut history = History::new(groups);
        let times = [history.step(SECOND), history.step(SECOND)];
        history.wall += 2 * HOUR;
        let newest = history.moment();
        let before = history.store.now();
        let thinned = history.run(async |store| thin_moments(store, Policy::Keep).await);
        assert_eq!(
            (thinned, history.moments()),
            (Ok(()), vec![times[1], newest])
        );
        history.store.now() - before
    };
    assert!(polls(16) < 2 * polls(1));
}

#[test]
fn no_log_expires_for_a_state_that_lacks_a_block_or_in_a_store_without_moments() {
    let (mut history, policy) = (History::new(1), Policy::Expire(4 * 3_600));
    let states = history.states_every(3, 2);
    let block = history.names(&name::blocks_of(0)).pop().unwrap();
    history.runner.objects().lose(&block);
    history.step(DAY);
    assert_eq!(history.thin(policy), states[0].index);
    for moment in history.names(name::MOMENTS) {
        history.runner.objects().lose(&moment);
    }
    assert_eq!(history.thin(policy), 0);
}

#[test]
fn the_log_stays_while_it_is_the_only_source_of_a_chapter_of_old_history() {
    let (mut history, policy) = (History::new(1), Policy::Expire(4 * 3_600));
    let put = |history: &mut History, chapter, part, bytes| {
        let (owner, rows) = (Owner::Chapter(chapter), vec![7; bytes]);
        let block = history.run(async |store| Block::put(store, 0, (owner, part), &rows).await);
        block.unwrap().object(0, owner)
    };
    let base = |history: &mut History, first_chapter| {
        history.step(3 * HOUR);
        let mut state = history.blocks(0);
        (state.first_chapter, state.chapters) = (first_chapter, Vec::new());
        history.run(async |store| state.put(store).await).unwrap();
        history.step(DAY);
        state.index
    };
    let first = base(&mut history, 3);
    let lost = put(&mut history, 2, 0, 9);
    assert_eq!(history.thin(policy), 0);
    put(&mut history, 1, 0, state::BLOCK_BYTES);
    assert_eq!(history.thin(policy), 0, "the chapter lacks its end");
    put(&mut history, 1, 1, 9);
    assert_eq!(history.thin(policy), first);

    let second = base(&mut history, 4);
    assert_eq!(history.thin(policy), first);
    put(&mut history, 3, 0, 9);
    history.runner.objects().lose(&lost);
    assert_eq!(history.thin(policy), second, "no log has the lost chapter");
}

#[test]
fn blocks_without_a_state_go_after_the_grace_period_unless_an_upload_may_continue() {
    let mut history = History::new(1);
    history.step(HOUR);
    history.blocks(0);
    let [kept, _] = history.states_every(1, 2)[..] else {
        panic!("two states");
    };
    let owner = Owner::Snapshot(kept.index);
    history
        .run(async |store| Block::put(store, 0, (owner, 0), b"stray").await)
        .unwrap();
    history.step(HOUR);
    let unfinished = history.blocks(0);
    for (later, blocks) in [(0, 5), (DAY + HOUR, 3), (9 * DAY, 3)] {
        history.wall += later;
        history.thin(Policy::Keep);
        assert_eq!(history.names(&name::blocks_of(0)).len(), blocks);
    }
    history
        .run(async |store| unfinished.put(store).await)
        .unwrap();
    let route = history.route(None).unwrap();
    assert_eq!(route.groups[0].base, Some(unfinished.name()));
}

#[test]
fn locked_objects_stay_and_the_base_of_an_idle_group_stays_locked() {
    let (mut history, policy) = (History::new(1), Policy::Lock(5 * 86_400));
    let objects = history.runner.objects();
    (objects.has_locks, objects.lock_seconds) = (true, 5 * 86_400);
    let states = history.states_every(6, 8);
    history.step(HOUR);
    let before = history.names("v");
    history.thin(policy);
    assert_eq!(history.names("v"), before);
    // The log's locks must be extended even if that of its base need not be.
    let (name, until) = (states[7].object(), (history.wall + 30 * DAY) / SECOND);
    history
        .run(async |store| store.lock(&name, until).await)
        .unwrap();
    let block = history.names(&name::blocks_of(0)).pop().unwrap();
    history
        .run(async |store| store.lock(&block, until).await)
        .unwrap();
    for half_days in 0..80 {
        let newest = history.names(&cold::name::segments_of(0)).pop().unwrap();
        assert!(history.locked_until(newest) > history.wall, "{half_days}");
        history.wall += DAY / 2;
        history.moment();
        history.thin(policy);
    }
    assert_eq!(history.hours_of_states(), [48]);
    let mut needed = history.names(&format!("v2/{:016x}/", 0));
    needed.extend(history.names(&cold::name::segments_of(0)).pop());
    assert!(
        needed.contains(&states[7].object()) && needed.len() == 4,
        "{needed:?}"
    );
    for name in needed {
        assert!(history.locked_until(name.clone()) > history.wall, "{name}");
    }
}

/// A cluster whose leaders upload, thin, pause and crash at random.
struct Run {
    history: History,
    random: ChaCha8Rng,
    policy: Policy,
    /// The times that could be restored when their restore point was stored.
    times: Vec<u64>,
    uploads: Vec<State>,
    /// The procedures of present and former leaders, each with the group whose log it lets expire.
    leaders: Vec<(u64, Procedure<'static, Result<u64, ObjectError>>)>,
}

impl Run {
    fn below(&mut self, limit: usize) -> usize {
        self.random.next_u64() as usize % limit
    }

    fn act(&mut self) {
        let (group, policy) = (self.below(2) as u64, self.policy);
        let store = self.history.store.clone();
        match self.below(16) {
            0..4 => {
                let later = [SECOND, 600 * SECOND, HOUR, 7 * HOUR, 2 * DAY][self.below(5)];
                let time = self.history.step(later);
                self.times.push(time);
                let earlier = self.history.route(Some(time - later / 2));
                self.times.extend(earlier.map(|route| route.time));
            }
            4..7 if !self.uploads.is_empty() => {
                let nth = self.below(self.uploads.len());
                let state = self.uploads.swap_remove(nth);
                self.history
                    .run(async |store| state.put(store).await)
                    .unwrap();
            }
            4..9 => self.uploads.push(self.history.blocks(group)),
            9 if self.below(3) == 0 => {
                self.history.last[group as usize] += 2;
                self.history.wall += SECOND;
                self.history.state(group);
            }
            10 | 11 => {
                let thin = async move { thin_group(&store, group, policy).await };
                self.leaders.push((group, Box::pin(thin)));
            }
            12 => {
                let thin = async move { thin_moments(&store, policy).await.map(|()| 0) };
                self.leaders.push((0, Box::pin(thin)));
            }
            13 if !self.leaders.is_empty() => {
                drop(self.leaders.remove(0));
                self.history.runner.objects().abandon();
            }
            _ => {}
        }
    }

    /// Lets one leader make some requests.
    fn advance(&mut self) {
        if self.leaders.is_empty() {
            return;
        }
        let (nth, polls) = (self.below(self.leaders.len()), self.below(120));
        for _ in 0..polls {
            let (history, (group, leader)) = (&mut self.history, &mut self.leaders[nth]);
            let now = history.store.now() + 1;
            if let Poll::Ready(upto) = history.runner.poll(leader.as_mut(), now, history.wall) {
                history.expire(*group, upto.unwrap());
                drop(self.leaders.remove(nth));
                return;
            }
        }
    }
}

/// Returns the number of deleted objects, or the first kept time that has no route.
fn run(seed: u64) -> Result<u64, String> {
    let policies = [
        Policy::Keep,
        Policy::Expire(8 * 3_600),
        Policy::Expire(5 * 86_400),
    ];
    let mut run = Run {
        history: History::new(2),
        random: ChaCha8Rng::seed_from_u64(seed),
        policy: policies[seed as usize % policies.len()],
        times: Vec::new(),
        uploads: Vec::new(),
        leaders: Vec::new(),
    };
    for step in 1..=160 {
        run.act();
        run.advance();
        if let (Policy::Expire(seconds), Some(newest)) = (run.policy, run.times.iter().max()) {
            let horizon = (run.history.wall - seconds * SECOND).min(*newest);
            run.times.retain(|time| *time >= horizon);
        }
        let checked = if step % 80 == 0 { usize::MAX } else { 1 };
        for time in run.times.iter().take(checked) {
            let route = run.history.route(Some(*time));
            route.map_err(|error| format!("seed {seed}, step {step}: {error}"))?;
        }
    }
    Ok(run.history.runner.objects().tasks_done("delete"))
}

#[test]
fn every_kept_time_has_a_route_after_any_uploads_thinning_and_crashes() {
    let factor = std::env::var("QUORATE_SEEDS_FACTOR").map_or(1, |text| text.parse().unwrap());
    let deleted: u64 = (0..12 * factor).map(|seed| run(seed).unwrap()).sum();
    assert!(deleted > 200, "only {deleted} objects were removed");
}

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
use rand_core::{Rng, SeedableRng};

use crate::fake_backup::{DAY, FakeBackup, HOUR, SECOND, START};

impl FakeBackup {
    /// Applies the policy to all objects, and returns the index up to which group 0's log may expire.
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

    fn restore_points(&mut self) -> Vec<u64> {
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
    let mut fixture = FakeBackup::new(1);
    fixture.states_every(12, 2 * 62);
    let before = fixture.periods();
    assert_eq!(fixture.thin(Policy::Keep), 0);
    let daily = (33..=61).map(|day| day * 24);
    let expected = [12, 30 * 24, 32 * 24 + 12].into_iter().chain(daily);
    let expected = Vec::from_iter(expected.chain([61 * 24 + 12, 62 * 24]));
    assert_eq!(fixture.hours_of_states(), expected);
    assert_eq!(fixture.names(&name::blocks_of(0)).len(), expected.len());
    assert_eq!(fixture.names(&name::chapters_of(0)).len(), 1);
    assert_eq!(fixture.periods(), before);
}

#[test]
fn old_moments_are_thinned_except_the_newest_before_a_gap() {
    let mut fixture = FakeBackup::new(2);
    let mut times = Vec::from_iter((0..10).map(|_| fixture.step(SECOND)));
    fixture.last[1] += 5;
    fixture.wall += SECOND;
    fixture.state(1);
    times.extend((0..10).map(|_| fixture.step(SECOND)));
    let before = fixture.periods();
    fixture.wall = START + HOUR;
    fixture.thin(Policy::Keep);
    assert_eq!(fixture.restore_points(), times);
    fixture.wall += HOUR;
    let (newest, before) = (
        fixture.store_restore_point(),
        (before.len(), fixture.periods()),
    );
    fixture.thin(Policy::Keep);
    assert_eq!(fixture.restore_points(), [times[9], times[19], newest]);
    assert_eq!((2, fixture.periods()), before);
}

#[test]
fn expiry_keeps_the_base_of_the_period_and_the_newest_moment_whatever_their_age() {
    let (mut fixture, policy) = (FakeBackup::new(1), Policy::Expire(10 * 3_600));
    let states = fixture.states_every(3, 8);
    assert_eq!(fixture.thin(policy), states[3].index);
    assert_eq!(fixture.hours_of_states(), [12, 15, 18, 21, 24]);
    assert_eq!(fixture.periods(), [(START + 12 * HOUR, fixture.wall)]);
    let newest = fixture.step(HOUR);
    fixture.wall += 400 * DAY;
    assert_eq!(fixture.thin(Policy::Expire(60)), states[7].index);
    assert_eq!(
        (fixture.restore_points(), fixture.hours_of_states()),
        (vec![newest], vec![24])
    );
    assert_eq!(fixture.route(None).unwrap().time, newest);
    let refusal = fixture.route(Some(START + 23 * HOUR)).unwrap_err();
    assert!(matches!(refusal, RouteError::TooEarly { .. }), "{refusal}");
}

#[test]
fn nothing_ages_beyond_the_newest_moment() {
    let (mut fixture, policy) = (FakeBackup::new(1), Policy::Expire(10 * 3_600));
    fixture.states_every(3, 8);
    let now = fixture.wall;
    fixture.wall += 400 * DAY;
    fixture.thin(policy);
    assert_eq!(fixture.periods(), [(now - 12 * HOUR, now)]);
}

#[test]
fn nothing_expires_and_little_is_read_while_the_horizon_cannot_be_decrypted() {
    let mut fixture = FakeBackup::encrypted("old");
    fixture.states_every(1, 40);
    fixture.set_key("new", "cd");
    let (policy, before) = (
        Policy::Expire(30 * 3_600),
        fixture.runner.objects().tasks_done("list"),
    );
    let upto = fixture.run(async |store| thin_group(store, 0, policy).await);
    let listings = fixture.runner.objects().tasks_done("list") - before;
    assert_eq!(upto, Ok(0));
    assert!(listings < 10, "{listings} listings");
    fixture.step(HOUR);
    let mut state = State::default();
    (state.index, state.time) = (fixture.last[0], fixture.wall);
    fixture.run(async |store| state.put(store).await).unwrap();
    fixture.step(31 * HOUR);
    assert_eq!(fixture.thin(policy), state.index);
}

#[test]
fn the_logs_of_many_groups_are_checked_concurrently() {
    let polls = |groups| {
        let mut fixture = FakeBackup::new(groups);
        let times = [fixture.step(SECOND), fixture.step(SECOND)];
        fixture.wall += 2 * HOUR;
        let newest = fixture.store_restore_point();
        let before = fixture.store.now();
        let thinned = fixture.run(async |store| thin_moments(store, Policy::Keep).await);
        assert_eq!(
            (thinned, fixture.restore_points()),
            (Ok(()), vec![times[1], newest])
        );
        fixture.store.now() - before
    };
    assert!(polls(16) < 2 * polls(1));
}

#[test]
fn no_log_expires_for_a_state_that_lacks_a_block_or_in_a_store_without_moments() {
    let (mut fixture, policy) = (FakeBackup::new(1), Policy::Expire(4 * 3_600));
    let states = fixture.states_every(3, 2);
    let block = fixture.names(&name::blocks_of(0)).pop().unwrap();
    fixture.runner.objects().lose(&block);
    fixture.step(DAY);
    assert_eq!(fixture.thin(policy), states[0].index);
    for restore_point in fixture.names(name::MOMENTS) {
        fixture.runner.objects().lose(&restore_point);
    }
    assert_eq!(fixture.thin(policy), 0);
}

#[test]
fn the_log_stays_while_it_is_the_only_source_of_a_chapter_of_old_history() {
    let (mut fixture, policy) = (FakeBackup::new(1), Policy::Expire(4 * 3_600));
    let put = |fixture: &mut FakeBackup, chapter, part, bytes| {
        let (owner, rows) = (Owner::Chapter(chapter), vec![7; bytes]);
        let block = fixture.run(async |store| Block::put(store, 0, (owner, part), &rows).await);
        block.unwrap().object(0, owner)
    };
    let base = |fixture: &mut FakeBackup, first_chapter| {
        fixture.step(3 * HOUR);
        let mut state = fixture.blocks(0);
        (state.first_chapter, state.chapters) = (first_chapter, Vec::new());
        fixture.run(async |store| state.put(store).await).unwrap();
        fixture.step(DAY);
        state.index
    };
    let first = base(&mut fixture, 3);
    let lost = put(&mut fixture, 2, 0, 9);
    assert_eq!(fixture.thin(policy), 0);
    put(&mut fixture, 1, 0, state::BLOCK_BYTES);
    assert_eq!(fixture.thin(policy), 0, "the chapter lacks its end");
    put(&mut fixture, 1, 1, 9);
    assert_eq!(fixture.thin(policy), first);

    let second = base(&mut fixture, 4);
    assert_eq!(fixture.thin(policy), first);
    put(&mut fixture, 3, 0, 9);
    fixture.runner.objects().lose(&lost);
    assert_eq!(fixture.thin(policy), second, "no log has the lost chapter");
}

#[test]
fn blocks_without_a_state_go_after_the_grace_period_unless_an_upload_may_continue() {
    let mut fixture = FakeBackup::new(1);
    fixture.step(HOUR);
    fixture.blocks(0);
    let [kept, _] = fixture.states_every(1, 2)[..] else {
        panic!("two states");
    };
    let owner = Owner::Snapshot(kept.index);
    fixture
        .run(async |store| Block::put(store, 0, (owner, 0), b"stray").await)
        .unwrap();
    fixture.step(HOUR);
    let unfinished = fixture.blocks(0);
    for (later, blocks) in [(0, 5), (DAY + HOUR, 3), (9 * DAY, 3)] {
        fixture.wall += later;
        fixture.thin(Policy::Keep);
        assert_eq!(fixture.names(&name::blocks_of(0)).len(), blocks);
    }
    fixture
        .run(async |store| unfinished.put(store).await)
        .unwrap();
    let route = fixture.route(None).unwrap();
    assert_eq!(route.groups[0].base, Some(unfinished.name()));
}

#[test]
fn locked_objects_stay_and_the_base_of_an_idle_group_stays_locked() {
    let (mut fixture, policy) = (FakeBackup::new(1), Policy::Lock(5 * 86_400));
    let objects = fixture.runner.objects();
    (objects.has_locks, objects.lock_seconds) = (true, 5 * 86_400);
    let states = fixture.states_every(6, 8);
    fixture.step(HOUR);
    let before = fixture.names("v");
    fixture.thin(policy);
    assert_eq!(fixture.names("v"), before);
    // The log's locks must be extended even if the lock of its base snapshot needs no extension.
    let (name, until) = (states[7].object(), (fixture.wall + 30 * DAY) / SECOND);
    fixture
        .run(async |store| store.lock(&name, until).await)
        .unwrap();
    let block = fixture.names(&name::blocks_of(0)).pop().unwrap();
    fixture
        .run(async |store| store.lock(&block, until).await)
        .unwrap();
    for half_days in 0..80 {
        let newest = fixture.names(&cold::name::segments_of(0)).pop().unwrap();
        assert!(fixture.locked_until(newest) > fixture.wall, "{half_days}");
        fixture.wall += DAY / 2;
        fixture.store_restore_point();
        fixture.thin(policy);
    }
    assert_eq!(fixture.hours_of_states(), [48]);
    let mut needed = fixture.names(&format!("v2/{:016x}/", 0));
    needed.extend(fixture.names(&cold::name::segments_of(0)).pop());
    assert!(
        needed.contains(&states[7].object()) && needed.len() == 4,
        "{needed:?}"
    );
    for name in needed {
        assert!(fixture.locked_until(name.clone()) > fixture.wall, "{name}");
    }
}

/// A cluster whose leaders upload, thin, pause and crash at random.
struct RandomCluster {
    fixture: FakeBackup,
    random: ChaCha8Rng,
    policy: Policy,
    /// The times that could be restored when their restore point was stored.
    times: Vec<u64>,
    uploads: Vec<State>,
    /// The retention procedures of present and former leaders. Each is paired with the group that it works on.
    leaders: Vec<(u64, Procedure<'static, Result<u64, ObjectError>>)>,
}

impl RandomCluster {
    fn below(&mut self, limit: usize) -> usize {
        self.random.next_u64() as usize % limit
    }

    fn act(&mut self) {
        let (group, policy) = (self.below(2) as u64, self.policy);
        let store = self.fixture.store.clone();
        match self.below(16) {
            0..4 => {
                let later = [SECOND, 600 * SECOND, HOUR, 7 * HOUR, 2 * DAY][self.below(5)];
                let time = self.fixture.step(later);
                self.times.push(time);
                let earlier = self.fixture.route(Some(time - later / 2));
                self.times.extend(earlier.map(|route| route.time));
            }
            4..7 if !self.uploads.is_empty() => {
                let nth = self.below(self.uploads.len());
                let state = self.uploads.swap_remove(nth);
                self.fixture
                    .run(async |store| state.put(store).await)
                    .unwrap();
            }
            4..9 => self.uploads.push(self.fixture.blocks(group)),
            9 if self.below(3) == 0 => {
                self.fixture.last[group as usize] += 2;
                self.fixture.wall += SECOND;
                self.fixture.state(group);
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
                self.fixture.runner.objects().abandon();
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
            let (fixture, (group, leader)) = (&mut self.fixture, &mut self.leaders[nth]);
            let now = fixture.store.now() + 1;
            if let Poll::Ready(upto) = fixture.runner.poll(leader.as_mut(), now, fixture.wall) {
                fixture.expire(*group, upto.unwrap());
                drop(self.leaders.remove(nth));
                return;
            }
        }
    }
}

/// Returns the number of deleted objects. Fails with the first time that should be restorable but has no route.
fn run(seed: u64) -> Result<u64, String> {
    let policies = [
        Policy::Keep,
        Policy::Expire(8 * 3_600),
        Policy::Expire(5 * 86_400),
    ];
    let mut run = RandomCluster {
        fixture: FakeBackup::new(2),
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
            let horizon = (run.fixture.wall - seconds * SECOND).min(*newest);
            run.times.retain(|time| *time >= horizon);
        }
        let checked = if step % 80 == 0 { usize::MAX } else { 1 };
        for time in run.times.iter().take(checked) {
            let route = run.fixture.route(Some(*time));
            route.map_err(|error| format!("seed {seed}, step {step}: {error}"))?;
        }
    }
    Ok(run.fixture.runner.objects().tasks_done("delete"))
}

#[test]
fn every_kept_time_has_a_route_after_any_uploads_thinning_and_crashes() {
    let factor = std::env::var("QUORATE_SEEDS_FACTOR").map_or(1, |text| text.parse().unwrap());
    let deleted: u64 = (0..4 * factor).map(|seed| run(seed).unwrap()).sum();
    assert!(deleted > 66 * factor, "only {deleted} objects were removed");
}

//! Tests which requests are kept, and how their time is explained.

use super::timeline::{SPANS_MAX, TURNS_MAX};
use super::*;

const MILLISECOND: u64 = 1_000_000;

/// A clock that is fixed at one time. With `None`, the clock must not be read at all.
struct At(Option<u64>);

impl Clock for At {
    fn now(&self) -> Time {
        Time(self.0.expect("nobody reads this clock"))
    }

    fn wall(&self) -> u64 {
        self.now().0
    }
}

fn keeping(most: usize) -> SlowRequests {
    let mut slow = SlowRequests::default();
    slow.keep(most);
    slow
}

fn offer(slow: &mut SlowRequests, is_read: bool, began: u64, ended: u64) {
    let at = Time(began);
    let stamps = Stamps {
        began: at,
        arrived: at,
        received: at,
        decided: at,
        durable: at.plus(1),
        committed: if is_read { Time(0) } else { at.plus(1) },
        applied: Time(ended),
    };
    let answered = Answered::new(&RequestHead::default(), Index(1), stamps);
    slow.offer(ConnectionId(1), answered, Time(ended), String::new);
}

/// Records a turn of the event loop whose activities each take 1 ns, except for the background work.
fn turn(slow: &mut SlowRequests, began: u64, background: u64) {
    slow.has_polled(Time(began), Time(began));
    slow.has_received(&At(Some(began + 1)));
    for (end, activity) in (began + 2..).zip(&ACTIVITIES[1..5]) {
        slow.has_done(*activity, &At(Some(end)));
    }
    slow.has_done(Activity::Maintain, &At(Some(began + 5 + background)));
}

fn kept(slow: &mut SlowRequests, now: u64) -> Vec<SlowRequest> {
    let mut copy = Vec::new();
    slow.refresh(&mut copy, Time(now));
    copy
}

#[test]
fn switched_off_it_reads_no_clock_and_keeps_nothing() {
    let mut slow = SlowRequests::default();
    slow.has_received(&At(None));
    slow.has_done(Activity::Maintain, &At(None));
    offer(&mut slow, false, 1, 100);
    assert!(kept(&mut slow, 100).is_empty());
    assert_eq!(slow.wake_at(Time(u64::MAX), true), Time(u64::MAX));
}

#[test]
fn the_slowest_of_each_stall_stays_until_it_is_old() {
    let mut slow = keeping(2);
    for (began, ended) in [
        (10, 20),
        (100, 150),
        (90, 151),
        (120, 152),
        (200, 230),
        (300, 305),
    ] {
        offer(&mut slow, false, began, ended);
    }
    offer(&mut slow, true, 1, 1_000);
    let mut copy = Vec::new();
    let mut beginnings = |now| {
        slow.refresh(&mut copy, Time(now));
        Vec::from_iter(copy.iter().map(|one| one.began.0))
    };
    assert_eq!(beginnings(1_000), [90, 200, 1]);
    assert_eq!(beginnings(KEPT_NS + 200), [200, 1]);
}

#[test]
fn a_request_shows_the_background_work_that_delayed_it() {
    let mut slow = keeping(1);
    for began in (0..10_000).step_by(10) {
        turn(&mut slow, began, 0);
    }
    turn(&mut slow, 10_000, 5_000);
    offer(&mut slow, false, 1_000, 12_005);
    let [request] = &kept(&mut slow, 20_000)[..] else {
        panic!("one request is kept");
    };
    assert_eq!(request.activity_ns, [901, 901, 901, 901, 901, 2_000]);
    assert_eq!(
        (request.activities.len(), request.unrecorded_ns),
        (SPANS_MAX, 0)
    );
    assert_eq!(
        request.activities.last(),
        Some(&(Activity::Maintain, Time(10_005), Time(12_005)))
    );
    let stages = request.stages.iter().map(|(_, from, to)| to.since(*from));
    assert_eq!(stages.sum::<u64>(), 11_005);
}

#[test]
fn forgotten_turns_do_not_pass_for_idle_time() {
    let mut slow = keeping(1);
    let end = 10 * (TURNS_MAX as u64 + 100);
    (0..end)
        .step_by(10)
        .for_each(|began| turn(&mut slow, began, 0));
    offer(&mut slow, false, 1, end);
    assert_eq!(kept(&mut slow, end)[0].unrecorded_ns, 999);
}

/// A clock that is fixed at one time, together with the thread's processor time at that moment. Both are in
/// milliseconds.
struct Thread(u64, u64);

impl Clock for Thread {
    fn now(&self) -> Time {
        Time(self.0 * MILLISECOND)
    }

    fn wall(&self) -> u64 {
        self.now().0
    }

    fn thread_ns(&self) -> Option<u64> {
        Some(self.1 * MILLISECOND)
    }
}

#[test]
fn the_threads_own_time_tells_a_pause_from_a_long_activity() {
    for (worked_ms, cause) in [(2, Cause::Paused), (300, Cause::Busy(Activity::Reply))] {
        let mut slow = keeping(1);
        slow.has_polled(Time(10 * MILLISECOND), Time(10 * MILLISECOND));
        (ACTIVITIES[..4].iter()).for_each(|activity| slow.has_done(*activity, &Thread(10, 5)));
        let end = Thread(310, 5 + worked_ms);
        (ACTIVITIES[4..].iter()).for_each(|activity| slow.has_done(*activity, &end));
        offer(&mut slow, false, 10 * MILLISECOND, 310 * MILLISECOND);
        let request = kept(&mut slow, 400 * MILLISECOND).remove(0);
        let (worked, reply) = (worked_ms * MILLISECOND, Activity::Reply as usize);
        assert_eq!(
            (request.thread_ns, request.activity_ns[reply]),
            (Some(worked), worked)
        );
        assert_eq!(
            (request.absent_ns(), request.cause),
            (300 * MILLISECOND - worked, cause)
        );
    }
}

//! Checks request planning on arbitrary bytes, for a property test and a fuzz target.

use bytes::Bytes;
use net::tigerbeetle::Release;
use net::tigerbeetle::batches::Batches;
use net::tigerbeetle::older::Older;

use crate::service::coordinator::closing;
use crate::service::coordinator::plan::{self, Phase};
use crate::service::gateway::route::Ledgers;
use crate::service::gateway::shapes::shape_of;

/// Plans a request, and then merges the groups' answers, using the request's body in place of each
/// answer. The first byte is the operation. The second chooses the client's release and the number of
/// groups. Returns whether the request is accepted.
///
/// # Panics
/// If an event is lost or doubled, or a sub-request goes to a group that does not exist.
#[must_use]
pub fn check(bytes: &[u8]) -> bool {
    let [number, choice, body @ ..] = bytes else {
        return false;
    };
    let release = [Release::MAX, Release::OLDEST][usize::from(choice & 1)];
    let (groups, body) = (1 + u64::from(choice >> 1 & 3), Bytes::copy_from_slice(body));
    let (operation, body) = match Older::of(release, *number) {
        Some(older) => (older.present, older.request(body)),
        None => (*number, body),
    };
    let shape = shape_of(operation);
    let Some(shape) =
        shape.filter(|shape| plan::objection(operation, *shape, &body, groups).is_none())
    else {
        return false;
    };
    let directory = &ledger::directory::Directory::new(groups);
    let ledgers = Ledgers::local(directory);
    let (phase, planned) = plan::parts(operation, shape, &body, ledgers, 1);
    assert!(planned.iter().all(|ask| ask.group < groups));
    let answers = vec![body.clone(); planned.len()];
    let events = |body| {
        Batches::parse(body, shape.event_bytes)
            .expect("a list")
            .elements()
            .len()
            / shape.event_bytes
    };
    match phase {
        Phase::Spread(spread) => {
            let sent: usize = spread.parts.iter().map(|part| events(&part.body)).sum();
            let crossing: usize = spread
                .crossings
                .iter()
                .map(|chain| chain.events.len())
                .sum();
            assert_eq!(sent + crossing + spread.refusals().count(), events(&body));
            let _ = spread.join(&answers);
        }
        Phase::Read(reading) => drop(reading.join(&body, &answers, true)),
        Phase::Close(_) => {
            let closed = closing::until(operation, &body, 1);
            plan::filters(operation, shape, &closed, directory, Default::default());
        }
        _ => {}
    }
    true
}

#[test]
fn requests_of_all_operations_with_any_events_are_planned_or_refused() {
    let (mut random, mut accepted) = (1_u64, 0);
    let mut roll = || {
        random = xxhash_rust::xxh3::xxh3_64(&random.to_le_bytes());
        random as u8
    };
    for number in (0..=u8::MAX).cycle().take(30_000) {
        let (bytes, count) = (
            shape_of(number).map_or(128, |shape| shape.event_bytes),
            roll() % 5,
        );
        // Mostly zeros, as real events are.
        let body =
            (0..bytes * usize::from(count)).map(|_| if roll() < 40 { roll() % 8 } else { 0 });
        let mut body: Vec<u8> = body.collect();
        if roll() < 200 {
            net::tigerbeetle::batches::close(&mut body, 0, &[count.into()], bytes);
        }
        accepted += usize::from(check(&[&[number, roll()], &body[..]].concat()));
    }
    assert!(accepted > 300, "{accepted}");
}

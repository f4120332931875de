//! The restore point maker, which runs on the node that leads group 0.
//!
//! Each period it writes a *barrier* to each group that has changed. A barrier is a log entry that makes the group's
//! leader upload its log immediately, up to that entry. The barriers form a *draft* of a restore point, which is stored
//! once the store has every group's log up to its barrier. Writing barriers never waits for the store.
//!
//! - A restore point's time comes from the groups' states and never from the maker's clock, so a
//!   wrong clock cannot put a restore point into the future.
//! - A maker's restore points have strictly rising times. They are all later than the restore points that the store had
//!   when the maker started.
//! - Every barrier of a restore point has been found in the stored log, so a restore point never
//!   describes a log that has diverged from the stored one.
//! - Another node can request an immediate restore point by writing a barrier to group 0.
//! - The maker removes no old objects from the store until it has stored a restore point of its own.
//! - It scrubs the backup, and publishes no restore point that it knows to depend on a lost object.
//! - It removes the keys of erased attachments from the backup.
//! - The maker keeps nothing durable, and may be dropped at any point. Two makers at once only
//!   duplicate work, because each restore point is correct by itself.

mod barrier_writer;
mod damage;
mod holdings;
mod object;
mod pace;
mod publisher;
mod redactor;
mod report;
mod requests;
mod scrub;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::rc::Rc;

use bytes::Bytes;
use cold::offload::Policy;
use futures_lite::future::or;
use machine::Ask;
use machine::ownership::Split;

use self::barrier_writer::BarrierWriter;
use self::damage::Damage;
use self::holdings::Summary;
use self::redactor::Erased;
pub use self::report::{Obstacle, Report};
pub use self::requests::Requests;
use crate::catalog::newest_moment;
use crate::erasures::Erasure;
use crate::error::ObjectError;
use crate::moment::{Moment, Source, StoredMoment};
use crate::ownership::claim;
use crate::restorable::Restorable;
use crate::retention::{LeapWatch, extend_longest, thin_moments};
use crate::runner::{Port, Store};

const SECOND: u64 = 1_000_000_000;
/// The number of attempts for each request to the store. It is small, so that a failure is reported soon.
const ATTEMPTS: u32 = 3;

/// The connection to the groups' leaders. Reads must be linearizable. The answer is `None` if a
/// request failed, and a request that gets no answer is given up after ten seconds.
pub type Groups = Port<Ask, Option<Bytes>>;

/// The settings of the restore point maker.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// The cluster, as its restore points describe it.
    pub source: Source,
    /// The number of groups with which the cluster was formatted, at least 1.
    pub groups: u64,
    /// The nanoseconds between two restore points while the groups change.
    pub every: u64,
    /// The nanoseconds between two restore points under a sustained light load. It has no effect unless
    /// it is longer than `every`.
    pub light_every: u64,
    /// The age in nanoseconds that a group's newest stored snapshot may reach before a new one is due, if the group
    /// changes.
    pub state_every: u64,
    /// The retention of restore points.
    pub policy: Policy,
    /// The nanoseconds between two removals of old restore points, which is also the period of the scrub.
    pub thin_every: u64,
}

impl Settings {
    /// Returns the settings for a restore point every two seconds, which is kept indefinitely.
    #[must_use]
    pub const fn new(source: Source, groups: u64) -> Self {
        Self {
            source,
            groups,
            every: 2 * SECOND,
            light_every: 0,
            state_every: 3_600 * SECOND,
            policy: Policy::Keep,
            thin_every: 3_600 * SECOND,
        }
    }
}

/// A planned restore point. It is not published yet, because the store may still lack its log entries.
struct Draft {
    restore_point: Moment,
    /// For each group, the tag in the barrier's payload, by which the barrier is recognized in the
    /// stored log. It is 0 if an earlier maker wrote the barrier.
    tags: Vec<u64>,
    /// The restore point includes every change that was made before this monotonic time.
    complete_at: i128,
    /// The monotonic time at which the barriers were written.
    marked_at: u64,
}

/// The data that the parts of the maker share.
struct MakerState<'a> {
    store: Store,
    requests: Requests,
    machines: &'a dyn Restorable,
    settings: Settings,
    /// The splits that have created further groups since the cluster was formatted.
    splits: Vec<Split>,
    /// The drafts that wait for the store, oldest first.
    drafts: RefCell<VecDeque<Rc<Draft>>>,
    /// The time of the last restore point that this maker stored, unless it may have become unusable.
    published: Cell<Option<u64>>,
    /// For each group, a summary of what the store holds. It is `None` until the store has been examined.
    summaries: Vec<Cell<Option<Summary>>>,
    /// For each group, the index of the newest barrier that requested a snapshot.
    snapshots_at: Vec<Cell<u64>>,
    damage: Damage,
    /// The erasures that the groups have reported and that the store may lack.
    erasures: RefCell<Vec<Erasure>>,
    erased: Erased,
    /// The highest format level that a group has reported.
    level: Cell<u64>,
    report: &'a RefCell<Report>,
    on_report: &'a dyn Fn(&Report),
}

impl MakerState<'_> {
    fn report(&self, change: impl FnOnce(&mut Report)) {
        change(&mut self.report.borrow_mut());
        (self.on_report)(&self.report.borrow());
    }
}

/// Makes restore points until it is dropped, and passes every change of its status to `on_report`.
///
/// It writes nothing until it knows that the store is this cluster's.
pub async fn make_moments(
    store: &Store,
    groups: Groups,
    machines: &dyn Restorable,
    settings: Settings,
    on_report: impl Fn(&Report),
) -> Infallible {
    let (mut splits, report) = (Vec::new(), RefCell::default());
    loop {
        store.learn_splits(&splits);
        splits = make_until_split(
            store,
            groups.clone(),
            machines,
            settings,
            splits,
            &report,
            &on_report,
        )
        .await;
    }
}

/// Makes restore points for the cluster's original groups and for the groups that `splits` created. When a further
/// split happens, it returns the new list of all splits.
async fn make_until_split(
    store: &Store,
    groups: Groups,
    machines: &dyn Restorable,
    settings: Settings,
    splits: Vec<Split>,
    report: &RefCell<Report>,
    on_report: &dyn Fn(&Report),
) -> Vec<Split> {
    let count = settings.groups as usize + splits.len();
    let shared = MakerState {
        splits,
        store: store.with_attempts(ATTEMPTS),
        requests: Requests {
            groups,
            store: store.clone(),
        },
        machines,
        settings,
        drafts: RefCell::default(),
        published: Cell::new(None),
        summaries: vec![Cell::new(None); count],
        snapshots_at: vec![Cell::new(0); count],
        damage: Damage::default(),
        erasures: RefCell::default(),
        erased: Erased::default(),
        level: Cell::new(0),
        report,
        on_report,
    };
    let mut barrier_writer = BarrierWriter::new(&shared);
    while let Err(obstacle) = prepare(&shared, &mut barrier_writer).await {
        shared.report(|report| report.of_barriers = Some(obstacle));
        store.pause(settings.every.min(2 * SECOND)).await;
    }
    let leaps = LeapWatch::after(shared.report.borrow().newest, store.now());
    let maintenance = or(tend(&shared), or(scrub::run(&shared), damage::run(&shared)));
    let maintenance = or(maintenance, Box::pin(redactor::run(&shared)));
    // The publisher is polled after the barrier writer, so it sees a new draft in the same poll.
    or(barrier_writer.run(), async {
        match or(publisher::run(&shared, leaps), maintenance).await {}
    })
    .await
}

/// Takes ownership of the store, and lets the barrier writer continue from the newest restore point in it.
async fn prepare(
    shared: &MakerState<'_>,
    barrier_writer: &mut BarrierWriter<'_>,
) -> Result<(), Obstacle> {
    let MakerState {
        store, settings, ..
    } = shared;
    barrier_writer.read_all().await?;
    let claimed = claim(store, settings.source.cluster).await;
    claimed.map_err(|error| Obstacle::Store(error.to_string()))?;
    store.record_splits(&shared.splits).await?;
    if let Some(time) = newest_moment(store, u64::MAX).await? {
        let age = store.wall().saturating_sub(time);
        shared.report(|report| {
            report.inherit(i128::from(store.now()) - i128::from(age));
            report.newest = Some(time);
        });
        let restore_point = match StoredMoment::get(store, time).await {
            Err(error) if !error.is_loss() && !error.is_of_keys() => return Err(error.into()),
            restore_point => restore_point.ok(),
        };
        barrier_writer.continue_from(time, restore_point.as_ref());
    }
    Ok(())
}

async fn tend(shared: &MakerState<'_>) -> Infallible {
    loop {
        let Some(own) = shared.published.get() else {
            shared.store.pause(SECOND).await;
            continue;
        };
        let retained = retain(shared, own).await;
        shared.report(|report| report.thinning_error = retained.err());
        shared.store.pause(shared.settings.thin_every).await;
    }
}

/// Applies the retention policy, if the store still has the restore point that this maker stored with the time `own`.
/// That restore point proves that the store is this cluster's.
///
/// The cluster's number is no such proof, because a cluster that is formatted again keeps its number.
async fn retain(shared: &MakerState<'_>, own: u64) -> Result<(), ObjectError> {
    let (store, policy) = (&shared.store, shared.settings.policy);
    StoredMoment::get(store, own).await?;
    if let Policy::Lock(seconds) = policy {
        extend_longest(store, seconds).await?;
    }
    thin_moments(store, policy).await
}

//! Counts the requests of the maker and the uploader, and prices them as Amazon S3 Standard does.

use std::sync::Arc;

use backup::uploader::{Answer, Settings, Uploader};
use cold::chores::Plan;
use ledger::instruction::operation as op;
use shard::group::sealed_segments::History;
use shard::log_archive::merge::merge_segments;
use shard::log_archive::offload::Upload;
use shard::log_archive::orders::Order;

use super::cluster::{Cluster, Distant, SECOND};
use crate::backups::simulated_time::EPOCH;

const GROUPS: usize = 4;
/// The price in dollars of a thousand requests of each kind.
const PRICES: [(&str, f64); 5] = [
    ("create", 0.005),
    ("list", 0.005),
    ("get", 0.0004),
    ("head", 0.0004),
    ("delete", 0.0),
];

/// A cluster with a node's default settings, whose log goes through the real uploader.
struct Site {
    cluster: Cluster,
    uploader: Uploader<Distant>,
    /// For each group, the last index of the segment that is being uploaded.
    offered: [Option<u64>; GROUPS],
}

impl Site {
    fn new() -> Self {
        let (mut cluster, mut plan) = (Cluster::new(GROUPS as u64), Plan::usual());
        let shape = History::of(7);
        plan.merge_bytes = shape.file_bytes;
        plan.merge = Box::new(move |files| merge_segments(files, &shape));
        let mut uploader = Uploader::new(Distant::default(), Settings::new(plan));
        (cluster.store().latency, uploader.objects().latency) = (SECOND / 50, SECOND / 50);
        (cluster.settings.light_every, cluster.has_store_clock) = (10 * SECOND, true);
        cluster
            .run(async |store| backup::ownership::claim(store, 7).await)
            .unwrap();
        for (number, group) in (0..).zip(&cluster.groups) {
            group.borrow_mut().uploads = false;
            uploader.order(number, Order::KeepForBackup);
        }
        cluster.start_maker();
        let offered = [None; GROUPS];
        Self {
            cluster,
            uploader,
            offered,
        }
    }

    fn step(&mut self) {
        let (cluster, uploader) = (&mut self.cluster, &mut self.uploader);
        cluster.step(|_, _| {});
        let now = cluster.now;
        for (group, offered) in (0..).zip(&mut self.offered) {
            uploader.tend(group, (EPOCH + now) / SECOND);
            let sealed = || cluster.groups[group as usize].borrow().seal(group);
            if let Some((segment, file)) = offered.is_none().then(sealed).flatten() {
                let (first, last, contents) = (segment.first, segment.last, Arc::new(file));
                uploader.offer(Upload {
                    group,
                    first,
                    last,
                    contents,
                });
                *offered = Some(last);
            }
        }
        uploader.objects().now = now;
        std::mem::swap(&mut cluster.store().memory, &mut uploader.objects().memory);
        uploader.turn(now, EPOCH + now, 8 << 20, &mut || 0);
        std::mem::swap(&mut cluster.store().memory, &mut uploader.objects().memory);
        while let Some((group, Answer::Uploaded(result))) = uploader.next_answer() {
            assert!(result.receipt.is_some());
            let last = self.offered[group as usize].take().unwrap();
            cluster.groups[group as usize].borrow_mut().stored = last;
        }
    }

    /// Lets seconds pass, with two writes a second to each of the first `busy` groups. Returns the
    /// observed ages of the backup, sorted.
    fn pass(&mut self, seconds: u64, busy: usize) -> Vec<u64> {
        let (end, mut ages) = (self.cluster.now + seconds * SECOND, Vec::new());
        while self.cluster.now < end {
            if self.cluster.now.is_multiple_of(SECOND / 2) {
                (0..busy).for_each(|group| _ = self.cluster.write(group, 0));
                ages.push(self.cluster.age());
            }
            self.step();
        }
        ages.sort_unstable();
        ages
    }

    /// Simulates an hour. Returns the cost in dollars, extrapolated to 30 days, and the backup ages observed in that
    /// hour.
    #[expect(
        clippy::print_stdout,
        reason = "the manual takes its figures from this"
    )]
    fn price(&mut self, busy: usize) -> (f64, Vec<u64>) {
        self.pass(60, busy);
        let before = PRICES.map(|(kind, _)| self.cluster.memory().tasks_done(kind));
        let (ages, mut dollars) = (self.pass(3_600, busy), 0.0);
        for ((kind, price), before) in PRICES.into_iter().zip(before) {
            let count = self.cluster.memory().tasks_done(kind) - before;
            dollars += (count * 24 * 30) as f64 * price / 1_000.0;
            println!("{busy} busy groups: {count} requests to {kind} in an hour");
        }
        println!("{busy} busy groups: {dollars:.2} dollars in 30 days");
        (dollars, ages)
    }
}

#[test]
fn eight_transfers_a_second_in_four_groups_cost_under_sixteen_dollars_a_month() {
    let mut site = Site::new();
    let (dollars, ages) = site.price(GROUPS);
    assert!(dollars < 16.0, "{dollars}");
    assert!(ages[ages.len() / 2] < 6 * SECOND && ages[ages.len() - 1] < 12 * SECOND);
    assert!(site.uploader.counts().joined_segments > 1_000);
}

#[test]
fn an_idle_cluster_costs_under_a_dollar_a_month() {
    let (dollars, ages) = Site::new().price(0);
    assert!(
        dollars < 1.0 && ages[ages.len() - 1] < 3 * SECOND,
        "{dollars}"
    );
}

#[test]
fn a_load_that_pauses_or_is_heavy_does_not_wait_for_the_long_period() {
    let mut site = Site::new();
    for seconds in 60..64 {
        site.pass(seconds, GROUPS);
        site.pass(5, 0);
        assert!(site.cluster.age() < 3 * SECOND, "after {seconds} s");
    }
    let mut oldest = 0;
    for second in 0..60_u64 {
        // Use hashes as the payload, so that it cannot be compressed.
        let hashes =
            (0..1_000).map(|nth| cold::name::ContentHash::of(&(second << 32 | nth).to_le_bytes()));
        let bulk = Vec::from_iter(hashes.flat_map(|hash| hash.0));
        let mut group = site.cluster.groups[0].borrow_mut();
        group.apply(0, op::PULSE, &[]);
        group.log.last_mut().unwrap().1 = bulk;
        drop(group);
        let ages = site.pass(1, 1);
        oldest = oldest.max(ages[1] * u64::from(second > 12));
    }
    assert!(oldest < 3 * SECOND, "{oldest}");
}

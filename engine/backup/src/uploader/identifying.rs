//! Starts the uploader's checks of the store's identity, and reports their results to the cores.

use cold::store::ObjectStore;
use shard::log_archive::orders::Event;

use super::{Answer, Uploader};

impl<S: ObjectStore> Uploader<S> {
    pub(super) fn identify(&mut self, now: u64) {
        for (group, origin, is_surveyed) in std::mem::take(&mut self.identifications) {
            self.standings.entry(group).or_default();
            let has_news = match group {
                0 => self.expectation.set_timeline(origin, is_surveyed, now),
                _ => self.expectation.adopt_origin(origin),
            };
            if has_news || self.expectation.is_check_due(now) {
                self.guard().check_now();
            }
        }
    }

    /// Sends the store's status to each core that has requested it, unless that core already has the current status.
    pub(super) fn report_standing(&mut self, now: u64) {
        let mut standing = self.expectation.standing(now);
        standing.chores_every = self.maintenance_every;
        for (group, reported) in self
            .standings
            .iter_mut()
            .filter(|(_, reported)| **reported != standing)
        {
            reported.clone_from(&standing);
            let event = Event::Identified(standing.clone());
            self.answers.push_back((*group, Answer::Event(event)));
        }
    }
}

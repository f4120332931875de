//! Divides a limited resource, such as memory or connections, among the holders of certificates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use net::tls::name::{Holder, Label};

use crate::problem::{BUSY, Problem};

/// A limited resource. One party (certificate holder) gets at most half, so that it cannot starve the others. Without
/// TLS callers cannot be told apart, and any caller may take the whole budget.
#[derive(Debug)]
pub(crate) struct Budget {
    /// The error text for a request that is refused because the budget is used up.
    refusal: &'static str,
    total: usize,
    taken: Mutex<Taken>,
}

/// A party among which a budget is divided. Each client is one party, and all other certificate holders together form
/// one more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Party {
    Client(Label),
    Others,
}

/// A place that a write must reach before it is answered. The write may have to wait for that place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Destination {
    Group(u64),
    /// Another region, by its cluster's number.
    Region(u64),
    /// The extra copies that the request's options demand: more than a quorum, or a copy on a certain node.
    Copies(u32, u32),
}

pub(crate) type Destinations = BTreeSet<Destination>;

#[derive(Debug, Default)]
struct Taken {
    by_all: usize,
    by_party: BTreeMap<Party, usize>,
    by_destinations: BTreeMap<(Option<Party>, Destinations), usize>,
}

/// A reserved part of a budget. Dropping it returns that part to the budget.
#[derive(Debug)]
pub(crate) struct Share {
    budget: Arc<Budget>,
    party: Option<Party>,
    destinations: Option<(Option<Party>, Destinations)>,
    amount: usize,
}

impl Budget {
    pub(crate) fn new(total: usize, refusal: &'static str) -> Arc<Self> {
        Arc::new(Self {
            refusal,
            total,
            taken: Mutex::default(),
        })
    }

    pub(crate) fn take(
        self: &Arc<Self>,
        holder: Option<Holder>,
        amount: usize,
    ) -> Result<Share, Problem> {
        self.take_for(holder, amount, None)
    }

    /// Reserves a share for a write.
    ///
    /// The writes of one party to one set of destinations may together hold no more than remains free, both in the
    /// whole budget and in the party's half. Stalled writes therefore leave room for other destinations and other
    /// parties.
    pub(crate) fn take_for(
        self: &Arc<Self>,
        holder: Option<Holder>,
        amount: usize,
        destinations: Option<Destinations>,
    ) -> Result<Share, Problem> {
        let party = holder.map(|holder| match holder {
            Holder::Client(name) => Party::Client(name),
            _ => Party::Others,
        });
        let mut share = Share {
            budget: Arc::clone(self),
            party,
            destinations: destinations.map(|all| (party, all)),
            amount: 0,
        };
        share.add(amount).map(|()| share)
    }

    fn taken(&self) -> MutexGuard<'_, Taken> {
        // No code that may panic runs under this lock.
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Share {
    pub(crate) const fn amount(&self) -> usize {
        self.amount
    }

    /// Raises the share to this amount, unless it is that large already.
    pub(crate) fn grow_to(&mut self, amount: usize) -> Result<(), Problem> {
        match amount.saturating_sub(self.amount) {
            0 => Ok(()),
            more => self.add(more),
        }
    }

    /// Reduces the share to this amount, and returns the rest to the budget.
    pub(crate) fn shrink_to(&mut self, amount: usize) {
        let less = self.amount.saturating_sub(amount);
        let mut taken = self.budget.taken();
        taken.by_all -= less;
        give_back(&mut taken.by_party, self.party.as_ref(), less);
        give_back(&mut taken.by_destinations, self.destinations.as_ref(), less);
        self.amount -= less;
        #[cfg(test)]
        TAKEN_FROM_ALL.fetch_sub(less, std::sync::atomic::Ordering::SeqCst);
    }

    fn add(&mut self, more: usize) -> Result<(), Problem> {
        let (budget, mut taken) = (&self.budget, self.budget.taken());
        let own = (self.party).map(|party| taken.by_party.get(&party).unwrap_or(&0) + more);
        let alike = (self.destinations.as_ref())
            .map(|all| taken.by_destinations.get(all).unwrap_or(&0) + more);
        if taken.by_all + more + alike.unwrap_or(0) > budget.total
            || own.is_some_and(|own| own + alike.unwrap_or(0) > budget.total / 2)
        {
            return Err(BUSY.because(format!("{}; repeat the request later", budget.refusal)));
        }
        taken.by_all += more;
        add_to(&mut taken.by_party, self.party.as_ref(), more);
        add_to(&mut taken.by_destinations, self.destinations.as_ref(), more);
        self.amount += more;
        #[cfg(test)]
        TAKEN_FROM_ALL.fetch_add(more, std::sync::atomic::Ordering::SeqCst);
        Ok(())
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

fn add_to<K: Ord + Clone>(sums: &mut BTreeMap<K, usize>, key: Option<&K>, amount: usize) {
    let Some(key) = key else { return };
    match sums.get_mut(key) {
        Some(sum) => *sum += amount,
        None => _ = sums.insert(key.clone(), amount),
    }
}

fn give_back<K: Ord>(sums: &mut BTreeMap<K, usize>, key: Option<&K>, amount: usize) {
    let Some(key) = key else { return };
    match sums.get_mut(key) {
        Some(sum) if *sum > amount => *sum -= amount,
        _ => _ = sums.remove(key),
    }
}

/// The sum of all shares in the process. Tests compare it with the memory that is really allocated.
#[cfg(test)]
pub(crate) static TAKEN_FROM_ALL: std::sync::atomic::AtomicUsize =
    std::sync::atomic::AtomicUsize::new(0);

#[test]
fn a_share_grows_within_its_holders_half_and_shrinks() {
    let budget = Budget::new(10, "it is full");
    let client = Label::new("app").map(Holder::Client);
    let mut share = budget.take(client, 2).expect("it is empty");
    assert!(share.grow_to(6).is_err() && share.amount() == 2);
    assert!(share.grow_to(5).is_ok() && budget.take(client, 1).is_err());
    share.shrink_to(1);
    assert!(budget.take(client, 4).is_ok() && budget.take(client, 5).is_err());
}

#[test]
fn a_client_gets_half_and_so_do_all_auditors_together() {
    let name = |text| Label::new(text).expect("it is a name");
    let (client, auditor) = (
        |text| Some(Holder::Client(name(text))),
        |text| Some(Holder::Auditor(name(text))),
    );
    let budget = Budget::new(10, "it is full");
    let first = budget.take(auditor("a"), 5).expect("half is free");
    assert!(budget.take(auditor("b"), 1).is_err());
    let second = budget.take(client("a"), 5).expect("the other half is free");
    assert!(budget.take(client("b"), 1).is_err() && budget.take(None, 1).is_err());
    drop(first);
    assert!(budget.take(client("a"), 1).is_err() && budget.take(client("b"), 5).is_ok());
    drop(second);
    assert!(budget.taken().by_party.is_empty() && budget.take(None, 10).is_ok());
}

#[test]
fn writes_that_wait_leave_room_for_other_destinations() {
    let budget = Budget::new(1_000, "it is full");
    let fill = |groups: &[u64]| {
        let destinations = Destinations::from_iter(groups.iter().copied().map(Destination::Group));
        Vec::from_iter(std::iter::from_fn(|| {
            budget.take_for(None, 1, Some(destinations.clone())).ok()
        }))
    };
    let waiting = [fill(&[2]), fill(&[1, 2]), fill(&[1])];
    assert_eq!(waiting.each_ref().map(Vec::len), [500, 250, 125]);
    drop(waiting);
    assert!(budget.taken().by_destinations.is_empty());
}

#[test]
fn writes_that_wait_leave_room_for_other_clients_in_the_same_group() {
    let budget = Budget::new(1_000, "it is full");
    let fill = |name| {
        let client = Label::new(name).map(Holder::Client);
        let group = || Some(Destinations::from([Destination::Group(0)]));
        Vec::from_iter(std::iter::from_fn(|| {
            budget.take_for(client, 1, group()).ok()
        }))
    };
    assert_eq!(
        ["app", "shop"].map(fill).each_ref().map(Vec::len),
        [250, 250]
    );
}

#[test]
fn a_client_whose_writes_wait_for_one_group_can_still_write_to_another() {
    let (budget, client) = (
        Budget::new(1_000, "it is full"),
        Label::new("app").map(Holder::Client),
    );
    let take = |group| {
        budget.take_for(
            client,
            1,
            Some(Destinations::from([Destination::Group(group)])),
        )
    };
    let waiting = Vec::from_iter(std::iter::from_fn(|| take(1).ok()));
    assert!(!waiting.is_empty() && take(2).is_ok());
}

//! Divides a limited resource, such as memory or connections, among the holders of certificates.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use net::tls::name::{Holder, Label};

use crate::problem::{BUSY, Problem};

/// A resource of which one party gets at most half, so that it cannot shut the others out. Without
/// TLS there are no parties, and anybody may take all.
#[derive(Debug)]
pub(crate) struct Budget {
    /// The explanation for a request that gets no share.
    refusal: &'static str,
    total: usize,
    taken: Mutex<Taken>,
}

/// One client, or all holders of other certificates together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Party {
    Client(Label),
    Others,
}

#[derive(Debug, Default)]
struct Taken {
    by_all: usize,
    by_party: BTreeMap<Party, usize>,
}

/// A part of a budget, which is returned when it is dropped.
#[derive(Debug)]
pub(crate) struct Share {
    budget: Arc<Budget>,
    party: Option<Party>,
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
        let party = holder.map(|holder| match holder {
            Holder::Client(name) => Party::Client(name),
            _ => Party::Others,
        });
        let mut taken = self.taken();
        let own = party.map(|party| taken.by_party.get(&party).copied().unwrap_or(0) + amount);
        if taken.by_all + amount > self.total || own.is_some_and(|own| own > self.total / 2) {
            return Err(BUSY.because(format!("{}; repeat the request later", self.refusal)));
        }
        taken.by_all += amount;
        taken.by_party.extend(party.zip(own));
        Ok(Share {
            budget: Arc::clone(self),
            party,
            amount,
        })
    }

    fn taken(&self) -> MutexGuard<'_, Taken> {
        // No code that may panic runs under this lock.
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut taken = self.budget.taken();
        taken.by_all -= self.amount;
        if let Some(party) = self.party {
            let rest = taken.by_party.remove(&party).unwrap_or(0) - self.amount;
            taken.by_party.extend((rest > 0).then_some((party, rest)));
        }
    }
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

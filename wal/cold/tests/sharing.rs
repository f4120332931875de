//! A helper that lets several concurrent tiers share one in-memory store.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use cold::jobs::publish::Change;
use cold::manifest::Manifest;
use cold::store::memory::{Faults, Memory};
use cold::store::{Busy, Ended, ObjectStore, Task};

use crate::driving::Driven;

/// One writer's handle to the shared store. It receives only the results of its own tasks.
#[derive(Clone)]
pub(crate) struct SharedStore {
    pub(crate) who: u64,
    pub(crate) store: Rc<RefCell<Memory>>,
    pub(crate) received: Rc<RefCell<BTreeMap<u64, Vec<Ended>>>>,
}

const WHO: u32 = 48;

impl SharedStore {
    pub(crate) fn new(store: Memory) -> Self {
        Self {
            who: 0,
            store: Rc::new(RefCell::new(store)),
            received: Rc::default(),
        }
    }

    pub(crate) fn for_writer(&self, who: u64) -> Self {
        Self {
            who,
            ..self.clone()
        }
    }
}

impl ObjectStore for SharedStore {
    fn submit(&mut self, token: u64, task: Task) -> Result<(), Busy> {
        self.store
            .borrow_mut()
            .submit(self.who << WHO | token, task)
    }

    fn poll(&mut self, ended: &mut Vec<Ended>) {
        let mut all = Vec::new();
        self.store.borrow_mut().poll(&mut all);
        let mut received = self.received.borrow_mut();
        for mut one in all {
            let who = one.token >> WHO;
            one.token &= (1 << WHO) - 1;
            received.entry(who).or_default().push(one);
        }
        ended.append(received.entry(self.who).or_default());
    }
}

/// Turns off the store's faults and returns the newest manifest.
pub(crate) fn newest(store: &Rc<RefCell<Memory>>) -> Manifest {
    store.borrow_mut().set_faults(Faults::default());
    let shared = SharedStore {
        who: 99,
        store: Rc::clone(store),
        received: Rc::default(),
    };
    let mut driven = Driven::new(shared, false, 1);
    driven.publish(Change::Read).expect("the manifest reads")
}

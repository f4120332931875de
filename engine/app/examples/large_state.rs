//! A state that is too large to be serialized on its core: pages that snapshots share, and a running digest.

use std::io::{self, Read};
use std::sync::Arc;

use quorate_app::{App, Context, Finding, Snapshot, State, TestKit, Unavailable, View};
use rkyv::Archived;

const PAGE_ROWS: usize = 4_096;

/// The points of accounts that are numbered from 0. A page is copied on write while a snapshot shares it.
#[derive(Default)]
pub(crate) struct Points {
    pages: Vec<Arc<[u64; PAGE_ROWS]>>,
    /// The sum of all points, each multiplied by a weight that depends on its account.
    digest: u128,
}

impl Points {
    fn add(&mut self, account: usize, points: u64) -> u64 {
        while self.pages.len() <= account / PAGE_ROWS {
            self.pages.push(Arc::new([0; PAGE_ROWS]));
        }
        let row = &mut Arc::make_mut(&mut self.pages[account / PAGE_ROWS])[account % PAGE_ROWS];
        let added = points.min(u64::MAX - *row);
        *row += added;
        let weight = (2 * account as u128 + 1).wrapping_pow(65_537);
        self.digest = self.digest.wrapping_add(weight.wrapping_mul(added.into()));
        *row
    }
}

impl State for Points {
    fn snapshot(&self) -> Snapshot {
        let pages = self.pages.clone();
        Snapshot::written_by(move |out| {
            out.write_all(&((pages.len() * PAGE_ROWS) as u64).to_le_bytes())?;
            let mut rows = pages.iter().flat_map(|page| page.iter());
            rows.try_for_each(|points| out.write_all(&points.to_le_bytes()))
        })
    }

    fn restore(snapshot: &mut dyn Read) -> io::Result<Self> {
        let (mut state, mut bytes) = (Self::default(), [0; 8]);
        snapshot.read_exact(&mut bytes)?;
        for account in 0..u64::from_le_bytes(bytes) as usize {
            snapshot.read_exact(&mut bytes)?;
            state.add(account, u64::from_le_bytes(bytes));
        }
        Ok(state)
    }

    fn digest(&self) -> u128 {
        self.digest
    }
}

impl App for Points {
    const NAME: &'static str = "points";
    const VERSION: u32 = 1;
    type Command = (u32, u64);
    type Reply = u64;
    type Query = u32;
    type Answer = u64;
    type Record = ();

    fn check(command: &Archived<(u32, u64)>) -> Result<(), &'static str> {
        let is_account = command.0.to_native() < 100_000_000;
        is_account.then_some(()).ok_or("there is no such account")
    }

    fn apply(&mut self, _: &mut Context<'_, Self>, command: &Archived<(u32, u64)>) -> u64 {
        self.add(command.0.to_native() as usize, command.1.to_native())
    }

    fn query(&self, _: &View<'_, Self>, account: &Archived<u32>) -> Result<u64, Unavailable> {
        let account = account.to_native() as usize;
        let page = self.pages.get(account / PAGE_ROWS);
        Ok(page.map_or(0, |page| page[account % PAGE_ROWS]))
    }
}

pub(crate) fn main() -> Result<(), Finding> {
    let mut kit = TestKit::<Points>::new(1);
    for round in 0..60 {
        kit.submit((round % 20 * 2_000, 5))?;
    }
    assert_eq!(kit.query(38_000)?, 15);
    kit.finish()?;
    Ok(())
}

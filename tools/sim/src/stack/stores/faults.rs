//! The faults of a world whose store loses objects. The seed enables some of the kinds in [`Loss`], in
//! addition to the usual kinds that the world allows.

use machine::old_history::INDEX_FILES;

use super::{STEP_NS, StoreRun, VOLUME_ROWS};
use crate::chance::Chance;
use crate::faults::Kind;
use crate::object_store::{SimObjectStore, file_of};
use crate::plan::Plan;
use crate::stack::{MILLISECOND, SECOND};
use crate::verdict::Broken;

/// A fault that destroys or hides a copy of old history.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Loss {
    Lose,
    Damage,
    Swap,
    Hide,
    /// All objects are hidden at once. The store keeps the objects that are written meanwhile.
    HideAll,
    Unmount,
    /// A file of old history on a node's disk is damaged or removed.
    OnDisk,
}

const LOSSES: [(Loss, &str); 7] = [
    (Loss::Lose, "object-lost"),
    (Loss::Damage, "object-damaged"),
    (Loss::Swap, "objects-swapped"),
    (Loss::Hide, "object-hidden"),
    (Loss::HideAll, "all-objects-hidden"),
    (Loss::Unmount, "store-unmounted"),
    (Loss::OnDisk, "old-file-damaged"),
];

pub(super) struct Faults {
    losses: Vec<(Loss, &'static str)>,
    /// The mean time between two faults.
    gap_ns: u64,
    /// True if faults may destroy the store's copy of a chapter that is on no disk. Without this, most
    /// runs lose no row.
    takes_last_copies: bool,
    /// The scheduled ends of object store faults. An entry without a kind makes hidden objects
    /// visible again.
    ends: Vec<(u64, SimObjectStore, Option<Kind>)>,
    /// True if a fault may have delayed a node between reading the store's copy of a file and removing
    /// its local copy.
    pub(super) has_delayed: bool,
    /// True if nodes may have written to a store whose objects were all hidden.
    pub(super) has_hidden_all: bool,
    is_on: bool,
}

impl Faults {
    pub(super) fn new(plan: &Plan) -> Self {
        let mut chance = Chance::named(plan.seed, "losses");
        let is_on = |(loss, _): &(Loss, _)| match loss {
            _ if plan.asked.faults.is_empty() => false,
            Loss::OnDisk => super::disk_scrub_rate(plan) > 0,
            Loss::HideAll | Loss::Unmount => chance.permille(250),
            _ => chance.permille(500),
        };
        Self {
            losses: LOSSES.into_iter().filter(is_on).collect(),
            gap_ns: chance.magnitude(300 * MILLISECOND, 2 * SECOND),
            takes_last_copies: chance.permille(400),
            ends: Vec::new(),
            has_delayed: false,
            has_hidden_all: false,
            is_on: false,
        }
    }
}

impl StoreRun<'_> {
    /// Lets faults strike, and sends enough transfers for more old history to leave the disks.
    pub(super) fn begin_faults(&mut self) {
        (self.faults.is_on, self.world.is_calm) = (true, false);
        self.load.add(self.chance.between(1, 2) * VOLUME_ROWS);
    }

    /// Ends all faults. Data that the faults have destroyed is not brought back.
    pub(super) fn end_faults(&mut self) -> Result<(), Broken> {
        if !std::mem::take(&mut self.faults.is_on) {
            return Ok(());
        }
        self.heal_stores(u64::MAX);
        self.world.calm()
    }

    fn heal_stores(&mut self, now: u64) {
        for (_, store, kind) in self.faults.ends.extract_if(.., |(at, ..)| *at <= now) {
            match kind {
                Some(kind) => store.heal(kind),
                None => store.reveal(),
            }
        }
    }

    pub(super) fn step_faults(&mut self) {
        self.heal_stores(self.world.now);
        if !self.faults.is_on || self.chance.below(self.faults.gap_ns) >= STEP_NS {
            return;
        }
        // Each fault has its own random stream, so that omitting one fault does not change the others.
        let (number, world) = (self.world.struck, &mut *self.world);
        world.struck += 1;
        world.random = Chance::named(world.plan.seed.wrapping_add(number << 32), "faults");
        let only = world.plan.asked.only_faults.as_ref();
        if only.is_some_and(|only| !only.contains(&number)) {
            return;
        }
        if !self.faults.losses.is_empty() && world.random.permille(650) {
            let (loss, name) = world.random.pick(&self.faults.losses);
            if self.strike(loss).is_some() {
                self.world.note_action(0, name);
            }
        } else if !world.plan.swarm.kinds.is_empty() {
            let kind = world.random.pick(&world.plan.swarm.kinds);
            self.inject(kind);
        }
    }

    fn inject(&mut self, kind: Kind) {
        self.faults.has_delayed |= kind.is_of_store() || kind == Kind::Pause;
        if kind.is_of_store() {
            self.store.strike(kind, self.world.random.roll());
            self.end_later(Some(kind));
            self.world.note_action(0, kind.name());
        } else if self.world.inject(kind) {
            *self.world.faults.entry(kind.name()).or_default() += 1;
            if kind == Kind::EmptyDisk {
                self.copies.forget_disks(self.world);
            }
        }
    }

    fn end_later(&mut self, kind: Option<Kind>) {
        let end = self.world.now + self.world.random.magnitude(STEP_NS, 8 * SECOND);
        self.faults.ends.push((end, self.store.clone(), kind));
    }

    /// Injects a loss. Returns `None` if there is nothing to which it applies.
    fn strike(&mut self, loss: Loss) -> Option<()> {
        self.copies.note_stored(&self.store);
        match loss {
            Loss::Lose => self.store.clone().lose(&self.victim()?),
            Loss::Damage => {
                let (name, random) = (self.victim()?, &mut self.world.random);
                self.store.damage(&name, |bytes| spoil(bytes, random));
            }
            Loss::Swap => self.store.clone().swap(&self.victim()?, &self.victim()?),
            Loss::Hide => {
                self.store.clone().hide(&self.victim()?);
                self.end_later(None);
            }
            // Until a store has an identity, no node can tell an unmounted share from a new, empty folder.
            Loss::HideAll | Loss::Unmount if !self.store.has_identity() => return None,
            Loss::HideAll => {
                self.store.hide_all();
                self.faults.has_hidden_all = true;
                self.end_later(None);
            }
            Loss::Unmount => {
                self.store.unmount();
                self.end_later(None);
            }
            Loss::OnDisk => self.damage_file()?,
        }
        Some(())
    }

    /// Chooses an object of old history.
    fn victim(&mut self) -> Option<String> {
        let takes_any = self.faults.takes_last_copies && self.world.random.permille(500);
        let mut names = self.store.old_objects();
        names.retain(|name| {
            let is_spare =
                |file: (u64, u64)| file.1 >= INDEX_FILES || self.copies.is_on_a_disk(file);
            takes_any || file_of(name).is_some_and(is_spare)
        });
        (!names.is_empty()).then(|| names.swap_remove(self.world.random.place(names.len())))
    }

    fn damage_file(&mut self) -> Option<()> {
        let (nodes, random) = (&self.world.nodes, &mut self.world.random);
        let node = &nodes[random.place(nodes.len())];
        let (disk, stored) = (
            &node.stores[random.place(node.stores.len())],
            self.store.readable(),
        );
        let mut files = disk.retired();
        files.retain(|(name, _)| {
            self.faults.takes_last_copies
                || self.copies.is_among((name.group, name.number), &stored)
        });
        let (name, _) = (!files.is_empty()).then(|| random.pick(&files))?;
        match random.permille(500) {
            true => disk.edit(name, |bytes| spoil(bytes, random)),
            false => disk.lose(name),
        };
        self.copies.note_damage(node.number, name);
        Some(())
    }
}

/// Flips a bit, or cuts the end off.
fn spoil(bytes: &mut Vec<u8>, random: &mut Chance) {
    let at = random.place(bytes.len().max(1));
    match bytes.get_mut(at) {
        Some(byte) if random.permille(700) => *byte ^= 1 << random.below(8),
        _ => bytes.truncate(at),
    }
}

//! Integration tests that run small clusters of shards on one thread, in virtual time, with
//! simulated disks and a simulated network.

#[path = "main/accepted_loss.rs"]
mod accepted_loss;
#[path = "main/backfill.rs"]
mod backfill;
#[path = "main/backup.rs"]
mod backup;
#[path = "main/causes.rs"]
mod causes;
#[path = "main/chapter_scrub.rs"]
mod chapter_scrub;
#[path = "main/clocks.rs"]
mod clocks;
#[path = "main/corruption_snapshot.rs"]
mod corruption_snapshot;
#[path = "main/crashes.rs"]
mod crashes;
#[path = "main/cut_off.rs"]
mod cut_off;
#[path = "main/damage.rs"]
mod damage;
#[path = "main/demands.rs"]
mod demands;
#[path = "main/digests.rs"]
mod digests;
#[path = "main/disks.rs"]
mod disks;
#[path = "main/encryption.rs"]
mod encryption;
#[path = "main/every_crash.rs"]
mod every_crash;
#[path = "main/every_region.rs"]
mod every_region;
#[path = "main/failing_leaders.rs"]
mod failing_leaders;
#[path = "main/formats.rs"]
mod formats;
#[path = "main/foundings.rs"]
mod foundings;
#[path = "main/fuzz.rs"]
mod fuzz;
#[path = "main/gap_repair.rs"]
mod gap_repair;
#[path = "main/histories.rs"]
mod histories;
#[path = "main/idle.rs"]
mod idle;
#[path = "main/isolation.rs"]
mod isolation;
#[path = "main/laggards.rs"]
mod laggards;
#[path = "main/leadership.rs"]
mod leadership;
#[path = "main/levels.rs"]
mod levels;
#[path = "main/moved_folders.rs"]
mod moved_folders;
#[path = "main/overtaken.rs"]
mod overtaken;
#[path = "main/reads.rs"]
mod reads;
#[path = "main/refusals.rs"]
mod refusals;
#[path = "main/relocation.rs"]
mod relocation;
#[path = "main/repairing.rs"]
mod repairing;
#[path = "main/replays.rs"]
mod replays;
#[path = "main/replication.rs"]
mod replication;
#[path = "main/restarts.rs"]
mod restarts;
#[path = "main/sealed_segments.rs"]
mod sealed_segments;
#[path = "main/snapshots.rs"]
mod snapshots;
#[path = "main/spares.rs"]
mod spares;
#[path = "main/superseded.rs"]
mod superseded;
#[path = "main/tally.rs"]
mod tally;
#[path = "main/object_store.rs"]
mod vault;
#[path = "main/wire.rs"]
mod wire;
#[path = "main/world.rs"]
mod world;

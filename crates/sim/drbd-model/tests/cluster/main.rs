//! Runs the leader's real stages and the fleet under seeded faults. There is no raft: every
//! transaction commits at once, and reaches the nodes late.
//!
//! `DRBD_SEEDS=n DRBD_SEED=first` selects other seeds, and `DRBD_SHOW=1` prints every event.

mod cases;
mod ending;
mod faults;
mod growth;
mod hosts;
mod image_volumes;
mod older_disks;
mod operator;
mod world;

use std::ops::Range;

use drbd_model::Violation;

use crate::world::{Marks, World};

/// What the soak must reach.
const EXPECTED_MARKS: [&str; 15] = [
    "a disk is restored from a snapshot",
    "a frozen primary reconnects",
    "a frozen primary steps down",
    "a resync ends on its target",
    "a standby disconnects without force",
    "a primary loses its disk",
    "a standby loses its disk",
    "a comparison finds differences",
    "a conversion is canceled",
    "a replication group is adopted",
    "a replication group grows",
    "the roles are exchanged",
    "the standby is replaced",
    "the standby takes over",
    "a volume becomes local",
];

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

fn seeds(count: u64) -> Range<u64> {
    let first = variable("DRBD_SEED").unwrap_or(0);
    first..first + variable("DRBD_SEEDS").unwrap_or(count)
}

fn run(seed: u64) -> Result<Marks, Violation> {
    let mut world = World::new(seed, None, variable("DRBD_SHOW").is_some());
    world.endure_faults()?;
    world.recover()?;
    world.lose_a_node()?;
    Ok(world.marks)
}

/// Runs the seeds, and returns what they have reached.
fn check(seeds: Range<u64>) -> Marks {
    let (mut marks, mut failures) = (Marks::new(), Vec::new());
    for seed in seeds {
        match run(seed) {
            Ok(reached) => marks.extend(reached),
            Err(Violation { rule, text }) => {
                println!("seed {seed}: {rule}: {text}");
                failures.push(seed);
            }
        }
    }
    assert!(failures.is_empty(), "these seeds fail: {failures:?}");
    marks
}

#[test]
fn keeps_every_acknowledged_write_and_recovers() {
    check(seeds(8));
}

#[test]
#[ignore = "soak: takes minutes"]
fn keeps_every_acknowledged_write_in_many_runs() {
    let marks = check(seeds(600));
    let missed = EXPECTED_MARKS.iter().filter(|mark| !marks.contains(*mark));
    assert_eq!(missed.collect::<Vec<_>>(), Vec::<&&str>::new());
}

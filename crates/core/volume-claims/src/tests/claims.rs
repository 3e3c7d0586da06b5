//! The life of a claim, and the protection of its data.

use super::*;

#[test]
fn a_volume_must_exist_once_a_task_has_had_it() {
    let mut world = Pinning::new();
    let db = world.service("db", 1, &["data", "cache,pin=false"]);
    let first = world.place(db, 1, 2, TaskState::Assigned);
    assert_eq!(must_exist(&world.state, &first), [""; 0]);
    let second = world.run(db, 1, 2);
    assert_eq!(must_exist(&world.state, &second), ["data"]);
    assert_eq!(pinned_volume(&world.state, &second).unwrap(), "data");
}

#[test]
fn a_claim_is_released_only_if_no_task_can_have_written() {
    let mut world = Pinning::new();
    let web = world.service("web", 2, &["data,copies=one"]);
    let [first, second] = [1, 2].map(|slot| world.place(web, slot, 2, TaskState::Assigned));
    world.end(&first, TaskState::Rejected);
    assert_eq!(world.slots("data"), [1]);
    world.end(&second, TaskState::Rejected);
    assert_eq!(world.slots("data"), [0_u64; 0]);

    let task = world.run(web, 1, 3);
    world.end(&task, TaskState::Shutdown);
    assert_eq!(world.required(web, 2), Some(nodes([3])));
}

#[test]
fn a_successor_waits_for_the_end_of_a_task_that_shares_its_copy() {
    for (text, waits) in [("v,copies=one", true), ("v", true), ("v,copies=per-node", false)] {
        let mut world = Pinning::new();
        let web = world.service("web", 2, &[text]);
        let task = world.run(web, 2, 1);
        let blocks = |world: &Pinning, task: &Task, mount| {
            blocks_successor(&world.state, task, &spec("web", 2, &[mount]))
        };
        assert_eq!(blocks(&world, &task, text), waits, "{text}");
        assert!(!blocks(&world, &task, "other"));
        let ended = world.end(&task, TaskState::Shutdown);
        assert!(!blocks(&world, &ended, text));
    }
}

#[test]
fn a_replica_that_fails_over_does_not_take_a_single_copy_along() {
    let mut world = Pinning::new();
    let db = world.service("db", 1, &["data,copies=one"]);
    let task = world.run(db, 1, 1);
    world.end(&task, TaskState::Shutdown);
    let older = world.service("older", 2, &["data,copies=per-node"]);
    world.run(older, 1, 2);
    world.run(older, 2, 3);
    assert_eq!(world.required(db, 1), Some(nodes([1])));
}

#[test]
fn claims_of_further_replicas_end_only_where_they_name_the_single_copy() {
    let mut world = Pinning::new();
    let web = world.service("web", 3, &["v,copies=per-node"]);
    let old = [(1, 1), (2, 1), (3, 2)].map(|(slot, on)| world.run(web, slot, on));
    assert_eq!(separate_copies(&world.state, "v"), Some(nodes([1, 2])));
    world.service("web", 3, &["v,copies=one"]);
    world.keep();
    assert_eq!(world.slots("v"), [1, 2, 3], "the old tasks still run");
    for task in &old {
        world.end(task, TaskState::Shutdown);
    }
    assert_eq!(world.slots("v"), [1, 3]);
}

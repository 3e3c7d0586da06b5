//! The life of join tokens, and the attempts with expired ones.

use test_state::World;
use types::level::{NEWEST, PREVIOUS};
use types::token_expiry::WORKER_LIFETIME_LABEL;

use super::*;

fn hours(count: u64) -> Duration {
    Duration::from_secs(count * 3_600)
}

fn machine(number: u8) -> IpAddr {
    IpAddr::from([198, 18, 0, number])
}

fn cluster_at(level: u32) -> World {
    let mut world = World::at_level(level, 1);
    world.try_commit(|draft, entropy| revoke_all(draft, entropy)).unwrap();
    world
}

fn shown(world: &World) -> types::cluster::JoinTokens {
    world.state.cluster().unwrap().root_ca.join_tokens.clone()
}

fn join_from(world: &mut World, token: &str, from: IpAddr) -> Option<NodeRole> {
    match world.try_commit(|draft, entropy| admit(draft, token, Some(from), entropy)).unwrap() {
        Admission::Granted(role) => Some(role),
        Admission::Refused(_) => None,
    }
}

fn join(world: &mut World, token: &str) -> Option<NodeRole> {
    join_from(world, token, machine(1))
}

/// Lets time pass under a leader that runs.
fn run_for(world: &mut World, count: u64) {
    for _ in 0..count {
        world.wait(hours(1));
        world.try_commit(|draft, entropy| expire(draft, entropy)).unwrap();
    }
    world.wait(Duration::from_secs(1));
}

#[test]
fn a_token_works_for_a_day_after_it_was_shown_and_never_for_more_than_two() {
    for shown_after in [0, 1, 23, 24, 25, 47, 100] {
        let mut world = cluster_at(NEWEST);
        run_for(&mut world, shown_after);
        let tokens = shown(&world);

        run_for(&mut world, 24);
        assert_eq!(join(&mut world, &tokens.worker), Some(NodeRole::Worker), "{shown_after}");
        assert_eq!(join(&mut world, &tokens.manager), Some(NodeRole::Manager), "{shown_after}");

        run_for(&mut world, 24);
        assert_eq!(join(&mut world, &tokens.worker), None, "{shown_after}");
        assert_eq!(join(&mut world, &tokens.manager), None, "{shown_after}");
    }
}

#[test]
fn a_token_expires_while_the_managers_are_off() {
    let mut world = cluster_at(NEWEST);
    let old = shown(&world);
    world.wait(hours(40 * 24));

    assert_eq!(join(&mut world, &old.manager), None);
    let new = shown(&world);
    assert_eq!(join(&mut world, &new.manager), Some(NodeRole::Manager));
}

#[test]
fn revoking_ends_the_previous_token_too() {
    let mut world = cluster_at(NEWEST);
    let previous = shown(&world);
    run_for(&mut world, 25);
    let current = shown(&world);
    assert_ne!(previous, current);

    world.try_commit(|draft, entropy| revoke_all(draft, entropy)).unwrap();
    for token in [previous.worker, previous.manager, current.worker, current.manager] {
        assert_eq!(join(&mut world, &token), None);
    }
}

#[test]
fn a_configured_lifetime_applies_only_to_the_worker() {
    let mut world = cluster_at(NEWEST);
    let tokens = shown(&world);
    world.edit_cluster(|cluster| {
        let seconds = hours(200).as_secs().to_string();
        cluster.spec.annotations.labels.insert(WORKER_LIFETIME_LABEL.into(), seconds);
    });

    run_for(&mut world, 199);
    assert_eq!(join(&mut world, &tokens.worker), Some(NodeRole::Worker));
    assert_eq!(join(&mut world, &tokens.manager), None);

    run_for(&mut world, 1);
    assert_eq!(join(&mut world, &tokens.worker), None);
}

#[test]
fn the_tokens_of_an_upgraded_cluster_begin_to_age_when_its_level_rises() {
    let mut world = cluster_at(PREVIOUS);
    let tokens = shown(&world);
    run_for(&mut world, 100);
    assert_eq!(shown(&world), tokens);

    let raise = cluster_state::Action::Raise { level: NEWEST };
    world.write(|draft| crud::run(draft, raise)).unwrap();
    run_for(&mut world, 47);
    assert_eq!(join(&mut world, &tokens.worker), Some(NodeRole::Worker));

    run_for(&mut world, 2);
    assert_eq!(join(&mut world, &tokens.worker), None);
}

#[test]
fn a_refused_machine_is_reported_until_it_joins_or_for_a_day() {
    let mut world = cluster_at(NEWEST);
    let expired = shown(&world).worker;
    run_for(&mut world, 49);
    let reported = |world: &World| -> Vec<IpAddr> {
        refused_joins(&world.state, world.now).iter().map(|refused| refused.from).collect()
    };

    join_from(&mut world, "not a token", machine(9));
    for number in [1, 2, 1] {
        join_from(&mut world, &expired, machine(number));
    }
    assert_eq!(reported(&world), [machine(1), machine(2)]);

    world.wait(hours(1));
    let current = shown(&world).worker;
    join_from(&mut world, &current, machine(1));
    assert_eq!(reported(&world), [machine(2)]);

    world.wait(hours(24));
    assert!(reported(&world).is_empty());
}

#[test]
fn many_refused_machines_cause_few_writes() {
    let mut world = cluster_at(NEWEST);
    let expired = shown(&world).worker;
    run_for(&mut world, 49);
    world.take_changes();

    for number in 0..100 {
        join_from(&mut world, &expired, machine(number));
    }
    assert_eq!(world.take_changes().len(), REFUSED_MAX);
}

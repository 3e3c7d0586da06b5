//! What a member is told about itself and its peers.

use super::*;
use crate::add_identity;

/// Deploys the specs, and returns the host name and the variables of the last one's first replica.
fn identity(specs: &[ServiceSpec]) -> Vec<String> {
    let mut world = World::with_nodes(1);
    for spec in specs {
        world.deploy(spec.clone());
    }
    let task = world.start_task(&specs[specs.len() - 1].annotations.name, 1, 1);

    let mut assignment = world.task(task);
    add_identity(&world.state, &mut assignment);

    let container = assignment.spec().container().unwrap();
    [container.hostname.clone()].into_iter().chain(container.env.clone()).collect()
}

fn services<const N: usize>(names: [&str; N]) -> [ServiceSpec; N] {
    names.map(|name| database(name, 1, "etcd"))
}

#[test]
fn a_member_keeps_the_number_in_its_name_when_another_is_removed() {
    assert_eq!(
        identity(&services(["etcd10", "etcd2", "etcd9"])),
        ["etcd9", "SWARM_MEMBER=9", "SWARM_MEMBERS=etcd2,etcd9,etcd10"]
    );
}

#[test]
fn members_are_counted_from_one_if_their_names_do_not_number_them() {
    for names in [["etcd0", "etcd1"], ["a7", "b7"], ["a7", "b"]] {
        assert_eq!(identity(&services(names))[1], "SWARM_MEMBER=2", "{names:?}");
    }
}

#[test]
fn the_users_variables_stay() {
    let spec = database("db", 2, "true").with_container(|c| c.env.push("SWARM_MEMBER=x".into()));

    assert_eq!(identity(&[spec]), ["db-1", "SWARM_MEMBER=x", "SWARM_MEMBERS=db-1,db-2"]);
}

#[test]
fn explicit_host_names_count_only_if_they_are_stable_and_tell_the_members_apart() {
    for (hostname, peers) in [
        ("pg{{.Task.Slot}}", "pg1,pg2"),
        ("pg", "db-1,db-2"),
        ("{{.Task.Slot}}-{{.Node.Hostname}}", "db-1,db-2"),
        ("{{.Task.Slot}}-{{.Node.ID}}", "db-1,db-2"),
        ("{{.Task.Slot}}-{{.Task.ID}}", "db-1,db-2"),
        ("{{.Task.Name}}", "db-1,db-2"),
    ] {
        let spec = database("db", 2, "true").with_container(|c| c.hostname = hostname.to_owned());

        let expected = [hostname, "SWARM_MEMBER=1", &format!("SWARM_MEMBERS={peers}")];
        assert_eq!(identity(&[spec]), expected);
    }
}

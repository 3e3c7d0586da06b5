//! Which claim a mount needs, and where that lets a task run.

use super::*;

#[test]
fn the_labels_and_the_replicas_decide_the_claim_and_whether_a_task_waits() {
    // The mount, the replicas, and for the last replica its claim's slot and whether it waits.
    for (text, replicas, expected) in [
        ("v", 1, (Some(1), true)),
        ("v", 3, (Some(1), true)),
        ("v,ro", 3, (Some(1), true)),
        ("v-SLOT", 3, (Some(1), true)),
        ("v,pin=true", 3, (Some(3), true)),
        ("v,pin=false", 1, (None, false)),
        ("v,copies=one", 3, (Some(1), true)),
        ("v,copies=one,ro", 3, (Some(1), true)),
        ("v,copies=one,pin=true", 3, (Some(1), true)),
        ("v,copies=per-node", 1, (Some(1), false)),
        ("v,copies=per-node", 3, (Some(3), false)),
        ("v,copies=per-node,pin=true", 3, (Some(3), true)),
        ("v,copies=per-node,exclusive=true", 1, (Some(1), true)),
        ("v,copies=shared", 1, (None, false)),
        ("v,copies=many", 3, (Some(1), true)),
        ("v,type=nfs", 1, (None, false)),
        ("v,type=tmpfs", 1, (None, false)),
        ("v,type=tmpfs,copies=one", 3, (Some(1), true)),
        ("/srv/db,copies=one", 3, (Some(1), true)),
    ] {
        let mut world = Pinning::new();
        let service = world.service("s", replicas, &[text]);
        let task = world.task(service, replicas);
        let one = uses(&world.state, &task).remove(0);
        assert_eq!((one.slot, one.waits), expected, "{text} with {replicas}");
    }
}

#[test]
fn a_global_service_is_never_pinned() {
    let mut world = Pinning::new();
    world.add_claim("v", 1, 2);
    let mut global = spec("agent", 1, &["v,copies=one", "/srv/db"]);
    global.mode = ServiceMode::Global;
    assert!(!follows_data(&global) && !has_single_copy(&global));
    let service = world.deploy(global);
    assert_eq!(world.binding(service, 0), Ok(Binding::default()));
}

#[test]
fn a_volume_that_is_mounted_twice_follows_the_stricter_mount() {
    for mounts in [["v,pin=true", "v,copies=one"], ["v,copies=one", "v,pin=false"]] {
        let mut world = Pinning::new();
        let service = world.service("s", 2, &mounts);
        let task = world.task(service, 2);
        let all = uses(&world.state, &task);
        assert_eq!((all.len(), all[0].slot, all[0].waits), (1, Some(1), true));
    }
}

#[test]
fn readers_and_further_replicas_follow_a_single_copy() {
    let mut world = Pinning::new();
    let app = world.service("app", 1, &["media,copies=one"]);
    world.run(app, 1, 2);
    let web = world.service("web", 3, &["media,copies=one,ro"]);
    world.service("app", 2, &["media,copies=one"]);
    for (service, slot) in [(web, 1), (web, 3), (app, 2)] {
        assert_eq!(world.required(service, slot), Some(nodes([2])));
        world.run(service, slot, 2);
    }
    assert_eq!(world.slots("media"), [1]);
}

#[test]
fn only_a_volume_without_declared_options_is_shared_because_a_node_says_so() {
    let mut world = Pinning::new();
    world.report(1, &[], &["nfs", "sock"]);
    world.report(2, &[], &["nfs"]);
    let reader = world.service("a", 1, &["nfs,copies=one"]);
    assert_eq!(world.required(reader, 1), Some(nodes([1, 2])));
    let socket = world.service("b", 2, &["sock,type=tmpfs,copies=one"]);
    world.run(socket, 1, 1);
    assert_eq!(world.slots("sock"), [1]);
    assert_eq!(world.required(socket, 2), Some(nodes([1])));
}

#[test]
fn a_first_claim_goes_to_the_only_copy_and_never_chooses_among_several() {
    let mut world = Pinning::new();
    world.report(1, &["twice"], &[]);
    world.report(3, &["once", "twice"], &[]);
    let once = world.service("once", 2, &["once,copies=one"]);
    assert_eq!(world.required(once, 2), Some(nodes([3])));
    let twice = world.service("twice", 2, &["twice,copies=one"]);
    let conflict = world.binding(twice, 2);
    assert!(matches!(conflict, Err(VolumeConflict::Ambiguous(_))));
    let absent = world.service("absent", 1, &["absent,external=true"]);
    let expected = VolumeConflict::NotFound("absent".to_owned());
    assert_eq!(world.binding(absent, 1), Err(expected));
}

#[test]
fn volumes_on_two_nodes_block_a_task() {
    let mut world = Pinning::new();
    world.add_claim("a", 1, 1);
    world.add_claim("b", 1, 2);
    let both = world.service("both", 1, &["a", "b"]);
    let conflict = world.binding(both, 1);
    assert!(matches!(conflict, Err(VolumeConflict::Split(..))));
}

#[test]
fn the_first_node_is_only_a_preference_and_ends_with_the_first_claim() {
    let mut world = Pinning::new();
    let text = format!("v,copies=one,first-node={}", node(3));
    let service = world.service("s", 1, &[&text]);
    let binding = world.binding(service, 1).unwrap();
    assert_eq!((binding.required, binding.preferred), (None, vec![node(3)]));
    world.run(service, 1, 1);
    assert_eq!(world.binding(service, 1).unwrap().preferred, [node(1)]);
}

#[test]
fn the_replicas_of_a_service_wait_for_one_copy_of_a_host_path() {
    let mut world = Pinning::new();
    let db = world.service("db", 2, &["/srv/db", "/var/log/db"]);
    let task = world.run(db, 1, 2);

    assert_eq!(world.required(db, 2), Some(nodes([2])));
    assert_eq!(pinned_volume(&world.state, &task), Some(host_path::volume_name("/srv/db")));
    assert_eq!(world.state.claims().iter().count(), 1);
    for text in ["/srv/db,ro", "/var/run/docker.sock", "/srv/db,copies=shared"] {
        assert!(!follows_data(&spec("s", 1, &[text])), "{text}");
    }
}

#[test]
fn replicas_that_are_limited_per_node_each_wait_for_their_own_host_path() {
    let mut limited = spec("db", 2, &["/srv/db"]);
    limited.task.placement.get_or_insert_default().max_replicas = 1;
    let mut world = Pinning::new();
    let db = world.deploy(limited);
    world.run(db, 1, 2);
    assert_eq!(world.required(db, 2), None);

    world.run(db, 2, 3);
    assert_eq!([1, 2].map(|slot| world.required(db, slot)), [Some(nodes([2])), Some(nodes([3]))]);
}

#[test]
fn services_that_are_confined_to_different_nodes_have_the_same_path_on_each() {
    let mut world = Pinning::new();
    let free = world.service("free", 1, &["/mnt/data"]);
    world.run(free, 1, 1);

    for (name, required) in [("other", None), ("free", Some(nodes([1])))] {
        let mut confined = spec(name, 1, &["/mnt/data"]);
        let constraint = format!("node.id=={}", node(2));
        confined.task.placement.get_or_insert_default().constraints = vec![constraint];
        let service = world.deploy(confined);
        assert_eq!(world.required(service, 1), required, "{name}");
    }
}

#[test]
fn a_host_path_is_pinned_unless_its_writer_has_it_on_network_storage() {
    for (writer, required) in [(1, None), (2, Some(nodes([2])))] {
        let mut world = Pinning::new();
        world.edit_inventory(1, |inventory| inventory.network_mounts = ["/mnt/nas".into()].into());
        let web = world.service("web", 2, &["/mnt/nas/uploads"]);
        world.run(web, 1, writer);
        assert_eq!(world.required(web, 2), required, "{writer}");
    }
}

#[test]
fn the_rise_of_the_level_pins_a_host_path_only_if_it_has_one_copy() {
    for (second_node, is_split) in [(2, false), (3, true)] {
        let mut world = Pinning { world: World::at_level(types::level::PREVIOUS, 3) };
        let web = world.service("web", 2, &["/srv/files"]);
        world.run(web, 1, 2);
        world.run(web, 2, second_node);
        assert!(world.state.claims().is_empty());

        world.apply(cluster_state::Step::unguarded(Action::Raise { level: types::level::NEWEST }));
        world.keep();
        let binding = world.binding(web, 2).unwrap();
        assert_eq!(binding.required.is_none(), is_split);
        assert_eq!(binding.preferred[0], node(second_node));

        let spec = spec("web", 2, &["/srv/files"]);
        assert_eq!(split_path(&world.state, &spec).is_some(), is_split);
    }
}

#[test]
fn a_path_that_becomes_pinned_is_claimed_where_it_was_written() {
    let mut world = Pinning { world: World::at_level(types::level::PREVIOUS, 3) };
    let db = world.service("db", 1, &["/srv/db"]);
    world.run(db, 1, 2);
    world.service("db", 1, &["/srv/db,copies=one"]);
    assert_eq!(world.required(db, 1), Some(nodes([2])));

    let other = world.service("other", 1, &["/srv/db/"]);
    world.run(other, 1, 3);
    let conflict = world.binding(db, 1);
    assert!(matches!(conflict, Err(VolumeConflict::Ambiguous(_))));
    let name = host_path::volume_name("/srv/db");
    assert_eq!(separate_copies(&world.state, &name), Some(nodes([2, 3])));
}

//! One writer for a single replica, and one server for the directory of a database.

use super::*;
use crate::servers::{crowded_directory, rivals};
use crate::sole_writer::sole_mount;

const PGDATA: &str = "/var/lib/postgresql/data";

fn database(name: &str, replicas: u64, source: &str) -> ServiceSpec {
    let mut spec = spec(name, replicas, &[source]);
    let container = spec.task.container_mut().unwrap();
    container.image = "postgres:17".to_owned();
    container.mounts[0].target = PGDATA.to_owned();
    spec
}

fn edited(mut spec: ServiceSpec, edit: impl FnOnce(&mut types::ContainerSpec)) -> ServiceSpec {
    edit(spec.task.container_mut().unwrap());
    spec
}

fn with_args(spec: ServiceSpec, args: &[&str]) -> ServiceSpec {
    edited(spec, |container| container.args = args.iter().map(|arg| (*arg).to_owned()).collect())
}

fn on_node(mut spec: ServiceSpec, number: u128) -> ServiceSpec {
    let constraint = format!("node.id=={}", node(number));
    spec.task.placement.get_or_insert_default().constraints = vec![constraint];
    spec
}

fn take_down(world: &mut Pinning, number: u128) {
    world.mark_node(number, types::NodeState::Down);
}

#[test]
fn a_mount_has_one_writer_unless_replicas_or_a_key_say_otherwise() {
    for (text, replicas, is_sole) in [
        ("v", 1, true),
        ("/srv/db", 1, true),
        ("v,exclusive=false", 1, true),
        ("v-SLOT", 3, true),
        ("v", 2, false),
        ("v,ro", 1, false),
        ("v,multi-writer=true", 1, false),
        ("v-{{.Task.ID}}", 1, false),
        ("/var/run/docker.sock", 1, false),
    ] {
        assert_eq!(sole_mount(&spec("app", replicas, &[text])).is_some(), is_sole, "{text}");
    }

    let logs = edited(spec("app", 1, &["v"]), |c| c.mounts[0].target = "/app/logs".to_owned());
    assert!(sole_mount(&logs).is_none());

    let global = ServiceSpec { mode: ServiceMode::Global, ..database("db", 1, "v") };
    assert!(sole_mount(&global).is_some());
}

#[test]
fn on_shared_storage_the_successor_of_one_replica_waits_for_a_node_that_is_down() {
    for (text, replicas, waits) in [
        ("v,type=nfs", 1, true),
        ("/mnt/nas,copies=shared", 1, true),
        ("reported", 1, true),
        ("v-SLOT,type=nfs", 2, true),
        ("v,type=nfs", 2, false),
        ("v,type=nfs,ro", 1, false),
        ("v,type=nfs,exclusive=false", 1, false),
        ("v,type=nfs,multi-writer=true", 1, false),
        ("v,pin=false", 1, false),
    ] {
        let mut world = Pinning::new();
        world.report(1, &[], &["reported"]);
        let app = world.service("app", replicas, &[text]);
        let task = world.run(app, 1, 1);
        take_down(&mut world, 1);

        assert_eq!(blocks_successor(&world.state, &task, &task.service_spec), waits, "{text}");
    }
}

#[test]
fn the_key_in_the_successor_allows_a_failover_but_no_overlap_on_a_node_that_is_up() {
    let mut world = Pinning::new();
    let app = world.service("app", 1, &["v,type=nfs"]);
    let task = world.run(app, 1, 1);
    let successor = spec("app", 1, &["v,type=nfs,exclusive=false"]);
    assert!(blocks_successor(&world.state, &task, &successor));

    take_down(&mut world, 1);
    assert!(!blocks_successor(&world.state, &task, &successor));
}

#[test]
fn replicas_of_a_database_need_directories_of_their_own() {
    let world = Pinning::new();
    let is_crowded = |spec: &ServiceSpec| crowded_directory(&world.state, spec).is_some();

    for (text, shared, when_one_per_node) in [
        ("v", true, false),
        ("/srv/db", true, false),
        ("v,copies=per-node", true, false),
        ("v,type=nfs", true, true),
        ("v-SLOT", false, false),
        ("v,ro", false, false),
        ("v,multi-writer=true", false, false),
    ] {
        let mut db = database("db", 2, text);
        assert_eq!(is_crowded(&db), shared, "{text}");
        db.task.placement.get_or_insert_default().max_replicas = 1;
        assert_eq!(is_crowded(&db), when_one_per_node, "{text}");
        db.mode = ServiceMode::Global;
        assert_eq!(is_crowded(&db), when_one_per_node, "{text}");
        assert!(!is_crowded(&on_node(db, 1)), "{text}");
    }

    for (image, target, shared) in [
        ("bitnami/mariadb-galera:11", "/bitnami/mariadb", true),
        ("mongo-express", "/data", false),
        ("mysql:8", "/var/lib/mysql-files", false),
        ("postgres:17", "/var/lib/postgresql/wal_archive", false),
    ] {
        let db = edited(database("db", 2, "v"), |container| {
            container.image = image.to_owned();
            container.mounts[0].target = target.to_owned();
        });
        assert_eq!(is_crowded(&db), shared, "{image} {target}");
    }
}

#[test]
fn a_second_server_is_a_rival_and_a_tool_is_not() {
    let mut world = Pinning::new();
    world.deploy(database("db", 1, "v"));

    let commands: [(&[&str], bool); 7] = [
        (&[], true),
        (&["-c", "fsync=off"], true),
        (&["postgres", "-c", "fsync=off"], true),
        (&["sh", "-c", "chown postgres /x && exec docker-entrypoint.sh postgres"], true),
        (&["gosu", "postgres", "/usr/bin/postgres"], true),
        (&["pg_basebackup", "-U", "postgres"], false),
        (&["sh", "-c", "while sleep 60; do gosu postgres pg_dump -h postgres; done"], false),
    ];
    for (args, is_rival) in commands {
        let second = with_args(database("second", 1, "v"), args);
        assert_eq!(!rivals(&world.state, &second).is_empty(), is_rival, "{args:?}");
    }

    for (image, is_rival) in [("postgis/postgis:17", true), ("redis:8", false)] {
        let second = edited(database("second", 1, "v"), |c| c.image = image.to_owned());
        assert_eq!(!rivals(&world.state, &second).is_empty(), is_rival, "{image}");
    }
    assert_eq!(rivals(&world.state, &database("second", 0, "v")), []);
}

#[test]
fn servers_with_one_path_are_no_rivals_on_different_nodes_or_in_different_directories() {
    let in_directory = |name: &str, directory: &str| {
        let variable = format!("PGDATA={PGDATA}/{directory}");
        on_node(edited(database(name, 1, "/srv/db"), |c| c.env.push(variable)), 1)
    };
    let mut world = Pinning::new();
    let path = host_path::volume_name("/srv/db");
    world.report(1, &[&path], &[&path]);
    world.deploy(in_directory("db", "one"));
    let count = |spec: ServiceSpec| rivals(&world.state, &spec).len();

    assert_eq!(count(in_directory("second", "one")), 1);
    assert_eq!(count(database("second", 1, "/srv/db")), 1);
    assert_eq!(count(in_directory("second", "two")), 0);
    assert_eq!(count(on_node(in_directory("second", "one"), 2)), 0);
}

#[test]
fn a_server_waits_for_another_that_is_stopping_on_shared_storage() {
    let mut world = Pinning::new();
    let old = world.deploy(database("old", 1, "v,type=nfs"));
    let running = world.run(old, 1, 1);
    let new = world.deploy(database("new", 1, "v,type=nfs"));
    let task = world.task(new, 1);

    assert!(stopping_writer(&world.state, &task).is_none(), "an upgrade stops no stored service");

    world.deploy(database("old", 1, "other,type=nfs"));
    assert!(stopping_writer(&world.state, &task).is_some());

    world.deploy(database("old", 0, "v,type=nfs"));
    world.edit_task(running.id, |task| task.desired_state = TaskState::Shutdown);
    take_down(&mut world, 1);
    assert_eq!(stopping_writer(&world.state, &task).map(|writer| writer.id), Some(running.id));

    world.end(&running, TaskState::Shutdown);
    assert!(stopping_writer(&world.state, &task).is_none());
}

//! Tests of which points `restore` lists, in which order, and with which commands.

use wire::swarm::v1 as pb;
use wire::swarm::v1::volume_location::Status;

use super::inventory::{Inventory, Listing, Repository};
use super::points;

/// Returns a copy on a node. The node `n2` is down.
fn on(node: &str, status: Status, slots: &[u64]) -> pb::VolumeLocation {
    pb::VolumeLocation {
        node_id: format!("id-{node}"),
        hostname: node.to_owned(),
        node_is_up: node != "n2",
        status: status.into(),
        slots: slots.to_vec(),
        ..pb::VolumeLocation::default()
    }
}

fn volume(name: &str, service: &str, locations: Vec<pb::VolumeLocation>) -> pb::LocalVolume {
    let services = service.split_terminator(' ').map(str::to_owned).collect();
    pb::LocalVolume { name: name.to_owned(), services, locations, ..pb::LocalVolume::default() }
}

/// Returns the inventory of `shop`, in a cluster that also runs `shop_eu`.
fn shop(volumes: Vec<pb::LocalVolume>) -> Inventory {
    let node = |name: &str| pb::NodeSummary {
        id: format!("id-{name}"),
        name: name.to_owned(),
        ..pb::NodeSummary::default()
    };
    let service = |stack: &str| pb::ServiceSummary {
        name: format!("{stack}_db"),
        stack: stack.to_owned(),
        ..pb::ServiceSummary::default()
    };

    let mut inventory =
        Inventory { project: Some("shop".to_owned()), volumes, ..Inventory::default() };
    inventory.overview.nodes = ["n1", "n2", "n3"].map(node).into();
    inventory.overview.services = ["shop", "shop_eu"].map(service).into();
    inventory
}

fn add_backups(inventory: &mut Inventory, slot: u64, backups: Vec<pb::BackupSnapshot>) {
    let repository = Repository { volume: "shop_data".to_owned(), slot, target: "nas".to_owned() };
    inventory.backups.insert(repository, Some(Listing { backups, ..Listing::default() }));
}

fn backup(id: &str, time_ns: u64) -> pb::BackupSnapshot {
    pb::BackupSnapshot { id: id.to_owned(), time_ns, ..pb::BackupSnapshot::default() }
}

fn commands(inventory: &Inventory) -> Vec<String> {
    let points = points::of(inventory).into_iter();
    points.map(|point| point.command.replace("swarmctl ", "")).collect()
}

#[test]
fn a_volume_belongs_to_who_mounts_it_and_otherwise_to_the_longest_name() {
    let pinned = || vec![on("n1", Status::Pinned, &[1])];
    let inventory = shop(vec![
        volume("external", "shop_db", pinned()),
        volume("shop_taken", "shop_eu_db", pinned()),
    ]);

    for name in ["external", "external.before-1", "shop_gone"] {
        assert!(inventory.includes(name), "{name}");
    }
    for name in ["shop_taken", "shop_eu_gone", "shopping_data", ""] {
        assert!(!inventory.includes(name), "{name}");
    }
}

#[test]
fn a_lost_node_comes_first_and_its_backups_need_another_node() {
    let mut inventory = shop(vec![
        volume(
            "shop_a",
            "shop_db",
            vec![on("n1", Status::Pinned, &[1]), on("n3", Status::Superseded, &[])],
        ),
        volume("shop_data", "shop_db", vec![on("n2", Status::Pinned, &[1])]),
        volume(
            "shop_pair",
            "shop_db",
            vec![on("n2", Status::Primary, &[1]), on("n3", Status::Standby, &[])],
        ),
    ]);
    add_backups(&mut inventory, 1, vec![backup("aa", 1)]);

    let expected = [
        "node recover n2",
        "volume pin shop_a n3",
        "volume restore shop_data --target nas --snapshot aa --node NODE --abandon n2",
        "volume promote shop_pair n3 --force",
    ];
    assert_eq!(commands(&inventory), expected);

    // A replacement has taken the host name.
    inventory.overview.nodes[1].id = "new".to_owned();
    assert_eq!(commands(&inventory)[0], "node recover id-n2");
    inventory.awaits_cluster_recovery = true;
    assert_eq!(commands(&inventory)[0], "cluster recover");
}

#[test]
fn backups_keep_the_order_of_their_history_whatever_their_dates() {
    let mut inventory =
        shop(vec![volume("shop_data", "shop_db", vec![on("n1", Status::Pinned, &[1])])]);
    add_backups(
        &mut inventory,
        1,
        vec![backup("first", 5), backup("ahead", 99), backup("last", 7)],
    );

    let ids: Vec<_> = points::of(&inventory).into_iter().map(|point| point.id).collect();
    assert_eq!(ids, ["last", "ahead", "first"]);
}

#[test]
fn the_command_of_a_backup_has_the_flags_that_it_needs() {
    let command = |locations, slot, dump| {
        let mut inventory = shop(vec![volume("shop_data", "shop_db", locations)]);
        add_backups(&mut inventory, slot, vec![pb::BackupSnapshot { dump, ..backup("aa", 1) }]);
        commands(&inventory)[0].replace("volume restore shop_data --target nas --snapshot aa", "")
    };
    let one = || vec![on("n1", Status::Pinned, &[1])];
    let two = || vec![on("n1", Status::Pinned, &[1]), on("n3", Status::Pinned, &[2])];

    assert_eq!(command(one(), 1, false), "");
    assert_eq!(command(one(), 1, true), " --as NAME");
    assert_eq!(command(two(), 1, false), " --slot 1");
    assert_eq!(command(Vec::new(), 1, false), " --node NODE");
}

#[test]
fn a_snapshot_returns_to_the_last_release_that_succeeded_before_it() {
    let release = |number, state: pb::ReleaseState| pb::Release {
        stack: "shop".to_owned(),
        number,
        state: state.into(),
        ..pb::Release::default()
    };
    let snapshot = |id: &str, is_ready, outside_release| pb::ReleaseSnapshot {
        id: id.to_owned(),
        is_ready,
        outside_release,
        ..pb::ReleaseSnapshot::default()
    };

    let mut inventory = shop(Vec::new());
    inventory.releases = vec![
        release(3, pb::ReleaseState::Deployed),
        release(2, pb::ReleaseState::RolledBack),
        release(1, pb::ReleaseState::Deployed),
    ];
    inventory.releases[0].snapshots =
        vec![snapshot("a", true, false), snapshot("b", true, true), snapshot("c", false, false)];

    let rollback = "compose -p shop rollback --with-data --snapshot";
    assert_eq!(commands(&inventory), [format!("{rollback} a 1"), format!("{rollback} b 3")]);
}

//! A deployer cannot destroy a removed volume, or the backups from before their change.

use control::volume::removal::{self, Deletion, Requester};
use types::backup::label::{KEEP, TARGET};
use types::operation::{OperationKind, OperationOutcome, Phase};
use types::removal::{NOW_QUERY, spare_name};
use types::{Capability, Node, NodeId, NodeSpec, NodeState, Operation, OperationId};

use super::*;

const NODE: NodeId = NodeId::MIN;

/// Returns a cluster with a node that keeps removed volumes, and the target `disk`.
fn world() -> World {
    let mut world = World::new();
    let mut description = types::node::NodeDescription::default();
    description.engine.plugins.push(Capability::Undelete);
    let mut node = Node::new(NODE, NodeSpec::default());
    node.description = Some(description.into());
    node.status.state = NodeState::Ready;
    world.store(Action::Create(node.into()));

    let (name, location) = ("disk".to_owned(), "/backups".to_owned());
    let target = pb::AddTargetRequest { name: name.clone(), location, ..Default::default() };
    let confirm = pb::UpdateTargetRequest { name, confirm: true, settings: None };
    let prepared = world.edit(&ADMIN, |draft, entropy| {
        control::volume::report(draft, NODE, pb::ReportVolumesRequest::default())?;
        control::volume::backup::add_target(draft, &target, entropy)?;
        control::volume::backup::update_target(draft, &confirm)
    });
    prepared.unwrap();
    world
}

fn deletion_of(volume: &str, query: &str) -> pb::EngineRequest {
    pb::EngineRequest {
        method: "DELETE".to_owned(),
        operation: format!("volumes/{volume}"),
        query: query.to_owned(),
        ..Default::default()
    }
}

/// Removes a volume with data, and returns the name of its spare.
fn remove(world: &mut World, who: &Principal, volume: &str) -> Result<String> {
    let request = deletion_of(volume, "");
    let deletion = Deletion::of(&world.state, &request, NODE, Requester::default())?.unwrap();
    let id = OperationId::random(&mut world.entropy);
    world.edit(who, |draft, _| deletion.start(draft, id))?.unwrap();

    let previous_volume = spare_name(volume, id);
    let done = pb::ReportOperationRequest {
        id: id.to_string(),
        phase: pb::OperationPhase::Done.into(),
        outcome: Some(pb::OperationOutcome { previous_volume, ..Default::default() }),
    };
    world.edit(&ADMIN, |draft, entropy| {
        control::volume::backup::report(draft, NODE, done, entropy)
    })?;
    Ok(spare_name(volume, id))
}

fn undelete(world: &mut World, who: &Principal, volume: &str) -> Result<()> {
    let request = pb::UndeleteVolumesRequest { names: vec![volume.to_owned()], ids: Vec::new() };
    let user = Requester::default();
    world.edit(who, |draft, entropy| removal::undelete(draft, &request, &user, entropy)).map(drop)
}

fn mounting(name: &str, source: &str, labels: &[(&str, &str)]) -> ServiceSpec {
    let mut spec = in_shop(name, "busybox:latest");
    container_mut(&mut spec).mounts.push(volume(source, labels));
    spec
}

fn keeping(name: &str, keep: &str) -> ServiceSpec {
    mounting(name, "shop_rows", &[(TARGET, "disk"), (KEEP, keep)])
}

fn remove_service(world: &mut World, who: &Principal, name: &str) {
    let id = world.service(name).id.to_string();
    world.edit(who, |draft, _| service::remove(draft, &id)).unwrap();
}

/// Returns whether `change` begins a hold of the earlier backups.
fn begins_hold(world: &mut World, change: impl FnOnce(&mut World)) -> bool {
    let last = |world: &World| world.state.stack("shop").unwrap().backup_changes.last_by_deployer;
    let before = last(world);
    change(world);
    last(world) > before
}

#[test]
fn a_deployer_can_neither_delete_nor_mount_the_spare_of_their_removed_volume() {
    let (mut world, shop) = (world(), deployer("shop"));
    forbidden(remove(&mut world, &shop, "blog_data"), "does not belong");
    let spare = remove(&mut world, &shop, "shop_data").unwrap();

    let send = |request| {
        shop.may_run(&world.state, &pb::ExecInput { input: Some(Input::Request(request)) })
    };
    forbidden(send(deletion_of("shop_data", NOW_QUERY)), "only an admin");
    forbidden(send(deletion_of(&spare, "")), "does not belong");
    refused(world.create(&shop, mounting("shop_thief", &spare, &[])), "removed volume");

    let give_up = pb::ReleaseVolumeRequest { name: spare, now: true, ..Default::default() };
    let user = Requester::default();
    let mut release =
        |who| world.edit(who, |draft, entropy| removal::release(draft, &give_up, &user, entropy));
    forbidden(release(&shop), "only an admin");
    release(&ADMIN).unwrap();
    assert!(removal::list(&world.state).is_empty());
}

#[test]
fn only_the_stack_that_owned_a_removed_volume_gets_it_back() {
    let (mut world, shop) = (world(), deployer("shop"));
    remove(&mut world, &shop, "shop_data").unwrap();
    forbidden(undelete(&mut world, &deployer("blog"), "shop_data"), "does not belong");
    undelete(&mut world, &shop, "shop_data").unwrap();

    // The name is free at once, but the admin's data does not come with it.
    remove(&mut world, &ADMIN, "shop_private").unwrap();
    world.create(&shop, mounting("shop_web", "shop_private", &[])).unwrap();
    forbidden(undelete(&mut world, &shop, "shop_private"), "does not belong");
}

#[test]
fn a_stack_with_a_removed_volume_is_not_abandoned() {
    let (mut world, shop) = (world(), deployer("shop"));
    remove_service(&mut world, &shop, "shop_db");
    remove(&mut world, &shop, "shop_data").unwrap();
    let stack = world.state.stack("shop").unwrap().id;

    let user = world.state.users().by_name("shop").next().unwrap().id;
    world.store(Action::Remove(cluster_state::Key::User(user)));
    let stranger = pb::AddUserRequest {
        name: "stranger".to_owned(),
        role: "deployer".to_owned(),
        stacks: vec!["shop".to_owned()],
        ..Default::default()
    };
    let added = world.edit(&ADMIN, |draft, entropy| users::add(draft, &stranger, entropy)).unwrap();

    assert!(format!("{added:?}").contains("still has services or volumes"), "{added:?}");
    assert_eq!(world.state.stack("shop").unwrap().id, stack);
}

#[test]
fn every_way_in_which_a_deployer_changes_backup_settings_begins_a_hold() {
    let (mut world, shop) = (world(), deployer("shop"));
    world.create(&ADMIN, keeping("shop_a", "last=100")).unwrap();
    let update = |who: &Principal, keep: &'static str| {
        let who = who.clone();
        move |world: &mut World| {
            world.update(&who, "shop_a", |spec| *spec = keeping("shop_a", keep)).unwrap();
        }
    };
    let recreate = |keep: &'static str| {
        let shop = shop.clone();
        move |world: &mut World| {
            remove_service(world, &shop, "shop_a");
            world.create(&shop, keeping("shop_a", keep)).unwrap();
        }
    };

    assert!(!begins_hold(&mut world, update(&ADMIN, "last=50")));
    assert!(!begins_hold(&mut world, update(&shop, "last=50")));
    assert!(begins_hold(&mut world, update(&shop, "last=1")));

    // A pipeline that takes its project down and up must not hold its backups for ever.
    assert!(!begins_hold(&mut world, recreate("last=1")));
    assert!(begins_hold(&mut world, recreate("last=2")));

    // The settings of a second service apply once the first is gone.
    world.create(&shop, keeping("shop_b", "last=3")).unwrap();
    assert!(begins_hold(&mut world, |world| remove_service(world, &shop, "shop_a")));
}

/// Each undelete starts a backup, so a series of them would displace all that `last=N` keeps.
#[test]
fn an_undelete_begins_a_hold_unless_an_admin_asks_for_it() {
    for (who, is_held) in [(deployer("shop"), true), (ADMIN, false)] {
        let mut world = world();
        remove(&mut world, &who, "shop_data").unwrap();

        let bring_back = |world: &mut World| undelete(world, &who, "shop_data").unwrap();
        assert_eq!(begins_hold(&mut world, bring_back), is_held);
    }
}

/// A deploy with `x-backup` looks for earlier backups before it creates its services.
#[test]
fn a_search_for_backups_does_not_keep_a_new_volume_from_its_stack() {
    let (mut world, shop) = (world(), deployer("shop"));
    let search = Operation {
        id: OperationId::MIN,
        meta: types::Meta::default(),
        volume: "shop_rows".to_owned(),
        slot: 1,
        node: NODE,
        target: "disk".to_owned(),
        work: OperationKind::List,
        phase: Phase::Done,
        outcome: OperationOutcome::default(),
    };
    world.store(Action::Create(search.into()));

    world.create(&ADMIN, keeping("shop_a", "last=100")).unwrap();

    world.update(&shop, "shop_a", |spec| label(spec, "version", "2")).unwrap();
}

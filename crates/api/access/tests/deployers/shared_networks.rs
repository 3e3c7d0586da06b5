//! A deployer's container gets into no network namespace that the deployer could not have made.

use privileges::shared_network;
use types::shared_network::LABEL;

use super::*;

fn with_mode(name: &str, mode: &str) -> ServiceSpec {
    let mut spec = plain(name);
    spec.annotations = labeled(name, name.split('_').next().unwrap());
    let labels = &mut container_mut(&mut spec).labels;
    labels.insert(LABEL.to_owned(), mode.to_owned());
    spec
}

fn allow_routing(spec: &mut ServiceSpec) {
    container_mut(spec).capability_add = vec!["NET_ADMIN".to_owned()];
}

fn tunnel() -> ServiceSpec {
    let mut spec = with_mode("shop_vpn", "shareable");
    allow_routing(&mut spec);
    spec
}

fn member() -> ServiceSpec {
    with_mode("shop_app", "service:shop_vpn")
}

#[track_caller]
fn assert_refused(result: Result<Arc<Service>>, why: &str) {
    let refusal = result.unwrap_err().to_string();
    assert!(refusal.contains(why), "{refusal}");
}

#[test]
fn a_deployer_joins_only_an_existing_service_of_the_same_stack() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    let foreign = with_mode("blog_vpn", "shareable");
    world.create(&deployer("blog"), foreign).unwrap();
    let intruder = with_mode("shop_app", "service:blog_vpn");
    assert_refused(world.create(&shop, intruder), "does not belong to stack shop");
    assert_refused(world.create(&shop, member()), "does not belong to stack shop");
    world.create(&shop, with_mode("shop_vpn", "shareable")).unwrap();
    world.create(&shop, member()).unwrap();
}

#[test]
fn a_privileged_namespace_and_its_members_are_for_admins() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    world.create(&ADMIN, tunnel()).unwrap();
    assert_refused(world.create(&shop, member()), "only an admin may share");
    world.create(&ADMIN, member()).unwrap();
    let new_command = |spec: &mut ServiceSpec| container_mut(spec).args = vec!["sh".to_owned()];
    let changed = world.update(&shop, "shop_app", new_command);
    assert_refused(changed, "only an admin may share");
    world.update(&ADMIN, "shop_vpn", new_command).unwrap();
}

#[test]
fn a_namespace_gains_no_privileges_while_a_deployer_may_be_in_it() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    let owner = world.create(&shop, with_mode("shop_vpn", "shareable")).unwrap();
    world.create(&shop, member()).unwrap();
    let raised = world.update(&ADMIN, "shop_vpn", allow_routing);
    assert_refused(raised, "may come from a deployer");
    let id = owner.id.to_string();
    world.edit(&shop, |d, _| service::remove(d, &id)).unwrap();
    assert_refused(world.create(&ADMIN, tunnel()), "may come from a deployer");
}

#[test]
fn a_namespace_stays_closed_while_its_privileges_can_return() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    let owner = world.create(&ADMIN, tunnel()).unwrap();
    let lower = |spec: &mut ServiceSpec| container_mut(spec).capability_add.clear();
    world.update(&ADMIN, "shop_vpn", lower).unwrap();
    world.set_update_state("shop_vpn", UpdateState::Updating);
    assert_refused(world.create(&shop, member()), "only an admin may share");
    world.set_update_state("shop_vpn", UpdateState::Completed);
    let mut old = Task::new(TaskId::MIN, owner.spec.clone());
    (old.service_id, old.status.state) = (Some(owner.id), types::TaskState::Running);
    world.store(Action::Create(old.into()));
    assert_refused(world.create(&shop, member()), "only an admin may share");
}

#[test]
fn a_privileged_or_foreign_member_closes_the_whole_namespace() {
    let mut sidecar = with_mode("shop_sidecar", "service:shop_vpn");
    allow_routing(&mut sidecar);
    let foreign = with_mode("blog_app", "service:shop_vpn");
    for (spec, why, is_warned) in [
        (sidecar, "only an admin may share", true),
        (foreign, "does not belong to stack shop", false),
    ] {
        let (mut world, shop) = (World::new(), deployer("shop"));
        let owner = || with_mode("shop_vpn", "shareable");
        let id = world.create(&shop, owner()).unwrap().id.to_string();
        let warning = shared_network::warning(&world.state, &spec);
        assert_eq!(warning.is_some(), is_warned);
        world.create(&ADMIN, spec).unwrap();
        assert_refused(world.create(&shop, member()), why);
        let force = |spec: &mut ServiceSpec| spec.task.force_update += 1;
        assert_refused(world.update(&shop, "shop_vpn", force), why);
        world.update(&ADMIN, "shop_vpn", force).unwrap();
        world.edit(&ADMIN, |d, _| service::remove(d, &id)).unwrap();
        assert_refused(world.create(&shop, owner()), why);
    }
}

#[test]
fn a_network_on_the_lan_is_for_admins_even_inside_the_stack() {
    let (mut world, shop) = (World::new(), deployer("shop"));
    for driver in ["macvlan", "ipvlan", "bridge"] {
        let name = format!("shop_{driver}");
        let spec = NetworkSpec {
            annotations: labeled(&name, "shop"),
            driver: Some(types::Driver { name: driver.to_owned(), ..Default::default() }),
            ..NetworkSpec::default()
        };
        assert!(world.edit(&shop, |d, e| network::create(d, spec.clone(), e)).is_err());
        world.edit(&ADMIN, |d, e| network::create(d, spec, e)).unwrap();

        let mut service = plain(&name);
        attach(&mut service, &name);
        assert_refused(world.create(&shop, service), &format!("a {driver} network"));
    }
}

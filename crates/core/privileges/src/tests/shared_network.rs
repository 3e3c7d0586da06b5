//! A deployer's service shares a network namespace only with services that a deployer could write.

use types::shared_network::LABEL;
use types::{Service, TaskState};

use super::*;
use crate::shared_network::{admit, warning};

fn owner(name: &str) -> ServiceSpec {
    service(name).with_container_label(LABEL, "shareable")
}

fn member(name: &str, owner: &str) -> ServiceSpec {
    service(name).with_container_label(LABEL, &format!("service:{owner}"))
}

/// Checks an admin's update of the owner `shop_vpn`.
fn update_owner(world: &World, spec: ServiceSpec) -> crate::Result<()> {
    let mut after = world.clone();
    after.deploy(spec);
    admit(&world.state, &after.state, &Service::clone(&after.service("shop_vpn")))
}

#[test]
fn a_deployer_joins_only_the_namespace_of_an_unprivileged_service_of_the_stack() {
    let mut world = two_stacks();
    world.deploy_in("shop", owner("shop_vpn"));
    world.deploy_in("shop", privileged(owner("shop_router")));
    world.deploy_in("blog", owner("blog_vpn"));

    assert_eq!(check(&world, &member("shop_web", "shop_vpn")), Ok(()));
    assert_eq!(check(&world, &owner("shop_new")), Ok(()));
    assert_refused(check(&world, &member("shop_web", "shop_router")), "only an admin may share");
    assert_refused(check(&world, &member("shop_web", "blog_vpn")), "does not belong");
    assert_refused(check(&world, &member("shop_web", "shop_later")), "does not belong");

    world.deploy(member("monitor", "shop_vpn"));
    assert_refused(check(&world, &member("shop_web", "shop_vpn")), "\"monitor\"");
}

#[test]
fn a_namespace_stays_closed_while_a_privileged_task_runs_in_it() {
    let mut world = two_stacks();
    world.deploy_in("shop", privileged(owner("shop_vpn")));
    let task = world.start_task("shop_vpn", 1, 1);
    world.deploy(owner("shop_vpn"));
    assert_refused(check(&world, &member("shop_web", "shop_vpn")), "only an admin may share");

    world.end_task(task, TaskState::Shutdown);

    assert_eq!(check(&world, &member("shop_web", "shop_vpn")), Ok(()));
}

#[test]
fn an_admin_cannot_give_privileges_to_a_namespace_that_a_deployer_has_joined() {
    let mut world = two_stacks();
    world.deploy_in("shop", owner("shop_vpn"));
    assert!(update_owner(&world, privileged(owner("shop_vpn"))).is_ok());

    world.deploy_in("shop", member("shop_web", "shop_vpn"));
    assert!(update_owner(&world, owner("shop_vpn").with_image("app:2")).is_ok());
    assert_refused(update_owner(&world, privileged(owner("shop_vpn"))), "remove service shop_web");

    // Only an admin can have written the members of a namespace that is already closed.
    world.deploy(privileged(owner("shop_vpn")));
    assert!(update_owner(&world, privileged(owner("shop_vpn")).with_image("app:2")).is_ok());
}

#[test]
fn an_admin_is_warned_of_a_privileged_member_in_an_open_namespace() {
    let mut world = two_stacks();
    world.deploy_in("shop", owner("shop_vpn"));
    world.deploy_in("shop", privileged(owner("shop_router")));

    let warned = warning(&world.state, &privileged(member("shop_web", "shop_vpn")));
    assert!(warned.unwrap().contains("no deployer of stack shop"));
    assert_eq!(warning(&world.state, &member("shop_web", "shop_vpn")), None);
    assert_eq!(warning(&world.state, &privileged(member("shop_web", "shop_router"))), None);
}

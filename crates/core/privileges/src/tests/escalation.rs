//! Nothing that a deployer has written gets the rights of an admin's service.

use control_base::stacks::UNAPPROVED_LABEL;
use types::id::VariablesId;
use types::service::{UpdateState, UpdateStatus};
use types::variables::{ProjectVariables, Variable};
use types::{Annotations, Meta, SecretBytes, Service};

use super::*;
use crate::escalation::{self, gains_privilege, violation};

/// Checks an admin's update of `shop_web`.
fn update(world: &World, spec: ServiceSpec) -> crate::Result<()> {
    let old = world.service("shop_web");
    let new = Service { spec: spec.into(), ..Service::clone(&old) };
    escalation::check(&world.state, Some(&old), &new)
}

fn add_deployers_secret(world: &mut World, name: &str) -> SecretId {
    let id = world.add_secret(name, "");
    world.edit_stack("shop", |stack| stack.owned.secrets.extend([id]));
    id
}

fn store_variable(world: &mut World, is_confined: bool) {
    let variable = Variable {
        value: SecretBytes::default(),
        changed_at: world.now,
        changed_by: "ci".to_owned(),
        is_confined,
    };
    world.create(ProjectVariables {
        id: VariablesId::MIN,
        meta: Meta::default(),
        annotations: Annotations::named("shop"),
        values: [("LD_PRELOAD".to_owned(), variable)].into(),
    });
}

#[test]
fn a_deployers_secret_or_image_gets_no_privileges_but_an_admins_does() {
    let mut world = two_stacks();
    let of_deployer = add_deployers_secret(&mut world, "shop_key");
    let of_admin = world.add_secret("shop_shared", "");
    let pushed = world.push_image("shop-web:1").reference();
    world
        .edit_stack("shop", |stack| stack.owned.images.extend(["swarmd.internal/shop-web".into()]));
    world.deploy_in("shop", with_secret(web(), of_deployer));

    assert!(update(&world, with_secret(web().with_image(&pushed), of_deployer)).is_ok());
    assert!(update(&world, privileged(with_secret(web(), of_admin))).is_ok());
    assert_refused(
        update(&world, privileged(with_secret(web(), of_deployer))),
        "secret \"shop_key\"",
    );
    assert_refused(update(&world, privileged(web().with_image(&pushed))), "image \"shop-web\"");
}

#[test]
fn a_privileged_service_keeps_the_content_that_it_has_and_gets_no_more() {
    let mut world = two_stacks();
    let kept = add_deployers_secret(&mut world, "shop_old");
    let new = add_deployers_secret(&mut world, "shop_new");
    let current = privileged(with_secret(web(), kept));
    world.deploy_in("shop", current.clone());

    assert!(violation(&world.state, &current).unwrap().contains("shop_old"));
    assert_eq!(violation(&world.state, &with_secret(web(), kept)), None);
    assert!(update(&world, current.clone().with_replicas(2)).is_ok());
    assert_refused(update(&world, with_secret(current, new)), "shop_new");
}

#[test]
fn only_the_start_of_a_rollback_may_return_to_such_content() {
    let mut world = two_stacks();
    let secret = add_deployers_secret(&mut world, "shop_key");
    let previous = privileged(with_secret(web(), secret));
    world.deploy_in("shop", previous.clone());
    world.deploy(web());
    assert_refused(update(&world, previous.clone()), "shop_key");

    let old = world.service("shop_web");
    let status = UpdateStatus { state: UpdateState::RollbackStarted, ..UpdateStatus::default() };
    let new =
        Service { spec: previous.into(), update_status: Some(status), ..Service::clone(&old) };
    assert!(escalation::check(&world.state, Some(&old), &new).is_ok());

    let rolling_back = Service { spec: old.spec.clone(), ..new.clone() };
    assert_refused(escalation::check(&world.state, Some(&rolling_back), &new), "shop_key");
}

#[test]
fn a_deployers_variable_blocks_new_privileges() {
    for (is_confined, current, is_allowed) in
        [(true, web(), false), (false, web(), true), (true, privileged(web()), true)]
    {
        let mut world = two_stacks();
        world.deploy_in("shop", current);
        store_variable(&mut world, is_confined);

        assert!(update(&world, web().with_image("app:2")).is_ok());
        assert_eq!(update(&world, privileged(web())).is_ok(), is_allowed);
    }
}

#[test]
fn a_deploy_that_has_read_such_a_variable_changes_no_privileged_task() {
    let mut world = two_stacks();
    let tainted = privileged(web()).with_label(UNAPPROVED_LABEL, "true");
    world.deploy_in("shop", web());
    assert_refused(update(&world, tainted.clone()), "has read a variable");

    world.deploy(privileged(web()));

    assert!(update(&world, tainted.clone().with_replicas(2)).is_ok());
    assert_refused(update(&world, tainted.with_image("app:2")), "has read a variable");
}

#[test]
fn an_image_that_a_deployer_has_put_in_place_of_the_files_gets_no_privileges() {
    for (declared, running, is_allowed) in [
        ("app:1", "app:1@sha256:aa", true),
        ("app@sha256:aa", "app:1@sha256:aa", true),
        ("app:1", "evil:1", false),
        ("app@sha256:bb", "app:1@sha256:aa", false),
    ] {
        let mut world = two_stacks();
        let current = web().with_image(running).with_label("com.docker.stack.image", declared);
        world.deploy_in("shop", current.clone());

        assert_eq!(update(&world, privileged(current.clone())).is_ok(), is_allowed, "{declared}");
        assert!(update(&world, privileged(current).with_image("app:2")).is_ok());
    }
}

#[test]
fn a_new_volume_of_the_stack_is_no_privilege_but_a_volume_that_exists_is() {
    let mut world = two_stacks();
    world.deploy_in("shop", web());
    world.add_claim("shop_old", 0, 1);
    let mounting = |name| web().with_mount(mounts::volume(name, &[]));

    assert!(!gains_privilege(&world.state, &web(), &mounting("shop_new")));
    assert!(gains_privilege(&world.state, &web(), &mounting("shop_old")));
    assert!(gains_privilege(&world.state, &web(), &mounting("blog_new")));
    assert!(!gains_privilege(&world.state, &privileged(web()), &privileged(web())));
}

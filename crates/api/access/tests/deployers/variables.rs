//! Who may read and change the stored variables of a project.

use access::variables::{self, Author};
use control_base::stacks::UNAPPROVED_LABEL;

use super::*;

fn setting(project: &str, name: &str, value: &str) -> pb::ChangeVariablesRequest {
    pb::ChangeVariablesRequest {
        project: project.to_owned(),
        set: vec![pb::VariableAssignment { name: name.to_owned(), value: value.to_owned() }],
        ..pb::ChangeVariablesRequest::default()
    }
}

fn change(
    world: &mut World,
    who: &Principal,
    request: &pb::ChangeVariablesRequest,
) -> Result<pb::ChangeVariablesResponse> {
    let author = Author { name: "someone".to_owned(), principal: who.clone() };
    world.edit(who, |draft, entropy| variables::change(draft, request, &author, entropy))
}

fn is_forbidden<T>(result: &Result<T>) -> bool {
    matches!(result, Err(ControlError::Forbidden(_)))
}

fn mount_socket(spec: &mut ServiceSpec) {
    let socket = Mount { kind: MountKind::Bind, volume: None, ..volume("/run/docker.sock", &[]) };
    container_mut(spec).mounts.push(socket);
}

/// Does what an admin's deploy does with a deployer's variable.
fn use_unapproved_value(spec: &mut ServiceSpec) {
    container_mut(spec).env.push("LD_PRELOAD=/data/a.so".to_owned());
    spec.annotations.labels.insert(UNAPPROVED_LABEL.to_owned(), "true".to_owned());
}

#[track_caller]
fn assert_unapproved(result: Result<Arc<Service>>) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains("has read a variable that a deployer"), "{error}");
}

#[test]
fn only_admins_and_the_projects_deployers_get_its_values() {
    let mut world = World::new();
    let request = setting("shop", "PASSWORD", "telltale");
    change(&mut world, &ADMIN, &request).unwrap();

    for who in [ADMIN, deployer("shop")] {
        assert_eq!(variables::read(&world.state, &who, "shop").unwrap()[0].value, "telltale");
    }
    for who in [Principal::VIEWER, deployer("blog")] {
        assert!(is_forbidden(&variables::read(&world.state, &who, "shop")));
        // Repeating the value must not confirm a guess.
        assert!(is_forbidden(&change(&mut world, &who, &request)));
        assert_eq!(masked(&world.state, &who).variables().len(), 0);
    }
    assert_eq!(variables::list(&world.state, "shop")[0].value, "");
}

#[test]
fn the_version_changes_exactly_when_a_variable_does() {
    let mut world = World::new();
    let shop = deployer("shop");
    assert_eq!(world.state.variables_version("shop"), 0);

    assert_eq!(change(&mut world, &shop, &setting("shop", "A", "1")).unwrap().added, ["A"]);
    let first = world.state.variables_version("shop");
    change(&mut world, &shop, &setting("shop", "A", "1")).unwrap();
    change(&mut world, &ADMIN, &setting("blog", "A", "2")).unwrap();
    assert_eq!(world.state.variables_version("shop"), first);

    assert_eq!(change(&mut world, &shop, &setting("shop", "A", "2")).unwrap().changed, ["A"]);
    assert!(world.state.variables_version("shop") > first);

    let request = pb::ChangeVariablesRequest {
        set: Vec::new(),
        remove_all: true,
        ..setting("shop", "A", "")
    };
    assert_eq!(change(&mut world, &shop, &request).unwrap().removed, ["A"]);
    assert_eq!(world.state.variables_version("shop"), 0);
}

#[test]
fn a_deployers_value_is_restricted_for_admins_until_one_stores_it_again() {
    let mut world = World::new();
    let request = setting("shop", "DATA", "/");
    let is_restricted = |world: &World, who: &Principal| {
        variables::read(&world.state, who, "shop").unwrap()[0].is_restricted
    };

    change(&mut world, &deployer("shop"), &request).unwrap();
    assert!(is_restricted(&world, &ADMIN));
    assert!(!is_restricted(&world, &deployer("shop")));

    change(&mut world, &ADMIN, &request).unwrap();
    change(&mut world, &deployer("shop"), &request).unwrap();
    assert!(!is_restricted(&world, &ADMIN));
}

#[test]
fn a_deployers_variable_and_a_privileged_service_exclude_each_other() {
    let mut world = World::new();
    let request = setting("shop", "LD_PRELOAD", "/data/a.so");
    let mut privileged = in_shop("shop_agent", "busybox:latest");
    mount_socket(&mut privileged);

    change(&mut world, &deployer("shop"), &request).unwrap();
    world.create(&ADMIN, in_shop("shop_web", "busybox:latest")).unwrap();
    let error = world.create(&ADMIN, privileged.clone()).unwrap_err().to_string();
    assert!(error.contains("has set LD_PRELOAD"), "{error}");

    change(&mut world, &ADMIN, &request).unwrap();
    world.create(&ADMIN, privileged).unwrap();
    assert!(is_forbidden(&change(&mut world, &deployer("shop"), &setting("shop", "A", "1"))));
}

#[test]
fn a_value_that_was_read_stays_out_of_a_privileged_service_after_its_variable_is_gone() {
    let set = setting("shop", "LD_PRELOAD", "/data/a.so");
    let unset = pb::ChangeVariablesRequest { set: Vec::new(), ..set.clone() };
    let remove = pb::ChangeVariablesRequest { remove: vec!["LD_PRELOAD".into()], ..unset.clone() };
    let remove_all = pb::ChangeVariablesRequest { remove_all: true, ..unset };
    let replace = setting("shop", "LD_PRELOAD", "");

    for (who, request) in
        [(deployer("shop"), remove), (deployer("shop"), remove_all), (ADMIN, replace)]
    {
        let mut world = World::new();
        let mut spec = in_shop("shop_agent", "busybox:latest");
        change(&mut world, &deployer("shop"), &set).unwrap();
        use_unapproved_value(&mut spec);
        change(&mut world, &who, &request).unwrap();

        let mut privileged = spec.clone();
        mount_socket(&mut privileged);
        assert_unapproved(world.create(&ADMIN, privileged));

        world.create(&ADMIN, spec).unwrap();
        assert_unapproved(world.update(&ADMIN, "shop_agent", mount_socket));
    }
}

#[test]
fn a_value_that_was_read_stays_out_of_a_service_that_another_deploy_has_given_privileges() {
    let mut world = World::new();
    let mut privileged = in_shop("shop_agent", "busybox:latest");
    mount_socket(&mut privileged);
    world.create(&ADMIN, privileged).unwrap();

    assert_unapproved(world.update(&ADMIN, "shop_agent", use_unapproved_value));

    let relabel = |spec: &mut ServiceSpec| {
        spec.annotations.labels.insert(UNAPPROVED_LABEL.to_owned(), "true".to_owned());
    };
    world.update(&ADMIN, "shop_agent", relabel).unwrap();
}

#[test]
fn an_invalid_request_changes_nothing_and_quotes_no_value() {
    let mut world = World::new();
    let long = "telltale".repeat(10_000);
    let ciphertext = "ENC[AES256_GCM,data:telltale,iv:a,tag:b,type:str]";

    for request in [
        setting("shop", "telltale!", ""),
        setting("shop", "COMPOSE_FILE", "telltale"),
        setting("shop", "A", "telltale\0"),
        setting("shop", "A", &long),
        setting("shop", "A", ciphertext),
        setting("", "A", "telltale"),
        pb::ChangeVariablesRequest { remove: vec!["B".to_owned()], ..setting("shop", "A", "1") },
    ] {
        let error = change(&mut world, &ADMIN, &request).unwrap_err().to_string();
        assert!(!error.contains("telltale"), "{error}");
    }
    assert_eq!(world.state.variables().len(), 0);
}

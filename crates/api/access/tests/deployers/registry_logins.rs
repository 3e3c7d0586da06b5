//! A registry login reaches neither a different registry nor a deployer.

use control_base::registry_login;
use prost::Message;

use super::*;

/// `{"password":"p","serveraddress":"a.test"}` and `{"password":"p"}`.
const LOGINS: [&str; 2] =
    ["eyJwYXNzd29yZCI6InAiLCJzZXJ2ZXJhZGRyZXNzIjoiYS50ZXN0In0=", "eyJwYXNzd29yZCI6InAifQ=="];

fn set_login(spec: &mut ServiceSpec, login: &str) {
    let registry_auth = login.to_owned();
    container_mut(spec).pull_options = Some(types::container::PullOptions { registry_auth });
}

fn with_login(login: &str) -> World {
    let (mut world, mut spec) = (World::new(), in_shop("shop_api", "a.test/api:1"));
    set_login(&mut spec, login);
    world.create(&ADMIN, spec).unwrap();
    world
}

/// Changes the image, and returns the login that is stored afterwards.
fn move_to(world: &mut World, who: &Principal, image: &str) -> Option<String> {
    let edit = |spec: &mut ServiceSpec| container_mut(spec).image = image.to_owned();
    world.update(who, "shop_api", edit).unwrap();
    registry_login::of(&world.service("shop_api").spec).map(str::to_owned)
}

#[test]
fn a_login_is_kept_within_its_registry_and_dropped_outside() {
    for who in [ADMIN, deployer("shop")] {
        for login in LOGINS {
            for other in ["b.test/api", "a.test:5000/api", "a.test.b.test/api", "api"] {
                let mut world = with_login(login);
                assert_eq!(move_to(&mut world, &who, "a.test/api:2").unwrap(), login);
                assert_eq!(move_to(&mut world, &who, other), None, "{other}");
                world.roll_back(&who, "shop_api").unwrap();
                assert_eq!(registry_login::of(&world.service("shop_api").spec), Some(login));
            }
        }
    }
}

#[test]
fn the_login_of_the_previous_spec_does_not_follow_to_a_different_registry() {
    for login in LOGINS {
        let hidden = registry_login::hidden(&with_login(login).service("shop_api").spec);
        for sent in [login, registry_login::of(&hidden).unwrap()] {
            let mut world = with_login(login);
            move_to(&mut world, &ADMIN, "b.test/api");
            world.update(&ADMIN, "shop_api", |spec| set_login(spec, sent)).unwrap();
            assert_eq!(registry_login::of(&world.service("shop_api").spec), None);
        }
    }
}

#[test]
fn a_login_survives_a_detour_through_the_image_store() {
    let mut world = with_login(LOGINS[0]);
    let stored = world.push(&ADMIN, "a.test/api:1", 1).unwrap();
    move_to(&mut world, &ADMIN, &stored);
    assert_eq!(move_to(&mut world, &ADMIN, "a.test/api:2").unwrap(), LOGINS[0]);
}

#[test]
fn no_response_to_a_deployer_contains_a_login() {
    let (mut world, shop) = (with_login(LOGINS[0]), deployer("shop"));
    let updated = world.update(&shop, "shop_api", |spec| spec.task.force_update = 1);
    let rolled_back = world.roll_back(&shop, "shop_api");
    let stored = world.service("shop_api");
    let mut task = Task::new(TaskId::MIN, stored.spec.clone());
    (task.service_id, task.spec_version) = (Some(stored.id), Some(stored.spec_version));
    world.edit(&ADMIN, |d, _| crud::run(d, Action::Create(task.into()))).unwrap();

    let visible = masked(&world.state, &shop);
    let (old, new) = (Some(stored.clone()), Some(stored.clone()));
    let commit = cluster_state::Commit {
        version: 1,
        at: Timestamp::ZERO,
        changes: vec![cluster_state::Change::Service(cluster_state::Diff { old, new })],
    };
    let commit = masked_commit(&commit, &world.state, &shop);
    let cluster_state::Change::Service(diff) = &commit.changes[0] else {
        panic!("{commit:?}");
    };
    let leaks = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).contains(LOGINS[0]);
    assert!(leaks(service::to_api(&stored).encode_to_vec()));
    let responses = [updated.unwrap(), rolled_back.unwrap()];
    let services = visible.services().iter().chain(&responses);
    for service in services.chain(&diff.old).chain(&diff.new) {
        assert!(!leaks(service::to_api(service).encode_to_vec()));
    }
    let task = visible.tasks().get(TaskId::MIN).unwrap();
    assert!(!leaks(api::Task::from(&**task).encode_to_vec()));
    let rollback = control::service::plan::PlannedChange::Rollback(stored.id.to_string());
    let plan = control::service::plan::of(
        &visible,
        (rollback, &deployer("shop")),
        Timestamp::ZERO,
        &|| false,
    )
    .unwrap();
    assert!(!leaks(plan.encode_to_vec()));
}

#[test]
fn the_response_to_an_admin_is_the_stored_service() {
    let mut world = with_login(LOGINS[0]);
    let updated = world.update(&ADMIN, "shop_api", |spec| spec.task.force_update = 1);
    assert_eq!(updated.unwrap(), world.service("shop_api"));
}

#[test]
fn a_deployers_login_alone_does_not_replace_the_previous_spec() {
    for login in LOGINS {
        let (mut world, shop) = (with_login(LOGINS[0]), deployer("shop"));
        let first = world.service("shop_api").spec.clone();
        move_to(&mut world, &shop, "a.test/api:2");
        world.update(&shop, "shop_api", |spec| set_login(spec, login)).unwrap();
        assert_eq!(registry_login::of(&world.service("shop_api").spec), Some(login));
        world.roll_back(&shop, "shop_api").unwrap();
        assert_eq!(world.service("shop_api").spec, first);
    }
}

#[test]
fn an_update_from_a_masked_state_gets_the_login_only_for_its_registry() {
    for login in LOGINS {
        for (image, expected) in [("a.test/api:2", Some(login)), ("b.test/api", None)] {
            let world = with_login(login);
            let stored = world.service("shop_api");
            let mut spec = Arc::unwrap_or_clone(registry_login::hidden(&stored.spec));
            container_mut(&mut spec).image = image.to_owned();
            let mut request = api::UpdateServiceRequest {
                service_id: stored.id.to_string(),
                spec: Some((&spec).into()),
                ..<_>::default()
            };
            service::restore_login(&world.state, &mut request);
            assert_eq!(registry_login::of(&service::spec(request.spec).unwrap()), expected);
        }
    }
}

//! Which changes start an earlier image on data that a later one has written.

use test_state::World;
use test_state::mounts::volume;
use test_state::specs::{EditSpec, service};
use types::claim::COPIES_LABEL;
use types::service::{UpdateState, UpdateStatus};
use types::writer::Writer;
use types::{ServiceMode, ServiceSpec};

use crate::{Effect, ServiceChange, review};

fn db(image: &str) -> ServiceSpec {
    service("shop_db").with_image(image).with_mount(volume("data", &[(COPIES_LABEL, "one")]))
}

/// Returns a cluster whose database runs an image, which has written its data.
fn written_by(image: &str) -> World {
    let mut world = World::with_nodes(1);
    world.deploy(db(image));
    world.start_task("shop_db", 1, 1);
    world.add_claim("data", 1, 1);

    let writer = Writer {
        service: "shop_db".to_owned(),
        image: image.to_owned(),
        started_at: world.now,
        task_created_at: world.now,
        has_run: true,
    };
    world.edit(&world.claim("data"), |claim| claim.writers.push(writer));
    world
}

fn effects(before: &World, new: &ServiceSpec, state: UpdateState) -> Vec<Effect> {
    let mut after = before.clone();
    after.deploy(new.clone());
    let status = UpdateStatus { state, ..UpdateStatus::default() };
    after.edit(&after.service("shop_db"), |service| service.update_status = Some(status));

    let old = before.service("shop_db");
    let change =
        ServiceChange { name: "shop_db", old: Some(&old.spec), wanted: None, new: Some(new) };
    let consequences = review(&before.state, &after.state, &[change]);
    consequences
        .into_iter()
        .map(|one| one.effect)
        .filter(|effect| *effect == Effect::ImageDowngraded)
        .collect()
}

#[test]
fn an_older_version_is_a_downgrade_and_so_is_a_rollback_to_an_image_of_unknown_age() {
    use UpdateState::{RollbackStarted, Updating};
    let world = written_by("postgres:16");

    for (image, state, is_downgrade) in [
        ("postgres:15", Updating, true),
        ("postgres:16", RollbackStarted, false),
        ("postgres:17", Updating, false),
        ("postgres:17", RollbackStarted, false),
        ("postgres:stable", Updating, false),
        ("postgres:stable", RollbackStarted, true),
    ] {
        let expected = Vec::from_iter(is_downgrade.then_some(Effect::ImageDowngraded));
        assert_eq!(effects(&world, &db(image), state), expected, "{image}, {state:?}");
    }

    let job = db("postgres:15").with(|spec| spec.mode = ServiceMode::GlobalJob);
    assert_eq!(effects(&world, &job, Updating), []);
}

#[test]
fn without_a_record_an_older_image_is_a_downgrade_only_on_data() {
    let stateless = |image| service("shop_db").with_image(image);
    let mut world = World::with_nodes(1);
    world.deploy(stateless("postgres:16"));
    world.start_task("shop_db", 1, 1);
    assert_eq!(effects(&world, &stateless("postgres:15"), UpdateState::Updating), []);

    let mut world = written_by("postgres:16");
    world.edit(&world.claim("data"), |claim| claim.writers.clear());
    let found = effects(&world, &db("postgres:15"), UpdateState::Updating);
    assert_eq!(found, [Effect::ImageDowngraded]);
}

//! What the user is told about a change: what is lost, and what is kept against their file.

use cluster_state::{Action, Step};
use test_state::World;

use super::*;

const BACKED_UP: [(&str, &str); 1] = [(BACKUP_LABEL, "offsite")];

fn running(spec: ServiceSpec) -> World {
    let mut world = World::with_nodes(1);
    world.deploy(spec);
    world
}

/// Stores what `author` gets for a spec, and returns the review with the draft that it covers.
fn begin_update(world: &World, wanted: &ServiceSpec, author: Author<'_>) -> (Review, Draft) {
    let current = world.service(&wanted.annotations.name);
    let spec = complete_spec(&world.state, &current.spec, wanted.clone(), author).into();
    let update = Action::Update(Service { spec, ..Service::clone(&current) }.into());

    let mut draft = Draft::new(&world.state, world.now);
    let mut review = Review::begin(&draft);
    review.note_wanted(wanted);
    draft.add(Step::unguarded(update)).unwrap();
    (review, draft)
}

fn told(world: &World, wanted: &ServiceSpec, author: Author<'_>) -> Vec<String> {
    let (review, draft) = begin_update(world, wanted, author);
    sentences(&review.finish(&draft))
}

fn at(target: &str, mount: Mount) -> Mount {
    Mount { target: target.to_owned(), ..mount }
}

#[test]
fn a_kept_protection_is_named_with_the_label_that_ends_it() {
    let world = running(db(volume("data", &PROTECTED)));

    assert_eq!(
        told(&world, &db(volume("data", &[])), Author::LimitedClient),
        [
            format!(
                "service db: volume data keeps its backup schedule; to end that, set the volume \
                 label {BACKUP_LABEL} to an empty value"
            ),
            format!(
                "service db: volume data keeps its limit of one writer; to end that, set the \
                 volume label {EXCLUSIVE_LABEL}=false"
            ),
        ]
    );
    assert_eq!(told(&world, &db(volume("data", &PROTECTED)), Author::LimitedClient), [""; 0]);
}

#[test]
fn the_protection_of_one_volume_does_not_answer_for_another() {
    let logs = at("/logs", volume("logs", &BACKED_UP));
    let world = running(service("db", [volume("data", &BACKED_UP), logs.clone()]));

    let answer = told(&world, &service("db", [volume("data", &[]), logs]), Author::LimitedClient);

    assert_eq!(answer.len(), 1, "{answer:?}");
    assert!(answer[0].contains("volume data keeps its backup schedule"), "{answer:?}");
}

#[test]
fn a_mount_that_stays_against_the_file_is_named_after_the_losses() {
    let logs = at("/logs", volume("logs", &[]));
    let world = running(from_compose(service("db", [project_volume("data", "db"), logs])));
    let wanted = service("db", [bind("/home/ci/shop/data/db"), at("/logs", volume("new", &[]))]);

    assert_eq!(
        told(&world, &wanted, Author::LimitedClient),
        [
            "service db: /logs changes to volume new; its data stays behind in volume logs",
            "service db: /data keeps its data in \"db\" of volume data",
        ]
    );
}

#[test]
fn the_volume_of_an_image_is_named_only_when_it_is_left() {
    let name = image_volume::name("db", 1, "/data");
    let mut world = running(from_compose(service("db", [])));
    world.add_claim(&name, 1, 1);

    assert_eq!(told(&world, &service("db", []), Author::LimitedClient), [""; 0]);
    assert_eq!(
        told(&world, &from_compose(db(volume("data", &[]))), Author::FullClient),
        [format!(
            "service db: /data changes to volume data; its data stays behind in volume {name}"
        )]
    );
    assert_eq!(told(&world, &from_compose(service("db", [])), Author::FullClient), [""; 0]);
}

#[test]
fn a_review_covers_removals_but_nothing_from_before_its_beginning() {
    let mut world = running(db(volume("data", &[])));
    world.deploy(service("cache", [volume("cache", &[])]));
    let removal = |name: &str| {
        Step::unguarded(Action::Remove(cluster_state::Key::Service(world.service(name).id)))
    };

    let mut draft = Draft::new(&world.state, world.now);
    draft.add(removal("cache")).unwrap();
    let review = Review::begin(&draft);
    draft.add(removal("db")).unwrap();

    assert_eq!(
        sentences(&review.finish(&draft)),
        ["service db: /data is no longer mounted; its data stays behind in volume data"]
    );
}

#[test]
fn a_refusal_names_the_kept_protection_that_may_have_caused_it() {
    let admitted = db(volume("data", &[(EXCLUSIVE_LABEL, "true")]));
    let explain = |error, wanted: &[Mount]| explain_refusal(error, wanted, &admitted).to_string();
    let refusal = || ControlError::Precondition("two writers".to_owned());
    let bare = [volume("data", &[])];

    let text = explain(refusal(), &bare);
    assert!(text.starts_with("two writers\nhint: volume data keeps its limit of one"), "{text}");
    assert_eq!(explain(refusal(), mounts_of(&admitted)), "two writers");
    assert_eq!(explain(ControlError::Argument("bad name".to_owned()), &bare), "bad name");
}

#[test]
fn an_answer_is_printable_and_counts_what_it_leaves_out() {
    let downgrade = |service: String| Consequence { service, effect: Effect::ImageDowngraded };
    let many: Vec<_> = (0..43).map(|number| downgrade(format!("db\u{1b}{number}"))).collect();

    let answer = sentences(&many);

    assert!(answer[0].starts_with("service db0: "), "{answer:?}");
    assert_eq!(answer[40..], ["3 more changes to data and logins are not shown"]);
    assert_eq!(sentences(&many[..40]).len(), 40);
}

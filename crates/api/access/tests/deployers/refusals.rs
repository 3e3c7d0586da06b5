//! An edit that has no effect tells a deployer no more than a read would.

use types::service::{UpdateState, UpdateStatus};

use super::*;

/// What the manager answers, without keeping the change.
fn response_to<R>(
    world: &World,
    who: &Principal,
    edit: impl FnOnce(&mut Draft) -> Result<R> + Clone,
) -> Result<R> {
    let mut draft = Draft::new(&world.state, Timestamp::ZERO);
    match attempt(&mut draft, who.clone(), edit) {
        EditOutcome::Visible(answer) => answer,
        EditOutcome::Withheld(replay) => replay.answer(),
    }
}

#[test]
fn a_right_guess_at_a_secret_is_answered_as_a_wrong_one() {
    let world = World::new();
    let secret = world.state.secrets().by_name("blog_x").next().unwrap();
    let guess = |who: &Principal, data: &[u8]| {
        let mut spec = secret.spec.clone();
        spec.data = SecretBytes::new(data);
        let (id, version) = (secret.id.to_string(), secret.meta.version);
        let update = |draft: &mut Draft| secret::update(draft, &id, version, spec);
        response_to(&world, who, update).map(drop).map_err(|e| format!("{e:?}"))
    };
    let (owner, other) = (deployer("blog"), deployer("shop"));
    assert!(guess(&owner, b"s").is_ok() && guess(&owner, b"t").is_err());
    assert!(guess(&other, b"s").is_err());
    assert_eq!(guess(&other, b"s"), guess(&other, b"t"));
}

#[test]
fn a_refusal_quotes_nothing_of_another_stack() {
    let mut world = World::new();
    let mut failed = Service::clone(&world.service("blog_db"));
    failed.update_status = Some(UpdateStatus {
        state: UpdateState::Paused,
        message: "task a: it is failed: its health check failed: canary-value".into(),
        ..<_>::default()
    });
    let id = failed.id.to_string();
    let pause = |d: &mut Draft, _: &mut _| crud::run(d, Action::Update(failed.into()));
    world.edit(&Principal::Unrestricted, pause).unwrap();
    let error_for = |stack| {
        let promote = |draft: &mut Draft| control::service::scaling::promote(draft, &id);
        response_to(&world, &deployer(stack), promote).unwrap_err().to_string()
    };
    assert!(error_for("blog").contains("canary-value"));
    assert!(!error_for("shop").contains("canary-value"), "{}", error_for("shop"));
}

#[test]
fn any_edit_without_an_effect_is_answered_from_the_masked_state() {
    let (world, who) = (World::new(), deployer("shop"));
    let everything = |draft: &mut Draft| format!("{:?}", draft.state());
    let answered = response_to(&world, &who, |draft| Ok(everything(draft))).unwrap();
    let refuse = |draft: &mut Draft| Err::<(), _>(ControlError::Argument(everything(draft)));
    for text in [answered, response_to(&world, &who, refuse).unwrap_err().to_string()] {
        assert!(text.contains("of-shop_db") && !text.contains("of-blog_db"));
    }
    let refuse_if_seen = |draft: &mut Draft| {
        if everything(draft).contains("of-blog_db") { refuse(draft) } else { Ok(()) }
    };
    forbidden(response_to(&world, &who, refuse_if_seen), "only an admin may see");
}

#[test]
fn the_changes_of_a_commit_are_masked_as_the_state_is() {
    let world = World::new();
    let created = |name| {
        let (old, new) = (None, Some(world.service(name)));
        cluster_state::Change::Service(cluster_state::Diff { old, new })
    };
    let commit = cluster_state::Commit {
        version: 1,
        at: Timestamp::ZERO,
        changes: vec![created("shop_db"), created("blog_db")],
    };
    let seen = format!("{:?}", masked_commit(&commit, &world.state, &deployer("shop")));
    assert!(seen.contains("of-shop_db") && seen.contains("blog_db"));
    assert!(!seen.contains("of-blog_db"));
}

//! Which consequences need consent, and what each kind of consent covers.

use types::naming::STACK_LABEL;

use super::*;

fn harms(old: &[ServiceSpec], new: &[ServiceSpec]) -> Harms {
    let before = state_of(old);
    let after = state_of(new);
    let to_change = |name| ServiceChange {
        name,
        old: spec_named(&before, name),
        wanted: None,
        new: spec_named(&after, name),
    };
    let names = old.iter().chain(new).map(|spec| spec.annotations.name.as_str());
    let changes: Vec<_> = names.map(to_change).collect();

    Harms::of(&review(&before, &after, &changes), &changes)
}

fn moved_to(name: &str) -> Harms {
    harms(&[db(volume("data", &[]))], &[db(volume(name, &[]))])
}

#[test]
fn only_the_harms_that_the_user_has_read_are_accepted() {
    let shown = moved_to("other").sentences();

    let refusal = moved_to("other").check(Consent::Shown(&[])).unwrap_err().to_string();
    assert_eq!(
        refusal,
        "service db: /data changes to volume other; its data stays behind in volume data\n\
         hint: if that is what you want, add --accept"
    );
    assert!(moved_to("other").check(Consent::Shown(&shown)).is_ok());
    assert!(moved_to("third").check(Consent::Shown(&shown)).is_err());
    assert!(moved_to("third").check(Consent::All).is_ok());
    assert!(moved_to("data").check(Consent::Shown(&[])).is_ok());
}

#[test]
fn the_answer_to_a_refusal_covers_only_the_harms_of_that_refusal() {
    let refusal = moved_to("other").check(Consent::Shown(&[])).unwrap_err().to_string();
    let consent = Consent::Refusal(types::hash::fnv1a(refusal.lines().next().unwrap()));

    assert!(moved_to("other").check(consent).is_ok());
    assert!(moved_to("third").check(consent).is_err());
}

#[test]
fn a_label_covers_only_the_change_whose_code_was_printed() {
    let old = Service::new(ServiceId::MIN, db(volume("data", &[])));
    let new = db(volume("other", &[]));
    let check = |harms: Harms, old: &Service, new: &ServiceSpec, code: Option<&str>| {
        harms.check(Consent::Label { old: Some(old), new, code }).map_err(|why| why.to_string())
    };

    let refusal = check(moved_to("other"), &old, &new, None).unwrap_err();
    let code = refusal.split_once("swarmctl.accept=").map(|(_, code)| code);
    assert_eq!(check(moved_to("other"), &old, &new, code), Ok(()));
    assert!(check(moved_to("other"), &old, &new, Some("true")).is_err());
    assert!(check(moved_to("third"), &old, &new, code).is_err());

    let updated_since = Service { previous_spec_version: Some(7), ..old.clone() };
    assert!(check(moved_to("other"), &updated_since, &new, code).is_err());

    let mut with_other_image = new.clone();
    with_other_image.task.container_mut().unwrap().image = "db:0".to_owned();
    assert!(check(moved_to("other"), &old, &with_other_image, code).is_err());
}

#[test]
fn a_second_project_needs_consent_unless_the_volume_is_external() {
    let of_project = |project: &str, labels: &[(&str, &str)]| {
        let mut spec = service(&format!("{project}_db"), [volume("app-db", labels)]);
        spec.annotations.labels.insert(STACK_LABEL.to_owned(), project.to_owned());
        spec
    };
    let prod = [of_project("prod", &[(STACK_LABEL, "prod")])];
    let count = |stage| harms(&prod, &[prod[0].clone(), stage]).sentences().len();

    assert_eq!(count(of_project("stage", &[(STACK_LABEL, "stage")])), 1);
    assert_eq!(count(of_project("stage", &[])), 0);
}

#[test]
fn an_earlier_image_needs_consent_only_when_the_service_gets_it() {
    let on = |image: &str| {
        let mut spec = db(volume("data", &[]));
        spec.task.container_mut().unwrap().image = image.to_owned();
        spec
    };
    let downgrade = [Consequence { service: "db".to_owned(), effect: Effect::ImageDowngraded }];
    let count = |old: Option<&ServiceSpec>| {
        let change = ServiceChange { name: "db", old, wanted: None, new: Some(&on("db:1")) };
        Harms::of(&downgrade, &[change]).sentences().len()
    };

    assert_eq!([count(Some(&on("db:2"))), count(None), count(Some(&on("db:1")))], [1, 1, 0]);
}

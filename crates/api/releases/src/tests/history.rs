//! What the history keeps, and rollbacks that users ask for.

use types::container::SecretReference;
use types::release::RELEASES_KEPT;
use types::{SecretBytes, SecretSpec};

use super::*;

#[test]
fn each_rollback_goes_further_back_and_restores_the_set_of_services() {
    let mut shop = Shop::new();
    shop.deploy(&[migration("schema:1"), spec("web", "app:1"), migrated(spec("old", "app:1"))]);
    shop.deploy(&[spec("web", "app:2")]);
    let mut request =
        shop.request(&[migration("schema:2"), spec("web", "app:3"), spec("new", "app:3")]);
    request.remove.push("shop_old".to_owned());
    shop.send(&ADMIN, &request).unwrap();
    shop.finish();

    for (target, image) in [(2, "app:2"), (1, "app:1")] {
        shop.roll_back(&ADMIN, 0).unwrap();
        let release = shop.finish();
        assert_eq!((release.rollback_to, &*release.outcome), (target, "deployed"));
        assert_eq!([shop.image("web"), shop.image("old")], [image, "app:1"]);
        assert_eq!((shop.service("new"), shop.runs_of("migrate")), (None, 2));
        assert!(release.notes[0].starts_with("job shop_migrate has run"));
    }
    let refused = shop.roll_back(&ADMIN, 0).unwrap_err().to_string();
    assert_eq!(refused, "project shop has no successful release before release 1");
    shop.roll_back(&ADMIN, 3).unwrap();
    shop.finish();
    assert_eq!([shop.image("web"), shop.image("new")], ["app:3", "app:3"]);
}

#[test]
fn after_an_update_by_hand_a_rollback_returns_to_the_current_release() {
    let mut shop = Shop::new();
    shop.deploy(&[spec("web", "app:1")]);
    shop.deploy(&[spec("web", "app:2")]);
    let update = ServiceUpdate::to(&shop.service("web").unwrap(), spec("web", "app:3"));
    let now = shop.0.now;
    (shop.0.write(|draft, _| service::update(draft, update, now))).unwrap();
    assert_eq!(shop.image("web"), "app:3");
    shop.roll_back(&ADMIN, 0).unwrap();
    assert_eq!(shop.finish().rollback_to, 2);
    assert_eq!(shop.image("web"), "app:2");
}

#[test]
fn services_from_before_the_first_release_become_one() {
    let mut shop = Shop::new();
    let now = shop.0.now;
    let create = |draft: &mut Draft, entropy: &mut dyn types::Entropy| {
        service::create(draft, spec("web", "app:1"), now, entropy)
    };
    shop.edit(&ADMIN, create).unwrap();
    shop.0.run(10 * SECOND).unwrap();
    let release = shop.deploy(&[spec("web", "broken")]);
    assert_eq!((release.number, &*release.outcome), (2, "rolled back"));
    assert_eq!(shop.history()[1].origin(), pb::ReleaseOrigin::Baseline);
}

#[test]
fn the_history_is_bounded_keeps_the_last_good_release_and_protects_its_images() {
    let mut shop = Shop::new();
    let images: Vec<_> = (1..=13)
        .map(|content| {
            let image = shop.push("shop-web", content);
            if content > 2 {
                shop.0.agents.set_behaviour(&image, Behaviour::Crashes);
            }
            shop.deploy(&[spec("web", &image)]);
            image
        })
        .collect();
    let numbers: Vec<_> = shop.history().iter().map(|release| release.number).collect();
    assert_eq!((numbers.len(), numbers.last()), (RELEASES_KEPT + 1, Some(&2)));
    let pruned = shop.0.write(|draft, _| control::image::prune(draft, true));
    assert_eq!(pruned.unwrap().deleted, [images[2].clone()]);
    assert_eq!(shop.0.state.stored_images().len(), RELEASES_KEPT + 1);

    let refused = shop.roll_back(&ADMIN, 1).unwrap_err().to_string();
    assert!(refused.contains("no release 1; the kept releases are 2, 4, 5"), "{refused}");
    let refused = shop.roll_back(&ADMIN, 13).unwrap_err().to_string();
    assert!(refused.ends_with("it did not succeed; release 2 did"), "{refused}");

    let id = shop.service("web").unwrap().id.to_string();
    (shop.0.write(|draft, _| service::remove(draft, &id))).unwrap();
    shop.0.run(10 * SECOND).unwrap();
    assert_eq!(shop.history(), [], "the history goes with the last service");
}

#[test]
fn a_rollback_warns_of_decrypted_files_that_the_service_no_longer_has() {
    let mut shop = Shop::new();
    let key = SecretSpec {
        annotations: Annotations::named("key"),
        data: SecretBytes::new(*b"s"),
        ..<_>::default()
    };
    let key =
        (shop.0.write(|draft, entropy| control::secret::create(draft, key, entropy))).unwrap();
    let with_key = |image| {
        let mut web = spec("web", image);
        let container = web.task.container_mut().unwrap();
        let target = "/site".to_owned();
        container.mounts.push(Mount { kind: MountKind::Tmpfs, target, ..Mount::default() });
        container.secrets.push(SecretReference {
            secret_id: key.id,
            secret_name: "key".to_owned(),
            file: Some(types::container::FileTarget::named("/site/keys.yaml")),
        });
        web
    };
    for web in [with_key("app:1"), with_key("app:2"), spec("web", "app:3")] {
        shop.deploy(&[web]);
    }

    for (number, is_new) in [(2, true), (1, false)] {
        let warnings = shop.roll_back(&ADMIN, number).unwrap().warnings.join("\n");
        assert_eq!(warnings.contains("gets /site/keys.yaml in plain text"), is_new, "{warnings}");
        shop.finish();
    }
}

#[test]
fn a_rollback_whose_image_or_secret_is_gone_changes_nothing() {
    let mut shop = Shop::new();
    let key = SecretSpec {
        annotations: Annotations::named("key"),
        data: SecretBytes::new(*b"s"),
        ..<_>::default()
    };
    let key =
        (shop.0.write(|draft, entropy| control::secret::create(draft, key, entropy))).unwrap();
    let mut with_key = spec("web", "app:1");
    with_key.task.container_mut().unwrap().secrets = vec![SecretReference {
        secret_id: key.id,
        secret_name: "key".to_owned(),
        file: Some(types::container::FileTarget::named("key")),
    }];
    let image = shop.push("shop-web", 1);
    for web in [with_key, spec("web", &image), spec("web", "app:3"), spec("web", "app:4")] {
        shop.deploy(&[web]);
    }
    let request = pb::RemoveImageRequest { name: image, ..<_>::default() };
    (shop.0.write(|draft, _| control::image::remove(draft, &request))).unwrap();
    (shop.0.write(|draft, _| control::secret::remove(draft, &key.id.to_string()))).unwrap();

    let version = shop.0.state.version();
    for (number, cause) in
        [(1, "secret \"key\" was removed"), (2, "image swarmd.internal/shop-web")]
    {
        let refused = shop.roll_back(&ADMIN, number).unwrap_err().to_string();
        assert!(refused.contains(cause), "{refused}");
        assert!(get(&shop.0.state, "shop", number).unwrap().obstacle.contains(cause));
    }
    assert_eq!(shop.0.state.version(), version);
}

#[test]
fn a_rollback_moves_a_tag_back_unless_a_later_push_has_it() {
    let mut shop = Shop::new();
    let mut images = Vec::new();
    for content in 1..=3 {
        images.push(shop.push("shop-web", content));
        shop.deploy(&[with_volume(spec("web", &images[images.len() - 1]), "data")]);
    }
    let answer = shop.roll_back(&ADMIN, 2).unwrap();
    assert!(answer.warnings[0].contains("returns to an earlier image"));
    shop.finish();
    assert_eq!(shop.tagged("shop-web"), images[1]);

    let fix = shop.push("shop-web", 4);
    shop.roll_back(&ADMIN, 1).unwrap();
    shop.finish();
    assert_eq!([shop.image("web"), shop.tagged("shop-web")], [images[0].clone(), fix]);
}

#[test]
fn differences_have_compose_keys() {
    let mut shop = Shop::new();
    shop.deploy(&[spec("web", "app:1")]);
    let mut web = once(spec("web", "app:2"));
    web.task.container_mut().unwrap().env = vec!["MODE=a=b".to_owned()];
    web.task.container_mut().unwrap().read_only = true;
    shop.deploy(&[web, spec("new", "app:2")]);
    let request = pb::CompareReleasesRequest { stack: "shop".to_owned(), from: 0, to: 2 };
    let rows = compare(&shop.0.state, &request).unwrap().differences;
    let row = |d: &pb::ReleaseDifference| format!("{} {}: {}>{}", d.service, d.key, d.old, d.new);
    let expected = [
        "shop_new service: >app:2",
        "shop_web environment.MODE: >a=b",
        "shop_web image: app:1>app:2",
        "shop_web restart: >changed",
        "shop_web other settings: >changed",
    ];
    assert_eq!(rows.iter().map(row).collect::<Vec<_>>(), expected);
}

#[test]
fn settings_that_have_failed_or_were_undone_are_no_target_of_a_rollback() {
    let has_target = |shop: &Shop| {
        let web = shop.service("web").unwrap();
        monitoring::history::has_rollback_target(&shop.0.state, &web)
    };
    let mut shop = Shop::new();
    shop.deploy(&[spec("web", "app:1")]);
    shop.deploy(&[spec("web", "app:2")]);
    assert!(has_target(&shop));

    shop.roll_back(&ADMIN, 1).unwrap();
    shop.finish();
    assert!(!has_target(&shop));

    shop.deploy(&[spec("web", "broken")]);
    assert!(!has_target(&shop));
}

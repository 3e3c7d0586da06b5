//! What is deleted with old releases, and what stays.

use types::container::{FileTarget, SecretReference};
use types::release::{PROJECT_FILE_LABEL, RELEASES_KEPT, VERSION_LABEL};
use types::{Cluster, SecretBytes, SecretSpec};

use super::*;
use crate::retention::collect;

pub(super) fn clean_up(shop: &mut Shop) {
    while shop.0.write(|draft, _| collect(draft)).unwrap() {}
}

pub(super) fn turn_on_pruning(shop: &mut Shop) {
    let mut cluster = Cluster::clone(shop.0.state.cluster().unwrap());
    cluster.spec.annotations.labels.insert(types::image::PRUNE_LABEL.into(), "on".into());
    shop.0.act(Action::Update(cluster.into())).unwrap();
    clean_up(shop);
}

fn release_image(shop: &mut Shop, service: &str, number: u8) {
    let image = shop.push(&format!("{service}:{number}"), number);
    shop.deploy(&[spec(service, &image)]);
    clean_up(shop);
}

fn is_stored(shop: &Shop, name: &str) -> bool {
    control_base::lookup::image_named(&shop.0.state, name).is_some()
}

#[test]
fn an_image_goes_with_its_last_release_once_that_is_asked_for() {
    let mut shop = Shop::new();
    shop.push("unreleased:1", 100);
    (101..=102).for_each(|number| release_image(&mut shop, "db", number));
    (1..=13).for_each(|number| release_image(&mut shop, "web", number));
    assert_eq!(shop.0.state.stored_images().len(), 16);

    // This push precedes a deploy of an old revision.
    shop.push("web:2", 2);
    turn_on_pruning(&mut shop);
    assert!(!is_stored(&shop, "web:1") && !is_stored(&shop, "web:3"));
    assert!(["unreleased:1", "db:101", "web:2", "web:4"].iter().all(|name| is_stored(&shop, name)));

    for name in ["db", "web"] {
        let id = shop.service(name).unwrap().id.to_string();
        shop.0.write(|draft, _| service::remove(draft, &id)).unwrap();
        shop.0.run(10 * SECOND).unwrap();
        clean_up(&mut shop);
    }
    release_image(&mut shop, "web", 14);
    assert_eq!(shop.0.state.stored_images().len(), 15, "down and up delete nothing");
}

fn create_secret(shop: &mut Shop, name: &str, labels: &[(&str, &str)]) -> SecretReference {
    let mut annotations = Annotations::named(name);
    for (key, value) in labels.iter().chain(&[(STACK_LABEL, "shop")]) {
        annotations.labels.insert((*key).to_owned(), (*value).to_owned());
    }
    let spec = SecretSpec {
        annotations,
        data: SecretBytes::new(name.as_bytes()),
        ..SecretSpec::default()
    };
    let secret = shop.edit(&ADMIN, |draft, entropy| control::secret::create(draft, spec, entropy));

    let file = FileTarget { name: "key".into(), uid: "0".into(), gid: "0".into(), mode: 0o400 };
    SecretReference {
        secret_id: secret.unwrap().id,
        secret_name: name.to_owned(),
        file: Some(file),
    }
}

#[test]
fn old_versions_and_project_files_go_and_every_kept_release_can_return() {
    let mut shop = Shop::new();
    create_secret(&mut shop, "fixed", &[]);
    create_secret(&mut shop, "key", &[]);
    create_secret(&mut shop, "deleted.js", &[(PROJECT_FILE_LABEL, "true")]);
    for version in 2..=14 {
        let secret =
            create_secret(&mut shop, &format!("key.v{version}"), &[(VERSION_LABEL, "key")]);
        let mut web = spec("web", "app:1");
        web.task.container_mut().unwrap().secrets.push(secret);
        shop.deploy(&[web]);
    }
    create_secret(&mut shop, "next.js", &[(PROJECT_FILE_LABEL, "true")]);
    clean_up(&mut shop);

    let secrets = shop.0.state.secrets();
    assert_eq!(secrets.len(), RELEASES_KEPT + 2);
    assert!(["fixed", "next.js", "key.v5"].iter().all(|name| secrets.by_name(name).count() == 1));
    shop.roll_back(&ADMIN, 4).unwrap();
    assert_eq!(shop.finish().outcome, "deployed");
}

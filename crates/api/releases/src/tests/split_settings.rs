//! A rollback that keeps an upgraded service, and returns a client with which it shares a setting.

use monitoring::problems::{self, Managers};

use super::*;

fn with_variable(mut spec: ServiceSpec, entry: &str) -> ServiceSpec {
    spec.task.container_mut().unwrap().env = vec![entry.to_owned()];
    spec
}

/// Upgrades a database and changes its password, in a release whose web service is broken.
fn fail_with(old_of_web: &str, new_of_web: &str) -> (Shop, pb::Release) {
    let db = |image, entry| with_variable(with_volume(spec("db", image), "data"), entry);
    let web = |image, entry| {
        with_variable(after(spec("web", image), "db", DependencyCondition::Healthy), entry)
    };

    let mut shop = Shop::new();
    shop.deploy(&[db("db:1", "PW=old-word"), web("web:1", old_of_web)]);
    let release = shop.deploy(&[db("db:2", "PW=new-word"), web("broken", new_of_web)]);
    assert_eq!(state_of(&release, "db"), MemberState::KeptForData);
    (shop, release)
}

#[test]
fn a_password_that_returns_in_only_one_service_fails_the_release() {
    for (old, new) in [
        ("PW=old-word", "PW=new-word"),
        ("DB_PASSWORD=old-word", "DB_PASSWORD=new-word"),
        ("URL=pg://app:old-word@db", "URL=pg://app:new-word@db"),
    ] {
        let (shop, release) = fail_with(old, new);
        assert_eq!(release.outcome, "failed", "{new}");

        let problems = problems::list(&shop.0.state, &Managers::default(), shop.0.now);
        let problem = problems.iter().find(|problem| problem.kind == "release-failed").unwrap();
        assert!(problem.message.contains("shop_db keeps the new value of variable PW"));
        assert!(!problem.message.contains("-word"), "{problem:?}");
    }
}

#[test]
fn unrelated_changes_are_rolled_back() {
    assert_eq!(fail_with("MODE=a", "MODE=b").1.outcome, "rolled back");
}

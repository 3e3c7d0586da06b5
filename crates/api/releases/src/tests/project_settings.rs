//! The settings of a project are those of its last deploy or rollback.

use types::copies::{DRILL_LABEL, PREVIEW_LABEL};
use types::project_settings::ProjectSettings;

use super::*;

fn with_drill(mut spec: ServiceSpec, schedule: &str) -> ServiceSpec {
    spec.annotations.labels.insert(DRILL_LABEL.to_owned(), schedule.to_owned());
    spec
}

fn web(schedule: &str) -> ServiceSpec {
    with_drill(spec("web", "web:1"), schedule)
}

fn worker(schedule: &str) -> ServiceSpec {
    with_drill(spec("worker", "worker:1"), schedule)
}

impl Shop {
    /// Returns a project whose worker still has the schedule of release 1.
    fn with_two_schedules() -> Self {
        let mut shop = Self::new();
        shop.deploy(&[web("monthly"), worker("monthly")]);
        shop.deploy(&[web("weekly")]);
        shop
    }

    fn drill_setting(&self) -> Option<&str> {
        control_base::project_settings::get(&self.0.state, "shop", DRILL_LABEL)
    }

    /// Changes a service as `service update` does.
    fn change_outside_releases(&mut self, name: &str, change: impl FnOnce(&mut ServiceSpec)) {
        let mut service = Service::clone(&self.service(name).unwrap());
        change(Arc::make_mut(&mut service.spec));
        service.spec_version = service.next_spec_version();
        self.0.update(service).unwrap();
    }

    fn scale_worker(&mut self) {
        self.change_outside_releases("worker", |spec| {
            spec.mode = ServiceMode::Replicated { replicas: 2 };
        });
    }
}

#[test]
fn scaling_a_service_does_not_revive_its_settings() {
    let mut shop = Shop::with_two_schedules();
    shop.scale_worker();
    assert_eq!(shop.drill_setting(), Some("weekly"));
}

#[test]
fn a_deploy_of_one_service_removes_a_setting_for_all() {
    let mut shop = Shop::new();
    let mut with_preview = worker("monthly");
    with_preview.annotations.labels.insert(PREVIEW_LABEL.to_owned(), "expires=60".to_owned());
    shop.deploy(&[web("monthly"), with_preview]);
    assert_eq!(control_base::project_settings::of(&shop.0.state, "shop").labels.len(), 2);

    shop.deploy(&[spec("web", "web:1")]);
    shop.scale_worker();
    let none = ProjectSettings::default();
    assert_eq!(control_base::project_settings::of(&shop.0.state, "shop"), none);
    assert_eq!(settings_checksum(&shop.0.state, "shop"), none.checksum());
}

#[test]
fn a_deploy_that_changes_no_service_sets_the_settings_of_those_that_it_names() {
    let mut shop = Shop::with_two_schedules();
    let unchanged = vec!["shop_worker".to_owned()];
    shop.send(&ADMIN, &pb::StartReleaseRequest { unchanged, ..shop.request(&[]) }).unwrap();
    shop.finish();
    assert_eq!(shop.drill_setting(), Some("monthly"));
}

#[test]
fn a_release_that_only_removes_a_service_keeps_the_settings() {
    let mut shop = Shop::with_two_schedules();
    let remove = vec!["shop_web".to_owned()];
    shop.send(&ADMIN, &pb::StartReleaseRequest { remove, ..shop.request(&[]) }).unwrap();
    shop.finish();
    assert_eq!(shop.drill_setting(), Some("weekly"));
}

#[test]
fn a_rollback_returns_to_the_settings_of_its_target() {
    let mut shop = Shop::with_two_schedules();
    shop.deploy(&[web("daily"), worker("daily")]);

    shop.roll_back(&ADMIN, 2).unwrap();
    shop.finish();
    shop.scale_worker();
    assert_eq!(shop.drill_setting(), Some("weekly"));
}

#[test]
fn a_failed_deploy_that_is_undone_leaves_the_settings_as_they_were() {
    let mut shop = Shop::with_two_schedules();
    let failed = shop.deploy(&[with_drill(spec("worker", "broken"), "daily")]);
    assert_eq!(failed.state(), pb::ReleaseState::RolledBack);
    assert_eq!(shop.drill_setting(), Some("weekly"));
}

#[test]
fn a_label_that_changes_without_a_release_counts_until_the_next_one() {
    let mut shop = Shop::with_two_schedules();
    shop.change_outside_releases("web", |spec| *spec = web("hourly"));
    shop.scale_worker();
    assert_eq!(shop.drill_setting(), Some("hourly"));

    shop.deploy(&[worker("daily")]);
    assert_eq!(shop.drill_setting(), Some("daily"));

    for name in ["web", "worker"] {
        shop.change_outside_releases(name, |spec| {
            spec.annotations.labels.remove(DRILL_LABEL);
        });
    }
    assert_eq!(shop.drill_setting(), None);
}

#[test]
fn the_labels_count_until_a_release_stores_the_settings() {
    let mut shop = Shop::with_two_schedules();
    for release in shop.0.state.clone().releases().iter() {
        shop.0.update(Release { settings: None, ..Release::clone(release) }).unwrap();
    }
    assert_eq!(shop.drill_setting(), Some("weekly"));

    shop.deploy(&[web("daily"), worker("daily")]);
    shop.roll_back(&ADMIN, 2).unwrap();
    shop.finish();
    shop.scale_worker();
    assert_eq!(shop.drill_setting(), Some("weekly"));
}

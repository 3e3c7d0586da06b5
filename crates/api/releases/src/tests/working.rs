//! A rollback ends on an application that works.

use test_cluster::Timing;
use types::options::Schedule;
use types::service::{EndpointSpec, FailureAction, PortConfig, PublishMode};

use test_state::specs::EditSpec;

use super::*;

fn published(mut spec: ServiceSpec, published_port: u32) -> ServiceSpec {
    let port = PortConfig {
        target_port: 80,
        published_port,
        publish_mode: PublishMode::Host,
        ..PortConfig::default()
    };
    spec.endpoint = Some(EndpointSpec { ports: vec![port], ..EndpointSpec::default() });
    spec
}

fn routed(mut spec: ServiceSpec, host: &str) -> ServiceSpec {
    spec.options.routes.insert("site".to_owned(), format!("{host}:80").parse().unwrap());
    spec
}

fn retrying(mut spec: ServiceSpec) -> ServiceSpec {
    spec.task.restart.as_mut().unwrap().condition = RestartCondition::OnFailure;
    spec
}

impl Shop {
    fn count_tasks(&self, image: &str, state: TaskState) -> usize {
        let tasks = self.0.state.tasks().iter();
        tasks
            .filter(|task| image_of(&task.service_spec) == image && task.status.state == state)
            .count()
    }

    fn change(&mut self, name: &str, edit: impl FnOnce(&mut ServiceSpec)) {
        let service = self.service(name).unwrap();
        let mut spec = ServiceSpec::clone(&service.spec);
        edit(&mut spec);
        let now = self.0.now;
        self.0
            .write(|draft, _| service::update(draft, ServiceUpdate::to(&service, spec), now))
            .unwrap();
    }

    /// Finishes the release, and checks after every round that a task serves the host.
    fn finish_serving(&mut self, host: &str) -> pb::Release {
        let is_over = |state: &State| {
            let is_served = state.services().iter().any(|service| {
                let mut tasks = state.tasks().of_service(service.id);
                service.spec.options.routes.values().any(|route| route.host == host)
                    && tasks.any(|task| task.status.state == TaskState::Running)
            });
            let is_over = active(state, "shop").is_none();
            assert!(is_served || is_over);
            is_over
        };
        self.0.run_until(is_over).unwrap();
        self.history().remove(0)
    }
}

#[test]
fn a_failed_migration_stops_trying_and_holds_nothing_back() {
    for is_automatic in [true, false] {
        let mut shop = Shop::new();
        let version = |schema, app| [retrying(migration(schema)), migrated(spec("web", app))];
        shop.deploy(&version("schema:1", "app:1"));

        let mut request = shop.request(&version("broken", "app:2"));
        request.policy.as_mut().unwrap().rolls_back = is_automatic;
        shop.send(&ADMIN, &request).unwrap();
        shop.finish();
        if !is_automatic {
            shop.roll_back(&ADMIN, 0).unwrap();
            assert_eq!(shop.finish().outcome, "deployed");
        }

        // Another attempt would now succeed.
        shop.0.agents.set_behaviour("broken", Behaviour::Completes);
        shop.change("web", |web| web.mode = ServiceMode::Replicated { replicas: 2 });
        shop.0.run(600 * SECOND).unwrap();
        assert_eq!(shop.count_tasks("broken", TaskState::Complete), 0);
        assert_eq!(shop.count_tasks("app:1", TaskState::Running), 2);
        assert!(shop.count_tasks("broken", TaskState::Failed) > 0, "its logs remain");

        assert_eq!(shop.deploy(&version("schema:2", "app:2")).outcome, "deployed");
        assert_eq!(shop.count_tasks("schema:2", TaskState::Complete), 1);
    }
}

#[test]
fn a_migration_that_is_stopped_by_hand_still_holds_back_its_dependents() {
    let mut shop = Shop::new();
    shop.deploy(&[migration("broken"), migrated(spec("web", "app:1"))]);
    shop.change("migrate", |job| job.options.stopped = Some(types::options::Stopped::default()));
    shop.0.run(60 * SECOND).unwrap();
    assert_eq!(shop.count_tasks("app:1", TaskState::Running), 0);
}

#[test]
fn a_running_migration_ends_its_attempt_and_makes_no_other() {
    for (behaviour, end) in
        [(Behaviour::Completes, TaskState::Complete), (Behaviour::Crashes, TaskState::Failed)]
    {
        let mut shop = Shop::new();
        shop.0.agents.set_behaviour("long", behaviour);
        shop.0.agents.set_timing("long", Timing { run: 60 * SECOND, ..Timing::default() });
        shop.deploy(&[migration("schema:1"), spec("worker", "app:1")]);

        let release = shop.deploy(&[retrying(migration("long")), spec("worker", "broken")]);
        shop.0.run(600 * SECOND).unwrap();
        assert_eq!((&*release.outcome, shop.count_tasks("long", end)), ("rolled back", 1));
    }
}

#[test]
fn a_manual_rollback_during_the_first_attempt_of_a_migration_allows_no_second() {
    let mut shop = Shop::new();
    shop.0.agents.set_behaviour("long", Behaviour::Crashes);
    shop.0.agents.set_timing("long", Timing { run: 60 * SECOND, ..Timing::default() });
    shop.deploy(&[migration("schema:1"), spec("worker", "app:1")]);
    shop.start(&[retrying(migration("long")), spec("worker", "app:2")]);
    shop.0.run(10 * SECOND).unwrap();

    shop.roll_back(&ADMIN, 1).unwrap();
    assert_eq!(shop.image("worker"), "app:1");
    assert_eq!(shop.finish().outcome, "deployed");

    shop.0.run(600 * SECOND).unwrap();
    assert_eq!(shop.count_tasks("long", TaskState::Failed), 1);
}

#[test]
fn a_new_proxy_with_a_volume_goes_and_returns_the_port() {
    let mut shop = Shop::new();
    shop.deploy(&[published(spec("web", "app:1"), 8093)]);
    let proxy = published(with_volume(spec("proxy", "caddy"), "certs"), 8093);

    let release = shop.deploy(&[proxy, spec("web", "broken")]);
    assert_eq!((&*release.outcome, shop.service("proxy")), ("rolled back", None));
    assert_eq!(shop.image("web"), "app:1");
}

#[test]
fn a_scheduled_job_that_has_not_run_returns() {
    let mut shop = Shop::new();
    let version = |image| {
        let mut report = with_volume(migration(image), "reports");
        report.options.schedule = Some(Schedule::of("0 3 29 2 *"));
        [report, spec("web", image)]
    };
    shop.deploy(&version("app:1"));
    shop.deploy(&version("broken"));
    assert_eq!(image_of(&shop.service("migrate").unwrap().spec), "app:1");
}

#[test]
fn an_upgraded_database_keeps_its_container_and_what_it_needs_but_not_its_port() {
    let mut shop = Shop::new();
    let db = |image, port| published(with_volume(spec("db", image), "data"), port);
    shop.deploy(&[db("db:1", 5432), spec("web", "app:1")]);
    let mut upgraded = after(db("db:2", 5433), "keys", DependencyCondition::Started);
    upgraded.task.container_mut().unwrap().env = vec!["FORMAT=2".to_owned()];

    let release = shop.deploy(&[spec("keys", "vault"), upgraded.clone(), spec("web", "broken")]);
    assert_eq!(release.outcome, "rolled back");
    assert_eq!(state_of(&release, "db"), MemberState::KeptForData);
    assert_eq!(*shop.service("db").unwrap().spec, published(upgraded, 5432));
    assert_eq!(shop.image("keys"), "vault");
    assert!(release.notes[0].ends_with("service shop_db needs it"), "{:?}", release.notes);
}

#[test]
fn a_service_returns_only_when_its_dependency_is_healthy_again() {
    for new_web in ["broken", "app:2"] {
        let mut shop = Shop::new();
        shop.0.agents.set_timing("api:1", Timing { start: 30 * SECOND, ..Timing::default() });
        let version = |api, web| {
            [spec("api", api), after(spec("web", web), "api", DependencyCondition::Healthy)]
        };
        shop.deploy(&version("api:1", "app:1"));
        if shop.deploy(&version("api:2", new_web)).outcome == "deployed" {
            shop.roll_back(&ADMIN, 0).unwrap();
            shop.finish();
        }

        let began = |name| shop.service(name).unwrap().update_status.as_ref().unwrap().started_at;
        assert!(began("web").since(began("api")) >= 30 * SECOND);
        assert_eq!([shop.image("api"), shop.image("web")], ["api:1", "app:1"]);
    }
}

#[test]
fn a_converged_service_fails_its_release_if_it_keeps_crashing_by_its_own_fault() {
    for (lifetime, needs_search, outcome) in
        [(15, false, "rolled back"), (60, false, "deployed"), (15, true, "deployed")]
    {
        let mut shop = Shop::new();
        shop.0.agents.set_timing("broken", Timing { run: lifetime * SECOND, ..Timing::default() });
        shop.0.agents.set_timing("search:2", Timing { start: 75 * SECOND, ..Timing::default() });
        shop.deploy(&[spec("web", "app:1"), spec("search", "search:1")]);

        let mut web = spec("web", "broken");
        if needs_search {
            web = after(web, "search", DependencyCondition::Started);
        }
        assert_eq!(shop.deploy(&[web, spec("search", "search:2")]).outcome, outcome);
    }
}

#[test]
fn a_renamed_service_serves_its_route_until_the_verdict() {
    for (image, remaining, gone) in [("broken", "web", "site"), ("app:2", "site", "web")] {
        let mut shop = Shop::new();
        let web = routed(spec("web", "app:1"), "shop.test");
        shop.deploy(std::slice::from_ref(&web));

        shop.start_and_remove(&[routed(spec("site", image), "shop.test")], "web");
        shop.finish_serving("shop.test");
        assert_eq!(shop.service(gone), None);
        assert_eq!(shop.service(remaining).unwrap().spec.options.routes, web.options.routes);
    }
}

#[test]
fn the_old_host_of_a_route_answers_until_the_verdict() {
    for (worker, host) in [("broken", "old.test"), ("app:2", "new.test")] {
        let mut shop = Shop::new();
        let web = |host| routed(spec("web", "app:1"), host);
        shop.deploy(&[web("old.test"), spec("worker", "app:1")]);

        shop.start(&[web("new.test"), spec("worker", worker)]);
        shop.finish_serving("old.test");
        assert_eq!(*shop.service("web").unwrap().spec, web(host));
    }
}

#[test]
fn an_old_host_ends_at_once_unless_only_the_host_of_its_route_changes() {
    let web = |routes: &[&str]| routes.iter().fold(spec("web", "app:1"), |s, r| s.with_route(r));
    let is_kept = |before: &[&str], after: &[&str]| {
        let mut shop = Shop::new();
        shop.deploy(&[web(before), spec("worker", "app:1")]);
        shop.start(&[web(after), spec("worker", "app:2")]);
        shop.0.run(SECOND).unwrap();

        let service = shop.service("web").unwrap();
        service.spec.options.routes.values().any(|route| route.host == "old.test")
    };

    assert!(is_kept(&["old.test:80"], &["new.test:80"]));
    assert!(!is_kept(&["old.test:80"], &["new.test:80,allow=10.0.0.0/8"]));
    assert!(!is_kept(&["old.test:80"], &["new.test/app:80"]));
    assert!(!is_kept(&["old.test:80"], &["new.test:81"]));
    assert!(!is_kept(&["other.test:80", "old.test:80"], &["other.test:80"]));
}

#[test]
fn a_constraint_that_excludes_the_node_of_the_data_does_not_return() {
    let mut shop = Shop::new();
    let set_zone = |shop: &mut Shop, zone: &str| {
        let mut node = types::Node::clone(shop.0.state.nodes().get(NodeId::MIN).unwrap());
        node.spec.annotations.labels.insert("zone".to_owned(), zone.to_owned());
        shop.0.update(node).unwrap();
    };
    let version = |zone: &str, app| {
        let mut db = with_volume(spec("db", "db:1"), "data");
        db.task.placement.get_or_insert_default().constraints =
            vec![format!("node.labels.zone=={zone}")];
        [db, spec("web", app)]
    };
    for (zone, app) in [("a", "app:1"), ("b", "app:2")] {
        set_zone(&mut shop, zone);
        assert_eq!(shop.deploy(&version(zone, app)).outcome, "deployed");
    }

    shop.roll_back(&ADMIN, 1).unwrap();
    assert_eq!(shop.finish().outcome, "deployed");
    assert_eq!([shop.image("db"), shop.image("web")], ["db:1", "app:1"]);
}

#[test]
fn a_service_that_rolls_itself_back_undoes_its_whole_release() {
    for mut web in [spec("web", "broken"), with_volume(spec("web", "broken"), "uploads")] {
        let mut shop = Shop::new();
        shop.deploy(&[spec("web", "app:1"), spec("worker", "app:1")]);
        web.update.get_or_insert_default().failure_action = FailureAction::Rollback;

        let release = shop.deploy(&[web, spec("worker", "app:2")]);
        assert_eq!(release.outcome, "rolled back", "{}", release.failure);
        assert_eq!([shop.image("web"), shop.image("worker")], ["app:1", "app:1"]);
    }
}

#[test]
fn a_restored_service_does_not_wait_for_a_migration_that_was_renamed() {
    for (image, is_automatic) in [("broken", true), ("schema:2", false)] {
        let mut shop = Shop::new();
        shop.deploy(&[migration("schema:1"), migrated(spec("web", "app:1"))]);

        let mut renamed = migration(image);
        renamed.annotations.name = "shop_schema".to_owned();
        let web = after(spec("web", "app:2"), "schema", DependencyCondition::Completed);
        shop.start_and_remove(&[renamed, web], "migrate");
        shop.finish();
        if !is_automatic {
            shop.roll_back(&ADMIN, 1).unwrap();
            shop.finish();
        }

        shop.change("web", |web| web.mode = ServiceMode::Replicated { replicas: 2 });
        shop.0.run(60 * SECOND).unwrap();
        assert_eq!(shop.service("migrate"), None);
        assert_eq!(shop.count_tasks("app:1", TaskState::Running), 2);

        // The release that removed the migration leaves the history.
        for version in 0..=types::release::RELEASES_KEPT {
            shop.deploy(&[spec("worker", &format!("worker:{version}"))]);
        }
        shop.change("web", |web| web.mode = ServiceMode::Replicated { replicas: 3 });
        shop.0.run(60 * SECOND).unwrap();
        assert_eq!(shop.count_tasks("app:1", TaskState::Running), 3);
    }
}

#[test]
fn a_service_that_a_rollback_creates_again_keeps_its_dependencies_and_starts() {
    for schema in ["schema:2", "broken"] {
        let mut shop = Shop::new();
        let web = migrated(spec("web", "app:1"));
        shop.deploy(&[migration("schema:1"), web.clone()]);

        shop.start_and_remove(&[migration(schema), migrated(spec("site", "broken"))], "web");

        assert_eq!(shop.finish().outcome, "rolled back");
        assert_eq!(shop.image("web"), "app:1");
        assert_eq!(*shop.service("web").unwrap().spec, web);
    }
}

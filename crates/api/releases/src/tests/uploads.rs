//! Applications with uploads. The tests report what the nodes would find out about the files.

use monitoring::problems::{self, Managers};
use types::claim::{COPIES_LABEL, MULTI_WRITER_LABEL};
use types::ingress::IngressSettings;
use types::message::{KEPT_FILES, OUT_OF_MEMORY};
use types::{Task, TaskStatus};
use volume_claims::applications::{can_return, compares_files, has_kept_files, ordinary_deadline};
use volume_claims::co_writers;
use volume_claims::upgrades::is_first_start;

use super::*;

const ANSWERS_404: &str = "waiting for the check /, which answers 404 Not Found";

fn uploader(name: &str, image: &str) -> ServiceSpec {
    with_volume(spec(name, image), "uploads")
}

fn web(image: &str) -> ServiceSpec {
    let mut web = uploader("web", image);
    web.options.routes.insert("site".to_owned(), "shop.test:80".parse().unwrap());
    web
}

/// A shop with an ingress, and two builds of its application.
struct Site {
    shop: Shop,
    old: String,
    new: String,
}

impl Site {
    fn new() -> Self {
        let mut shop = Shop::new();
        let settings = IngressSettings { http_port: 80, https_port: 443, ..Default::default() };
        shop.edit(&ADMIN, |draft, entropy| control::ingress::enable(draft, settings, entropy))
            .unwrap();
        Self { old: shop.push("app:old", 1), new: shop.push("app:new", 2), shop }
    }

    /// Changes the status of each task of the new build, after they have had time to appear.
    fn report(&mut self, change: impl Fn(&mut TaskStatus)) {
        self.shop.0.run(10 * SECOND).unwrap();
        let state = self.shop.0.state.clone();
        let is_new = |task: &&Arc<Task>| image_of(&task.service_spec) == self.new;
        let tasks: Vec<_> = state.tasks().iter().filter(is_new).collect();
        assert!(!tasks.is_empty());

        for task in tasks {
            let mut status = TaskStatus { timestamp: self.shop.0.now, ..task.status.clone() };
            change(&mut status);
            self.shop.0.act(Action::Report { task: task.id, status: Box::new(status) }).unwrap();
        }
    }

    fn fail_route_check(&mut self) {
        self.report(|status| {
            (status.state, status.err) = (TaskState::Starting, ANSWERS_404.into())
        });
    }

    /// Returns a site on which the new build is starting, with no release that would undo that.
    fn upgrading_by_hand() -> Self {
        let mut site = Self::new();
        site.shop.deploy(&[uploader("web", &site.old)]);

        // Otherwise the old task would keep running until a new one is prepared.
        let mode = ServiceMode::Replicated { replicas: 0 };
        site.update(ServiceSpec { mode, ..uploader("web", &site.old) });
        site.shop.0.run(90 * SECOND).unwrap();

        site.shop.0.agents.set_behaviour(&site.new, Behaviour::Slow);
        site.update(uploader("web", &site.new));
        site
    }

    fn update(&mut self, spec: ServiceSpec) {
        let update = ServiceUpdate::to(&self.shop.service("web").unwrap(), spec);
        let now = self.shop.0.now;
        self.shop.0.write(|draft, _| service::update(draft, update, now)).unwrap();
    }

    fn has_kept_files(&self) -> bool {
        has_kept_files(&self.shop.0.state, &self.shop.service("web").unwrap(), &self.new)
    }

    fn fail_current_task(&mut self, has_kept_files: bool) {
        self.shop.0.run(90 * SECOND).unwrap();
        let state = self.shop.0.state.clone();
        let task = state.tasks().iter().find(|task| task.is_runnable()).unwrap();
        assert_eq!(image_of(&task.service_spec), self.new);

        let timestamp = self.shop.0.now;
        let mut status = TaskStatus { timestamp, state: TaskState::Failed, ..task.status.clone() };
        note_files(&mut status, has_kept_files);
        self.shop.0.act(Action::Report { task: task.id, status: Box::new(status) }).unwrap();
    }

    fn deadline(&self) -> Option<Duration> {
        ordinary_deadline(&self.shop.0.state, &self.shop.service("web").unwrap().spec)
    }

    fn reports_downgrade(&self) -> bool {
        let problems = problems::list(&self.shop.0.state, &Managers::default(), self.shop.0.now);
        problems.iter().any(|problem| problem.kind == "image-downgraded")
    }

    fn wait_limit(&self) -> String {
        let id = self.shop.service("web").unwrap().id;
        let state = Arc::new(self.shop.0.state.clone());
        service::progress::Progress::new(id).message(&state, 0).wait_limit
    }
}

fn note_files(status: &mut TaskStatus, has_kept_files: bool) {
    if has_kept_files {
        status.message = format!("started{KEPT_FILES}").into();
    }
}

fn co_writers_of(shop: &Shop, name: &str) -> Vec<String> {
    let service = shop.service(name).unwrap();
    let writers = co_writers::of(&shop.0.state, &service.spec);
    writers.iter().map(|writer| writer.service.to_owned()).collect()
}

#[test]
fn only_services_that_one_release_had_on_a_volume_write_beside_each_other() {
    let mut shop = Shop::new();
    let db = with_volume(spec("db", "db:1"), "data");
    shop.deploy(&[uploader("web", "app:1"), uploader("worker", "app:1"), db]);
    assert_eq!(co_writers_of(&shop, "web"), ["shop_worker"]);
    assert!(co_writers_of(&shop, "db").is_empty());

    // A worker that is being removed has run beside the web server, unlike a predecessor.
    shop.start_and_remove(&[uploader("web", "app:2")], "worker");
    assert_eq!(co_writers_of(&shop, "web"), ["shop_worker"]);
    shop.finish();
    shop.start_and_remove(&[with_volume(spec("postgres", "db:1"), "data")], "db");
    let services = shop.history().remove(0).services;
    let successor = services.iter().find(|service| service.name == "shop_postgres").unwrap();
    assert_eq!(successor.awaited_writer, "shop_db");

    shop.0.run_until(|state: &State| service_named(state, "shop_postgres").is_some()).unwrap();
    assert!(co_writers_of(&shop, "postgres").is_empty());
}

#[test]
fn only_a_built_image_with_routes_and_without_a_deadline_gets_the_ordinary_one() {
    let deadline = |edit: fn(&mut ServiceSpec)| {
        let mut site = Site::new();
        site.shop.deploy(&[web(&site.old)]);
        let mut next = web(&site.new);
        edit(&mut next);
        site.shop.start(&[next]);
        site.shop.0.run(SECOND).unwrap();
        site.deadline()
    };

    assert_eq!(deadline(|_| {}), Some(120 * SECOND));
    assert_eq!(deadline(|web| web.options.routes.clear()), None);
    assert_eq!(deadline(|web| web.task.container_mut().unwrap().image = "wiki:2".into()), None);
    assert_eq!(deadline(|web| web.options.first_start_deadline = Some(600 * SECOND)), None);
    assert_eq!(deadline(|web| web.options.progress_deadline = Some(600 * SECOND)), None);
}

#[test]
fn an_application_keeps_its_patience_while_its_database_is_upgraded() {
    let mut site = Site::new();
    let db = |image| with_volume(spec("db", image), "data");
    site.shop.deploy(&[web(&site.old), db("db:1")]);
    site.shop.0.agents.set_behaviour(&site.new, Behaviour::Slow);
    site.shop.start(&[web(&site.new), db("db:2")]);
    site.fail_route_check();

    assert_eq!(site.deadline(), None);
    assert!(site.wait_limit().starts_with("waiting up to 10 minutes for the first start"));
}

#[test]
fn a_broken_build_returns_unless_it_has_changed_an_existing_file() {
    for error in ["its health check failed", OUT_OF_MEMORY] {
        for has_kept_files in [true, false] {
            let mut site = Site::new();
            site.shop.deploy(&[web(&site.old)]);
            site.shop.0.agents.set_behaviour(&site.new, Behaviour::Slow);
            site.shop.start(&[web(&site.new)]);
            site.fail_route_check();
            assert!(site.wait_limit().starts_with("waiting up to 2 minutes for its checks"));

            site.report(|status| {
                (status.state, status.err) = (TaskState::Failed, error.into());
                note_files(status, has_kept_files);
            });
            let expected = if has_kept_files { "rolled back" } else { "failed" };
            assert_eq!(site.shop.finish().outcome, expected, "{error}");
            assert!(!site.reports_downgrade());
        }
    }
}

#[test]
fn a_working_build_returns_with_its_release_unless_it_has_changed_an_existing_file() {
    for has_kept_files in [true, false] {
        let mut site = Site::new();
        site.shop.deploy(&[uploader("web", &site.old), spec("mailer", "mail:1")]);
        site.shop.0.agents.set_behaviour("slow", Behaviour::Slow);
        site.shop.start(&[uploader("web", &site.new), spec("mailer", "slow")]);
        site.report(|status| note_files(status, has_kept_files));

        site.shop.report_slow_tasks(TaskState::Failed, "task: non-zero exit (1)");
        site.shop.finish();
        let expected = if has_kept_files { &site.old } else { &site.new };
        assert_eq!(site.shop.image("web"), *expected);
    }
}

#[test]
fn a_change_of_the_files_counts_however_many_tasks_follow_without_one() {
    for changing_task in [Some(0), Some(1), Some(3), None] {
        let mut site = Site::upgrading_by_hand();
        for number in 0..12 {
            site.fail_current_task(changing_task != Some(number));
        }

        assert!(site.shop.0.state.tasks().iter().count() < 10, "the history is not limited");
        assert_eq!(site.has_kept_files(), changing_task.is_none(), "{changing_task:?}");
    }
}

#[test]
fn a_change_of_the_files_counts_after_the_service_was_stopped() {
    for has_kept_files in [true, false] {
        let mut site = Site::upgrading_by_hand();
        site.fail_current_task(has_kept_files);

        for replicas in [0, 1] {
            let mode = ServiceMode::Replicated { replicas };
            site.update(ServiceSpec { mode, ..uploader("web", &site.new) });
            site.shop.0.run(90 * SECOND).unwrap();
        }
        site.fail_current_task(true);
        assert_eq!(site.has_kept_files(), has_kept_files);
    }
}

#[test]
fn a_multi_writer_volume_is_data_of_its_own_only_for_an_image_from_a_registry() {
    let site = Site::new();
    let is_upgrade = |old: &str, new: &str| {
        let [old, new] = [old, new].map(|image| {
            let mut spec = web(image);
            let mount = &mut spec.task.container_mut().unwrap().mounts[0];
            let labels = &mut mount.volume.get_or_insert_default().labels;
            labels.insert(MULTI_WRITER_LABEL.to_owned(), "true".to_owned());
            spec
        });
        volume_claims::upgrades::changes_image_on_data(&site.shop.0.state, &old, &new)
    };

    assert!(!is_upgrade(&site.old, &site.new));
    assert!(is_upgrade("wiki:1", "wiki:2"));
}

#[test]
fn the_files_of_a_later_replica_are_compared_too() {
    let replicas = |image: &str| {
        let mut spec = uploader("web", image);
        spec.mode = ServiceMode::Replicated { replicas: 2 };
        let mount = &mut spec.task.container_mut().unwrap().mounts[0];
        mount.volume.get_or_insert_default().labels.insert(COPIES_LABEL.into(), "one".into());
        spec
    };
    let Site { mut shop, old, new } = Site::new();
    shop.deploy(&[replicas(&old)]);
    shop.start(&[replicas(&new)]);

    let has_new_replica_run = |state: &State| {
        let service = service_named(state, "shop_web").unwrap();
        image_of(&service.spec) == new && !is_first_start(state, service)
    };
    shop.0.run_until(has_new_replica_run).unwrap();
    assert!(compares_files(&shop.0.state, &shop.service("web").unwrap()));

    shop.finish();
    assert!(!compares_files(&shop.0.state, &shop.service("web").unwrap()));
}

#[test]
fn a_harmless_build_does_not_vouch_for_the_one_before_it() {
    let mut site = Site::new();
    let converter = site.shop.push("app:converter", 3);
    for image in [site.old.clone(), converter.clone(), site.new.clone()] {
        site.shop.deploy(&[uploader("web", &image)]);
    }
    site.report(|status| note_files(status, true));

    let web = site.shop.service("web").unwrap();
    assert!(can_return(&site.shop.0.state, &web, &converter, &site.new));
    assert!(!can_return(&site.shop.0.state, &web, &site.old, &site.new));

    site.shop.roll_back(&ADMIN, 1).unwrap();
    site.shop.finish();
    assert!(site.reports_downgrade());
}

#[test]
fn a_build_that_has_stayed_is_not_cleared_by_its_later_tasks() {
    let mut site = Site::new();
    site.shop.deploy(&[uploader("web", &site.old), spec("mailer", "mail:1")]);
    site.shop.0.agents.set_behaviour("slow", Behaviour::Slow);
    site.shop.start(&[uploader("web", &site.new), spec("mailer", "slow")]);
    site.report(|_| {});
    site.shop.report_slow_tasks(TaskState::Failed, "task: non-zero exit (1)");
    assert_eq!(state_of(&site.shop.finish(), "web"), MemberState::KeptForData);

    // The history now looks as if only a task that found the converted files was left of it.
    site.report(|status| note_files(status, true));
    let web = site.shop.service("web").unwrap();
    assert!(!can_return(&site.shop.0.state, &web, &site.old, &site.new));
}

#[test]
fn the_limit_of_failing_checks_includes_the_timeout_of_the_command() {
    let mut site = Site::new();
    let without_volume = |image: &str| {
        let mut spec = web(image);
        spec.task.container_mut().unwrap().mounts.clear();
        spec
    };
    site.shop.deploy(&[without_volume(&site.old)]);
    site.shop.0.agents.set_behaviour(&site.new, Behaviour::Slow);

    let mut request = site.shop.request(&[without_volume(&site.new)]);
    request.policy.as_mut().unwrap().crash_loop_grace_secs = 421;
    site.shop.send(&ADMIN, &request).unwrap();
    site.fail_route_check();
    assert_eq!(site.wait_limit(), "waiting up to 7 minutes for its checks");
}

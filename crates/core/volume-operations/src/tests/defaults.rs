//! The backups that no file has asked for.

use test_state::mounts;
use test_state::specs::{self, EditSpec};
use types::TargetId;
use types::backup::EXCLUDE_LABEL;
use types::level::{NEWEST, PREVIOUS};

use super::*;

const DAY: Duration = Duration::from_secs(86_400);

impl World {
    /// Checks that no backup runs, and that these start within `time`. Lets them succeed.
    #[track_caller]
    pub(super) fn finishes_after(&mut self, time: Duration, volumes: &[&str]) {
        assert_eq!(self.active(), []);

        let end = self.now.plus(time);
        while let Some(at) = self.settle().filter(|at| *at <= end && self.active().is_empty()) {
            self.now = at;
        }
        assert_eq!(self.finish(), volumes);
        self.wait(end.since(self.now));
    }

    fn add_service(&mut self, spec: ServiceSpec) {
        let service = Service::new(ServiceId::random(&mut self.entropy), spec);
        self.write(vec![Action::Create(service.into())]);
    }

    fn add_target(&mut self, name: &str) {
        let id = TargetId::random(&mut self.entropy);
        let added = Target { id, annotations: Annotations::named(name), ..target(false) };
        self.write(vec![Action::Create(added.into())]);
    }

    /// Returns the target of each volume that has a schedule.
    fn scheduled_targets(&self) -> Vec<String> {
        let all = health(&self.state, self.now).into_iter();
        all.filter(|status| !status.cron.is_empty()).map(|status| status.target).collect()
    }

    fn fails_with(&mut self, message: &str) {
        let outcome = OperationOutcome { message: message.to_owned(), ..<_>::default() };
        self.reports_outcome(self.active()[0].id, Phase::Failed, outcome);
    }
}

fn global(spec: ServiceSpec) -> ServiceSpec {
    spec.with(|spec| spec.mode = ServiceMode::Global)
}

#[test]
fn a_volume_without_labels_is_backed_up_from_the_next_time_of_its_target() {
    let mut world = World::new(&[], false);
    world.wait(3 * HOUR - MINUTE);
    assert!(world.state.operations().is_empty() && world.problems().is_empty());

    world.wait(MINUTE);
    let backup = world.active().pop().unwrap();
    let method = Method::Snapshot(types::backup::PAUSE_DEFAULT);
    assert_eq!(backup.work, OperationKind::Backup { method, retention: Some(<_>::default()) });
    assert!(DefaultBackups::of(&world.state).contains(&backup));
    world.finish();

    world.wait(DAY - MINUTE);
    world.finishes_after(MINUTE, &["data"]);
    assert!(users_of(&world.state, "offsite").is_empty(), "the target can still be removed");
}

#[test]
fn a_backup_that_somebody_has_asked_for_is_not_a_default_one() {
    let by_label = World::new(&[("to", "offsite")], true);
    let mut by_command = World::new(&[], false);
    by_command.ask(RequestKind::Backup(None)).unwrap();

    for world in [by_label, by_command] {
        let defaults = DefaultBackups::of(&world.state);
        assert!(!world.active().is_empty());
        assert!(world.active().iter().all(|backup| !defaults.contains(backup)));
    }
}

#[test]
fn an_upgraded_cluster_begins_at_the_next_scheduled_time_and_changes_no_service() {
    for has_old_backup in [false, true] {
        let mut world = World::at_level(PREVIOUS, &[], false);
        world.edit_target(|target| target.check_cron = "off".to_owned());
        if has_old_backup {
            world.ask(RequestKind::Backup(None)).unwrap();
            world.finish();
        }
        world.wait(9 * DAY + 12 * HOUR);
        assert!(world.scheduled_targets().is_empty() && world.problems().is_empty());

        let before = (world.service("db"), world.task().clone());
        world.write(vec![Action::Raise { level: NEWEST }]);
        world.wait(15 * HOUR - MINUTE);
        assert!(world.problems().is_empty());
        world.finishes_after(MINUTE, &["data"]);
        assert_eq!((world.service("db"), world.task().clone()), before);
    }
}

#[test]
fn the_first_writable_target_keeps_the_volumes_until_it_is_read_only() {
    let mut world = World::new(&[], false);
    world.add_target("second");
    assert_eq!(world.scheduled_targets(), ["offsite"]);
    let requested = world.ask(RequestKind::Backup(None)).unwrap();
    assert_eq!(world.get(requested).target, "offsite");
    world.finish();

    world.wait(3 * HOUR - MINUTE);
    world.finishes_after(9 * HOUR, &["data"]);
    world.edit_target(|target| target.is_read_only = true);
    world.edit_target(|target| target.is_read_only = false);
    assert_eq!(world.scheduled_targets(), ["second"]);
    assert!(world.active().is_empty() && world.problems().is_empty());
}

#[test]
fn one_mount_opts_out_for_all_mounts_of_its_volume() {
    let mut world = World::new(&[], false);
    world.add_service(specs::service("reader").with_mount(mount(&[("to", "")])));
    assert_eq!(health(&world.state, world.now), []);
}

#[test]
fn an_exclusion_speaks_only_for_its_own_service() {
    let mut world = World::new(&[], false);
    let reader = specs::service("reader").with_mount(mount(&[]));
    world.add_service(reader.with_label(EXCLUDE_LABEL, "/"));
    assert_eq!(world.scheduled_targets(), ["offsite"]);

    world.edit_spec(|spec| _ = spec.annotations.labels.insert(EXCLUDE_LABEL.into(), "/".into()));
    assert_eq!(health(&world.state, world.now), []);
}

#[test]
fn previews_and_the_volumes_of_removed_services_are_not_backed_up() {
    let mut preview = World::new(&[], false);
    preview.edit_spec(|spec| {
        let container = spec.task.container_mut().unwrap();
        container.labels.insert(types::copies::PARENT_LABEL.to_owned(), "shop".to_owned());
        container.mounts.push(mounts::bind("/srv/data"));
    });
    assert_eq!(health(&preview.state, preview.now), []);

    let mut removed = World::new(&[], false);
    let keys = [Key::Task(TaskId::MIN), Key::Service(ServiceId::MIN)];
    removed.write(keys.map(Action::Remove).into());
    assert_eq!(health(&removed.state, removed.now), []);
}

#[test]
fn the_first_backup_of_one_volume_does_not_start_the_default_backup_of_another() {
    let mut world = World::new(&[], false);
    world.set_mounts(vec![mount(&[("to", "offsite")]), mounts::volume("uploads", &[])]);
    assert_eq!(world.finish(), ["data"]);

    world.wait(3 * HOUR);
    assert_eq!(captured_together(&world.state, &world.active()[0]).len(), 2);
}

#[test]
fn a_default_backup_that_keeps_failing_does_not_pause_its_application_all_day() {
    let attempts = |message: &str| {
        let mut world = World::new(&[], false);
        world.wait(3 * HOUR);

        let mut count = 0;
        for _minute in 0..23 * 60 {
            if !world.active().is_empty() {
                count += 1;
                world.fails_with(message);
            }
            world.wait(MINUTE);
        }
        assert_eq!(world.problems(), ["failed"]);
        count
    };

    assert!((2..=5).contains(&attempts("the copy needs a pause of more than 10s")));
    assert!(attempts("dial tcp: connection refused") > 80);
}

#[test]
fn data_that_cannot_be_backed_up_is_a_problem_until_it_is_excluded() {
    let at_files = |mount: Mount| Mount { target: "/files".to_owned(), ..mount };
    let with = |mount: Mount| specs::service("app").with_mount(at_files(mount));
    let unpinned = mounts::volume("files", &[(types::claim::PIN_LABEL, "false")]);

    for (spec, cause) in [
        (global(with(mounts::volume("files", &[]))), "a global service"),
        (with(mounts::bind("/srv/files")), "a plain bind mount"),
        (global(with(mounts::volume("", &[]))), "an anonymous volume"),
        (with(unpinned), "volume is not pinned"),
        (with(mounts::volume("files-{{.Node.ID}}", &[])), "volume is not pinned"),
    ] {
        let mut world = World::new(&[], false);
        world.add_service(spec.clone());
        let problem = health(&world.state, world.now).pop().unwrap().problem.unwrap();
        assert!(problem.message.starts_with("the backups leave out /files of service app"));
        assert!(problem.message.contains(cause), "{problem:?}");

        world.edit_target(|target| target.is_read_only = true);
        assert!(world.problems().is_empty());

        let mut world = World::new(&[], false);
        world.add_service(spec.with_label(EXCLUDE_LABEL, "/other, /files/"));
        assert!(world.problems().is_empty());
    }
}

#[test]
fn the_data_of_a_standalone_container_is_a_problem_until_it_is_excluded() {
    for (excluded, expected) in [("", 3), ("/db,/files", 1), ("/", 0)] {
        let writes = "rows:/db\n/srv/files:/files\n:/own\n:/tmp\n/var/run/docker.sock:/socket";
        let mut spec = specs::service("").with_label(types::standalone::WRITES_LABEL, writes);
        spec.task.runtime = types::standalone::runtime("db");
        let mut annotations = types::Annotations::named("db");
        annotations.labels.insert(EXCLUDE_LABEL.to_owned(), excluded.to_owned());
        let mut task = types::Task::new(types::TaskId::MAX, spec);
        task.annotations = Some(Box::new(annotations));

        let mut world = World::new(&[], false);
        world.create(task);
        assert_eq!(world.problems().len(), expected, "{excluded}");
    }
}

#[test]
fn what_holds_no_data_or_has_opted_out_is_no_problem() {
    let mut spec = global(specs::service("agent"));
    for path in ["/", "/var/run/docker.sock", "/proc", "/var/log", "/tmp/work", "/srv/app.sock"] {
        spec = spec.with_mount(mounts::bind(path));
    }
    let spec = spec
        .with_mount(Mount { readonly: true, ..mounts::bind("/srv/config") })
        .with_mount(mounts::volume("cache", &[(types::backup::label::TARGET, "")]))
        .with_mount(mount(&[]));

    let mut world = World::new(&[], false);
    world.add_service(spec);
    world.add_service(specs::service("new").with_mount(mounts::volume("unplaced", &[])));
    assert!(world.problems().is_empty());
}

//! Deploys and all four kinds of rollback pass the admission check.

use admission::{Author, complete_spec};
use test_state::mounts::{bind, from_compose, project_volume, volume};
use types::claim::{COPIES_LABEL, EXCLUSIVE_LABEL};
use types::service::{FailureAction, UpdateConfig, UpdateOrder};
use types::{Claim, ClaimId, image_volume};
use volume_claims::continuity::mounts_of;

use super::*;

#[derive(Debug, Clone, Copy)]
enum Rollback {
    OfStack,
    OfFailedRelease,
    OfService,
    ByFailureAction,
}

const ROLLBACKS: [Rollback; 4] =
    [Rollback::OfStack, Rollback::OfFailedRelease, Rollback::OfService, Rollback::ByFailureAction];

fn web() -> ServiceSpec {
    spec("web", "app:1")
}

fn with_exclusive_volume(mut spec: ServiceSpec) -> ServiceSpec {
    spec.task.container_mut().unwrap().mounts =
        vec![volume("shop_data", &[(EXCLUSIVE_LABEL, "true")])];
    spec
}

fn web_with(mounts: impl Into<Vec<Mount>>) -> ServiceSpec {
    let mut spec = web();
    spec.task.container_mut().unwrap().mounts = mounts.into();
    spec
}

impl Shop {
    /// Deploys `old` and `new` as service `web`, and rolls back. Returns the spec of its task.
    fn roll_back_from(
        &mut self,
        old: ServiceSpec,
        mut new: ServiceSpec,
        kind: Rollback,
    ) -> Arc<ServiceSpec> {
        self.deploy(&[old]);
        new.task.container_mut().unwrap().env = vec!["VERSION=2".to_owned()];
        match kind {
            Rollback::OfStack => {
                self.deploy(&[new]);
                self.roll_back(&ADMIN, 0).unwrap();
                assert_eq!(self.finish().outcome, "deployed");
            }
            Rollback::OfFailedRelease => {
                assert_eq!(self.deploy(&[new, spec("worker", "broken")]).outcome, "rolled back");
            }
            Rollback::OfService => {
                self.deploy(&[new]);
                self.apply_update(ServiceUpdate::roll_back(&self.service("web").unwrap()));
            }
            Rollback::ByFailureAction => {
                new.task.container_mut().unwrap().image = "broken".to_owned();
                new.update.get_or_insert_default().failure_action = FailureAction::Rollback;
                self.apply_update(ServiceUpdate::to(&self.service("web").unwrap(), new));
            }
        }

        self.0.run(60 * SECOND).unwrap();
        let mut tasks = self.0.state.tasks().of_service(self.service("web").unwrap().id);
        let running = tasks.find(|task| task.status.state == TaskState::Running).unwrap();
        assert!(running.spec().container().unwrap().env.is_empty(), "{kind:?}");
        running.service_spec.clone()
    }

    fn apply_update(&mut self, update: ServiceUpdate) {
        let now = self.0.now;
        self.0.write(|draft, _| service::update(draft, update, now)).unwrap();
    }

    fn unmounted_volumes(&self) -> Vec<String> {
        control::volume::list(&self.0.state, &pb::ListLocalVolumesRequest::default())
            .into_iter()
            .filter(|volume| volume.problems.iter().any(|problem| problem.kind == "unmounted"))
            .map(|volume| volume.name)
            .collect()
    }

    fn newest_notes(&self) -> String {
        self.history()[0].notes.join("\n")
    }
}

#[test]
fn no_rollback_removes_a_used_mount_or_lets_two_tasks_write_to_it() {
    let start_first = UpdateConfig { order: UpdateOrder::StartFirst, ..UpdateConfig::default() };
    for kind in ROLLBACKS {
        let mut shop = Shop::new();
        let old = ServiceSpec { rollback: Some(start_first), ..web() };
        let restored = shop.roll_back_from(old, with_volume(web(), "uploads"), kind);

        assert_eq!(mounts_of(&restored), [volume("shop_uploads", &[])], "{kind:?}");
        assert_eq!(restored.rollback.unwrap().order, UpdateOrder::StopFirst, "{kind:?}");
        if matches!(kind, Rollback::OfStack | Rollback::OfFailedRelease) {
            let notes = shop.newest_notes();
            assert!(notes.contains("/data keeps its data in volume shop_uploads"), "{notes}");
        }
    }
}

#[test]
fn a_rollback_removes_a_mount_that_no_task_has_used() {
    let mut shop = Shop::new();
    shop.0.agents.set_behaviour("absent", Behaviour::Slow);
    shop.deploy(&[web()]);

    let unused = with_volume(spec("web", "absent"), "uploads");
    shop.apply_update(ServiceUpdate::to(&shop.service("web").unwrap(), unused));
    shop.0.run(5 * SECOND).unwrap();
    shop.apply_update(ServiceUpdate::roll_back(&shop.service("web").unwrap()));

    assert_eq!(mounts_of(&shop.service("web").unwrap().spec), []);
}

#[test]
fn no_rollback_ends_exclusiveness() {
    for kind in ROLLBACKS {
        let mode = ServiceMode::Replicated { replicas: 2 };
        let old = ServiceSpec { mode, ..with_volume(web(), "data") };
        let restored = Shop::new().roll_back_from(old, with_exclusive_volume(web()), kind);

        assert!(volume_claims::is_exclusive(&mounts_of(&restored)[0]), "{kind:?}");
        assert_eq!(restored.mode, ServiceMode::Replicated { replicas: 1 }, "{kind:?}");
    }
}

#[test]
fn every_rollback_returns_from_a_changed_mount_to_the_earlier_data() {
    for kind in ROLLBACKS {
        let mut shop = Shop::new();
        let restored =
            shop.roll_back_from(with_volume(web(), "data"), with_volume(web(), "typo"), kind);

        assert_eq!(mounts_of(&restored), [volume("shop_data", &[])], "{kind:?}");
        assert!(!shop.unmounted_volumes().contains(&"shop_data".to_owned()), "{kind:?}");
    }
}

#[test]
fn a_service_that_returns_under_its_earlier_name_keeps_the_protection_of_its_data() {
    let mut shop = Shop::new();
    shop.deploy(&[with_volume(spec("db", "db:1"), "data")]);
    let mut rename = shop.request(&[with_exclusive_volume(spec("postgres", "db:1"))]);
    rename.remove.push("shop_db".to_owned());
    shop.send(&ADMIN, &rename).unwrap();
    shop.finish();

    shop.roll_back(&ADMIN, 1).unwrap();
    shop.finish();

    assert!(volume_claims::is_exclusive(&mounts_of(&shop.service("db").unwrap().spec)[0]));
}

#[test]
fn a_mount_that_returns_to_another_service_is_not_kept() {
    for fails in [false, true] {
        let mut shop = Shop::new();
        let files = spec("files", "app:1");
        shop.deploy(&[web(), with_volume(files.clone(), "data")]);

        let worker = spec("worker", if fails { "broken" } else { "app:1" });
        shop.deploy(&[with_volume(web(), "data"), files, worker]);
        shop.roll_back(&ADMIN, 0).unwrap();
        shop.finish();

        assert_eq!(mounts_of(&shop.service("web").unwrap().spec), [], "{fails}");
        assert_eq!(shop.unmounted_volumes(), [""; 0], "{fails}");
    }
}

#[test]
fn data_that_stays_behind_is_a_problem_until_it_is_mounted_again() {
    let mut shop = Shop::new();
    shop.deploy(&[with_volume(web(), "first")]);
    shop.deploy(&[with_volume(web(), "second")]);
    assert_eq!(
        shop.newest_notes(),
        "service shop_web: /data changes to volume shop_second; its data stays behind in \
         volume shop_first"
    );

    shop.deploy(&[with_volume(spec("web", "app:2"), "second")]);
    assert_eq!(shop.unmounted_volumes(), ["shop_first"]);

    shop.deploy(&[with_volume(web(), "first")]);
    let id = shop.service("web").unwrap().id.to_string();
    shop.edit(&ADMIN, |draft, _| service::remove(draft, &id)).unwrap();
    assert_eq!(shop.unmounted_volumes(), ["shop_second"]);
}

#[test]
fn the_change_of_a_deployer_marks_their_volume_too() {
    let mut shop = Shop::new();
    shop.add_deployer();
    shop.deploy_as_deployer(&[web()]).unwrap();
    shop.deploy(&[with_volume(web(), "data")]);

    shop.deploy_as_deployer(&[web()]).unwrap();

    assert_eq!(shop.unmounted_volumes(), ["shop_data"]);
}

#[test]
fn an_image_volume_is_kept_unless_a_mount_hides_it() {
    let mut shop = Shop::new();
    shop.deploy(&[from_compose(web())]);
    let name = image_volume::name("shop_web", 1, "/data");
    let claim = Claim { created: true, ..Claim::new(ClaimId::MIN, &name, 1, NodeId::MIN) };
    shop.0.act(Action::Create(claim.into())).unwrap();

    shop.deploy(&[web()]);
    assert!(image_volume::are_asked_for(&shop.service("web").unwrap().spec));

    shop.deploy(&[with_volume(web(), "data")]);
    assert!(shop.newest_notes().ends_with(&format!("stays behind in volume {name}")));
    assert_eq!(shop.unmounted_volumes(), [name]);

    shop.roll_back(&ADMIN, 1).unwrap();
    shop.finish();
    assert_eq!(shop.unmounted_volumes(), ["shop_data"]);
}

#[test]
fn no_rollback_gives_the_mount_of_an_admin_to_the_spec_of_a_deployer() {
    for kind in ROLLBACKS {
        let mut shop = Shop::new();
        shop.add_deployer();
        let foreign = Mount { target: "/blog".to_owned(), ..volume("blog_data", &[]) };
        let own = Mount { target: "/uploads".to_owned(), ..volume("shop_uploads", &[]) };
        shop.deploy(&[web_with([own.clone()])]);

        let new = web_with([bind("/srv/payroll"), foreign, own.clone()]);
        let restored = shop.roll_back_from(web(), new, kind);

        assert_eq!(mounts_of(&restored), [own], "{kind:?}");
    }
}

#[test]
fn a_privileged_spec_inherits_nothing_from_a_deployer() {
    let mut shop = Shop::new();
    shop.add_deployer();
    let socket = Mount { target: "/docker.sock".to_owned(), ..bind("/var/run/docker.sock") };
    shop.deploy(&[web_with([socket.clone()])]);
    shop.deploy(&[web()]);
    shop.deploy(&[with_exclusive_volume(web())]);
    let current = shop.service("web").unwrap().spec.clone();

    // A new volume of the stack is not a privilege.
    let new_volume = Mount { target: "/new".to_owned(), ..volume("shop_new", &[]) };
    for (added, inherits) in [(socket.clone(), false), (new_volume, true)] {
        let wanted = web_with([volume("shop_data", &[]), added]);
        let admitted = complete_spec(&shop.0.state, &current, wanted, Author::LimitedClient);
        assert_eq!(volume_claims::is_exclusive(&mounts_of(&admitted)[0]), inherits);
    }

    shop.roll_back(&ADMIN, 1).unwrap();
    shop.finish();
    assert_eq!(mounts_of(&shop.service("web").unwrap().spec), [socket]);
    assert_eq!(shop.unmounted_volumes(), ["shop_data"]);
}

#[test]
fn every_rollback_can_run_on_the_node_of_a_kept_volume() {
    for kind in ROLLBACKS {
        let mut shop = Shop::new();
        for number in [7, 8] {
            let node = ready_node(NodeId::from_u128(number).unwrap(), Default::default());
            shop.0.act(Action::Create(node.into())).unwrap();
        }

        let mut old = ServiceSpec { mode: ServiceMode::Replicated { replicas: 2 }, ..web() };
        let placement = old.task.placement.get_or_insert_default();
        placement.max_replicas = 1;
        placement.constraints = vec![format!("node.id!={}", NodeId::MIN)];
        let mut new = web_with([volume("shop_data", &[(COPIES_LABEL, "one")])]);
        new.task.placement.get_or_insert_default().constraints =
            vec![format!("node.id=={}", NodeId::MIN)];

        shop.roll_back_from(old, new, kind);

        let tasks = shop.0.state.tasks().of_service(shop.service("web").unwrap().id);
        let running = tasks.filter(|task| task.status.state == TaskState::Running);
        let nodes: Vec<_> = running.map(|task| task.node_id).collect();
        assert_eq!(nodes, [Some(NodeId::MIN); 2], "{kind:?}");
    }
}

#[test]
fn a_rollback_returns_to_the_volume_that_a_project_path_had() {
    let mut shop = Shop::new();
    let original = project_volume("data/db", "");
    shop.deploy(&[web_with([original.clone()])]);
    // An earlier leader made this change in one step.
    shop.deploy(&[web()]);
    shop.deploy(&[web_with([project_volume("data", "db")])]);

    shop.roll_back(&ADMIN, 1).unwrap();
    shop.finish();

    assert_eq!(mounts_of(&shop.service("web").unwrap().spec), [original]);
}

#[test]
fn a_rollback_to_two_writers_reports_the_end_of_exclusiveness() {
    let mut shop = Shop::new();
    let worker = spec("worker", "app:1");
    shop.deploy(&[with_volume(web(), "data"), with_volume(worker.clone(), "data")]);
    shop.deploy(&[with_exclusive_volume(web()), worker]);

    shop.roll_back(&ADMIN, 1).unwrap();

    assert_eq!(shop.finish().outcome, "deployed");
    assert!(shop.newest_notes().contains("shop_data loses its limit of one writer"));
}

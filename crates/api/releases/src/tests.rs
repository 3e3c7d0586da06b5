//! Tests of releases, on a cluster in memory with all stages.

mod builds;
mod deployers;
mod failures;
mod first_starts;
mod git_sources;
mod harms;
mod history;
mod kept_data;
mod peers;
mod problems;
mod project_settings;
mod reachability;
mod retention;
mod snapshots;
mod split_settings;
mod superseded_copies;
mod uploads;
mod week;
mod working;
mod writers;

use std::time::Duration;

use access::{EditOutcome, Principal, attempt};
use cluster_state::{Action, Commit, Draft, Resume};
use control::service;
use control::service::ServiceUpdate;
use control_base::lookup::service_named;
use control_base::release_record::active;
use leadership::Pipeline;
use test_cluster::{Behaviour, Leader, TestCluster, cluster_object, ready_node};
use types::container::{Mount, MountKind};
use types::image::{Blob, ImageKind, Manifest, Sha256};
use types::naming::STACK_LABEL;
use types::options::{Dependency, DependencyCondition};
use types::release::MemberState;
use types::task::{RestartCondition, RestartPolicy};
use types::{
    Annotations, Capability, ClusterId, NodeId, Service, ServiceMode, TaskState, Timestamp,
};
use wire::swarm::v1 as pb;

use super::*;

const ADMIN: Principal = Principal::Unrestricted;
const SECOND: Duration = Duration::from_secs(1);

struct AllStages(Pipeline);

impl AllStages {
    fn new(state: &State, now: Timestamp) -> Self {
        Self(Pipeline::new(Arc::new(stages), state.clone(), now))
    }
}

impl Leader for AllStages {
    const ROUNDS_MAX: usize = 5_000;

    fn round(cluster: &mut TestCluster<Self>) -> Option<Timestamp> {
        cluster.leader.0.begin();
        while cluster.leader.0.advance().is_some() {
            let plan = cluster.leader.0.plan(cluster.now, &mut cluster.entropy);
            cluster.apply(plan.steps);
        }
        cluster.run_agents();
        cluster.leader.0.timer()
    }

    fn observe(&mut self, _: &State, commit: &Arc<Commit>, after: &State, now: Timestamp) {
        let changes = Resume::Commits(vec![commit.clone()]);
        self.0.catch_up(after.clone(), changes, now);
    }
}

/// A cluster with one node, for the stack `shop`. Tasks of the image `broken` crash, those of
/// `schema:1` and `schema:2` complete, and all others run.
struct Shop(TestCluster<AllStages>);

fn spec(name: &str, image: &str) -> ServiceSpec {
    let mut spec = ServiceSpec {
        annotations: Annotations {
            labels: [(STACK_LABEL.to_owned(), "shop".to_owned())].into(),
            ..Annotations::named(format!("shop_{name}"))
        },
        ..ServiceSpec::default()
    };
    spec.task.container_mut().unwrap().image = image.to_owned();
    spec
}

fn once(mut spec: ServiceSpec) -> ServiceSpec {
    spec.task.restart =
        Some(RestartPolicy { condition: RestartCondition::None, ..RestartPolicy::default() });
    spec
}

fn migration(image: &str) -> ServiceSpec {
    ServiceSpec {
        mode: ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 },
        ..once(spec("migrate", image))
    }
}

fn after(mut spec: ServiceSpec, other: &str, condition: DependencyCondition) -> ServiceSpec {
    let service = format!("shop_{other}");
    (spec.options.depends_on).push(Dependency { service, condition });
    spec
}

fn migrated(spec: ServiceSpec) -> ServiceSpec {
    after(spec, "migrate", DependencyCondition::Completed)
}

fn with_volume(mut spec: ServiceSpec, volume: &str) -> ServiceSpec {
    spec.task.container_mut().unwrap().mounts.push(Mount {
        kind: MountKind::Volume,
        source: format!("shop_{volume}"),
        target: "/data".to_owned(),
        ..Mount::default()
    });
    spec
}

impl Shop {
    fn new() -> Self {
        let mut cluster = TestCluster::new(1, Timestamp::from_secs(1 << 30), AllStages::new);
        cluster.agents.reports_errors = true;
        cluster.agents.timing.start = SECOND;
        cluster.agents.timing.run = SECOND;
        cluster.agents.set_behaviour("broken", Behaviour::Crashes);
        for image in ["schema:1", "schema:2"] {
            cluster.agents.set_behaviour(image, Behaviour::Completes);
        }
        let mut description = types::node::NodeDescription::default();
        description.engine.plugins.extend([Capability::StoredImages, Capability::Routes]);
        let node = ready_node(NodeId::MIN, description);
        for object in [cluster_object(ClusterId::MIN).into(), node.into()] {
            cluster.act(Action::Create(object)).unwrap();
        }
        Self(cluster)
    }

    /// Writes as the control API does.
    fn edit<T>(
        &mut self,
        who: &Principal,
        edit: impl FnOnce(&mut Draft, &mut dyn types::Entropy) -> Result<T> + Clone,
    ) -> Result<T> {
        let seed = self.0.state.version() + 1_000;
        let edit =
            move |draft: &mut Draft| edit(draft, &mut types::entropy::SeededEntropy::new(seed));
        let mut replay = None;
        let written = self.0.write(|draft, _| match attempt(draft, who.clone(), edit) {
            EditOutcome::Visible(answer) => answer,
            EditOutcome::Withheld(withheld) => {
                replay = Some(withheld);
                Err(ControlError::Forbidden(String::new()))
            }
        });
        replay.map_or(written, |replay| replay.answer())
    }

    fn request(&self, specs: &[ServiceSpec]) -> pb::StartReleaseRequest {
        let to_release = |spec: &ServiceSpec| pb::ServiceToRelease {
            spec: Some(spec.into()),
            keeps_failure: false,
        };
        pb::StartReleaseRequest {
            stack: "shop".to_owned(),
            after: self.history().first().map_or(0, |newest| newest.number),
            services: specs.iter().map(to_release).collect(),
            accepts_harms: true,
            policy: Some(pb::ReleasePolicy {
                rolls_back: true,
                waits_for_health: true,
                crash_loop_grace_secs: 0,
            }),
            ..<_>::default()
        }
    }

    fn send(&mut self, who: &Principal, request: &pb::StartReleaseRequest) -> Result<pb::Release> {
        let caller = Caller { name: "ann".to_owned(), principal: who.clone() };
        self.edit(who, |draft, entropy| start(draft, request, &caller, entropy))
    }

    fn start(&mut self, specs: &[ServiceSpec]) -> pb::Release {
        self.send(&ADMIN, &self.request(specs)).unwrap()
    }

    /// Runs the cluster until the newest release has ended, and returns it.
    fn finish(&mut self) -> pb::Release {
        let is_over = |state: &State| active(state, "shop").is_none();
        self.0.run_until(is_over).unwrap();
        self.history().remove(0)
    }

    fn deploy(&mut self, specs: &[ServiceSpec]) -> pb::Release {
        self.start(specs);
        self.finish()
    }

    fn roll_back(&mut self, who: &Principal, number: u64) -> Result<pb::RollbackReleaseResponse> {
        let request = pb::RollbackReleaseRequest {
            stack: "shop".to_owned(),
            number,
            accepts_harms: true,
            ..<_>::default()
        };
        let caller = Caller { name: "bob".to_owned(), principal: who.clone() };
        self.edit(who, |draft, entropy| roll_back(draft, &request, &caller, entropy))
    }

    /// Rolls back without consent to any harm.
    fn try_roll_back(&mut self, dry_run: bool) -> Result<pb::RollbackReleaseResponse> {
        let stack = "shop".to_owned();
        let request = pb::RollbackReleaseRequest { stack, dry_run, ..<_>::default() };
        let caller = Caller { name: "bob".to_owned(), principal: ADMIN };
        if dry_run {
            let mut draft = Draft::new(&self.0.state, self.0.now);
            let entropy = &mut types::entropy::SeededEntropy::new(1);
            return roll_back(&mut draft, &request, &caller, entropy);
        }
        self.edit(&ADMIN, |draft, entropy| roll_back(draft, &request, &caller, entropy))
    }

    fn history(&self) -> Vec<pb::Release> {
        list(&self.0.state, "shop")
    }

    fn service(&self, name: &str) -> Option<Arc<Service>> {
        service_named(&self.0.state, &format!("shop_{name}")).cloned()
    }

    /// Returns the image of a service, and checks that its tasks run no other.
    fn image(&mut self, name: &str) -> String {
        self.0.run(10 * SECOND).unwrap();
        let service = self.service(name).unwrap();
        let tasks = self.0.state.tasks().of_service(service.id);
        let running = tasks.filter(|task| task.status.state == TaskState::Running);
        let running: Vec<_> = running.map(|task| image_of(&task.service_spec)).collect();
        let image = image_of(&service.spec);
        assert!(!running.is_empty() && running.iter().all(|other| *other == image));
        image.to_owned()
    }

    fn runs_of(&self, name: &str) -> usize {
        let id = self.service(name).unwrap().id;
        self.0.state.tasks().of_service(id).count()
    }

    /// Stores an image, and returns its reference.
    fn push(&mut self, name: &str, content: u8) -> String {
        let manifest = Manifest {
            name: name.to_owned(),
            platform: <_>::default(),
            config: Blob { digest: Sha256([content; 32]), size_bytes: 1 },
            layers: Vec::new(),
            entries: Vec::new(),
        };
        let push = |draft: &mut Draft, entropy: &mut dyn types::Entropy| {
            control::image::commit(draft, manifest, ImageKind::Tagged, entropy)
        };
        self.edit(&ADMIN, push).unwrap()
    }

    fn tagged(&self, name: &str) -> String {
        control_base::lookup::image_named(&self.0.state, name).unwrap().reference()
    }
}

fn state_of(release: &pb::Release, name: &str) -> MemberState {
    let name = format!("shop_{name}");
    let service = release.services.iter().find(|service| service.name == name);
    service.unwrap().state().into()
}

#[test]
fn the_monitor_periods_of_a_release_overlap() {
    let mut shop = Shop::new();
    let version = |n: u32| {
        let migrate = migration(&format!("schema:{n}"));
        [
            spec("db", &format!("db:{n}")),
            after(migrate, "db", DependencyCondition::Healthy),
            migrated(spec("web", &format!("app:{n}"))),
            spec("worker", &format!("app:{n}")),
        ]
    };
    shop.deploy(&version(1));
    let release = shop.deploy(&version(2));
    assert_eq!((release.number, &*release.outcome), (2, "deployed"));
    // Three starts, the run of the migration, and one monitor period.
    let took = Duration::from_nanos(release.finished_at_ns - release.started_at_ns);
    assert_eq!(took.as_secs(), 3 + 1 + 5);
}

#[test]
fn a_second_deploy_ends_the_first_and_a_failure_undoes_both() {
    let mut shop = Shop::new();
    let version = |schema, web, worker| {
        [migration(schema), migrated(spec("web", web)), spec("worker", worker)]
    };
    shop.deploy(&version("schema:1", "app:1", "app:1"));
    let stale = shop.request(&version("schema:1", "app:9", "app:9"));
    shop.start(&version("schema:2", "app:2", "app:2"));
    shop.0.run(SECOND / 2).unwrap();
    let refused = shop.send(&ADMIN, &stale).unwrap_err();
    assert!(matches!(refused, ControlError::Outdated(_)), "{refused}");
    // The same deploy again only waits for the first.
    assert_eq!(shop.start(&version("schema:2", "app:2", "app:2")).number, 2);

    let third = shop.deploy(&version("schema:2", "broken", "app:3"));
    assert_eq!(third.outcome, "rolled back");
    assert_eq!([shop.image("web"), shop.image("worker")], ["app:1", "app:1"]);
    let second = &shop.history()[1];
    assert_eq!(second.failure, "release 3 superseded it");
    let notes = second.notes.join("\n");
    assert!(notes.contains("left as they were: shop_web"), "{notes}");
}

#[test]
fn a_change_by_hand_or_a_restore_interrupts_a_release() {
    let mut shop = Shop::new();
    let version =
        |schema, app| [migration(schema), migrated(spec("web", app)), spec("worker", app)];
    shop.deploy(&version("schema:1", "app:1"));
    shop.start(&version("schema:2", "app:2"));
    shop.0.run(SECOND / 2).unwrap();

    let manager = ready_node(NodeId::MIN, <_>::default());
    let restored = control::recovery::restored(&shop.0.state, manager, None, shop.0.now).unwrap();
    let outcomes: Vec<_> = list(&restored, "shop").into_iter().map(|r| r.outcome).collect();
    assert_eq!(outcomes, ["interrupted", "deployed"]);

    let back = ServiceUpdate::roll_back(&shop.service("worker").unwrap());
    let now = shop.0.now;
    (shop.0.write(|draft, _| service::update(draft, back, now))).unwrap();
    let release = shop.finish();
    assert_eq!(release.failure, "service shop_worker was changed meanwhile");
    assert_eq!([shop.image("web"), shop.image("worker")], ["app:1", "app:1"]);
}

#[test]
fn a_service_that_is_stopped_during_a_release_stays_stopped() {
    let mut shop = Shop::new();
    shop.deploy(&[spec("web", "app:1"), spec("worker", "app:1")]);
    shop.start(&[spec("web", "broken"), spec("worker", "app:2")]);
    shop.0.run(SECOND / 2).unwrap();
    let mut stopped = spec("worker", "app:2");
    stopped.options.stopped = Some(<_>::default());
    let (stop, now) = (ServiceUpdate::to(&shop.service("worker").unwrap(), stopped), shop.0.now);
    (shop.0.write(|draft, _| service::update(draft, stop, now))).unwrap();
    assert_eq!(shop.finish().failure, "service shop_worker was stopped meanwhile");
}

#[test]
fn a_release_is_refused_above_its_size() {
    let mut shop = Shop::new();
    let mut large = spec("web", "app:1");
    large.task.container_mut().unwrap().env = vec![format!("A={}", "x".repeat(400 << 10))];
    let refused = shop.send(&ADMIN, &shop.request(&[large])).unwrap_err();
    assert!(refused.to_string().contains("at most 384 KiB"), "{refused}");
}

#[test]
fn a_lease_has_one_holder_until_it_expires_or_is_given_up() {
    let (mut leases, start) = (Leases::default(), Timestamp::from_secs(100));
    let mut ask = |token, give_up, seconds: u32| {
        let request =
            pb::ReleaseLeaseRequest { stack: "shop".to_owned(), token, give_up, ..<_>::default() };
        let answer = leases.handle(&request, &format!("user{token}"), start.plus(seconds * SECOND));
        (answer.granted, answer.holder)
    };
    assert!(ask(1, false, 0).0);
    assert!(!ask(2, true, 1).0);
    assert!(ask(1, false, 9).0);
    assert_eq!(ask(2, false, 18), (false, "user1".to_owned()));
    assert!(ask(2, false, 19).0);
    ask(2, true, 20);
    assert!(ask(1, false, 20).0);
}

//! Tries every refusal on every path by which a service gets a spec.

use cluster_state::Action;
use orchestrator::FailedUpdate;
use types::entropy::SeededEntropy;
use types::service::{
    EndpointSpec, FailureAction, PortConfig, UpdateConfig, UpdateOrder, UpdateState, UpdateStatus,
};
use types::task::Placement;
use types::{ContainerSpec, ServiceMode};

use super::*;
use crate::service::{self, ServiceUpdate, rollback};
use crate::volume::replication::world::{World, spec};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Path {
    Create,
    Update,
    UpdateAsDeployer,
    ReleaseRollback,
    Rollback,
    FailureAction,
    SetRoutes,
}

const PATHS: [Path; 7] = [
    Path::Create,
    Path::Update,
    Path::UpdateAsDeployer,
    Path::ReleaseRollback,
    Path::Rollback,
    Path::FailureAction,
    Path::SetRoutes,
];

/// Returns, for each of [`PATHS`], `x` if it refuses a spec that fails the check.
fn expected(check: Check) -> &'static str {
    match check {
        Check::Counts | Check::Fields => "xxxx...",
        Check::Image | Check::Scaling | Check::Policies => "xxxx...",
        Check::References | Check::Volumes => "xxxxxx.",
        Check::Routes => "xxxxxxx",
        Check::Immutable => ".xxx...",
        Check::VolumeSize => ".xx....",
        Check::Snapshot => ".xx.x..",
    }
}

/// A cluster with the service `app`, and a spec for it that fails one check.
struct Case {
    state: State,
    faulty: ServiceSpec,
}

fn container(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    spec.task.container_mut().unwrap()
}

fn case(check: Check) -> Case {
    let mut world = World::new();
    let mut app = spec("app", &[]);
    let mut faulty = app.clone();
    let mut other = spec("other", &[]);

    match check {
        Check::Counts => container(&mut faulty).env = vec!["A=1".to_owned(); 5_000],
        Check::Fields => container(&mut faulty).image = "Not An Image".to_owned(),
        Check::Immutable => faulty.mode = ServiceMode::Global,
        Check::References => {
            let port = PortConfig { target_port: 80, published_port: 8080, ..Default::default() };
            faulty.endpoint = Some(EndpointSpec { ports: vec![port], ..Default::default() });
            other.endpoint.clone_from(&faulty.endpoint);
        }
        Check::Volumes => {
            faulty = spec("app", &["data"]);
            other = member("other", "data");
        }
        Check::Image => {
            let digest = "0".repeat(64);
            container(&mut faulty).image = format!("{}app:1@sha256:{digest}", types::image::PREFIX);
        }
        Check::Routes => {
            let route = "host=shop.example.com,port=80".parse().unwrap();
            faulty.options.routes.insert("site".to_owned(), route);
            other.options.routes.clone_from(&faulty.options.routes);
        }
        Check::Scaling => faulty.options.error_margin = 5,
        Check::Policies => {
            faulty.mode = ServiceMode::Replicated { replicas: 3 };
            faulty.task.placement = Some(Placement { max_replicas: 1, ..Placement::default() });
            let order = UpdateOrder::StartFirst;
            faulty.update = Some(UpdateConfig { order, ..UpdateConfig::default() });
        }
        Check::VolumeSize => {
            app = spec("app", &["data=2G"]);
            faulty = spec("app", &["data=1G"]);
        }
        Check::Snapshot => {
            container(&mut faulty).image = "another:2".to_owned();
            faulty.options.snapshot = Some(true);
            faulty.options.requires_snapshot = true;
        }
    }

    world.deploy(app).unwrap();
    world.deploy(other).unwrap();
    world.run();
    Case { state: world.state.clone(), faulty }
}

fn member(name: &str, volume: &str) -> ServiceSpec {
    let mut member = spec(name, &[volume]);
    member.options.members = "true".parse().ok();
    member
}

fn app(state: &State) -> Arc<Service> {
    state.services().by_name("app").next().unwrap().clone()
}

/// Changes `app` without any check, as an earlier release may have.
fn plant(state: &State, edit: impl FnOnce(&mut Service)) -> State {
    let mut service = Service::clone(&app(state));
    edit(&mut service);

    let mut draft = Draft::new(state, state.time());
    crud::run(&mut draft, Action::Update(service.into())).unwrap();
    draft.finish().2
}

fn with_previous(state: &State, previous: &ServiceSpec) -> State {
    plant(state, |service| {
        service.previous_spec = Some(Arc::new(previous.clone()));
        service.previous_spec_version = Some(service.spec_version + 1_000);
    })
}

/// Gives `app` the spec through the public function of a path, and returns its refusal.
fn attempt(path: Path, state: &State, wanted: &ServiceSpec) -> Option<String> {
    let state = match path {
        Path::Rollback | Path::FailureAction => &with_previous(state, wanted),
        _ => state,
    };
    let old = app(state);
    let now = state.time();
    let draft = &mut Draft::new(state, now);
    let wanted = wanted.clone();

    let result = match path {
        Path::Create => {
            service::remove(draft, &old.id.to_string()).unwrap();
            service::create(draft, wanted, now, &mut SeededEntropy::new(7)).map(drop)
        }
        Path::Update => service::update(draft, ServiceUpdate::to(&old, wanted), now).map(drop),
        Path::UpdateAsDeployer => {
            service::update_as_deployer(draft, ServiceUpdate::to(&old, wanted), now).map(drop)
        }
        Path::ReleaseRollback => rollback::restore(draft, &old, wanted, UpdateOrigin::Asked, ""),
        Path::Rollback => service::update(draft, ServiceUpdate::roll_back(&old), now).map(drop),
        Path::SetRoutes => service::set_routes(draft, &old, wanted.options.routes),
        Path::FailureAction => {
            let status = UpdateStatus { state: UpdateState::RollbackStarted, ..Default::default() };
            let failed = FailedUpdate::new(state, &old, status, now).unwrap();
            return rollback::after_failure(failed).err().map(str::to_owned);
        }
    };
    result.err().map(|error| error.to_string())
}

#[test]
fn each_path_refuses_what_it_does_not_skip() {
    for check in Check::ALL {
        let Case { state, faulty } = case(check);
        let old = app(&state);
        let cause = check.run(&state, Some(&old), &faulty, CheckMode::Online);
        let cause = cause.expect_err(&format!("the case of {check:?} has no fault")).to_string();

        for (path, mark) in PATHS.into_iter().zip(expected(check).chars()) {
            assert_eq!(attempt(path, &state, &old.spec), None, "{check:?}, {path:?}: sound spec");

            let refusal = attempt(path, &state, &faulty);
            assert_eq!(refusal.is_some(), mark == 'x', "{check:?}, {path:?}: {refusal:?}");
            if let Some(refusal) = refusal
                && path != Path::FailureAction
            {
                assert!(refusal.contains(&cause), "{check:?}, {path:?}: {refusal}");
            }
        }
    }
}

#[test]
fn a_missing_backup_target_does_not_hold_a_rollback_back() {
    let state = case(Check::Fields).state;
    let mut backed_up = spec("app", &["data"]);
    let volume = container(&mut backed_up).mounts[0].volume.as_mut().unwrap();
    volume.labels.insert(types::backup::label::TARGET.to_owned(), "gone".to_owned());

    assert!(attempt(Path::Update, &state, &backed_up).unwrap().contains("does not exist"));
    assert_eq!(attempt(Path::Rollback, &state, &backed_up), None);
    assert_eq!(attempt(Path::FailureAction, &state, &backed_up), None);
}

#[test]
fn a_second_writer_that_an_earlier_rollback_stored_can_be_corrected_or_stopped() {
    let Case { state, faulty } = case(Check::Volumes);
    let state = plant(&state, |service| {
        service.spec = Arc::new(faulty.clone());
        service.spec_version = service.next_spec_version();
    });

    let mut stopped = faulty;
    stopped.options.stopped = Some(Default::default());
    assert_eq!(attempt(Path::Update, &state, &stopped), None);
    assert_eq!(attempt(Path::Update, &state, &spec("app", &["own"])), None);
}

/// Runs all stages on a failed update of `app`, and returns the service afterwards.
fn after_failed_update(state: &State, previous: &ServiceSpec) -> Arc<Service> {
    let mut state = plant(&with_previous(state, previous), |service| {
        let failure_action = FailureAction::Rollback;
        let spec = Arc::make_mut(&mut service.spec);
        spec.update = Some(UpdateConfig { failure_action, ..UpdateConfig::default() });
        spec.task.force_update += 1;
        service.spec_version = service.next_spec_version();
    });

    // No node starts the new task, so the update passes its deadline.
    let mut entropy = SeededEntropy::new(7);
    for _ in 0..20 {
        let now = state.time().plus(orchestrator::PLACED_DEADLINE);
        for index in 0..crate::stages::create(&state, now).len() {
            let plan = crate::stages::create(&state, now)[index].plan(&state, now, &mut entropy);
            let mut draft = Draft::new(&state, now);
            plan.steps.into_iter().for_each(|step| draft.add(step).unwrap());
            state = draft.finish().2;
        }
        stop_unwanted_tasks(&mut state);

        let status = app(&state).update_status.clone();
        if status.is_some_and(|status| status.state != UpdateState::Updating) {
            break;
        }
    }
    app(&state)
}

fn stop_unwanted_tasks(state: &mut State) {
    let now = state.time();
    let tasks = state.tasks().iter();
    let reports: Vec<_> = tasks
        .filter(|task| !task.is_runnable() && !task.status.state.is_terminal())
        .map(|task| test_cluster::status_report(task, types::TaskState::Shutdown, None, now))
        .map(cluster_state::Step::unguarded)
        .collect();
    test_state::commit(state, now, reports);
}

#[test]
fn a_failed_update_pauses_instead_of_returning_to_the_volume_of_a_member() {
    let Case { state, faulty } = case(Check::Volumes);

    let service = after_failed_update(&state, &faulty);
    let status = service.update_status.as_ref().unwrap();
    assert_eq!(status.state, UpdateState::Paused, "{}", status.message);
    assert!(status.message.ends_with("would put data at risk"), "{}", status.message);
    assert!(mounts_of(&service.spec).is_empty());

    let harmless = spec("app", &["own"]);
    let service = after_failed_update(&state, &harmless);
    assert_eq!(service.update_status.as_ref().unwrap().state, UpdateState::RollbackStarted);
    assert_eq!(*service.spec, harmless);
}

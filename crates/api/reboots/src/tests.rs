//! The queue together with the leader's stages, on three managers in simulated time.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Commit, State};
use control::service::TaskCounts;
use leadership::member::Member;
use leadership::stages::{self, Stage};
use monitoring::problems;
use monitoring::problems::Managers;
use test_cluster::{Leader, TestCluster};
use types::container::{Mount, MountKind};
use types::node::{NodeDescription, OWN_AGENT_LABEL};
use types::reboot::{Report, Run, Step, Turn};
use types::{
    Annotations, Availability, Cluster, ClusterId, ContainerSpec, Node, NodeId, NodeRole,
    NodeState, Runtime, Service, ServiceId, ServiceMode, ServiceSpec, Timestamp,
};
use wire::swarm::v1 as pb;
use wire::swarm::v1::report_patch_request::Progress;

/// A Friday, at 08:00 UTC.
const NOW: Timestamp = Timestamp(1_800_000_000_000_000_000);

struct Stages(Vec<Box<dyn Stage>>);

impl Leader for Stages {
    const ROUNDS_MAX: usize = 1_000;

    fn round(cluster: &mut TestCluster<Self>) -> Option<Timestamp> {
        let mut timers = Vec::new();
        for index in 0..cluster.leader.0.len() {
            let plan =
                cluster.leader.0[index].plan(&cluster.state, cluster.now, &mut cluster.entropy);
            timers.extend(plan.wake_at);
            cluster.apply(plan.steps);
        }
        cluster.run_agents();
        timers.into_iter().min()
    }

    fn observe(&mut self, _: &State, commit: &Arc<Commit>, _: &State, _: Timestamp) {
        for change in &commit.changes {
            self.0.iter_mut().for_each(|stage| stage.observe(change));
        }
    }
}

fn id(number: u64) -> NodeId {
    NodeId::from_u128(number.into()).unwrap()
}

struct World {
    cluster: TestCluster<Stages>,
    members: Vec<Member>,
}

impl World {
    fn new() -> Self {
        let mut cluster = TestCluster::new(1, NOW, |state, now| Stages(stages::create(state, now)));
        let object = Cluster {
            feature_level: types::level::NEWEST,
            ..test_cluster::cluster_object(ClusterId::MIN)
        };
        cluster.act(Action::Create(object.into())).unwrap();

        let mut world = Self { cluster, members: Vec::new() };
        (1..=3).for_each(|number| world.join(number));
        world
    }

    fn join(&mut self, number: u64) {
        let mut description =
            NodeDescription { hostname: format!("n{number}"), ..NodeDescription::default() };
        description.engine.labels.insert(OWN_AGENT_LABEL.into(), env!("CARGO_PKG_VERSION").into());
        let mut node = test_cluster::ready_node(id(number), description);
        node.role = NodeRole::Manager;
        node.spec.desired_role = NodeRole::Manager;
        self.cluster.act(Action::Create(node.into())).unwrap();

        let volumes = pb::ReportVolumesRequest::default();
        self.cluster.write(|draft, _| control::volume::report(draft, id(number), volumes)).unwrap();
        self.report(number, |report| report.boot_id.push('a'));
        self.members.push(Member {
            raft_id: number,
            node_id: id(number),
            addr: String::new(),
            leader: false,
            voter: true,
            reachable: true,
            match_index: 0,
        });
    }

    fn node(&self, number: u64) -> Node {
        Node::clone(self.cluster.state.nodes().get(id(number)).unwrap())
    }

    fn change(&mut self, number: u64, edit: impl FnOnce(&mut Node)) {
        let mut node = self.node(number);
        edit(&mut node);
        self.cluster.update(node).unwrap();
    }

    fn change_cluster(&mut self, edit: impl FnOnce(&mut Cluster)) {
        let mut cluster = Cluster::clone(self.cluster.state.cluster().unwrap());
        edit(&mut cluster);
        self.cluster.update(cluster).unwrap();
    }

    fn report(&mut self, number: u64, edit: impl FnOnce(&mut Report)) {
        let mut report = self.node(number).reboot.report;
        edit(&mut report);
        self.cluster.write(|draft, _| super::report(draft, id(number), &report)).unwrap();
    }

    /// Deploys a service whose first task is on `n1`.
    fn deploy(&mut self, name: &str, edit: impl FnOnce(&mut ServiceSpec)) {
        let container = ContainerSpec { image: name.to_owned(), ..ContainerSpec::default() };
        let mut spec = ServiceSpec {
            annotations: Annotations::named(name),
            mode: ServiceMode::Replicated { replicas: 1 },
            ..ServiceSpec::default()
        };
        spec.task.runtime = Runtime::Container(container.into());
        edit(&mut spec);

        let service = Service::new(ServiceId::random(&mut self.cluster.entropy), spec);
        self.cluster.act(Action::Create(service.into())).unwrap();
        for availability in [Availability::Pause, Availability::Active] {
            (2..=3)
                .for_each(|other| self.change(other, |node| node.spec.availability = availability));
            self.pass(20);
        }
        assert!(self.running(name) > 0);
    }

    fn running(&self, name: &str) -> u64 {
        TaskCounts::of(&self.cluster.state, self.cluster.service(name).unwrap()).running
    }

    fn start_with(&mut self, nodes: &[u64], edit: impl FnOnce(&mut pb::RebootRequest)) {
        let node_ids = nodes.iter().map(|number| id(*number).to_string()).collect();
        let mut request = pb::RebootRequest { node_ids, ..pb::RebootRequest::default() };
        edit(&mut request);
        self.cluster.write(|draft, _| super::start(draft, &request, &self.members)).unwrap();
    }

    fn start(&mut self, nodes: &[u64]) {
        self.start_with(nodes, |_| {});
    }

    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.cluster.write(|draft, _| super::advance(draft, &self.members)).unwrap();
            self.cluster.run(Duration::from_secs(1)).unwrap();
        }
    }

    fn jump(&mut self, minutes: u64) {
        self.cluster.now = self.cluster.now.plus(Duration::from_secs(minutes * 60));
        self.pass(20);
    }

    fn reach(&mut self, step: Step) {
        for _ in 0..100 {
            self.pass(1);
            if self.run().turn.as_ref().is_some_and(|turn| turn.step == step) {
                return;
            }
        }
        panic!("{step:?} is not reached: {:?}", self.run());
    }

    /// Lets the machines obey until the run ends, and returns them in the order of their reboots.
    fn finish(&mut self) -> Vec<u64> {
        let mut rebooted = Vec::new();
        for _ in 0..200 {
            self.pass(1);
            for number in self.ordered() {
                self.report(number, |report| report.boot_id.push('b'));
                rebooted.push(number);
            }
        }
        assert!(!self.run().is_active(), "{:?}", self.run());
        rebooted
    }

    fn ordered(&self) -> Vec<u64> {
        let order = |number| super::order(&self.cluster.state, id(number)).boot_id;
        (1..=3).filter(|number| !order(*number).is_empty()).collect()
    }

    fn run(&self) -> &Run {
        super::current_run(&self.cluster.state).unwrap()
    }

    fn turn(&self) -> &Turn {
        self.run().turn.as_ref().unwrap()
    }

    fn problems(&self) -> Vec<String> {
        let managers = Managers { has_quorum: true, ..Managers::default() };
        let mut problems = problems::list(&self.cluster.state, &managers, self.cluster.now);
        problems.retain(|problem| problem.object_kind == "node");
        problems.into_iter().map(|problem| problem.kind).collect()
    }

    fn set_window(&mut self, schedule: &str) -> super::Result<bool> {
        let request =
            pb::SetRebootWindowRequest { schedule: schedule.to_owned(), allows_downtime: false };
        self.cluster.write(|draft, _| super::set_window(draft, &request, &self.members))
    }
}

fn mount(spec: &mut ServiceSpec, kind: MountKind, source: &str) {
    let mount = Mount { kind, source: source.into(), target: "/data".into(), ..Mount::default() };
    spec.task.container_mut().unwrap().mounts.push(mount);
}

fn with_volume(spec: &mut ServiceSpec) {
    mount(spec, MountKind::Volume, "data");
}

fn one_per_node(spec: &mut ServiceSpec) {
    spec.mode = ServiceMode::Replicated { replicas: 3 };
    spec.task.placement.get_or_insert_default().max_replicas = 1;
}

#[test]
fn nodes_with_data_go_last_and_the_operators_availability_stays() {
    let mut world = World::new();
    world.deploy("db", with_volume);
    world.change(2, |node| node.spec.availability = Availability::Pause);

    world.start(&[1, 2, 3]);
    assert_eq!(world.finish(), [2, 3, 1]);
    assert_eq!(world.node(2).effective_availability(), Availability::Pause);
    assert_eq!(world.running("db"), 1);
}

#[test]
fn a_stateless_task_is_replaced_before_it_stops_and_before_the_database_stops() {
    let mut world = World::new();
    world.deploy("db", with_volume);
    world.deploy("web", |_| {});

    world.start(&[1]);
    world.reach(Step::Evacuate);
    world.pass(3);
    assert_eq!([world.running("web"), world.running("db")], [2, 1]);

    world.reach(Step::Reboot);
    assert_eq!([world.running("web"), world.running("db")], [1, 0]);
}

#[test]
fn services_on_every_node_need_no_room_elsewhere() {
    let mut world = World::new();
    world.deploy("agent", |spec| spec.mode = ServiceMode::Global);
    world.deploy("web", one_per_node);

    world.start(&[1, 2, 3]);
    assert_eq!(world.finish(), [1, 2, 3]);
    assert_eq!([world.running("web"), world.running("agent")], [3, 3]);
}

#[test]
fn a_service_that_fits_nowhere_else_needs_the_flag() {
    let mut world = World::new();
    world.deploy("web", |spec| {
        spec.task.placement.get_or_insert_default().constraints.push("node.hostname==n1".into());
    });

    world.start(&[1, 2]);
    assert_eq!(world.finish(), [2]);
    assert!(world.run().finished[0].skipped.contains("fits nowhere else"));

    world
        .start_with(&[1], |request| request.options.get_or_insert_default().allows_downtime = true);
    assert_eq!(world.finish(), [1]);
    assert_eq!(world.running("web"), 1);
}

#[test]
fn no_flag_moves_a_task_away_from_unpinned_data() {
    // No task waits for a path that has been written on several nodes.
    let mut world = World::new();
    for node in ["n2", "n3"] {
        world.deploy(node, |spec| {
            mount(spec, MountKind::Bind, "/srv/db");
            let constraints = &mut spec.task.placement.get_or_insert_default().constraints;
            constraints.push(format!("node.hostname=={node}"));
        });
    }
    world.deploy("db", |spec| mount(spec, MountKind::Bind, "/srv/db"));

    world
        .start_with(&[1], |request| request.options.get_or_insert_default().allows_downtime = true);
    assert!(world.finish().is_empty());
    assert!(world.run().finished[0].skipped.contains("would move without its data"));
}

#[test]
fn the_failure_of_another_node_calls_off_a_reboot_until_it_is_back() {
    for step in [Step::HandOver, Step::Evacuate, Step::Stop] {
        let mut world = World::new();
        world.deploy("db", with_volume);
        world.start(&[1]);
        world.reach(step);

        world.change(2, |node| node.status.state = NodeState::Down);
        world.jump(30);
        assert_eq!(world.turn().obstacle, "node n2 is down");
        assert_eq!(world.running("db"), 1);

        world.change(2, |node| node.status.state = NodeState::Ready);
        assert_eq!(world.finish(), [1]);
    }
}

#[test]
fn the_order_waits_for_the_quorum_the_leadership_and_the_package_manager() {
    let hindrances: [fn(&mut World, bool); 3] = [
        |world, is_on| world.members[1].reachable = !is_on,
        |world, is_on| world.members[0].leader = is_on,
        |world, is_on| world.report(1, |report| report.is_installing = is_on),
    ];
    for hinder in hindrances {
        let mut world = World::new();
        world.start(&[1]);
        world.reach(Step::Stop);

        hinder(&mut world, true);
        world.pass(100);
        assert!(world.ordered().is_empty());

        hinder(&mut world, false);
        assert_eq!(world.finish(), [1]);
    }
}

#[test]
fn a_drained_manager_that_is_down_is_awaited_even_without_a_vote() {
    let switch_off_as = |role| {
        move |node: &mut Node| {
            node.role = role;
            node.spec.desired_role = role;
            node.spec.availability = Availability::Drain;
            node.status.state = NodeState::Down;
        }
    };
    let mut world = World::new();
    world.join(4);
    world.members.pop();
    world.start(&[1]);

    world.change(4, switch_off_as(NodeRole::Manager));
    world.pass(100);
    assert!(world.ordered().is_empty());

    world.change(4, switch_off_as(NodeRole::Worker));
    assert_eq!(world.finish(), [1]);
}

#[test]
fn a_member_waits_for_the_others_unless_that_is_overridden() {
    let mut world = World::new();
    world.deploy("etcd", |spec| {
        one_per_node(spec);
        spec.options.members = "true".parse().ok();
    });
    world.change(3, |node| node.spec.availability = Availability::Drain);
    world.pass(30);

    world.start(&[1]);
    world.pass(30);
    assert!(world.turn().obstacle.contains("waits to stop"), "{:?}", world.turn());
    assert_eq!(world.running("etcd"), 2);

    world.cluster.write(|draft, _| super::cancel(draft)).unwrap();
    world
        .start_with(&[1], |request| request.options.get_or_insert_default().ignores_members = true);
    assert_eq!(world.finish(), [1]);
}

#[test]
fn a_node_that_stays_away_stops_the_queue_even_if_it_returns_later() {
    let mut world = World::new();
    world.start(&[1, 2]);
    world.reach(Step::Reboot);
    world.change(1, |node| node.status.state = NodeState::Down);
    assert!(world.problems().is_empty());
    world.jump(15);
    assert_eq!(world.problems(), ["reboot-stalled", "node-down"]);

    world.change(1, |node| node.status.state = NodeState::Ready);
    world.report(1, |report| report.boot_id.push('b'));
    world.pass(60);
    assert!(world.node(1).accepts_tasks());
    assert_eq!(world.run().queue, [id(2)]);
}

#[test]
fn a_task_that_does_not_return_stops_the_queue() {
    let mut world = World::new();
    world.deploy("web", one_per_node);
    world.start(&[1, 2]);
    world.reach(Step::Reboot);

    world.change(1, |node| node.spec.availability = Availability::Pause);
    world.report(1, |report| report.boot_id.push('b'));
    world.reach(Step::Return);
    world.jump(15);
    assert_eq!(world.turn().obstacle, "after 15 minutes, service web lacks healthy tasks");
    assert_eq!(world.problems(), ["reboot-stalled"]);
}

#[test]
fn a_cancellation_completes_only_a_reboot_that_was_ordered() {
    for (step, expected) in [(Step::Stop, &[][..]), (Step::Reboot, &[1])] {
        let mut world = World::new();
        world.start(&[1, 2]);
        world.reach(step);

        world.cluster.write(|draft, _| super::cancel(draft)).unwrap();
        assert_eq!(world.finish(), expected);
        assert!(world.node(1).accepts_tasks());
    }
}

#[test]
fn a_restored_state_gives_no_order() {
    let mut world = World::new();
    world.start(&[1, 2]);
    world.reach(Step::Reboot);

    world.change_cluster(|cluster| cluster.recoveries += 1);
    assert!(world.ordered().is_empty());
    world.pass(1);
    assert!(world.node(1).accepts_tasks() && super::is_idle(&world.cluster.state));
}

#[test]
fn a_window_reboots_a_node_once_even_if_it_keeps_asking() {
    let mut world = World::new();
    world.report(2, |report| report.is_required = true);
    world.set_window("09:00-10:00").unwrap();
    world.jump(30);
    assert!(super::current_run(&world.cluster.state).is_none());

    world.jump(30);
    assert_eq!(world.finish(), [2]);
    assert_eq!(world.problems(), ["node-reboot-required"]);

    world.jump(24 * 60);
    assert_eq!(world.finish(), [2]);
}

#[test]
fn a_window_follows_the_wall_clock_while_cluster_time_is_ahead() {
    let mut world = World::new();
    let lead = Duration::from_secs(50 * 3_600);
    let period = types::clock::ClockLead { since: NOW.minus(lead), measured_at: NOW, lead };
    world.change_cluster(|cluster| cluster.clock_leads = vec![period]);
    world.report(2, |report| report.is_required = true);

    // The wall clock shows 06:00.
    world.set_window("07:00-09:00").unwrap();
    world.jump(30);
    assert!(super::current_run(&world.cluster.state).is_none());

    world.jump(90);
    assert_eq!(world.finish(), [2]);
    assert!(world.finish().is_empty());
}

#[test]
fn a_backup_holds_a_reboot_back_but_a_listing_does_not() {
    use types::operation::{OperationKind, OperationOutcome, Phase};

    let backup = OperationKind::Backup { method: types::backup::Method::Live, retention: None };
    for (work, rebooted) in [(backup, &[][..]), (OperationKind::List, &[2])] {
        let mut world = World::new();
        let operation = types::Operation {
            id: types::OperationId::MIN,
            meta: types::Meta::default(),
            volume: String::new(),
            slot: 0,
            node: id(2),
            target: "offsite".to_owned(),
            work,
            phase: Phase::Running,
            outcome: OperationOutcome::default(),
        };
        world.cluster.act(Action::Create(operation.into())).unwrap();

        world.start(&[2]);
        world.pass(100);
        assert_eq!(world.ordered(), rebooted);
    }
}

#[test]
fn a_closing_window_finishes_the_turn_and_begins_no_other() {
    let mut world = World::new();
    (1..=2).for_each(|number| world.report(number, |report| report.is_required = true));
    world.set_window("fri 08:00-08:05").unwrap();
    world.reach(Step::Reboot);

    world.jump(5);
    assert_eq!(world.finish(), [1]);
    assert!(world.run().finished[1].skipped.contains("the window has closed"));
}

#[test]
fn a_window_spares_managers_that_are_locked_or_indispensable() {
    let mut world = World::new();
    world.change_cluster(|cluster| cluster.spec.auto_lock_managers = true);
    world.report(1, |report| report.is_required = true);
    world.set_window("08:00-09:00").unwrap();
    assert!(world.finish().is_empty());
    assert!(world.run().finished[0].skipped.contains("autolock"));

    world.members.pop();
    assert!(world.set_window("sun 03:00-05:00").unwrap_err().to_string().contains("no quorum"));
}

#[test]
fn a_node_whose_next_kernel_lacks_drbd_is_skipped() {
    let mut world = World::new();
    world.start(&[1, 2]);
    world.report(1, |report| report.kernel_without_drbd = "7.1".into());
    assert_eq!(world.finish(), [2]);
    assert!(world.run().finished[0].skipped.contains("kernel 7.1 lacks DRBD 8.4"));
}

#[test]
fn a_kernel_without_drbd_that_a_patch_installs_is_not_booted() {
    let mut world = World::new();
    world.deploy("db", with_volume);
    world.start_with(&[1], |request| request.patch = true);
    world.reach(Step::Patch);

    world.report(1, |report| report.kernel_without_drbd = "7.1".into());
    let request = pb::ReportPatchRequest {
        started_at_ns: world.run().started_at.0,
        progress: Progress::NeedsReboot.into(),
    };
    world.cluster.write(|draft, _| super::report_patch(draft, &request)).unwrap();
    assert!(world.finish().is_empty());
    assert_eq!(world.running("db"), 1);
}

#[test]
fn tasks_return_however_a_patch_ends() {
    for progress in [Progress::Done, Progress::NeedsReboot, Progress::Failed, Progress::Working] {
        let mut world = World::new();
        world.deploy("db", with_volume);
        world.start_with(&[1], |request| request.patch = true);
        world.reach(Step::Patch);
        assert_eq!(world.running("db"), 0);

        let request = pb::ReportPatchRequest {
            started_at_ns: world.run().started_at.0,
            progress: progress.into(),
        };
        world.cluster.write(|draft, _| super::report_patch(draft, &request)).unwrap();
        world.jump(3);
        match progress {
            Progress::Done => assert!(world.finish().is_empty()),
            Progress::NeedsReboot => assert_eq!(world.finish(), [1]),
            Progress::Failed | Progress::Working => {
                assert_eq!(world.problems(), ["reboot-stalled"])
            }
        }
        assert_eq!(world.running("db"), 1);
    }
}

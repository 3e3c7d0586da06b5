//! An ordinary week in simulated time, in which a receiver with the defaults gets no alert.

use leadership::member::Member as RaftMember;
use monitoring::context::Context;
use monitoring::notifier::{Notifier, Report, Role};
use monitoring::problems::Managers;
use test_cluster::Timing;
use types::node::{NodeDescription, OWN_AGENT_LABEL};
use types::options::{Concurrency, MissedRuns, Schedule};
use types::{Node, NodeRole, NodeState};

use super::*;

const MINUTE: Duration = Duration::from_secs(60);
const TICK: Duration = Duration::from_secs(30);

struct Week {
    shop: Shop,
    managers: Managers,
    notifier: Notifier,
}

impl Week {
    fn new() -> Self {
        let managers = Managers { has_quorum: true, ..Managers::default() };
        let mut week = Self { shop: Shop::new(), managers, notifier: Notifier::default() };
        (11..=13).for_each(|number| week.join(number));

        let cluster = &mut week.shop.0;
        cluster.agents.timing =
            Timing { pull: 3 * MINUTE, start: MINUTE, run: 12 * MINUTE, stop: 10 * SECOND };
        let receiver =
            pb::AddWebhookRequest { name: "chat".to_owned(), delay_secs: 60, ..<_>::default() };
        cluster
            .write(|draft, entropy| monitoring::webhook::add(draft, &receiver, entropy))
            .unwrap();
        week
    }

    fn join(&mut self, number: u64) {
        let id = test_state::node_id(number.into());
        let mut description =
            NodeDescription { hostname: format!("n{number}"), ..NodeDescription::default() };
        description.engine.labels.insert(OWN_AGENT_LABEL.into(), env!("CARGO_PKG_VERSION").into());
        let mut node = ready_node(id, description);
        node.role = NodeRole::Manager;
        node.spec.desired_role = NodeRole::Manager;
        self.shop.0.act(Action::Create(node.into())).unwrap();

        let volumes = pb::ReportVolumesRequest::default();
        self.shop.0.write(|draft, _| control::volume::report(draft, id, volumes)).unwrap();
        self.report_boot(id);
        self.managers.members.push(RaftMember {
            raft_id: number,
            node_id: id,
            addr: String::new(),
            leader: false,
            voter: true,
            reachable: true,
            match_index: 0,
        });
    }

    fn node(&self, id: NodeId) -> Node {
        Node::clone(self.shop.0.state.nodes().get(id).unwrap())
    }

    fn report_boot(&mut self, id: NodeId) {
        let mut report = self.node(id).reboot.report;
        report.boot_id.push('a');
        self.shop.0.write(|draft, _| reboots::report(draft, id, &report)).unwrap();
    }

    fn set_state(&mut self, id: NodeId, state: NodeState) {
        let mut node = self.node(id);
        node.status.state = state;
        self.shop.0.update(node).unwrap();
    }

    /// Returns the first alert that is due within this time.
    fn first_alert(&mut self, time: Duration) -> Option<Report> {
        (0..time.as_secs() / TICK.as_secs()).find_map(|_| {
            let cluster = &mut self.shop.0;
            cluster.write(|draft, _| reboots::advance(draft, &self.managers.members)).unwrap();
            cluster.run(TICK).unwrap();

            let problems = monitoring::problems::list(&cluster.state, &self.managers, cluster.now);
            let receiver = cluster.state.webhooks().iter().next().unwrap();
            self.notifier.due(receiver, Role::Leader, &problems, cluster.now)
        })
    }

    #[track_caller]
    fn pass(&mut self, time: Duration) {
        assert_eq!(self.first_alert(time), None);
    }

    fn deploy(&mut self, day: u32) {
        let mut nightly = migration("schema:1");
        nightly.annotations.name = "shop_nightly".to_owned();
        nightly.options.schedule = Some(Schedule {
            cron: "0 3 * * *".to_owned(),
            time_zone: String::new(),
            concurrency: Concurrency::Forbid,
            missed: MissedRuns::Skip,
            history: 3,
        });

        self.shop.start(&[
            spec("db", "db:1"),
            once(spec("setup", "schema:1")),
            after(
                migration(&format!("schema:{}", 1 + day % 2)),
                "db",
                DependencyCondition::Healthy,
            ),
            migrated(spec("web", &format!("app:{day}"))),
            nightly,
        ]);
        self.pass(120 * MINUTE);
        assert_eq!(self.shop.history()[0].outcome, "deployed");
    }

    fn scale(&mut self, replicas: u64) {
        let web = self.shop.service("web").unwrap();
        let mut scaled = ServiceSpec::clone(&web.spec);
        scaled.mode = ServiceMode::Replicated { replicas };
        let (update, now) = (ServiceUpdate::to(&web, scaled), self.shop.0.now);
        self.shop.0.write(|draft, _| service::update(draft, update, now)).unwrap();
    }

    /// Reboots a manager, which is away for three minutes.
    fn reboot(&mut self, id: NodeId) {
        let request = pb::RebootRequest { node_ids: vec![id.to_string()], ..<_>::default() };
        let members = &self.managers.members;
        self.shop.0.write(|draft, _| reboots::start(draft, &request, members)).unwrap();
        let is_ordered = (0..60).any(|_| {
            self.pass(TICK);
            !reboots::order(&self.shop.0.state, id).boot_id.is_empty()
        });
        assert!(is_ordered, "{:?}", reboots::status(&self.shop.0.state));

        self.set_state(id, NodeState::Down);
        self.pass(3 * MINUTE);
        self.set_state(id, NodeState::Ready);
        self.report_boot(id);
    }
}

#[test]
fn an_ordinary_week_sends_no_alert_and_a_crash_after_it_does() {
    let mut week = Week::new();
    for day in 0..7 {
        let midnight = week.shop.0.now.plus(24 * 60 * MINUTE);
        week.deploy(day);
        week.scale(4);
        week.pass(60 * MINUTE);
        week.reboot(test_state::node_id((11 + day % 3).into()));
        week.pass(60 * MINUTE);
        week.scale(1);
        week.pass(midnight.since(week.shop.0.now));
    }
    assert!(week.shop.runs_of("nightly") > 1);

    week.shop.0.agents.set_behaviour("db:1", Behaviour::Crashes);
    assert!(week.first_alert(20 * MINUTE).is_some());
}

#[test]
fn a_start_that_hangs_is_reported_with_what_it_waits_for() {
    for is_first_deploy in [true, false] {
        let mut week = Week::new();
        week.shop.0.agents.set_behaviour("slow", Behaviour::Slow);
        if !is_first_deploy {
            week.shop.deploy(&[spec("web", "app:1")]);
        }
        week.shop.start(&[spec("web", "slow")]);

        // An update keeps its old task during the pull, so the service lacks nothing.
        let (kind, limit) =
            if is_first_deploy { ("replicas-missing", 13) } else { ("update-stuck", 33) };
        let report = week.first_alert(limit * MINUTE).unwrap();
        assert_eq!(report.open[0].kind, kind);

        let cause = Context::of(&week.shop.0.state, &report.open[0]).cause.unwrap();
        assert!(cause.ends_with("is waiting for its image, volumes or secrets"), "{cause}");
    }
}

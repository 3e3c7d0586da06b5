//! The problems of a cluster: one list for the console, the metrics and webhooks.

use std::time::Duration;

use cluster_state::State;
use control::ca::certificate::REFUSED_AS_EXPIRED;
use control::hint;
use control::network::data_path::may_send_cleartext;
use control::service::{TaskCounts, rollback};
use control::volume::setbacks::{WENT_BACKWARDS, is_setback};
use leadership::member::Member;
use types::backup_failure::FailureCause;
use types::data_path::TrafficEncryption;
use types::message::NEEDS_UPGRADE;
use types::replication::ReplicationState;
use types::service::{CanaryPhase, UpdateState};
use types::{NodeId, NodeState, Service, Timestamp};
use wire::swarm::v1::{self as pb, Problem};

use super::census::{Census, ServiceTasks};
pub use super::problem::key;
use super::problem::problem;
use super::shortfall;

/// An update that has made no progress for this long is reported.
const UPDATE_TIME_MAX: Duration = Duration::from_secs(30 * 60);

/// The hint for problems that `swarmctl doctor` can diagnose.
pub(super) const DOCTOR: &str = "`swarmctl doctor` examines the nodes and suggests a fix";

/// The managers as one of them sees them.
#[derive(Debug, Clone, Default)]
pub struct Managers {
    /// The raft members. `reachable` is from this manager's point of view.
    pub members: Vec<Member>,
    /// Whether a majority follows a leader.
    pub has_quorum: bool,
    /// The problems that managers report about themselves.
    pub problems: Vec<(NodeId, pb::ManagerProblem)>,
    /// The problems that managers have [observed](super::observed).
    pub observed: Vec<Problem>,
}

impl Managers {
    /// How many more managers may fail before writes stop.
    pub fn margin(&self) -> usize {
        let margin = types::quorum::margin(self.working_voters(), self.voters().count());
        margin * usize::from(self.has_quorum)
    }

    fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.voter)
    }

    /// Counts the voters that answer, and can store a write.
    fn working_voters(&self) -> usize {
        self.voters().filter(|member| member.reachable && self.is_storing(member.node_id)).count()
    }

    fn is_storing(&self, manager: NodeId) -> bool {
        !self.problems.iter().any(|(node, problem)| *node == manager && problem.stops_log())
    }
}

/// All problems, the critical ones first. None quotes a task's output.
/// [`access::Principal::may_see_problem`] decides who sees which.
pub fn list(state: &State, managers: &Managers, wall: Timestamp) -> Vec<Problem> {
    let now = state.cluster_time(wall);
    let census = Census::of(state);
    let mut problems = of_managers(state, managers);
    problems.extend(managers.observed.iter().cloned());
    problems.extend(of_nodes(state));
    problems.extend(super::sick_nodes::problems(state, &census, now));
    problems.extend(super::unreached_nodes::problems(state));
    problems.extend(of_encryption(state));
    problems.retain(|problem| !reboots::is_expected(state, problem));
    problems.extend(reboots::problems(state, now));
    problems.extend(crate::secret_drivers::secrets_with_drivers(state));
    problems.extend(of_webhooks(state));
    problems.extend(of_disks(state));
    problems.extend(super::credentials::problems(state, wall));
    problems.extend(super::credentials::refused_joins(state, now));
    problems.extend(super::deploys::problems(state, now));
    problems.extend(super::git_sources::problems(state, now));
    for tasks in census.services.values() {
        problems.extend(of_service(state, tasks, now));
        problems.extend(super::jobs::problem_of(state, tasks.service, now));
    }
    problems.extend(super::member_sets::problems(state, now));
    problems.extend(of_data(state, wall));
    problems.extend(super::removed_volumes::problems(state));
    problems.extend(of_ingress(state, wall));
    problems.extend(of_addresses(state));
    problems.extend(super::downgrades::problems(state, now));
    let violations = access::violations::list(state).into_iter();
    problems.extend(violations.map(|found| problem(found.kind, false, found.object, &found.text)));

    problems.retain(|problem| !super::copies::is_of_copy(state, problem));
    problems.extend(super::copies::problems(state));

    problems.sort_by_cached_key(|problem| (!problem.critical, key(problem)));
    problems.dedup_by_key(|problem| key(problem));
    super::causes::link(state, &mut problems);
    problems
}

/// The hint for a node that does not answer.
fn unreachable_node_hint(state: &State, node: NodeId) -> String {
    let (name, mut steps) = (state.node_name(node), hint::remove_node(state, node));
    if state.claims().iter().any(|c| c.node == node && c.pinned) {
        steps = format!("{}, and then {steps}", hint::recover(state, node));
    }
    format!("`swarmd status` on {name} says why it is away; if it is gone for good, run {steps}")
}

/// Returns what would restore the quorum, if there is none.
fn quorum_hint(state: &State, managers: &Managers) -> Option<String> {
    if !managers.has_quorum {
        let hint = "start the managers that are down; `swarmctl cluster status` lists them";
        return Some(hint.to_owned());
    }

    // A manager that cannot store its log still answers, so the leader stays. An only manager has
    // no quorum to lose, and reports its own problem.
    let voters = managers.voters().count();
    if voters == 1 || managers.working_voters() >= types::quorum::majority(voters) {
        return None;
    }

    let stuck = managers.voters().find(|member| !managers.is_storing(member.node_id))?;
    Some(control::hint::stuck_manager(state, stuck.node_id))
}

fn of_managers(state: &State, managers: &Managers) -> Vec<Problem> {
    let mut problems = Vec::new();
    if let Some(hint) = quorum_hint(state, managers) {
        let text = format!(
            "the cluster has no quorum, so nothing can change and no task is replaced\nhint: {hint}"
        );
        problems.push(problem("no-quorum", true, ("cluster", ""), &text));
    }
    for member in managers.members.iter().filter(|m| !m.reachable) {
        let (name, margin) = (state.node_name(member.node_id), managers.margin());
        let hint = unreachable_node_hint(state, member.node_id);
        let text = format!("manager {name} is unreachable; {margin} more may fail\nhint: {hint}");
        problems.push(problem("manager-unreachable", margin == 0, ("node", &name), &text));
    }
    for (node, reported) in &managers.problems {
        let name = state.node_name(*node);
        let text = format!("manager {name}: {}\nhint: {DOCTOR}", reported.message);
        problems.push(problem(&reported.kind, true, ("node", &name), &text));
    }
    problems
}

fn of_nodes(state: &State) -> Vec<Problem> {
    let mut problems = Vec::new();
    for node in state.nodes().iter() {
        let name = state.node_name(node.id);
        let mut add =
            |kind, text: String| problems.push(problem(kind, false, ("node", &name), &text));
        if node.status.message.starts_with(NEEDS_UPGRADE) {
            let is_down = node.status.state == NodeState::Down;
            let kind = if is_down { "node-down" } else { "node-outdated" };
            let hint = &node.status.message;
            add(kind, format!("node {name} gets no tasks and no changes\nhint: {hint}"));
        } else if node.status.state == NodeState::Down {
            let hint = unreachable_node_hint(state, node.id);
            let why = match node.status.message.as_str() {
                REFUSED_AS_EXPIRED => format!(": {REFUSED_AS_EXPIRED}"),
                _ => String::new(),
            };
            add("node-down", format!("node {name} is down{why}\nhint: {hint}"));
        } else if let Some(trouble) = node.conditions().network_problem() {
            add(
                "node-network",
                format!("node {name} has a network problem: {trouble}\nhint: {DOCTOR}"),
            );
        }
    }
    problems
}

fn of_disks(state: &State) -> Vec<Problem> {
    let mut problems = Vec::new();
    for node in state.nodes().iter().filter(|node| node.status.state != NodeState::Down) {
        let name = state.node_name(node.id);

        if state.has_full_disk(node) {
            let mut parts = vec![format!("the disk of node {name} is almost full")];
            parts.extend(node.conditions().system_shortages().map(str::to_owned));
            let text = format!("{}\nhint: {DOCTOR}", parts.join("; "));
            problems.push(problem("node-disk-full", false, ("node", &name), &text));
        }

        if let Some(shortages) = node.conditions().mount_shortages() {
            let text = format!(
                "a disk that tasks write to on node {name} is almost full; {shortages}\n\
                 hint: delete files there, or enlarge the disk"
            );
            problems.push(problem("mount-full", false, ("node", &name), &text));
        }
    }
    problems
}

fn of_encryption(state: &State) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mode = state.cluster().map(|cluster| cluster.traffic_encryption);
    if mode == Some(TrafficEncryption::Preparing) {
        let text = format!(
            "traffic is not encrypted yet: not all nodes reach each other through WireGuard\n\
             hint: {DOCTOR}"
        );
        problems.push(problem("encryption-pending", false, ("cluster", ""), &text));
    }

    if control::network::data_path::by_default::is_overdue(state) {
        let text = format!(
            "traffic is not encrypted yet: not all nodes can run WireGuard\n\
             hint: each node needs {}",
            types::data_path::REQUIREMENTS
        );
        problems.push(problem("encryption-pending", false, ("cluster", ""), &text));
    }

    let nodes = state.nodes().iter();
    for node in nodes.filter(|node| may_send_cleartext(state, node)) {
        let name = state.node_name(node.id);
        let text = format!(
            "node {name} has not confirmed that traffic is encrypted, so its containers may still \
             send cleartext\nhint: start swarmd on {name}, or turn the machine off and remove the \
             node"
        );
        problems.push(problem("node-unencrypted", false, ("node", &name), &text));
    }
    problems
}

fn of_webhooks(state: &State) -> impl Iterator<Item = Problem> {
    let webhooks = state.webhooks().iter();
    webhooks.filter(|webhook| webhook.is_failing).map(|webhook| {
        let name = &webhook.annotations.name;
        let text = format!(
            "deliveries to webhook {name} fail\nhint: `swarmctl alert webhook ls` shows the cause"
        );
        problem("webhook-failing", false, ("webhook", name), &text)
    })
}

fn of_service(state: &State, tasks: &ServiceTasks<'_>, now: Timestamp) -> Vec<Problem> {
    let service = tasks.service;
    let name = &service.spec.annotations.name;
    let mut problems = Vec::new();
    let mut add = |kind, critical, what: String| {
        let explain = hint::explain(name);
        let hint = match kind {
            "crash-loop" => hint::logs(name),
            "rollback-refused" => hint::roll_back(name),
            "update-paused" => format!("{explain}, and {}", hint::logs(name)),
            _ => explain,
        };
        let text = format!("service {name} {what}\nhint: {hint}");
        problems.push(problem(kind, critical, ("service", name), &text));
    };

    let TaskCounts { desired, running, .. } = tasks.counts;
    if !service.spec.mode.is_job()
        && running < desired
        && running + shortfall::expected(state, tasks, now) < desired
    {
        add("replicas-missing", running == 0, format!("runs {running} of {desired} tasks"));
    }

    if super::crashes::is_looping(tasks, now) {
        add("crash-loop", false, "has tasks that keep failing".to_owned());
    }

    let is_overdue = |at: Timestamp| now.since(at) > UPDATE_TIME_MAX;
    let update_state = service.update_status.as_ref().map(|status| status.state);
    match update_state {
        Some(UpdateState::Paused | UpdateState::RollbackPaused) => {
            add("update-paused", false, "has a paused update".to_owned());
        }
        _ if working_since(service).is_some_and(is_overdue)
            && shortfall::last_progress(state, service).is_none_or(is_overdue) =>
        {
            let what = "has been updating for over 30 minutes without progress";
            add("update-stuck", false, what.to_owned());
        }
        _ => {}
    }

    if update_state == Some(UpdateState::Paused)
        && let Some(why) = rollback::obstacle(state, service)
    {
        add("rollback-refused", false, format!("cannot be rolled back, because {why}"));
    }
    problems
}

/// Returns since when an update has been replacing tasks, or `None` if it is not. A canary's wait
/// for promotion does not count. The time of a promotion is not stored, so the time of the
/// service's last change is used for it.
fn working_since(service: &Service) -> Option<Timestamp> {
    let status = service.update_status.as_ref()?;
    match (status.state, status.canary) {
        (UpdateState::Updating, CanaryPhase::Held) => None,
        (UpdateState::Updating, CanaryPhase::Promoted) => Some(service.meta.updated_at),
        (UpdateState::Updating | UpdateState::RollbackStarted, _) => Some(status.started_at),
        _ => None,
    }
}

fn of_data(state: &State, now: Timestamp) -> Vec<Problem> {
    let request = pb::ListLocalVolumesRequest { problems_only: true, ..<_>::default() };
    let mut problems = Vec::new();
    for volume in control::volume::list(state, &request) {
        let is_unavailable =
            (volume.mirror.iter()).any(|group| group.state == ReplicationState::Unavailable.name());
        problems.extend(volume.problems.iter().map(|found| {
            let kind = format!("volume-{}", found.kind);
            let is_critical = ["missing", WENT_BACKWARDS].contains(&found.kind.as_str())
                || (found.kind == "replication" && is_unavailable);
            Problem {
                hint: found.hint.clone(),
                ..problem(&kind, is_critical, ("volume", &volume.name), &found.message)
            }
        }));
    }

    let of_paths = control::volume::path_problems(state);
    for (service, found) in of_paths.into_iter().chain(control::volume::dropped_data(state)) {
        let kind = format!("volume-{}", found.kind);
        problems.push(Problem {
            hint: found.hint,
            ..problem(&kind, false, ("service", service), &found.message)
        });
    }

    for (service, found) in control::volume::databases::second_servers(state) {
        problems.push(Problem {
            hint: found.hint,
            ..problem("volume-second-server", true, ("service", service), &found.cause)
        });
    }

    for health in control::volume::backup::health(state, now) {
        // A setback has been reported above, as a problem of its volume.
        if health.problem.is_empty() || is_setback(&health) {
            continue;
        }

        let volume = Some(health.volume.as_str()).filter(|name| !name.is_empty());
        let name = format!("{}/{}", health.target, volume.unwrap_or("cluster"));
        // The error may quote a dump command's output, which viewers must not see.
        let (what, error) = health.message.split_once(':').unwrap_or((&health.message, ""));
        let cause = if health.problem == "failed" { FailureCause::of(error) } else { None };
        let cause = cause.map(|cause| format!(": {}", cause.describe())).unwrap_or_default();
        let text = if health.problem == "missing" {
            health.message.clone()
        } else {
            format!("{what}{cause}\nhint: `swarmctl cluster status` shows the cause")
        };
        problems.push(problem(
            &format!("backup-{}", health.problem),
            false,
            ("backup", &name),
            &text,
        ));
    }
    problems
}

fn of_addresses(state: &State) -> impl Iterator<Item = Problem> {
    use control::ingress::address::status::list;
    use types::ingress::address::Health;
    let troubled = list(state).into_iter().filter(|a| !a.problem.is_empty());
    troubled.map(|found| {
        let (address, why, hint) = (&found.address, &found.problem, &found.hint);
        let text = format!("floating address {address}: {why}\nhint: {hint}");
        let is_outage = Health::from_name(&found.state) == Some(Health::Unavailable);
        problem("floating-address", is_outage, ("address", address), &text)
    })
}

fn of_ingress(state: &State, now: Timestamp) -> Vec<Problem> {
    let mut problems = Vec::new();
    for proxy in control::ingress::status::ingress(state).nodes {
        if proxy.state == "failing" {
            let text = format!(
                "the proxy of node {}: {}\nhint: `swarmctl ingress status` shows every proxy",
                proxy.node,
                proxy.problems.join("; ")
            );
            problems.push(problem("proxy-failing", proxy.entry, ("node", &proxy.node), &text));
        }
    }

    for (zone, why) in control::ingress::dns::problems(state) {
        let text =
            format!("DNS zone {zone}: {why}\nhint: `swarmctl ingress dns ls` shows every name");
        problems.push(problem("dns-zone", false, ("dns", zone), &text));
    }

    for mut route in control::ingress::status::routes(state, now, |_, _| <_>::default()) {
        // All users can read problems.
        route.route = ingress_routes::rule::hide_keys(&route.route);
        route.problem = ingress_rules::rule_keys::hide_in_problem(&route.problem);
        problems.extend(login_problem(&route));

        if !route.problem.is_empty() && !route.login_unconfirmed {
            let is_expired = (1..=now.0).contains(&route.not_after_ns);
            let text = format!(
                "route {}: {}\nhint: `swarmctl route ls` shows the certificate of every route",
                route.route, route.problem
            );
            problems.push(problem("route-certificate", is_expired, ("route", &route.route), &text));
        }
    }
    problems
}

/// A route that waits for a confirmation is critical. One that is served on a guess is a warning.
fn login_problem(route: &pb::RouteStatus) -> Option<Problem> {
    let cause = if route.login_unconfirmed { &route.problem } else { &route.login_guess };
    if cause.is_empty() {
        return None;
    }

    let name = &route.route;
    let text =
        format!("route {name}: {cause}\nhint: `swarmctl route ls` shows every login service");
    Some(problem("route-login", route.login_unconfirmed, ("route", name), &text))
}

#[cfg(test)]
mod tests {
    use types::service::UpdateStatus;
    use types::{ServiceId, ServiceSpec};

    use super::*;

    #[test]
    fn a_manager_with_a_full_disk_counts_as_missing() {
        // w: works, f: has a full disk, x: is unreachable.
        let cases = [("www", 1, false), ("wwf", 0, false), ("wxf", 0, true), ("wff", 0, true)];
        for (letters, margin, is_lost) in cases.into_iter().chain([("f", 0, false)]) {
            let mut managers = Managers { has_quorum: true, ..Managers::default() };
            for (raft_id, letter) in (1u64..).zip(letters.chars()) {
                let node_id = test_state::node_id(raft_id.into());
                managers.members.push(Member {
                    raft_id,
                    node_id,
                    addr: String::new(),
                    leader: raft_id == 1,
                    voter: true,
                    reachable: letter != 'x',
                    match_index: 0,
                });
                if letter == 'f' {
                    let full = pb::ManagerProblem { kind: "disk-full".into(), message: "".into() };
                    managers.problems.push((node_id, full));
                }
            }

            let problems = of_managers(&State::default(), &managers);
            let is_reported = problems.iter().any(|problem| problem.kind == "no-quorum");
            assert_eq!((managers.margin(), is_reported), (margin, is_lost), "{letters}");
        }
    }

    #[test]
    fn a_node_that_must_be_upgraded_is_a_problem_that_says_so() {
        for (node_state, kind) in
            [(NodeState::Disconnected, "node-outdated"), (NodeState::Down, "node-down")]
        {
            let mut node = types::Node::new(NodeId::MIN, types::NodeSpec::default());
            node.status.state = node_state;
            node.status.message = NEEDS_UPGRADE.to_owned();

            let problems = of_nodes(&test_state::state_with(Timestamp::ZERO, [node.into()]));
            assert_eq!((&*problems[0].kind, &*problems[0].hint), (kind, NEEDS_UPGRADE));
        }
    }

    #[test]
    fn the_time_in_which_a_canary_waits_does_not_make_its_update_stuck() {
        let minute = |minutes: u64| Timestamp::from_secs(60 * minutes);
        let is_stuck = |canary, now| {
            let mut service = Service::new(ServiceId::MIN, ServiceSpec::default());
            service.meta.updated_at = minute(100);
            service.update_status = Some(UpdateStatus {
                state: UpdateState::Updating,
                started_at: minute(1),
                canary,
                ..UpdateStatus::default()
            });
            let found = of_service(&State::default(), &ServiceTasks::new(&service), minute(now));
            found.iter().any(|problem| problem.kind == "update-stuck")
        };
        assert!(is_stuck(CanaryPhase::Starting, 101));
        assert!(!is_stuck(CanaryPhase::Held, 10_000));
        assert!(!is_stuck(CanaryPhase::Promoted, 129));
        assert!(is_stuck(CanaryPhase::Promoted, 131));
    }
}

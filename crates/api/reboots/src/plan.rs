//! The order of the turns, and what each would interrupt.
//!
//! The leader asks the same functions before each turn, so a plan and its run differ only if the
//! cluster changes between them.

use std::collections::BTreeSet;

use cluster_state::{Action, Draft, State};
use control_base::crud;
use control_base::error::ControlError;
use dry_run::Budget;
use leadership::member::Member;
use leadership::member::member_of;
use types::reboot::{Options, Run, Step};
use types::{Node, NodeId, NodeRole, Refusal, Task};
use wire::swarm::v1 as pb;

use super::{Result, obstacles, queue};

/// The maximum number of nodes in a run, which is stored as one record.
const NODES_MAX: usize = 1_000;

/// The maximum number of effects that a plan lists for a node.
const EFFECTS_MAX: usize = 50;

/// The work that the prediction for one node may take.
const DRY_RUN_BUDGET: usize = 20_000;

/// Answers `Reboots.Plan`.
pub fn plan(
    state: &State,
    request: &pb::RebootRequest,
    members: &[Member],
) -> Result<pb::RebootPlan> {
    let options = Options::from(request.options.unwrap_or_default());
    let run = queue::new_run(state, requested_nodes(state, request, members)?, options);
    let nodes = run.queue.iter().filter_map(|id| state.nodes().get(*id));

    let mut plan = pb::RebootPlan::default();
    for node in nodes.filter(|node| !options.only_if_needed || node.reboot.report.is_required) {
        let impact = Impact::of(state, members, node);
        let refusal = exclusion(state, members, &run, node).or_else(|| impact.refusal(options));
        if refusal.is_none() && plan.nodes.iter().all(|earlier| !earlier.skipped.is_empty()) {
            plan.obstacle = obstacles::before_turn(state, members, &run, node).unwrap_or_default();
        }

        plan.nodes.push(pb::PlannedReboot {
            node_id: node.id.to_string(),
            node_name: state.node_name(node.id),
            skipped: refusal.map(|refusal| refusal.to_string()).unwrap_or_default(),
            effects: impact.describe(),
        });
    }
    Ok(plan)
}

/// Returns the nodes of a request in the order of their turns.
pub(super) fn requested_nodes(
    state: &State,
    request: &pb::RebootRequest,
    members: &[Member],
) -> Result<Vec<NodeId>> {
    if request.all != request.node_ids.is_empty() {
        return Err(ControlError::Argument("name either some nodes or all".to_owned()));
    }

    let nodes: BTreeSet<NodeId> = if request.all {
        state.nodes().iter().map(|node| node.id).collect()
    } else {
        let named = request.node_ids.iter().map(|id| Ok(crud::find(state.nodes(), id)?.id));
        named.collect::<Result<_>>()?
    };
    if nodes.len() > NODES_MAX {
        return Err(ControlError::Argument(format!("name at most {NODES_MAX} nodes at a time")));
    }
    Ok(in_order(state, nodes, members))
}

/// Sorts nodes so that a bad kernel shows first where it does the least harm.
pub(super) fn in_order(state: &State, nodes: BTreeSet<NodeId>, members: &[Member]) -> Vec<NodeId> {
    let mut nodes = Vec::from_iter(nodes);
    nodes.sort_by_cached_key(|id| {
        let mut tasks = obstacles::active_tasks(state, *id);
        let has_data = tasks.any(|task| volume_claims::pinned_volume(state, task).is_some());
        let member = member_of(members, *id);
        let is_leader = member.is_some_and(|member| member.leader);
        (has_data, member.is_some(), is_leader, state.node_name(*id))
    });
    nodes.truncate(NODES_MAX);
    nodes
}

/// Returns whether the quorum needs every manager.
pub(super) fn pauses_control_plane(members: &[Member]) -> bool {
    members.iter().filter(|member| member.voter).count() < 3
}

pub(super) fn returns_locked(state: &State, node: &Node) -> bool {
    node.role == NodeRole::Manager
        && state.cluster().is_some_and(|cluster| cluster.spec.auto_lock_managers)
}

/// Returns why a node cannot take part in a run, whatever its tasks are.
pub(super) fn exclusion(
    state: &State,
    members: &[Member],
    run: &Run,
    node: &Node,
) -> Option<Refusal> {
    if obstacles::is_switched_off(node) {
        return Some(Refusal::new("it is drained and down", ""));
    }
    if node.reboot.report.boot_id.is_empty() {
        if node.description.as_ref().is_some_and(|description| !description.runs_swarmd()) {
            return Some(Refusal::new(
                "it is a stock Docker Engine",
                "drain and reboot it yourself",
            ));
        }
        return Some(Refusal::new(
            "it runs swarmd without --allow reboot",
            "add reboot to SWARMD_ALLOW in /etc/default/swarmd on that machine, and restart swarmd",
        ));
    }
    if let Some(refusal) = node.reboot.report.kernel_refusal() {
        return Some(refusal);
    }
    if returns_locked(state, node) && !run.options.allows_locked {
        return Some(Refusal::new(
            "autolock is on, so this manager would come back locked",
            "reboot it with --allow-locked, and unlock it when it is back",
        ));
    }

    let needs_quorum = run.window_ends_at.is_set() && !run.options.allows_downtime;
    if needs_quorum && node.role == NodeRole::Manager && pauses_control_plane(members) {
        return Some(Refusal::new(
            "the cluster has no quorum without it",
            "add managers, or set the window with --allow-downtime",
        ));
    }
    None
}

/// Returns whether a task's service also runs on another node.
pub(super) fn runs_elsewhere(state: &State, task: &Task) -> bool {
    let mut tasks = task.service_id.into_iter().flat_map(|id| state.tasks().of_service(id));
    tasks.any(|other| {
        other.node_id != task.node_id && other.is_runnable() && other.status.is_healthy()
    })
}

/// How much an effect of a turn matters, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    /// A task would continue without its data. No flag allows that.
    LeavesData,
    /// An outage that more room or other constraints would avoid.
    Downtime,
    /// An interruption that every reboot of this node causes.
    Gap,
    /// Clients do not notice it.
    Harmless,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Effect {
    severity: Severity,
    text: String,
}

/// The effects of one node's turn.
#[derive(Debug, Default)]
pub(super) struct Impact(BTreeSet<Effect>);

impl Impact {
    pub(super) fn of(state: &State, members: &[Member], node: &Node) -> Self {
        let mut impact = Self::default();
        if let Some(member) = member_of(members, node.id) {
            if pauses_control_plane(members) {
                let text = "the control plane pauses, because the quorum needs this manager";
                impact.add(Severity::Gap, text);
            } else if member.leader {
                impact.add(Severity::Harmless, "another manager becomes the leader");
            }
        }

        let addresses = state.enabled_ingress().into_iter().flat_map(|ingress| &ingress.addresses);
        for held in addresses.filter(|address| address.holder == Some(node.id)) {
            let subject = format!("floating address {}", held.address);
            if ingress_entry::floating::standby(state, held).next().is_some() {
                impact.add(Severity::Harmless, format!("{subject} moves first"));
            } else {
                impact.add(Severity::Downtime, format!("{subject} has no other node"));
            }
        }

        // Without a prediction, only the tasks that already run elsewhere count.
        let predicted = without_node(state, node.id);
        for task in obstacles::active_tasks(state, node.id).filter(|task| task.is_runnable()) {
            impact.0.insert(effect_on_task(state, predicted.as_ref().unwrap_or(state), task));
        }
        if state.tasks().on_node(node.id).any(|task| task.is_active() && task.is_unmanaged()) {
            impact.add(Severity::Gap, "standalone containers stop with the machine");
        }
        impact
    }

    fn add(&mut self, severity: Severity, text: impl Into<String>) {
        self.0.insert(Effect { severity, text: text.into() });
    }

    /// Returns why the node must be skipped.
    pub(super) fn refusal(&self, options: Options) -> Option<Refusal> {
        let worst = self.0.first()?;
        let hint = match worst.severity {
            Severity::LeavesData => "pin that data to its node, or stop the service for the reboot",
            Severity::Downtime if !options.allows_downtime => {
                "let another node take over, or accept the outage with --allow-downtime"
            }
            Severity::Downtime | Severity::Gap | Severity::Harmless => return None,
        };
        Some(Refusal::new(&worst.text, hint))
    }

    fn describe(self) -> Vec<String> {
        let omitted = self.0.len().saturating_sub(EFFECTS_MAX);
        let listed = self.0.into_iter().take(EFFECTS_MAX).map(|effect| effect.text);
        listed.chain((omitted > 0).then(|| format!("and {omitted} more"))).collect()
    }
}

/// Predicts the state in which the node has no tasks left, with the leader's own stages.
fn without_node(state: &State, id: NodeId) -> Option<State> {
    let mut budget = Budget(DRY_RUN_BUDGET);
    [Step::Evacuate, Step::Stop].into_iter().try_fold(state.clone(), |state, step| {
        let mut node = Node::clone(state.nodes().get(id)?);
        node.reboot.maintenance = Some(step);

        let mut draft = Draft::new(&state, state.time());
        crud::run(&mut draft, Action::Update(node.into())).ok()?;
        dry_run::settle(draft.finish().2, state.time(), &mut budget)
    })
}

fn effect_on_task(state: &State, predicted: &State, task: &Task) -> Effect {
    let spec = &task.service_spec;
    let effect = |severity, text: &str| Effect {
        severity,
        text: format!("service {} {text}", spec.annotations.name),
    };

    if spec.mode.is_job() {
        return effect(Severity::Gap, "gets up to ten minutes to finish its job");
    }
    if obstacles::is_never_restarted(spec) {
        return effect(Severity::Downtime, "stops, and its restart policy does not start it again");
    }
    if let Some(set) = members::Set::of_task(state, task) {
        let count = set.members.len();
        let severity = if count > set.majority() { Severity::Harmless } else { Severity::Gap };
        let left = count.saturating_sub(1);
        return effect(severity, &format!("stops a member, and its set keeps {left} of {count}"));
    }

    let survives = runs_elsewhere(predicted, task);
    if let Some(volume) = volume_claims::pinned_volume(state, task) {
        let group = state.replication_group_of(&volume);
        let text = if group
            .is_some_and(|group| volume_replication::failover_obstacle(state, group).is_none())
        {
            format!("restarts on the standby of volume {volume}")
        } else if survives {
            format!("lacks a task until the node is back, because volume {volume} is there")
        } else {
            format!("is down until the node is back, because volume {volume} is there")
        };
        return effect(Severity::Gap, &text);
    }

    let mut slot =
        task.service_id.into_iter().flat_map(|id| predicted.tasks().of_slot(id, task.slot));
    let is_replaced = !spec.mode.is_global()
        && slot.any(|new| new.is_runnable() && new.is_active() && new.node_id != task.node_id);
    if !survives {
        effect(Severity::Downtime, "is down until the node is back, because it fits nowhere else")
    } else if !is_replaced {
        effect(Severity::Harmless, "continues on its other nodes")
    } else if let Some(source) = unpinned_data(state, task) {
        effect(Severity::LeavesData, &format!("would move without its data in {source}"))
    } else if orchestrator::moves_without_gap(state, task) {
        effect(Severity::Harmless, "moves first, without a gap")
    } else {
        effect(Severity::Gap, "restarts a task on another node")
    }
}

/// Returns a host path or a volume that an unpinned task writes to, unless the user has said that
/// the task may leave it behind.
fn unpinned_data(state: &State, task: &Task) -> Option<String> {
    if let Some(local) = volume_claims::local_paths(state, &task.service_spec).first() {
        return Some(local.path.to_owned());
    }
    let mut volumes = volume_claims::uses(state, task).into_iter();
    let left = volumes.find(|used| used.waits && used.slot.is_some() && !used.mount.readonly)?;
    Some(format!("volume {}", left.volume))
}

//! Hints for a task that is pending or has failed, each with the command to run.

use allocator::UnmetReason;
use cluster_state::State;
use run_options::{GPU_KIND, RunOptions};
use scheduler::Filter;
use scheduler::explain::{Exhausted, Explanation, Nearest};
use types::{Availability, Node, NodeState, SlotKey, Task, TaskReason, TaskState};

use crate::explain::amount;
use crate::hint::quoted;
use crate::hint::{activate, node_argument};

const JOIN: &str = "join another machine (`swarmctl join-token worker` shows how)";

/// Returns hints for a task, based on the scheduler's explanation.
pub(crate) fn hints(view: &State, task: &Task, explanation: &Explanation) -> Vec<String> {
    if task.status.state == TaskState::New
        && let Some(unmet) = allocator::unmet_dependency(view, &task.service_spec)
    {
        return dependency_hint(task, &unmet).into_iter().collect();
    }
    if let Some(hint) = crate::volume::hint(view, task) {
        return vec![hint];
    }
    if explanation.suitable > 0 {
        return Vec::new();
    }
    if let Some(hint) = unavailable_node_hint(view, task) {
        return vec![hint];
    }

    let mut hints: Vec<_> = explanation.exhausted.iter().map(shortage).collect();
    hints.extend(pending_preemptions(explanation));
    hints.extend(preemption_hint(view, explanation));

    // A task that waits for preempted tasks to stop needs no workaround.
    if explanation.preemptions.is_empty()
        && let Some(nearest) = &explanation.nearest
    {
        hints.extend(filter_hint(task, explanation, nearest));
    } else if explanation.evaluated == 0 {
        hints.push(format!("the cluster has no nodes: {JOIN}"));
    }
    hints
}

/// Returns a hint about how a task ended or, if it has not started, how its predecessor did.
pub(crate) fn termination_hint(view: &State, task: &Task) -> Option<String> {
    let ended = match task.status.state {
        TaskState::Running => return None,
        state if state.is_terminal() => task,
        _ => view
            .tasks()
            .of_slot(task.service_id?, task.slot)
            .filter(|other| other.id != task.id && SlotKey::of(other) == SlotKey::of(task))
            .max_by_key(|other| other.meta.created_at)?,
    };

    let service = &task.service_annotations().name;
    Some(match ended.status.reason()? {
        TaskReason::OutOfMemory if ended.status.has_exhausted_node_memory() => format!(
            "it has no memory limit, and its node ran out of memory; \
             `swarmctl service update --limit-memory SIZE {service}` protects the other tasks"
        ),
        TaskReason::OutOfMemory => {
            format!("`swarmctl service update --limit-memory SIZE {service}` allows it more memory")
        }
        TaskReason::Unhealthy => format!(
            "if it is only slow to start, `swarmctl service update --health-start-period DURATION \
             {service}` gives it time"
        ),
        TaskReason::Stopped | TaskReason::Lost => format!(
            "something on its node ended it, which counts as a failure; \
             `swarmctl service update --force {service}` replaces tasks in order"
        ),
        _ => return None,
    })
}

/// Suggests bringing a node back if only unavailable nodes satisfy the constraints. Constraints
/// often pin a task to its data, so removing them would start it without that data.
fn unavailable_node_hint(view: &State, task: &Task) -> Option<String> {
    let constraints = &task.spec().placement.as_ref()?.constraints;
    let nodes = view.nodes().iter().filter(|node| !node.is_witness());
    let matching: Vec<_> = nodes.filter(|node| constraint::check_all(constraints, node)).collect();
    let is_ready = |node: &Node| node.status.state == NodeState::Ready;
    let takes_tasks =
        |node: &Node| is_ready(node) && node.spec.availability == Availability::Active;
    if constraints.is_empty() || matching.iter().any(|node| takes_tasks(node)) {
        return None;
    }

    let node = matching.into_iter().max_by_key(|node| is_ready(node))?;
    let host = node_argument(node.hostname(), node.id);
    Some(if is_ready(node) {
        activate(&host)
    } else {
        format!("{host} meets its constraints and is down: start swarmd there")
    })
}

fn dependency_hint(task: &Task, unmet: &allocator::UnmetDependency) -> Option<String> {
    let service = &task.service_annotations().name;
    let other = &unmet.service;

    let first = match unmet.missing {
        UnmetReason::Service => format!("create service {other}"),
        // No hint is needed, because the task's error already says how to correct the dependency.
        UnmetReason::OtherMode => return None,
        _ => format!("look at what service {other} waits for (`swarmctl service ps {other}`)"),
    };
    Some(format!(
        "{first}, or start without it: `swarmctl service update --depends-on-rm {other} {service}`"
    ))
}

fn shortage(exhausted: &Exhausted) -> String {
    let wanted = amount(&exhausted.resource, exhausted.wanted);
    let free = amount(&exhausted.resource, exhausted.free_max);
    let of = if exhausted.resource == "memory" { " of memory" } else { "" };
    format!("it reserves {wanted}{of}; the most that is free on one node is {free}")
}

fn pending_preemptions(explanation: &Explanation) -> impl Iterator<Item = String> {
    explanation.preemptions.iter().map(|preemption| {
        let tasks = match preemption.ending.len() {
            1 => "a task".to_owned(),
            n => format!("{n} tasks"),
        };
        format!(
            "{tasks} of lower priority on {} must end first, and then it is placed there",
            preemption.hostname
        )
    })
}

fn preemption_hint(view: &State, explanation: &Explanation) -> Option<String> {
    let could_preempt = !explanation.exhausted.is_empty() && explanation.priority > 0;
    let is_enabled = view.cluster().is_some_and(|cluster| cluster.spec.options.preemption);
    if !could_preempt || is_enabled {
        return None;
    }

    let hint = "`swarmctl cluster update --preemption on` lets it displace tasks of lower priority";
    Some(hint.to_owned())
}

/// Returns how to get the task past the filter that rejects the closest node.
fn filter_hint(task: &Task, explanation: &Explanation, nearest: &Nearest) -> Option<String> {
    let host = node_argument(&nearest.example.hostname, nearest.example.node);
    let service = task.service_annotations().name.as_str();
    let update = |flags: &str| format!("`swarmctl service update {flags} {service}`");
    // More nodes do not help a task that was created for one node.
    let join = |conjunction: &str| match explanation.node {
        Some(_) => String::new(),
        None => format!("{JOIN}{conjunction}"),
    };
    let expression = || nearest.expression.as_deref().map(quoted);

    Some(match nearest.filter {
        Filter::Volumes => "use a mount of type volume or bind instead".to_owned(),
        // A task that waits for a pinned volume has already got the volume's hint in `hints`.
        Filter::Pinning => return None,
        Filter::Ready => format!(
            "{}see with `swarmctl node ls` which nodes are not ready and start swarmd there",
            join(", or ")
        ),
        Filter::Availability => activate(&host),
        Filter::Platform => format!(
            "the task needs {}: {}use an image that is built for {host} too (build it with \
             --platform, or set `platform` in the compose file)",
            platforms(task),
            join(", or ")
        ),
        Filter::Networks => format!("{host} {}", nearest.example.detail),
        Filter::Plugins => {
            format!("install on {host} what it lacks, or take it out of the service")
        }
        Filter::RunOptions => format!(
            "{}set up a node for these options; it needs swarmd and a Docker Engine",
            join(", or ")
        ),
        Filter::Consent => format!(
            "{host} {}: if you trust the service with that node, add the flag or set \
             SWARMD_ALLOW there, and restart swarmd",
            nearest.example.detail
        ),
        Filter::Constraints => {
            let removal = update(&format!("--constraint-rm {}", expression()?));
            constraint_hint(nearest, &host, &removal)
        }
        Filter::Affinity => match types::shared_network::joined(&task.service_spec) {
            Some(owner) => format!("it needs a node that suits it and runs a task of {owner}"),
            None => {
                let removal = update(&format!("--affinity-rm {}", expression()?));
                format!("{removal} does without it")
            }
        },
        Filter::Resources => format!(
            "{}free room on a node, or let it reserve less ({})",
            join(", "),
            update(&reserve_flag(task, explanation))
        ),
        Filter::HostPorts => format!(
            "{}each node has a port only once: publish another one, or run fewer replicas",
            join(", or ")
        ),
        Filter::Slots => {
            format!("{}stop a task on {host}, or raise its label containerslots", join(", or "))
        }
        Filter::MaxReplicas => format!(
            "{}{} allows more on each node",
            join(", or: "),
            update("--replicas-max-per-node N")
        ),
    })
}

/// Returns how to satisfy a constraint on a node, if a label can, and the command that removes it.
fn constraint_hint(nearest: &Nearest, host: &str, removal: &str) -> String {
    let Some((name, value)) = &nearest.label else {
        return format!("{removal} does without it");
    };
    let label = quoted(&format!("{name}={value}"));
    format!(
        "`swarmctl node update --label-add {label} {host}` makes it hold for {host}; {removal} \
         does without it"
    )
}

/// Names the platforms that a task can run on.
fn platforms(task: &Task) -> String {
    let options = RunOptions::of(task.spec()).ok().flatten();
    if let Some(platform) = options.and_then(|options| options.platform) {
        return platform.to_string();
    }

    let listed = task.spec().placement.iter().flat_map(|p| &p.platforms);
    let names = listed.map(|platform| format!("{}/{}", platform.os, platform.architecture));
    names.collect::<Vec<_>>().join(" or ")
}

/// Returns the flag that changes the reservation of the exhausted resource.
fn reserve_flag(task: &Task, explanation: &Explanation) -> String {
    let options = RunOptions::of(task.spec()).ok().flatten();
    let has_gpus = options.is_some_and(|options| options.gpus.is_some());
    match explanation.exhausted.first().map(|e| (&*e.resource, e.free_max)) {
        Some(("cpu", _)) => "--reserve-cpu CORES".to_owned(),
        Some(("memory", _)) | None => "--reserve-memory SIZE".to_owned(),
        Some((GPU_KIND, _)) if has_gpus => "--gpus COUNT".to_owned(),
        Some((kind, 0)) => format!("--generic-resource-rm {}", quoted(kind)),
        Some(_) => "--generic-resource-add KIND=COUNT".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use types::node::NodeDescription;
    use types::resources::Resources;
    use types::task::Placement;
    use types::{NodeId, NodeSpec, ServiceSpec, Timestamp};

    use super::*;
    use test_state::state_with;

    fn advice(nodes: impl Fn(&mut Node), spec: impl Fn(&mut ServiceSpec)) -> Vec<String> {
        let mut task = executor::testing::task_of("web", spec);
        task.status.state = TaskState::Pending;
        task.node_id = None;
        let mut node = Node::new(NodeId::MAX, NodeSpec::default());
        node.status.state = NodeState::Ready;
        node.description = Some(std::sync::Arc::new(NodeDescription {
            hostname: "rack1".into(),
            resources: Resources::default(),
            ..NodeDescription::default()
        }));
        nodes(&mut node);
        let id = task.id;
        let state = state_with(Timestamp::from_secs(1), [node.into(), task.into()]);
        let task = state.tasks().get(id).unwrap();
        let explanation = scheduler::explain::task(&state, id, Timestamp::from_secs(2)).unwrap();
        hints(&state, task, &explanation)
    }

    fn constrained(expression: &str) -> impl Fn(&mut ServiceSpec) {
        move |spec| {
            let placement = spec.task.placement.get_or_insert_with(Placement::default);
            placement.constraints = vec![expression.to_owned()];
        }
    }

    #[test]
    fn suggests_adding_a_missing_label_or_removing_the_constraint() {
        let found = advice(|_| {}, constrained("node.labels.disk == ssd"));
        let expected = "`swarmctl node update --label-add 'disk=ssd' rack1` makes it hold for \
                        rack1; `swarmctl service update --constraint-rm \
                        'node.labels.disk == ssd' web` does without it";
        assert_eq!(found, [expected]);
    }

    #[test]
    fn no_label_is_proposed_where_none_would_help() {
        for expression in ["node.hostname==rack2", "node.labels.a==x*", "node.labels.a==/x/"] {
            let found = advice(|_| {}, constrained(expression));
            let drop = format!("`swarmctl service update --constraint-rm '{expression}' web`");
            assert_eq!(found, [format!("{drop} does without it")]);
        }
    }

    #[test]
    fn no_hint_suggests_activating_a_witness() {
        let witness = |node: &mut Node| *node = node.clone().into_witness();
        for found in [advice(witness, |_| {}), advice(witness, constrained("node.hostname==rack1"))]
        {
            assert!(found.iter().all(|hint| !hint.contains("--availability")), "{found:?}");
        }
    }

    #[test]
    fn every_filter_has_a_hint() {
        let drained = advice(|n| n.spec.availability = Availability::Drain, |_| {});
        assert!(drained[0].starts_with("`swarmctl node update --availability active rack1`"));
        let down = advice(|n| n.status.state = NodeState::Down, |_| {});
        assert!(down[0].contains("swarmctl join-token worker"), "{down:?}");
        let full = advice(
            |_| {},
            |spec| {
                spec.task.resources.reservations =
                    Some(Resources { nano_cpus: 2_000_000_000, ..Resources::default() });
            },
        );
        assert!(full.iter().any(|s| s.contains("--reserve-cpu")), "{full:?}");
        let apart = advice(
            |_| {},
            |spec| {
                spec.options.affinities = vec!["service==db".to_owned()];
            },
        );
        assert!(apart[0].contains("--affinity-rm 'service==db'"), "{apart:?}");
    }

    #[test]
    fn a_task_that_is_pinned_to_a_node_that_is_down_keeps_its_constraint() {
        let down = |node: &mut Node| node.status.state = NodeState::Down;
        let found = advice(down, constrained("node.hostname==rack1"));
        assert_eq!(found, ["rack1 meets its constraints and is down: start swarmd there"]);
    }

    #[test]
    fn hints_use_the_node_id_if_the_host_name_is_not_shell_safe() {
        for name in ["", "a; b", "$(a)", "--force"] {
            assert_eq!(node_argument(name, NodeId::MAX), NodeId::MAX.to_string());
        }
    }
}

//! Converts a change to an event, if it is of interest to users.

use cluster_state::{Change, Diff, State};
use control_base::stacks::stack_label;
use types::ingress::HostCertificate;
use types::ingress::address::{FloatingAddress, Phase as AddressPhase};
use types::ingress::dns::Zone;
use types::operation::{OperationKind, Phase};
use types::service::UpdateState;
use types::{
    Claim, ContainerSpec, Node, NodeState, Operation, Service, ServiceMode, ServiceSpec, Task,
    TaskState,
};
use wire::swarm::v1::Event;

use crate::overview::{image, task_name};

pub(super) fn change(state: &State, change: &Change) -> Option<Event> {
    let created_or_removed = |kind, id: &dyn ToString, name: &str| {
        let action = if change.is_create() {
            "created"
        } else if change.is_remove() {
            "removed"
        } else {
            return None;
        };
        Some(about(kind, id, name, info(action, "")))
    };

    match change {
        Change::Task(diff) => task_event(state, diff.old.as_deref()?, diff.new.as_deref()?),
        Change::Service(diff) => service_event(diff),
        Change::Node(diff) => node_event(diff),
        Change::Claim(diff) => claim_event(state, diff),
        Change::ReplicationGroup(diff) => {
            super::replication::change(state, diff.old.as_deref()?, diff.new.as_deref()?)
        }
        Change::Operation(diff) => {
            operation_event(state, diff.old.as_deref()?, diff.new.as_deref()?)
        }
        Change::HostCertificate(diff) => {
            certificate_event(diff.old.as_deref(), diff.new.as_deref()?)
        }
        Change::Ingress(diff) => {
            let old = diff.old.as_deref()?;
            let new = diff.new.as_deref()?;
            let dns_event = new.dns_zones.iter().find_map(|zone| {
                let event =
                    dns_zone_event(old.dns_zones.iter().find(|z| z.name == zone.name)?, zone)?;
                Some(about("dns", &zone.name, &zone.name, event))
            });
            dns_event.or_else(|| moved_addresses(state, &old.addresses, &new.addresses))
        }
        Change::Network(diff) => {
            created_or_removed("network", &diff.latest().id, &diff.latest().spec.annotations.name)
        }
        Change::Secret(diff) => {
            created_or_removed("secret", &diff.latest().id, &diff.latest().spec.annotations.name)
        }
        Change::Config(diff) => {
            created_or_removed("config", &diff.latest().id, &diff.latest().spec.annotations.name)
        }
        _ => None,
    }
}

pub(super) fn info(action: &str, message: impl Into<String>) -> Event {
    Event { action: action.into(), message: message.into(), ..Event::default() }
}

pub(super) fn warning(action: &str, message: impl Into<String>) -> Event {
    Event { warning: true, ..info(action, message) }
}

/// Adds the object that an event is about.
pub(super) fn about(kind: &str, id: &dyn ToString, name: &str, event: Event) -> Event {
    Event { kind: kind.into(), object_id: id.to_string(), name: name.into(), ..event }
}

fn task_event(state: &State, old: &Task, new: &Task) -> Option<Event> {
    if new.is_attachment() {
        return None;
    }

    let status = &new.status;
    let why = &*status.err;
    let is_unplaced = matches!(status.state, TaskState::New | TaskState::Pending);
    let has_new_obstacle = is_unplaced && !why.is_empty() && *old.status.err != *why;
    if old.status.state == status.state && !has_new_obstacle {
        return None;
    }

    let node = || new.node_id.map(|id| state.node_name(id)).unwrap_or_default();
    let event = match status.state {
        TaskState::New | TaskState::Pending if has_new_obstacle => warning("waiting", why),
        TaskState::Running => info("started", format!("on {}", node())),
        TaskState::Complete => info("completed", why),
        TaskState::Shutdown => info("stopped", why),
        TaskState::Failed | TaskState::Rejected | TaskState::Orphaned => {
            warning(status.state.name(), why)
        }
        _ => return None,
    };

    let service = new.service_id.map(|_| &new.service_annotations().name);
    Some(Event {
        service: service.cloned().unwrap_or_default(),
        node: node(),
        stack: stack_label(&new.service_spec),
        ..about("task", &new.id, &task_name(state, new), event)
    })
}

fn service_event(diff: &Diff<Service>) -> Option<Event> {
    let event = match (&diff.old, &diff.new) {
        (None, Some(new)) => info("created", format!("image {}", image(&new.spec.task))),
        (Some(old), Some(new)) => service_change(old, new)?,
        (_, None) => info("removed", ""),
    };

    let service = diff.latest();
    let name = &service.spec.annotations.name;
    Some(Event {
        service: name.clone(),
        stack: stack_label(&service.spec),
        ..about("service", &service.id, name, event)
    })
}

fn service_change(old: &Service, new: &Service) -> Option<Event> {
    let before = old.update_status.as_ref().map(|status| status.state);
    let status = new.update_status.as_ref();
    if let Some(status) = status
        && Some(status.state) != before
    {
        let why = status.message.as_str();
        match status.state {
            UpdateState::Updating => return Some(info("update-started", why)),
            UpdateState::Completed => return Some(info("update-completed", why)),
            UpdateState::Paused => return Some(warning("update-paused", why)),
            UpdateState::RollbackStarted => return Some(warning("rollback-started", why)),
            UpdateState::RollbackCompleted => return Some(info("rollback-completed", why)),
            UpdateState::RollbackPaused => return Some(warning("rollback-paused", why)),
            UpdateState::Unknown => {}
        }
    }

    if let Some(status) = status
        && new.is_canary_held()
        && !old.is_canary_held()
    {
        return Some(info("update-held", status.message.as_str()));
    }

    (old.spec != new.spec).then(|| spec_change(&old.spec, &new.spec))
}

/// Describes the most important difference between two specs.
fn spec_change(old: &ServiceSpec, new: &ServiceSpec) -> Event {
    let old_image = image(&old.task);
    let new_image = image(&new.task);
    if old_image != new_image {
        return info("updated", format!("image {old_image} to {new_image}"));
    }

    let is_stopped = new.options.stopped.is_some();
    if is_stopped != old.options.stopped.is_some() {
        return info("updated", if is_stopped { "it was stopped" } else { "it was started" });
    }

    if let ServiceMode::Replicated { replicas: from } = old.mode
        && let ServiceMode::Replicated { replicas: to } = new.mode
        && from != to
    {
        return info("scaled", format!("from {from} to {to} replicas"));
    }

    info("updated", changed_parts(old, new))
}

/// Names the parts of a spec that differ. It gives no values, because viewers may not read them.
fn changed_parts(old: &ServiceSpec, new: &ServiceSpec) -> String {
    let containers = old.task.container().zip(new.task.container());
    let differs = |test: fn(&ContainerSpec, &ContainerSpec) -> bool| {
        containers.is_some_and(|(old, new)| test(old, new))
    };

    let command = differs(|old, new| old.command != new.command || old.args != new.args);
    let parts = [
        ("image", differs(|old, new| old.image != new.image)),
        ("command", command),
        ("environment", differs(|old, new| old.env != new.env)),
        ("mounts", differs(|old, new| old.mounts != new.mounts)),
        ("secrets", differs(|old, new| old.secrets != new.secrets)),
        ("configs", differs(|old, new| old.configs != new.configs)),
        ("resources", old.task.resources != new.task.resources),
        ("placement", old.task.placement != new.task.placement),
        ("networks", old.attachments() != new.attachments()),
        ("ports", old.endpoint != new.endpoint),
        ("routes", old.options.routes != new.options.routes),
        ("schedule", old.options.schedule != new.options.schedule),
    ];

    let changed: Vec<_> =
        parts.iter().filter(|(_, differs)| *differs).map(|(name, _)| *name).collect();
    if !changed.is_empty() {
        format!("its {} changed", changed.join(", "))
    } else if old.task.force_update != new.task.force_update {
        "a restart was requested".into()
    } else {
        "its specification changed".into()
    }
}

fn node_event(diff: &Diff<Node>) -> Option<Event> {
    let event = match &diff.new {
        Some(new) => node_change(diff.old.as_deref()?, new)?,
        None => info("removed", ""),
    };

    let node = diff.latest();
    let name = match node.hostname() {
        "" => node.id.to_string(),
        name => name.to_owned(),
    };
    Some(Event { node: name.clone(), ..about("node", &node.id, &name, event) })
}

fn node_change(old: &Node, new: &Node) -> Option<Event> {
    let is_down = |node: &Node| node.status.state == NodeState::Down;
    let old_availability = old.spec.availability;
    let new_availability = new.spec.availability;
    let old_chain = &old.certificate.certificate;
    let new_chain = &new.certificate.certificate;

    Some(if old.description.is_none() && new.description.is_some() {
        info("joined", format!("as a {}", new.role.name()))
    } else if is_down(new) && (!is_down(old) || old.status.message != new.status.message) {
        warning("down", new.status.message.as_str())
    } else if is_down(old) && new.status.state == NodeState::Ready {
        info("ready", "it is back")
    } else if old_availability != new_availability {
        info("updated", format!("from {} to {}", old_availability.name(), new_availability.name()))
    } else if old.role != new.role {
        info("updated", format!("it is now a {}", new.role.name()))
    } else if !old_chain.is_empty() && !new_chain.is_empty() && old_chain != new_chain {
        info("certificate-renewed", "")
    } else {
        return None;
    })
}

fn claim_event(state: &State, diff: &Diff<Claim>) -> Option<Event> {
    let claim = diff.latest();
    let node = state.node_name(claim.node);
    let event = match (&diff.old, &diff.new) {
        (None, _) => info("claimed", format!("its data is on {node}")),
        (_, None) => info("released", ""),
        (Some(old), _) if old.node != claim.node => {
            let from = state.node_name(old.node);
            warning("reassigned", format!("from {from} to {node}"))
        }
        _ => return None,
    };

    Some(Event { node, ..about("volume", &claim.id, &claim.volume, event) })
}

fn operation_event(state: &State, old: &Operation, new: &Operation) -> Option<Event> {
    if old.phase == new.phase || matches!(new.work, OperationKind::Check | OperationKind::List) {
        return None;
    }

    // A client repeats a removal until the containers of a removed service are gone.
    if new.outcome.is_in_use {
        return None;
    }

    let work = new.work.name();
    let is_on_nodes = new.target.is_empty();
    let event = match new.phase {
        Phase::Done if is_on_nodes => info("completed", work),
        Phase::Done => info("completed", format!("{work} with target {}", new.target)),
        Phase::Failed if old.phase == Phase::Done => {
            info("pruned", format!("{work}: {}", new.outcome.message))
        }
        Phase::Failed => warning("failed", format!("{work}: {}", new.outcome.message)),
        _ => return None,
    };

    let name = match new.volume.as_str() {
        "" => "cluster state",
        volume => volume,
    };
    Some(Event {
        node: state.node_name(new.node),
        ..about(if is_on_nodes { "volume" } else { "backup" }, &new.id, name, event)
    })
}

/// Describes the first of the changes that one pass has made to a zone.
fn dns_zone_event(old: &Zone, new: &Zone) -> Option<Event> {
    if new.problem != old.problem && !new.problem.is_empty() {
        return Some(warning("failed", new.problem.as_str()));
    }

    let mut events = new.names.iter().filter_map(|(host, name)| {
        let before = old.names.get(host)?;
        if name.problem != before.problem && !name.problem.is_empty() {
            return Some(warning("failed", format!("{host}: {}", name.problem)));
        }
        if name.changed_at == before.changed_at {
            return None;
        }

        let addresses: Vec<_> = name.addresses.iter().map(ToString::to_string).collect();
        Some(info("updated", format!("{host} is at {}: {}", addresses.join(", "), name.reason)))
    });

    let mut event = events.next()?;
    let others = events.count();
    if others > 0 {
        event.message = format!("{} (and {others} more)", event.message);
    }
    Some(event)
}

/// Describes the floating addresses that have a new holder. A change has only one event, which is
/// named after the first of them.
fn moved_addresses(
    state: &State,
    old: &[FloatingAddress],
    new: &[FloatingAddress],
) -> Option<Event> {
    let mut moved = Vec::new();
    for floating in new {
        if let Some(before) = old.iter().find(|before| before.address == floating.address)
            && before.phase == AddressPhase::Active
            && before.holder != floating.holder
            && let Some(holder) = floating.holder
        {
            moved.push((floating, state.node_name(holder)));
        }
    }
    let (first, node) = moved.first()?;

    let texts =
        moved.iter().map(|(row, node)| format!("{} to {node}: {}", row.address, row.reason));
    let event = Event { node: node.clone(), ..info("moved", texts.collect::<Vec<_>>().join("; ")) };
    let name = first.address.to_string();
    Some(about("address", &name, &name, event))
}

fn certificate_event(old: Option<&HostCertificate>, new: &HostCertificate) -> Option<Event> {
    let before = old.and_then(|old| old.issued.as_ref());
    let event = if let Some(issued) = &new.issued
        && before.is_none_or(|before| before.pem != issued.pem)
    {
        // The first ten characters are the date.
        let end = issued.not_after.to_string();
        info("issued", format!("valid until {end:.10}"))
    } else if new.attempts.failures > old.map_or(0, |old| old.attempts.failures) {
        warning("failed", new.attempts.error.as_str())
    } else {
        return None;
    };
    Some(about("certificate", &new.id, &new.annotations.name, event))
}

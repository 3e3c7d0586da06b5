//! Converts a change to an event, if it is of interest to users.

use cluster_state::{Change, Diff, State};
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

use crate::monitoring::overview::{image, stack, task_name};

pub(super) fn change(state: &State, change: &Change) -> Option<Event> {
    let plain = |kind, id: &dyn ToString, name: &str| {
        let action = match (change.is_create(), change.is_remove()) {
            (true, _) => "created",
            (_, true) => "removed",
            _ => return None,
        };
        Some(about(kind, id, name, info(action, "")))
    };
    match change {
        Change::Task(diff) => task(state, diff.old.as_deref()?, diff.new.as_deref()?),
        Change::Service(diff) => service(diff),
        Change::Node(diff) => node(diff),
        Change::Claim(diff) => volume(state, diff),
        Change::Mirror(diff) => {
            super::replication::change(state, diff.old.as_deref()?, diff.new.as_deref()?)
        }
        Change::Operation(diff) => operation(state, diff.old.as_deref()?, diff.new.as_deref()?),
        Change::HostCertificate(diff) => certificate(diff.old.as_deref(), diff.new.as_deref()?),
        Change::Ingress(diff) => {
            let (old, new) = (diff.old.as_deref()?, diff.new.as_deref()?);
            let of_dns = new.dns_zones.iter().find_map(|zone| {
                let event = dns_zone(old.dns_zones.iter().find(|z| z.name == zone.name)?, zone)?;
                Some(about("dns", &zone.name, &zone.name, event))
            });
            of_dns.or_else(|| moved_addresses(state, &old.addresses, &new.addresses))
        }
        Change::Network(d) => plain("network", &d.latest().id, &d.latest().spec.annotations.name),
        Change::Secret(d) => plain("secret", &d.latest().id, &d.latest().spec.annotations.name),
        Change::Config(d) => plain("config", &d.latest().id, &d.latest().spec.annotations.name),
        _ => None,
    }
}

pub(super) fn info(action: &str, message: impl Into<String>) -> Event {
    Event { action: action.into(), message: message.into(), ..Event::default() }
}

pub(super) fn warning(action: &str, message: impl Into<String>) -> Event {
    Event { warning: true, ..info(action, message) }
}

pub(super) fn about(kind: &str, id: &dyn ToString, name: &str, event: Event) -> Event {
    Event { kind: kind.into(), object_id: id.to_string(), name: name.into(), ..event }
}

fn task(state: &State, old: &Task, new: &Task) -> Option<Event> {
    let (status, why) = (&new.status, &*new.status.err);
    let has_moved = old.status.state != status.state;
    let node = || new.node_id.map(|id| state.node_name(id)).unwrap_or_default();
    let event = match status.state {
        _ if new.is_attachment() => return None,
        TaskState::New | TaskState::Pending if !why.is_empty() && *old.status.err != *why => {
            warning("waiting", why)
        }
        _ if !has_moved => return None,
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
        stack: stack(&new.service_spec),
        ..about("task", &new.id, &task_name(state, new), event)
    })
}

fn service(diff: &Diff<Service>) -> Option<Event> {
    let event = match (&diff.old, &diff.new) {
        (None, Some(new)) => info("created", format!("image {}", image(&new.spec.task))),
        (Some(old), Some(new)) => service_change(old, new)?,
        (_, None) => info("removed", ""),
    };
    let (service, name) = (diff.latest(), &diff.latest().spec.annotations.name);
    Some(Event {
        service: name.clone(),
        stack: stack(&service.spec),
        ..about("service", &service.id, name, event)
    })
}

fn service_change(old: &Service, new: &Service) -> Option<Event> {
    let before = old.update_status.as_ref().map(|status| status.state);
    let status = new.update_status.as_ref();
    if let Some(status) = status.filter(|status| Some(status.state) != before) {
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
    if let Some(status) = status.filter(|_| new.is_canary_held() && !old.is_canary_held()) {
        return Some(info("update-held", status.message.as_str()));
    }
    let (from, to) = (image(&old.spec.task), image(&new.spec.task));
    Some(match (old.spec.mode, new.spec.mode) {
        _ if old.spec == new.spec => return None,
        _ if from != to => info("updated", format!("image {from} to {to}")),
        _ if new.spec.options.stopped.is_some() && old.spec.options.stopped.is_none() => {
            info("updated", "it was stopped")
        }
        _ if old.spec.options.stopped.is_some() && new.spec.options.stopped.is_none() => {
            info("updated", "it was started")
        }
        (ServiceMode::Replicated { replicas: a }, ServiceMode::Replicated { replicas: b })
            if a != b =>
        {
            info("scaled", format!("from {a} to {b} replicas"))
        }
        _ => info("updated", changed_parts(&old.spec, &new.spec)),
    })
}

/// Names the parts of a spec that differ. It gives no values, because viewers may not read them.
fn changed_parts(old: &ServiceSpec, new: &ServiceSpec) -> String {
    let (before, after) = (&old.task, &new.task);
    let containers = before.container().zip(after.container());
    let differs = |test: fn(&ContainerSpec, &ContainerSpec) -> bool| {
        containers.is_some_and(|(a, b)| test(a, b))
    };
    let command = differs(|a, b| a.command != b.command || a.args != b.args);
    let parts = [
        ("image", differs(|a, b| a.image != b.image)),
        ("command", command),
        ("environment", differs(|a, b| a.env != b.env)),
        ("mounts", differs(|a, b| a.mounts != b.mounts)),
        ("secrets", differs(|a, b| a.secrets != b.secrets)),
        ("configs", differs(|a, b| a.configs != b.configs)),
        ("resources", before.resources != after.resources),
        ("placement", before.placement != after.placement),
        ("networks", old.attachments() != new.attachments()),
        ("ports", old.endpoint != new.endpoint),
        ("routes", old.options.routes != new.options.routes),
        ("schedule", old.options.schedule != new.options.schedule),
    ];
    let changed: Vec<_> = parts.iter().filter(|p| p.1).map(|p| p.0).collect();
    match changed.is_empty() {
        false => format!("its {} changed", changed.join(", ")),
        true if before.force_update != after.force_update => "a restart was requested".into(),
        true => "its specification changed".into(),
    }
}

fn node(diff: &Diff<Node>) -> Option<Event> {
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
    let (from, to) = (old.spec.availability, new.spec.availability);
    let (had, has) = (&old.certificate.certificate, &new.certificate.certificate);
    Some(if old.description.is_none() && new.description.is_some() {
        info("joined", format!("as a {}", new.role.name()))
    } else if !is_down(old) && is_down(new) {
        warning("down", new.status.message.as_str())
    } else if is_down(old) && new.status.state == NodeState::Ready {
        info("ready", "it is back")
    } else if from != to {
        info("updated", format!("from {} to {}", from.name(), to.name()))
    } else if old.role != new.role {
        info("updated", format!("it is now a {}", new.role.name()))
    } else if !had.is_empty() && !has.is_empty() && had != has {
        info("certificate-renewed", "")
    } else {
        return None;
    })
}

fn volume(state: &State, diff: &Diff<Claim>) -> Option<Event> {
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
    let event = about("volume", &claim.id, &claim.volume, event);
    Some(Event { node, ..event })
}

fn operation(state: &State, old: &Operation, new: &Operation) -> Option<Event> {
    let (work, is_move) = (new.work.name(), matches!(new.work, OperationKind::Move(_)));
    let event = match new.phase {
        _ if old.phase == new.phase
            || matches!(new.work, OperationKind::Check | OperationKind::List) =>
        {
            return None;
        }
        Phase::Done if is_move => info("completed", work),
        Phase::Done => info("completed", format!("{work} with target {}", new.target)),
        Phase::Failed => warning("failed", format!("{work}: {}", new.outcome.message)),
        _ => return None,
    };
    let name = match new.volume.as_str() {
        "" => "cluster state",
        volume => volume,
    };
    Some(Event {
        node: state.node_name(new.node),
        ..about(if is_move { "volume" } else { "backup" }, &new.id, name, event)
    })
}

/// Describes the first of the changes that one pass has made to a zone.
fn dns_zone(old: &Zone, new: &Zone) -> Option<Event> {
    if new.problem != old.problem && !new.problem.is_empty() {
        return Some(warning("failed", new.problem.as_str()));
    }
    let mut events = new.names.iter().filter_map(|(host, name)| {
        let before = old.names.get(host)?;
        if name.problem != before.problem && !name.problem.is_empty() {
            return Some(warning("failed", format!("{host}: {}", name.problem)));
        }
        let addresses = || Vec::from_iter(name.addresses.iter().map(ToString::to_string));
        let text = || format!("{host} is at {}: {}", addresses().join(", "), name.reason);
        (name.changed_at != before.changed_at).then(|| info("updated", text()))
    });
    let mut event = events.next()?;
    if let others @ 1.. = events.count() {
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
    let moved = new.iter().filter_map(|new| {
        let old = old.iter().find(|old| old.address == new.address)?;
        let has_moved = old.phase == AddressPhase::Active && old.holder != new.holder;
        Some((new, state.node_name(new.holder.filter(|_| has_moved)?)))
    });
    let moved: Vec<_> = moved.collect();
    let (first, node) = moved.first()?;
    let texts =
        moved.iter().map(|(row, node)| format!("{} to {node}: {}", row.address, row.reason));
    let event = Event { node: node.clone(), ..info("moved", texts.collect::<Vec<_>>().join("; ")) };
    let name = first.address.to_string();
    Some(about("address", &name, &name, event))
}

fn certificate(old: Option<&HostCertificate>, new: &HostCertificate) -> Option<Event> {
    let before = old.and_then(|old| old.issued.as_ref());
    let event = match &new.issued {
        Some(issued) if Some(&issued.pem) != before.map(|before| &before.pem) => {
            let end = issued.not_after.to_string();
            info("issued", format!("valid until {end:.10}"))
        }
        _ if new.attempts.failures > old.map_or(0, |old| old.attempts.failures) => {
            warning("failed", new.attempts.error.as_str())
        }
        _ => return None,
    };
    Some(about("certificate", &new.id, &new.annotations.name, event))
}

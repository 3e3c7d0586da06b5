//! Invariants of services: rollback targets (O7), update start times (O13), revisions (O14) and
//! ports (W2, W4).

use std::sync::Arc;

use cluster_state::{Diff, State};
use types::members::{is_member, member_name};
use types::service::{PortConfig, PublishMode, UpdateState};
use types::{Service, ServiceSpec};

use crate::{Verdict, must};

/// Checks one change of a service, given the states around its transaction. A release may roll
/// back to any spec, which D1 checks.
pub(crate) fn check(
    before: &State,
    after: &State,
    diff: &Diff<Service>,
    is_of_release: bool,
) -> Verdict {
    let Some(new) = &diff.new else {
        return Ok(());
    };
    ports_are_unique(after, new)?;
    if let Some(old) = &diff.old {
        if !is_of_release {
            rollback_restores_spec(before, old, new)?;
        }
        start_times_increase(after, old, new)?;
        keeps_its_ports(after, old, new)?;
    }
    revision_matches_spec(after, new)
}

/// O14: the revision from which new tasks are created runs what the service's spec says.
fn revision_matches_spec(after: &State, service: &Service) -> Verdict {
    // A later change in the same transaction may have dropped it.
    let Some(revision) = after.revision(service.id, service.spec_version) else {
        return Ok(());
    };

    must!(
        revision.spec.task == service.spec.task
            && revision.spec.endpoint == service.spec.endpoint
            && revision.spec.networks == service.spec.networks
            && revision.spec.options.members == service.spec.options.members
            && first_member_name(&revision.spec) == first_member_name(&service.spec),
        "O14",
        "revision {} of service {} differs from its spec",
        service.spec_version,
        service.id
    );
    Ok(())
}

fn first_member_name(spec: &ServiceSpec) -> Option<String> {
    is_member(spec).then(|| member_name(spec, 1))
}

fn rolls_back(service: &Service) -> bool {
    let state = service.update_status.as_ref().map(|u| u.state);
    state == Some(UpdateState::RollbackStarted)
}

/// O7: a rollback restores exactly the previous spec. Resuming it, or changing settings that do not
/// affect tasks, does not start a new rollback.
fn rollback_restores_spec(before: &State, old: &Service, new: &Service) -> Verdict {
    let asks_the_same = || {
        let adjusted = ServiceSpec {
            annotations: new.spec.annotations.clone(),
            mode: new.spec.mode,
            update: new.spec.update,
            rollback: new.spec.rollback,
            options: new.spec.options.clone(),
            ..ServiceSpec::clone(&old.spec)
        };
        adjusted == *new.spec
    };
    let paused = old.update_status.as_ref().map(|u| u.state) == Some(UpdateState::RollbackPaused);
    let is_other = old.spec_version != new.spec_version;
    let continues = (rolls_back(old) || paused) && (!is_other || asks_the_same());
    let begins = rolls_back(new) && !continues;
    if !begins || restores_all_but_mounts(old, new) {
        return Ok(());
    }
    must!(
        old.previous_spec.as_ref().is_some_and(|p| **p == *new.spec),
        "O7",
        "the rollback of service {} does not restore its previous spec",
        new.id
    );

    // Scaling may have renamed the members, and O14 then requires a new version. So do new labels.
    let revision = old.previous_spec_version.and_then(|version| before.revision(old.id, version));
    let is_outdated = revision.is_some_and(|revision| {
        first_member_name(&revision.spec) != first_member_name(&new.spec)
            || revision.spec.annotations != new.spec.annotations
    });
    must!(
        old.previous_spec_version == Some(new.spec_version) || is_outdated,
        "O7",
        "the rollback of service {} goes to spec {}, the previous one is {:?}",
        new.id,
        new.spec_version,
        old.previous_spec_version
    );
    Ok(())
}

/// Returns whether a rollback differs from the previous task spec only in mounts that it has kept.
fn restores_all_but_mounts(old: &Service, new: &Service) -> bool {
    let Some(previous) = &old.previous_spec else {
        return false;
    };
    let mounts = |spec: &ServiceSpec| {
        spec.task.container().map(|container| container.mounts.clone()).unwrap_or_default()
    };
    let known = [mounts(previous), mounts(&old.spec)].concat();

    let mut expected = previous.task.clone();
    if let Some(container) = expected.container_mut() {
        container.mounts = mounts(&new.spec);
        container.mounts.retain(|mount| known.contains(mount));
    }
    let keeps_mounts = expected != previous.task;

    // The tasks must be able to run on the node of a kept volume.
    expected.placement.clone_from(&new.spec.task.placement);
    keeps_mounts && expected == new.spec.task && old.previous_spec_version != Some(new.spec_version)
}

/// O13: an update's start time is after the service's previous write, and not after the current
/// transaction. It therefore separates the update's tasks from earlier ones.
fn start_times_increase(after: &State, old: &Service, new: &Service) -> Verdict {
    let number = |s: &Service| s.update_status.as_ref().map(|u| u.started_at);
    let Some(begun) = number(new).filter(|at| at.is_set() && Some(*at) != number(old)) else {
        return Ok(());
    };
    must!(
        old.meta.updated_at < begun && begun <= after.time(),
        "O13",
        "an update of service {} begins at {begun}, not between {} and {}",
        new.id,
        old.meta.updated_at,
        after.time()
    );
    Ok(())
}

fn mesh(service: &Service) -> impl Iterator<Item = &PortConfig> {
    let ports = service.endpoint.iter().flat_map(|e| &e.ports);
    ports.filter(|p| p.publish_mode == PublishMode::Ingress && p.published_port != 0)
}

/// W2: a port of the routing mesh belongs to one service.
fn ports_are_unique(after: &State, service: &Arc<Service>) -> Verdict {
    for port in mesh(service) {
        let same =
            |p: &PortConfig| (p.protocol, p.published_port) == (port.protocol, port.published_port);
        let mut others = after.services().iter().filter(|s| s.id != service.id);
        let other = others.find(|s| mesh(s).any(same));
        must!(
            other.is_none(),
            "W2",
            "services {} and {} both have port {}",
            service.id,
            other.map(|s| s.id.to_string()).unwrap_or_default(),
            port.published_port
        );
    }
    Ok(())
}

/// W4: an automatically assigned port never changes, unless another service requests it.
fn keeps_its_ports(after: &State, old: &Service, new: &Service) -> Verdict {
    let chosen = |s: &Service| -> Vec<PortConfig> {
        let declared = s.endpoint.iter().flat_map(|e| e.spec.ports.iter().zip(&e.ports));
        let free = declared.filter(|(asked, _)| asked.published_port == 0);
        free.map(|(_, given)| given.clone()).collect()
    };
    let (had, has) = (chosen(old), chosen(new));
    for port in mesh_of(&had) {
        let like = |p: &&PortConfig| {
            (p.target_port, p.protocol, &p.name) == (port.target_port, port.protocol, &port.name)
        };
        let asked = |s: &Arc<Service>| {
            let mut ports = s.spec.endpoint.iter().flat_map(|e| &e.ports);
            s.id != new.id && ports.any(|p| p.published_port == port.published_port)
        };
        let moved = mesh_of(&has).find(like).filter(|p| p.published_port != port.published_port);
        must!(
            moved.is_none() || after.services().iter().any(asked),
            "W4",
            "service {} had port {} and has {} now",
            new.id,
            port.published_port,
            moved.map_or(0, |p| p.published_port)
        );
    }
    Ok(())
}

fn mesh_of(ports: &[PortConfig]) -> impl Iterator<Item = &PortConfig> {
    ports.iter().filter(|p| p.publish_mode == PublishMode::Ingress)
}

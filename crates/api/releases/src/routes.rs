//! Keeps the old routes of an application working until its release has succeeded.
//!
//! A routed service that the release removes goes last. Until then it shares its routes with its
//! successor, which gets requests only if the old service cannot take them. A route whose host
//! changes also answers under the old host. [`settle`] removes these *interim routes*.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::State;
use control_base::lookup::service_named;
use types::ServiceSpec;
use types::release::{Member, MemberAction, MemberState, Origin, Release};
use types::route::Route;

use super::editor::{Edit, Editor, MemberEdit};
use super::handover;

/// The routes of a service, by name.
pub(super) type Routes = BTreeMap<String, Route>;

/// The start of the name of a route that keeps an old host.
const FORMER_PREFIX: &str = "former-";

const PREDECESSOR_WEIGHT: u16 = 1;
const SUCCESSOR_WEIGHT: u16 = 0;

fn may_be_undone(release: &Release) -> bool {
    release.origin == Origin::Deploy && release.policy.rolls_back
}

/// Returns whether the removal of a member waits until the rest of the release has converged. A
/// client that does not wait for health waits for all changes to be made, so nothing is deferred
/// for it.
pub(super) fn is_removed_last(release: &Release, member: &Member) -> bool {
    let (None, Some(before)) = (&member.spec, &member.before) else {
        return false;
    };
    let routes = &before.options.routes;
    let has_ports = before.endpoint.iter().any(|endpoint| !endpoint.ports.is_empty());

    may_be_undone(release)
        && release.policy.waits_for_health
        && !routes.is_empty()
        && routes.values().all(|route| route.router.is_none())
        && !has_ports
        && before.task.reservations().is_none()
        && !handover::gives_up_data(release, member)
}

/// Adds interim routes to `edits`. `staying` has the members whose removal is deferred.
pub(super) fn with_interim_routes(
    state: &State,
    release: &Release,
    mut edits: Vec<MemberEdit>,
    staying: &BTreeSet<usize>,
) -> Vec<MemberEdit> {
    if !may_be_undone(release) {
        return edits;
    }

    for (index, edit) in &mut edits {
        if let (Edit::Deploy(spec), Some(before)) = (edit, &release.members[*index].before) {
            keep_former_hosts(release, before, spec);
        }
    }

    for index in staying {
        let Some(predecessor) = service_named(state, &release.members[*index].name) else {
            continue;
        };
        let mut routes = predecessor.spec.options.routes.clone();
        for (_, edit) in &mut edits {
            if let Edit::Deploy(spec) = edit {
                share(&mut routes, &mut Arc::make_mut(spec).options.routes);
            }
        }
        if routes != predecessor.spec.options.routes {
            edits.insert(0, (*index, Edit::Routes(routes)));
        }
    }
    edits
}

/// Gives weights to the routes that two services have in common.
fn share(predecessor: &mut Routes, successor: &mut Routes) {
    for old in predecessor.values_mut() {
        for new in successor.values_mut() {
            if new.collides_with(old) {
                old.weight.get_or_insert(PREDECESSOR_WEIGHT);
                new.weight.get_or_insert(SUCCESSOR_WEIGHT);
            }
        }
    }
}

/// Adds the routes of `before` that `spec` moves to another host. A route that is removed, or whose
/// protection changes, ends at once.
fn keep_former_hosts(release: &Release, before: &ServiceSpec, spec: &mut Arc<ServiceSpec>) {
    let has_host = |spec: &ServiceSpec, host: &str| {
        spec.options.routes.values().any(|route| route.host == host)
    };

    for (number, old) in before.options.routes.values().enumerate() {
        let is_moved = spec.options.routes.values().any(|new| {
            !has_host(before, &new.host)
                && new.router.is_none()
                && new.path == old.path
                && new.port == old.port
                && new.protections().eq(old.protections())
        });
        let mut new_specs = release.members.iter().filter_map(|member| member.spec.as_deref());
        let is_host_in_use = new_specs.any(|spec| has_host(spec, &old.host));

        if is_moved && !is_host_in_use && old.router.is_none() {
            // The new version need not pass a check under its old name.
            let former = Route { check: None, ..old.clone() };
            let routes = &mut Arc::make_mut(spec).options.routes;
            routes.entry(format!("{FORMER_PREFIX}{number}")).or_insert(former);
        }
    }
}

/// Removes the interim routes of a release that is about to end.
pub(super) fn settle(editor: &mut Editor<'_>, release: &Release) {
    let mut edits = Vec::new();
    for (index, member) in release.members.iter().enumerate() {
        let (declared, interim_weight) = match (member.action, member.state) {
            (MemberAction::Remove, _) => (&member.before, PREDECESSOR_WEIGHT),
            (MemberAction::Keep, _) | (_, MemberState::Waiting | MemberState::RolledBack) => {
                continue;
            }
            _ => (&member.spec, SUCCESSOR_WEIGHT),
        };
        let Some(declared) = declared else { continue };
        let Some(service) = service_named(editor.draft.state(), &member.name) else { continue };

        let mut routes = service.spec.options.routes.clone();
        routes.retain(|name, route| {
            let Some(declared_route) = declared.options.routes.get(name) else {
                return !name.starts_with(FORMER_PREFIX);
            };
            if route.weight == Some(interim_weight) && declared_route.weight.is_none() {
                route.weight = None;
            }
            true
        });
        if routes != service.spec.options.routes {
            edits.push((index, Edit::Routes(routes)));
        }
    }

    // If both services of a shared route remain, the edits are rejected and the weights stay.
    editor.apply_all(release, edits);
}

//! The default update and rollback policies of `compose up`.
//!
//! Replacing one replica after another costs one monitor period for each. Starting the new tasks
//! beside the old ones costs one period for all, and the old ones serve until it has passed.

use docker_cli::flags::policy::Policy;
use wire::api::ServiceSpec;
use wire::api::service_spec::Mode;
use wire::api::update_config::UpdateOrder;

use crate::spec::{container, decode_declared, normalized};

/// The number of replicas that are replaced together, which bounds the extra memory.
const PARALLELISM: u64 = 4;

/// The run options that give a task something of which its node has only one.
const EXCLUSIVE_OPTIONS: [&str; 3] = ["network-mode", "device", "gpus"];

/// Returns whether a service tolerates extra tasks. One with a single replica may rely on being
/// alone, and one with reservations may find no room.
fn may_surge(spec: &ServiceSpec) -> bool {
    let (Some(task), Some(container)) = (&spec.task, container(spec)) else {
        return false;
    };

    let has_option = |flag| container.labels.contains_key(&run_options::label(flag));
    let is_on_host = task.networks.iter().any(|network| network.target == "host");
    let has_reservations = task.resources.iter().any(|r| r.reservations.is_some());

    matches!(&spec.mode, Some(Mode::Replicated(mode)) if mode.replicas > 1)
        && docker_json::order::may_overlap(spec)
        && decode_declared(spec).is_ok_and(|spec| spec.options.affinities.is_empty())
        && !EXCLUSIVE_OPTIONS.into_iter().any(has_option)
        && !is_on_host
        && !has_reservations
}

/// Lets the replicas of a service without a policy be replaced together. A service that updates
/// start-first also rolls back that way, because the failure of another service may roll it back.
/// `has_policy` says whether the file has an `update_config` or a `rollback_config`.
///
/// A policy alone does not justify an update, so a deployed service that lacks it gets it with its
/// next new tasks.
pub(crate) fn set_defaults(
    spec: &mut ServiceSpec,
    has_policy: bool,
    deployed: Option<&ServiceSpec>,
) {
    let mut policy = Policy { order: Some("start-first".to_owned()), ..Policy::default() };
    let mut with_defaults = spec.clone();
    let starts_first = spec.update.iter().any(|update| update.order() == UpdateOrder::StartFirst);

    if !has_policy && may_surge(spec) {
        policy.parallelism = Some(PARALLELISM);
        policy.apply(&mut with_defaults.update);
    } else if !starts_first || spec.rollback.is_some() {
        return;
    }
    policy.apply(&mut with_defaults.rollback);

    if deployed.is_none_or(|deployed| !only_policies_differ(deployed, &with_defaults)) {
        *spec = with_defaults;
    }
}

/// Returns whether `new` changes the update or rollback policy, but keeps the tasks.
fn only_policies_differ(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let (Some(old), Some(new)) = (normalized(old), normalized(new)) else {
        return false;
    };
    (old.update != new.update || old.rollback != new.rollback) && old.task == new.task
}

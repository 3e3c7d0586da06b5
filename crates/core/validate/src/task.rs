//! Validates task specs: runtime, resources, restart policy and placement.

use std::collections::BTreeSet;
use std::fmt;

use run_options::{GPU_KIND, RunOptions};
use types::resources::ResourceRequirements;
use types::task::{Placement, PlacementPreference, RestartPolicy};
use types::{GenericResource, Resources, Runtime, TaskSpec};

use crate::container::check_container;
use crate::problem::Check;

/// SwarmKit's minimum CPU amount: a thousandth of a core.
const NANO_CPUS_MIN: i64 = 1_000_000;

/// SwarmKit's minimum amount of memory.
const MEMORY_BYTES_MIN: i64 = 4 << 20;

/// The maximum number of restart attempts. Each counted attempt keeps a task record.
pub const RESTART_ATTEMPTS_MAX: u64 = 10_000;

/// SwarmKit's minimum length for the kind of a generic runtime.
const RUNTIME_KIND_LEN_MIN: usize = 3;

/// The maximum number of constraints of a service. Each is evaluated for every node.
const CONSTRAINTS_MAX: usize = 64;

/// Longest kind of a generic resource, in bytes.
const GENERIC_KIND_LEN_MAX: usize = 64;

/// What a placement preference may spread over.
const SPREAD_PREFIXES: [&str; 2] = ["node.labels.", "engine.labels."];

fn check_run_options(check: &mut Check, spec: &TaskSpec) {
    match RunOptions::of(spec) {
        Ok(options) => {
            let mut reserved = spec.reservations().into_iter().flat_map(|r| &r.generic);
            let has_gpus = options.is_some_and(|options| options.gpus.is_some());
            check.require(
                !(has_gpus && reserved.any(|resource| resource.kind() == GPU_KIND)),
                "task.resources.reservations.generic",
                "requesting GPUs already reserves them; remove the generic resource gpu",
            );
        }
        Err(invalid) => {
            let key = invalid.key;
            check.fail(format_args!("task.container.labels[{key}]"), invalid.problem);
        }
    }
}

/// Checks a task spec.
pub(crate) fn check_task(check: &mut Check, spec: &TaskSpec) {
    check_run_options(check, spec);
    match &spec.runtime {
        Runtime::Container(container) => check_container(check, container),
        Runtime::Attachment { .. } => {
            check.fail("task.runtime", "a service cannot be made of network attachments")
        }
        Runtime::Generic { kind, payload_type_url, payload } => {
            check_generic(check, kind, !payload_type_url.is_empty() && !payload.is_empty())
        }
    }

    check_requirements(check, &spec.resources);
    if let Some(policy) = &spec.restart {
        check_restart(check, policy);
    }
    if let Some(placement) = &spec.placement {
        check_placement(check, placement);
    }
}

fn check_generic(check: &mut Check, kind: &str, has_payload: bool) {
    let known = matches!(kind, "container" | "attachment");
    check.require(
        kind.len() >= RUNTIME_KIND_LEN_MIN && !known,
        "task.runtime.kind",
        format_args!("{kind:?} is not a kind of runtime: it has 3 or more characters of its own"),
    );
    check.require(has_payload, "task.runtime.payload", "a payload with type and value is required");
}

fn check_requirements(check: &mut Check, requirements: &ResourceRequirements) {
    let parts = [("limits", &requirements.limits), ("reservations", &requirements.reservations)];
    for (name, resources) in parts {
        if let Some(resources) = resources {
            check_resources(check, &format!("task.resources.{name}"), resources);
        }
    }

    let swappiness = requirements.memory_swappiness.unwrap_or(-1);
    check.require(
        (-1..=100).contains(&swappiness),
        "task.resources.memory_swappiness",
        "swappiness is 0 to 100, or -1 for the engine's default",
    );
    check.require(
        requirements.swap_bytes.is_none_or(|b| b >= -1),
        "task.resources.swap_bytes",
        "swap is a size, or -1 for unlimited",
    );
}

fn check_resources(check: &mut Check, path: &str, resources: &Resources) {
    let Resources { nano_cpus, memory_bytes, generic } = resources;
    check.require(
        *nano_cpus == 0 || *nano_cpus >= NANO_CPUS_MIN,
        format_args!("{path}.nano_cpus"),
        format_args!("{nano_cpus} billionths of a core: the least is 0.001 core"),
    );
    check.require(
        *memory_bytes == 0 || *memory_bytes >= MEMORY_BYTES_MIN,
        format_args!("{path}.memory_bytes"),
        format_args!("{memory_bytes} bytes: the least is 4 MiB"),
    );

    for (index, resource) in generic.iter().enumerate() {
        let path = format!("{path}.generic[{index}]");
        let kind = resource.kind();
        check.require(
            is_kind(kind),
            format_args!("{path}.kind"),
            format_args!(
                "{kind:?} is not a kind of resource: 1 to {GENERIC_KIND_LEN_MAX} letters, digits, \
                 '-', '_', '.' or '/', such as gpu"
            ),
        );

        match resource {
            GenericResource::Discrete { value, .. } => check.require(
                *value > 0,
                format_args!("{path}.value"),
                format_args!("{value} of {kind:?}: ask for 1 or more"),
            ),
            GenericResource::Named { value, .. } => check.fail(
                format_args!("{path}.value"),
                format_args!("{value:?} is a unit by name: a task asks for a number of {kind:?}"),
            ),
        }
    }
}

/// Returns whether `kind` is a valid kind of generic resource. Its characters are restricted
/// because it becomes part of the name of an environment variable.
fn is_kind(kind: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "-_./".contains(c);
    (1..=GENERIC_KIND_LEN_MAX).contains(&kind.len()) && kind.chars().all(allowed)
}

fn check_restart(check: &mut Check, policy: &RestartPolicy) {
    check.require(
        policy.max_attempts <= RESTART_ATTEMPTS_MAX,
        "task.restart.max_attempts",
        format_args!(
            "{} attempts: the most is {RESTART_ATTEMPTS_MAX}, use 0 for unlimited",
            policy.max_attempts
        ),
    );
}

fn check_placement(check: &mut Check, placement: &Placement) {
    check.require(
        placement.constraints.len() <= CONSTRAINTS_MAX,
        "task.placement.constraints",
        format_args!("{} constraints: the most is {CONSTRAINTS_MAX}", placement.constraints.len()),
    );
    for (index, text) in placement.constraints.iter().enumerate() {
        if let Err(error) = constraint::parse(text) {
            check.fail(format_args!("task.placement.constraints[{index}]"), error);
        }
    }

    let mut seen = BTreeSet::new();
    for (index, PlacementPreference::Spread { descriptor }) in
        placement.preferences.iter().enumerate()
    {
        let path = format!("task.placement.preferences[{index}]");
        check_spread(check, &path, descriptor);
        check.require(
            seen.insert(descriptor),
            &path,
            format_args!("{descriptor:?} is there twice"),
        );
    }
}

/// Whether a preference has an effect, or asks for what the default strategy does anyway.
pub(crate) fn is_known_spread(descriptor: &str) -> bool {
    let lower = descriptor.to_lowercase();
    let label = SPREAD_PREFIXES.iter().find_map(|p| lower.strip_prefix(p));
    label.is_some_and(|l| !l.is_empty()) || ["node.id", "node.hostname"].contains(&lower.as_str())
}

fn check_spread(check: &mut Check, path: impl fmt::Display, descriptor: &str) {
    check.require(
        !descriptor.is_empty() && !descriptor.ends_with('.'),
        path,
        format_args!("{descriptor:?} cannot be spread over, use node.labels.NAME"),
    );
}

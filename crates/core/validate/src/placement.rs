//! Validates the placement options of a service: priority and affinities.

use std::collections::BTreeSet;

use constraint::affinity;
use types::ServiceSpec;
use types::options::PRIORITY_MAX;

use crate::problem::Check;

/// The maximum number of affinities of a service. Each is evaluated for every node.
const AFFINITIES_MAX: usize = 32;

/// Checks affinities and priority.
pub(crate) fn check_placement_options(check: &mut Check, spec: &ServiceSpec) {
    let options = &spec.options;
    check.require(
        options.priority <= PRIORITY_MAX,
        "options.priority",
        format_args!("{} is not a priority, use 0 to {PRIORITY_MAX}", options.priority),
    );
    check.require(
        options.affinities.len() <= AFFINITIES_MAX,
        "options.affinities",
        format_args!("{} affinities: the most is {AFFINITIES_MAX}", options.affinities.len()),
    );

    let name = &spec.annotations.name;
    let mut seen = BTreeSet::new();
    for (index, text) in options.affinities.iter().enumerate() {
        let path = format!("options.affinities[{index}]");
        match affinity::parse(text) {
            Err(error) => check.fail(&path, error),
            Ok(affinity) => check.require(
                !affinity.waits_for_itself(name),
                &path,
                format_args!(
                    "{text:?} lets the first task of {name:?} wait for itself, write \
                     service==~{name} to keep its tasks together"
                ),
            ),
        }
        check.require(seen.insert(text), &path, format_args!("{text:?} is there twice"));
    }
}

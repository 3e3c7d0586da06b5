//! Two services write one volume together only if one release had both.
//!
//! A volume changes hands when a service is renamed, or when a rollback undoes that. Two database
//! servers on the same files lose commits, so the new writer must wait until the old one has
//! stopped. The release keeper asks for the [`conflicts`] before each change of a service.

use cluster_state::State;
use control_base::lookup::service_named;
use types::naming::STACK_LABEL;
use types::one_off::OneOff;
use types::release::Release;
use types::{ServiceSpec, Task};
use volume_claims::co_writers::one_release_had_both;
pub use volume_claims::co_writers::spec_before;
use volume_claims::continuity::{Place, writes, written_places};

/// Another service that must stop writing before a change can be made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    /// The name of the other service.
    pub writer: String,
    /// The data that both would write to.
    pub place: Place,
    /// Whether the service has given up the place, and only its tasks remain.
    pub is_stopping: bool,
}

/// Returns what keeps a release from giving a service this spec now.
pub fn conflicts(state: &State, release: &Release, spec: &ServiceSpec) -> Vec<Conflict> {
    let name = &spec.annotations.name;
    let gained = gained_places(state, spec);
    if gained.is_empty() {
        return Vec::new();
    }

    let is_rival = |other: &ServiceSpec, place: &Place| {
        other.annotations.name != *name
            && belongs_to(release, other)
            && !one_release_had_both(state, release, [name, &other.annotations.name], place)
    };
    let conflict = |other: &ServiceSpec, place: &Place, is_stopping| Conflict {
        writer: other.annotations.name.clone(),
        place: place.clone(),
        is_stopping,
    };

    let mut conflicts = Vec::new();
    for other in state.services().iter().map(|service| &service.spec) {
        for place in gained.iter().filter(|place| writes(other, place)) {
            if is_rival(other, place) && starts_tasks(release, other) {
                conflicts.push(conflict(other, place, false));
            }
        }
    }

    // The tasks of a removed service are in no index by stack, so this reads all tasks, once.
    let service_id = service_named(state, name).map(|service| service.id);
    for task in state.tasks().iter() {
        let other = &task.service_spec;
        // A service that is created again must also wait for the tasks that it had before.
        let is_leftover = other.annotations.name == *name && task.service_id != service_id;
        if !is_leftover && !belongs_to(release, other) {
            continue;
        }

        for place in gained.iter().filter(|place| writes(other, place)) {
            if (is_leftover || is_rival(other, place)) && may_still_write(state, task, spec) {
                conflicts.push(conflict(other, place, true));
            }
        }
    }
    conflicts
}

/// Returns the places that a service would begin to write to with this spec.
fn gained_places(state: &State, spec: &ServiceSpec) -> Vec<Place> {
    if spec.options.stopped.is_some() {
        return Vec::new();
    }

    let mut places = written_places(spec);
    for current in state.services().by_name(&spec.annotations.name) {
        if current.spec.options.stopped.is_none() {
            let current_places = written_places(&current.spec);
            places.retain(|place| !current_places.contains(place));
        }
    }
    places
}

/// Other stacks and one-off commands mount a volume on purpose, and are part of no release.
fn belongs_to(release: &Release, spec: &ServiceSpec) -> bool {
    let stack = spec.annotations.labels.get(STACK_LABEL);
    stack.is_some_and(|stack| stack == release.stack()) && OneOff::of(spec).is_none()
}

fn starts_tasks(release: &Release, spec: &ServiceSpec) -> bool {
    let member = release.member(&spec.annotations.name);
    spec.options.stopped.is_none() && !member.is_some_and(|member| member.runs_once)
}

/// A task on a lost node counts only if its successor would use the same copy of the data.
fn may_still_write(state: &State, task: &Task, successor: &ServiceSpec) -> bool {
    if task.node_id.is_some_and(|node| state.is_node_lost(node)) {
        return volume_claims::blocks_successor(state, task, successor);
    }
    task.is_active() || task.is_runnable()
}

impl std::fmt::Display for Conflict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { writer, place, is_stopping } = self;
        if *is_stopping {
            write!(f, "a task of service {writer} may still be writing to {place}")
        } else {
            write!(f, "service {writer} writes to {place}, and no release had both write to it")
        }
    }
}

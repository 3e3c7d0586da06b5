//! Tells which image has last written the data of a service.
//!
//! Each claim has a record of [`Writer`]s. The claim keeper extends it from the tasks that nodes
//! report, whichever command has created them, and a restore replaces it together with the data.
//! Snapshots, first starts and the warnings of downgrades read it through [`Trail`].
//!
//! Data has no record if it has no claim, or if no task has been seen on it yet. Only then do those
//! callers compare specs. See `design/snapshots.md`.

mod gate;
pub(crate) mod recording;
pub mod required;

use cluster_state::State;
use types::naming::STACK_LABEL;
use types::one_off::{ORIGIN_LABEL, OneOff};
use types::writer::Writer;
use types::{Claim, ServiceMode, ServiceSpec, Task, TaskId};

pub use self::gate::{Gate, gate, may_precede_its_snapshot};
use crate::continuity::{Place, holds_data};
use crate::mounts::{VolumeUse, uses_under};
use crate::upgrades::{image_of, is_same_repository, own_places};

/// The number of replicas whose copies are looked at.
const SLOTS_MAX: u64 = 64;

/// Returns the name under which the tasks of a spec are recorded.
pub fn service_name(spec: &ServiceSpec) -> &str {
    match spec.annotations.labels.get(ORIGIN_LABEL) {
        Some(origin) if OneOff::of(spec).is_some() => origin,
        _ => &spec.annotations.name,
    }
}

/// Returns the spec of the service with this name, if it is in the same stack as `spec`.
pub fn sibling<'a>(view: &'a State, spec: &ServiceSpec, name: &str) -> Option<&'a ServiceSpec> {
    let stack = spec.annotations.labels.get(STACK_LABEL);
    view.services().by_name(name).map(|service| &*service.spec).find(|other| {
        other.annotations.name == name && other.annotations.labels.get(STACK_LABEL) == stack
    })
}

/// Returns the spec of the service that a one-off command was made from, or else `spec` itself.
fn declared<'a>(view: &'a State, spec: &'a ServiceSpec) -> &'a ServiceSpec {
    if OneOff::of(spec).is_none() {
        return spec;
    }
    sibling(view, spec, service_name(spec)).unwrap_or(spec)
}

/// The writers of one claim that a service succeeds, oldest first: its own images, and the
/// versions of its image that removed services have run. It is never empty.
#[derive(Debug, Clone)]
pub struct Trail<'a> {
    /// The writers.
    pub writers: Vec<&'a Writer>,
}

impl<'a> Trail<'a> {
    /// Returns the trails of all data that belongs to the image of a spec. With `x-snapshot: true`,
    /// that includes shared volumes, and those of its dependencies, which it may migrate.
    pub fn all(view: &'a State, spec: &ServiceSpec) -> Vec<Self> {
        if spec.options.snapshot.or(declared(view, spec).options.snapshot) != Some(true) {
            return Self::of_own_data(view, spec);
        }
        Self::of_claims(view, spec, covered_claims(view, spec))
    }

    /// Returns the trails of the data that the image of a spec may convert when it starts.
    pub fn of_own_data(view: &'a State, spec: &ServiceSpec) -> Vec<Self> {
        let places = own_places(view, spec);
        let is_own =
            |used: &VolumeUse<'_>| used.is_image() || places.contains(&Place::of(used.mount));
        Self::of_claims(view, spec, written_claims(view, spec, is_own))
    }

    fn of_claims(view: &State, spec: &ServiceSpec, claims: Vec<&'a Claim>) -> Vec<Self> {
        let name = service_name(spec);
        let is_predecessor = |writer: &&Writer| {
            writer.service == name
                || (is_same_repository(&writer.image, image_of(spec))
                    && view.services().by_name(&writer.service).next().is_none())
        };

        claims
            .into_iter()
            .map(|claim| Self { writers: claim.writers.iter().filter(is_predecessor).collect() })
            .filter(|trail| !trail.writers.is_empty())
            .collect()
    }

    /// Returns the image that has started last.
    pub fn last(&self) -> Option<&'a Writer> {
        self.writers.last().copied()
    }

    /// Returns the last image with which the service has come up.
    pub fn last_that_ran(&self) -> Option<&'a Writer> {
        self.writers.iter().rfind(|writer| writer.has_run).copied()
    }
}

/// Returns what has last written the data of a spec, or `None` if that data has no record. If its
/// volumes disagree, it returns a writer whose image differs from the spec's.
pub fn last<'a>(view: &'a State, spec: &ServiceSpec) -> Option<&'a Writer> {
    let trails = Trail::all(view, spec);
    trails.iter().filter_map(Trail::last).max_by_key(|writer| writer.image != image_of(spec))
}

/// Returns whether the image of a spec has yet to take over its data from another one, or `None` if
/// that data has no record. A one-off command or a failed start does not end an upgrade.
pub fn is_upgrade_ahead(view: &State, spec: &ServiceSpec) -> Option<bool> {
    let trails = Trail::all(view, spec);
    let mut writers =
        trails.iter().flat_map(|trail| [trail.last(), trail.last_that_ran()]).flatten();
    (!trails.is_empty()).then(|| writers.any(|writer| writer.image != image_of(spec)))
}

/// Whether a task writes data to this volume. No snapshot can hold a plain bind mount.
fn is_written(used: &VolumeUse<'_>) -> bool {
    let is_volume = used.mount.kind != types::container::MountKind::Bind;
    used.is_image() || (is_volume && !used.mount.readonly && holds_data(used.mount))
}

/// Returns the claims that the replicas of a spec write to.
fn written_claims<'a>(
    view: &'a State,
    spec: &ServiceSpec,
    is_wanted: impl Fn(&VolumeUse<'_>) -> bool,
) -> Vec<&'a Claim> {
    if !crate::may_have_claims(spec) {
        return Vec::new();
    }
    let slots = match spec.mode {
        ServiceMode::Replicated { replicas } => replicas.clamp(1, SLOTS_MAX),
        _ => 1,
    };

    let mut task = Task::new(TaskId::MIN, spec.clone());
    let mut claims: Vec<&Claim> = Vec::new();
    for slot in 1..=slots {
        task.slot = slot;
        let mut volumes = uses_under(view, &task, spec.mode);
        volumes.retain(|used| is_written(used) && is_wanted(used));
        // Many images declare volumes that they never use.
        volumes.retain(|used| {
            !used.is_image()
                || used.claim(view).is_some_and(|claim| crate::has_lasting_files(view, claim))
        });

        for claim in volumes.iter().filter_map(|used| used.claim(view)) {
            if claims.iter().all(|known| known.id != claim.id) {
                claims.push(claim);
            }
        }
        if volumes.iter().all(|used| used.is_sole && !used.is_per_slot) {
            break;
        }
    }
    claims
}

/// Returns the claims that a spec writes to, and those of its dependencies. A one-off command may
/// have lost the dependencies of its service.
fn covered_claims<'a>(view: &'a State, spec: &ServiceSpec) -> Vec<&'a Claim> {
    let mut claims = written_claims(view, spec, |_| true);
    claims.extend(dependency_claims(view, declared(view, spec)));
    claims
}

/// Returns the claims of the services that a spec depends on, directly or not, unless those have
/// turned snapshots off.
fn dependency_claims<'a>(view: &'a State, spec: &ServiceSpec) -> Vec<&'a Claim> {
    let mut found: Vec<&ServiceSpec> = Vec::new();
    let mut unvisited: Vec<_> = spec.options.depends_on.iter().collect();
    while let Some(dependency) = unvisited.pop() {
        if found.iter().all(|known| known.annotations.name != dependency.service)
            && let Some(other) = sibling(view, spec, &dependency.service)
        {
            unvisited.extend(&other.options.depends_on);
            found.push(other);
        }
    }

    found.retain(|other| other.options.snapshot != Some(false));
    found.into_iter().flat_map(|other| written_claims(view, other, |_| true)).collect()
}

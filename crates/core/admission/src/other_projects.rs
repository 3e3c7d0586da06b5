//! Finds the volumes that a service begins to write to although another project does.
//!
//! A volume with a fixed `name` is the same one under every project name, so a second deploy of a
//! file writes to the data of the first.

use std::collections::BTreeSet;

use cluster_state::State;
use types::ServiceSpec;
use types::claim::{Copies, EXTERNAL_LABEL};
use types::container::{Mount, MountKind};
use types::naming::STACK_LABEL;
use volume_claims::continuity::{Place, node_path, writes, written_mounts};

use super::{Data, Effect, ServiceChange};

/// Returns one effect for each such volume and project.
pub(super) fn shared(after: &State, change: &ServiceChange<'_>) -> Vec<Effect> {
    let Some(new) = change.new else {
        return Vec::new();
    };
    let Some(own_project) = project_of(new) else {
        return Vec::new();
    };

    let mut effects = Vec::new();
    for mount in private_volumes(new) {
        let place = Place::of(mount);
        if change.old.is_some_and(|old| writes(old, &place)) {
            continue;
        }

        let writes_it = |spec: &ServiceSpec| {
            private_volumes(spec)
                .any(|other| other.source == mount.source && Place::of(other).overlaps(&place))
        };
        let projects: BTreeSet<&str> = after
            .services()
            .iter()
            .filter(|service| writes_it(&service.spec))
            .filter_map(|service| project_of(&service.spec))
            .filter(|project| *project != own_project)
            .collect();
        effects.extend(projects.into_iter().map(|project| Effect::SharedWithProject {
            data: Data::of(mount),
            project: project.to_owned(),
        }));
    }
    effects
}

fn project_of(spec: &ServiceSpec) -> Option<&str> {
    spec.annotations.labels.get(STACK_LABEL).map(String::as_str)
}

/// Returns the written volumes whose mounts do not say that they are shared on purpose.
fn private_volumes(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    written_mounts(spec).filter(|mount| {
        let depends_on_service = mount.source.replace("{{.Task.Slot}}", "").contains("{{");
        mount.kind == MountKind::Volume
            && !depends_on_service
            && node_path(mount).is_none()
            && mount.volume_flag(EXTERNAL_LABEL) != Some(true)
            && mount.copies() != Some(Copies::Shared)
    })
}

//! The volumes that `compose down --volumes` and `compose rm --volumes` delete.

use compose::VolumeName;
use wire::swarm::v1::{ListLocalVolumesRequest, LocalVolume};

use super::{Deployed, report};
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::{out, volume};

/// Which volumes of a service are deleted. Those that its image declares always are.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    All,
    Anonymous,
}

/// Returns the existing volumes of `owners`, which are service names as the files write them.
/// Skips, with a warning, any volume that a service outside `removed` mounts.
pub(super) async fn to_delete(
    client: &Client,
    deployed: &Deployed,
    owners: &[&str],
    removed: &[String],
    scope: Scope,
) -> Result<Vec<LocalVolume>> {
    let mut names = Vec::new();
    for owner in owners {
        names.extend(match scope {
            Scope::All => names_of(deployed, owner)?,
            Scope::Anonymous => anonymous_names_of(deployed, owner)?,
        });
    }

    let services: Vec<_> = owners.iter().map(|owner| deployed.full_name(owner)).collect();
    let is_owned = |volume: &str| match types::image_volume::parse(volume) {
        Some(name) => services.iter().any(|service| service == name.service),
        None => names.iter().any(|name| name.matches(volume)),
    };

    let mut to_delete = Vec::new();
    for volume in volume::list(client, ListLocalVolumesRequest::default()).await? {
        if volume.locations.is_empty() || !is_owned(&volume.name) {
            continue;
        }
        match volume.services.iter().find(|user| !removed.contains(user)) {
            Some(user) => out::note(&format!(
                "warning: volume {} is kept, because service {user} uses it",
                volume.name
            )),
            None => to_delete.push(volume),
        }
    }
    Ok(to_delete)
}

/// Returns the names of a service's volumes. Compose files take precedence over the deployed spec,
/// so a volume that has since been declared external is not deleted.
fn names_of(deployed: &Deployed, service: &str) -> Result<Vec<VolumeName>> {
    if let Some(project) = &deployed.project {
        return project.volumes_of(service).map_err(report::error);
    }
    let spec = deployed.services.get(service).and_then(|s| s.spec.as_ref());
    Ok(spec.map_or_else(Vec::new, |spec| VolumeName::of_service(&deployed.name, spec)))
}

fn anonymous_names_of(deployed: &Deployed, service: &str) -> Result<Vec<VolumeName>> {
    let Some(project) = &deployed.project else {
        let text = "only the files say which volumes are anonymous\nhint: add --file";
        return Err(CliError::Usage(text.to_owned()));
    };
    project.anonymous_volumes_of(service).map_err(report::error)
}

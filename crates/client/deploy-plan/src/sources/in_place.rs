//! Directories of a project that were taken over, and so are host paths of their node.
//!
//! Their mounts name the path in driver options, because nodes back up and move only the host paths
//! that a spec declares.

use std::path::Path;

use compose::{Seed, Stack};
use types::host_path;
use wire::api::Driver;
use wire::swarm::v1::VolumeLocation;

use crate::existing::Existing;
use crate::spec::{container, container_mut};
use crate::{Cluster, Error, Result, replication};

/// Declares a volume as a host path in all its mounts.
pub(crate) fn bind(stack: &mut Stack, volume: &str, path: &str) -> Result<()> {
    if replication::requested(stack).get(volume).is_some_and(|wanted| wanted.is_on()) {
        return Err(Error::Refused(format!(
            "x-replicated cannot cover the host path {path}, which a take-over has left in \
             place\nhint: copy the data into a named volume, or set x-replicated: false on its \
             mount"
        )));
    }

    for service in &mut stack.services {
        let mounts = container_mut(&mut service.spec)?.mounts.iter_mut();
        for mount in mounts.filter(|mount| mount.source == volume) {
            mount.volume_options.get_or_insert_default().driver_config =
                Some(Driver { name: String::new(), options: host_path::driver_options(path) });
        }
    }
    Ok(())
}

/// The host path of a seed's volume, if it has one. After `compose down`, only its node knows.
pub(super) fn path(
    seed: &Seed,
    copy: &VolumeLocation,
    existing: &Existing,
    cluster: &dyn Cluster,
) -> Option<String> {
    let containers = existing.specs().into_iter().filter_map(container);
    let declared = containers
        .flat_map(|container| &container.mounts)
        .filter(|mount| mount.source == seed.volume)
        .filter_map(|mount| mount.volume_options.as_ref()?.driver_config.as_ref())
        .find_map(|driver| host_path::device(&driver.options));
    if declared.is_some() || !copy.node_is_up {
        return declared.map(str::to_owned);
    }

    cluster.volume_device(&seed.volume, copy).filter(|device| is_plausible(&seed.shown, device))
}

/// Whether a path can be where a node has this source. A move writes to the same path of another
/// node, so a node must not be able to name an arbitrary path.
fn is_plausible(source: &str, path: &str) -> bool {
    let source = source.strip_prefix("./").unwrap_or(source);
    let is_clean = path.starts_with('/') && !path.split('/').any(|part| part == "..");
    is_clean
        && Path::new(path).ends_with(source)
        && !host_path::is_system(path)
        && !path.contains("{{")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_can_name_only_a_path_that_ends_like_the_source() {
        assert!(is_plausible("./var/db", "/home/ada/shop/var/db"));
        for path in ["/srv/db", "var/db", "/etc/ssh/var/db", "/srv/../var/db"] {
            assert!(!is_plausible("./var/db", path), "{path}");
        }
    }
}

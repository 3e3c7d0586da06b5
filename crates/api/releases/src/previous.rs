//! Serves 0.7.0: its `swarmctl` states no version, so an older one cannot be refused by that.

use cluster_state::State;
use control::image::meaning;
use control_base::lookup::service_named;
use types::release::Release;

use super::{Result, image_of};

/// Keeps a client that does not name its staged builds from deploying another project's build.
pub(super) fn refuse_foreign_builds(state: &State, release: &Release) -> Result<()> {
    for spec in release.members.iter().filter_map(|member| member.spec.as_deref()) {
        let deployed = service_named(state, &spec.annotations.name);
        if deployed.is_none_or(|service| image_of(&service.spec) != image_of(spec)) {
            meaning::refuse_foreign_build(state, release.stack(), spec)?;
        }
    }
    Ok(())
}

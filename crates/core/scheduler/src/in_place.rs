//! Decides whether an image update keeps a task on its node. The orchestrator and dry runs share
//! this logic.

use types::ServiceSpec;

/// Whether the replacement for a task of spec `had` should stay on the same node under spec `has`.
/// Returns `false` if the update changes how nodes are chosen, or if volumes decide the node.
pub fn keeps_node(had: &ServiceSpec, has: &ServiceSpec) -> bool {
    let preferences = |spec: &ServiceSpec| {
        let placement = spec.task.placement.as_ref();
        placement.map(|p| p.preferences.clone()).unwrap_or_default()
    };
    let same_preferences = had.options.affinities == has.options.affinities
        && had.options.strategy == has.options.strategy
        && preferences(had) == preferences(has);
    let mounts =
        |spec: &ServiceSpec| volume_claims::named_volumes(spec).cloned().collect::<Vec<_>>();
    same_preferences && !volume_claims::has_claims(has) && mounts(had) == mounts(has)
}

/// Whether an update from spec `had` to spec `has` pulls the new image before it stops the old
/// task. `level` is the cluster's feature level.
pub fn pulls_first(level: u32, had: &ServiceSpec, has: &ServiceSpec) -> bool {
    fn image(spec: &ServiceSpec) -> Option<&str> {
        spec.task.container().map(|container| &*container.image)
    }
    level >= types::level::STANDBY_TASKS && !has.mode.is_job() && image(had) != image(has)
}

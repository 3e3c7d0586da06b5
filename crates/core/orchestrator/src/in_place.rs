//! Decides whether an image update keeps a task on its node.

use types::ServiceSpec;

/// Whether the replacement for a task of spec `old` should stay on the same node under spec `new`.
/// Returns `false` if the update changes how nodes are chosen, or if volumes decide the node.
pub(crate) fn keeps_node(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let preferences = |spec: &ServiceSpec| {
        let placement = spec.task.placement.as_ref();
        placement.map(|placement| placement.preferences.clone()).unwrap_or_default()
    };
    let same_preferences = old.options.affinities == new.options.affinities
        && old.options.strategy == new.options.strategy
        && preferences(old) == preferences(new);

    let mounts =
        |spec: &ServiceSpec| volume_claims::named_volumes(spec).cloned().collect::<Vec<_>>();
    same_preferences
        && !types::members::is_member(new)
        && !volume_claims::has_claims(new)
        && mounts(old) == mounts(new)
}

/// Whether an update from spec `old` to spec `new` pulls the new image before it stops the old
/// task.
pub(crate) fn pulls_first(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    fn image(spec: &ServiceSpec) -> Option<&str> {
        spec.task.container().map(|container| &*container.image)
    }
    !new.mode.is_job() && image(old) != image(new)
}

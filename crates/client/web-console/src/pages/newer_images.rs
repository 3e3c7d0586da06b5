//! The notice about tags that have moved in their registry.

use std::collections::BTreeMap;

use wire::swarm::v1 as pb;

use crate::view::Part;

/// Returns one remark for each command that applies newer images.
pub(crate) fn remarks(images: &[pb::NewerImage]) -> Vec<Part> {
    let mut by_hint = BTreeMap::<_, Vec<_>>::new();
    for newer in images {
        by_hint
            .entry(&newer.hint)
            .or_default()
            .push(format!("{} ({})", newer.service, newer.image));
    }

    by_hint
        .into_iter()
        .map(|(hint, services)| {
            format!("A newer image exists for {}: {hint}.", services.join(", "))
        })
        .map(Part::Remark)
        .collect()
}

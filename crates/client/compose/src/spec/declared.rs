//! What the files say about all their services, including those that a command does not select.
//! Invalid values are skipped here, and reported when their service is selected.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::context::Context;
use crate::error::Result;

/// Returns the network aliases of each service, by its name in the cluster.
pub(super) fn aliases(context: &Context<'_>) -> Result<BTreeMap<String, BTreeSet<String>>> {
    let mut by_service = BTreeMap::new();
    for (name, field) in context.project.part("services").map()? {
        let service = field.value;
        let networks = service["networks"].as_object().into_iter().flat_map(|map| map.values());
        let listed = networks.filter_map(|network| network["aliases"].as_array()).flatten();
        let declared = listed.chain([&service["container_name"], &service["hostname"]]);

        let mut aliases = context.link_aliases.get(name).cloned().unwrap_or_default();
        aliases.extend(declared.filter_map(Value::as_str).map(str::to_owned));
        by_service.insert(context.project.service_name(name), aliases);
    }
    Ok(by_service)
}

/// Returns the `image` of each service that has a `build` section, in both dialects.
pub(super) fn built_images(context: &Context<'_>) -> Result<BTreeSet<String>> {
    let services = context.project.part("services").map()?;
    let built = services.iter().filter(|(_, field)| !field.value["build"].is_null());
    Ok(built.filter_map(|(_, field)| field.value["image"].as_str()).map(str::to_owned).collect())
}

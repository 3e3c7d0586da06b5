//! What the files say about all their services, including those that a command does not select.
//! Invalid values are skipped here, and reported when their service is selected.

use std::collections::BTreeSet;

use super::context::Context;
use crate::error::Result;

/// Returns the `image` of each service that has a `build` section, in both dialects.
pub(super) fn built_images(context: &Context<'_>) -> Result<BTreeSet<String>> {
    let services = context.project.part("services").map()?;
    let built = services.iter().filter(|(_, field)| !field.value["build"].is_null());
    Ok(built.filter_map(|(_, field)| field.value["image"].as_str()).map(str::to_owned).collect())
}

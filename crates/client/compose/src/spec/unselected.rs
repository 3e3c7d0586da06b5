//! The services that a command does not select. Their mounts still count, so that a spec and the
//! node of a group do not depend on which services are deployed first.
//!
//! A group is a set of services that must run on the same node because they share data.

use serde_json::Value;

use super::context::Context;
use super::{Service, service};
use crate::error::Result;
use crate::field::Field;
use crate::host::Host;
use crate::load::Project;

/// Keys that do not decide a node. They are left out, because the loader completes them only for
/// selected services, or because they name files that need not exist yet.
const IRRELEVANT: &str =
    "command configs depends_on entrypoint env_file environment healthcheck networks secrets";

/// Converts the unselected services that have mounts. Their errors and warnings are reported when
/// they are selected.
pub(super) fn convert(project: &Project, host: &Host) -> Result<Vec<Service>> {
    let context = Context::new(project, host)?;
    let mut services = Vec::new();
    for (name, field) in project.part("services").map()? {
        let has = |key: &str| field.value.get(key).is_some();
        if project.selection.selected.contains(name) || !(has("volumes") || has("volumes_from")) {
            continue;
        }
        let mut value = field.value.clone();
        if let Value::Object(keys) = &mut value {
            keys.retain(|key, _| !IRRELEVANT.split(' ').any(|known| known == key));
        }
        let reduced = Field::at(field.path.clone(), &value);
        services.extend(service::convert(&context, name, reduced).ok());
    }
    Ok(services)
}

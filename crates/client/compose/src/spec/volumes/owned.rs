//! The volumes that belong to a project, which `compose down --volumes` deletes.

use wire::api::ServiceSpec;
use wire::api::mount::Type;
use wire::api::task_spec::Runtime;

use super::mounts;
use crate::error::Result;
use crate::load::Project;
use crate::spec::context::is_external;
use crate::spec::{DIRECTORY_LABEL, STACK_LABEL};

/// A volume name. If it ends with the slot template, it matches the volume of every replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeName(String);

impl VolumeName {
    /// Whether a volume on a node has this name.
    pub fn matches(&self, volume: &str) -> bool {
        let is_slot = |slot: &str| !slot.is_empty() && slot.bytes().all(|b| b.is_ascii_digit());
        match self.0.strip_suffix(mounts::SLOT_TEMPLATE) {
            Some(prefix) => volume.strip_prefix(prefix).is_some_and(is_slot),
            None => self.0 == volume,
        }
    }

    /// Returns the project's volumes that a deployed service mounts. Volumes that replace a bound
    /// project directory are excluded, because `docker compose` never deletes such a directory.
    pub fn of_service(project: &str, spec: &ServiceSpec) -> Vec<Self> {
        let runtime = spec.task.as_ref().and_then(|task| task.runtime.as_ref());
        let Some(Runtime::Container(container)) = runtime else {
            return Vec::new();
        };
        let owned = container.mounts.iter().filter(|mount| {
            let labels = mount.volume_options.as_ref().map(|options| &options.labels);
            let is_ours = labels.is_some_and(|labels| {
                labels.get(STACK_LABEL).is_some_and(|name| name == project)
                    && !labels.contains_key(DIRECTORY_LABEL)
                    && !labels.contains_key(types::seed::COPY_LABEL)
            });
            mount.r#type() == Type::Volume && is_ours
        });
        owned.map(|mount| Self(mount.source.clone())).collect()
    }
}

impl Project {
    /// The anonymous volumes that the files give a service.
    ///
    /// # Errors
    /// If a volume is declared incorrectly.
    pub fn anonymous_volumes_of(&self, service: &str) -> Result<Vec<VolumeName>> {
        let Some(field) = self.part("services").get(service)? else {
            return Ok(Vec::new());
        };

        let mut names = Vec::new();
        for item in field.items_of("volumes")? {
            if item.value["type"] == "volume" && item.text_of("source")?.is_empty() {
                let target = item.text_of("target")?;
                names.push(VolumeName(mounts::anonymous_name(self, service, &target)));
            }
        }
        Ok(names)
    }

    /// The named and anonymous volumes that the files give a service, except external ones.
    ///
    /// # Errors
    /// If a volume is declared incorrectly.
    pub fn volumes_of(&self, service: &str) -> Result<Vec<VolumeName>> {
        let mut names = Vec::new();
        let Some(field) = self.part("services").get(service)? else {
            return Ok(names);
        };

        for item in field.items_of("volumes")? {
            if item.value["type"] != "volume" {
                continue;
            }

            let source = item.text_of("source")?;
            if source.is_empty() {
                let name = mounts::anonymous_name(self, service, &item.text_of("target")?);
                names.push(VolumeName(name));
            } else if let Some(declared) = self.part("volumes").get(&source)?
                && !is_external(&declared)?
            {
                names.push(VolumeName(self.full_name(&source, &declared)?));
            }
        }
        Ok(names)
    }
}

//! The `x-` keys of a mount or a project that say where its data is, and how it is protected.

use types::claim::Copies;
use types::replication::Replication;

use super::mounts::Pairs;
use super::{backup, replication};
use crate::error::Result;
use crate::field::Field;
use crate::spec::context::Context;

/// The keys of a volume, project directory or host path. `None` leaves a setting to the volume's
/// declaration or the project.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Settings {
    pub copies: Option<Copies>,
    pub pin: Option<bool>,
    pub exclusive: Option<bool>,
    pub multi_writer: Option<bool>,
    pub replicated: Option<Replication>,
    /// The backup labels.
    pub backup: Option<Pairs>,
}

impl Settings {
    /// Reads the keys of an entry of `volumes`. The short syntax has none.
    pub(in crate::spec) fn of_mount(context: &Context<'_>, item: &Field<'_>) -> Result<Self> {
        let mut settings = Self::default();
        if !item.value.is_object() {
            return Ok(settings);
        }
        for (key, value) in item.map()?.iter().filter(|(_, value)| !value.is_null()) {
            match *key {
                "x-copies" => settings.copies = Some(copies(value)?),
                "x-pin" => settings.pin = Some(value.boolean()?),
                "x-exclusive" => settings.exclusive = Some(value.boolean()?),
                "x-multi-writer" => settings.multi_writer = Some(value.boolean()?),
                "x-backup" => settings.backup = Some(backup::labels(context, value)?),
                "x-replicated" => settings.replicated = Some(replication::value(value)?),
                _ => {}
            }
        }
        Ok(settings)
    }

    /// Reads the top-level keys, which are the defaults of all places.
    pub(in crate::spec) fn of_project(context: &Context<'_>) -> Result<Self> {
        let mut settings = Self::default();
        let top = Field::at("", &context.project.model);

        // A mapping at the top level usually holds a YAML anchor, and may have any content.
        if let Some(value) = top.get("x-copies")?.filter(|field| field.value.is_string()) {
            settings.copies = match copies(&value)? {
                Copies::Shared => return value.fail("set shared on each volume or mount"),
                copies => Some(copies),
            };
        }

        let is_backup_setting = |field: &Field<'_>| {
            field.value.is_string() || *field.value == false || field.value.get("to").is_some()
        };
        if let Some(value) = top.get("x-backup")?.filter(is_backup_setting) {
            match backup::labels(context, &value) {
                Ok(_) if value.value.get("command").is_some() => context.warn(
                    &value,
                    "is not applied to the project, because a command dumps only one volume",
                ),
                Ok(labels) => settings.backup = Some(labels),
                Err(why) => {
                    context.warn(&value, format_args!("is not applied to the project: {why}"));
                }
            }
        }
        Ok(settings)
    }

    /// Whether a key asks for something that only pinned data can have.
    pub(super) fn needs_pinning(&self) -> bool {
        let backup = self.backup.clone().filter(backup::is_on);
        Self { backup, ..self.clone() } != Self::default()
    }

    /// Adds the settings of another mount of the same place.
    ///
    /// # Errors
    /// Returns the key for which the two differ.
    pub(super) fn merge(&mut self, other: &Self) -> std::result::Result<(), &'static str> {
        /// Stores `new` if nothing is known yet. Returns false if both are set and differ.
        fn agree<T: Clone + PartialEq>(known: &mut Option<T>, new: Option<&T>) -> bool {
            new.is_none_or(|new| known.get_or_insert_with(|| new.clone()) == new)
        }
        let keys = [
            ("x-copies", agree(&mut self.copies, other.copies.as_ref())),
            ("x-pin", agree(&mut self.pin, other.pin.as_ref())),
            ("x-exclusive", agree(&mut self.exclusive, other.exclusive.as_ref())),
            ("x-multi-writer", agree(&mut self.multi_writer, other.multi_writer.as_ref())),
            ("x-replicated", agree(&mut self.replicated, other.replicated.as_ref())),
            ("x-backup", agree(&mut self.backup, other.backup.as_ref())),
        ];
        let differing = keys.into_iter().find(|(_, agrees)| !agrees);
        differing.map_or(Ok(()), |(key, _)| Err(key))
    }
}

pub(super) fn copies(field: &Field<'_>) -> Result<Copies> {
    field.text()?.parse().or_else(|why| field.fail(why))
}

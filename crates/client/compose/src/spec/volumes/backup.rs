//! `x-backup` of a volume, as the labels of its mounts, and that of a project.

use docker_cli::parse::scalar;
use types::backup::label::TARGET;

use super::mounts::Pairs;
use crate::error::{ComposeError, Result};
use crate::field::Field;
use crate::spec::context::Context;
use crate::spec::{Service, Stack};

/// What becomes of the backups of a mount, where its labels do not tell.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Gap {
    /// It is backed up, holds no data, or is left to the cluster's default.
    #[default]
    None,
    /// The files want no backups of it, and it has no label to say so, as a bind mount.
    Declined,
    /// The project asks for backups, which cannot cover it.
    Uncovered { cause: &'static str, hint: &'static str },
}

impl Gap {
    pub(super) const GLOBAL_SERVICE: Self = Self::Uncovered {
        cause: "a global service is never pinned",
        hint: "use a replicated service, or give the volume or the mount x-backup: false",
    };

    pub(super) const NETWORK_STORAGE: Self = Self::Uncovered {
        cause: "it is on network storage",
        hint: "back it up where it is stored, and give the volume x-backup: false",
    };

    pub(super) const UNPINNED: Self = Self::Uncovered {
        cause: "it is not pinned",
        hint: "give the volume or the mount x-copies: one, or x-backup: false",
    };
}

/// Whether backup labels ask for backups. `x-backup: false` is stored as an empty target.
pub(super) fn is_on(labels: &Pairs) -> bool {
    let off = format!("{TARGET}=");
    labels.iter().all(|(_, label)| *label != off)
}

impl Stack {
    /// Returns the value of [`types::backup::PROJECT_LABEL`], if the project has an `x-backup`.
    pub fn backup_label(&self) -> Option<String> {
        let pairs = self.defaults.settings.backup.as_ref()?;
        let lines: Vec<_> = pairs.iter().map(|(_, label)| label.as_str()).collect();
        Some(lines.join("\n"))
    }

    /// Returns the value of [`types::backup::EXCLUDE_LABEL`] for a service, if it needs one.
    pub fn backup_exclusions(&self, service: &Service) -> Option<String> {
        if self.defaults.settings.backup.as_ref().is_some_and(|labels| !is_on(labels)) {
            return Some("/".to_owned());
        }

        let declined = service.places.iter().filter(|placed| placed.backup_gap == Gap::Declined);
        let paths: Vec<_> = declined.map(|placed| placed.declared.mount.target.as_str()).collect();
        (!paths.is_empty()).then(|| paths.join(","))
    }

    /// Checks that the project's `x-backup` covers all data. Call it after [`Self::place`], and
    /// only for a deploy, because a project that fails it must still be able to stop.
    ///
    /// # Errors
    /// Names the first mount that would have no backup.
    pub fn check_backups(&self) -> Result<()> {
        for placed in self.services.iter().flat_map(|service| &service.places) {
            if let Gap::Uncovered { cause, hint } = placed.backup_gap {
                let why =
                    format!("the project's x-backup cannot cover this mount, because {cause}");
                return Err(ComposeError::invalid(&placed.declared.path, why).with_hint(hint));
            }
        }
        Ok(())
    }
}

/// Reads the name of a target, a mapping of settings, or `false`. The manager checks the values.
pub(super) fn labels(context: &Context<'_>, field: &Field<'_>) -> Result<Pairs> {
    let label = |key: &str, text: &str| {
        // All backup labels share a prefix, and the label of the target is that prefix plus `to`.
        let prefix = TARGET.trim_end_matches("to");
        ("volume-label", format!("{prefix}{key}={}", context.literal(text)))
    };

    // An empty target turns backups off.
    if *field.value == false {
        return Ok(vec![label("to", "")]);
    }
    if let Ok(target) = field.text() {
        return Ok(vec![label("to", &target)]);
    }
    if !field.is_null() && field.get("to")?.is_none() {
        return field.fail("expected the name of a backup target in \"to\"");
    }

    let mut pairs = Pairs::new();
    for (key, value) in field.map()? {
        let text = match key {
            "to" if value.is_null() => String::new(),
            "to" | "cron" | "how" | "command" => value.text()?,
            "keep" => value.pairs()?.join(","),
            "service" => context.project.service_name(&value.text()?),
            "max-pause" | "max_pause" | "timeout" => {
                let limit = scalar::duration(&value.text()?).or_else(|why| value.fail(why))?;
                format!("{}s", limit.as_secs())
            }
            _ => return value.fail("unknown key"),
        };
        pairs.push(label(&key.replace('_', "-"), &text));
    }
    Ok(pairs)
}

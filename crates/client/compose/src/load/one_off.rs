//! Applies the flags of `compose run` to a service, as one more override file would.

use std::path::PathBuf;

use serde_json::{Map, Value, json};

use super::interpolate::Interpolator;
use super::{Project, canonical, dotenv, merge, short};
use crate::error::{ComposeError, Result};
use crate::field::Field;
use crate::host::{Host, Variables};

/// How a one-off command differs from its service. Values have the syntax of compose files.
#[derive(Debug, Clone, Default)]
pub struct Overrides {
    /// The command. If empty, it is that of the service, unless the entrypoint is replaced.
    pub command: Vec<String>,
    /// The entrypoint, as one line.
    pub entrypoint: Option<String>,
    /// Variables as `KEY=VALUE`, or as `KEY` for its value in the project's environment.
    pub env: Vec<String>,
    /// Files with further variables.
    pub env_files: Vec<PathBuf>,
    /// Container labels as `KEY=VALUE`.
    pub labels: Vec<String>,
    /// The user.
    pub user: Option<String>,
    /// The working directory.
    pub workdir: Option<String>,
    /// Capabilities to add.
    pub cap_add: Vec<String>,
    /// Capabilities to drop.
    pub cap_drop: Vec<String>,
    /// Further mounts.
    pub volumes: Vec<String>,
    /// The ports to publish, or `None` for those of the service.
    pub ports: Option<Vec<String>>,
}

impl Project {
    /// Selects only one service, and changes it for a one-off command.
    ///
    /// # Errors
    /// If a value is invalid, or a file cannot be read.
    pub fn override_service(&mut self, host: &Host, name: &str, given: &Overrides) -> Result<()> {
        let mut overrides = json!({
            "environment": self.variables_of(host, given)?,
            "labels": given.labels,
            "user": given.user,
            "working_dir": given.workdir,
            "cap_add": given.cap_add,
            "cap_drop": given.cap_drop,
            "volumes": self.mounts_of(host, &given.volumes)?,
            "ports": given.ports,
        });
        if let Some(entrypoint) = &given.entrypoint {
            overrides["entrypoint"] = entrypoint.as_str().into();
        }
        if given.entrypoint.is_some() || !given.command.is_empty() {
            overrides["command"] = given.command.clone().into();
        }

        let mut document = json!({"services": {name: overrides}});
        canonical::document(&mut document, &mut self.warnings)?;
        if given.ports.is_some() {
            merge::discard(&mut self.model["services"][name], &["ports".to_owned()]);
        }
        merge::merge(&mut self.model, document, &[]);

        self.selection.selected.retain(|other| other == name);
        let service = &mut self.model["services"][name];
        canonical::complete((name, service), self.dialect, &mut self.warnings)
    }

    /// Returns the variables of `env_files` and `env`. Those of `env` take precedence.
    fn variables_of(&self, host: &Host, given: &Overrides) -> Result<Map<String, Value>> {
        let mut collected = Variables::new();
        let outer = |name: &str| self.variables.get(name).cloned();
        for path in &given.env_files {
            let shown = path.display().to_string();
            let text = host.text(&host.dir.join(path));
            let unreadable = |why| ComposeError::Unreadable(format!("cannot read {shown}: {why}"));
            let (text, interpolator) = (text.map_err(unreadable)?, Interpolator::new(self.dialect));
            dotenv::parse((&shown, &text), &interpolator, &outer, &mut collected)?;
        }
        for text in &given.env {
            collected.extend(match text.split_once('=') {
                Some((name, value)) => Some((name.to_owned(), value.to_owned())),
                None => outer(text).map(|value| (text.clone(), value)),
            });
        }
        Ok(collected.into_iter().map(|(k, v)| (k, v.into())).collect())
    }

    /// Returns the mounts with absolute paths, and declares the volumes that the files do not.
    fn mounts_of(&mut self, host: &Host, given: &[String]) -> Result<Vec<String>> {
        let mut mounts = Vec::new();
        for text in given {
            let field = Field::at("--volume", &Value::Null);
            let (source, _, options) = short::checked_volume_parts(&field, text)?;
            if !short::is_path(source) {
                if !source.is_empty() && self.model["volumes"].get(source).is_none() {
                    self.model["volumes"][source] = json!({"name": source});
                }
            } else if !options.split(',').any(|option| option == "ro") {
                let why = format!("what the command writes to {source} would stay on its node");
                return Err(ComposeError::invalid("--volume", why).with_hint(
                    "add :ro to send files; to get files, end the command with `tar -cC /out .`, \
                     run it with -T, and pipe its output to `tar -xC out`",
                ));
            }

            // A relative path begins at the working directory, and not at the project's.
            mounts.push(if text.starts_with('.') {
                format!("{}/{text}", host.dir.display())
            } else {
                text.clone()
            });
        }
        Ok(mounts)
    }

    /// Returns the services whose `depends_on` entry for `service` has `restart: true`.
    pub fn restarted_with(&self, service: &str) -> Vec<String> {
        let services = self.model["services"].as_object().into_iter().flatten();
        let restarts = |value: &Value| {
            let restart = Field::at("", &value["depends_on"][service]["restart"]);
            !restart.is_null() && restart.boolean() == Ok(true)
        };
        let dependents = services.filter(|(_, value)| restarts(value));
        dependents.map(|(name, _)| name.clone()).collect()
    }
}

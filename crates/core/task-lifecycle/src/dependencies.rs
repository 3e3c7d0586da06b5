//! The secrets and configs of this node, in memory only.

use std::collections::BTreeMap;
use std::sync::Arc;

use types::task::ResourceKind;
use types::{Config, ConfigId, Secret, SecretId, Task};

use crate::input::Run;

/// The secrets and configs that are assigned to this node.
#[derive(Debug, Default)]
pub(crate) struct Dependencies {
    pub(crate) secrets: BTreeMap<SecretId, Arc<Secret>>,
    pub(crate) configs: BTreeMap<ConfigId, Arc<Config>>,
    /// A complete set has arrived, and no message was missed since. Managers send a dependency no
    /// later than its task and never reuse IDs, so a missing one was removed from the cluster.
    pub(crate) is_complete: bool,
}

/// A secret or config that a task references is missing.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum MissingDependency {
    /// It may still arrive.
    Pending(String),
    /// It was removed from the cluster.
    Gone(String),
}

impl Dependencies {
    /// Returns a task with the secrets and configs that it references.
    ///
    /// # Errors
    /// Describes the first one that is missing.
    pub(crate) fn resolve(&self, task: &Arc<Task>) -> Result<Run, MissingDependency> {
        let mut run = Run { task: task.clone(), secrets: Vec::new(), configs: Vec::new() };
        if let Some(container) = task.spec().container() {
            for reference in &container.secrets {
                let secret = self
                    .secrets
                    .get(&reference.secret_id)
                    .ok_or_else(|| self.missing("secret", &reference.secret_name))?;
                run.secrets.push(secret.clone());
            }
            for reference in &container.configs {
                let config = self
                    .configs
                    .get(&reference.config_id)
                    .ok_or_else(|| self.missing("config", &reference.config_name))?;
                run.configs.push(config.clone());
            }
        }

        self.add_resource_references(task, &mut run);
        Ok(run)
    }

    fn missing(&self, kind: &str, name: &str) -> MissingDependency {
        if self.is_complete {
            return MissingDependency::Gone(format!(
                "{kind} {name:?} was removed from the cluster"
            ));
        }
        let text = format!("waiting for {kind} {name:?}, which has not arrived on this node");
        MissingDependency::Pending(text)
    }

    /// Adds the spec's resource references. The runtime itself reports any that are missing.
    fn add_resource_references(&self, task: &Task, run: &mut Run) {
        for reference in &task.spec().resource_references {
            let id = &reference.resource_id;
            match reference.kind {
                ResourceKind::Secret => {
                    let found = id.parse().ok().and_then(|id| self.secrets.get(&id));
                    run.secrets.extend(found.cloned());
                }
                ResourceKind::Config => {
                    let found = id.parse().ok().and_then(|id| self.configs.get(&id));
                    run.configs.extend(found.cloned());
                }
                ResourceKind::Task | ResourceKind::Volume => {}
            }
        }
    }
}

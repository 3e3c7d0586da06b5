//! Lets a history run real containers, each of which leaves a file in every mount.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Result;
use serde_json::{Value, json};

use crate::project::{ENTRY_LABEL, EXIT_CODE_LABEL};
use crate::site::{MANAGER, Site};

/// A manager and two workers.
pub(crate) const HOSTS: usize = 3;

/// How the names of `mktemp` begin.
const FILE_PREFIX: &str = "tmp.";

impl Site {
    pub(crate) fn has_engines(&self) -> bool {
        self.cluster.rig().is_ok()
    }

    /// Returns the compose file with commands that behave like the simulated tasks, and gives the
    /// hosts its images.
    pub(crate) fn file_for_engines(&mut self) -> Result<String> {
        let mut file: Value = serde_json::from_str(&self.project.to_compose_file())?;
        for (_, service) in file["services"].as_object_mut().into_iter().flatten() {
            let image = service["image"].as_str().unwrap_or_default().to_owned();
            if self.tagged_images.insert(image.clone()) {
                for host in 1..=HOSTS {
                    self.cluster.rig()?.docker(host, &["tag", "busybox:latest", &image])?.ok()?;
                }
            }

            service["pull_policy"] = json!("never");
            service["command"] = json!(["sh", "-c", script(&service["labels"])]);
            if service["labels"][EXIT_CODE_LABEL].is_string() {
                // Without a check, the task would count as running until it exits.
                service["healthcheck"] = json!({"test": "false", "interval": "1m"});
            }
        }
        Ok(format!("{file:#}"))
    }

    /// Lists the files that containers have left in a mount of a running service.
    pub(crate) fn written_files(&self, service: &str, target: &Path) -> Result<BTreeSet<String>> {
        let args = ["exec", &format!("shop_{service}"), "ls", &target.to_string_lossy()];
        let listing = self.cluster.ctl_ok(MANAGER, &args)?;
        Ok(listing
            .lines()
            .filter(|name| name.starts_with(FILE_PREFIX))
            .map(str::to_owned)
            .collect())
    }
}

fn script(labels: &Value) -> String {
    let keys = labels.as_object().into_iter().flat_map(|labels| labels.keys());
    let mut commands: Vec<_> = keys
        .filter_map(|key| key.strip_prefix(ENTRY_LABEL))
        .map(|target| format!("mktemp -p {target}"))
        .collect();

    let end = if labels[EXIT_CODE_LABEL].is_string() {
        "sleep 1; exit 3"
    } else if labels["sim.run-ms"].is_string() {
        "exit 0"
    } else {
        "trap 'sleep 0.2; exit' TERM; sleep 9999 & wait"
    };
    commands.push(end.to_owned());
    commands.join("; ")
}

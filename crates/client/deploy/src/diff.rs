//! A plan as text: `+` is created, `~` is updated, `-` is removed.

use std::collections::{BTreeMap, BTreeSet};

use docker_cli::out::pretty;
use docker_cli::show;
use docker_cli::spec::build::container_mut;
use manager_client::client::Client;
use manager_client::error::Result;
use manager_client::resolve::Named;
use serde_json::{Value, json};
use wire::api::ServiceSpec;

use crate::plan::{Action, PLACEHOLDER_ID, Plan};
use crate::preserve::normalized;

/// The lines of a spec, as the values at each path.
type Lines = BTreeMap<String, Vec<String>>;

impl Plan {
    /// Lists the changes of the plan. The values of variables, secrets and credentials are never
    /// shown, because this output often ends up in logs.
    ///
    /// # Errors
    /// If registry credentials cannot be read.
    pub async fn diff(&self, client: Option<&Client>) -> Result<Vec<String>> {
        let pruned = self.orphans().filter(|_| self.options.prune);
        let mut lines: Vec<_> = pruned.map(|name| format!("- service {name}")).collect();
        let replaced = self.replaced.iter().map(Named::name);
        lines.extend(replaced.map(|name| format!("- service {name} (its mode changes)")));
        let networks = self
            .stack
            .networks
            .iter()
            .filter(|n| !self.networks.contains_key(&n.name));
        lines.extend(networks.map(|network| format!("+ network {}", network.name)));
        let files = self.files.iter().filter(|file| file.found.is_none());
        lines.extend(files.map(|file| format!("+ {} {}", file.kind.name(), file.new.name)));
        for (at, compose::Service { name, image, .. }) in self.stack.services.iter().enumerate() {
            let before = self.services.get(name);
            match Box::pin(self.decide(client, at, before)).await? {
                (Action::Create, _) => lines.push(format!("+ service {name} ({image})")),
                (Action::Keep, _) => lines.push(format!("  service {name} (unchanged)")),
                (Action::Update, spec) => {
                    let old = before
                        .and_then(|service| service.spec.clone())
                        .unwrap_or_default();
                    let changes = changes(self.lines(old)?, self.lines(spec)?);
                    let again = if changes.is_empty() {
                        " (started again)"
                    } else {
                        ""
                    };
                    lines.push(format!("~ service {name}{again}"));
                    lines.extend(changes);
                }
            }
        }
        Ok(lines)
    }

    fn lines(&self, mut spec: ServiceSpec) -> Result<Lines> {
        let task = spec.task.get_or_insert_default();
        task.force_update = 0;
        let container = container_mut(task)?;
        container.pull_options = None;
        let secrets = container
            .secrets
            .iter_mut()
            .map(|secret| &mut secret.secret_id);
        for id in secrets.chain(
            container
                .configs
                .iter_mut()
                .map(|config| &mut config.config_id),
        ) {
            PLACEHOLDER_ID.clone_into(id);
        }
        // Both specs get the defaults that the cluster fills in.
        let mut spec = normalized(&spec).map_or(spec, |stored| ServiceSpec::from(&stored));
        for attachment in &mut spec.task.get_or_insert_default().networks {
            let mut known = self.networks.iter();
            if let Some((name, _)) = known.find(|(_, network)| network.id == attachment.target) {
                attachment.target.clone_from(name);
            }
        }
        let mut lines = Lines::new();
        flatten(&show::service::spec(&spec), ("", ""), &mut lines);
        Ok(lines)
    }
}

fn flatten(value: &Value, (path, key): (&str, &str), lines: &mut Lines) {
    let mut add = |text: String| lines.entry(path.to_owned()).or_default().push(text);
    match value {
        Value::Object(fields) => {
            for (key, value) in fields {
                let inner = match key.as_str() {
                    "TaskTemplate" | "ContainerSpec" => path.to_owned(),
                    _ if path.is_empty() => key.clone(),
                    _ => format!("{path}.{key}"),
                };
                flatten(value, (&inner, key), lines);
            }
        }
        Value::Array(_) if matches!(key, "Args" | "Command" | "Test") => add(value.to_string()),
        Value::Array(items) => items.iter().map(item).for_each(add),
        Value::String(text) => add(text.clone()),
        // The layout of `inspect --pretty` knows which numbers are durations.
        value => {
            let shown = pretty::layout(&json!({key: value}));
            add(shown
                .split_once(':')
                .map_or(value.to_string(), |(_, text)| text.trim().to_owned()));
        }
    }
}

fn item(value: &Value) -> String {
    let mut value = value.clone();
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|key, _| !key.ends_with("ID"));
    }
    value.as_str().map_or(value.to_string(), str::to_owned)
}

fn changes(old: Lines, new: Lines) -> Vec<String> {
    let mut lines = Vec::new();
    for path in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
        let values = |lines: &Lines| lines.get(path).cloned().unwrap_or_default();
        let (old, new) = (values(&old), values(&new));
        for (sign, these, others) in [('-', &old, &new), ('+', &new, &old)] {
            for value in these.iter().filter(|value| !others.contains(value)) {
                lines.push(match value.split_once('=').filter(|_| path == "Env") {
                    Some((name, _)) => format!("    {sign} {path}: {name}=(hidden)"),
                    None => format!("    {sign} {path}: {value}"),
                });
            }
        }
    }
    lines
}

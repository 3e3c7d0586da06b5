//! Finds the running values that a deploy would lose because a variable is not set.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::Value;
use wire::api::task_spec::Runtime;
use wire::api::{ContainerSpec, ServiceSpec};

use crate::load::interpolate::Gap;
use crate::{Project, Stack};

/// A value of a running service that a deploy empties, wholly or in part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Emptied {
    /// The name of the service in the cluster.
    pub service: String,
    /// The compose key, such as `environment.DATABASE_URL` or `command`.
    pub key: String,
    /// The variables that are not set.
    pub variables: BTreeSet<String>,
}

impl fmt::Display for Emptied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { service, key, variables } = self;
        let names: Vec<_> = variables.iter().map(String::as_str).collect();
        let verb = if names.len() == 1 { "is" } else { "are" };
        let names = names.join(", ");
        write!(f, "service {service} loses the value of {key}, because {names} {verb} not set")
    }
}

impl Project {
    /// Compares the specs of `stack`, which was made from this project, with the running ones.
    pub fn emptied(&self, stack: &Stack, running: &[&ServiceSpec]) -> Vec<Emptied> {
        let short_names = self.service_names();
        let mut emptied = Vec::new();

        for service in &stack.services {
            let is_same = |spec: &&&ServiceSpec| {
                spec.annotations.as_ref().is_some_and(|known| known.name == service.name)
            };
            let old = running.iter().find(is_same).and_then(|spec| container(spec));
            let (Some(old), Some(new), Some(name)) =
                (old, container(&service.spec), short_names.get(&service.name))
            else {
                continue;
            };

            let mut causes = self.environment_causes(name, old, new);
            if (&old.command, &old.args) != (&new.command, &new.args) {
                causes.insert("command".to_owned(), self.command_causes(name));
            }
            causes.retain(|_, variables| !variables.is_empty());
            emptied.extend(causes.into_iter().map(|(key, variables)| Emptied {
                service: service.name.clone(),
                key,
                variables,
            }));
        }
        emptied
    }

    /// Returns the unset variables behind each variable of a container that changes.
    fn environment_causes(
        &self,
        service: &str,
        old: &ContainerSpec,
        new: &ContainerSpec,
    ) -> BTreeMap<String, BTreeSet<String>> {
        let new_values = environment(new);
        let mut causes = BTreeMap::new();

        for (name, old_value) in environment(old) {
            let variables = match new_values.get(name) {
                _ if old_value.is_empty() => continue,
                Some(value) if *value == old_value => continue,
                Some(value) => self.variables_missing_in(name, value),
                None if self.expects_value(service, name) => [name.to_owned()].into(),
                None => continue,
            };
            causes.insert(format!("environment.{name}"), variables);
        }
        causes
    }

    /// Whether a service would take a variable from the project, if it were set.
    fn expects_value(&self, service: &str, name: &str) -> bool {
        let has_bare_name = match &self.model["services"][service]["environment"] {
            Value::Array(items) => items.iter().any(|item| item.as_str() == Some(name)),
            mapping => mapping.get(name).is_some_and(Value::is_null),
        };
        has_bare_name || self.without_env_file.contains(service)
    }

    /// Anchors, `extends` and env files move values, so a gap is recognized by its text.
    fn variables_missing_in(&self, name: &str, value: &str) -> BTreeSet<String> {
        let value = value.replace(r#"{{"{{"}}"#, "{{");
        let assignment = format!("{name}={value}");

        let direct = self.variables_of_gaps(|gap| {
            let has_name = gap.path.rsplit('.').next() == Some(name);
            gap.text == assignment || (has_name && gap.text == value)
        });
        if !direct.is_empty() {
            return direct;
        }

        // The value may come from a line of `.env` that has another name.
        self.variables_of_gaps(|gap| !gap.path.contains('.') && gap.text == value)
    }

    fn command_causes(&self, service: &str) -> BTreeSet<String> {
        let paths = ["command", "entrypoint"].map(|key| format!("services.{service}.{key}"));
        self.variables_of_gaps(|gap| paths.iter().any(|path| gap.path.starts_with(path)))
    }

    fn variables_of_gaps(&self, is_wanted: impl Fn(&Gap) -> bool) -> BTreeSet<String> {
        let gaps = self.gaps.iter().filter(|gap| is_wanted(gap));
        gaps.flat_map(|gap| gap.variables.iter().cloned()).collect()
    }
}

pub(crate) fn container(spec: &ServiceSpec) -> Option<&ContainerSpec> {
    match spec.task.as_ref()?.runtime.as_ref()? {
        Runtime::Container(container) => Some(container),
        _ => None,
    }
}

fn environment(container: &ContainerSpec) -> BTreeMap<&str, &str> {
    container.env.iter().filter_map(|entry| entry.split_once('=')).collect()
}

//! Chooses the services that a command applies to, by their profiles and dependencies.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Dialect, Options};
use crate::error::{ComposeError, Result};
use crate::field::Field;
use crate::host::Variables;

/// The services that are enabled, and those among them that the command applies to.
#[derive(Debug, Clone, Default)]
pub(crate) struct Selection {
    pub enabled: BTreeSet<String>,
    pub selected: BTreeSet<String>,
}

pub(super) fn select(
    services: &Field<'_>,
    options: &Options,
    variables: &Variables,
) -> Result<Selection> {
    let mut profiles = options.profiles.clone();
    if profiles.is_empty()
        && let Some(listed) = variables.get("COMPOSE_PROFILES")
    {
        profiles.extend(listed.split(',').map(|profile| profile.trim().to_owned()));
    }
    // Naming a service on the command line enables its profiles.
    for name in &options.services {
        let missing = || ComposeError::UnknownService(name.to_owned());
        profiles.extend(profiles_of(&services.get(name)?.ok_or_else(missing)?)?);
    }

    let mut enabled = BTreeSet::new();
    for (name, service) in services.map()? {
        let required_profiles = profiles_of(&service)?;
        if required_profiles.is_empty()
            || profiles.iter().any(|p| p == "*" || required_profiles.contains(p))
        {
            enabled.insert(name.to_owned());
        }
    }

    // Select the services that were asked for, and all that they need.
    let mut unvisited = if options.services.is_empty() {
        enabled.iter().cloned().collect()
    } else {
        options.services.clone()
    };
    let mut selected = BTreeSet::new();
    while let Some(name) = unvisited.pop() {
        let joined = joined_service(services.value, &name);
        let Some(service) = services.get(&name)? else {
            continue;
        };
        if !selected.insert(name) {
            continue;
        }
        // A stack may depend on services of other stacks.
        if options.dialect == Dialect::Stack || options.no_deps {
            continue;
        }

        // The service whose network namespace this one joins is a required dependency.
        let owner = joined
            .zip(service.get("network_mode")?)
            .map(|(other, field)| (other.to_owned(), field, true));
        for (other, field, is_required) in dependencies(&service)?.into_iter().chain(owner) {
            let is_defined = services.get(&other)?.is_some();
            if enabled.contains(&other) {
                unvisited.push(other);
            } else if is_required {
                if !is_defined {
                    return field.fail(format!("service \"{other}\" is not defined"));
                }
                let why = format!("service \"{other}\" is in a profile that is not enabled");
                let error = ComposeError::invalid(&field.path, why);
                return Err(error.with_hint("enable its profile with --profile"));
            }
        }
    }
    Ok(Selection { enabled, selected })
}

pub(super) fn profiles_of(service: &Field<'_>) -> Result<Vec<String>> {
    service.items_of("profiles")?.iter().map(Field::text).collect()
}

/// Returns the service whose network namespace a service joins, by its name or `container_name`.
pub(crate) fn joined_service<'a>(services: &'a Value, name: &str) -> Option<&'a str> {
    match services[name]["network_mode"].as_str()?.split_once(':')? {
        ("service", other) => Some(other),
        ("container", container) => {
            let mut all = services.as_object()?.iter();
            let found = all.find(|(_, other)| other["container_name"] == container);
            found.map(|(other, _)| other.as_str())
        }
        _ => None,
    }
}

/// Returns a service's dependencies, each with its field and whether it is required.
fn dependencies<'a>(service: &Field<'a>) -> Result<Vec<(String, Field<'a>, bool)>> {
    let mut found = Vec::new();
    if let Some(depends_on) = service.get("depends_on")? {
        for (name, options) in depends_on.named()? {
            let is_required = options.boolean_of("required", true)?;
            found.push((name, options, is_required));
        }
    }
    for item in [service.items_of("links")?, service.items_of("volumes_from")?].concat() {
        let text = item.text()?;
        if !text.starts_with("container:") {
            found.push((text.split(':').next().unwrap_or_default().to_owned(), item, true));
        }
    }
    Ok(found)
}

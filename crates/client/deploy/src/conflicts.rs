//! Detects existing networks and volumes whose settings differ from the files. They are immutable
//! and a deploy never removes them, so `compose up` fails and `stack deploy` warns.

use std::collections::{BTreeMap, BTreeSet};

use compose::{Dialect, EXTERNAL_LABEL, STACK_LABEL};
use manager_client::error::{CliError, Result};
use manager_client::out;
use wire::api::mount::Type;
use wire::api::{Driver, Network, NetworkSpec, Service, ServiceSpec};

use crate::plan::{Plan, container};

const HINT: &str = "hint: give it a new name in the file, or remove it first";

pub(crate) fn check(plan: &Plan) -> Result<()> {
    let mut conflicts = Vec::new();
    for network in &plan.stack.networks {
        let existing = plan.networks.get(&network.name);
        let differences =
            existing.map_or(Vec::new(), |existing| of_network(existing, &network.spec));
        if !differences.is_empty() {
            let (name, differences) = (&network.name, differences.join(", "));
            conflicts.push(format!("network {name} exists with other settings ({differences})"));
        }
    }
    let existing = plan.services.values().flat_map(|service| &service.spec);
    let existing: Vec<_> = existing.flat_map(volumes).collect();
    let declared = plan.stack.services.iter().flat_map(|service| volumes(&service.spec));
    let is_changed = |(name, driver): &(&str, Driver)| {
        existing.iter().any(|(other, before)| other == name && before != driver)
    };
    for name in declared.filter(is_changed).map(|(name, _)| name).collect::<BTreeSet<_>>() {
        conflicts.push(format!("volume {name} exists with another driver or other driver_opts"));
    }
    if plan.options.dialect == Dialect::Compose && !conflicts.is_empty() {
        let why = conflicts.join("; ");
        return Err(CliError::Failed(format!(
            "cannot deploy the stack, nothing was changed: {why}\n{HINT}"
        )));
    }
    for conflict in &conflicts {
        out::note(&format!("warning: {conflict}, and keeps them wherever it exists"));
        out::note(HINT);
    }
    Ok(())
}

/// Refuses to take over a service of another stack. Service `admin_db` of stack `shop` and service
/// `db` of stack `shop_admin` have the same name.
pub(crate) fn check_owner(outsider: &Service) -> Result<()> {
    let annotations = outsider.spec.as_ref().and_then(|s| s.annotations.as_ref());
    match annotations.and_then(|a| Some((&a.name, a.labels.get(STACK_LABEL)?))) {
        None => Ok(()),
        Some((name, stack)) => Err(CliError::Failed(format!(
            "cannot deploy the stack, nothing was changed: service {name} belongs to stack \
             {stack}\nhint: rename the service in the file, or choose another project name"
        ))),
    }
}

/// The settings in which a network differs from its declaration.
fn of_network(existing: &Network, new: &NetworkSpec) -> Vec<String> {
    let old = existing.spec.clone().unwrap_or_default();
    let mut differences = Vec::new();
    let mut compare = |key: &str, old: &dyn ToString, new: &dyn ToString| {
        let (old, new) = (old.to_string(), new.to_string());
        if old != new {
            differences.push(format!("{key} is {old:?}, not {new:?}"));
        }
    };
    compare("internal", &old.internal, &new.internal);
    compare("attachable", &old.attachable, &new.attachable);
    compare("enable_ipv6", &old.ipv6_enabled, &new.ipv6_enabled);
    let options =
        |spec: &NetworkSpec| pairs(&spec.driver_config.clone().unwrap_or_default().options);
    compare("driver_opts", &options(&old), &options(new));
    let labels = |spec: &NetworkSpec| spec.annotations.clone().unwrap_or_default().labels;
    // Several stacks may declare the same network. It has the labels of the stack that created it,
    // so labels are compared only for that stack.
    if labels(&old).get(STACK_LABEL) == labels(new).get(STACK_LABEL) {
        compare("labels", &pairs(&labels(&old)), &pairs(&labels(new)));
    }
    // The cluster chooses the values that the file omits.
    let has = existing.ipam.as_ref().or(old.ipam.as_ref());
    for wants in new.ipam.iter().flat_map(|ipam| &ipam.configs) {
        let of_its_family = |ipam: Option<&wire::api::IpamOptions>| {
            let mut configs = ipam.into_iter().flat_map(|ipam| &ipam.configs);
            let found = configs.find(|c| c.subnet.contains(':') == wants.subnet.contains(':'));
            found.cloned().unwrap_or_default()
        };
        let (has, asked) = (of_its_family(has), of_its_family(old.ipam.as_ref()));
        for (key, has, asked, wants) in [
            ("subnet", &has.subnet, &asked.subnet, &wants.subnet),
            ("gateway", &has.gateway, &asked.gateway, &wants.gateway),
        ] {
            if !wants.is_empty() && wants != asked {
                compare(key, has, wants);
            }
        }
        compare("ip_range", &asked.range, &wants.range);
        compare("aux_addresses", &pairs(&asked.reserved), &pairs(&wants.reserved));
    }
    differences
}

fn pairs(map: &BTreeMap<String, String>) -> String {
    let pairs: Vec<_> = map.iter().map(|(key, value)| format!("{key}={value}")).collect();
    pairs.join(",")
}

/// The named volumes that a service creates, each with its driver.
fn volumes(spec: &ServiceSpec) -> Vec<(&str, Driver)> {
    let mut volumes = Vec::new();
    for mount in container(spec).iter().flat_map(|container| &container.mounts) {
        let options = mount.volume_options.clone().unwrap_or_default();
        let is_external = options.labels.contains_key(EXTERNAL_LABEL);
        // The files cannot give the volume of a project directory any options.
        if options.labels.contains_key(compose::DIRECTORY_LABEL) {
            continue;
        }
        let mut driver = options.driver_config.unwrap_or_default();
        if driver.name == "local" {
            driver.name.clear();
        }
        if mount.r#type() == Type::Volume && !mount.source.is_empty() && !is_external {
            volumes.push((mount.source.as_str(), driver));
        }
    }
    volumes
}

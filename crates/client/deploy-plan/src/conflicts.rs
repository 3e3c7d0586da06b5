//! Detects existing networks and volumes whose settings differ from the files. They are immutable,
//! so `compose up` fails and `stack deploy` warns. A Git source replaces its unused networks.

use std::collections::{BTreeMap, BTreeSet};

use compose::{EXTERNAL_LABEL, STACK_LABEL, Stack};
use wire::api::mount::Type;
use wire::api::{Driver, IpamConfig, IpamOptions, Network, NetworkSpec, ServiceSpec};

use crate::existing::Existing;
use crate::spec::container;
use crate::{Notes, Options, Result};

const HINT: &str = "hint: give it a new name in the file, or remove it first";

pub(crate) fn check(
    stack: &Stack,
    existing: &Existing,
    options: Options,
    notes: &mut Notes,
) -> Result<()> {
    let mut conflicts = network_conflicts(stack, existing);
    conflicts.extend(volume_conflicts(stack, existing));

    if options.is_compose() && !conflicts.is_empty() {
        return Err(options.refusal(format!("{}\n{HINT}", conflicts.join("; "))));
    }

    for conflict in &conflicts {
        notes.warn(format!("{conflict}, and keeps them wherever it exists\n{HINT}"));
    }
    Ok(())
}

/// Plans to replace the networks that a held or failed commit has left, and that the next commit
/// declares differently. No push could remove them. The leader refuses one that others use.
pub(crate) fn replace_unused_networks(stack: &Stack, existing: &mut Existing) {
    let tasks =
        existing.services.values().filter_map(|service| service.spec.as_ref()?.task.as_ref());
    let used: BTreeSet<_> = tasks.flat_map(|task| &task.networks).map(|n| &n.target).collect();

    for declared in &stack.networks {
        let is_left_over = existing.networks.get(&declared.name).is_some_and(|network| {
            stack_of(network) == Some(&stack.name)
                && !used.contains(&network.id)
                && !network_differences(network, &declared.spec).is_empty()
        });
        if is_left_over {
            existing.replaced_networks.extend(existing.networks.remove(&declared.name));
        }
    }
}

fn stack_of(network: &Network) -> Option<&String> {
    network.spec.as_ref()?.annotations.as_ref()?.labels.get(STACK_LABEL)
}

fn network_conflicts(stack: &Stack, existing: &Existing) -> Vec<String> {
    let mut conflicts = Vec::new();
    for compose::Network { name, spec, .. } in &stack.networks {
        let Some(network) = existing.networks.get(name) else {
            continue;
        };

        let differences = network_differences(network, spec).join(", ");
        if !differences.is_empty() {
            conflicts.push(format!("network {name} exists with other settings ({differences})"));
        }
    }
    conflicts
}

fn volume_conflicts(stack: &Stack, existing: &Existing) -> Vec<String> {
    let deployed: Vec<_> = existing.specs().into_iter().flat_map(named_volumes).collect();
    let changed: BTreeSet<_> = stack
        .services
        .iter()
        .flat_map(|service| named_volumes(&service.spec))
        .filter(|new| deployed.iter().any(|old| old.name == new.name && old.driver != new.driver))
        .map(|volume| volume.name)
        .collect();

    changed
        .iter()
        .map(|name| format!("volume {name} exists with another driver or other driver_opts"))
        .collect()
}

/// The settings in which a network differs from its declaration.
fn network_differences(existing: &Network, new: &NetworkSpec) -> Vec<String> {
    let old = existing.spec.clone().unwrap_or_default();
    let mut differences = Vec::new();
    let mut compare = |key: &str, old: &dyn ToString, new: &dyn ToString| {
        let old = old.to_string();
        let new = new.to_string();
        if old != new {
            differences.push(format!("{key} is {old:?}, not {new:?}"));
        }
    };

    if let (Ok(old), Ok(new)) =
        (types::NetworkSpec::try_from(old.clone()), types::NetworkSpec::try_from(new.clone()))
    {
        compare("driver", &old.driver_name(), &new.driver_name());
        compare(
            "x-config-from",
            &old.config_from.unwrap_or_default(),
            &new.config_from.unwrap_or_default(),
        );
    }
    compare("internal", &old.internal, &new.internal);
    compare("attachable", &old.attachable, &new.attachable);
    compare("enable_ipv6", &old.ipv6_enabled, &new.ipv6_enabled);
    let options =
        |spec: &NetworkSpec| format_pairs(&spec.driver_config.clone().unwrap_or_default().options);
    compare("driver_opts", &options(&old), &options(new));

    let labels = |spec: &NetworkSpec| spec.annotations.clone().unwrap_or_default().labels;
    // Several stacks may declare the same network. It has the labels of the stack that created it,
    // so labels are compared only for that stack.
    if labels(&old).get(STACK_LABEL) == labels(new).get(STACK_LABEL) {
        compare("labels", &format_pairs(&labels(&old)), &format_pairs(&labels(new)));
    }

    // The cluster chooses the values that the file omits.
    let actual_ipam = existing.ipam.as_ref().or(old.ipam.as_ref());
    for wanted in new.ipam.iter().flat_map(|ipam| &ipam.configs) {
        let actual = config_of_same_family(actual_ipam, wanted);
        let requested = config_of_same_family(old.ipam.as_ref(), wanted);

        for (key, actual, requested, wanted) in [
            ("subnet", &actual.subnet, &requested.subnet, &wanted.subnet),
            ("gateway", &actual.gateway, &requested.gateway, &wanted.gateway),
        ] {
            if !wanted.is_empty() && wanted != requested {
                compare(key, actual, wanted);
            }
        }
        compare("ip_range", &requested.range, &wanted.range);
        compare(
            "aux_addresses",
            &format_pairs(&requested.reserved),
            &format_pairs(&wanted.reserved),
        );
    }

    differences
}

/// Returns the IPv4 or the IPv6 settings of `ipam`, whichever `wanted` is about.
fn config_of_same_family(ipam: Option<&IpamOptions>, wanted: &IpamConfig) -> IpamConfig {
    let is_ipv6 = |config: &IpamConfig| config.subnet.contains(':');
    ipam.and_then(|ipam| ipam.configs.iter().find(|config| is_ipv6(config) == is_ipv6(wanted)))
        .cloned()
        .unwrap_or_default()
}

fn format_pairs(map: &BTreeMap<String, String>) -> String {
    let pairs: Vec<_> = map.iter().map(|(key, value)| format!("{key}={value}")).collect();
    pairs.join(",")
}

struct NamedVolume<'a> {
    name: &'a str,
    driver: Driver,
}

/// Returns the named volumes that a service creates.
fn named_volumes(spec: &ServiceSpec) -> Vec<NamedVolume<'_>> {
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
            volumes.push(NamedVolume { name: &mount.source, driver });
        }
    }
    volumes
}

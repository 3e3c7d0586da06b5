//! Finds the running services that would get a key which `docker stack deploy` leaves out.
//!
//! A file may have had such a key for years without its effect. Applying it can cut a service off
//! from its network, or give it privileges, so that is a harm.

use compose::AddedKey;
use types::network::NODE_NETWORKS;
use wire::api::ServiceSpec;

use crate::diff::{Keys, keys_of};
use crate::planner::Draft;
use crate::spec::container;
use crate::{Action, Step};

/// The keys whose effect a dry run shows under another name.
const EFFECTS: [(&str, &str); 5] = [
    ("cgroupns_mode", "cgroup"),
    ("cpus", "deploy.resources.limits.cpus"),
    ("mem_limit", "deploy.resources.limits.memory"),
    ("mem_reservation", "deploy.resources.reservations.memory"),
    ("platform", "deploy.labels.swarmctl.platform"),
];

/// Returns a sentence for each such service.
pub(crate) fn harms(draft: &Draft<'_>, steps: &[Step]) -> Vec<String> {
    let mut harms = Vec::new();
    for (service, step) in draft.stack.services.iter().zip(steps) {
        let Some(deployed) = draft.existing.spec(&step.name) else {
            continue;
        };
        if service.added_keys.is_empty() || step.action != Action::Update {
            continue;
        }

        let keys: Vec<_> = service
            .added_keys
            .iter()
            .filter_map(|key| describe_if_missing(key, deployed, &step.spec))
            .collect();
        if !keys.is_empty() {
            harms.push(format!(
                "service {} runs without {}, which docker stack deploy leaves out, and would now \
                 get that",
                step.name,
                keys.join(", ")
            ));
        }
    }
    harms
}

/// Names what a key adds, unless the deployed service has that.
fn describe_if_missing(key: &AddedKey, old: &ServiceSpec, new: &ServiceSpec) -> Option<String> {
    match key {
        AddedKey::Setting(name) => {
            takes_effect(name, &keys_of(old), &keys_of(new)).then(|| (*name).to_owned())
        }
        AddedKey::Alias(alias) => {
            let mut networks = old.task.iter().flat_map(|task| &task.networks);
            let has_alias = networks.any(|network| network.aliases.contains(alias));
            (!has_alias).then(|| format!("the name {alias} from container_name or links"))
        }
        // Once the file has taken effect, another label in it is an ordinary change.
        AddedKey::Labels(names) => {
            let labels = &container(old)?.labels;
            let has_none = names.iter().all(|name| !labels.contains_key(name));
            (has_none && !names.is_empty()).then(|| "label_file".to_owned())
        }
    }
}

/// Returns whether only `new` has the effect of a key. Another value of it is an ordinary change.
fn takes_effect(key: &str, old: &Keys, new: &Keys) -> bool {
    let gains_value = |name: &str, value: &str| {
        let has_it = |keys: &Keys| keys.get(name).is_some_and(|all| all.iter().any(|v| v == value));
        has_it(new) && !has_it(old)
    };
    if key == "restart" {
        return gains_value("deploy.restart_policy.condition", "none");
    }
    if key == "network_mode" && NODE_NETWORKS.iter().any(|name| gains_value("networks", name)) {
        return true;
    }

    let renamed = EFFECTS.iter().find(|(known, _)| *known == key);
    let effect = renamed.map_or(key, |(_, effect)| effect);
    let is_part = |name: &&String| *name == effect || name.starts_with(&format!("{effect}."));
    new.keys().filter(is_part).any(|name| !old.contains_key(name))
}

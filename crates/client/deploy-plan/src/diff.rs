//! A plan as text: `+` is created, `~` is updated, `-` is removed.

mod keys;

use std::collections::BTreeSet;

use wire::api::ServiceSpec;

pub(crate) use self::keys::Keys;
use crate::spec::{PLACEHOLDER_ID, container_mut, edit_file_references, network_name, normalized};
use crate::{Action, Plan};

/// The digits of an image's digest that are shown, as in `docker images`.
const DIGEST_DIGITS: usize = 12;

pub(crate) fn of_plan(plan: &Plan) -> Vec<String> {
    let mut lines: Vec<_> = plan.removed.iter().map(|name| format!("- service {name}")).collect();
    let replaced = plan.steps.iter().filter(|step| step.replaced.is_some());
    lines.extend(replaced.map(|step| format!("- service {} (its mode changes)", step.name)));

    let unused = plan.replaced_networks.iter().map(network_name);
    lines.extend(unused.map(|name| format!("- network {name} (its settings change)")));
    lines.extend(plan.new_networks.iter().map(|network| format!("+ network {}", network.name)));
    let files = plan.files.iter().filter(|file| file.stored.is_none());
    lines.extend(files.map(|file| format!("+ {} {}", file.kind.name(), file.name)));

    for (step, service) in plan.steps.iter().zip(&plan.stack.services) {
        let name = &step.name;
        match step.action {
            Action::Create => lines.push(format!("+ service {name} ({})", service.image)),
            Action::Keep => lines.push(format!("  service {name} (unchanged)")),
            Action::Update => {
                let old = step.before.as_ref().and_then(|before| before.spec.clone());
                let old = comparable(plan, old.unwrap_or_default());
                let changes = spec_changes(&old, &comparable(plan, step.spec.clone()));

                let again = if changes.is_empty() { " (started again)" } else { "" };
                lines.push(format!("~ service {name}{again}"));
                lines.extend(changes.iter().map(|change| format!("    {change}")));
            }
        }
    }
    lines
}

/// Returns a spec with the cluster's defaults, and with names instead of IDs.
fn comparable(plan: &Plan, mut spec: ServiceSpec) -> ServiceSpec {
    if let Ok(container) = container_mut(&mut spec) {
        container.pull_options = None;
    }
    edit_file_references(&mut spec, |_, _, id| PLACEHOLDER_ID.clone_into(id));

    let mut spec = normalized(&spec).map_or(spec, |stored| ServiceSpec::from(&stored));
    for attachment in &mut spec.task.get_or_insert_default().networks {
        if let Some(name) = plan.network_names.get(&attachment.target) {
            attachment.target.clone_from(name);
        }
    }
    spec
}

/// Lists the differences between two specs in the keys of a compose file, such as
/// `~ deploy.replicas: 1 -> 3`. The values of variables and passwords are hidden.
pub fn spec_changes(old: &ServiceSpec, new: &ServiceSpec) -> Vec<String> {
    changes(&keys_of(old), &keys_of(new))
}

/// Restates a spec in the keys of a compose file.
pub(crate) fn keys_of(spec: &ServiceSpec) -> Keys {
    keys::of(&docker_json::show::service::spec(spec).done())
}

fn changes(old: &Keys, new: &Keys) -> Vec<String> {
    let mut lines = Vec::new();
    for key in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
        let [old, new] = [old, new].map(|keys| keys.get(key).map_or(&[][..], Vec::as_slice));
        match (old, new) {
            ([old], [new]) if old != new => {
                lines.push(match [shown(key, old), shown(key, new)] {
                    [old, new] if old == new => format!("~ {key}: {new}"),
                    [old, new] => format!("~ {key}: {old} -> {new}"),
                });
            }
            _ => {
                for (sign, these, others) in [('-', old, new), ('+', new, old)] {
                    let unmatched = these.iter().filter(|value| !others.contains(value));
                    lines.extend(
                        unmatched.map(|value| format!("{sign} {key}: {}", shown(key, value))),
                    );
                }
            }
        }
    }

    // The label repeats the image, unless only the file's name for the image has changed.
    if old.get("image") != new.get("image") {
        lines.retain(|line| !line[2..].starts_with("deploy.labels.com.docker.stack.image:"));
    }
    lines
}

fn shown(key: &str, value: &str) -> String {
    let is_option = key.starts_with("logging.options.") || key.contains(".driver_opts.");
    let text = format!("{key} {value}").to_lowercase();
    let names_secret = ["pass", "token", "secret", "key"].map(|word| text.contains(word));
    match value.split_once("@sha256:").filter(|_| key == "image") {
        _ if key.starts_with("environment.") || key.ends_with("auth.users") => {
            "(hidden)".to_owned()
        }
        _ if is_option && names_secret.contains(&true) => "(hidden)".to_owned(),
        Some((name, digest)) => {
            let name = name.trim_start_matches(types::image::PREFIX);
            format!("{name} ({digest:.DIGEST_DIGITS$})")
        }
        None if value.is_empty() => "\"\"".to_owned(),
        None => value.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn between(old: &Value, new: &Value) -> Vec<String> {
        let of = |container: &Value| {
            keys::of(&json!({
                "Labels": {"com.docker.stack.namespace": "notes"},
                "TaskTemplate": {"ContainerSpec": container},
            }))
        };
        changes(&of(old), &of(new))
    }

    #[test]
    fn a_key_of_a_volume_is_one_short_line() {
        let with = |labels: Value| {
            json!({"Mounts": [{
                "Type": "volume", "Source": "notes_uploads", "Target": "/data",
                "\u{0}ReadOnly": false, "VolumeOptions": {"Labels": labels},
            }]})
        };
        let pinned = with(json!({"swarm.volume.pin": "true", "\u{0}": null}));
        let lines = between(&with(json!({})), &pinned);
        assert_eq!(lines, ["+ volumes.uploads.x-pin: true"]);
    }

    #[test]
    fn variables_and_passwords_are_hidden_and_digests_are_short() {
        let version = |digit: &str, variables: Value| {
            let driver = json!({"Options": {"o": format!("password={digit}")}});
            json!({
                "Image": format!("swarmd.internal/app:1@sha256:{}", digit.repeat(64)),
                "Env": variables,
                "Mounts": [{"Source": "a", "VolumeOptions": {"DriverConfig": driver}}],
            })
        };
        let old = version("1", json!(["A=old", "B=old", "SAME=1"]));
        let expected = [
            "~ environment.A: (hidden)",
            "- environment.B: (hidden)",
            "+ environment.C: (hidden)",
            "~ image: app:1 (111111111111) -> app:1 (222222222222)",
            "~ volumes.a.driver_opts.o: (hidden)",
        ];
        let new = version("2", json!(["A=new", "C=a=b", "SAME=1"]));
        assert_eq!(between(&old, &new), expected);
    }
}

//! Restates a service's spec, given as Docker's JSON, in the keys of a compose file.
//!
//! A field that [`FIELDS`] does not name is shown under its own name, so no change is left out.

use std::collections::BTreeMap;

use docker_cli::out::{human, object, pretty};
use serde_json::{Value, json};
use types::members::{ANONYMOUS_VOLUMES_LABEL, AnonymousVolumes};
use types::naming::STACK_LABEL;
use types::route::LABEL_PREFIX;

/// The values of each key. A key with a list has several.
pub(crate) type Keys = BTreeMap<String, Vec<String>>;

/// The fields whose keys are not their parent's key and their own name in snake case. `*` stands
/// for `TaskTemplate.ContainerSpec`.
#[rustfmt::skip]
const FIELDS: &[(&str, &str)] = &[
    ("TaskTemplate", ""),
    ("*", ""),
    ("*.Command", "entrypoint"),
    ("*.Args", "command"),
    ("*.Dir", "working_dir"),
    ("*.Groups", "group_add"),
    ("*.OpenStdin", "stdin_open"),
    ("*.Hosts", "extra_hosts"),
    ("*.DNSConfig.Nameservers", "dns"),
    ("*.DNSConfig.Search", "dns_search"),
    ("*.DNSConfig.Options", "dns_opt"),
    ("*.CapabilityAdd", "cap_add"),
    ("*.CapabilityDrop", "cap_drop"),
    ("*.Privileges", "security_opt"),
    ("*.Privileges.CredentialSpec", "credential_spec"),
    ("*.Mounts.VolumeOptions", ""),
    ("*.Mounts.VolumeOptions.NoCopy", "nocopy"),
    ("*.Mounts.VolumeOptions.DriverConfig", ""),
    ("*.Mounts.VolumeOptions.DriverConfig.Name", "driver"),
    ("*.Mounts.VolumeOptions.DriverConfig.Options", "driver_opts"),
    ("*.Mounts.BindOptions", "bind"),
    ("*.Mounts.BindOptions.CreateMountpoint", "create_host_path"),
    ("*.Mounts.TmpfsOptions", "tmpfs"),
    ("*.Secrets.File", ""),
    ("*.Configs.File", ""),
    ("TaskTemplate.Resources", "deploy.resources"),
    ("TaskTemplate.Resources.SwapBytes", "memswap_limit"),
    ("TaskTemplate.Resources.MemorySwappiness", "mem_swappiness"),
    ("TaskTemplate.RestartPolicy", "deploy.restart_policy"),
    ("TaskTemplate.Placement", "deploy.placement"),
    ("TaskTemplate.Placement.MaxReplicas", "deploy.placement.max_replicas_per_node"),
    ("TaskTemplate.Placement.Platforms", "platform"),
    ("TaskTemplate.LogDriver", "logging"),
    ("TaskTemplate.LogDriver.Name", "logging.driver"),
    ("Labels", "deploy.labels"),
    ("Mode.Replicated.Replicas", "deploy.replicas"),
    ("Mode.ReplicatedJob.TotalCompletions", "deploy.replicas"),
    ("Mode.ReplicatedJob.MaxConcurrent", "deploy.max_concurrent"),
    ("UpdateConfig", "deploy.update_config"),
    ("RollbackConfig", "deploy.rollback_config"),
    ("EndpointSpec.Mode", "deploy.endpoint_mode"),
    ("EndpointSpec.Ports", "ports"),
];

/// The fields that no file sets.
const INTERNAL: [&str; 3] = ["Name", "TaskTemplate.ForceUpdate", "TaskTemplate.Runtime"];

/// The labels that a deploy adds by itself, and only along with a change of the file.
const BOOKKEEPING: [&str; 6] = [
    STACK_LABEL,
    control_base::stacks::UNAPPROVED_LABEL,
    compose::SOURCES_LABEL,
    types::naming::RESOLVE_STARTING_LABEL,
    types::claim::FIRST_NODE_LABEL,
    types::image_volume::LABEL,
];

/// The labels that store a key of their own, except an `x-` key. One that ends with a dot is a
/// prefix, and the rest of the label is appended to the key. The first match wins.
#[rustfmt::skip]
const LABELS: &[(&str, &str)] = &[
    ("swarm.depends-on", "depends_on"),
    (types::port_set::LABEL_PREFIX, "ports."),
    (types::replication::project::SETTING_LABEL, "project.x-replicated"),
    (types::backup::PROJECT_LABEL, "x-backup"),
    (types::backup::EXCLUDE_LABEL, "x-backup"),
    ("swarm.volume.external", "external"),
    ("swarm.volume.replicated-with", "replicated-with"),
    ("swarm.update.stopped", "stopped"),
    ("swarmd.run.network-mode", "network_mode"),
    ("swarmd.run.device", "devices"),
    ("swarmd.run.device-cgroup-rule", "device_cgroup_rules"),
    ("swarmd.run.security-opt", "security_opt"),
    ("swarmd.run.userns", "userns_mode"),
    ("swarmd.run.cgroupns", "cgroup"),
    ("swarmd.run.shm-size", "shm_size"),
    ("swarmd.run.cpu-shares", "cpu_shares"),
    ("swarmd.run.cpuset-cpus", "cpuset"),
    ("swarmd.run.pull", "pull_policy"),
    ("swarmd.run.", ""),
];

/// A place in the JSON and in the compose file.
#[derive(Clone, Default)]
struct Place {
    /// The path in Docker's JSON, in the notation of [`FIELDS`].
    path: String,
    key: String,
    /// The key of the volume, network or file that the place is in. Known keys are relative to it.
    item: String,
}

impl Place {
    fn field(&self, name: &str) -> Self {
        let path = join(&self.path, name).replace("TaskTemplate.ContainerSpec", "*");
        let key = match FIELDS.iter().find(|(field, _)| *field == path) {
            Some((_, key)) => join(&self.item, key),
            None => join(&self.key, &snake_case(name)),
        };
        let item = self.item.clone();
        Self { path, key, item }
    }
}

fn join(parent: &str, child: &str) -> String {
    let dot = if parent.is_empty() || child.is_empty() { "" } else { "." };
    format!("{parent}{dot}{child}")
}

/// Converts a field's name to snake case, and drops its unit: `MemoryBytes` becomes `memory`.
fn snake_case(name: &str) -> String {
    let name = match name {
        "NanoCPUs" => "cpus",
        name => name.trim_end_matches("Bytes"),
    };
    let mut key = String::new();
    let mut is_in_word = false;
    for c in name.chars() {
        if c.is_ascii_uppercase() && is_in_word {
            key.push('_');
        }
        key.push(c.to_ascii_lowercase());
        is_in_word = c.is_ascii_lowercase();
    }
    key
}

/// Returns the keys of a spec.
pub(super) fn of(spec: &Value) -> Keys {
    let spec = object::printed(spec);
    let mut reader =
        Reader { prefix: format!("{}_", text(&spec["Labels"][STACK_LABEL])), keys: Keys::new() };
    let modes = spec["Mode"].as_object().into_iter().flatten();
    for (mode, _) in modes {
        reader.add("deploy.mode", snake_case(mode).replace('_', "-"));
    }
    reader.read(&Place::default(), "", &spec);

    // The key `platform` is stored both as an option of the container and as its placement.
    if let Some(platforms) = reader.keys.get_mut("platform") {
        platforms.dedup();
    }
    reader.keys
}

fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join("="),
        Value::Object(fields) => {
            let fields = fields.iter().map(|(name, value)| match value {
                Value::Object(_) => text(value),
                _ => format!("{}={}", snake_case(name), text(value)),
            });
            fields.collect::<Vec<_>>().join(",")
        }
        other => other.to_string(),
    }
}

struct Reader {
    /// What the cluster's names have in front of those in the file.
    prefix: String,
    keys: Keys,
}

impl Reader {
    fn add(&mut self, key: &str, value: String) {
        self.keys.entry(key.to_owned()).or_default().push(value);
    }

    /// Returns a name without the prefix of the stack.
    fn short(&self, name: &Value) -> String {
        let name = text(name);
        name.strip_prefix(&self.prefix).unwrap_or(&name).to_owned()
    }

    fn read(&mut self, place: &Place, name: &str, value: &Value) {
        match value {
            _ if INTERNAL.contains(&place.path.as_str()) => {}
            Value::Object(labels) if name == "Labels" => {
                for (label, value) in labels {
                    self.label(place, label, text(value));
                }
            }
            Value::Object(map) if matches!(name, "Options" | "DriverOpts" | "Sysctls") => {
                for (key, value) in map {
                    self.add(&join(&place.key, key), text(value));
                }
            }
            Value::Object(fields) => {
                for (name, value) in fields {
                    self.read(&place.field(name), name, value);
                }
            }
            Value::Array(_) if matches!(name, "Args" | "Command" | "Test") => {
                self.add(&place.key, value.to_string());
            }
            Value::Array(items) => items.iter().for_each(|item| self.item(place, name, item)),
            Value::Number(number) => self.add(&place.key, quantity(name, number)),
            other => self.add(&place.key, text(other)),
        }
    }

    fn label(&mut self, place: &Place, label: &str, value: String) {
        let known = LABELS.iter().find_map(|(known, key)| {
            let rest = label.strip_prefix(known)?;
            (rest.is_empty() || known.ends_with('.')).then(|| format!("{key}{rest}"))
        });
        let is_mark_of_deploy =
            label == ANONYMOUS_VOLUMES_LABEL && value == AnonymousVolumes::Checked.as_str();

        match known.or_else(|| compose::extension_of_label(label)) {
            _ if BOOKKEEPING.contains(&label) || is_mark_of_deploy => {}
            // The leader derives such a route from Traefik's labels, which are shown themselves.
            _ if label.starts_with(LABEL_PREFIX) && value.contains(",router=") => {}
            _ if label.starts_with(LABEL_PREFIX) => self.add("x-routes", value),
            Some(key) if key == "depends_on" => {
                for dependency in value.split(',') {
                    self.add(&key, self.short(&dependency.into()));
                }
            }
            Some(key) => self.add(&join(&place.item, &key), value),
            None => self.add(&join(&place.key, label), value),
        }
    }

    /// Reads an item of a list. An item with options gets a line, and a key for each option.
    fn item(&mut self, place: &Place, list: &str, item: &Value) {
        let mut rest = item.as_object().cloned().unwrap_or_default();
        let mut take = |field: &str| rest.remove(field).unwrap_or_default();

        let (key, name, line) = match list {
            "Env" => {
                let variable = text(item);
                let name = variable.split('=').next().unwrap_or_default();
                return self.add(&join("environment", name), variable.clone());
            }
            "Mounts" => {
                let source = self.short(&take("Source"));
                let target = text(&take("Target"));
                let kind = text(&take("Type"));
                let mode = if take("ReadOnly") == true { ":ro" } else { "" };
                if source.is_empty() {
                    ("volumes", target.clone(), format!("{target}{mode} ({kind})"))
                } else {
                    ("volumes", source.clone(), format!("{source}:{target}{mode}"))
                }
            }
            "Networks" => {
                let name = self.short(&take("Target"));
                ("networks", name.clone(), name)
            }
            "Secrets" | "Configs" => return self.file(place, list, item),
            "Platforms" => {
                let platform = format!("{}/{}", text(&item["OS"]), text(&item["Architecture"]));
                return self.add(&place.key, platform.trim_end_matches('/').to_owned());
            }
            "Ports" => return self.add(&place.key, port(item)),
            _ => return self.add(&place.key, text(item)),
        };

        self.add(key, line);
        self.options(place, join(key, &name), rest.into());
    }

    /// Reads a secret or config. Its target names it, because a new value gets a new name.
    fn file(&mut self, place: &Place, list: &str, item: &Value) {
        let kind = list.trim_end_matches('s');
        let name = self.short(&item[format!("{kind}Name")]);
        let mut file = item["File"].as_object().cloned().unwrap_or_default();
        let target = file.remove("Name").map_or(name.clone(), |name| text(&name));
        let key = join(&place.key, &target);
        self.add(&key, name);
        if let Some(mode) = file.get("Mode").and_then(Value::as_u64) {
            file.insert("Mode".into(), format!("{mode:04o}").into());
        }
        // Only what differs from the defaults, so that a new file is one line.
        file.retain(|_, value| *value != "0" && *value != "0444");
        self.options(place, key, json!({"File": file}));
    }

    /// Reads the options of a list item as keys below `key`.
    fn options(&mut self, list: &Place, key: String, options: Value) {
        let place = Place { path: list.path.clone(), key: key.clone(), item: key };
        self.read(&place, "", &options);
    }
}

/// Formats a number with its unit.
fn quantity(name: &str, number: &serde_json::Number) -> String {
    if name.ends_with("Bytes")
        && let Some(bytes) = number.as_u64()
    {
        return human::bytes(bytes);
    }

    // The layout of `inspect --pretty` knows which numbers are durations.
    let shown = pretty::layout(&json!({name: number}));
    shown.split_once(':').map_or(number.to_string(), |(_, text)| text.trim().to_owned())
}

/// Formats a port in the short syntax, with what that syntax cannot say behind it.
fn port(port: &Value) -> String {
    let published = match text(&port["PublishedPort"]).as_str() {
        "" => String::new(),
        number => format!("{number}:"),
    };
    let mut line = format!("{published}{}", text(&port["TargetPort"]));
    for (field, default, before) in
        [("Protocol", "tcp", "/"), ("PublishMode", "ingress", ", mode "), ("Name", "", ", name ")]
    {
        let value = text(&port[field]);
        if !value.is_empty() && value != default {
            line += &format!("{before}{value}");
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    const EVERY_KEY: &str = include_str!("../../../../codec/docker-json/src/read/every-key.json");

    #[test]
    fn every_field_of_a_spec_is_shown_under_a_key_of_the_reference() {
        let reference = include_str!("../../../../../docs/reference/compose-file.md");
        let keys = of(&serde_json::from_str(EVERY_KEY).unwrap());
        for (key, values) in &keys {
            let first = key.split('.').next().unwrap();
            assert!(reference.contains(&format!("\n| `{first}` |")), "{key}");
            assert!(!values.concat().contains(['{', '\0']), "{key}: {values:?}");
        }
        for (key, value) in [
            ("command", r#"["-c","true"]"#),
            ("configs./c.mode", ""),
            ("deploy.labels.tier", "front"),
            ("deploy.mode", "replicated-job"),
            ("deploy.resources.limits.memory", "7B"),
            ("deploy.update_config.failure_action", "rollback"),
            ("labels.a", "b"),
            ("logging.options.max-size", "1m"),
            ("networks.front.aliases", "www"),
            ("ports", "54:53/sctp, mode host, name dns"),
            ("secrets.s", "password"),
            ("secrets.s.mode", "0400"),
            ("volumes", "/a:/b:ro data:/c /d (tmpfs)"),
            ("volumes.data.driver_opts.type", "nfs"),
        ] {
            let values = keys.get(key).cloned().unwrap_or_default();
            assert_eq!(values.join(" "), value, "{key}");
        }
    }
}

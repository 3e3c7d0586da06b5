//! Builds the node description from the engine's `/info`.

use bollard::models::{GenericResourcesInner, PluginsInfo, SystemInfo};
use run_options::EngineFacts;
use types::capabilities::Plugin;
use types::node::{EngineDescription, NodeDescription, Platform, PluginDescription};
use types::{Capability, EngineLabel, GenericResource, Labels, Resources};

use crate::engine::ApiVersion;
use crate::quirks::Quirks;
use crate::secret_files::IdOffset;

/// The first API that lists CDI devices, that of Docker 28.2.
const API_LISTS_DEVICES: ApiVersion = ApiVersion(1, 50);

const NANOS_PER_CPU: i64 = 1_000_000_000;

/// Returns the description of the engine and its machine, with its images and the drivers of its
/// managed plugins. The cluster's network driver is left out.
pub(crate) fn description(
    info: SystemInfo,
    images: String,
    managed: Vec<PluginDescription>,
) -> NodeDescription {
    let nano_cpus = nano_cpus(&info);

    let cluster_driver = Plugin::from(Capability::OverlayNetworks);
    let plugins = plugins(info.plugins.unwrap_or_default(), managed)
        .into_iter()
        .map(Plugin::from)
        .filter(|plugin| *plugin != cluster_driver)
        .collect();

    let mut labels = labels(info.labels.unwrap_or_default());
    let facts = [
        ("storagedriver", info.driver.unwrap_or_default()),
        ("kernelversion", info.kernel_version.unwrap_or_default()),
        ("operatingsystem", info.operating_system.unwrap_or_default()),
    ];
    for (key, value) in facts.into_iter().filter(|(_, value)| !value.is_empty()) {
        // A label that an administrator set takes precedence.
        labels.entry(key.to_owned()).or_insert(value);
    }
    if !images.is_empty() {
        EngineLabel::Images.set(&mut labels, images);
    }
    if info.memory_limit == Some(false) {
        EngineLabel::IgnoresMemoryLimits.set(&mut labels, "1");
    }

    NodeDescription {
        hostname: info.name.unwrap_or_default(),
        platform: Platform {
            architecture: info.architecture.unwrap_or_default(),
            os: info.os_type.unwrap_or_default(),
        },
        resources: Resources {
            nano_cpus,
            memory_bytes: info.mem_total.unwrap_or_default(),
            generic: generic(info.generic_resources.unwrap_or_default()),
        },
        engine: EngineDescription {
            version: info.server_version.unwrap_or_default(),
            labels,
            plugins,
        },
        ..NodeDescription::default()
    }
}

/// Adds the cluster's default log driver for Podman, which accepts it but does not list it.
pub(crate) fn add_unlisted_drivers(engine: &mut EngineDescription, quirks: Quirks) {
    let name = types::defaults::log_rotation().name;
    let driver = Plugin::from(PluginDescription { kind: "Log".to_owned(), name });
    if quirks.is_podman && !engine.plugins.iter().any(|listed| *listed == driver) {
        engine.plugins.push(driver);
    }
}

/// The runtimes and the CDI devices of the engine.
pub(crate) fn facts(info: &SystemInfo, api: ApiVersion) -> EngineFacts {
    let runtimes = info.runtimes.iter().flat_map(|runtimes| runtimes.keys());
    let devices = info
        .discovered_devices
        .iter()
        .flatten()
        .filter(|device| device.source.as_deref() == Some("cdi"));
    let has_cdi = info.cdi_spec_dirs.as_ref().is_some_and(|dirs| !dirs.is_empty());
    // An older engine with CDI cannot list its devices, so they are unknown rather than absent.
    let is_listed = !has_cdi || api >= API_LISTS_DEVICES;

    EngineFacts {
        runtimes: runtimes.cloned().collect(),
        cdi_devices: is_listed.then(|| devices.filter_map(|device| device.id.clone()).collect()),
    }
}

/// Returns the machine's CPUs in billionths, or 0 if the engine does not report them.
pub(crate) fn nano_cpus(info: &SystemInfo) -> i64 {
    info.ncpu.unwrap_or_default().saturating_mul(NANOS_PER_CPU)
}

/// Whether the engine enforces SELinux labels.
pub(crate) fn has_selinux(info: &SystemInfo) -> bool {
    has_security_option(info, "name=selinux")
}

/// Whether the engine runs without root, and so sees neither `/run` nor the network of the machine.
pub(crate) fn is_rootless(info: &SystemInfo) -> bool {
    has_security_option(info, "name=rootless")
}

/// Returns the ID offset of `userns-remap`. With that option, the engine's directory is named after
/// the host IDs of a container's root user, as in `/var/lib/docker/100000.100000`.
pub(crate) fn id_offset(info: &SystemInfo) -> IdOffset {
    let offset = || {
        let (_, name) = info.docker_root_dir.as_deref()?.rsplit_once('/')?;
        let (uid, gid) = name.split_once('.')?;
        Some(IdOffset { uid: uid.parse().ok()?, gid: gid.parse().ok()? })
    };
    let is_remapped = has_security_option(info, "name=userns");
    is_remapped.then(offset).flatten().unwrap_or_default()
}

fn has_security_option(info: &SystemInfo, name: &str) -> bool {
    // Like `name=seccomp,profile=default`.
    let mut options = info.security_options.iter().flatten();
    options.any(|option| option.split(',').any(|part| part == name))
}

/// Parses `key=value` labels. A missing value becomes an empty string.
fn labels(list: Vec<String>) -> Labels {
    let pair = |text: String| match text.split_once('=') {
        Some((key, value)) => (key.to_owned(), value.to_owned()),
        None => (text, String::new()),
    };
    list.into_iter().map(pair).collect()
}

/// Converts the engine's `node-generic-resources`.
fn generic(list: Vec<GenericResourcesInner>) -> Vec<GenericResource> {
    let resource = |either: GenericResourcesInner| {
        let named = either.named_resource_spec.map(|unit| GenericResource::Named {
            kind: unit.kind.unwrap_or_default(),
            value: unit.value.unwrap_or_default(),
        });
        let counted = either.discrete_resource_spec.map(|units| GenericResource::Discrete {
            kind: units.kind.unwrap_or_default(),
            value: units.value.unwrap_or_default(),
        });
        named.or(counted)
    };
    list.into_iter().filter_map(resource).collect()
}

fn plugins(info: PluginsInfo, managed: Vec<PluginDescription>) -> Vec<PluginDescription> {
    let kinds = [
        ("Volume", info.volume),
        ("Network", info.network),
        ("Authorization", info.authorization),
        ("Log", info.log),
    ];
    let mut plugins: Vec<_> = kinds
        .into_iter()
        .flat_map(|(kind, names)| {
            let plugin = move |name| PluginDescription { kind: kind.to_owned(), name };
            names.unwrap_or_default().into_iter().map(plugin)
        })
        .chain(managed)
        .collect();
    plugins.sort();
    plugins.dedup();
    plugins
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn engine_facts_become_a_description() {
        let info = SystemInfo {
            name: Some("n1".into()),
            ncpu: Some(2),
            mem_total: Some(1 << 30),
            labels: Some(vec!["rack=r1".into(), "ssd".into(), "storagedriver=mine".into()]),
            driver: Some("overlay2".into()),
            kernel_version: Some("6.1.0".into()),
            plugins: Some(PluginsInfo {
                volume: Some(vec!["local".into()]),
                log: Some(vec!["json-file".into()]),
                network: Some(vec!["swarmd".into()]),
                ..PluginsInfo::default()
            }),
            ..SystemInfo::default()
        };
        let described = description(info, "redis:7".into(), vec![]);
        assert_eq!(described.hostname, "n1");
        assert_eq!(described.resources.nano_cpus, 2_000_000_000);
        assert_eq!(described.engine.labels["rack"], "r1");
        assert_eq!(described.engine.labels["ssd"], "");
        assert_eq!(described.engine.labels["kernelversion"], "6.1.0");
        assert_eq!(described.engine.labels["storagedriver"], "mine");
        assert_eq!(described.engine.labels["swarm.images"], "redis:7");
        let names: Vec<_> = described.engine.plugins.iter().map(Plugin::name).collect();
        assert_eq!(names, ["json-file", "local"]);
    }

    #[test]
    fn podman_offers_the_default_log_driver_although_it_does_not_list_it() {
        let drivers = |component: &str| {
            let info = r#"{"Plugins":{"Log":["k8s-file","journald"]}}"#;
            let mut node = description(serde_json::from_str(info).unwrap(), String::new(), vec![]);
            let version = format!(r#"{{"Components":[{{"Name":"{component}","Version":"5"}}]}}"#);
            let quirks = Quirks::of(&serde_json::from_str(&version).unwrap());

            add_unlisted_drivers(&mut node.engine, quirks);
            node.engine.plugins.iter().map(Plugin::name).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(drivers("Podman Engine"), "journald k8s-file json-file");
        assert_eq!(drivers("Engine"), "journald k8s-file");
    }

    #[test]
    fn only_an_engine_that_says_so_counts_as_ignoring_memory_limits() {
        for (memory_limit, ignores) in [(Some(false), true), (Some(true), false), (None, false)] {
            let info = SystemInfo { memory_limit, ..SystemInfo::default() };
            let described = description(info, String::new(), vec![]);
            assert_eq!(described.engine.conditions().ignores_memory_limits(), ignores);
        }
    }

    #[test]
    fn generic_resources_of_the_engine_are_offered() {
        let info = r#"{"GenericResources":[
            {"NamedResourceSpec":{"Kind":"NVIDIA-GPU","Value":"UUID1"}},
            {"DiscreteResourceSpec":{"Kind":"SSD","Value":3}}]}"#;
        let described = description(serde_json::from_str(info).unwrap(), String::new(), vec![]);
        let gpu = GenericResource::Named { kind: "NVIDIA-GPU".into(), value: "UUID1".into() };
        let ssds = GenericResource::Discrete { kind: "SSD".into(), value: 3 };
        assert_eq!(described.resources.generic, [gpu, ssds]);
    }

    #[test]
    fn reads_the_id_offset_from_the_engines_directory() {
        let offset = |option: &str, dir: &str| {
            id_offset(&SystemInfo {
                security_options: Some(vec!["name=apparmor".into(), option.into()]),
                docker_root_dir: Some(dir.into()),
                ..SystemInfo::default()
            })
        };
        let remapped = IdOffset { uid: 100_000, gid: 200_000 };
        let dir = "/var/lib/docker/100000.200000";
        assert_eq!(offset("name=userns", dir), remapped);
        assert_eq!(offset("name=rootless", dir), IdOffset::default());
        assert_eq!(offset("name=userns", "/var/lib/docker"), IdOffset::default());
    }

    #[test]
    fn selinux_is_one_of_the_security_options() {
        let with = |options: &[&str]| {
            let options = options.iter().map(|option| (*option).to_owned());
            has_selinux(&SystemInfo {
                security_options: Some(options.collect()),
                ..SystemInfo::default()
            })
        };
        assert!(with(&["name=seccomp,profile=default", "name=selinux"]));
        assert!(!with(&["name=seccomp,profile=/etc/selinux.json"]));
        assert!(!has_selinux(&SystemInfo::default()));
    }
}

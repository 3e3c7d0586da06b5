//! A service of a compose file as flags of `service create`.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use types::network::NODE_NETWORKS;

use crate::container::{container, env_files};
use crate::deploy::deploy;
use crate::field::{Field, Result, keyed};
use crate::health::{depends_on, health};
use crate::mounts::mount;
use crate::stack::ServiceDeclaration;

/// What Docker's orchestrators have no use for either.
const IGNORED: [&str; 36] = [
    "annotations",
    "attach",
    "blkio_config",
    "build",
    "cgroup",
    "cgroup_parent",
    "cgroupns_mode",
    "container_name",
    "cpu_count",
    "cpu_percent",
    "cpu_period",
    "cpu_quota",
    "cpu_shares",
    "cpuset",
    "device_cgroup_rules",
    "develop",
    "devices",
    "domainname",
    "expose",
    "external_links",
    "ipc",
    "label_file",
    "links",
    "mac_address",
    "mem_swappiness",
    "memswap_limit",
    "oom_kill_disable",
    "pid",
    "platform",
    "privileged",
    "pull_policy",
    "security_opt",
    "shm_size",
    "storage_opt",
    "userns_mode",
    "uts",
];

/// What they leave out as well, and how a stack says it instead.
fn instead(key: &str) -> Option<&'static str> {
    Some(match key {
        "cpus" => "deploy.resources.limits.cpus",
        "mem_limit" => "deploy.resources.limits.memory",
        "mem_reservation" => "deploy.resources.reservations.memory",
        "network_mode" => "an external network named host, bridge or none",
        _ => return None,
    })
}

/// What services refer to.
pub(crate) struct Context<'a> {
    /// Name of the stack.
    pub(crate) stack: &'a str,
    /// Where the file is: relative paths begin there.
    pub(crate) dir: &'a Path,
    /// The home directory of who deploys.
    pub(crate) home: Option<&'a str>,
    /// The whole file.
    pub(crate) whole: Field<'a>,
}

impl<'a> Context<'a> {
    /// A whole path, from one that may be relative or begin with `~`.
    pub(crate) fn path(&self, field: &Field<'_>, text: &str) -> Result<PathBuf> {
        match (Path::new(text).strip_prefix("~"), self.home) {
            (Ok(rest), Some(home)) => Ok(Path::new(home).join(rest)),
            _ if text.starts_with('~') => {
                field.fail("that home directory is not known, write the whole path")
            }
            _ => Ok(self.dir.join(text)),
        }
    }

    /// What the file says of a name in one of its parts (`networks`, `volumes` …).
    pub(crate) fn declared(&self, part: &str, name: &str) -> Result<Option<Field<'a>>> {
        match self.whole.get(part)? {
            Some(part) => part.get(name),
            None => Ok(None),
        }
    }

    /// What something is called in the cluster: what is made for the stack begins with its name.
    pub(crate) fn full_name(&self, name: &str, declared: &Field<'_>) -> Result<String> {
        let external = declared.get("external")?;
        if let Some(name) = declared.get("name")?.filter(|name| !name.is_empty()) {
            return name.text();
        }
        match external {
            // `external: {name: …}` is how old files say it.
            Some(old) if old.value.is_object() => match old.get("name")? {
                Some(name) => name.text(),
                None => Ok(name.to_owned()),
            },
            Some(external) if external.truth()? => Ok(name.to_owned()),
            _ => Ok(format!("{}_{name}", self.stack)),
        }
    }
}

/// Flags under construction.
#[derive(Debug, Default)]
pub(crate) struct Flags(pub(crate) Vec<String>);

impl Flags {
    /// Adds a flag with its value.
    pub(crate) fn add(&mut self, flag: &str, value: impl Display) {
        self.0.push(format!("--{flag}={value}"));
    }

    /// Adds a flag for each value.
    pub(crate) fn each(&mut self, flag: &str, values: impl IntoIterator<Item = String>) {
        values.into_iter().for_each(|value| self.add(flag, value));
    }
}

/// Reads a service; notes what is of no use here.
pub(crate) fn service(
    context: &Context<'_>,
    name: &str,
    field: &Field<'_>,
    ignored: &mut Vec<String>,
) -> Result<ServiceDeclaration> {
    let mut flags = Flags::default();
    let (mut image, mut command) = (None, Vec::new());
    let mut optional_files = Vec::new();
    let mut has_network = false;
    for (key, value) in field.map()? {
        if value.is_empty() {
            continue;
        }
        if let Some(instead) = instead(key) {
            ignored.push(format!("{} (use {instead})", value.path));
            continue;
        }
        match key {
            "env_file" => optional_files = env_files(context, &value, &mut flags)?,
            "image" => image = Some(value.text()?),
            "command" => command = value.words()?,
            "networks" => {
                has_network = true;
                networks(context, name, &value, &mut flags, ignored)?;
            }
            "deploy" => deploy(&value, &mut flags, ignored)?,
            "healthcheck" => health(&value, &mut flags)?,
            "restart" => restart(field, &value, &mut flags, ignored)?,
            "depends_on" => depends_on(context, &value, &mut flags, ignored)?,
            "secrets" | "configs" => files(context, key, &value, &mut flags)?,
            "ports" => ports(&value, &mut flags)?,
            "volumes" => {
                for volume in value.items() {
                    flags.add("mount", mount(context, &volume, ignored)?);
                }
            }
            _ if IGNORED.contains(&key) => ignored.push(value.path),
            _ if key.starts_with("x-") => {}
            _ => container(context, key, &value, &mut flags, ignored)?,
        }
    }
    if !has_network {
        attach(context, (name, "default"), None, &mut flags, ignored)?;
    }
    let Some(image) = image else {
        return field.fail("an image is required: nodes cannot build one");
    };
    if image.ends_with(':') {
        return field.fail(format!("image \"{image}\" has an empty tag"));
    }
    Ok(ServiceDeclaration {
        name: format!("{}_{name}", context.stack),
        flags: flags.0,
        optional_files,
        image,
        command,
    })
}

/// How single containers are restarted, where nothing is said of the tasks of a cluster. Those
/// start again unless told otherwise.
fn restart(
    service: &Field<'_>,
    value: &Field<'_>,
    flags: &mut Flags,
    ignored: &mut Vec<String>,
) -> Result<()> {
    let deploy = service.get("deploy")?;
    let policy = deploy.map_or(Ok(None), |deploy| deploy.get("restart_policy"))?;
    let text = value.text()?;
    let (condition, attempts) = text.split_once(':').unwrap_or((&text, ""));
    match condition {
        _ if policy.is_some() => ignored.push(value.path.clone()),
        "always" | "unless-stopped" => {}
        "on-failure" => {
            flags.add("restart-condition", "on-failure");
            if !attempts.is_empty() {
                flags.add("restart-max-attempts", attempts);
            }
        }
        _ => ignored.push(value.path.clone()),
    }
    Ok(())
}

fn networks(
    context: &Context<'_>,
    service: &str,
    value: &Field<'_>,
    flags: &mut Flags,
    ignored: &mut Vec<String>,
) -> Result<()> {
    if value.value.is_object() {
        for (name, options) in value.map()? {
            attach(context, (service, name), Some(&options), flags, ignored)?;
        }
        return Ok(());
    }
    for name in value.items() {
        attach(
            context,
            (service, &name.text()?),
            Some(&name),
            flags,
            ignored,
        )?;
    }
    Ok(())
}

/// Puts a service on a network, where the others of its stack know it by its own name.
fn attach(
    context: &Context<'_>,
    (service, name): (&str, &str),
    options: Option<&Field<'_>>,
    flags: &mut Flags,
    ignored: &mut Vec<String>,
) -> Result<()> {
    let network = match (context.declared("networks", name)?, options) {
        (Some(declared), _) => context.full_name(name, &declared)?,
        (None, _) if name == "default" => format!("{}_default", context.stack),
        (None, Some(field)) => {
            return field.fail(format!("network \"{name}\" is not declared under networks"));
        }
        (None, None) => return Ok(()),
    };
    if NODE_NETWORKS.contains(&network.as_str()) {
        flags.add("network", network);
        return Ok(());
    }
    let mut pairs = vec![("name", network), ("alias", service.to_owned())];
    for (key, value) in options
        .filter(|o| o.value.is_object())
        .map_or(Ok(Vec::new()), Field::map)?
    {
        match key {
            "aliases" => pairs.extend(value.texts()?.into_iter().map(|alias| ("alias", alias))),
            "priority" => {}
            "driver_opts" | "gw_priority" | "interface_name" | "ipv4_address" | "ipv6_address"
            | "link_local_ips" | "mac_address" => ignored.push(value.path),
            _ if key.starts_with("x-") => {}
            _ => return value.fail("unknown key"),
        }
    }
    flags.add("network", keyed(&pairs));
    Ok(())
}

/// Whether a port with this address is for localhost alone.
fn is_localhost(field: &Field<'_>, address: &str) -> Result<bool> {
    docker_cli::parse::port::is_localhost(address).or_else(|why| field.fail(why))
}

fn ports(value: &Field<'_>, flags: &mut Flags) -> Result<()> {
    for port in value.items() {
        if !port.value.is_object() {
            let text = port.text()?;
            // An address in front of the ports.
            let published = match text.rsplitn(3, ':').collect::<Vec<_>>()[..] {
                [target, published, address] if !is_localhost(&port, address)? => match published {
                    "" => target.to_owned(),
                    published => format!("{published}:{target}"),
                },
                _ => text,
            };
            flags.add("publish", published);
            continue;
        }
        let mut pairs = Vec::new();
        for (key, value) in port.map()? {
            match key {
                "target" | "published" | "protocol" | "mode" => pairs.push((key, value.text()?)),
                "name" | "app_protocol" => {}
                "host_ip" if is_localhost(&value, &value.text()?)? => {
                    pairs.push((key, value.text()?));
                }
                "host_ip" => {}
                _ => return value.fail("unknown key"),
            }
        }
        flags.add("publish", keyed(&pairs));
    }
    Ok(())
}

fn files(context: &Context<'_>, part: &str, value: &Field<'_>, flags: &mut Flags) -> Result<()> {
    let flag = part.trim_end_matches('s');
    for file in value.items() {
        let source = match file.value.is_object() {
            true => file
                .get("source")?
                .map_or(Ok(String::new()), |source| source.text())?,
            false => file.text()?,
        };
        let Some(declared) = context.declared(part, &source)? else {
            return file.fail(format!("{flag} \"{source}\" is not declared under {part}"));
        };
        let mut pairs = vec![("source", context.full_name(&source, &declared)?)];
        // By default the file has the name in this document, not that in the cluster.
        let mut target = match part {
            "configs" => format!("/{source}"),
            _ => source,
        };
        for (key, value) in file.map().unwrap_or_default() {
            match key {
                "source" => {}
                "target" => target = value.text()?,
                "mode" => pairs.push((key, value.mode()?)),
                "uid" | "gid" => pairs.push((key, value.text()?)),
                _ => return value.fail("unknown key"),
            }
        }
        pairs.push(("target", target));
        flags.add(flag, keyed(&pairs));
    }
    Ok(())
}

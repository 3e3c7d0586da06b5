//! The options of one container, read from its labels.

use std::collections::BTreeSet;
use std::ops::Bound;

use types::shared_network::Role;
use types::{Labels, TaskSpec};

use crate::device::{self, Device, is_digits, is_name};
use crate::gpus::Gpus;
use crate::node::Permission;
use crate::platform::Platform;
use crate::security::{may_weaken, security_option};

/// The key prefix of the container labels that store run options.
pub const PREFIX: &str = types::settings::RUN_OPTIONS_PREFIX;

/// The mode of a namespace that is shared with the node.
const HOST: &str = "host";

/// The kernel's limit for a domain name.
const DOMAIN_BYTES_MAX: usize = 64;

/// The run options of a container. `None` and empty lists select the engine's defaults.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RunOptions {
    /// All capabilities and all devices.
    pub privileged: bool,
    /// Devices, which tasks share.
    pub devices: Vec<Device>,
    /// Rules of the device cgroup.
    pub device_cgroup_rules: Vec<String>,
    /// GPUs, which tasks do not share.
    pub gpus: Option<Gpus>,
    /// Security options as `NAME=VALUE`.
    pub security: Vec<String>,
    /// Mode of the network namespace; see [`types::shared_network`].
    pub network_mode: Option<String>,
    /// Mode of the PID namespace.
    pub pid: Option<String>,
    /// Mode of the IPC namespace.
    pub ipc: Option<String>,
    /// Mode of the UTS namespace.
    pub uts: Option<String>,
    /// Mode of the user namespace.
    pub userns: Option<String>,
    /// Mode of the cgroup namespace.
    pub cgroupns: Option<String>,
    /// Size of `/dev/shm`.
    pub shm_bytes: Option<i64>,
    /// The CPU weight relative to other containers.
    pub cpu_shares: Option<i64>,
    /// The CPUs that the container may use, such as `0-2,4`.
    pub cpuset: Option<String>,
    /// NIS domain name.
    pub domainname: Option<String>,
    /// OCI runtime.
    pub runtime: Option<String>,
    /// Variant of the image.
    pub platform: Option<Platform>,
    /// When the image is pulled; `None` leaves that to the node.
    pub pull: Option<Pull>,
}

/// When a node pulls the image of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pull {
    /// Before each task.
    Always,
    /// If the node does not have it.
    Missing,
    /// Never.
    Never,
}

/// An unknown or malformed label with the prefix [`PREFIX`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("label {key}: {problem}")]
pub struct InvalidOption {
    /// Its key.
    pub key: String,
    /// What was expected.
    pub problem: String,
}

/// The key of the label for a flag.
pub fn label(flag: &str) -> String {
    format!("{PREFIX}{flag}")
}

/// Returns the flag and unparsed value of each run option among a container's labels.
pub fn given(labels: &Labels) -> impl Iterator<Item = (&str, &str)> {
    let from = labels.range::<str, _>((Bound::Included(PREFIX), Bound::Unbounded));
    from.map_while(|(key, value)| Some((key.strip_prefix(PREFIX)?, value.as_str())))
}

impl RunOptions {
    /// Parses the run options among a container's labels. Returns `None` if there are none.
    ///
    /// # Errors
    /// If an option is malformed or unknown. Options are never silently ignored.
    pub fn read(labels: &Labels) -> Result<Option<Self>, InvalidOption> {
        let mut options = None;
        for (flag, text) in given(labels) {
            let set = options.get_or_insert_with(Self::default).set(flag, text);
            set.map_err(|problem| InvalidOption { key: label(flag), problem })?;
        }
        Ok(options)
    }

    /// The options of a task.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn of(task: &TaskSpec) -> Result<Option<Self>, InvalidOption> {
        task.container().map_or(Ok(None), |container| Self::read(&container.labels))
    }

    /// Sets one option from the value of its label. Lists have one item on each line.
    ///
    /// # Errors
    /// If the flag is unknown or the value is invalid.
    pub fn set(&mut self, flag: &str, text: &str) -> Result<(), String> {
        let lines = || text.lines().map(str::trim).filter(|line| !line.is_empty());
        let one_of = |words: &[&str]| {
            let expected = format!("expected {}", words.join(" or "));
            require(text, words.contains(&text), &expected)
        };

        match flag {
            "privileged" => self.privileged = one_of(&["true", "false"]).map(|_| text == "true")?,
            "device" => self.devices = lines().map(str::parse).collect::<Result<_, _>>()?,
            "device-cgroup-rule" => {
                let rules = lines().map(device::cgroup_rule);
                self.device_cgroup_rules = rules.collect::<Result<_, _>>()?;
            }
            "gpus" => self.gpus = Some(text.parse()?),
            "security-opt" => {
                self.security = lines().map(security_option).collect::<Result<_, _>>()?;
            }
            "network-mode" => {
                let expected = "expected shareable or service:NAME";
                self.network_mode = require(text, Role::parse(text).is_some(), expected)?;
            }
            "pid" => self.pid = one_of(&[HOST])?,
            "ipc" => self.ipc = one_of(&[HOST, "private", "shareable", "none"])?,
            "uts" => self.uts = one_of(&[HOST])?,
            "userns" => self.userns = one_of(&[HOST])?,
            "cgroupns" => self.cgroupns = one_of(&[HOST, "private"])?,
            "shm-size" => self.shm_bytes = number(text, 1, i64::MAX, "a number of bytes above 0")?,
            "cpu-shares" => self.cpu_shares = number(text, 2, 1 << 18, "2 to 262144")?,
            "cpuset-cpus" => {
                let is_range = |part: &str| part.splitn(2, '-').all(is_digits);
                let is_list = text.split(',').all(is_range);
                self.cpuset = require(text, is_list, "expected processors such as 0-2,4")?;
            }
            "domainname" => {
                let fits = is_name(text) && text.len() <= DOMAIN_BYTES_MAX;
                self.domainname = require(text, fits, "expected a name of at most 64 characters")?;
            }
            "runtime" => self.runtime = require(text, is_name(text), "expected a runtime name")?,
            "platform" => self.platform = Some(text.parse()?),
            "pull" => self.pull = Some(pull(text)?),
            _ => return Err("there is no such option".to_owned()),
        }
        Ok(())
    }

    /// Returns the permissions that a node must grant to run the container.
    pub fn permissions(&self) -> BTreeSet<Permission> {
        let modes = [&self.pid, &self.ipc, &self.uts, &self.userns, &self.cgroupns];
        let has_devices = !self.devices.is_empty() || !self.device_cgroup_rules.is_empty();
        let shares_namespace = modes.iter().any(|mode| mode.as_deref() == Some(HOST));
        let is_unconfined = self.security.iter().any(|option| may_weaken(option));
        let needed = [
            (Permission::Privileged, self.privileged),
            (Permission::Devices, has_devices || self.gpus.is_some()),
            (Permission::HostNamespaces, shares_namespace),
            (Permission::Unconfined, is_unconfined),
        ];
        let needed = needed.into_iter().filter(|(_, is_needed)| *is_needed);
        needed.map(|(permission, _)| permission).collect()
    }

    /// The names of the CDI devices among its devices.
    pub fn cdi_devices(&self) -> impl Iterator<Item = &str> {
        self.devices.iter().filter_map(|device| match device {
            Device::Cdi(name) => Some(name.as_str()),
            Device::Path { .. } => None,
        })
    }
}

fn require(text: &str, is_valid: bool, expected: &str) -> Result<Option<String>, String> {
    if is_valid { Ok(Some(text.to_owned())) } else { Err(expected.to_owned()) }
}

fn number(text: &str, least: i64, most: i64, expected: &str) -> Result<Option<i64>, String> {
    match text.parse() {
        Ok(number) if (least..=most).contains(&number) => Ok(Some(number)),
        _ => Err(format!("expected {expected}")),
    }
}

fn pull(text: &str) -> Result<Pull, String> {
    match text {
        "always" => Ok(Pull::Always),
        "missing" => Ok(Pull::Missing),
        "never" => Ok(Pull::Never),
        _ => Err("expected always, missing or never".to_owned()),
    }
}

//! The capabilities that a node offers and that a task requires.
//!
//! A node reports what it supports and what its operator allows as plugins of its engine. Stock
//! engines report none of these plugins, so they never get a task with run options.

use std::collections::BTreeSet;
use std::str::FromStr;

use types::GenericResource;
use types::capabilities::{Capability, Family, Plugin};
use types::node::NodeDescription;

use crate::gpus::{self, GPU_KIND, Gpus};
use crate::options::{InvalidOption, RunOptions};

/// A wildcard device for engines that support CDI but do not list their devices.
const ANY_CDI_DEVICE: &str = "cdi";

/// The maximum number of CDI devices that a node lists. Managers limit the size of its description.
const CDI_DEVICES_MAX: usize = 512;

/// Access to a node that its operator must allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Permission {
    /// Privileged mode.
    Privileged,
    /// Devices and GPUs.
    Devices,
    /// Namespaces of the node.
    HostNamespaces,
    /// Security options that may weaken isolation.
    Unconfined,
    /// Reboots that the cluster orders. No task needs this.
    Reboot,
}

impl Permission {
    /// All permissions.
    pub const ALL: [Self; 5] =
        [Self::Privileged, Self::Devices, Self::HostNamespaces, Self::Unconfined, Self::Reboot];

    /// Returns the name that `--allow` accepts.
    pub fn name(self) -> &'static str {
        match self {
            Self::Privileged => "privileged",
            Self::Devices => "devices",
            Self::HostNamespaces => "host-namespaces",
            Self::Unconfined => "unconfined",
            Self::Reboot => "reboot",
        }
    }
}

impl FromStr for Permission {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|known| known.name() == text.trim());
        found.ok_or_else(|| format!("expected {}", Self::ALL.map(Self::name).join(", ")))
    }
}

/// The runtimes and devices that an engine reports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EngineFacts {
    /// Names of its OCI runtimes.
    pub runtimes: Vec<String>,
    /// Its CDI devices; `None` if it supports CDI and is too old to list them.
    pub cdi_devices: Option<Vec<String>>,
}

/// The permissions and GPUs that a node's operator grants to tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Offer {
    /// The granted permissions.
    pub allowed: BTreeSet<Permission>,
    /// The GPUs, as CDI names or driver IDs. If empty, they are discovered from the engine.
    pub gpus: Vec<String>,
}

impl Offer {
    /// Adds what the node has and allows to its description.
    pub fn describe(&self, engine: EngineFacts, node: &mut NodeDescription) {
        let named = |family, name: &str| Plugin::Named(family, name.to_owned());
        let mut listed =
            BTreeSet::from([Capability::RunOptions.into(), types::previous::shared_networks()]);
        listed.extend(self.allowed.iter().map(|allowed| named(Family::Permission, allowed.name())));
        listed.extend(engine.runtimes.iter().map(|name| named(Family::OciRuntime, name)));
        match &engine.cdi_devices {
            Some(devices) if devices.len() <= CDI_DEVICES_MAX => {
                listed.extend(devices.iter().map(|name| named(Family::Device, name)));
            }
            _ => listed.extend([named(Family::Device, ANY_CDI_DEVICE)]),
        }

        let resources = &mut node.resources.generic;
        // GPUs that the engine's configuration declares are not offered a second time.
        let is_declared = resources.iter().any(|resource| resource.kind() == GPU_KIND);
        let gpus = if !self.gpus.is_empty() {
            self.gpus.clone()
        } else if is_declared {
            Vec::new()
        } else {
            gpus::discover(&engine.cdi_devices.unwrap_or_default())
        };

        if is_declared || !gpus.is_empty() {
            listed.insert(named(Family::Device, GPU_KIND));
        }
        if self.allowed.contains(&Permission::Devices) && !gpus.is_empty() {
            resources.retain(|resource| resource.kind() != GPU_KIND);
            let distinct: BTreeSet<_> = gpus.into_iter().take(CDI_DEVICES_MAX).collect();
            resources.extend(
                distinct
                    .into_iter()
                    .map(|value| GenericResource::Named { kind: GPU_KIND.to_owned(), value }),
            );
        }

        node.engine.plugins.extend(listed);
    }

    /// Checks on the node itself that it allows what a container asks for.
    ///
    /// # Errors
    /// If a permission is missing. The message names the flag that grants it.
    pub fn check(&self, options: &RunOptions) -> Result<(), String> {
        let needed = options.permissions();
        match refusal(needed.difference(&self.allowed)) {
            Some(refusal) => Err(format!("this node {refusal}")),
            None => Ok(()),
        }
    }
}

fn refusal<'a>(missing: impl Iterator<Item = &'a Permission>) -> Option<String> {
    let names: Vec<_> = missing.map(|permission| permission.name()).collect();
    (!names.is_empty()).then(|| format!("runs swarmd without --allow {}", names.join(",")))
}

/// The requirements that a task's run options place on its node.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunRequirements {
    /// The requested GPUs.
    pub gpus: Option<Gpus>,
    permissions: BTreeSet<Permission>,
    runtime: Option<String>,
    cdi_devices: Vec<String>,
    /// The error, if the options cannot be parsed. That is possible because managers of earlier
    /// releases stored these labels without validating them.
    invalid: Option<String>,
}

impl From<&RunOptions> for RunRequirements {
    fn from(options: &RunOptions) -> Self {
        Self {
            gpus: options.gpus.clone(),
            permissions: options.permissions(),
            runtime: options.runtime.clone(),
            cdi_devices: options.cdi_devices().map(str::to_owned).collect(),
            invalid: None,
        }
    }
}

impl From<&InvalidOption> for RunRequirements {
    fn from(invalid: &InvalidOption) -> Self {
        Self { invalid: Some(invalid.to_string()), ..Self::default() }
    }
}

impl RunRequirements {
    /// Describes the first capability that the node lacks, in a phrase such as "has no GPU".
    pub fn lacking(&self, node: &NodeDescription) -> Option<String> {
        if let Some(why) = &self.invalid {
            return Some(format!("cannot read the {why}"));
        }

        let listed = &node.engine.plugins;
        if !listed.has(Capability::RunOptions) {
            return Some("does not support run options".to_owned());
        }

        // A name with a dot is a containerd shim. The engine runs any installed shim but does not
        // list shims, so they are assumed to exist.
        let is_missing =
            |name: &&String| !listed.has_named(Family::OciRuntime, name) && !name.contains('.');
        if let Some(runtime) = self.runtime.as_ref().filter(is_missing) {
            return Some(format!("has no runtime {runtime}"));
        }
        if self.gpus.is_some() && !listed.has_named(Family::Device, GPU_KIND) {
            return Some("has no GPU".to_owned());
        }

        let is_missing = |name: &&String| !listed.has_named(Family::Device, name);
        let device = self.cdi_devices.iter().find(is_missing)?;
        (!listed.has_named(Family::Device, ANY_CDI_DEVICE))
            .then(|| format!("has no CDI device {device}"))
    }

    /// Describes the permissions that the node does not grant, in a phrase such as "runs swarmd
    /// without --allow devices".
    pub fn refused(&self, node: &NodeDescription) -> Option<String> {
        let is_allowed = |name| node.engine.plugins.has_named(Family::Permission, name);
        refusal(self.permissions.iter().filter(|permission| !is_allowed(permission.name())))
    }
}

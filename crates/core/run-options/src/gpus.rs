//! Parses `--gpus` and matches it against the GPUs of a node.

use std::collections::BTreeSet;
use std::str::FromStr;

use types::GenericResource;

use crate::device::{cdi_parts, is_cdi_name, is_digits, is_name};

/// The kind of generic resource under which nodes offer their GPUs.
pub const GPU_KIND: &str = "gpu";

/// A request for GPUs, which each task uses exclusively.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Gpus {
    /// How many, or which.
    pub choice: GpuChoice,
    /// The engine's device driver, or the vendor of a CDI device; empty is any.
    pub driver: String,
    /// Capabilities of the driver besides `gpu`, such as `compute`.
    pub capabilities: BTreeSet<String>,
}

/// How many GPUs a task gets, or which.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum GpuChoice {
    /// All GPUs of the node.
    All,
    /// This number of GPUs.
    Count(usize),
    /// The GPUs with these indexes or IDs.
    Named(BTreeSet<String>),
}

impl Gpus {
    /// Whether a resource of a node is a GPU that qualifies.
    pub fn includes(&self, resource: &GenericResource) -> bool {
        match resource {
            GenericResource::Named { kind, value } => kind == GPU_KIND && self.accepts(value),
            GenericResource::Discrete { .. } => false,
        }
    }

    /// Returns how many GPUs a task reserves on a node with these resources.
    pub fn wanted(&self, resources: &[GenericResource]) -> usize {
        match &self.choice {
            GpuChoice::All => resources.iter().filter(|it| self.includes(it)).count().max(1),
            GpuChoice::Count(count) => *count,
            GpuChoice::Named(names) => names.len(),
        }
    }

    fn accepts(&self, gpu: &str) -> bool {
        let (name, has_driver) = match cdi_parts(gpu) {
            Some((vendor, _, name)) => {
                let is_vendor = vendor.split('.').any(|part| part == self.driver);
                (name, is_vendor || matches!(&*self.driver, "" | "cdi"))
            }
            // Only the engine knows which driver has a GPU that is named by its ID.
            None => (gpu, self.driver != "cdi"),
        };
        let is_meant = match &self.choice {
            GpuChoice::Named(names) => names.contains(gpu) || names.contains(name),
            GpuChoice::All | GpuChoice::Count(_) => true,
        };
        has_driver && is_meant
    }
}

impl FromStr for Gpus {
    type Err = String;

    /// Parses Docker's syntax for `--gpus`. The quotes that Docker requires around lists are
    /// optional.
    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.replace('"', "");
        let mut count = None;
        let mut driver = String::new();
        let mut names = BTreeSet::new();
        let mut capabilities = BTreeSet::new();

        // A field without a key continues the list of the field before it.
        let mut implied_key = "count";
        for field in text.split(',').map(str::trim) {
            let (key, value) = match field.split_once('=') {
                Some(pair) if !is_cdi_name(field) => pair,
                _ if field == "all" => ("count", field),
                _ => (implied_key, field),
            };
            match key {
                "count" if count.is_none() => count = Some(choice(value)?),
                "driver" if is_name(value) => value.clone_into(&mut driver),
                "device" if is_name(value) || is_cdi_name(value) => {
                    names.insert(value.to_owned());
                }
                "capabilities" if is_name(value) && !is_digits(value) => {
                    capabilities.insert(value.to_owned());
                }
                _ => return Err(EXPECTED.to_owned()),
            }
            implied_key = if key == "driver" { "count" } else { key };
        }
        capabilities.remove(GPU_KIND);

        let choice = if names.is_empty() {
            count.unwrap_or(GpuChoice::Count(1))
        } else if count.is_some() {
            return Err("give a count or devices, not both".to_owned());
        } else if names.contains("all") {
            GpuChoice::All
        } else {
            GpuChoice::Named(names)
        };
        Ok(Self { choice, driver, capabilities })
    }
}

const EXPECTED: &str =
    "expected all, a number above 0 or device=ID,..., optionally with driver= and capabilities=";

fn choice(text: &str) -> Result<GpuChoice, String> {
    match (text, text.parse::<u16>()) {
        ("all" | "-1", _) => Ok(GpuChoice::All),
        (_, Ok(count @ 1..)) => Ok(GpuChoice::Count(count.into())),
        _ => Err(EXPECTED.to_owned()),
    }
}

/// Checks the name under which a node offers one GPU.
///
/// # Errors
/// If the name is malformed, or refers to several GPUs.
pub fn gpu_name(text: &str) -> Result<String, String> {
    let name = cdi_parts(text).map_or(text, |(_, _, name)| name);
    if is_name(name) && name != "all" {
        Ok(text.to_owned())
    } else {
        Err("name each GPU by its index, its ID or its CDI name".to_owned())
    }
}

/// Returns the GPUs among CDI devices, without duplicates. Vendors list each GPU both by index and
/// by ID, and add a device named `all`.
pub(crate) fn discover(cdi_devices: &[String]) -> Vec<String> {
    let gpus = || {
        cdi_devices.iter().filter_map(|device| {
            let (vendor, class, name) = cdi_parts(device)?;
            (class == GPU_KIND && name != "all").then_some((device, vendor, name))
        })
    };
    let indexed = gpus().filter(|(_, _, name)| is_digits(name));
    let indexed: BTreeSet<_> = indexed.map(|(_, vendor, _)| vendor).collect();
    let own = gpus().filter(|(_, vendor, name)| is_digits(name) || !indexed.contains(vendor));
    own.map(|(device, _, _)| device.clone()).collect()
}

//! Containers that are attached to a cluster network but are not tasks.
//!
//! An attachment is stored as a task without a service. That task holds the address and is never
//! sent to an agent.

use std::net::Ipv4Addr;
use std::sync::Arc;

use crate::network::{NetworkAttachmentConfig, ipv4_without_prefix};
use crate::{Annotations, NetworkId, Runtime, ServiceSpec, Task};

/// Driver options that store the values for which SwarmKit's task has no field.
const ENDPOINT_OPTION: &str = "swarmd.endpoint";
const HOSTNAME_OPTION: &str = "swarmd.hostname";
const NAMESERVERS_OPTION: &str = "swarmd.nameservers";

/// The attachment of one container to one network, as its node reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attachment {
    /// The network.
    pub network: NetworkId,
    /// The engine's id of the container.
    pub container: String,
    /// The engine's ID of the network endpoint. It changes each time the container starts.
    pub endpoint: String,
    /// The name of the container.
    pub name: String,
    /// DNS aliases, which several containers may share.
    pub aliases: Vec<String>,
    /// The requested static address, if any.
    pub address: Option<Ipv4Addr>,
    /// Its host name; empty if that is its short id.
    pub hostname: String,
    /// Whether the container has its own DNS servers for names outside the cluster.
    pub has_nameservers: bool,
}

impl Attachment {
    /// Creates an attachment with default settings.
    pub fn new(network: NetworkId, container: &str, endpoint: &str, name: &str) -> Self {
        Self {
            network,
            container: container.to_owned(),
            endpoint: endpoint.to_owned(),
            name: name.to_owned(),
            aliases: Vec::new(),
            address: None,
            hostname: String::new(),
            has_nameservers: false,
        }
    }

    /// Reads the attachment that a task stores. Returns `None` for other tasks.
    pub fn of(task: &Task) -> Option<Self> {
        let Runtime::Attachment { container_id } = &task.spec().runtime else {
            return None;
        };

        let wanted = task.spec().networks.first()?;
        let option = |key| wanted.driver_attachment_opts.get(key).cloned();
        Some(Self {
            network: wanted.target.parse().ok()?,
            container: container_id.clone(),
            endpoint: option(ENDPOINT_OPTION)?,
            name: task.annotations.as_ref()?.name.clone(),
            aliases: wanted.aliases.clone(),
            address: wanted.addresses.first().and_then(|a| ipv4_without_prefix(a)),
            hostname: option(HOSTNAME_OPTION).unwrap_or_default(),
            has_nameservers: option(NAMESERVERS_OPTION).is_some_and(|word| word == "true"),
        })
    }

    /// Stores the attachment in a task.
    pub fn write(&self, task: &mut Task) {
        let options = [
            (ENDPOINT_OPTION, self.endpoint.clone()),
            (HOSTNAME_OPTION, self.hostname.clone()),
            (NAMESERVERS_OPTION, self.has_nameservers.to_string()),
        ];
        let mut spec = ServiceSpec::default();
        spec.task.runtime = Runtime::Attachment { container_id: self.container.clone() };
        spec.task.networks = vec![NetworkAttachmentConfig {
            target: self.network.to_string(),
            aliases: self.aliases.clone(),
            addresses: self.address.iter().map(ToString::to_string).collect(),
            driver_attachment_opts: options.map(|(key, value)| (key.to_owned(), value)).into(),
        }];

        task.service_spec = Arc::new(spec);
        task.annotations = Some(Box::new(Annotations::named(&self.name)));
    }
}

impl Task {
    /// Returns whether the task stores an [`Attachment`].
    pub fn is_attachment(&self) -> bool {
        matches!(self.spec().runtime, Runtime::Attachment { .. })
    }
}

//! A container that is no task, on an attachable network. Its record is a task without a service,
//! which holds its address and is sent to no agent.

use std::net::Ipv4Addr;
use std::sync::Arc;

use crate::network::{NetworkAttachmentConfig, plain_address};
use crate::{Annotations, NetworkId, Runtime, ServiceSpec, Task};

/// Options in the record, for what SwarmKit's has no field for.
const ENDPOINT_OPTION: &str = "swarmd.endpoint";
const HOSTNAME_OPTION: &str = "swarmd.hostname";
const NAMESERVERS_OPTION: &str = "swarmd.nameservers";

/// What a node says of one of its containers on one network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attachment {
    /// The network.
    pub network: NetworkId,
    /// The engine's id of the container.
    pub container: String,
    /// The engine's id of its place on the network; each start has another.
    pub endpoint: String,
    /// Its name.
    pub name: String,
    /// Names that it may share with others.
    pub aliases: Vec<String>,
    /// The address that it must have, if any.
    pub address: Option<Ipv4Addr>,
    /// Its host name; empty if that is its short id.
    pub hostname: String,
    /// Whether it asks other servers about names that the cluster does not know.
    pub has_nameservers: bool,
}

impl Attachment {
    /// A container that asks for nothing but to be there.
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

    /// What a record holds; `None` for other tasks.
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
            address: wanted.addresses.first().and_then(|a| plain_address(a)),
            hostname: option(HOSTNAME_OPTION).unwrap_or_default(),
            has_nameservers: option(NAMESERVERS_OPTION).is_some_and(|word| word == "true"),
        })
    }

    /// Writes it into a record.
    pub fn write(&self, task: &mut Task) {
        let options = [
            (ENDPOINT_OPTION, self.endpoint.clone()),
            (HOSTNAME_OPTION, self.hostname.clone()),
            (NAMESERVERS_OPTION, self.has_nameservers.to_string()),
        ];
        let mut spec = ServiceSpec::default();
        spec.task.runtime = Runtime::Attachment {
            container_id: self.container.clone(),
        };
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
    /// Whether it is the record of an [`Attachment`].
    pub fn is_attachment(&self) -> bool {
        matches!(self.spec().runtime, Runtime::Attachment { .. })
    }
}

//! What tasks and services have on the networks of the cluster: each task an address, each service
//! that asks for one a virtual address.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use store::State;
use types::network::{NODE_NETWORKS, NetworkAttachment};
use types::service::{ResolutionMode, VirtualIp};
use types::{Attachment, Labels, Network, NetworkId, Node, Service, ServiceSpec, Task};

use crate::addresses::{AddressError, Held, Holder};
use crate::claims::Claims;

/// The addresses of networks while one plan is made.
#[derive(Debug)]
pub(crate) struct Addresses {
    claims: Arc<Claims>,
    held: BTreeMap<NetworkId, Held>,
}

impl Addresses {
    /// Nothing is given out yet.
    pub(crate) fn new(claims: Arc<Claims>) -> Self {
        Self {
            claims,
            held: BTreeMap::new(),
        }
    }

    fn held(&mut self, view: &State, network: &Network) -> Result<&mut Held, AddressError> {
        Ok(match self.held.entry(network.id) {
            Entry::Occupied(held) => held.into_mut(),
            Entry::Vacant(held) => held.insert(Held::new(view, &self.claims, network)?),
        })
    }

    /// An address for a task on each network that its spec names.
    ///
    /// # Errors
    /// If one of them has no address left, or was removed.
    pub(crate) fn attach(
        &mut self,
        view: &State,
        task: &Task,
    ) -> Result<Vec<(NetworkId, String)>, AddressError> {
        let mut given: Vec<(&Arc<Network>, String)> = Vec::new();
        for wanted in task.service_spec.attachments() {
            if NODE_NETWORKS.contains(&wanted.target.as_str()) {
                continue;
            }
            let removed = || AddressError::Removed {
                network: wanted.target.clone(),
            };
            let network = view.attached_network(&wanted.target).ok_or_else(removed);
            let address = network.and_then(|n| Ok((n, self.held(view, n)?.choose(task)?)));
            match address {
                Ok(address) => given.push(address),
                Err(error) => {
                    // Others may have what this task can do nothing with.
                    for (network, address) in given {
                        self.held(view, network)?.take_back(task, &address);
                    }
                    return Err(error);
                }
            }
        }
        let given = given.into_iter();
        Ok(given
            .map(|(network, address)| (network.id, address))
            .collect())
    }

    /// An address for a container that is no task.
    ///
    /// # Errors
    /// If it can have none, or not the one that it asks for.
    pub(crate) fn attach_container(
        &mut self,
        view: &State,
        task: &Task,
        wanted: &Attachment,
    ) -> Result<String, AddressError> {
        let removed = || AddressError::Removed {
            network: wanted.network.to_string(),
        };
        let network = view.networks().get(wanted.network).ok_or_else(removed)?;
        let held = self.held(view, network)?;
        match wanted.address {
            Some(address) => held.grant(task, address.into()),
            None => held.choose(task),
        }
    }

    /// The virtual addresses of a service, on the networks that its spec names.
    ///
    /// # Errors
    /// If one of them has no address left.
    pub(crate) fn virtual_ips(
        &mut self,
        view: &State,
        service: &Service,
    ) -> Result<Vec<VirtualIp>, AddressError> {
        let networks = virtual_networks(view, &service.spec);
        let choose = |network: &Arc<Network>| {
            let holder = Holder::Service(service.id);
            Ok(VirtualIp {
                network_id: network.id,
                addr: self.held(view, network)?.choose_for(holder)?,
            })
        };
        networks.map(choose).collect()
    }

    /// The place of a node in the mesh.
    ///
    /// # Errors
    /// If there are more nodes than addresses.
    pub(crate) fn attach_node(
        &mut self,
        view: &State,
        mesh: &Arc<Network>,
        node: &Node,
    ) -> Result<Node, AddressError> {
        let holder = Holder::Node(node.id);
        let attachment = NetworkAttachment {
            network: mesh.clone(),
            addresses: vec![self.held(view, mesh)?.choose_for(holder)?],
            aliases: Vec::new(),
            driver_attachment_opts: Labels::new(),
        };
        Ok(Node {
            attachments: vec![attachment],
            ..node.clone()
        })
    }
}

/// The networks on which a service is to have a virtual address.
fn virtual_networks<'a>(
    view: &'a State,
    spec: &'a ServiceSpec,
) -> impl Iterator<Item = &'a Arc<Network>> {
    let wanted = spec.attachments().iter();
    let wanted = wanted.filter(|_| spec.resolution() == ResolutionMode::Vip);
    wanted.filter_map(|wanted| view.attached_network(&wanted.target))
}

/// Whether a service has the virtual addresses that it is to have, and no others.
pub(crate) fn has_virtual_ips(view: &State, service: &Service) -> bool {
    let has = service.endpoint.iter().flat_map(|e| &e.virtual_ips);
    let has = has.map(|ip| ip.network_id);
    has.eq(virtual_networks(view, &service.spec).map(|network| network.id))
}

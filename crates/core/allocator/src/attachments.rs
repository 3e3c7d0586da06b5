//! Allocates addresses to tasks, containers and nodes, and virtual IPs to services.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use cluster_state::State;
use types::network::{NODE_NETWORKS, NetworkAttachment, NetworkAttachmentConfig};
use types::service::{ResolutionMode, VirtualIp};
use types::{
    Attachment, Labels, Network, NetworkId, Node, Service, ServiceSpec, Task, static_address,
};

use crate::addresses::{AddressError, AddressPool, Holder};
use crate::claims::Claims;

/// The address pools of all networks during one plan.
#[derive(Debug)]
pub(crate) struct AddressPools {
    claims: Arc<Claims>,
    pools: BTreeMap<NetworkId, AddressPool>,
}

impl AddressPools {
    /// Starts a plan with the stored claims.
    pub(crate) fn new(claims: Arc<Claims>) -> Self {
        Self { claims, pools: BTreeMap::new() }
    }

    fn pool(&mut self, view: &State, network: &Network) -> Result<&mut AddressPool, AddressError> {
        Ok(match self.pools.entry(network.id) {
            Entry::Occupied(pool) => pool.into_mut(),
            Entry::Vacant(pool) => pool.insert(AddressPool::new(view, &self.claims, network)?),
        })
    }

    /// Allocates an address for a task on each of its networks, or on none.
    ///
    /// # Errors
    /// If one of them has no address left, or was removed.
    pub(crate) fn attach(
        &mut self,
        view: &State,
        task: &Task,
    ) -> Result<Vec<(NetworkId, String)>, AddressError> {
        let mut allocated: Vec<(&Arc<Network>, String)> = Vec::new();
        for wanted in task.service_spec.attachments() {
            if NODE_NETWORKS.contains(&wanted.target.as_str()) {
                continue;
            }

            match self.attach_to(view, task, wanted) {
                Ok(address) => allocated.push(address),
                Err(error) => {
                    // Release the partial allocation, so that other tasks can use it.
                    for (network, address) in allocated {
                        if let Some(pool) = self.pools.get_mut(&network.id) {
                            pool.release(task, &address);
                        }
                    }
                    return Err(error);
                }
            }
        }

        Ok(allocated.into_iter().map(|(network, address)| (network.id, address)).collect())
    }

    /// Allocates a task's address on one network. It is empty if the engine allocates it.
    fn attach_to<'a>(
        &mut self,
        view: &'a State,
        task: &Task,
        wanted: &NetworkAttachmentConfig,
    ) -> Result<(&'a Arc<Network>, String), AddressError> {
        let network = view
            .attached_network(&wanted.target)
            .ok_or_else(|| AddressError::Removed { network: wanted.target.clone() })?;
        let is_required = wanted.requires_address(network);
        let may_choose = static_address::obstacle(&task.service_spec).is_none();
        let chosen = if is_required || may_choose { wanted.static_ipv4(network) } else { None };

        // Only the node knows the subnet. Validation has made a static address unique.
        if network.has_engine_ipam() {
            return Ok((network, chosen.map(|ip| format!("{ip}/32")).unwrap_or_default()));
        }

        let pool = self.pool(view, network)?;
        let Some(chosen) = chosen else {
            return Ok((network, pool.choose(task)?));
        };
        let address = match pool.grant(task, chosen.into()) {
            Ok(address) => address,
            Err(error) if is_required => return Err(error),
            Err(error @ AddressError::Taken { address, .. })
                if pool.is_being_handed_over(task, address) =>
            {
                return Err(error);
            }
            Err(_) => pool.choose(task)?,
        };
        Ok((network, address))
    }

    /// Allocates the address of a standalone container.
    ///
    /// # Errors
    /// If the network is gone or exhausted, or the requested address is unavailable.
    pub(crate) fn attach_container(
        &mut self,
        view: &State,
        task: &Task,
        wanted: &Attachment,
    ) -> Result<String, AddressError> {
        let removed = || AddressError::Removed { network: wanted.network.to_string() };
        let network = view.networks().get(wanted.network).ok_or_else(removed)?;
        let pool = self.pool(view, network)?;
        match wanted.address {
            Some(address) => pool.grant(task, address.into()),
            None => pool.choose(task),
        }
    }

    /// Allocates a virtual IP for a service on each of its networks.
    ///
    /// # Errors
    /// If one of them has no address left.
    pub(crate) fn virtual_ips(
        &mut self,
        view: &State,
        service: &Service,
    ) -> Result<Vec<VirtualIp>, AddressError> {
        let mut virtual_ips = Vec::new();
        for network in networks_with_virtual_ip(view, &service.spec) {
            let addr = self.pool(view, network)?.choose_for(Holder::Service(service.id))?;
            virtual_ips.push(VirtualIp { network_id: network.id, addr });
        }
        Ok(virtual_ips)
    }

    /// Returns the node with an address on the ingress network.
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
            addresses: vec![self.pool(view, mesh)?.choose_for(holder)?],
            aliases: Vec::new(),
            driver_attachment_opts: Labels::new(),
        };
        Ok(Node { attachments: vec![attachment], ..node.clone() })
    }
}

/// Returns the networks on which a service needs a virtual IP.
fn networks_with_virtual_ip<'a>(
    view: &'a State,
    spec: &'a ServiceSpec,
) -> impl Iterator<Item = &'a Arc<Network>> {
    let attachments =
        if spec.resolution() == ResolutionMode::Vip { spec.attachments() } else { &[] };
    attachments
        .iter()
        .filter_map(|attachment| view.attached_network(&attachment.target))
        .filter(|network| !network.spec.is_local())
}

/// Whether a service has exactly the virtual IPs that it needs.
pub(crate) fn has_virtual_ips(view: &State, service: &Service) -> bool {
    let virtual_ips = service.endpoint.iter().flat_map(|endpoint| &endpoint.virtual_ips);
    let needed = networks_with_virtual_ip(view, &service.spec).map(|network| network.id);
    virtual_ips.map(|ip| ip.network_id).eq(needed)
}

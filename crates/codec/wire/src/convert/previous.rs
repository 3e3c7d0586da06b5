//! Serves 0.7.0: its leaders send the ports that are not open everywhere in fields of their own.

use std::mem::take;

use types::service::PortConfig;

use super::{Result, list};
use crate::swarm::v1::mesh_changed::Backend;

/// Takes the ports that belong to a backend's endpoint, but were sent beside it.
pub(super) fn restricted_ports(backend: &mut Backend) -> Result<Vec<PortConfig>> {
    let mut ports: Vec<PortConfig> = list("localhost_ports", take(&mut backend.localhost_ports))?;
    let scoped: Vec<PortConfig> = list("scoped_ports", take(&mut backend.scoped_ports))?;
    ports.extend(scoped);
    Ok(ports)
}

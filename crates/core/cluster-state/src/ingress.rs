//! The ingress, its proxies and its certificates.

use std::sync::Arc;

use types::ingress::{HostCertificate, Ingress, Proxy};

use crate::state::State;
use crate::table::Table;

impl State {
    /// The ingress, if it was ever enabled.
    pub fn ingress(&self) -> Option<&Arc<Ingress>> {
        self.ingresses.iter().next()
    }

    /// The ingress, if it is enabled.
    pub fn enabled_ingress(&self) -> Option<&Arc<Ingress>> {
        self.ingress().filter(|ingress| ingress.is_enabled)
    }

    /// The ingress proxies that nodes have reported.
    pub fn proxies(&self) -> &Table<Proxy> {
        &self.proxies
    }

    /// Automatic certificates, named by their hosts.
    pub fn host_certificates(&self) -> &Table<HostCertificate> {
        &self.host_certificates
    }
}

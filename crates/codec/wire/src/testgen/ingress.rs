//! Random rows of the ingress.

use std::net::SocketAddr;

use types::ingress::{
    Attempts, Console, HostCertificate, Ingress, IngressSettings, IssuedCertificate, Proxy,
};
use types::{Annotations, CertificateId, IngressId, NodeId};

use super::Gen;

impl Gen {
    /// An ingress.
    pub fn ingress(&mut self) -> Ingress {
        Ingress {
            id: IngressId::random(self.entropy()),
            meta: self.meta(),
            is_enabled: self.flip(),
            settings: IngressSettings {
                http_port: self.number() as u16,
                https_port: self.number() as u16,
                constraints: self.list(Self::text),
                trusted_proxies: self.list(Self::text),
                acme_directory: self.text(),
                acme_email: self.text(),
                acme_roots: self.text(),
                has_access_log: self.flip(),
                has_proxy_protocol: self.flip(),
                has_traefik_labels: self.flip(),
            },
            account: self.secret_bytes(),
            thumbprint: self.text(),
            local_ca: self.text(),
            local_ca_key: self.secret_bytes(),
            console: self.flip().then(|| Console {
                host: self.text(),
                certificate: Some(self.text()).filter(|name| !name.is_empty()),
            }),
        }
    }

    /// The proxy of a node.
    pub fn proxy(&mut self) -> Proxy {
        Proxy {
            id: NodeId::random(self.entropy()),
            meta: self.meta(),
            address: SocketAddr::from(([10, 0, 0, 1], self.number() as u16)),
            fingerprint: self.text(),
            problems: self.list(Self::text),
        }
    }

    /// The certificate of a host.
    pub fn host_certificate(&mut self) -> HostCertificate {
        HostCertificate {
            id: CertificateId::random(self.entropy()),
            meta: self.meta(),
            annotations: Annotations::named(self.text()),
            issued: self.maybe(|g| IssuedCertificate {
                pem: g.secret_bytes(),
                directory: g.text(),
                at: g.timestamp(),
                not_after: g.timestamp(),
            }),
            attempts: Attempts {
                order_url: self.text(),
                order_key: self.secret_bytes(),
                failures: self.number_u32(),
                error: self.text(),
                next: self.timestamp(),
            },
        }
    }
}

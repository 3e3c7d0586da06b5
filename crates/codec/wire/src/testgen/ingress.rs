//! Random rows of the ingress.

use std::net::SocketAddr;

use types::ingress::dns::{ManagedName, Provider, Zone, ZoneAccess};
use types::ingress::{
    Attempts, Console, HostCertificate, Ingress, IngressSettings, IssuedCertificate, Proxy,
    RenewalAdvice,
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
                acme_eab_key_id: self.text(),
                acme_eab_secret: self.text(),
                has_access_log: self.flip(),
                has_proxy_protocol: self.flip(),
                has_traefik_labels: self.flip(),
            },
            account: self.secret_bytes(),
            thumbprint: self.text(),
            local_ca: self.text(),
            local_ca_key: self.secret_bytes(),
            dns_zones: self.list(Self::dns_zone),
            console: self.flip().then(|| Console {
                host: self.text(),
                certificate: Some(self.text()).filter(|name| !name.is_empty()),
            }),
        }
    }

    fn dns_zone(&mut self) -> Zone {
        let providers = [Provider::Rfc2136, Provider::Cloudflare, Provider::Hetzner];
        let name = |g: &mut Self| {
            let addresses = g.list(|g| match g.flip() {
                true => g.number_u32().to_be_bytes().into(),
                false => u128::from(g.number_u32()).to_be_bytes().into(),
            });
            let name = ManagedName {
                addresses: addresses.into_iter().collect(),
                changed_at: g.timestamp(),
                reason: g.text(),
                problem: g.text(),
                is_adopting: g.flip(),
                unrouted_at: g.timestamp(),
            };
            (g.text(), name)
        };
        Zone {
            name: self.text(),
            access: ZoneAccess {
                provider: providers[self.number_u32() as usize % providers.len()],
                server: self.text(),
                credentials: self.text(),
            },
            manages_records: self.flip(),
            prefers_dns_challenge: self.flip(),
            is_paused: self.flip(),
            epoch: self.number_u32().into(),
            checked_at: self.timestamp(),
            problem: self.text(),
            names: self.list(name).into_iter().collect(),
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
                advice: RenewalAdvice {
                    renew_at: g.timestamp(),
                    next_check: g.timestamp(),
                },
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

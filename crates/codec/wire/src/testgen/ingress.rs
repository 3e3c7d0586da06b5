//! Random rows of the ingress.

use std::net::{IpAddr, SocketAddr};

use types::ingress::address::{
    AddressReport, AddressState, FloatingAddress, Phase, ProviderKind, Routing,
};
use types::ingress::dns::{ManagedName, Provider, Zone, ZoneAccess};
use types::ingress::guards::FormerBinding;
use types::ingress::{
    Attempts, Console, HostCertificate, Ingress, IngressSettings, IssuedCertificate, Maintenance,
    Proxy, RenewalAdvice,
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
            addresses: self.list(Self::floating_address),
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
            maintenance: self.list(Self::maintenance).into_iter().collect(),
            former_bindings: self.list(Self::former_binding),
            dns_zones: self.list(Self::dns_zone),
            console: self.flip().then(|| Console {
                host: self.text(),
                certificate: Some(self.text()).filter(|name| !name.is_empty()),
            }),
        }
    }

    fn former_binding(&mut self) -> FormerBinding {
        FormerBinding {
            holder: self.text(),
            stack: self.text(),
            host: self.text(),
            service: self.text(),
            is_guess: self.pick(&[false, true]),
        }
    }

    fn maintenance(&mut self) -> (String, Maintenance) {
        (self.text(), Maintenance { message: self.text(), allowed: self.list(Self::text) })
    }

    fn dns_zone(&mut self) -> Zone {
        let providers = [Provider::Rfc2136, Provider::Cloudflare, Provider::Hetzner];
        let name = |g: &mut Self| {
            let addresses = g.list(|g| {
                if g.flip() {
                    g.number_u32().to_be_bytes().into()
                } else {
                    u128::from(g.number_u32()).to_be_bytes().into()
                }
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
            addresses: self.list(Self::address_report),
        }
    }

    fn floating_ip(&mut self) -> IpAddr {
        self.pick(&[[192, 0, 2, 1].into(), [0xfd00_u16, 0, 0, 0, 0, 0, 0, 1].into()])
    }

    fn floating_address(&mut self) -> FloatingAddress {
        use Phase::{Active, Paused, Probing, Refused, Verifying};
        let node = |g: &mut Self| NodeId::random(g.entropy());
        FloatingAddress {
            address: self.floating_ip(),
            provider: self.maybe(|g| types::ingress::address::Provider {
                kind: g.pick(&ProviderKind::ALL),
                credentials: g.text(),
                url: g.text(),
            }),
            phase: self.pick(&[Probing, Verifying, Active, Paused, Refused]),
            generation: self.number(),
            holder: self.maybe(node),
            counter: self.number(),
            former_holders: self.list(node),
            changed_at: self.timestamp(),
            reason: self.text(),
            routing: Routing {
                confirmed: self.number(),
                error: self.text(),
                unknown_nodes: self.list(node),
            },
        }
    }

    fn address_report(&mut self) -> AddressReport {
        use AddressState::{Failed, Holding, OffLink, Own, Standby};
        AddressReport {
            address: self.floating_ip(),
            generation: self.number(),
            state: self.pick(&[OffLink, Own, Failed, Standby, Holding]),
            error: self.text(),
            rival: self.text(),
            is_reachable: self.maybe(Self::flip),
            is_drained: self.flip(),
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
                advice: RenewalAdvice { renew_at: g.timestamp(), next_check: g.timestamp() },
            }),
            attempts: Attempts {
                order_url: self.text(),
                order_key: self.secret_bytes(),
                validation_requested_at: self.timestamp(),
                failures: self.number_u32(),
                error: self.text(),
                next: self.timestamp(),
            },
        }
    }
}

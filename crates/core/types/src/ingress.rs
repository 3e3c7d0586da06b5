//! The HTTP ingress of a cluster: its settings, its proxies and its certificates.

pub mod address;
pub mod dns;
pub mod guards;
pub mod route;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::id::{CertificateId, IngressId, NodeId};
use crate::meta::{Annotations, Meta};
use crate::secret::SecretBytes;
use crate::time::Timestamp;

/// The ingress. A cluster has one from the first time that it is enabled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ingress {
    /// ID.
    pub id: IngressId,
    /// Version and timestamps.
    pub meta: Meta,
    /// Whether nodes run proxies.
    pub is_enabled: bool,
    /// The floating addresses, in the order in which they were added.
    pub addresses: Vec<address::FloatingAddress>,
    /// The operator's settings.
    pub settings: IngressSettings,
    /// The credentials of the ACME account; empty until there is one.
    pub account: SecretBytes,
    /// The thumbprint of that account.
    pub thumbprint: String,
    /// The certificate of the local CA, in PEM; empty until the leader has created it.
    pub local_ca: String,
    /// Its private key.
    pub local_ca_key: SecretBytes,
    /// The web console, if it is published.
    pub console: Option<Console>,
    /// The DNS zones in which the cluster may write records, ordered by name.
    pub dns_zones: Vec<dns::Zone>,
    /// The stacks in maintenance, by name. An entry outlasts deploys and the removal of its stack.
    pub maintenance: BTreeMap<String, Maintenance>,
    /// The bindings of login services that outlive their URLs, the oldest first.
    pub former_bindings: Vec<guards::FormerBinding>,
}

/// While a stack is in maintenance, the ingress answers the requests of its routes with a notice.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Maintenance {
    /// The text for visitors; empty for the default one.
    pub message: String,
    /// The addresses and networks whose requests are still forwarded.
    pub allowed: Vec<String>,
}

/// Where the web console is published.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Console {
    /// A name in lower case, which no service has a route for.
    pub host: String,
    /// The name of a secret with its certificate; `None` for an automatic one.
    pub certificate: Option<String>,
}

/// The operator's settings for the ingress.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IngressSettings {
    /// The port for HTTP.
    pub http_port: u16,
    /// The port for HTTPS.
    pub https_port: u16,
    /// The constraints that select the entry nodes, which accept requests from clients.
    pub constraints: Vec<String>,
    /// Addresses and networks whose `X-Forwarded-*` headers are trusted.
    pub trusted_proxies: Vec<String>,
    /// The URL of the ACME CA; empty if no certificates are ordered.
    pub acme_directory: String,
    /// The contact address of the account.
    pub acme_email: String,
    /// The roots for the CA's own HTTPS server, in PEM; empty for those of the machine.
    pub acme_roots: String,
    /// The key ID for external account binding; empty if the CA needs none.
    pub acme_eab_key_id: String,
    /// The name of the secret with the HMAC key of that binding.
    pub acme_eab_secret: String,
    /// Whether entry nodes write a line for each request.
    pub has_access_log: bool,
    /// Whether the connections of trusted proxies begin with a PROXY protocol header.
    pub has_proxy_protocol: bool,
    /// Whether Traefik's labels become routes.
    pub has_traefik_labels: bool,
}

/// The status of a node's proxy, as the node reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proxy {
    /// The node.
    pub id: NodeId,
    /// Version and timestamps.
    pub meta: Meta,
    /// Where other proxies reach it. An unspecified IP address stands for that of the node.
    pub address: SocketAddr,
    /// SHA-256 of its certificate; empty if it does not run.
    pub fingerprint: String,
    /// The proxy's current problems.
    pub problems: Vec<String>,
    /// What the node knows about each floating address.
    pub addresses: Vec<address::AddressReport>,
}

/// The automatic certificate of a host, and the attempts to get the next one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostCertificate {
    /// ID.
    pub id: CertificateId,
    /// Version and timestamps.
    pub meta: Meta,
    /// Its name is the host.
    pub annotations: Annotations,
    /// The certificate that is served.
    pub issued: Option<IssuedCertificate>,
    /// The attempts since it was issued.
    pub attempts: Attempts,
}

/// An issued certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuedCertificate {
    /// The chain and its private key, in PEM.
    pub pem: SecretBytes,
    /// The ACME directory that it came from; empty for the local CA.
    pub directory: String,
    /// When the cluster got it.
    pub at: Timestamp,
    /// When it expires.
    pub not_after: Timestamp,
    /// What the CA has said about its renewal.
    pub advice: RenewalAdvice,
}

/// A CA's renewal information (ARI, RFC 9773) for one certificate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RenewalAdvice {
    /// The chosen time within the CA's window; zero if the CA has suggested none.
    pub renew_at: Timestamp,
    /// When to ask the CA again.
    pub next_check: Timestamp,
}

/// The attempts to get a certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Attempts {
    /// The URL of the order that is under way; empty if none is.
    pub order_url: String,
    /// The private key for that order.
    pub order_key: SecretBytes,
    /// When a leader asked the CA to validate that order; zero if none has.
    pub validation_requested_at: Timestamp,
    /// The number of consecutive failures.
    pub failures: u32,
    /// The error of the last failure.
    pub error: String,
    /// The earliest time of the next attempt.
    pub next: Timestamp,
}

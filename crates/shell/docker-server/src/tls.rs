//! TLS on the port for users. Each manager issues its own certificate from the users' CA.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use cluster_state::State;
use manager::clock;
use node::Handle;
use pki::users::{self, Holder};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{RootCertStore, ServerConfig};
use types::Timestamp;
use types::access::UserAuthority;
use types::id::AuthorityId;

/// The ALPN protocol that selects gRPC, if a client does not also offer HTTP/1.1. Docker's clients
/// and curl use HTTP/1.1.
pub(crate) const ALPN_GRPC: &[u8] = b"h2";

/// The validity of a server certificate. It is short, because a former manager may have kept its
/// certificate.
const CERTIFICATE_VALIDITY: Duration = Duration::from_secs(7 * 24 * 3_600);
const RENEW_AFTER: Duration = Duration::from_secs(24 * 3_600);

/// The maximum number of local addresses with a cached configuration.
const CACHED_MAX: usize = 64;

type Cache = BTreeMap<(AuthorityId, IpAddr), (Timestamp, Arc<ServerConfig>)>;

/// The configurations of one port. Docker's clients verify the address that they dialled, so there
/// is one for each local address.
pub(crate) struct Configs {
    names: Vec<String>,
    cache: Mutex<Cache>,
}

impl Configs {
    /// Creates an empty cache. `names` are additional names for the certificates.
    pub(crate) fn new(names: Vec<String>) -> Self {
        Self { names, cache: Mutex::default() }
    }

    /// The configuration for a connection to a local address.
    pub(crate) fn of(
        &self,
        state: &State,
        node: &Handle,
        local: IpAddr,
    ) -> io::Result<Arc<ServerConfig>> {
        let authority =
            state.user_authority().ok_or_else(|| io::Error::other("the cluster has no users"))?;
        let local_ip = local.to_canonical();
        let key = (authority.id, local_ip);
        let now = clock::now();

        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        cache.retain(|_, (created, _)| *created <= now && now.since(*created) < RENEW_AFTER);
        if let Some((_, config)) = cache.get(&key) {
            return Ok(config.clone());
        }

        let advertised = node.advertise_addr().rsplit_once(':').unwrap_or_default().0;
        let node_names = [
            local_ip.to_string(),
            advertised.trim_matches(['[', ']']).to_owned(),
            state.node_name(node.id()),
            "localhost".to_owned(),
        ];
        let mut names = [&self.names[..], &node_names].concat();
        names.retain(|name| !name.is_empty() && name.is_ascii());

        let config = Arc::new(configure(authority, &names, now).map_err(io::Error::other)?);
        if cache.len() < CACHED_MAX {
            cache.insert(key, (now, config.clone()));
        }
        Ok(config)
    }
}

fn configure(
    authority: &UserAuthority,
    names: &[String],
    now: Timestamp,
) -> Result<ServerConfig, Box<dyn Error + Send + Sync>> {
    let own = users::issue(authority, Holder::Server(names), now, CERTIFICATE_VALIDITY)?;
    let root = CertificateDer::from_pem_slice(authority.certificate.as_bytes())?;
    let mut roots = RootCertStore::empty();
    roots.add(root.clone())?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
    // Send the CA certificate too, because a user's token contains only the CA's digest.
    let chain = vec![CertificateDer::from_pem_slice(own.certificate.as_bytes())?, root];
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(clients.allow_unauthenticated().build()?)
        .with_single_cert(chain, PrivateKeyDer::from_pem_slice(own.key.as_bytes())?)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec(), ALPN_GRPC.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

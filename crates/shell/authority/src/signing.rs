//! Signs certificates with the root key or through an external CA.

use control::ControlError;
use control::ca::rotation::authorities;
use pki::csr::CheckedCsr;
use pki::external::{check_cross_signed, check_leaf};
use pki::files::NodeCredentials;
use pki::rotation::Signer;
use pki::{CertificateOrder, Csr, RootCa, Serial};
use serde_json::json;
use types::{Cluster, NodeId, NodeRole, Timestamp, defaults};

use crate::cfssl;

/// The CFSSL profile for signing CA certificates, as named by SwarmKit.
const CA_PROFILE: &str = "CA";

/// The inputs for signing one certificate.
#[derive(Clone, Copy)]
pub struct Signing<'a> {
    /// The cluster whose root CA signs.
    pub cluster: &'a Cluster,
    /// The client certificate for external CAs that require one.
    pub client_credentials: Option<&'a NodeCredentials>,
    /// The current time.
    pub now: Timestamp,
    /// A new random serial number.
    pub serial: Serial,
}

pub(crate) fn precondition_error(why: impl ToString) -> ControlError {
    ControlError::Precondition(why.to_string())
}

impl Signing<'_> {
    /// Returns a certificate chain for a node. External CAs take precedence over the stored key.
    ///
    /// # Errors
    /// If the CSR is invalid or signing fails.
    pub async fn node(
        &self,
        id: NodeId,
        role: NodeRole,
        csr: &[u8],
    ) -> Result<String, ControlError> {
        let checked =
            CheckedCsr::parse(csr).map_err(|error| ControlError::Argument(error.to_string()))?;
        let config = &self.cluster.spec.ca;
        let signer = Signer::of(&self.cluster.root_ca);
        let order = CertificateOrder {
            csr: &checked,
            node_id: id,
            role,
            cluster_id: self.cluster.id,
            now: self.now,
            validity: config.node_cert_expiry.unwrap_or(defaults::NODE_CERT_EXPIRY),
            serial: self.serial,
        };

        let external = authorities(config, signer.certificate);
        if external.is_empty() {
            return pki::issue(&load(signer)?, &order).map_err(precondition_error);
        }

        let names = json!([{"O": order.cluster_id.to_string(), "OU": pki::ou_of(role)}]);
        let request = json!({
            "certificate_request": String::from_utf8_lossy(csr),
            "hosts": order.names(),
            "subject": {"CN": id.to_string(), "names": names},
        });
        let check = |answer: &str| check_leaf(answer, &order, signer.certificate);
        let leaf = cfssl::sign(&external, self.client_credentials, &request, check).await;
        Ok(leaf.map_err(ControlError::Unavailable)?
            + &String::from_utf8_lossy(signer.intermediates))
    }

    /// Creates manager credentials with a new key, and verifies them as other nodes would.
    ///
    /// # Errors
    /// If signing fails, or the certificate does not chain to the trusted root.
    pub async fn manager(&self, id: NodeId) -> Result<NodeCredentials, ControlError> {
        let (csr, key) = Csr::generate().map_err(precondition_error)?;
        let chain = self.node(id, NodeRole::Manager, csr.pem().as_bytes()).await?;
        let checked = NodeCredentials::check(&self.cluster.root_ca.ca_cert, &chain, key, self.now);
        checked.map_err(|why| {
            precondition_error(format!("nodes would refuse what this root signs ({why})"))
        })
    }

    /// Cross-signs a new root with the trusted one.
    pub(crate) async fn cross_sign(&self, successor: Signer<'_>) -> Result<String, ControlError> {
        let trusted = Signer::trusted(&self.cluster.root_ca);
        let external = authorities(&self.cluster.spec.ca, trusted.certificate);
        if !trusted.key.is_empty() || external.is_empty() {
            let signed = load(trusted)?.cross_sign(successor.certificate, self.serial);
            return signed.map_err(precondition_error);
        }

        if successor.key.is_empty() {
            return Err(precondition_error(
                "one external root cannot follow another, since a request to cross-sign needs the \
                 key; rotate to a root of the cluster's own first",
            ));
        }

        let csr = load(successor)?.request().map_err(precondition_error)?;
        let request = json!({"certificate_request": csr.pem(), "profile": CA_PROFILE});
        let check = |answer: &str| {
            check_cross_signed(answer, successor.certificate, trusted.certificate, self.now)
        };
        let signed = cfssl::sign(&external, self.client_credentials, &request, check).await;
        signed.map_err(precondition_error)
    }
}

pub(crate) fn load(signer: Signer<'_>) -> Result<RootCa, ControlError> {
    if signer.key.is_empty() {
        return Err(precondition_error(
            "nobody could sign for the root: it needs its key (--ca-key) or an external authority \
             (--external-ca)",
        ));
    }
    signer.load().map_err(precondition_error)
}

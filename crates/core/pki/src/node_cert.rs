//! Signs node certificates.
//!
//! Only the public key comes from the CSR. The leader fills in everything else from committed
//! state.

use std::time::Duration;

use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose,
    SanType, SerialNumber, date_time_ymd,
};
use types::{ClusterId, Entropy, NodeId, NodeRole, Timestamp};

use crate::csr::CheckedCsr;
use crate::root::RootCa;
use crate::{CA_NAME, ou_of};

/// How far a certificate is backdated to tolerate clock skew. This is SwarmKit's value.
pub const BACKDATE: Duration = Duration::from_secs(3_600);

/// A certificate's serial number: 126 random bits, always written with 16 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Serial([u8; 16]);

/// Everything that goes into a node certificate.
#[derive(Clone, Copy, Debug)]
pub struct CertificateOrder<'a> {
    /// The request; its signature has been checked.
    pub csr: &'a CheckedCsr,
    /// Becomes the common name.
    pub node_id: NodeId,
    /// Becomes the organisational unit.
    pub role: NodeRole,
    /// Becomes the organisation.
    pub cluster_id: ClusterId,
    /// The current time.
    pub now: Timestamp,
    /// The lifetime from `now`, excluding [`BACKDATE`]. It is capped at the root's expiry.
    pub validity: Duration,
    /// A new random serial number.
    pub serial: Serial,
}

/// Why a certificate cannot be issued.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IssueError {
    /// The root certificate has expired.
    #[error(
        "cannot sign a node certificate: the root certificate has expired; replace it with \
         `swarmctl ca --rotate`"
    )]
    RootExpired,
    /// Signing failed.
    #[error("cannot sign a node certificate: {0}")]
    Signing(String),
}

// === impl Serial ===

impl Serial {
    /// Creates a serial from random bytes. The top two bits are set to 01, so that it is positive
    /// and has a fixed encoded length.
    #[must_use]
    pub fn new(mut random: [u8; 16]) -> Self {
        random[0] = random[0] & 0x3f | 0x40;
        Self(random)
    }

    /// A serial from a source of randomness.
    pub fn draw(entropy: &mut dyn Entropy) -> Self {
        let high = entropy.next_u64().to_be_bytes();
        let low = entropy.next_u64().to_be_bytes();
        let mut random = [0; 16];
        random[..8].copy_from_slice(&high);
        random[8..].copy_from_slice(&low);
        Self::new(random)
    }

    /// Big-endian bytes.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }
}

// === impl CertificateOrder ===

impl CertificateOrder<'_> {
    /// The alternative names of the certificate.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        let mut names = vec![ou_of(self.role).to_owned(), self.node_id.to_string()];
        if self.role == NodeRole::Manager {
            // Nodes without a certificate check this name before they send their token.
            names.push(CA_NAME.to_owned());
        }
        names
    }
}

/// Signs a node certificate; returns the chain as PEM, leaf first.
///
/// # Errors
/// Fails if the root has expired or signing fails.
pub fn issue(ca: &RootCa, order: &CertificateOrder<'_>) -> Result<String, IssueError> {
    let not_after = order.now.plus(order.validity).min(ca.not_after());
    if not_after <= order.now {
        return Err(IssueError::RootExpired);
    }

    let mut params = CertificateParams::default();
    params.distinguished_name = subject(order);
    params.subject_alt_names = alternative_names(order)?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    set_validity(&mut params, order.now.minus(BACKDATE), not_after);
    params.serial_number = Some(SerialNumber::from_slice(order.serial.bytes()));
    params.use_authority_key_identifier_extension = true;

    let leaf = params.signed_by(&order.csr.public_key, &ca.issuer).map_err(signing)?;
    Ok(leaf.pem() + &ca.cross_signed_pem)
}

/// Writes a validity; fractions of a second are cut off.
pub(crate) fn set_validity(params: &mut CertificateParams, from: Timestamp, to: Timestamp) {
    let epoch = date_time_ymd(1970, 1, 1);
    params.not_before = epoch + Duration::from_secs(from.secs());
    params.not_after = epoch + Duration::from_secs(to.secs());
}

fn subject(order: &CertificateOrder<'_>) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::OrganizationName, order.cluster_id.to_string());
    name.push(DnType::OrganizationalUnitName, ou_of(order.role));
    name.push(DnType::CommonName, order.node_id.to_string());
    name
}

fn alternative_names(order: &CertificateOrder<'_>) -> Result<Vec<SanType>, IssueError> {
    order
        .names()
        .into_iter()
        .map(|name| name.try_into().map(SanType::DnsName).map_err(signing))
        .collect()
}

fn signing(error: rcgen::Error) -> IssueError {
    IssueError::Signing(error.to_string())
}

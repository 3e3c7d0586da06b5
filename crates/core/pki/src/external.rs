//! Validates external input: a root that an operator supplies, and certificates from an external
//! CA.

use std::time::Duration;

use types::{NodeRole, Timestamp};
use webpki::EndEntityCert;

use crate::chain::{NodeChain, RootBundle, Usage};
use crate::node_cert::CertificateOrder;
use crate::root::{RootError, parse, single};
use crate::{CA_NAME, pem, time};

/// The minimum remaining lifetime of a new root. This is SwarmKit's value.
const LIFE_MIN: Duration = Duration::from_secs(365 * 86_400);

/// The minimum lifetime of a cross-signed certificate, because a rotation waits for absent nodes.
const INTERMEDIATE_LIFE_MIN: Duration = Duration::from_secs(30 * 86_400);

/// Cross-signed certificates between a root and a leaf, at most: see [`crate::rotation`].
const INTERMEDIATES_MAX: u32 = 2;

/// Name and key of an authority, both DER.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Issuer {
    /// Its subject.
    pub subject: Vec<u8>,
    /// Its public key.
    pub public_key: Vec<u8>,
}

impl Issuer {
    /// Returns the subject and the public key of a CA certificate.
    ///
    /// # Errors
    /// Fails unless `pem` holds exactly one certificate.
    pub fn of(pem: &[u8]) -> Result<Self, RootError> {
        let der = single(pem)?;
        let certificate = parse(&der)?;
        Ok(Self {
            subject: certificate.subject().as_raw().to_vec(),
            public_key: certificate.public_key().raw.to_vec(),
        })
    }
}

/// Re-encodes a certificate, dropping anything else in its file, such as a private key.
///
/// # Errors
/// Fails unless `pem` holds exactly one certificate.
pub fn normalized(pem: &[u8]) -> Result<Vec<u8>, RootError> {
    Ok(pem::certificate(&single(pem)?).into_bytes())
}

/// Whether two files hold the same certificate.
#[must_use]
pub fn is_same(a: &[u8], b: &[u8]) -> bool {
    a == b || single(a).is_ok_and(|a| single(b) == Ok(a))
}

/// Checks that a certificate can be a cluster's root from now on.
///
/// # Errors
/// Returns the first requirement that it does not meet.
pub fn check_root(pem: &[u8], now: Timestamp) -> Result<(), RootError> {
    let der = single(pem)?;
    let root = parse(&der)?;
    let usage = root.key_usage().ok().flatten();
    if !root.is_ca() || usage.is_some_and(|usage| !usage.value.key_cert_sign()) {
        return Err(RootError::NotAnAuthority);
    }

    let constraints = root.basic_constraints().ok().flatten();
    let depth = constraints.and_then(|c| c.value.path_len_constraint);
    let validity = root.validity();
    let end = time::from_asn1(&validity.not_after);
    let is_own_issuer = root.issuer().as_raw() == root.subject().as_raw();

    let why = if !crate::key_types::can_verify_with(root.public_key()) {
        "its key is not RSA, P-256, P-384 or Ed25519"
    } else if !is_own_issuer || root.verify_signature(None).is_err() {
        "it does not sign itself"
    } else if end < now {
        "it has expired"
    } else if end < now.plus(LIFE_MIN) {
        "it expires in less than a year"
    } else if now < time::from_asn1(&validity.not_before) {
        "it is not valid yet"
    } else if depth.is_some_and(|depth| depth < INTERMEDIATES_MAX) {
        "its path length is limited to less than 2, so it could never be replaced"
    } else {
        return Ok(());
    };
    Err(RootError::Unfit(why))
}

/// Returns the leaf in an external CA's response, if it matches `order` and `root` signed it.
///
/// # Errors
/// Returns a description of the mismatch.
pub fn check_leaf(
    answer: &str,
    order: &CertificateOrder<'_>,
    root: &[u8],
) -> Result<String, String> {
    let chain = NodeChain::parse(answer).map_err(to_message)?;
    let leaf = chain.leaf();
    let root = RootBundle::parse(root).map_err(to_message)?;
    let identity = root.verify(leaf, &[], order.now, Usage::Client).map_err(to_message)?;

    let named = (identity.node_id, identity.role, identity.cluster_id);
    if named != (order.node_id, order.role, order.cluster_id) {
        return Err("the certificate names another node, role or cluster".into());
    }
    if !order.csr.is_for(leaf) {
        return Err("the certificate is for another key".into());
    }

    let name = CA_NAME.try_into().map_err(to_message)?;
    let leaf_names = EndEntityCert::try_from(leaf).map_err(to_message)?;
    let is_authority = leaf_names.verify_is_valid_for_subject_name(&name).is_ok();
    if order.role == NodeRole::Manager && !is_authority {
        return Err(format!("the certificate lacks the name {CA_NAME}"));
    }
    Ok(pem::certificate(leaf))
}

/// Returns the certificate in an external CA's response, if it is `successor` signed by `root`.
///
/// # Errors
/// Returns a description of the mismatch.
pub fn check_cross_signed(
    answer: &str,
    successor: &[u8],
    root: &[u8],
    now: Timestamp,
) -> Result<String, String> {
    let chain = NodeChain::parse(answer).map_err(to_message)?;
    let intermediate = parse(chain.leaf()).map_err(to_message)?;
    let root_der = single(root).map_err(to_message)?;
    let text = pem::certificate(chain.leaf());
    let root = parse(&root_der).map_err(to_message)?;

    let why = if intermediate.verify_signature(Some(root.public_key())).is_err() {
        "the certificate was not issued by this cluster's root certificate"
    } else if Issuer::of(text.as_bytes()) != Issuer::of(successor) {
        "the certificate has a different key from the new root, or spells its subject differently"
    } else if !intermediate.is_ca() {
        "the certificate is not an authority's; the profile \"CA\" must make it one"
    } else if time::from_asn1(&intermediate.validity().not_after) < now.plus(INTERMEDIATE_LIFE_MIN)
    {
        "the certificate expires in less than 30 days"
    } else {
        return Ok(text);
    };
    Err(why.into())
}

fn to_message(error: impl ToString) -> String {
    error.to_string()
}

//! The keys of the certificates that the ingress serves.

use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};

/// Generates a P-256 key. It signs each full handshake, for which the default of rcgen, P-384,
/// would take many times as long. See decision 0800.
pub(crate) fn generate() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

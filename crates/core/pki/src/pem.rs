//! Writes certificates as PEM, and reads private keys.

use base64::Engine;
use rcgen::KeyPair;
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;

use crate::csr::PrivateKeyPem;

const END: &[u8] = b"-----END CERTIFICATE-----\n";

/// Encodes a certificate as canonical PEM, which Docker Engines do not reformat.
pub(crate) fn certificate(der: &[u8]) -> String {
    let text = base64::engine::general_purpose::STANDARD.encode(der);
    let lines = text.as_bytes().chunks(64).map(String::from_utf8_lossy);
    let body = lines.collect::<Vec<_>>().join("\n");
    format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n")
}

/// Splits a canonical PEM chain after its first certificate.
pub(crate) fn split_first(chain: &[u8]) -> (&[u8], &[u8]) {
    let end = chain.windows(END.len()).position(|window| window == END);
    chain.split_at(end.map_or(chain.len(), |at| at + END.len()))
}

/// Parses a private key in PKCS#8, or in SEC1 or PKCS#1, which OpenSSL and CFSSL write.
pub(crate) fn key_pair(key: &PrivateKeyPem) -> Option<KeyPair> {
    let key = PrivateKeyDer::from_pem_slice(key.expose().as_bytes()).ok()?;
    KeyPair::try_from(&key).ok()
}

//! The types of keys that users may supply.
//!
//! The library also reads P-521, ML-DSA and longer RSA keys. The last release cannot use them, and
//! neither can every browser or Docker Engine, so a cluster must not come to depend on one.

use x509_parser::oid_registry::OID_SIG_ED25519;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

/// The longest RSA key with which every node can sign.
const RSA_SIGNING_BITS_MAX: usize = 4_096;

/// Returns whether every node can verify the signatures of a key.
pub(crate) fn can_verify_with(key: &SubjectPublicKeyInfo<'_>) -> bool {
    match key.parsed() {
        Ok(PublicKey::RSA(_)) => true,
        Ok(PublicKey::EC(point)) => [256, 384].contains(&point.key_size()),
        _ => key.algorithm.algorithm == OID_SIG_ED25519,
    }
}

/// Returns whether every node can sign with the private half of a key.
#[must_use]
pub fn can_sign_for(key: &SubjectPublicKeyInfo<'_>) -> bool {
    match key.parsed() {
        Ok(PublicKey::RSA(rsa)) => rsa.key_size() <= RSA_SIGNING_BITS_MAX,
        _ => can_verify_with(key),
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, PublicKeyData};
    use types::Timestamp;
    use x509_parser::der_parser::parse_der;

    use crate::external::check_root;
    use crate::{PrivateKeyPem, RootCa, RootError};

    fn root_of(key: &KeyPair) -> String {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.self_signed(key).unwrap().pem()
    }

    /// Loads a root with `key`, given in another encoding.
    fn load(key: &KeyPair, label: &str, der: &[u8]) -> Result<(), RootError> {
        let body = STANDARD.encode(der);
        let pem = format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n");
        RootCa::from_pem(root_of(key).as_bytes(), &PrivateKeyPem::new(pem)).map(drop)
    }

    /// Returns what a PKCS#8 structure wraps: SEC1, PKCS#1, or the seed of an Ed25519 key.
    fn unwrapped(key: &KeyPair) -> Vec<u8> {
        let (_, pkcs8) = parse_der(key.serialized_der()).unwrap();
        pkcs8.as_sequence().unwrap()[2].as_slice().unwrap().to_vec()
    }

    #[test]
    fn a_stored_root_key_loads_with_and_without_pkcs8() {
        for (algorithm, label) in [
            (&rcgen::PKCS_ECDSA_P256_SHA256, "EC PRIVATE KEY"),
            (&rcgen::PKCS_ECDSA_P384_SHA384, "EC PRIVATE KEY"),
            (&rcgen::PKCS_RSA_SHA256, "RSA PRIVATE KEY"),
        ] {
            let key = KeyPair::generate_for(algorithm).unwrap();
            assert_eq!(load(&key, "PRIVATE KEY", key.serialized_der()), Ok(()), "{algorithm:?}");
            assert_eq!(load(&key, label, &unwrapped(&key)), Ok(()), "{algorithm:?}");
        }
    }

    #[test]
    fn a_stored_ed25519_key_loads_in_both_versions_of_pkcs8() {
        let key = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
        let private = [b"\x30\x05\x06\x03\x2b\x65\x70\x04\x22", &unwrapped(&key)[..]].concat();

        let first = [b"\x30\x2e\x02\x01\x00", &private[..]].concat();
        let second =
            [b"\x30\x51\x02\x01\x01", &private[..], b"\x81\x21\x00", key.der_bytes()].concat();
        assert_eq!(load(&key, "PRIVATE KEY", &first), Ok(()));
        assert_eq!(load(&key, "PRIVATE KEY", &second), Ok(()));
    }

    #[test]
    fn a_root_that_not_every_node_can_use_is_refused() {
        for algorithm in [&rcgen::PKCS_ECDSA_P521_SHA512, &rcgen::PKCS_ML_DSA_44] {
            let key = KeyPair::generate_for(algorithm).unwrap();
            assert_eq!(load(&key, "PRIVATE KEY", key.serialized_der()), Err(RootError::Key));

            let checked = check_root(root_of(&key).as_bytes(), Timestamp::from_secs(1_800_000_000));
            assert!(checked.unwrap_err().to_string().contains("its key is not"), "{algorithm:?}");
        }
    }
}

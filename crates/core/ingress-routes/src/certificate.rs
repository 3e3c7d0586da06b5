//! Classifies host names by CA, and validates PEM certificates.

use std::net::IpAddr;

use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use x509_parser::prelude::{FromDer, X509Certificate};

/// The domains that no public CA signs. The local CA is limited to them.
pub const PRIVATE_DOMAINS: [&str; 6] =
    ["localhost", "internal", "local", "lan", "home.arpa", "test"];

/// Whether a host gets its certificate from the local CA. That applies to IP addresses and to names
/// in a private domain.
pub fn is_private(host: &str) -> bool {
    let is_within = |domain: &&str| {
        let rest = host.strip_suffix(*domain);
        rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    host.parse::<IpAddr>().is_ok() || PRIVATE_DOMAINS.iter().any(is_within)
}

/// The validity of a certificate, in seconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// Its start.
    pub not_before: u64,
    /// Its end.
    pub not_after: u64,
}

/// Validates a PEM certificate and key for a host.
///
/// # Errors
/// A sentence fragment that describes the defect.
pub fn inspect(pem: &[u8], host: &str) -> Result<Validity, String> {
    let (leaf, _) = leaf_and_key(pem)?;
    let invalid = "holds an invalid certificate";
    let (_, parsed) = X509Certificate::from_der(&leaf).map_err(|_| invalid)?;
    let end_entity = webpki::EndEntityCert::try_from(&leaf).map_err(|_| invalid)?;
    // Substitute an arbitrary label, which only a wildcard certificate covers.
    let name = ServerName::try_from(host.replace('*', "any-label-0"));
    if !name.is_ok_and(|name| end_entity.verify_is_valid_for_subject_name(&name).is_ok()) {
        return Err(format!("does not begin with a certificate for {host}"));
    }
    let seconds = |time: i64| u64::try_from(time).unwrap_or(0);
    Ok(Validity {
        not_before: seconds(parsed.validity().not_before.timestamp()),
        not_after: seconds(parsed.validity().not_after.timestamp()),
    })
}

/// Checks that a proxy can sign with the key of a PEM text, and that it belongs to the certificate.
///
/// # Errors
/// A sentence fragment that describes the defect.
pub fn check_key(pem: &[u8]) -> Result<(), &'static str> {
    const UNSUPPORTED: &str =
        "holds an unsupported private key; use RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519";

    let (leaf, key) = leaf_and_key(pem)?;
    let parsed = X509Certificate::from_der(&leaf);
    let is_supported = parsed.is_ok_and(|(_, parsed)| pki::can_sign_for(parsed.public_key()));

    let provider = rustls::crypto::aws_lc_rs::default_provider();
    match CertifiedKey::from_der(vec![leaf], key, &provider) {
        Ok(_) if is_supported => Ok(()),
        Err(rustls::Error::InconsistentKeys(_)) => {
            Err("holds a private key that belongs to another certificate")
        }
        Ok(_) | Err(_) => Err(UNSUPPORTED),
    }
}

fn leaf_and_key(
    pem: &[u8],
) -> Result<(CertificateDer<'static>, PrivateKeyDer<'static>), &'static str> {
    let text = text::decode_lossy(pem);
    let pem = text.as_bytes();

    let leaf = CertificateDer::from_pem_slice(pem).map_err(|_| "holds no PEM certificate")?;
    let key = PrivateKeyDer::from_pem_slice(pem);
    Ok((leaf, key.map_err(|_| "holds no unencrypted PEM private key")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_names_end_in_a_whole_private_domain() {
        for host in ["localhost", "a.localhost", "*.db.internal", "10.0.0.1"] {
            assert!(is_private(host), "{host}");
        }
        for host in ["example.com", "a.milan", "internal.example.com"] {
            assert!(!is_private(host), "{host}");
        }
    }

    #[test]
    fn pem_needs_key_and_certificate_for_host() {
        let made = rcgen::generate_simple_self_signed(["*.a.test".to_owned()]).unwrap();
        let (chain, key) = (made.cert.pem(), made.signing_key.serialize_pem());
        let saved = format!("\u{feff}{key}{chain}").replace('\n', "\r\n");
        assert!(inspect(saved.as_bytes(), "w.a.test").is_ok());
        assert_eq!(check_key(saved.as_bytes()), Ok(()));
        let other = rcgen::KeyPair::generate().unwrap().serialize_pem();
        let mixed = check_key(format!("{chain}{other}").as_bytes());
        assert!(mixed.unwrap_err().contains("another certificate"));
        assert!(inspect(saved.as_bytes(), "*.a.test").is_ok());
        let why = |pem: &str, host| inspect(pem.as_bytes(), host).unwrap_err();
        assert!(why(&saved, "a.test").contains("certificate for a.test"));
        assert!(why(&chain, "w.a.test").contains("private key"));
        assert!(why(&key, "w.a.test").contains("no PEM certificate"));
    }

    #[test]
    fn a_certificate_that_powershell_has_saved_is_read() {
        let made = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
        let text = format!("\u{feff}{}{}", made.cert.pem(), made.signing_key.serialize_pem());
        let saved: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();

        assert!(inspect(&saved, "a.test").is_ok());
        assert_eq!(check_key(&saved), Ok(()));
    }

    #[test]
    fn a_key_that_not_every_proxy_can_load_is_refused() {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P521_SHA512).unwrap();
        let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap();

        let pem = certificate.pem() + &key.serialize_pem();
        assert!(check_key(pem.as_bytes()).unwrap_err().contains("unsupported"));
    }
}

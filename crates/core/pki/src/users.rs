//! The CA of users, their client certificates, and their tokens.
//!
//! A token is `SWMUSR-1-<digest>-<secret>`. As in a join token, the digest pins the CA, so a client
//! needs nothing else to recognise a manager.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, date_time_ymd,
};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use sha2::Digest;
use types::Timestamp;
use types::access::{Login, UserAuthority};
use types::image::Sha256;

/// A name in the certificate of every manager's user port, whatever its address is.
pub const SERVER_NAME: &str = "swarm-api";

const TOKEN_PREFIX: &str = "SWMUSR-1-";

const AUTHORITY_LIFE: Duration = Duration::from_secs(20 * 365 * 24 * 3_600);

/// Peers whose clocks are this far behind still accept a new certificate.
const BACKDATE_SECS: u64 = 3_600;

/// A certificate cannot be issued.
#[derive(Debug, thiserror::Error)]
#[error("cannot issue a certificate: {0}")]
pub struct Error(String);

impl From<rcgen::Error> for Error {
    fn from(error: rcgen::Error) -> Self {
        Self(error.to_string())
    }
}

/// A certificate and its private key, in PEM.
pub struct Issued {
    /// The certificate.
    pub certificate: String,
    /// The key.
    pub key: String,
}

/// What a certificate is for.
#[derive(Debug, Clone, Copy)]
pub enum Holder<'a> {
    /// The user of this name.
    User(&'a str),
    /// A manager with these DNS names and IP addresses.
    Server(&'a [String]),
}

/// The SHA-256 of some bytes.
#[must_use]
pub fn digest(bytes: &[u8]) -> Sha256 {
    Sha256(sha2::Sha256::digest(bytes).into())
}

/// The SHA-256 of a certificate in PEM, as a TLS peer sees it.
///
/// # Errors
/// If the text holds no certificate.
pub fn fingerprint(pem: &str) -> Result<Sha256, Error> {
    let der = CertificateDer::from_pem_slice(pem.as_bytes());
    Ok(digest(&der.map_err(|error| Error(error.to_string()))?))
}

/// A token of the CA with this fingerprint.
#[must_use]
pub fn token(authority: Sha256, secret: [u8; 32]) -> String {
    format!("{TOKEN_PREFIX}{}-{}", authority.hex(), Sha256(secret).hex())
}

/// The fingerprint of the CA that a token pins; `None` for a text that is not a token.
#[must_use]
pub fn pinned_by(token: &str) -> Option<Sha256> {
    let (authority, secret) = token.strip_prefix(TOKEN_PREFIX)?.split_once('-')?;
    Sha256::from_hex(secret).and(Sha256::from_hex(authority))
}

/// Returns a token's login. The format is checked, so a public certificate cannot be used as a
/// token.
#[must_use]
pub fn login_of(token: &str) -> Option<Login> {
    pinned_by(token).map(|_| Login(digest(token.as_bytes())))
}

/// Returns the login of a console link. The prefix keeps the secret from being used as another kind
/// of credential.
#[must_use]
pub fn login_of_link(secret: &str) -> Login {
    Login(digest(format!("link {secret}").as_bytes()))
}

/// Returns the login of a console session cookie.
#[must_use]
pub fn login_of_session(secret: &str) -> Login {
    Login(digest(format!("session {secret}").as_bytes()))
}

fn set_name_and_validity(
    params: &mut CertificateParams,
    name: &str,
    now: Timestamp,
    life: Duration,
) {
    let at = |secs| date_time_ymd(1970, 1, 1) + Duration::from_secs(secs);
    params.not_before = at(now.secs().saturating_sub(BACKDATE_SECS));
    params.not_after = at(now.secs() + life.as_secs());
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
}

/// Creates a CA.
///
/// # Errors
/// If the system gives no random numbers.
pub fn generate(now: Timestamp) -> Result<Issued, Error> {
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate()?);
    set_name_and_validity(&mut params, "swarmd users", now, AUTHORITY_LIFE);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(Issued { certificate: params.self_signed(&key)?.pem(), key: key.serialize_pem() })
}

/// Issues a certificate. It allows either client or server authentication, never both, so that a
/// user cannot pose as a manager.
///
/// # Errors
/// If the CA or a name is invalid.
pub fn issue(
    authority: &UserAuthority,
    holder: Holder<'_>,
    now: Timestamp,
    life: Duration,
) -> Result<Issued, Error> {
    let signer = KeyPair::from_pem(&String::from_utf8_lossy(authority.key.expose()))?;
    let issuer = Issuer::from_ca_cert_pem(&authority.certificate, signer)?;

    let (name, names, usage) = match holder {
        Holder::User(name) => (name, Vec::new(), ExtendedKeyUsagePurpose::ClientAuth),
        Holder::Server(names) => {
            let names = [names, &[SERVER_NAME.to_owned()]].concat();
            (SERVER_NAME, names, ExtendedKeyUsagePurpose::ServerAuth)
        }
    };

    let mut params = CertificateParams::new(names)?;
    let key = KeyPair::generate()?;
    set_name_and_validity(&mut params, name, now, life);
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![usage];
    params.use_authority_key_identifier_extension = true;
    Ok(Issued { certificate: params.signed_by(&key, &issuer)?.pem(), key: key.serialize_pem() })
}

#[cfg(test)]
mod tests {
    use types::Entropy;
    use types::entropy::SeededEntropy;

    use super::*;

    #[test]
    fn a_token_pins_its_ca_and_a_damaged_one_is_rejected() {
        let mut entropy = SeededEntropy::new(1);
        for _ in 0..200 {
            let authority = digest(&entropy.next_u64().to_be_bytes());
            let whole = token(authority, digest(&entropy.next_u64().to_be_bytes()).0);
            assert_eq!(pinned_by(&whole), Some(authority));
            let at = usize::try_from(entropy.below(whole.len() as u64)).unwrap();
            assert_eq!(login_of(&whole[..at]), None);
            assert_eq!(login_of(&format!("{}é{}", &whole[..at], &whole[at..])), None);
        }
    }
}

//! A CA for the names that no public CA signs. It is independent of the cluster's root CA.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose, NameConstraints, date_time_ymd,
};

use crate::error::Error;
use crate::site_key;

const DAY: u64 = 24 * 60 * 60;
const ROOT_DAYS: u64 = 20 * 365;
const LEAF_DAYS: u64 = 90;

/// Clients whose clocks are this many seconds behind still accept a new certificate.
const BACKDATE: u64 = 60 * 60;

/// The certificate and the private key of a local CA, in PEM.
pub struct Root {
    /// The certificate that clients must trust.
    pub certificate: String,
    /// Its key.
    pub key: String,
}

fn prepare(params: &mut CertificateParams, name: &str, now: u64, days: u64) {
    let at = |seconds| date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    params.not_before = at(now.saturating_sub(BACKDATE));
    params.not_after = at(now + days * DAY);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, name);
}

impl Root {
    /// Creates a CA at `now`, in seconds since 1970. It can sign no name outside of `domains`, so
    /// that trusting it does not expose a user's other sites.
    ///
    /// # Errors
    /// If the system gives no random numbers.
    pub fn generate(name: &str, domains: &[&str], now: u64) -> Result<Self, Error> {
        let mut params = CertificateParams::default();
        let key = KeyPair::generate()?;

        prepare(&mut params, "swarmd", now, ROOT_DAYS);
        // Clients keep the root, so it must be valid even if the clock is ahead at this moment.
        params.not_before = params.not_before.min(date_time_ymd(2020, 1, 1));
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];

        let subtree = |domain: &&str| GeneralSubtree::DnsName((*domain).to_owned());
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: domains.iter().map(subtree).collect(),
            excluded_subtrees: Vec::new(),
        });

        Ok(Self { certificate: params.self_signed(&key)?.pem(), key: key.serialize_pem() })
    }

    /// Issues a certificate, and returns it with its key.
    ///
    /// # Errors
    /// If the CA or the host is invalid.
    pub fn issue(&self, host: &str, now: u64) -> Result<String, Error> {
        let issuer = Issuer::from_ca_cert_pem(&self.certificate, KeyPair::from_pem(&self.key)?)?;
        let mut params = CertificateParams::new([host.to_owned()])?;
        let key = site_key::generate()?;
        prepare(&mut params, "swarmd ingress", now, LEAF_DAYS);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;

        Ok(params.signed_by(&key, &issuer)?.pem() + &key.serialize_pem())
    }
}

#[cfg(test)]
mod tests {
    use ingress_routes::certificate::{PRIVATE_DOMAINS, inspect};

    use super::*;

    #[test]
    fn names_wildcards_and_addresses_get_certificates_for_90_days() {
        let now = 1_790_000_000;
        let root = Root::generate("test", &PRIVATE_DOMAINS, now).unwrap();
        for host in ["a.localhost", "*.b.internal", "10.0.0.1"] {
            let issued = root.issue(host, now).unwrap();
            let validity = inspect(issued.as_bytes(), host).unwrap();
            assert_eq!(validity.not_after, now + 90 * DAY);
        }
    }

    #[test]
    fn a_site_gets_a_p256_key() {
        let root = Root::generate("test", &PRIVATE_DOMAINS, 0).unwrap();
        let issued = root.issue("a.localhost", 0).unwrap();

        let key = &issued[issued.find("-----BEGIN PRIVATE KEY").unwrap()..];
        assert_eq!(KeyPair::from_pem(key).unwrap().algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }
}

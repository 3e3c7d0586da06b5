//! The records of the ingress, its proxies and its certificates.

use prost::bytes::Bytes;
use types::ingress::{
    Attempts, Console, HostCertificate, Ingress, IngressSettings, IssuedCertificate, Maintenance,
    Proxy, RenewalAdvice,
};
use types::{Annotations, CertificateId, IngressId, NodeId, SecretBytes, Timestamp};

use crate::record::field::{RecordError, Result, id, id_bytes, meta, read_meta};
use crate::record::{dns_zone, guards};
use crate::swarm::v1;

fn bytes(secret: &SecretBytes) -> Bytes {
    Bytes::copy_from_slice(secret.expose())
}

fn read_all<R, T: TryFrom<R, Error = RecordError>>(records: Vec<R>) -> Result<Vec<T>> {
    records.into_iter().map(T::try_from).collect()
}

impl From<&IngressSettings> for v1::IngressSettings {
    fn from(settings: &IngressSettings) -> Self {
        Self {
            http_port: settings.http_port.into(),
            https_port: settings.https_port.into(),
            constraints: settings.constraints.clone(),
            trusted_proxies: settings.trusted_proxies.clone(),
            acme_directory: settings.acme_directory.clone(),
            acme_email: settings.acme_email.clone(),
            acme_roots: settings.acme_roots.clone(),
            acme_eab_key_id: settings.acme_eab_key_id.clone(),
            acme_eab_secret: settings.acme_eab_secret.clone(),
            access_log: settings.has_access_log,
            proxy_protocol: settings.has_proxy_protocol,
            traefik_labels: settings.has_traefik_labels,
        }
    }
}

/// An out-of-range port becomes 0, which validation rejects.
impl From<v1::IngressSettings> for IngressSettings {
    fn from(settings: v1::IngressSettings) -> Self {
        Self {
            http_port: settings.http_port.try_into().unwrap_or(0),
            https_port: settings.https_port.try_into().unwrap_or(0),
            constraints: settings.constraints,
            trusted_proxies: settings.trusted_proxies,
            acme_directory: settings.acme_directory,
            acme_email: settings.acme_email,
            acme_roots: settings.acme_roots,
            acme_eab_key_id: settings.acme_eab_key_id,
            acme_eab_secret: settings.acme_eab_secret,
            has_access_log: settings.access_log,
            has_proxy_protocol: settings.proxy_protocol,
            has_traefik_labels: settings.traefik_labels,
        }
    }
}

impl From<v1::PublishedConsole> for Console {
    fn from(console: v1::PublishedConsole) -> Self {
        Self {
            host: console.host,
            certificate: Some(console.certificate).filter(|name| !name.is_empty()),
        }
    }
}

pub(crate) fn ingress(row: &Ingress) -> v1::IngressRecord {
    let maintenance = row.maintenance.clone().into_iter().map(|(stack, notice)| {
        v1::StackMaintenance { stack, message: notice.message, allowed: notice.allowed }
    });

    v1::IngressRecord {
        id: id_bytes(row.id.to_bytes()),
        meta: meta(&row.meta),
        enabled: row.is_enabled,
        addresses: row.addresses.iter().map(Into::into).collect(),
        settings: Some((&row.settings).into()),
        account: bytes(&row.account),
        thumbprint: row.thumbprint.clone(),
        local_ca: row.local_ca.clone(),
        local_ca_key: bytes(&row.local_ca_key),
        maintenance: maintenance.collect(),
        former_bindings: row.former_bindings.iter().map(guards::former_binding).collect(),
        dns_zones: row.dns_zones.iter().map(Into::into).collect(),
        console: row.console.as_ref().map(|console| v1::PublishedConsole {
            host: console.host.clone(),
            certificate: console.certificate.clone().unwrap_or_default(),
        }),
    }
}

pub(crate) fn read_ingress(record: v1::IngressRecord) -> Result<Ingress> {
    let maintenance = record.maintenance.into_iter().map(|notice| {
        (notice.stack, Maintenance { message: notice.message, allowed: notice.allowed })
    });

    Ok(Ingress {
        id: id("id", &record.id, IngressId::from_bytes)?,
        meta: read_meta(record.meta)?,
        is_enabled: record.enabled,
        addresses: read_all(record.addresses)?,
        settings: record.settings.unwrap_or_default().into(),
        account: SecretBytes::new(&record.account[..]),
        thumbprint: record.thumbprint,
        local_ca: record.local_ca,
        local_ca_key: SecretBytes::new(&record.local_ca_key[..]),
        maintenance: maintenance.collect(),
        former_bindings: guards::read_former_bindings(record.former_bindings),
        dns_zones: dns_zone::read_all(record.dns_zones)?,
        console: record.console.map(Console::from),
    })
}

pub(crate) fn proxy(row: &Proxy) -> v1::ProxyRecord {
    v1::ProxyRecord {
        node_id: id_bytes(row.id.to_bytes()),
        meta: meta(&row.meta),
        report: Some(v1::ProxyReport {
            address: row.address.to_string(),
            fingerprint: row.fingerprint.clone(),
            problems: row.problems.clone(),
            addresses: row.addresses.iter().map(Into::into).collect(),
        }),
    }
}

pub(crate) fn read_proxy(record: v1::ProxyRecord) -> Result<Proxy> {
    let report = record.report.unwrap_or_default();
    Ok(Proxy {
        id: id("node_id", &record.node_id, NodeId::from_bytes)?,
        meta: read_meta(record.meta)?,
        address: report.address.parse().map_err(|_| RecordError::Unknown("address"))?,
        fingerprint: report.fingerprint,
        problems: report.problems,
        addresses: read_all(report.addresses)?,
    })
}

pub(crate) fn certificate(row: &HostCertificate) -> v1::HostCertificateRecord {
    v1::HostCertificateRecord {
        id: id_bytes(row.id.to_bytes()),
        meta: meta(&row.meta),
        host: row.annotations.name.clone(),
        issued: row.issued.as_ref().map(|issued| v1::IssuedCertificate {
            pem: bytes(&issued.pem),
            directory: issued.directory.clone(),
            issued_at_ns: issued.at.0,
            not_after_ns: issued.not_after.0,
            renew_at_ns: issued.advice.renew_at.0,
            next_check_ns: issued.advice.next_check.0,
        }),
        order_url: row.attempts.order_url.clone(),
        order_key: bytes(&row.attempts.order_key),
        validation_requested_at_ns: row.attempts.validation_requested_at.0,
        failures: row.attempts.failures,
        error: row.attempts.error.clone(),
        next_attempt_ns: row.attempts.next.0,
    }
}

pub(crate) fn read_certificate(record: v1::HostCertificateRecord) -> Result<HostCertificate> {
    Ok(HostCertificate {
        id: id("id", &record.id, CertificateId::from_bytes)?,
        meta: read_meta(record.meta)?,
        annotations: Annotations::named(record.host),
        issued: record.issued.map(|issued| IssuedCertificate {
            pem: SecretBytes::new(&issued.pem[..]),
            directory: issued.directory,
            at: Timestamp(issued.issued_at_ns),
            not_after: Timestamp(issued.not_after_ns),
            advice: RenewalAdvice {
                renew_at: Timestamp(issued.renew_at_ns),
                next_check: Timestamp(issued.next_check_ns),
            },
        }),
        attempts: Attempts {
            order_url: record.order_url,
            order_key: SecretBytes::new(&record.order_key[..]),
            validation_requested_at: Timestamp(record.validation_requested_at_ns),
            failures: record.failures,
            error: record.error,
            next: Timestamp(record.next_attempt_ns),
        },
    })
}

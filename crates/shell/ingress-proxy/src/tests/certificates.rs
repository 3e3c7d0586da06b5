//! The handshakes of visitors. No change of certificates leaves a routed host without one.

use std::sync::Arc;

use ingress_routes::{Entry, KeyedChain, Route, Table, Target};
use rustls::NamedGroup::{X25519, X25519MLKEM768, secp256r1, secp384r1};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, HandshakeKind, NamedGroup, RootCertStore, SupportedProtocolVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{HTTPS, LOCALHOST, Pair};
use crate::state::Proxy;
use crate::tls;

#[test]
fn a_routed_host_keeps_its_last_usable_certificate_or_gets_a_placeholder() {
    let (proxy, identity) = (Proxy::new(), tls::generate_identity().unwrap());
    let route = Route {
        host: "a.test".to_owned(),
        path: String::new(),
        strip: false,
        target: Target::Redirect("b.test".to_owned()),
        owner: <_>::default(),
        options: <_>::default(),
    };
    let serve = |pem: Option<KeyedChain>| {
        let entry = Some(Entry {
            routes: vec![route.clone()],
            certificates: pem.map(|pem| (route.host.clone(), pem)).into_iter().collect(),
            ..Entry::default()
        });
        let table = Table { entry, ..Table::default() };
        let problems = proxy.configure(table, identity.clone()).unwrap();
        let view = proxy.view().unwrap();
        assert!(proxy.certificate(&view, Some("b.test"), LOCALHOST).is_none());
        let config = proxy.certificate(&view, Some("a.test"), LOCALHOST).unwrap();
        (config, problems.len())
    };
    let is_same = Arc::ptr_eq;
    let (placeholder, _) = serve(None);
    let (working, _) = serve(Some(tls::generate_identity().unwrap()));
    assert!(!is_same(&placeholder, &working));
    let (after_damage, problems) = serve(Some(KeyedChain("damaged".to_owned())));
    assert!(is_same(&after_damage, &working) && problems == 1);
    assert!(is_same(&serve(None).0, &working));
    assert!(!is_same(&serve(Some(identity.clone())).0, &working));
}

/// Configures a client that trusts a certificate, and offers these groups in this order.
fn visitor(
    trusted: &KeyedChain,
    version: &'static SupportedProtocolVersion,
    groups: &[NamedGroup],
) -> TlsConnector {
    let mut provider = Arc::unwrap_or_clone(tls::provider());
    provider.kx_groups.retain(|group| groups.contains(&group.name()));
    provider.kx_groups.sort_by_key(|own| groups.iter().position(|group| *group == own.name()));

    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(trusted.0.as_bytes()).unwrap()).unwrap();
    let config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[version])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    Arc::new(config).into()
}

#[tokio::test]
async fn a_visitor_gets_its_preferred_key_exchange_without_a_second_hello() {
    let offers: [&[NamedGroup]; 7] = [
        &[X25519MLKEM768, X25519, secp256r1, secp384r1],
        &[X25519, secp256r1, secp384r1, X25519MLKEM768],
        &[secp384r1, X25519MLKEM768],
        &[X25519, secp256r1, secp384r1],
        &[secp256r1, secp384r1],
        &[secp384r1, X25519],
        &[secp384r1],
    ];
    let pair = Pair::new().await;

    for version in [&TLS13, &TLS12] {
        for groups in offers {
            // TLS 1.2 has no post-quantum key exchange.
            if *version == TLS12 && groups[0] == X25519MLKEM768 {
                continue;
            }

            let stream = TcpStream::connect((pair.entry.addresses.public, HTTPS)).await.unwrap();
            let visitor = visitor(&pair.certificate, version, groups);
            let secured = visitor.connect("proxy".try_into().unwrap(), stream).await.unwrap();

            let (_, session) = secured.get_ref();
            assert_eq!(session.handshake_kind(), Some(HandshakeKind::Full), "{groups:?}");
            assert_eq!(session.negotiated_key_exchange_group().unwrap().name(), groups[0]);
        }
    }
}

#[tokio::test]
async fn a_visitor_resumes_its_session_without_a_cache_in_the_proxy() {
    let pair = Pair::new().await;

    for version in [&TLS13, &TLS12] {
        let visitor = visitor(&pair.certificate, version, &[X25519, secp256r1]);
        for expected in [HandshakeKind::Full, HandshakeKind::Resumed] {
            let stream = TcpStream::connect((pair.entry.addresses.public, HTTPS)).await.unwrap();
            let mut secured = visitor.connect("proxy".try_into().unwrap(), stream).await.unwrap();

            // TLS 1.3 sends its tickets after the handshake.
            secured.write_all(b"GET / HTTP/1.1\r\nHost: other.test\r\n\r\n").await.unwrap();
            secured.read_u8().await.unwrap();
            assert_eq!(secured.get_ref().1.handshake_kind(), Some(expected), "{version:?}");
        }
    }
}

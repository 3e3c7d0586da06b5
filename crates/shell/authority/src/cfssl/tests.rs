//! Tests against external CAs on loopback that time out or return invalid responses.

use std::sync::Arc;

use pki::csr::CheckedCsr;
use pki::{CertificateOrder, Csr, RootCa, Serial};
use rustls::ServerConfig;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use types::{ClusterId, NodeId, NodeRole, Timestamp};

use super::*;

const NOW: Timestamp = Timestamp(1_790_000_000_000_000_000);

fn root() -> RootCa {
    RootCa::generate(NOW, Serial::new([1; 16])).unwrap()
}

fn acceptor(root: &RootCa) -> TlsAcceptor {
    let signer = rcgen::KeyPair::from_pem(root.key_pem().expose()).unwrap();
    let issuer = rcgen::Issuer::from_ca_cert_der(&root.bundle().certificates()[0], signer).unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let chain = vec![params.signed_by(&key, &issuer).unwrap().der().clone()];
    let config =
        ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into());
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    Arc::new(config.with_single_cert(chain, key.into()).unwrap()).into()
}

/// Starts a CA that answers one request with `body`. With `None`, it never answers.
async fn authority(root: &RootCa, body: Option<Value>) -> ExternalCa {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, acceptor) =
        (format!("https://{}/sign", listener.local_addr().unwrap()), acceptor(root));
    tokio::spawn(async move {
        let Some(body) = body.map(|body| body.to_string()) else {
            return std::future::pending().await;
        };
        let mut tls = acceptor.accept(listener.accept().await?.0).await?;
        while tls.read_u8().await? != b'}' {}
        let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        tls.write_all(answer.as_bytes()).await?;
        tls.shutdown().await
    });
    ExternalCa { url, ca_cert: root.certificate_pem().to_vec(), ..ExternalCa::default() }
}

fn csr() -> CheckedCsr {
    CheckedCsr::parse(Csr::generate().unwrap().0.pem().as_bytes()).unwrap()
}

fn order(csr: &CheckedCsr) -> CertificateOrder<'_> {
    CertificateOrder {
        csr,
        node_id: NodeId::MAX,
        role: NodeRole::Worker,
        cluster_id: ClusterId::MAX,
        now: NOW,
        validity: Duration::from_secs(3_600),
        serial: Serial::new([2; 16]),
    }
}

fn answer(root: &RootCa, order: &CertificateOrder<'_>) -> Option<Value> {
    Some(json!({"result": {"certificate": pki::issue(root, order).unwrap()}}))
}

async fn signed(by: &[&ExternalCa], order: &CertificateOrder<'_>) -> Result<String, String> {
    let check = |answer: &str| pki::external::check_leaf(answer, order, &by[0].ca_cert);
    sign(by, None, &json!({}), check).await
}

#[tokio::test]
async fn rejects_responses_that_do_not_match_the_request() {
    let (ours, csr, other_key) = (root(), csr(), csr());
    let (order, role) = (order(&csr), NodeRole::Manager);
    for (body, why) in [
        (answer(&root(), &order), "not issued by this cluster's root"),
        (answer(&ours, &CertificateOrder { role, ..order }), "another node, role"),
        (answer(&ours, &CertificateOrder { csr: &other_key, ..order }), "another key"),
        (Some(json!({"errors": [{"message": "no\nway"}]})), r#"it says "no\nway""#),
        (Some(json!("<html>")), "holds no certificate"),
        (Some(json!("x".repeat(RESPONSE_BYTES_MAX))), "length limit"),
    ] {
        let error = signed(&[&authority(&ours, body).await], &order).await.unwrap_err();
        assert!(error.contains(why), "{error}");
    }
    let mut untrusted = authority(&root(), answer(&ours, &order)).await;
    untrusted.ca_cert = ours.certificate_pem().to_vec();
    let error = signed(&[&untrusted], &order).await.unwrap_err();
    assert!(error.contains("invalid peer certificate"), "{error}");
}

#[tokio::test]
async fn unresponsive_ca_is_reported_and_does_not_block_the_next() {
    let (ours, csr) = (root(), csr());
    let silent = authority(&ours, None).await;
    let good = authority(&ours, answer(&ours, &order(&csr))).await;
    signed(&[&silent, &good], &order(&csr)).await.unwrap();
    let error = signed(&[&silent], &order(&csr)).await.unwrap_err();
    assert!(error.contains(&format!("{} did not answer", silent.url)), "{error}");
}

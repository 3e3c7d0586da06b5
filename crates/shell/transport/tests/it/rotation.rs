//! New certificates and roots take effect without restarting anything.

use crate::common::{
    HEARTBEAT, LIST_NODES, authority, call, credentials, manager, node, serve, shared, worker,
};
use pki::RootCa;
use pki::Serial;
use tonic::Code;
use transport::{Credentials, DialError, Dialer, Leader, ReplaceError};

#[tokio::test]
async fn a_promoted_node_gets_in_as_a_manager_with_its_next_connection() {
    let ca = authority();
    let server = serve(shared(&ca, manager(1)), Leader::Here).await;
    let addr = server.addr.to_string();
    let own = shared(&ca, worker(7));
    let dialer = Dialer::member(own.clone());
    let before = dialer.connect(&addr).await.expect("connect");
    let status = call(&before, LIST_NODES).await.expect_err("a worker");
    assert_eq!(status.code(), Code::PermissionDenied);
    let mut changes = own.changes();
    own.replace(credentials(&ca, manager(7))).expect("replace");
    changes.changed().await.expect("told");
    let after = dialer.connect(&addr).await.expect("connect");
    call(&after, LIST_NODES).await.expect("a manager");
    let answer = call(&before, HEARTBEAT).await.expect("the old connection lives on");
    assert_eq!(answer.header("x-kind"), "Worker");
}

#[tokio::test]
async fn a_listener_shows_its_new_certificate_without_a_restart() {
    let ca = authority();
    let server = serve(shared(&ca, manager(1)), Leader::Here).await;
    let addr = server.addr.to_string();
    let dialer = Dialer::member(shared(&ca, worker(7)));
    dialer.connect_to(&addr, node(1)).await.expect("before");
    server.credentials.replace(credentials(&ca, manager(2))).expect("replace");
    dialer.connect_to(&addr, node(2)).await.expect("after");
}

#[tokio::test]
async fn nodes_can_connect_throughout_a_root_rotation() {
    let (old, new) = (authority(), authority());
    let crossed = old.cross_sign(new.certificate_pem(), Serial::new([6; 16])).expect("cross");
    let signer = RootCa::from_pem(new.certificate_pem(), new.key_pem())
        .expect("load")
        .with_cross_signed(crossed);
    // Trusts the old root; shows a certificate of the new one with the cross-signed intermediate.
    let between = |wanted| {
        let mut node = credentials(&signer, wanted);
        node.roots = old.bundle().clone();
        Credentials::new(node).expect("usable")
    };
    let server = serve(shared(&old, manager(1)), Leader::Here).await;
    let addr = server.addr.to_string();
    let reach = |credentials| {
        let addr = addr.clone();
        async move { Dialer::member(credentials).connect(&addr).await }
    };
    reach(between(worker(7))).await.expect("renewed first, server still old");
    server.credentials.replace(between(manager(1)).current().node().clone()).expect("renew");
    reach(shared(&old, worker(8))).await.expect("still old, server renewed");
    reach(shared(&new, worker(9))).await.expect_err("the new root alone is not trusted yet");
    server.credentials.replace_roots(new.certificate_pem()).expect("the new root");
    reach(between(worker(7))).await.expect("renewed nodes stay in");
    reach(shared(&new, worker(9))).await.expect("the new root is trusted");
    let refused = reach(shared(&old, worker(8))).await.expect_err("not renewed in time");
    assert!(matches!(refused, DialError::CertificateRefused { .. }), "{refused}");
}

#[tokio::test]
async fn rejects_roots_that_would_lock_the_node_out() {
    let own = shared(&authority(), worker(7));
    let error = own.replace_roots(authority().certificate_pem()).expect_err("not ours");
    assert!(matches!(error, ReplaceError::Check(_)), "{error}");
    assert_eq!(own.current().generation(), 0);
}

#[tokio::test]
async fn closes_a_connection_whose_root_is_no_longer_trusted() {
    let (old, new) = (authority(), authority());
    let crossed = old.cross_sign(new.certificate_pem(), Serial::new([6; 16]));
    let signer = RootCa::from_pem(new.certificate_pem(), new.key_pem()).expect("load");
    let signer = signer.with_cross_signed(crossed.expect("cross"));
    let renewed = |wanted| {
        let mut node = credentials(&signer, wanted);
        node.roots = old.bundle().clone();
        Credentials::new(node).expect("usable")
    };
    let server = serve(renewed(manager(1)), Leader::Here).await;
    let addr = server.addr.to_string();
    let dialers = [shared(&old, worker(7)), renewed(worker(8))].map(Dialer::member);
    let stale = dialers[0].connect(&addr).await.expect("connect");
    let fresh = dialers[1].connect(&addr).await.expect("connect");
    call(&stale, HEARTBEAT).await.expect("before");
    let root = new.certificate_pem();
    server.credentials.replace_roots(root).expect("the new root");
    let closed = async {
        while call(&stale, HEARTBEAT).await.is_ok() {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    };
    let limit = std::time::Duration::from_secs(60);
    tokio::time::timeout(limit, closed).await.expect("closed");
    call(&fresh, HEARTBEAT).await.expect("renewed in time");
}

#[tokio::test]
async fn a_connection_ends_when_its_node_is_removed() {
    let ca = authority();
    let server = serve(shared(&ca, manager(1)), Leader::Here).await;
    let addr = server.addr.to_string();
    let dialers = [7, 8].map(|n| Dialer::member(shared(&ca, worker(n))));
    // Use a relay for a single connection, to observe when that connection closes.
    let relay = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bind");
    let via = relay.local_addr().expect("address").to_string();
    let relayed = tokio::spawn(async move {
        let (mut node, _) = relay.accept().await.expect("accept");
        let mut manager = tokio::net::TcpStream::connect(server.addr).await.expect("connect");
        let _either_way = tokio::io::copy_bidirectional(&mut node, &mut manager).await;
    });
    let removed = dialers[0].connect(&via).await.expect("connect");
    let other = dialers[1].connect(&addr).await.expect("connect");
    call(&removed, HEARTBEAT).await.expect("before");
    server.view.set_membership(7, transport::NodeMembership::Removed);
    let limit = std::time::Duration::from_secs(60);
    tokio::time::timeout(limit, relayed).await.expect("closed").expect("relayed");
    call(&other, HEARTBEAT).await.expect("still a member");
}

//! Which nodes may renew an expired certificate.

use std::time::Duration;

use pki::csr::CheckedCsr;
use pki::expired_renewal::{ExpiredRenewalError, Proof, held_key, request};
use pki::{CertificateOrder, ChainError, Csr, NodeChain, PrivateKeyPem, RootCa, Serial};
use types::node::IssuanceState;
use types::{ClusterId, Node, NodeId, NodeRole, NodeSpec, NodeState, Timestamp};

type TestResult<T = ()> = Result<T, Box<dyn std::error::Error>>;

const GRACE: Duration = Duration::from_secs(30 * 86_400);

fn day(number: u64) -> Timestamp {
    Timestamp::from_secs(1_790_000_000 + number * 86_400)
}

/// Issues a certificate for one day, and returns it with its CSR and key.
fn issued(root: &RootCa, role: NodeRole, on: u64) -> TestResult<(NodeChain, Csr, PrivateKeyPem)> {
    let (csr, key) = Csr::generate()?;
    let order = CertificateOrder {
        csr: &CheckedCsr::parse(csr.pem().as_bytes())?,
        node_id: NodeId::MAX,
        role,
        cluster_id: ClusterId::MAX,
        now: day(on),
        validity: day(1).since(day(0)),
        serial: Serial::new([1; 16]),
    };
    Ok((NodeChain::parse(&pki::issue(root, &order)?)?, csr, key))
}

fn record(role: NodeRole, chain: &NodeChain) -> Node {
    let mut node = Node::new(NodeId::MAX, NodeSpec::default());
    (node.role, node.certificate.certificate) = (role, chain.pem().into());
    node
}

#[test]
fn a_proof_needs_a_marked_csr_with_the_same_key_and_root() -> TestResult {
    let new_root = || RootCa::generate(day(0), Serial::new([2; 16]));
    let root = new_root()?;
    let (chain, public, key) = issued(&root, NodeRole::Worker, 0)?;
    let refusal =
        |root: &RootCa, csr: &Csr| Proof::check(root.bundle(), &chain, csr.pem().as_bytes()).err();
    assert_eq!(refusal(&root, &request(&key)?), None);
    assert_eq!(refusal(&root, &public), Some(ExpiredRenewalError::NoProof));
    assert_eq!(refusal(&root, &request(&Csr::generate()?.1)?), Some(ExpiredRenewalError::NoProof));
    let foreign = ExpiredRenewalError::Chain(ChainError::UnknownAuthority);
    assert_eq!(refusal(&new_root()?, &request(&key)?), Some(foreign));
    Ok(())
}

#[test]
fn grace_period_exempts_managers_and_superseded_certificates_are_rejected() -> TestResult {
    use NodeRole::{Manager, Worker};
    let root = RootCa::generate(day(0), Serial::new([2; 16]))?;
    let (chain, _, key) = issued(&root, Manager, 5)?;
    let proof = Proof::check(root.bundle(), &chain, request(&key)?.pem().as_bytes())?;
    let on =
        |role, chain: &NodeChain, number| proof.admits(&record(role, chain), GRACE, day(number));
    assert_eq!(on(Worker, &chain, 36), Ok(()));
    assert!(matches!(on(Worker, &chain, 37), Err(ExpiredRenewalError::TooLate { .. })));
    assert_eq!(on(Manager, &chain, 999), Ok(()));
    assert_eq!(on(Manager, &issued(&root, Manager, 4)?.0, 7), Ok(()));
    assert_eq!(on(Manager, &issued(&root, Manager, 6)?.0, 7), Err(ExpiredRenewalError::Superseded));
    Ok(())
}

#[test]
fn accepts_a_node_that_lost_its_last_renewal_response() -> TestResult {
    let root = RootCa::generate(day(0), Serial::new([2; 16]))?;
    let (chain, _, key) = issued(&root, NodeRole::Worker, 5)?;
    let proof = Proof::check(root.bundle(), &chain, request(&key)?.pem().as_bytes())?;
    let renewed = |node: &Node, on| -> TestResult<Node> {
        let mut next = record(NodeRole::Worker, &issued(&root, NodeRole::Worker, on)?.0);
        next.status.state = NodeState::Down;
        next.certificate.state = IssuanceState::Issued;
        next.certificate.previous_key = held_key(&node.certificate, day(on));
        Ok(next)
    };
    let admits = |node: &Node| proof.admits(node, GRACE, day(9));
    let mut once = renewed(&record(NodeRole::Worker, &chain), 6)?;
    assert_eq!(admits(&once), Ok(()));
    assert_eq!(admits(&renewed(&once, 6)?), Ok(()), "it tried again");
    assert_eq!(admits(&renewed(&once, 7)?), Err(ExpiredRenewalError::Superseded));
    once.status.state = NodeState::Ready;
    assert_eq!(admits(&once), Err(ExpiredRenewalError::Superseded), "it is connected");
    once.status.state = NodeState::Unknown;
    assert_eq!(admits(&once), Err(ExpiredRenewalError::Undecided), "it may be");
    Ok(())
}

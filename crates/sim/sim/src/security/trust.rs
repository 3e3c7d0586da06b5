//! Real root, cross-signed and leaf certificates, and which ones each machine has in memory and on
//! disk (X5).
//!
//! Certificates end up in the log, where their bytes affect sizes and corruption, so they must be
//! the same in every run of a seed. The product's key generation is random and has no switch for
//! tests. Instead, the simulator supplies roots as an operator would, with seeded Ed25519 keys,
//! whose signatures are deterministic. All leaves use one stored request and one fixed time.
//! Generated roots and expiry are tested in `pki` and with real processes.
//!
//! Placeholders would not do, because a rotation reads issuers and verifies chains.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_state::{Draft, State};
use control::ControlError;
use control::ca::rotation::{self as steps, RootChange};
use invariants::{Verdict, Violation};
use pki::csr::CheckedCsr;
use pki::rotation::{self, Goal, Phase, Rotator, Signer, Step};
use pki::{CertificateOrder, NodeChain, RootBundle, Serial, Usage};
use policy::Subject;
use types::cluster::{JoinTokens, RootCa};
use types::node::TlsInfo;
use types::{Cluster, Entropy, Node, NodeId, NodeState, SecretBytes, Timestamp};

use crate::bugs::Bug;
use crate::script::rng::Rng;

/// When everything is signed and verified.
const NOW: Timestamp = Timestamp(1_700_000_000_000_000_000);

/// The certificate signing request that every node uses.
const REQUEST: &[u8] = include_bytes!("request.pem");

/// The PKCS#8 prefix (RFC 8410) before the 32 bytes of an Ed25519 key.
const KEY_HEAD: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// The index of a root, and the serial number of a chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Files {
    root: usize,
    chain: u64,
}

#[derive(Debug)]
struct Machine {
    memory: Files,
    disk: Files,
}

/// All roots and chains of a run, and the machines that hold them.
#[derive(Debug)]
pub(crate) struct Trust {
    bug: Option<Bug>,
    rng: Rng,
    request: CheckedCsr,
    first: RootCa,
    roots: Vec<RootBundle>,
    /// Each chain, with the root that was trusted when it was signed.
    chains: BTreeMap<u64, (NodeChain, usize)>,
    machines: BTreeMap<NodeId, Machine>,
    verified: BTreeMap<(usize, u64), bool>,
}

/// Generates a root certificate and key, such as an operator would supply.
fn new_root(rng: &mut Rng) -> Result<(Vec<u8>, SecretBytes), rcgen::Error> {
    let secret = (0..4).flat_map(|_| rng.next_u64().to_be_bytes());
    let der: Vec<u8> = KEY_HEAD.iter().copied().chain(secret).collect();
    let key = rcgen::KeyPair::try_from(der)?;
    let mut params = rcgen::CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    let name = &mut params.distinguished_name;
    name.push(rcgen::DnType::CommonName, pki::CA_NAME);
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.not_after = rcgen::date_time_ymd(2043, 1, 1);
    let certificate = params.self_signed(&key)?.pem().into_bytes();
    Ok((certificate, SecretBytes::new(key.serialize_pem().into_bytes())))
}

impl Trust {
    /// Generates the first root of a seed.
    pub(crate) fn new(seed: u64, bug: Option<Bug>) -> Self {
        let mut rng = Rng::new(seed);
        let (ca_cert, ca_key) = new_root(&mut rng).expect("a root is made");
        Self {
            bug,
            rng,
            request: CheckedCsr::parse(REQUEST).expect("the request is one"),
            first: RootCa {
                ca_cert_hash: pki::token::root_digest(&ca_cert),
                ca_cert,
                ca_key,
                ..RootCa::default()
            },
            roots: Vec::new(),
            chains: BTreeMap::new(),
            machines: BTreeMap::new(),
            verified: BTreeMap::new(),
        }
    }

    /// Gives a new cluster the first root.
    pub(crate) fn install_first_root(&self, cluster: &mut Cluster) {
        cluster.root_ca =
            RootCa { join_tokens: cluster.root_ca.join_tokens.clone(), ..self.first.clone() };
    }

    fn root_index(&mut self, root: &[u8]) -> usize {
        let known = self.roots.iter().rposition(|known| known.pem() == root);
        known.unwrap_or_else(|| {
            self.roots.push(RootBundle::parse(root).expect("X5: a root is one"));
            self.roots.len() - 1
        })
    }

    pub(crate) fn sign(
        &mut self,
        cluster_state: &State,
        serial: u64,
        subject: Subject,
        life: Duration,
    ) {
        let roots = cluster_state.cluster().map_or(&self.first, |c| &c.root_ca).clone();
        let order = CertificateOrder {
            csr: &self.request,
            node_id: subject.node_id,
            role: subject.role,
            cluster_id: subject.cluster_id,
            now: NOW,
            validity: life,
            serial: Serial::draw(&mut self.rng),
        };
        let signer = Signer::of(&roots).load().expect("X5: the signer has its key");
        let chain = pki::issue(&signer, &order).expect("X5: the signer signs");
        let chain = NodeChain::parse(&chain).expect("X5: a chain is one");
        let root = self.root_index(&roots.ca_cert);
        self.chains.insert(serial, (chain, root));
    }

    pub(crate) fn pem(&self, serial: u64) -> &str {
        self.chains[&serial].0.pem()
    }

    /// Gives a machine a certificate chain in memory. A machine's first chain comes with the root
    /// certificate, and both are also written to disk.
    pub(crate) fn hold(&mut self, node: NodeId, chain: u64) {
        let root = self.chains[&chain].1;
        let (memory, disk) = (Files { root, chain }, Files { root, chain });
        let machine = self.machines.entry(node);
        machine.or_insert(Machine { memory, disk }).memory.chain = chain;
    }

    fn accepts(&mut self, root: usize, chain: u64) -> bool {
        *self.verified.entry((root, chain)).or_insert_with(|| {
            let all = self.chains[&chain].0.certificates();
            let verified = self.roots[root].verify(&all[0], &all[1..], NOW, Usage::Server);
            verified.is_ok()
        })
    }

    // Nodes.

    /// Offers a root to a machine. Returns whether it switched to that root.
    pub(crate) fn offer_root(&mut self, node: NodeId, offered: &[u8]) -> bool {
        let (Files { root, chain }, new) = (self.machines[&node].memory, self.root_index(offered));
        let is_taken = new != root
            && !rotation::is_older_root(
                &self.chains[&chain].0,
                &self.roots[root],
                &self.roots[new],
            )
            && self.accepts(new, chain);
        if let Some(machine) = self.machines.get_mut(&node).filter(|_| is_taken) {
            machine.memory.root = new;
        }
        is_taken
    }

    /// Writes a machine's credentials to disk. Returns whether they had changed.
    pub(crate) fn store(&mut self, node: NodeId) -> bool {
        let machine = self.machines.get_mut(&node);
        machine.is_some_and(|m| std::mem::replace(&mut m.disk, m.memory) != m.memory)
    }

    /// Reloads a machine's credentials from disk.
    pub(crate) fn forget(&mut self, node: NodeId) {
        if let Some(machine) = self.machines.get_mut(&node) {
            machine.memory = machine.disk;
        }
    }

    /// Returns the TLS information that a machine reports.
    pub(crate) fn report(&self, node: NodeId) -> Option<TlsInfo> {
        let machine = self.machines.get(&node)?;
        let Files { root, chain } = match self.bug {
            Some(Bug::ReportUnstored) => machine.memory,
            _ => machine.disk,
        };
        self.chains[&chain].0.tls_info(&self.roots[root]).ok()
    }

    // Leaders.

    /// Rotates to a new root, or with `back` to the currently trusted one.
    ///
    /// # Errors
    /// If the control API refuses.
    pub(crate) fn rotate(&mut self, draft: &mut Draft, back: bool) -> Result<(), ControlError> {
        let Some(cluster) = draft.state().cluster().cloned() else {
            return Ok(());
        };
        let (mut old, mut settings) = (cluster.root_ca.clone(), cluster.spec.ca.clone());
        (settings.signing_ca_cert, settings.signing_ca_key) = if back {
            (old.ca_cert.clone(), SecretBytes::default())
        } else {
            new_root(&mut self.rng).expect("a root is made")
        };
        let roots = match steps::requested_change(draft.state(), &cluster, &mut settings, NOW)? {
            RootChange::Roots(roots) => roots,
            RootChange::Fresh => unreachable!("a root is given"),
            RootChange::Successor(root, key) => {
                let trusted = Signer::trusted(&old).load();
                let serial = Serial::draw(&mut self.rng);
                let bridge = trusted.and_then(|trusted| trusted.cross_sign(&root, serial));
                if self.bug == Some(Bug::OneBridge) {
                    old.root_rotation = None;
                }
                rotation::begin(&old, root, key, &bridge.expect("X5: a bridge is signed"))
            }
        };
        steps::install(draft, &cluster, roots).map(drop)
    }

    /// Drafts the next step of a rotation from the committed state. Returns the phase that it ends.
    pub(crate) fn lead(
        &mut self,
        (rotator, cluster_state): (&mut Rotator, &State),
        draft: &mut Draft,
        now: Timestamp,
    ) -> Result<Option<Phase>, ControlError> {
        let Some(cluster) = cluster_state.cluster() else {
            return Ok(None);
        };
        let ignores = self.bug == Some(Bug::RotatePastAbsent);
        let counts = |node: &&Node| !ignores || node.status.state == NodeState::Ready;
        let nodes = cluster_state.nodes().iter().map(AsRef::as_ref).filter(counts);
        match rotator.step(&cluster.root_ca, nodes, now) {
            Step::Wait => Ok(None),
            Step::RequestRenewal(nodes) => steps::request_renewal(draft, &nodes).map(|()| None),
            Step::Advance if ignores || self.bug == Some(Bug::NeverSettle) => {
                self.advance_wrongly(draft, cluster).map(|()| None)
            }
            Step::Advance => steps::advance(draft, &mut self.rng),
        }
    }

    /// Plants a bug: ends a phase unchecked, or skips the next one.
    fn advance_wrongly(&self, draft: &mut Draft, cluster: &Cluster) -> Result<(), ControlError> {
        let (mut next, tokens) = (cluster.clone(), &cluster.root_ca.join_tokens);
        next.root_ca = rotation::advance(&cluster.root_ca, |_| JoinTokens::clone(tokens));
        if self.bug == Some(Bug::NeverSettle) {
            next.root_ca.root_rotation = None;
        }
        control::crud::update(draft, next, State::clusters).map(drop)
    }

    // Invariants.

    /// X5: all nodes accept each other's certificates, also after either restarts.
    pub(crate) fn check(
        &mut self,
        cluster_state: &State,
        is_there: impl Fn(NodeId) -> bool,
    ) -> Verdict {
        let counts = |node: NodeId| cluster_state.nodes().contains(node) && is_there(node);
        let machines = self.machines.iter().filter(|(node, _)| counts(**node));
        let files = machines.flat_map(|(node, m)| [(*node, m.memory), (*node, m.disk)]);
        let roots: BTreeMap<_, _> = files.clone().map(|(node, f)| (f.root, node)).collect();
        let chains: BTreeSet<_> = files.map(|(node, f)| (f.chain, node)).collect();
        for (root, truster) in roots {
            if let Some((_, node)) = chains.iter().find(|c| !self.accepts(root, c.0)) {
                let text = format!("node {truster} refuses what node {node} shows");
                return Err(Violation::new("X5", text));
            }
        }
        Ok(())
    }

    /// X5: after convergence, a rotation has ended or waits only for lost nodes, and all other
    /// nodes have stored the cluster's root.
    pub(crate) fn at_rest(
        &self,
        cluster_state: &State,
        is_there: impl Fn(NodeId) -> bool,
    ) -> Verdict {
        let Some(roots) = cluster_state.cluster().map(|c| &c.root_ca) else {
            return Ok(());
        };
        let goal = Goal::of(roots);
        let lacks = |node: &Node| goal.as_ref().is_some_and(|g| g.blocker(node).is_some());
        let trusts = |node| self.roots[self.machines[&node].disk.root].pem() == roots.ca_cert;
        let mut there = cluster_state.nodes().iter().filter(|node| is_there(node.id));
        let text = match there.find(|node| lacks(node) || !trusts(node.id)) {
            Some(node) => format!("node {} has not followed the root", node.id),
            None if goal.is_none() || cluster_state.nodes().iter().any(|n| lacks(n)) => {
                return Ok(());
            }
            None => "a rotation does not end".to_owned(),
        };
        Err(Violation::new("X5", text))
    }
}

//! Real roots, bridges and leaves, and which of them each machine has in memory and on its disk
//! (X5).
//!
//! Roots have Ed25519 keys that follow from the seed and sign without chance, and all leaves are
//! for one key that nobody has. So a seed gives the same bytes in every run: they go into the log,
//! whose sizes and damage would otherwise steer the history. All are valid at one fixed moment.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use control::ControlError;
use control::rotation::{self as steps, Wish};
use invariants::{Verdict, Violation};
use pki::csr::CheckedCsr;
use pki::rotation::{self, Goal, Phase, Rotator, Signer, Step};
use pki::{CertificateOrder, NodeChain, RootBundle, Serial, Usage};
use policy::Subject;
use sim_bugs::Bug;
use sim_script::Rng;
use store::{Draft, State};
use types::cluster::{JoinTokens, RootCa};
use types::node::TlsInfo;
use types::{Cluster, Entropy, Node, NodeId, NodeState, SecretBytes, Timestamp};

/// When everything is signed and verified.
const NOW: Timestamp = Timestamp(1_700_000_000_000_000_000);

/// What every node asks for.
const REQUEST: &[u8] = include_bytes!("request.pem");

/// An Ed25519 key as PKCS#8 (RFC 8410), up to its 32 bytes.
const KEY_HEAD: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// A root by its place among all, and a chain by its serial number.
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

/// Every root and chain of a run, and who has which.
#[derive(Debug)]
pub struct Trust {
    bug: Option<Bug>,
    rng: Rng,
    request: CheckedCsr,
    first: RootCa,
    roots: Vec<RootBundle>,
    /// Each with the root that nodes were to trust when it was signed.
    chains: BTreeMap<u64, (NodeChain, usize)>,
    machines: BTreeMap<NodeId, Machine>,
    verified: BTreeMap<(usize, u64), bool>,
}

/// A root and its key, as an operator brings them.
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
    Ok((
        certificate,
        SecretBytes::new(key.serialize_pem().into_bytes()),
    ))
}

impl Trust {
    /// The first root of a seed, which nobody has yet.
    pub fn new(seed: u64, bug: Option<Bug>) -> Self {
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
    pub fn found(&self, cluster: &mut Cluster) {
        cluster.root_ca = RootCa {
            join_tokens: cluster.root_ca.join_tokens.clone(),
            ..self.first.clone()
        };
    }

    fn place(&mut self, root: &[u8]) -> usize {
        let known = self.roots.iter().rposition(|known| known.pem() == root);
        known.unwrap_or_else(|| {
            self.roots
                .push(RootBundle::parse(root).expect("X5: a root is one"));
            self.roots.len() - 1
        })
    }

    pub(crate) fn sign(&mut self, tables: &State, serial: u64, subject: Subject, life: Duration) {
        let roots = tables.cluster().map_or(&self.first, |c| &c.root_ca).clone();
        let order = CertificateOrder {
            csr: &self.request,
            node_id: subject.node_id,
            role: subject.role,
            cluster_id: subject.cluster_id,
            now: NOW,
            validity: life,
            serial: Serial::draw(&mut self.rng),
        };
        let signer = Signer::of(&roots)
            .load()
            .expect("X5: the signer has its key");
        let chain = pki::issue(&signer, &order).expect("X5: the signer signs");
        let chain = NodeChain::parse(&chain).expect("X5: a chain is one");
        let root = self.place(&roots.ca_cert);
        self.chains.insert(serial, (chain, root));
    }

    pub(crate) fn pem(&self, serial: u64) -> &str {
        self.chains[&serial].0.pem()
    }

    /// A machine is given a chain. With its first it gets the root, and stores both.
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

    // What machines do.

    /// A machine is told which root to trust. Returns whether it trusts another one now.
    pub fn hear(&mut self, node: NodeId, offered: &[u8]) -> bool {
        let (Files { root, chain }, new) = (self.machines[&node].memory, self.place(offered));
        let is_taken = new != root
            && !rotation::is_step_back(&self.chains[&chain].0, &self.roots[root], &self.roots[new])
            && self.accepts(new, chain);
        if let Some(machine) = self.machines.get_mut(&node).filter(|_| is_taken) {
            machine.memory.root = new;
        }
        is_taken
    }

    /// A machine stores what it has. Returns whether that was anything.
    pub fn store(&mut self, node: NodeId) -> bool {
        let machine = self.machines.get_mut(&node);
        machine.is_some_and(|m| std::mem::replace(&mut m.disk, m.memory) != m.memory)
    }

    /// The process of a machine ends.
    pub fn forget(&mut self, node: NodeId) {
        if let Some(machine) = self.machines.get_mut(&node) {
            machine.memory = machine.disk;
        }
    }

    /// What a machine says that it has.
    pub fn report(&self, node: NodeId) -> Option<TlsInfo> {
        let machine = self.machines.get(&node)?;
        let Files { root, chain } = match self.bug {
            Some(Bug::ReportUnstored) => machine.memory,
            _ => machine.disk,
        };
        self.chains[&chain].0.tls_info(&self.roots[root]).ok()
    }

    // What leaders do.

    /// An operator gives the cluster a new root, or with `back` the one that it trusts.
    ///
    /// # Errors
    /// If the control API refuses.
    pub fn rotate(&mut self, draft: &mut Draft, back: bool) -> Result<(), ControlError> {
        let Some(cluster) = draft.state().cluster().cloned() else {
            return Ok(());
        };
        let (mut old, mut settings) = (cluster.root_ca.clone(), cluster.spec.ca.clone());
        (settings.signing_ca_cert, settings.signing_ca_key) = match back {
            true => (old.ca_cert.clone(), SecretBytes::default()),
            false => new_root(&mut self.rng).expect("a root is made"),
        };
        let roots = match steps::wish(draft.state(), &cluster, &mut settings, NOW)? {
            Wish::Roots(roots) => roots,
            Wish::Fresh => unreachable!("a root is given"),
            Wish::Successor(root, key) => {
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

    /// A leader with these committed tables drafts the next step of a rotation. Returns the phase
    /// that it ends.
    ///
    /// # Errors
    /// If the tables refuse it.
    pub fn lead(
        &mut self,
        (rotator, tables): (&mut Rotator, &State),
        draft: &mut Draft,
        now: Timestamp,
    ) -> Result<Option<Phase>, ControlError> {
        let Some(cluster) = tables.cluster() else {
            return Ok(None);
        };
        let ignores = self.bug == Some(Bug::RotatePastAbsent);
        let counts = |node: &&Node| !ignores || node.status.state == NodeState::Ready;
        let nodes = tables.nodes().iter().map(AsRef::as_ref).filter(counts);
        match rotator.step(&cluster.root_ca, nodes, now) {
            Step::Wait => Ok(None),
            Step::Ask(nodes) => steps::ask(draft, &nodes).map(|()| None),
            Step::Advance if ignores || self.bug == Some(Bug::NeverSettle) => {
                self.advance_wrongly(draft, cluster).map(|()| None)
            }
            Step::Advance => steps::advance(draft, &mut self.rng),
        }
    }

    /// Plants a bug: a phase ends unchecked, or takes the next one with it.
    fn advance_wrongly(&self, draft: &mut Draft, cluster: &Cluster) -> Result<(), ControlError> {
        let (mut next, tokens) = (cluster.clone(), &cluster.root_ca.join_tokens);
        next.root_ca = rotation::advance(&cluster.root_ca, |_| JoinTokens::clone(tokens));
        if self.bug == Some(Bug::NeverSettle) {
            next.root_ca.root_rotation = None;
        }
        control::crud::update(draft, next, State::clusters).map(drop)
    }

    // What must hold.

    /// X5: each node of these tables accepts what each shows, also after a restart of either.
    ///
    /// # Errors
    /// The first two that refuse each other.
    pub fn check(&mut self, tables: &State, is_there: impl Fn(NodeId) -> bool) -> Verdict {
        let counts = |node: NodeId| tables.nodes().contains(node) && is_there(node);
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

    /// X5: in a cluster at rest a rotation has ended, or waits only for nodes that are gone, and
    /// the others have the cluster's root on their disks.
    ///
    /// # Errors
    /// What is left to do.
    pub fn at_rest(&self, tables: &State, is_there: impl Fn(NodeId) -> bool) -> Verdict {
        let Some(roots) = tables.cluster().map(|c| &c.root_ca) else {
            return Ok(());
        };
        let goal = Goal::of(roots);
        let lacks = |node: &Node| goal.as_ref().is_some_and(|g| g.lack(node).is_some());
        let trusts = |node| self.roots[self.machines[&node].disk.root].pem() == roots.ca_cert;
        let mut there = tables.nodes().iter().filter(|node| is_there(node.id));
        let text = match there.find(|node| lacks(node) || !trusts(node.id)) {
            Some(node) => format!("node {} has not followed the root", node.id),
            None if goal.is_none() || tables.nodes().iter().any(|n| lacks(n)) => return Ok(()),
            None => "a rotation does not end".to_owned(),
        };
        Err(Violation::new("X5", text))
    }
}

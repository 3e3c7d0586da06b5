//! Simulates root rotations with real certificates. Nodes go down, lose responses and fail to
//! write; leaders change; the operator reverts. After every step, all nodes must accept each
//! other's certificates, even after a restart. Once the faults stop, the rotation must finish.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use pki::csr::CheckedCsr;
use pki::external::Issuer;
use pki::rotation::{self, Phase, Rotator, Signer, Step};
use pki::{CertificateOrder, Csr, NodeChain, RootBundle, RootCa, Serial, Usage};
use types::cluster::{JoinTokens, RootCa as Roots};
use types::entropy::SeededEntropy;
use types::node::{IssuanceState, NodeDescription, TlsInfo};
use types::{ClusterId, Entropy, Node, NodeId, NodeRole, NodeSpec, SecretBytes, Timestamp};

const START: Timestamp = Timestamp(1_790_000_000_000_000_000);
const SEEDS: u64 = 12;
const STEPS: usize = 2_000;
const NODES_MAX: usize = 5;

type TestResult<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// Planted bugs that the simulation must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    /// The leader does not wait for nodes that are down.
    IgnoresAbsent,
    /// The rotation ends when trust changes, as in SwarmKit.
    NeverSettles,
    /// A second rotation drops the intermediate of the first.
    OneIntermediate,
    /// A certificate that was signed before a step of the rotation is still stored after that step.
    KeepsLateSignature,
    /// A node takes the root that a deposed leader offers.
    TrustsOldRoot,
    /// A node reports certificates that it failed to store.
    ReportsUnstored,
}

/// Root and chain of a node, PEM.
#[derive(Clone)]
struct Files {
    root: Vec<u8>,
    chain: String,
}

/// A chain that is signed but not yet stored, with the roots at the time of signing.
struct SignedChain(Roots, String);

struct Machine {
    record: Node,
    memory: Files,
    disk: Files,
    is_up: bool,
    is_full: bool,
    renewal: Option<SignedChain>,
    report: Option<TlsInfo>,
}

struct World {
    bug: Option<Bug>,
    entropy: SeededEntropy,
    now: Timestamp,
    csr: CheckedCsr,
    roots: Roots,
    /// The previously trusted root.
    former: Vec<u8>,
    /// The new root and key of an abandoned rotation.
    abandoned: Option<(Vec<u8>, SecretBytes)>,
    rotator: Rotator,
    machines: Vec<Machine>,
    joiner: Option<SignedChain>,
    accepted: BTreeMap<(Vec<u8>, String), bool>,
    switches: usize,
}

fn new_root(entropy: &mut SeededEntropy) -> TestResult<(Vec<u8>, SecretBytes)> {
    let root = RootCa::generate(START, Serial::draw(entropy))?;
    let key = SecretBytes::new(root.key_pem().expose().as_bytes());
    Ok((root.certificate_pem().to_vec(), key))
}

impl World {
    fn new(seed: u64, bug: Option<Bug>) -> TestResult<Self> {
        let mut entropy = SeededEntropy::new(seed);
        let (ca_cert, ca_key) = new_root(&mut entropy)?;
        let mut world = Self {
            bug,
            entropy,
            now: START,
            csr: CheckedCsr::parse(Csr::generate()?.0.pem().as_bytes())?,
            former: ca_cert.clone(),
            roots: Roots { ca_cert, ca_key, ..Roots::default() },
            abandoned: None,
            rotator: Rotator::default(),
            machines: Vec::new(),
            joiner: None,
            accepted: BTreeMap::new(),
            switches: 0,
        };
        while world.machines.len() < 3 {
            world.join()?;
        }
        Ok(world)
    }

    fn one_in(&mut self, chances: u64) -> bool {
        self.entropy.below(chances) == 0
    }

    fn sign(&mut self) -> TestResult<SignedChain> {
        let order = CertificateOrder {
            csr: &self.csr,
            node_id: NodeId::MAX,
            role: NodeRole::Manager,
            cluster_id: ClusterId::MAX,
            now: START,
            validity: Duration::from_secs(86_400),
            serial: Serial::draw(&mut self.entropy),
        };
        let chain = pki::issue(&Signer::of(&self.roots).load()?, &order)?;
        Ok(SignedChain(self.roots.clone(), chain))
    }

    fn may_store(&self, signed: &SignedChain) -> bool {
        rotation::has_same_signer(&signed.0, &self.roots)
            || self.bug == Some(Bug::KeepsLateSignature)
    }

    /// Performs half of a join: either signing the certificate or storing the node.
    fn join(&mut self) -> TestResult {
        match self.joiner.take() {
            None => self.joiner = Some(self.sign()?),
            Some(signed) if self.may_store(&signed) && self.machines.len() < NODES_MAX => {
                let mut record = Node::new(NodeId::random(&mut self.entropy), NodeSpec::default());
                record.certificate.certificate = signed.1.clone().into_bytes();
                let files = Files { root: signed.0.ca_cert, chain: signed.1 };
                self.machines.push(Machine {
                    record,
                    memory: files.clone(),
                    disk: files,
                    is_up: true,
                    is_full: false,
                    renewal: None,
                    report: None,
                });
            }
            Some(_) => {}
        }
        Ok(())
    }

    fn operate(&mut self) -> TestResult {
        let signer = Signer::of(&self.roots);
        let goal = (signer.certificate.to_vec(), signer.key.clone());
        let is_open = rotation::phase(&self.roots) == Some(Phase::Reissue);
        let earlier = std::mem::replace(&mut self.abandoned, is_open.then_some(goal));
        if is_open && self.one_in(2) {
            self.roots = rotation::revert(&self.roots);
            return Ok(());
        }
        let is_unused = |(root, _): &(Vec<u8>, _)| {
            let is_used =
                |root: Issuer| self.machines.iter().any(|m| rotation::reports(&m.record, &root));
            Issuer::of(root).is_ok_and(|root| !is_used(root))
        };
        let (root, key) = match earlier.filter(is_unused) {
            Some(again) => again,
            None => new_root(&mut self.entropy)?,
        };
        let trusted = Signer::trusted(&self.roots).load()?;
        let intermediate = trusted.cross_sign(&root, Serial::draw(&mut self.entropy))?;
        if self.bug == Some(Bug::OneIntermediate) {
            self.roots.root_rotation = None;
        }
        self.roots = rotation::begin(&self.roots, root, key, &intermediate);
        Ok(())
    }

    fn lead(&mut self) {
        let counts = |m: &&Machine| m.is_up || self.bug != Some(Bug::IgnoresAbsent);
        let nodes = self.machines.iter().filter(counts).map(|m| &m.record);
        match self.rotator.step(&self.roots, nodes, self.now) {
            Step::Wait => {}
            Step::RequestRenewal(ids) => {
                for machine in self.machines.iter_mut().filter(|m| ids.contains(&m.record.id)) {
                    machine.record.certificate.state = IssuanceState::Rotate;
                }
            }
            Step::Advance => {
                if rotation::phase(&self.roots) == Some(Phase::Reissue) {
                    self.former = self.roots.ca_cert.clone();
                    self.switches += 1;
                }
                self.roots = rotation::advance(&self.roots, |_| JoinTokens::default());
                if self.bug == Some(Bug::NeverSettles) {
                    self.roots.root_rotation = None;
                }
            }
        }
    }

    /// Performs half of a renewal. Nodes also renew on their own schedule.
    fn renew(&mut self, at: usize, is_calm: bool) -> TestResult {
        let is_asked = self.machines[at].record.certificate.state == IssuanceState::Rotate;
        let Some(signed) = self.machines[at].renewal.take() else {
            if is_asked || (!is_calm && self.one_in(12)) {
                self.machines[at].renewal = Some(self.sign()?);
            }
            return Ok(());
        };
        if self.may_store(&signed) {
            let is_lost = !is_calm && self.one_in(6);
            let machine = &mut self.machines[at];
            machine.record.certificate.state = IssuanceState::Issued;
            machine.record.certificate.certificate = signed.1.clone().into_bytes();
            if !is_lost {
                // A new certificate begins a new session.
                (machine.memory.chain, machine.report) = (signed.1, None);
            }
        }
        Ok(())
    }

    fn offer_root(&mut self, at: usize, root: Vec<u8>) -> TestResult {
        let Files { root: trusted, chain } = self.machines[at].memory.clone();
        if trusted == root || !self.accepts(&root, &chain)? {
            return Ok(());
        }
        let (trusted, offered) = (RootBundle::parse(&trusted)?, RootBundle::parse(&root)?);
        let is_stale = rotation::is_older_root(&NodeChain::parse(&chain)?, &trusted, &offered);
        if !is_stale || self.bug == Some(Bug::TrustsOldRoot) {
            self.machines[at].memory.root = root;
        }
        Ok(())
    }

    /// Performs half of a report: either the node sends it or the leader stores it.
    fn report(&mut self, at: usize) -> TestResult {
        let machine = &mut self.machines[at];
        if let Some(report) = machine.report.take() {
            let tls_info = Some(report);
            let description = NodeDescription { tls_info, ..NodeDescription::default() };
            machine.record.description = Some(Arc::new(description));
            return Ok(());
        }
        let files = match self.bug {
            Some(Bug::ReportsUnstored) => &machine.memory,
            _ => &machine.disk,
        };
        let roots = RootBundle::parse(&files.root)?;
        machine.report = Some(NodeChain::parse(&files.chain)?.tls_info(&roots)?);
        Ok(())
    }

    fn fault(&mut self, at: usize) -> TestResult {
        let (kind, machine) = (self.entropy.below(100), &mut self.machines[at]);
        match kind {
            0..5 => (machine.is_up, machine.renewal) = (false, None),
            5..8 => machine.is_full = true,
            8..20 => machine.is_full = false,
            20..35 if !machine.is_up => {
                (machine.is_up, machine.memory) = (true, machine.disk.clone())
            }
            35..60 if machine.is_up => self.offer_root(at, self.former.clone())?,
            60..65 => self.rotator = Rotator::default(),
            65..67 => self.join()?,
            67..70 => self.operate()?,
            70..90 if self.roots.root_rotation.is_none() => self.operate()?,
            _ => {}
        }
        Ok(())
    }

    fn step(&mut self, is_calm: bool) -> TestResult {
        self.now = self.now.plus(Duration::from_secs(1));
        let at = self.entropy.below(self.machines.len() as u64) as usize;
        match self.entropy.below(8) {
            0 => self.lead(),
            1 | 2 if !is_calm => self.fault(at)?,
            _ if !self.machines[at].is_up => {}
            3 | 4 => self.renew(at, is_calm)?,
            5 => self.offer_root(at, self.roots.ca_cert.clone())?,
            _ => self.report(at)?,
        }
        let machine = &mut self.machines[at];
        if machine.is_up && !machine.is_full {
            machine.disk = machine.memory.clone();
        }
        self.check()
    }

    fn accepts(&mut self, root: &[u8], chain: &str) -> TestResult<bool> {
        let key = (root.to_vec(), chain.to_owned());
        if let Some(known) = self.accepted.get(&key) {
            return Ok(*known);
        }
        let chain = NodeChain::parse(chain)?;
        let (leaf, intermediates) = chain.certificates().split_first().ok_or("no leaf")?;
        assert!(intermediates.len() <= 2, "chains must not grow");
        let is_good =
            RootBundle::parse(root)?.verify(leaf, intermediates, START, Usage::Server).is_ok();
        self.accepted.insert(key, is_good);
        Ok(is_good)
    }

    fn check(&mut self) -> TestResult {
        let all = || self.machines.iter().flat_map(|m| [&m.memory, &m.disk]);
        let roots: BTreeSet<_> = all().map(|files| files.root.clone()).collect();
        let chains: BTreeSet<_> = all().map(|files| files.chain.clone()).collect();
        for (root, chain) in roots.iter().flat_map(|r| chains.iter().map(move |c| (r, c))) {
            if !self.accepts(root, chain)? {
                return Err(REFUSES.into());
            }
        }
        Ok(())
    }
}

const REFUSES: &str = "a node refuses what another one shows";

/// Runs the simulation for a seed, and returns how often the trusted root changed.
fn play(seed: u64, bug: Option<Bug>) -> TestResult<usize> {
    let mut world = World::new(seed, bug)?;
    (0..STEPS).try_for_each(|_| world.step(false))?;
    finish_without_faults(world)
}

/// Clears all faults, and runs the simulation until the rotation has ended.
fn finish_without_faults(mut world: World) -> TestResult<usize> {
    for machine in &mut world.machines {
        (machine.is_up, machine.is_full, machine.memory) = (true, false, machine.disk.clone());
    }
    for _ in 0..STEPS {
        if world.roots.root_rotation.is_none() {
            let trusts = |m: &Machine| m.disk.root == world.roots.ca_cert;
            return if world.machines.iter().all(trusts) {
                Ok(world.switches)
            } else {
                Err("a node is left with an old root".into())
            };
        }
        world.step(true)?;
    }
    Err("the rotation does not end".into())
}

#[test]
fn every_node_accepts_every_other_at_every_step_and_rotations_end() {
    let play = |seed| play(seed, None).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    let switches: usize = (0..SEEDS).map(play).sum();
    assert!(switches as u64 >= 2 * SEEDS, "only {switches} rotations got anywhere");
}

#[test]
fn every_planted_bug_is_found() {
    use Bug::*;
    for bug in [
        IgnoresAbsent,
        NeverSettles,
        OneIntermediate,
        KeepsLateSignature,
        TrustsOldRoot,
        ReportsUnstored,
    ] {
        let finds =
            |seed: &u64| play(*seed, Some(bug)).is_err_and(|why| why.to_string() == REFUSES);
        let seed = (0..SEEDS * 4).find(finds);
        eprintln!("{bug:?}: seed {seed:?}");
        assert!(seed.is_some(), "{bug:?} goes unnoticed");
    }
}

#[test]
fn a_rotation_that_is_restored_from_a_backup_ends_although_the_nodes_are_ahead() -> TestResult {
    let mut world = World::new(0, None)?;
    world.operate()?;
    let backup = world.roots.clone();
    while world.roots.root_rotation.is_some() {
        world.step(true)?;
    }
    world.roots = backup;
    assert_eq!(finish_without_faults(world)?, 2);
    Ok(())
}

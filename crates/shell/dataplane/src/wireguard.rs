//! The WireGuard interface of this node, which carries encrypted networks and replicated volumes.
//!
//! The interface is the only link of a network namespace of its own, and the VXLAN devices of
//! encrypted networks have their sockets there. So they cannot send or receive cleartext, whatever
//! happens to the interface, the routes or the firewall of the machine.
//!
//! [`maintain`] configures the interface and reports its public key, and [`probe_peers`] finds out
//! which peers answer. [`search`] tries the other addresses of those that do not. To rotate its
//! key, a node first reports the next one, and switches to it once the managers have published it
//! to the peers. See `design/networks.md`.

mod device;
mod keys;
mod peers;
mod search;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use overlay::{Encryption, KeyStep, NodeNetworks, Peer};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use types::NodeId;
use types::data_path::{TrafficEncryption, TunnelReport};

pub(crate) use self::device::remove_all;
pub use self::device::{USERSPACE_LAUNCHER, check_wireguard, run_userspace_wireguard};
use self::keys::KeyPair;
use self::peers::{Configured, Endpoints, Handshakes};
use self::search::{Observation, Searches};
use crate::changes::ChangeWatch;
use crate::namespace::{CommandError, on_own_thread, wireguard_namespace};
use crate::probe::Prober;
use crate::problems::{Problems, Topic};
use crate::replication_link;
use crate::silence::Silence;

/// How often the interface is reconciled, unless it is seen to work and the host has not changed.
const CHECK_PERIOD: Duration = Duration::from_secs(5);

/// How long a node keeps using its old key after the new one is published. The delay lets the peers
/// install the new key first, and keeps this node's handshakes from colliding with theirs.
const SWITCH_DELAY: Duration = Duration::from_millis(250);

/// How long a node waits for the handshakes with its new key before it repeats them. WireGuard
/// itself waits five seconds, after which a replicated volume gives up on its peer.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);

/// Pause between two rounds of probes.
const PROBE_PAUSE: Duration = Duration::from_secs(2);

type DesiredState = watch::Receiver<Option<NodeNetworks>>;

/// The status of the interface, shared with the plane.
#[derive(Debug)]
pub(crate) struct Status {
    report: watch::Sender<Option<TunnelReport>>,
    /// Whether the first check has run. Before it, an earlier process's interface may be in use.
    is_known: AtomicBool,
    can_encrypt: AtomicBool,
    /// Whether the kernel had WireGuard when the plane started.
    pub(crate) is_in_kernel: bool,
    /// Addresses at which this node has reached other nodes by other means.
    proven_addresses: watch::Sender<BTreeMap<NodeId, IpAddr>>,
}

impl Status {
    pub(crate) async fn new() -> Arc<Self> {
        let in_kernel = on_own_thread(|| Ok(device::is_in_kernel())).await;
        Arc::new(Self {
            is_in_kernel: in_kernel.unwrap_or(false),
            report: watch::Sender::new(None),
            is_known: AtomicBool::new(false),
            can_encrypt: on_own_thread(check_wireguard).await.is_ok().into(),
            proven_addresses: watch::Sender::default(),
        })
    }

    pub(crate) fn set_proven_addresses(&self, addresses: BTreeMap<NodeId, IpAddr>) {
        self.proven_addresses.send_replace(addresses);
    }

    pub(crate) fn report(&self) -> Option<watch::Receiver<Option<TunnelReport>>> {
        let is_known = self.is_known.load(Ordering::Acquire);
        is_known.then(|| self.report.subscribe())
    }

    pub(crate) fn can_encrypt(&self) -> bool {
        self.can_encrypt.load(Ordering::Relaxed)
    }

    fn publish(&self, report: Option<TunnelReport>) {
        self.report.send_if_modified(|known| std::mem::replace(known, report.clone()) != report);
        self.is_known.store(true, Ordering::Release);
    }
}

/// Maintains the interface and probes its peers until cancelled.
pub(crate) async fn run(
    desired: DesiredState,
    status: Arc<Status>,
    problems: Problems,
    silence: Silence,
    stop: CancellationToken,
) {
    let (answers, answering) = watch::channel(Vec::new());
    tokio::join!(
        maintain(desired.clone(), answering, &status, &problems, &silence, &stop),
        stop.run_until_cancelled(probe_peers(desired, answers, &problems, &silence)),
    );
}

/// The part of the network state that concerns the interface.
#[derive(PartialEq)]
struct DesiredInterface {
    node: NodeId,
    /// `None` if this node needs no interface.
    encryption: Option<Encryption>,
}

impl DesiredInterface {
    /// Whether there are live peers, and all of them answer. The kernel announces no changes of
    /// WireGuard's configuration, but an answer proves the interface, its key and its address.
    fn is_proven_by(&self, answering: &[NodeId]) -> bool {
        let peers = self.encryption.iter().flat_map(|encryption| &encryption.peers);
        let live: Vec<NodeId> = peers
            .filter(|(node, peer)| **node != self.node && peer.is_up)
            .map(|(node, _)| *node)
            .collect();
        !live.is_empty() && live.iter().all(|node| answering.contains(node))
    }
}

/// Returns the desired state, or `None` before the first update from the managers.
fn desired_interface(desired: &mut DesiredState) -> Option<DesiredInterface> {
    desired.borrow_and_update().as_ref().map(|attached| DesiredInterface {
        node: attached.node,
        encryption: attached.encryption.clone(),
    })
}

/// Reconciles the interface periodically, and whenever its inputs change.
async fn maintain(
    mut desired: DesiredState,
    mut answering: watch::Receiver<Vec<NodeId>>,
    status: &Status,
    problems: &Problems,
    silence: &Silence,
    stop: &CancellationToken,
) {
    let mut interface = Interface::default();
    let mut host_changes = ChangeWatch::routing();
    loop {
        let applied = desired_interface(&mut desired);
        let answered = answering.borrow_and_update().clone();
        let is_proven = applied.as_ref().is_some_and(|wanted| wanted.is_proven_by(&answered));
        if let Some(wanted) = &applied {
            let findings = Findings {
                answering: answered,
                silent: silence.encrypted(),
                proven_addresses: status.proven_addresses.borrow().clone(),
            };
            interface.reconcile(wanted, findings, status, problems).await;
        }

        let pause = if interface.key_switch.is_some() { HANDSHAKE_TIMEOUT } else { CHECK_PERIOD };
        let mut next_check = Instant::now() + pause;
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = sleep_until(next_check) => {
                    let works = is_proven && interface.is_settled;
                    if host_changes.is_check_due() || !works {
                        break;
                    }
                    next_check = Instant::now() + CHECK_PERIOD;
                }
                Ok(()) = answering.changed() => break,
                Ok(()) = desired.changed() => {
                    if desired_interface(&mut desired) != applied {
                        break;
                    }
                }
            }
        }
    }
}

/// What this node has found out about its peers.
struct Findings {
    /// The peers that have answered their last probe.
    answering: Vec<NodeId>,
    /// The peers that have missed several probes in a row.
    silent: BTreeSet<NodeId>,
    proven_addresses: BTreeMap<NodeId, IpAddr>,
}

/// What this process remembers of the interface. Private keys are only here and in the interface.
#[derive(Default)]
struct Interface {
    /// The current key, which is kept to recreate the interface if `wireguard-go` dies.
    key: Option<KeyPair>,
    next_key: Option<KeyPair>,
    endpoints: Endpoints,
    searches: Searches,
    /// The last change of the key, until the handshakes after it are checked.
    key_switch: Option<KeySwitch>,
    is_removed: bool,
    /// Whether the last pass has succeeded, and has left nothing for the next one.
    is_settled: bool,
}

struct KeySwitch {
    time: Instant,
    earlier_handshakes: Handshakes,
}

impl Interface {
    /// Configures or removes the interface, and publishes the outcome.
    async fn reconcile(
        &mut self,
        wanted: &DesiredInterface,
        findings: Findings,
        status: &Status,
        problems: &Problems,
    ) {
        if let Some(encryption) = &wanted.encryption {
            let report = self.apply(wanted.node, encryption, findings).await;
            self.is_settled =
                self.key_switch.is_none() && report.as_ref().is_ok_and(|report| !report.is_pending);
            status.can_encrypt.store(report.is_ok(), Ordering::Relaxed);
            let problem =
                report.as_ref().err().map(|error| format!("cannot encrypt traffic: {error}"));
            problems.set(Topic::WireGuard, problem);
            if let Ok(report) = report {
                status.publish(Some(report));
            }
            return;
        }

        // A restored cluster state may not know yet that this node replicates a volume.
        if !self.is_removed && replication_link::exists().await {
            status.publish(self.keep().await);
            return;
        }

        self.remove().await;
        problems.set(Topic::WireGuard, None);
        status.publish(None);

        // The operator may have installed WireGuard in the meantime.
        if !status.can_encrypt() && device::has_tools() {
            let is_installed = on_own_thread(check_wireguard).await.is_ok();
            status.can_encrypt.store(is_installed, Ordering::Relaxed);
        }
    }

    async fn apply(
        &mut self,
        node: NodeId,
        encryption: &Encryption,
        findings: Findings,
    ) -> Result<TunnelReport, CommandError> {
        self.is_removed = false;
        let port = encryption.settings.port;
        let mut config = device::open(port, self.key.clone()).await?;
        let mut key = config.key;
        self.key = Some(key.clone());

        // Repeat the handshakes that have not succeeded since the key was replaced.
        if let Some(switch) =
            self.key_switch.take_if(|switch| switch.time.elapsed() >= HANDSHAKE_TIMEOUT)
        {
            let removals = peers::restart_stalled(&mut config.peers, &switch.earlier_handshakes);
            device::update_peers(removals).await?;
        }

        let removals = self.try_other_endpoints(&mut config.peers, encryption, &findings);
        if !removals.is_empty() {
            device::update_peers(removals).await?;
        }

        let others: Vec<_> = encryption
            .peers
            .iter()
            .filter(|(id, _)| **id != node)
            .map(|(_, peer)| peer.clone())
            .collect();
        device::update_peers(peers::changes(&config.peers, &self.endpoints, &others, port)).await?;
        self.endpoints = peers::endpoints(&others);

        let this_node = encryption.peers.get(&node);
        let any_endpoint = others.iter().find_map(|peer| peer.endpoint);
        device::tune(this_node.map(|peer| peer.address), any_endpoint).await?;

        match KeyStep::of(this_node, key.public, self.next_key.as_ref().map(|next| next.public)) {
            KeyStep::Keep => {}
            KeyStep::Propose => self.next_key = Some(on_own_thread(KeyPair::generate).await?),
            KeyStep::Switch => {
                sleep(SWITCH_DELAY).await;
                key = self.next_key.clone().unwrap_or(key);
                device::switch_key(key.clone(), &others).await?;

                self.key = Some(key.clone());
                self.next_key = None;
                self.key_switch = Some(KeySwitch {
                    time: Instant::now(),
                    earlier_handshakes: peers::latest_handshakes(&config.peers),
                });
                tracing::info!("rotated the WireGuard key");
            }
        }

        let is_preparing = encryption.settings.mode == TrafficEncryption::Preparing;
        let is_published = this_node.is_some_and(|this_node| this_node.key == key.public);
        Ok(TunnelReport {
            key: key.public,
            next_key: self.next_key.as_ref().map(|next| next.public),
            is_userspace: device::is_userspace(),
            answering: if is_preparing { findings.answering } else { Vec::new() },
            is_pending: is_preparing || !is_published || self.next_key.is_some(),
        })
    }

    /// Gives the peers whose turn has come their next endpoint. Returns the arguments of `wg set`
    /// that must precede [`peers::changes`].
    fn try_other_endpoints(
        &mut self,
        configured: &mut Configured,
        encryption: &Encryption,
        findings: &Findings,
    ) -> String {
        let observations = encryption.peers.iter().filter_map(|(node, peer)| {
            Some(Observation {
                peer,
                entry: configured.get(&peer.key)?,
                is_silent: findings.silent.contains(node),
                proven_address: findings.proven_addresses.get(node).copied(),
            })
        });

        let now = Instant::now().into_std();
        let turns = self.searches.advance(observations, encryption.settings.port, now);
        peers::restart_at(configured, &turns)
    }

    /// Leaves the interface as it is, and reports its key if it exists.
    async fn keep(&mut self) -> Option<TunnelReport> {
        self.key_switch = None;
        Some(TunnelReport {
            key: device::public_key().await?,
            next_key: None,
            is_userspace: device::is_userspace(),
            answering: Vec::new(),
            is_pending: false,
        })
    }

    async fn remove(&mut self) {
        if !self.is_removed {
            device::remove().await;
            *self = Self::default();
            self.is_removed = true;
        }
    }
}

/// The live peers by their address inside WireGuard, and the UDP port that they need.
#[derive(Default)]
struct ProbeTargets {
    peers: BTreeMap<Ipv4Addr, ProbedPeer>,
    port: u16,
}

struct ProbedPeer {
    node: NodeId,
    endpoint: Option<IpAddr>,
    /// Whether it and this node are behind different NAT routers.
    is_behind_other_router: bool,
}

impl ProbedPeer {
    fn new(node: NodeId, peer: &Peer, this_node: &Peer) -> Self {
        let are_both_behind_nat = peer.is_behind_nat && this_node.is_behind_nat;
        Self {
            node,
            endpoint: peer.endpoint,
            is_behind_other_router: are_both_behind_nat && peer.endpoint != this_node.endpoint,
        }
    }
}

/// Describes the peers that have missed too many probes, if any has, and the remedy.
fn describe_silence(prober: &Prober, targets: &ProbeTargets) -> Option<String> {
    let name_those = |are_behind_other_router: bool| {
        prober.name_silent_peers(|address| {
            let peer = targets.peers.get(&address)?;
            let name = peer.endpoint.map_or_else(|| peer.node.to_string(), |ip| ip.to_string());
            (peer.is_behind_other_router == are_behind_other_router).then_some(name)
        })
    };

    let port = targets.port;
    let (named, remedy) = match name_those(false) {
        Some(named) => (named, format!("open {port}/udp between the nodes")),
        None => (
            name_those(true)?,
            format!(
                "the nodes are behind different NAT routers, so forward {port}/udp to one of them"
            ),
        ),
    };
    Some(format!(
        "no answer from {named} through WireGuard, so encrypted traffic cannot reach tasks there; \
         {remedy}"
    ))
}

/// Returns `None` until the managers have published this node's key, because no peer could answer.
fn probe_targets(desired: &mut DesiredState) -> Option<ProbeTargets> {
    let wanted = desired_interface(desired)?;
    let encryption = wanted.encryption?;
    let this_node = encryption.peers.get(&wanted.node)?;

    let peers = encryption
        .peers
        .iter()
        .filter(|(node, peer)| **node != wanted.node && peer.is_up)
        .map(|(node, peer)| (peer.address, ProbedPeer::new(*node, peer, this_node)))
        .collect();
    Some(ProbeTargets { peers, port: encryption.settings.port })
}

/// Finds out which peers answer through WireGuard.
async fn probe_peers(
    mut desired: DesiredState,
    answers: watch::Sender<Vec<NodeId>>,
    problems: &Problems,
    silence: &Silence,
) {
    let mut prober = Prober::default();
    let mut answering = BTreeMap::new();
    loop {
        sleep(PROBE_PAUSE).await;

        let targets = probe_targets(&mut desired).unwrap_or_default();
        let peers = &targets.peers;
        let due = prober.select_due(&peers.keys().map(|address| (*address, true)).collect());
        let probed = prober.probe(wireguard_namespace(), due).await;
        if probed.is_err() {
            // Earlier answers must not keep the interface from being checked.
            answering.clear();
        }
        for (address, has_answered) in probed.unwrap_or_default() {
            prober.record(address, has_answered);
            answering.insert(address, has_answered);
        }

        answering.retain(|address, has_answered| *has_answered && peers.contains_key(address));
        let nodes: Vec<_> =
            answering.keys().filter_map(|address| Some(peers.get(address)?.node)).collect();
        answers.send_if_modified(|known| std::mem::replace(known, nodes.clone()) != nodes);

        let silent = peers
            .iter()
            .filter_map(|(address, peer)| Some((peer.node, prober.silence_of(*address)?)));
        silence.set_encrypted(silent.collect());

        problems.set(Topic::EncryptedPeers, describe_silence(&prober, &targets));
    }
}

#[cfg(test)]
mod tests {
    use overlay::EncryptionSettings;
    use types::data_path::PublicKey;

    use super::*;

    fn node(number: u8) -> NodeId {
        NodeId::from_u128(number.into()).unwrap()
    }

    /// The interface of node 1, in a cluster of three nodes.
    fn interface(live: &[u8]) -> DesiredInterface {
        let peer = |number: u8| Peer {
            key: PublicKey([number; 32]),
            address: [100, 64, 0, number].into(),
            endpoint: None,
            other_endpoints: Vec::new(),
            is_behind_nat: false,
            is_up: live.contains(&number),
            is_key_due: false,
        };
        let encryption = Encryption {
            settings: EncryptionSettings { mode: TrafficEncryption::Preparing, port: 4790 },
            peers: (1..=3).map(|number| (node(number), peer(number))).collect(),
        };
        DesiredInterface { node: node(1), encryption: Some(encryption) }
    }

    #[test]
    fn only_answers_from_all_live_peers_prove_the_interface() {
        assert!(interface(&[1, 2, 3]).is_proven_by(&[node(2), node(3)]));
        assert!(interface(&[1, 2]).is_proven_by(&[node(2)]));
        assert!(!interface(&[1, 2, 3]).is_proven_by(&[node(2)]));
        assert!(!interface(&[1]).is_proven_by(&[]));
    }
}

//! The WireGuard interface of this node, which carries encrypted networks and replicated volumes.
//!
//! The interface is the only link of a network namespace of its own, and the VXLAN devices of
//! encrypted networks have their sockets there. So they cannot send or receive cleartext, whatever
//! happens to the interface, the routes or the firewall of the machine.

mod device;
mod keys;
mod peers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use overlay::{Encryption, KeyStep, NodeNetworks};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use types::NodeId;
use types::data_path::{TrafficEncryption, TunnelReport};

pub(crate) use self::device::remove_all;
pub use self::device::{USERSPACE_LAUNCHER, check_wireguard, run_userspace_wireguard};
use self::keys::KeyPair;
use self::peers::{Endpoints, Handshakes};
use crate::mirror_link;
use crate::namespace::{CommandError, on_own_thread, wireguard_namespace};
use crate::probe::{self, Prober};
use crate::problems::{Problems, Topic};

/// How often the interface is reconciled.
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
}

impl Status {
    pub(crate) async fn new() -> Arc<Self> {
        Arc::new(Self {
            report: watch::Sender::new(None),
            is_known: AtomicBool::new(false),
            can_encrypt: on_own_thread(check_wireguard).await.is_ok().into(),
        })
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
    stop: CancellationToken,
) {
    let (answers, answering) = watch::channel(Vec::new());
    tokio::join!(
        maintain(desired.clone(), answering, &status, &problems, &stop),
        stop.run_until_cancelled(probe_peers(desired, answers, &problems)),
    );
}

/// Returns the desired state, or `None` before the first update from the managers.
fn wanted(desired: &mut DesiredState) -> Option<(NodeId, Option<Encryption>)> {
    let attached = desired.borrow_and_update();
    attached.as_ref().map(|a| (a.node, a.encryption.clone()))
}

async fn maintain(
    mut desired: DesiredState,
    mut answering: watch::Receiver<Vec<NodeId>>,
    status: &Status,
    problems: &Problems,
    stop: &CancellationToken,
) {
    let mut interface = Interface::default();
    loop {
        let applied = wanted(&mut desired);
        let answered = answering.borrow_and_update().clone();
        match &applied {
            None => {}
            Some((node, Some(encryption))) => {
                let report = interface.apply(*node, encryption, answered).await;
                status.can_encrypt.store(report.is_ok(), Ordering::Relaxed);
                let text = |error| format!("cannot encrypt traffic: {error}");
                problems.set(Topic::WireGuard, report.as_ref().err().map(text));
                if let Ok(report) = report {
                    status.publish(Some(report));
                }
            }
            // A restored cluster state may not know yet that this node replicates a volume.
            Some((_, None)) if !interface.is_removed && mirror_link::exists().await => {
                status.publish(interface.keep().await);
            }
            Some((_, None)) => {
                interface.remove().await;
                problems.set(Topic::WireGuard, None);
                status.publish(None);
                if !status.can_encrypt() {
                    let is_installed = on_own_thread(check_wireguard).await.is_ok();
                    status.can_encrypt.store(is_installed, Ordering::Relaxed);
                }
            }
        }
        let pause = interface.switched.as_ref().map(|_| HANDSHAKE_TIMEOUT);
        let next_check = Instant::now() + pause.unwrap_or(CHECK_PERIOD);
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = sleep_until(next_check) => break,
                Ok(()) = answering.changed() => break,
                Ok(()) = desired.changed() => if wanted(&mut desired) != applied { break },
            }
        }
    }
}

/// What this process remembers of the interface. Private keys are only here and in the interface.
#[derive(Default)]
struct Interface {
    /// The current key, which is kept to recreate the interface if `wireguard-go` dies.
    key: Option<KeyPair>,
    next_key: Option<KeyPair>,
    endpoints: Endpoints,
    /// When the key was replaced, and the handshakes before that, until the new ones are checked.
    switched: Option<(Instant, Handshakes)>,
    is_removed: bool,
}

impl Interface {
    async fn apply(
        &mut self,
        node: NodeId,
        encryption: &Encryption,
        answering: Vec<NodeId>,
    ) -> Result<TunnelReport, CommandError> {
        self.is_removed = false;
        let (port, own) = (encryption.settings.port, encryption.peers.get(&node));
        let mut shown = device::open(port, self.key.clone()).await?;
        let mut key = shown.key;
        self.key = Some(key.clone());
        let others = encryption.peers.iter().filter(|(id, _)| **id != node);
        let others: Vec<_> = others.map(|(_, peer)| *peer).collect();
        let is_due = |(at, _): &mut (Instant, _)| at.elapsed() >= HANDSHAKE_TIMEOUT;
        if let Some((_, before)) = self.switched.take_if(is_due) {
            device::set(peers::restart_stalled(&mut shown.peers, &before)).await?;
        }
        device::set(peers::changes(&shown.peers, &self.endpoints, &others, port)).await?;
        self.endpoints = peers::endpoints(&others);
        let towards = others.iter().find_map(|peer| peer.endpoint);
        device::tune(own.map(|own| own.address), towards).await?;
        match KeyStep::of(own, key.public, self.next_key.as_ref().map(|k| k.public)) {
            KeyStep::Keep => {}
            KeyStep::Propose => self.next_key = Some(on_own_thread(KeyPair::generate).await?),
            KeyStep::Switch => {
                sleep(SWITCH_DELAY).await;
                key = self.next_key.clone().unwrap_or(key);
                device::switch_key(key.clone(), &others).await?;
                (self.key, self.next_key) = (Some(key.clone()), None);
                self.switched = Some((Instant::now(), peers::latest_handshakes(&shown.peers)));
                tracing::info!("rotated the WireGuard key");
            }
        }
        let is_preparing = encryption.settings.mode == TrafficEncryption::Preparing;
        let is_published = own.is_some_and(|own| own.key == key.public);
        Ok(TunnelReport {
            key: key.public,
            next_key: self.next_key.as_ref().map(|next| next.public),
            is_userspace: device::is_userspace(),
            answering: if is_preparing { answering } else { Vec::new() },
            is_pending: is_preparing || !is_published || self.next_key.is_some(),
        })
    }

    /// Leaves the interface as it is, and reports its key if it exists.
    async fn keep(&mut self) -> Option<TunnelReport> {
        self.switched = None;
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

/// Finds out which peers answer through WireGuard.
async fn probe_peers(
    mut desired: DesiredState,
    answers: watch::Sender<Vec<NodeId>>,
    problems: &Problems,
) {
    let mut prober = Prober::default();
    let mut answering = BTreeMap::new();
    loop {
        sleep(PROBE_PAUSE).await;
        let (peers, port) = match wanted(&mut desired) {
            Some((node, Some(all))) if all.peers.contains_key(&node) => {
                let others = all.peers.into_iter().filter(|(id, p)| *id != node && p.is_up);
                let others = others.map(|(id, peer)| (peer.address, (id, peer.endpoint)));
                (others.collect(), all.settings.port)
            }
            _ => (BTreeMap::new(), 0),
        };
        let due = prober.due(&peers.keys().map(|address| (*address, true)).collect());
        let probed = if due.is_empty() {
            Vec::new()
        } else {
            probe::probe(&wireguard_namespace(), due).await.unwrap_or_default()
        };
        for (address, has_answered) in probed {
            prober.note(address, has_answered);
            answering.insert(address, has_answered);
        }
        answering.retain(|address, has_answered| *has_answered && peers.contains_key(address));
        let nodes = answering.keys().filter_map(|at| Some(peers.get(at)?.0));
        let nodes: Vec<_> = nodes.collect();
        answers.send_if_modified(|known| std::mem::replace(known, nodes.clone()) != nodes);
        let name = |address| {
            let (node, endpoint) = peers.get(&address)?;
            Some(endpoint.map_or_else(|| node.to_string(), |ip| ip.to_string()))
        };
        let text = prober.silent(name).map(|named| {
            format!(
                "no answer from {named} through WireGuard, so encrypted traffic cannot reach \
                 tasks there; open {port}/udp between the nodes"
            )
        });
        problems.set(Topic::EncryptedPeers, text);
    }
}

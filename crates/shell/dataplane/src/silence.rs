//! Tracks the peers that miss this node's probes, and steers traffic away from them.

use std::collections::{BTreeMap, BTreeSet};

use overlay::{NodeNetworks, SilentPeers};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use types::NodeId;

/// How long a peer has been missing its probes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Silent {
    /// Long enough to avoid it, which is easily undone.
    Briefly,
    /// Long enough to report it.
    Lastingly,
}

pub(crate) type SilentNodes = BTreeMap<NodeId, Silent>;

#[derive(Debug, Default)]
struct Paths {
    plain: SilentNodes,
    encrypted: SilentNodes,
}

/// The findings of both probers. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Silence(watch::Sender<Paths>);

/// Replaces `known`, and returns whether that changed it.
fn replace(known: &mut SilentNodes, nodes: SilentNodes) -> bool {
    let has_changed = *known != nodes;
    *known = nodes;
    has_changed
}

impl Silence {
    pub(crate) fn new() -> Self {
        Self(watch::Sender::new(Paths::default()))
    }

    pub(crate) fn set_plain(&self, nodes: SilentNodes) {
        self.0.send_if_modified(|paths| replace(&mut paths.plain, nodes));
    }

    pub(crate) fn set_encrypted(&self, nodes: SilentNodes) {
        self.0.send_if_modified(|paths| replace(&mut paths.encrypted, nodes));
    }

    /// Returns the peers that the node reports to the leader.
    pub(crate) fn lasting(&self) -> BTreeSet<NodeId> {
        let paths = self.0.borrow();
        let all = paths.plain.iter().chain(&paths.encrypted);
        all.filter(|(_, silent)| **silent == Silent::Lastingly).map(|(node, _)| *node).collect()
    }

    /// Keeps `steered` equal to the desired state, with the silent peers avoided, until cancelled.
    pub(crate) async fn steer(
        self,
        mut desired: watch::Receiver<Option<NodeNetworks>>,
        steered: watch::Sender<Option<NodeNetworks>>,
        stop: CancellationToken,
    ) {
        let mut paths = self.0.subscribe();
        loop {
            let silent = paths.borrow_and_update().silent_peers();
            let networks = desired.borrow_and_update().as_ref().map(|all| all.avoiding(&silent));
            steered.send_replace(networks);

            let changed = tokio::select! {
                () = stop.cancelled() => return,
                changed = desired.changed() => changed,
                changed = paths.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }
}

impl Paths {
    fn silent_peers(&self) -> SilentPeers {
        SilentPeers {
            plain: self.plain.keys().copied().collect(),
            encrypted: self.encrypted.keys().copied().collect(),
        }
    }
}

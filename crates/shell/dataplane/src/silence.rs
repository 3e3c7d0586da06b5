//! Tracks the peers that miss this node's probes, and steers traffic away from them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use overlay::{NodeNetworks, SilentPeers};
use tokio::sync::{Notify, watch};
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
pub(crate) struct Silence {
    paths: watch::Sender<Paths>,
    report_changed: Arc<Notify>,
}

/// Replaces `known`, and returns whether that changed it.
fn replace(known: &mut SilentNodes, nodes: SilentNodes) -> bool {
    let has_changed = *known != nodes;
    *known = nodes;
    has_changed
}

impl Silence {
    pub(crate) fn new() -> Self {
        Self { paths: watch::Sender::new(Paths::default()), report_changed: Arc::default() }
    }

    pub(crate) fn set_plain(&self, nodes: SilentNodes) {
        self.update(|paths| replace(&mut paths.plain, nodes));
    }

    pub(crate) fn set_encrypted(&self, nodes: SilentNodes) {
        self.update(|paths| replace(&mut paths.encrypted, nodes));
    }

    fn update(&self, modify: impl FnOnce(&mut Paths) -> bool) {
        let reported = self.lasting();
        if self.paths.send_if_modified(modify) && self.lasting() != reported {
            self.report_changed.notify_one();
        }
    }

    /// Completes when [`Self::lasting`] has changed since the last call completed.
    pub(crate) async fn lasting_changed(&self) {
        self.report_changed.notified().await;
    }

    /// Returns the peers that have missed several probes through WireGuard.
    pub(crate) fn encrypted(&self) -> BTreeSet<NodeId> {
        self.paths.borrow().encrypted.keys().copied().collect()
    }

    /// Returns the peers that the node reports to the leader.
    pub(crate) fn lasting(&self) -> BTreeSet<NodeId> {
        let paths = self.paths.borrow();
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
        let mut paths = self.paths.subscribe();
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

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    fn has_news(silence: &Silence) -> bool {
        pin!(silence.lasting_changed()).poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn each_change_of_the_reported_peers_is_announced_once() {
        let silence = Silence::new();
        let peer = NodeId::from_u128(1).unwrap();
        silence.set_plain([(peer, Silent::Briefly)].into());
        assert!(!has_news(&silence));

        silence.set_plain([(peer, Silent::Lastingly)].into());
        assert!(has_news(&silence));
        silence.set_encrypted([(peer, Silent::Lastingly)].into());
        silence.set_plain(SilentNodes::new());
        assert!(!has_news(&silence));

        silence.set_encrypted(SilentNodes::new());
        assert!(has_news(&silence));
    }
}

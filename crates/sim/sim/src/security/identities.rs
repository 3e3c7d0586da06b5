//! All node certificates and their holders. A serial number represents the signature. In runs that
//! rotate the root CA, [`Trust`] also keeps a real chain for each.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_state::State;
use invariants::{Certificate, Certificates, ForeignReports};
use policy::Subject;
use types::{ClusterId, NodeId, NodeRole, Timestamp};

use crate::security::trust::Trust;

/// The number of superseded certificates to keep for the intruder.
const OLD_MAX: usize = 64;

/// How far certificates are backdated, as in the real CA.
const BACKDATED: Duration = Duration::from_secs(3_600);

/// A certificate with the beginning of its validity.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Identity {
    pub(crate) certificate: Certificate,
    pub(crate) not_before: Timestamp,
}

/// Every certificate and who holds it.
#[derive(Debug)]
pub(crate) struct Identities {
    pub(crate) cluster: ClusterId,
    held: BTreeMap<NodeId, Identity>,
    /// Certificates that were renewed, or whose nodes were removed.
    pub(crate) old: Vec<Identity>,
    pub(crate) issued: Certificates,
    pub(crate) old_tokens: Vec<String>,
    /// The reports that nodes sent about other nodes' tasks.
    pub(crate) foreign_reports: ForeignReports,
    /// The real certificates, in a run that has them.
    pub(crate) trust: Option<Trust>,
    serial: u64,
}

impl Identities {
    pub(crate) fn new(cluster: ClusterId, trust: Option<Trust>) -> Self {
        Self {
            cluster,
            held: BTreeMap::new(),
            old: Vec::new(),
            issued: Certificates::default(),
            old_tokens: Vec::new(),
            foreign_reports: ForeignReports::default(),
            trust,
            serial: 0,
        }
    }

    /// Returns a machine's current certificate.
    pub(crate) fn of(&self, node: NodeId) -> Option<Identity> {
        self.held.get(&node).copied()
    }

    /// The role in the certificate of a machine.
    pub(crate) fn role(&self, node: NodeId) -> Option<NodeRole> {
        Some(self.held.get(&node)?.certificate.subject.role)
    }

    /// Issues a certificate with the cluster's current signer, or the first root if there is none.
    pub(crate) fn sign(
        &mut self,
        cluster_state: &State,
        (node_id, role): (NodeId, NodeRole),
        life: Duration,
        now: Timestamp,
    ) -> Identity {
        self.serial += 1;
        let subject = Subject { node_id, role, cluster_id: self.cluster };
        if let Some(trust) = &mut self.trust {
            trust.sign(cluster_state, self.serial, subject, life);
        }
        Identity {
            certificate: Certificate { serial: self.serial, subject, not_after: now.plus(life) },
            not_before: now.minus(BACKDATED),
        }
    }

    /// Converts a certificate to its form in the node object.
    pub(crate) fn record(&self, new: Identity) -> types::node::Certificate {
        let Certificate { serial, subject, .. } = new.certificate;
        let chain = match &self.trust {
            Some(trust) => trust.pem(serial).into(),
            None => serial.to_string().into_bytes(),
        };
        control::ca::certificate::issued(subject.node_id, subject.role, Vec::new(), chain)
    }

    /// Drops the old certificates of nodes that joined after the backup was taken. The restored
    /// cluster state has no record of those nodes or of their removal.
    pub(crate) fn rewind(&mut self, cluster_state: &State) {
        self.old.retain(|old| {
            let node = old.certificate.subject.node_id;
            cluster_state.nodes().contains(node) || control::node::is_removed(cluster_state, node)
        });
    }

    /// Replaces or removes a machine's certificate.
    pub(crate) fn hold(&mut self, node: NodeId, new: Option<Identity>) {
        if let (Some(trust), Some(new)) = (&mut self.trust, new) {
            trust.hold(node, new.certificate.serial);
        }
        let old = match new {
            Some(new) => self.held.insert(node, new),
            None => self.held.remove(&node),
        };
        self.old.extend(old);
        let surplus = self.old.len().saturating_sub(OLD_MAX);
        self.old.drain(..surplus);
    }
}

//! Every certificate and who holds it. One is what it says, and its serial number stands for the
//! signature; where the root is to be replaced, [`Trust`] has a real one for it.

use std::collections::BTreeMap;
use std::time::Duration;

use invariants::{Certificate, Certificates, Hearsay};
use policy::Subject;
use store::State;
use types::{ClusterId, NodeId, NodeRole, Timestamp};

use crate::trust::Trust;

/// Certificates out of use that somebody may still show.
const OLD_MAX: usize = 64;

/// A certificate begins this long before it is handed out (the authority's number).
const BACKDATED: Duration = Duration::from_secs(3_600);

/// A certificate with the beginning of its validity.
#[derive(Debug, Clone, Copy)]
pub struct Identity {
    /// What it says.
    pub certificate: Certificate,
    /// When it begins.
    pub not_before: Timestamp,
}

/// Every certificate and who holds it.
#[derive(Debug)]
pub struct Identities {
    /// The cluster that they name.
    pub cluster: ClusterId,
    held: BTreeMap<NodeId, Identity>,
    /// Out of use: renewed since, or of nodes that were removed.
    pub old: Vec<Identity>,
    /// All that were handed out.
    pub issued: Certificates,
    /// Join tokens that were rotated away.
    pub old_tokens: Vec<String>,
    /// What nodes said of tasks of others.
    pub hearsay: Hearsay,
    /// The real certificates, in a run that has them.
    pub trust: Option<Trust>,
    serial: u64,
}

impl Identities {
    /// Those of a new cluster: none.
    pub fn new(cluster: ClusterId, trust: Option<Trust>) -> Self {
        Self {
            cluster,
            held: BTreeMap::new(),
            old: Vec::new(),
            issued: Certificates::default(),
            old_tokens: Vec::new(),
            hearsay: Hearsay::default(),
            trust,
            serial: 0,
        }
    }

    /// What a machine holds.
    pub fn of(&self, node: NodeId) -> Option<Identity> {
        self.held.get(&node).copied()
    }

    /// The role in the certificate of a machine.
    pub fn role(&self, node: NodeId) -> Option<NodeRole> {
        Some(self.held.get(&node)?.certificate.subject.role)
    }

    /// A certificate by whoever signs in these tables; by the first root while they are empty.
    pub fn sign(
        &mut self,
        tables: &State,
        (node_id, role): (NodeId, NodeRole),
        life: Duration,
        now: Timestamp,
    ) -> Identity {
        self.serial += 1;
        let subject = Subject {
            node_id,
            role,
            cluster_id: self.cluster,
        };
        if let Some(trust) = &mut self.trust {
            trust.sign(tables, self.serial, subject, life);
        }
        Identity {
            certificate: Certificate {
                serial: self.serial,
                subject,
                not_after: now.plus(life),
            },
            not_before: now.minus(BACKDATED),
        }
    }

    /// What the tables keep of a certificate.
    pub fn record(&self, new: Identity) -> types::node::Certificate {
        let Certificate {
            serial, subject, ..
        } = new.certificate;
        let chain = match &self.trust {
            Some(trust) => trust.pem(serial).into(),
            None => serial.to_string().into_bytes(),
        };
        control::certificate::issued(subject.node_id, subject.role, Vec::new(), chain)
    }

    /// The cluster goes on with older tables. Those cannot be asked to refuse nodes that came and
    /// went since.
    pub fn rewind(&mut self, tables: &State) {
        self.old.retain(|old| {
            let node = old.certificate.subject.node_id;
            tables.nodes().contains(node) || control::node::is_removed(tables, node)
        });
    }

    /// A machine has another certificate from now on, or none.
    pub fn hold(&mut self, node: NodeId, new: Option<Identity>) {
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

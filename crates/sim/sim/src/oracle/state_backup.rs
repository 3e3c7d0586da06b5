//! Backups of the cluster state, encoded by the real codec and checked against the oracle (B1).

use std::collections::BTreeSet;
use std::convert::Infallible;

use cluster_state::{Draft, Key, State};
use control::recovery::{self, ClusterAlive, has_quorum};
use invariants::{Checker, Violation};
use types::operation::Operation;
use types::release::Release;
use types::{Node, NodeId, NodeRole, Timestamp};
use wire::state_backup::{self, Header};
use wire::swarm::v1 as pb;

use crate::oracle::{Oracle, same};

/// A backup as it is read from its file.
#[derive(Clone)]
pub(crate) struct Backup {
    pub(crate) header: Header,
    pub(crate) cluster_state: State,
    /// The invariant checker as it was when the backup was taken.
    pub(crate) checker: Checker,
}

fn broken(why: impl ToString) -> Violation {
    Violation::new("B1", why.to_string())
}

impl Backup {
    /// Writes a backup and reads it back with the cluster's unlock key. Returns `None` unless the
    /// backup has the latest committed version: a restore also rewinds the invariant checker, whose
    /// state is available only for that version.
    ///
    /// # Errors
    /// Fails unless it holds exactly what was committed at one version.
    pub(crate) fn take(
        oracle: &Oracle,
        header: &Header,
        state: &State,
    ) -> Result<Option<Self>, Violation> {
        let version = state.version();
        let never = || broken(format!("a backup holds version {version}, which is not committed"));
        let truth = oracle.at(version).ok_or_else(never)?;
        let mut file = Vec::new();
        let Ok(()) = state_backup::write(header, state, |piece| {
            file.extend(piece);
            Ok::<_, Infallible>(())
        });
        let key = truth.cluster().and_then(|c| seal::unlock_key(c));
        if key.is_some() && state_backup::read(&file[..], None).is_ok() {
            return Err(broken("the backup of a locked cluster needs no key"));
        }
        let (header, cluster_state) =
            state_backup::read(&file[..], key.as_ref()).map_err(broken)?;
        same("B1", &cluster_state, truth)?;
        Ok((version == oracle.state().version()).then(|| Self {
            header,
            cluster_state,
            checker: oracle.checker().clone(),
        }))
    }

    /// Returns the cluster state of a manager that is restored from this backup.
    ///
    /// # Errors
    /// Fails if the restore does more than add the manager, end the work that was under way, pause
    /// addresses and DNS records, and begin an epoch.
    pub(crate) fn restore(&self, manager: Node, now: Timestamp) -> Result<State, Violation> {
        let key = Key::Node(manager.id);
        let restored =
            recovery::restored(&self.cluster_state, manager, None, now).map_err(broken)?;
        let mut without = Draft::new(&restored, now);
        control::crud::remove(&mut without, key).map_err(broken)?;
        // Operations on volumes that were under way must not resume against today's data.
        let mut expected = Draft::new(&self.cluster_state, now);
        for operation in self.cluster_state.operations().iter().filter(|o| self.is_unfinished(o)) {
            control::crud::remove(&mut expected, Key::Operation(operation.id)).map_err(broken)?;
        }
        for release in self.cluster_state.releases().iter().filter(|r| r.is_active()) {
            let ended = restored.releases().get(release.id).filter(|r| !r.is_active());
            let mut ended = Release::clone(ended.ok_or_else(|| broken("a release resumes"))?);
            ended.meta = release.meta;
            control::crud::update(&mut expected, ended, State::releases).map_err(broken)?;
        }
        control::ingress::address::pause_all(&mut expected, now).map_err(broken)?;
        control::volume::generations::begin_epoch(&mut expected).map_err(broken)?;
        control::ingress::dns::pause(&mut expected).map_err(broken)?;
        if without.state().digest() == expected.state().digest() {
            Ok(restored)
        } else {
            Err(broken("a restore changes more than it adds its manager"))
        }
    }

    /// Whether an operation is active, or is part of a snapshot whose other parts are.
    fn is_unfinished(&self, operation: &Operation) -> bool {
        let Some(release) = operation.release() else {
            return operation.is_active();
        };

        let mut operations = self.cluster_state.operations().iter();
        operations.any(|part| part.is_active() && part.release() == Some(release))
    }

    /// Returns why the manager on `node`, which sees these members, blocks a restore.
    pub(crate) fn objection(
        &self,
        node: NodeId,
        members: &[control::Member],
    ) -> Option<ClusterAlive> {
        let mut nodes = self.cluster_state.nodes().iter();
        let former = nodes.find(|node| node.role == NodeRole::Manager)?;
        let shown = |member: &control::Member| pb::Member {
            node_id: member.node_id.to_string(),
            addr: member.addr.clone(),
            ..pb::Member::default()
        };
        let leader = members.iter().find(|member| member.leader);
        let status = pb::StatusResponse {
            leader_node_id: leader.map(|m| m.node_id.to_string()).unwrap_or_default(),
            members: members.iter().map(shown).collect(),
            has_quorum: has_quorum(members, node),
            ..pb::StatusResponse::default()
        };
        recovery::objection(&status, "", former.id)
    }

    /// Whether the current nodes can use the backup's root CA. The root must be unchanged. If the
    /// backup holds a rotation, that rotation must not have advanced, and `unknown_nodes` must be
    /// empty, because the rotation would not wait for nodes that the backup lacks.
    pub(crate) fn has_roots_for(&self, now: &State, unknown_nodes: &BTreeSet<NodeId>) -> bool {
        let Some((then, now)) = self.cluster_state.cluster().zip(now.cluster()) else {
            return false;
        };
        let (then, now) = (&then.root_ca, &now.root_ca);
        let continues = then.root_rotation == now.root_rotation && unknown_nodes.is_empty();
        then.ca_cert == now.ca_cert && (then.root_rotation.is_none() || continues)
    }
}

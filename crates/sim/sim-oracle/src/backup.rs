//! Backups: written and read by the real codec, and held to the true history (B1).

use std::collections::BTreeSet;
use std::convert::Infallible;

use control::recovery::{self, Alive, has_quorum};
use invariants::{Checker, Violation};
use store::{Draft, Key, State};
use types::{Node, NodeId, NodeRole, Timestamp};
use wire::backup::{self, Header};
use wire::swarm::v1 as pb;

use crate::oracle::{Oracle, same};

/// A backup as it is read from its file.
#[derive(Clone)]
pub struct Backup {
    /// What it says of itself.
    pub header: Header,
    /// What it holds.
    pub tables: State,
    /// What was remembered of the cluster's past when it was taken.
    pub(crate) checker: Checker,
}

fn broken(why: impl ToString) -> Violation {
    Violation::new("B1", why.to_string())
}

impl Backup {
    /// Writes these tables and reads them with the unlock key that the cluster had. The backup is
    /// kept if they are the newest: the past is remembered for those only.
    ///
    /// # Errors
    /// Unless it holds exactly what was committed at one version.
    pub fn take(
        oracle: &Oracle,
        header: &Header,
        state: &State,
    ) -> Result<Option<Self>, Violation> {
        let version = state.version();
        let never = || {
            broken(format!(
                "a backup holds version {version}, which is not committed"
            ))
        };
        let truth = oracle.at(version).ok_or_else(never)?;
        let mut file = Vec::new();
        let Ok(()) = backup::write(header, state, |piece| {
            file.extend(piece);
            Ok::<_, Infallible>(())
        });
        let key = truth.cluster().and_then(|c| seal::unlock_key(c));
        if key.is_some() && backup::read(&file[..], None).is_ok() {
            return Err(broken("the backup of a locked cluster needs no key"));
        }
        let (header, tables) = backup::read(&file[..], key.as_ref()).map_err(broken)?;
        same("B1", &tables, truth)?;
        Ok((version == oracle.state().version()).then(|| Self {
            header,
            tables,
            checker: oracle.checker().clone(),
        }))
    }

    /// The tables of the first manager that is made from it.
    ///
    /// # Errors
    /// Unless they are those of the backup without its active operations, and that manager.
    pub fn restore(&self, manager: Node, now: Timestamp) -> Result<State, Violation> {
        let key = Key::Node(manager.id);
        let restored = recovery::restored(&self.tables, manager, None, now).map_err(broken)?;
        let mut without = Draft::new(&restored, now);
        control::crud::remove(&mut without, key).map_err(broken)?;
        // Operations on volumes that were under way must not resume against today's data.
        let mut expected = Draft::new(&self.tables, now);
        for operation in self.tables.operations().iter().filter(|o| o.is_active()) {
            control::crud::remove(&mut expected, Key::Operation(operation.id)).map_err(broken)?;
        }
        match without.state().digest() == expected.state().digest() {
            true => Ok(restored),
            false => Err(broken("a restore changes more than it adds its manager")),
        }
    }

    /// What the manager on `node`, which sees these members, says against a restore.
    pub fn objection(&self, node: NodeId, members: &[control::Member]) -> Option<Alive> {
        let mut nodes = self.tables.nodes().iter();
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

    /// Whether the nodes of a cluster that is `now` like this can follow the backup's root: no
    /// rotation has got anywhere since, and one that was under way need not wait for `strangers`.
    pub fn has_roots_for(&self, now: &State, strangers: &BTreeSet<NodeId>) -> bool {
        let Some((then, now)) = self.tables.cluster().zip(now.cluster()) else {
            return false;
        };
        let (then, now) = (&then.root_ca, &now.root_ca);
        let goes_on = then.root_rotation == now.root_rotation && strangers.is_empty();
        then.ca_cert == now.ca_cert && (then.root_rotation.is_none() || goes_on)
    }
}

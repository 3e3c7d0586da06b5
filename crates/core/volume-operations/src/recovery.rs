//! Plans the recovery of a lost node's volumes.
//!
//! A plan is derived from the claims that still name the node, and nothing else records a recovery.
//! One that was interrupted therefore continues when it is planned again.
//!
//! [`Recovery::plan`] arranges the node's copies in groups that must share a node, finds a
//! [`Source`] for each copy, and gives each group a destination or an [`Obstacle`]. The control API
//! carries the plan out. See `design/backups.md`.

mod applications;
mod destination;

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use types::operation::{OperationKind, Phase};
use types::{NodeId, OperationId};

use self::destination::Destinations;
use crate::copies::{HeldCopy, rejoined_holder};
use crate::request::{OperationRequest, RequestKind, RestoreRequest};
use crate::restore_group::abandoned;
use crate::schedule::{FIRST_COPY, Subject};

/// Maximum number of volumes that are recovered together.
pub const GROUP_VOLUMES_MAX: usize = 64;

/// The operator's choices for a recovery.
#[derive(Debug, Clone, Copy)]
pub struct Recovery {
    /// The lost node.
    pub node: NodeId,
    /// The destination of all groups; `None` to choose one for each.
    pub to: Option<NodeId>,
    /// Whether volumes without a backup may start empty.
    pub allow_empty: bool,
}

/// Where the data of a recovered volume comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// The copy's backup.
    Backup,
    /// The same copy has been restored for the claim with this slot.
    Restored(u64),
    /// The backup of a host path that contains it.
    Parent,
    /// Nowhere.
    Empty,
}

/// Volumes that must be on one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryGroup {
    /// The volumes, by name.
    pub volumes: Vec<(HeldCopy, Source)>,
    /// What can be done now.
    pub state: GroupState,
    /// The claims on the lost node that must stay together.
    claims: BTreeSet<Subject>,
}

impl RecoveryGroup {
    /// Whether a volume belongs to the group, even if its copy was not given to the plan.
    pub fn includes(&self, volume: &str) -> bool {
        self.claims.iter().any(|(name, _)| name == volume)
    }
}

/// What can be done for a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupState {
    /// It can be recovered on a node.
    Ready {
        /// The destination.
        to: NodeId,
        /// Why the destination may be unable to run the group's tasks.
        warning: Option<String>,
    },
    /// Its restores are under way.
    Active {
        /// The destination.
        to: NodeId,
        /// The restores.
        operations: Vec<OperationId>,
    },
    /// The operator must act first.
    Blocked(Obstacle),
}

/// Why a group cannot be recovered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// It has more than [`GROUP_VOLUMES_MAX`] volumes.
    TooLarge,
    /// A node that is up has the current data of a volume.
    Rejoined {
        /// The volume.
        volume: String,
        /// That node.
        node: NodeId,
    },
    /// No service uses this volume, and it has no backup, so there is nothing to recover.
    Unused(String),
    /// These volumes would start empty.
    NoBackup(Vec<String>),
    /// A service's constraint excludes the best destination.
    Constraint {
        /// Name of the service.
        service: String,
        /// The constraint.
        constraint: String,
        /// The destination.
        node: NodeId,
    },
    /// The requested destination differs from the node that has a volume of the group.
    Elsewhere {
        /// The volume.
        volume: String,
        /// Its node.
        node: NodeId,
    },
    /// No node can take the data, for this reason.
    NoDestination(String),
}

impl Recovery {
    /// Arranges copies of the lost node in groups, and decides what happens to each.
    pub fn plan(&self, view: &State, copies: Vec<HeldCopy>) -> Vec<RecoveryGroup> {
        let mut ungrouped: BTreeMap<_, _> =
            copies.into_iter().map(|copy| (copy.volume.clone(), copy)).collect();
        let mut destinations = Destinations::new(view, self.node);
        let mut groups = Vec::new();

        while let Some((volume, first)) = ungrouped.pop_first() {
            let subject = (volume, first.slots.first().copied().unwrap_or(FIRST_COPY));
            let claims = crate::moves::group(view, &subject, self.node);
            let others = claims.iter().filter_map(|(name, _)| ungrouped.remove(name));
            let volumes: Vec<_> = std::iter::once(first)
                .chain(others)
                .map(|copy| self.with_source(view, copy))
                .collect();

            let state = Self::active_restores(view, &claims).unwrap_or_else(|| {
                self.check(view, &volumes)
                    .and_then(|()| destinations.choose(&claims, &volumes, self.to))
                    .unwrap_or_else(GroupState::Blocked)
            });
            groups.push(RecoveryGroup { volumes, state, claims });
        }
        groups
    }

    /// The requests that restore the backups of a group. They must start in one transaction. A host
    /// path is left for a later step while one above it is due, whose swap would replace it again.
    pub fn restores(&self, group: &RecoveryGroup, to: NodeId) -> Vec<OperationRequest> {
        let due: Vec<_> = group
            .volumes
            .iter()
            .filter(|(_, source)| *source == Source::Backup)
            .map(|(copy, _)| copy)
            .collect();
        let outermost =
            due.iter().filter(|copy| !due.iter().any(|other| copy.parents.contains(&other.volume)));

        let requests = outermost.filter_map(|copy| {
            let backup = copy.backup.as_ref()?;
            // Otherwise the node chooses, because the repository may have later backups.
            let snapshot = if backup.is_chosen { backup.snapshot.clone() } else { String::new() };
            Some(OperationRequest {
                volume: copy.volume.clone(),
                slot: Some(backup.slot),
                target: Some(backup.target.clone()),
                kind: RequestKind::Restore(RestoreRequest {
                    snapshot,
                    node: Some(to),
                    abandoned: Some(self.node),
                    ..RestoreRequest::default()
                }),
            })
        });
        requests.collect()
    }

    fn with_source(&self, view: &State, copy: HeldCopy) -> (HeldCopy, Source) {
        let source = if let Some(slot) = self.restored_slot(view, &copy) {
            Source::Restored(slot)
        } else if copy.is_backup_of_parent {
            Source::Parent
        } else if copy.backup.as_ref().is_some_and(|backup| !backup.is_dump) {
            Source::Backup
        } else {
            Source::Empty
        };
        (copy, source)
    }

    /// The slot for which this copy has been restored since the node last changed its state.
    fn restored_slot(&self, view: &State, copy: &HeldCopy) -> Option<u64> {
        let lost_at = view.nodes().get(self.node).map(|node| node.meta.updated_at);
        let done = view.operations().iter().find(|restore| {
            let claim = view.claim(&restore.volume, restore.slot);
            restore.phase == Phase::Done
                && abandoned(restore) == Some(self.node)
                && restore.volume == copy.volume
                && lost_at.is_none_or(|lost_at| lost_at < restore.meta.updated_at)
                && claim.is_some_and(|claim| !view.is_node_lost(claim.node))
        });
        done.map(|restore| restore.slot)
    }

    /// The restores of a group that can still finish.
    fn active_restores(view: &State, claims: &BTreeSet<Subject>) -> Option<GroupState> {
        let restores: Vec<_> = view
            .operations()
            .iter()
            .filter(|operation| {
                matches!(operation.work, OperationKind::Restore(_))
                    && operation.is_active()
                    && !view.is_node_lost(operation.node)
                    && claims.contains(&(operation.volume.clone(), operation.slot))
            })
            .collect();

        Some(GroupState::Active {
            to: restores.first()?.node,
            operations: restores.iter().map(|restore| restore.id).collect(),
        })
    }

    fn check(&self, view: &State, volumes: &[(HeldCopy, Source)]) -> Result<(), Obstacle> {
        if volumes.len() > GROUP_VOLUMES_MAX {
            return Err(Obstacle::TooLarge);
        }

        // A destination that the operator has chosen overrules a copy on a node that is up.
        if self.to.is_none() {
            for (copy, _) in volumes {
                if let Some(node) = rejoined_holder(view, self.node, &copy.volume) {
                    return Err(Obstacle::Rejoined { volume: copy.volume.clone(), node });
                }
            }
        }

        if let [(copy, Source::Empty)] = volumes
            && copy.services.is_empty()
            && !copy.is_in_memory
            && !self.allow_empty
        {
            return Err(Obstacle::Unused(copy.volume.clone()));
        }

        let empty: Vec<_> = volumes
            .iter()
            .filter(|(copy, source)| *source == Source::Empty && !copy.is_in_memory)
            .map(|(copy, _)| copy.volume.clone())
            .collect();
        if empty.is_empty() || self.allow_empty { Ok(()) } else { Err(Obstacle::NoBackup(empty)) }
    }
}

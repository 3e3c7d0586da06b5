//! The rule that decides whether a task may stop.
//!
//! A task that is not a member, or has no process, may always stop. Otherwise the first row that
//! applies says which other members it waits for:
//!
//! | Case | It waits for |
//! |---|---|
//! | The operator has overridden the rule | those that have been stopped since then |
//! | A snapshot | another snapshot, and briefly for a restart |
//! | It is away itself, and the others are a majority | nobody |
//! | An update of a set that has lost its majority | those that are being replaced |
//! | Anything else | all that are not healthy |

use std::fmt;
use std::time::Duration;

use cluster_state::{Guard, State};
use types::service::UpdateState;
use types::{Node, NodeId, Service, Task, TaskState, Timestamp};

use crate::health::{Fault, Health, Transition};
use crate::overrides::Override;
use crate::set::{Member, Set, has_process};

/// How long a backup waits for a member that is restarting.
const SNAPSHOT_WAIT_MAX: Duration = Duration::from_secs(120);

/// Updates that start within this time count as one deploy. Docker's client sends them one by one.
const SAME_DEPLOY: Duration = Duration::from_secs(10);

/// Why a task is to be stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// An update, a rollback or a restart replaces it.
    Update,
    /// Its node is drained, or no longer meets its constraints.
    Drain,
    /// Its volumes are moved or restored.
    Move,
    /// Its machine is rebooted.
    Reboot,
    /// A backup pauses it.
    Snapshot,
}

/// The permission to stop a task.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Permit {
    /// The step that stops the task needs these guards. It is then dropped if another member has
    /// changed meanwhile, which includes being stopped by an earlier step of the same plan.
    pub guards: Vec<Guard>,
}

/// The reason why a task must keep running.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wait {
    /// The name of the member that must keep running.
    pub member: String,
    /// The condition of the member that it waits for.
    pub health: Health,
    /// Names and describes that member.
    pub cause: String,
    /// When to ask again, even if the cluster state has not changed.
    pub retry_at: Option<Timestamp>,
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "waits to stop {}, because {}", self.member, self.cause)
    }
}

/// Decides whether a task may be stopped or paused now.
///
/// # Errors
/// If the rest of its set cannot do without it.
pub fn may_stop(
    view: &State,
    task: &Task,
    purpose: Purpose,
    now: Timestamp,
) -> Result<Permit, Wait> {
    let Some(set) = Set::of_task(view, task) else {
        return Ok(Permit::default());
    };
    if !task.is_runnable() || !has_process(view, task) {
        return Ok(Permit::default());
    }
    let Some(member) = set.members.iter().find(|member| member.has(task)) else {
        // The service is being scaled down, which the user may revert before the step is applied.
        let service = task.service_id.and_then(|id| view.services().get(id));
        return Ok(Permit { guards: Vec::from_iter(service.map(|own| Guard::service(own))) });
    };

    let peers: Vec<_> = (set.members.iter().filter(|other| !other.has(task)))
        .map(|other| Peer {
            member: other,
            health: other.health(view, now),
            node: other.task.and_then(|task| view.nodes().get(task.node_id?)).map(AsRef::as_ref),
            shares_update: are_updated_together(member.service, other.service),
        })
        .collect();
    let case = match Override::of(task, purpose, now) {
        Some(given) => Case::Overridden { since: given.given_at },
        None => Case::of(&set, member.health(view, now), &peers, purpose),
    };

    // A fault explains a wait better than a transition, which ends by itself.
    let awaited = (peers.iter().filter(|peer| case.waits_for(peer, now)))
        .min_by_key(|peer| !matches!(peer.health, Health::Away(_)));
    match awaited {
        None => Ok(Permit { guards: peers.iter().flat_map(Peer::guards).collect() }),
        Some(peer) => Err(Wait {
            member: member.name.clone(),
            health: peer.health,
            cause: peer.member.describe(view, peer.health),
            retry_at: case.retry_at(peer).filter(|at| *at > now),
        }),
    }
}

/// Decides whether all tasks on a node may be stopped now.
///
/// # Errors
/// With the reason of the first task that must keep running.
pub fn may_stop_node(
    view: &State,
    node: NodeId,
    purpose: Purpose,
    now: Timestamp,
) -> Result<Permit, Wait> {
    let mut permit = Permit::default();
    for task in view.tasks().on_node(node).filter(|task| task.is_runnable()) {
        permit.guards.extend(may_stop(view, task, purpose, now)?.guards);
    }
    Ok(permit)
}

/// The rows of the table in the module's documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Case {
    Overridden { since: Timestamp },
    Snapshot,
    AlreadyAway,
    Repair { is_up: bool },
    Normal,
}

impl Case {
    fn of(set: &Set<'_>, health: Health, peers: &[Peer<'_>], purpose: Purpose) -> Self {
        let is_up = health.is_up();
        let up = peers.iter().filter(|peer| peer.health.is_up()).count() + usize::from(is_up);
        // One broken member must never let an update take the other member of a pair.
        let has_lost_majority = up < set.majority() && set.members.len() - up > 1;

        if purpose == Purpose::Snapshot {
            Self::Snapshot
        } else if !is_up && !has_lost_majority {
            Self::AlreadyAway
        } else if purpose == Purpose::Update && has_lost_majority {
            Self::Repair { is_up }
        } else {
            Self::Normal
        }
    }

    fn waits_for(self, peer: &Peer<'_>, now: Timestamp) -> bool {
        use Transition::{Monitored, Placing, Snapshot, Starting, Stopping};

        match (self, peer.health) {
            (_, Health::Healthy) | (Self::AlreadyAway, _) => false,
            (Self::Normal, _) => true,

            (
                Self::Overridden { since },
                Health::Changing(Stopping | Placing(_) | Starting | Monitored(_)),
            ) => peer.changed_at() >= since,
            (Self::Snapshot, Health::Changing(Snapshot(_))) => true,
            (Self::Snapshot, Health::Changing(Stopping | Placing(_) | Starting)) => {
                peer.changed_at().plus(SNAPSHOT_WAIT_MAX) > now
            }
            (Self::Overridden { .. } | Self::Snapshot, _) => false,

            // Members that still work go last, because replacing the others may restore the
            // majority. Two that both await the update must not wait for each other.
            (Self::Repair { is_up }, Health::Changing(Starting)) => is_up || !peer.is_outdated(),
            (Self::Repair { .. }, Health::Changing(_)) => true,
            (Self::Repair { is_up }, Health::Away(Fault::Unhealthy | Fault::Failed)) => {
                is_up && (peer.is_outdated() || peer.has_failed_on_new_spec())
            }
            (Self::Repair { .. }, Health::Away(_)) => false,
        }
    }

    fn retry_at(self, peer: &Peer<'_>) -> Option<Timestamp> {
        let limit = (self == Self::Snapshot).then(|| peer.changed_at().plus(SNAPSHOT_WAIT_MAX));
        peer.health.ends_at().or(limit)
    }
}

/// Another member of the task's set.
struct Peer<'a> {
    member: &'a Member<'a>,
    health: Health,
    /// The node of its task.
    node: Option<&'a Node>,
    /// Whether the deploy that replaces the task also changes this member.
    shares_update: bool,
}

fn are_updated_together(own: &Service, other: &Service) -> bool {
    let updates = own.update_status.as_ref().zip(other.update_status.as_ref());
    updates.is_some_and(|(own, other)| {
        own.state == UpdateState::Updating && other.started_at >= own.started_at.minus(SAME_DEPLOY)
    })
}

impl Peer<'_> {
    /// Returns whether the update repairs nothing: with it, this member has exited, or has become
    /// unhealthy again. One that has never been healthy may only lack the others.
    fn has_failed_on_new_spec(&self) -> bool {
        let was_healthy = self.member.task.is_some_and(|t| t.status.state == TaskState::Running);
        self.shares_update && (was_healthy || self.health == Health::Away(Fault::Failed))
    }

    /// Returns when its task was told to stop, or else was created.
    fn changed_at(&self) -> Timestamp {
        match self.member.task {
            Some(task) if task.is_runnable() => task.meta.created_at,
            Some(task) => task.meta.updated_at,
            None => self.member.service.meta.updated_at,
        }
    }

    /// Returns whether an update has yet to replace its task.
    fn is_outdated(&self) -> bool {
        let service = self.member.service;
        self.member.task.is_some_and(|task| spec_diff::is_outdated(task, service, self.node))
    }

    fn guards(&self) -> Vec<Guard> {
        let mut guards = vec![Guard::service(self.member.service)];
        guards.extend(self.member.task.map(|task| Guard::task(task)));
        guards.extend(self.node.map(Guard::node));
        guards
    }
}

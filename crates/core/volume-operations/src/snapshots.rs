//! The life of a local snapshot, which a release takes before an upgrade.
//!
//! A snapshot has one operation for each node with some of its volumes, its *parts*. They are
//! captured together, and fail together.
//!
//! | Phase | Meaning | Entered by |
//! |---|---|---|
//! | `Running` | The node copies files while the tasks run | the node |
//! | `Stopping` | It is prepared, so the release may stop the old task | the node |
//! | `Swapping` | The node pauses the writers, and captures the changes | the leader |
//! | `Done` | The copy is complete and durable | the node |
//! | `Failed` | It was not taken, or is gone. The record says why | any |
//!
//! Until all parts are captured, [`holds_start`] keeps the new image off the data. See
//! `design/snapshots.md`.

pub(crate) mod restore;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_state::{Action, Key, Plan, State, Step};
use types::id::ReleaseId;
use types::local_snapshot::{LIFETIME, LocalSnapshot};
use types::operation::{OperationKind, OperationOutcome, Phase};
use types::release::{RELEASES_KEPT, ReleaseState};
use types::{NodeId, Operation, ServiceSpec, Task, TaskState, Timestamp};

pub use self::restore::start_restores;
use crate::controller::has_passed;
use crate::progress::fail;

/// How long a node may take to accept a snapshot, and to capture it. Tasks wait meanwhile.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a node may copy files before and after the capture. It gives up earlier by itself.
const COPY_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// How long a prepared snapshot waits for the old task to stop. It is then captured in a pause.
const STOP_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// The volumes of a snapshot that are on one node.
#[derive(Debug, Clone, Copy)]
pub struct Part<'a> {
    /// The operation of that node.
    pub operation: &'a Operation,
    /// The operation's parameters.
    pub work: &'a LocalSnapshot,
}

/// The copies of some volumes from one moment.
#[derive(Debug, Clone)]
pub struct Snapshot<'a> {
    /// The release that takes it.
    pub release: ReleaseId,
    /// The image that belongs to this data, by service.
    pub images: &'a BTreeMap<String, String>,
    /// Its parts; never empty.
    pub parts: Vec<Part<'a>>,
}

impl<'a> Snapshot<'a> {
    /// Returns all snapshots, including those that have failed.
    pub fn all(view: &'a State) -> Vec<Self> {
        let mut parts = BTreeMap::<_, Vec<_>>::new();
        for operation in view.operations().iter() {
            if let Some(work) = operation.as_snapshot() {
                parts
                    .entry((work.release, &work.images))
                    .or_default()
                    .push(Part { operation, work });
            }
        }
        parts
            .into_iter()
            .map(|((release, images), parts)| Self { release, images, parts })
            .collect()
    }

    /// Returns the snapshots of a release.
    pub fn of_release(view: &'a State, release: ReleaseId) -> Vec<Self> {
        Self::all(view).into_iter().filter(|snapshot| snapshot.release == release).collect()
    }

    /// Returns the names of its volumes.
    pub fn volumes(&self) -> BTreeSet<&'a str> {
        self.parts.iter().flat_map(|part| part.work.volumes.keys()).map(String::as_str).collect()
    }

    /// Whether it has one of the volumes of `other`.
    pub fn shares_volume_with(&self, other: &Snapshot<'_>) -> bool {
        !self.volumes().is_disjoint(&other.volumes())
    }

    /// Returns why it was not taken, or is gone.
    pub fn failure(&self) -> Option<&'a str> {
        let failed = self.parts.iter().find(|part| part.operation.phase == Phase::Failed)?;
        Some(&failed.operation.outcome.message)
    }

    /// Whether all its parts are in this phase.
    pub fn is_in(&self, phase: Phase) -> bool {
        self.parts.iter().all(|part| part.operation.phase == phase)
    }

    /// Whether it has yet to be captured.
    pub fn is_pending(&self) -> bool {
        self.failure().is_none() && self.parts.iter().any(|part| part.work.captured_at.is_none())
    }

    /// Whether all other nodes have captured their parts. A node keeps its containers paused until
    /// then, so that there is a moment at which nothing writes to any of the volumes.
    pub fn is_captured_except_on(&self, node: NodeId) -> bool {
        self.parts.iter().all(|part| part.operation.node == node || part.work.captured_at.is_some())
    }

    /// Whether a spec has a different image from the one that belongs to the data.
    pub fn predates(&self, spec: &ServiceSpec) -> bool {
        let image = spec.task.container().map(|container| &container.image);
        self.images.get(&spec.annotations.name).is_some_and(|earlier| Some(earlier) != image)
    }

    /// Returns the step that makes the nodes of a prepared snapshot capture it.
    pub fn capture(&self) -> Step {
        Step::together(self.parts.iter().map(|part| {
            Action::Update(Operation { phase: Phase::Swapping, ..part.operation.clone() }.into())
        }))
    }

    fn is_used_by(&self, view: &State, task: &Task) -> bool {
        let local_part = self.parts.iter().find(|part| Some(part.operation.node) == task.node_id);
        local_part.is_some_and(|part| {
            volume_claims::uses(view, task).iter().any(|used| part.operation.concerns(&used.volume))
        })
    }

    /// Whether a task with a new image waits for nothing but the capture.
    fn is_awaited(&self, view: &State) -> bool {
        self.parts.iter().flat_map(|part| view.tasks().on_node(part.operation.node)).any(|task| {
            task.is_runnable()
                && task.desired_state >= TaskState::Running
                && task.status.state >= TaskState::Ready
                && self.predates(&task.service_spec)
        })
    }

    /// Whether one of its services has been given another image.
    fn has_upgrade_begun(&self, view: &State) -> bool {
        let mut services = self.images.keys().flat_map(|name| view.services().by_name(name));
        services.any(|service| self.predates(&service.spec))
    }
}

/// Returns whether a task must not start yet, because a snapshot of its volumes has to be captured
/// first. A task with the earlier image waits only during the capture itself.
pub fn holds_start(view: &State, task: &Task) -> bool {
    Snapshot::all(view).iter().any(|snapshot| {
        snapshot.is_pending()
            && (snapshot.predates(&task.service_spec) || snapshot.is_in(Phase::Swapping))
            && snapshot.is_used_by(view, task)
    })
}

/// Returns whether [`holds_start`] has held a task back ever since it was created, which proves
/// that it has not run. Its node reports such a task as starting.
pub fn has_always_held(view: &State, task: &Task) -> bool {
    Snapshot::all(view).iter().any(|snapshot| {
        let is_older = |part: &Part<'_>| part.operation.meta.created_at <= task.meta.created_at;
        snapshot.is_pending()
            && snapshot.parts.iter().all(is_older)
            && snapshot.predates(&task.service_spec)
            && snapshot.is_used_by(view, task)
    })
}

/// Plans the next step of each snapshot.
pub(crate) fn review(view: &State, now: Timestamp, plan: &mut Plan) {
    for snapshot in Snapshot::all(view) {
        if let Some(step) = next_step(view, &snapshot, now, plan) {
            plan.push(step);
        }
    }
}

fn next_step(
    view: &State,
    snapshot: &Snapshot<'_>,
    now: Timestamp,
    plan: &mut Plan,
) -> Option<Step> {
    let operations = || snapshot.parts.iter().map(|part| part.operation);
    let release = view.releases().get(snapshot.release);
    let is_deploying = release.is_some_and(|release| release.state == ReleaseState::Deploying);

    // An update continues after its release was interrupted, and then still needs the snapshot.
    let is_needless = !is_deploying && snapshot.is_pending() && !snapshot.has_upgrade_begun(view);
    if is_needless || (release.is_none() && !outlives_release(view, snapshot)) {
        return Some(Step::together(
            operations().map(|operation| Action::Remove(Key::Operation(operation.id))),
        ));
    }
    if snapshot.is_in(Phase::Failed) {
        return None;
    }

    let failure = snapshot
        .failure()
        .map(str::to_owned)
        .or_else(|| snapshot.parts.iter().find_map(|part| failure_reason(view, *part, now, plan)));
    if let Some(why) = failure {
        let remaining = operations().filter(|operation| operation.phase != Phase::Failed);
        return Some(Step::together(remaining.map(|operation| fail(operation, why.clone()))));
    }

    let prepared_at = operations().map(|operation| operation.meta.updated_at).max()?;
    let is_due = snapshot.is_in(Phase::Stopping)
        && (snapshot.is_awaited(view) || has_passed(prepared_at.plus(STOP_TIMEOUT), now, plan));
    is_due.then(|| snapshot.capture())
}

/// Whether a snapshot stays until it expires, although its release is gone. People remove a project
/// after a failed upgrade, when the snapshot may have the only usable data.
fn outlives_release(view: &State, snapshot: &Snapshot<'_>) -> bool {
    snapshot.is_in(Phase::Done)
        && snapshot.parts.iter().all(|Part { operation, .. }| {
            let newer = view.operations().iter().filter(|other| {
                other.as_snapshot().is_some()
                    && other.concerns(&operation.volume)
                    && other.meta.created_at > operation.meta.created_at
            });
            newer.count() < RELEASES_KEPT
        })
}

/// Returns why a part cannot be finished, or kept any longer.
fn failure_reason(view: &State, part: Part<'_>, now: Timestamp, plan: &mut Plan) -> Option<String> {
    let Part { operation, work } = part;
    let node = view.node_name(operation.node);
    if !view.nodes().contains(operation.node) {
        return Some(format!("node {node} was removed"));
    }
    if operation.phase == Phase::Done {
        let has_expired = has_passed(work.captured_at?.plus(LIFETIME), now, plan);
        return (has_expired && !restore::reads(view, operation))
            .then(|| "it has expired".to_owned());
    }

    if view.is_node_lost(operation.node) {
        return Some(format!("node {node} is down"));
    }
    for (volume, slot) in &work.volumes {
        let is_here = view.claim(volume, *slot).is_some_and(|claim| claim.node == operation.node);
        if work.captured_at.is_none() && (!is_here || view.operation_holding(volume).is_some()) {
            return Some(format!("volume {volume:?} was moved or restored meanwhile"));
        }
    }

    let timeout = match (operation.phase, work.captured_at) {
        (Phase::Stopping, _) => return None,
        (Phase::Assigned | Phase::Swapping, None) => RESPONSE_TIMEOUT,
        _ => COPY_TIMEOUT,
    };
    has_passed(operation.meta.updated_at.plus(timeout), now, plan)
        .then(|| format!("node {node} did not respond"))
}

/// Returns the action for a node's report. A node reports `Swapping` when it has captured its part,
/// and may report `Failed` after `Done`, when it has deleted the copy.
pub(crate) fn report(
    view: &State,
    part: Part<'_>,
    phase: Phase,
    outcome: OperationOutcome,
) -> Option<Action> {
    let mut work = part.work.clone();
    match (part.operation.phase, phase, work.captured_at) {
        (Phase::Failed, ..) => return None,
        (Phase::Swapping, Phase::Swapping, None) => work.captured_at = Some(view.time()),
        (Phase::Assigned, Phase::Running, _)
        | (Phase::Running, Phase::Stopping, _)
        | (Phase::Swapping, Phase::Done, Some(_))
        | (_, Phase::Failed, _) => {}
        _ => return None,
    }

    let work = OperationKind::LocalSnapshot(work);
    Some(Action::Update(Operation { work, phase, outcome, ..part.operation.clone() }.into()))
}

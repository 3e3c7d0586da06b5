//! The life of a local snapshot, which is taken before an upgrade.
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
//! Until all parts are captured, [`holds_start`] keeps the new image off the data. A snapshot
//! that loses a node until then begins again, with new operations. See `design/snapshots.md`.

pub(crate) mod restore;
mod retake;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_state::{Action, Key, Plan, State, Step};
use types::id::ReleaseId;
use types::local_snapshot::{LIFETIME, LocalSnapshot};
use types::operation::{OperationKind, OperationOutcome, Phase};
use types::release::{RELEASES_KEPT, ReleaseState};
use types::{Entropy, NodeId, Operation, ServiceSpec, Task, TaskState, Timestamp};
use volume_claims::writers;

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
                    .entry((work.release, operation.meta.created_at, &work.images))
                    .or_default()
                    .push(Part { operation, work });
            }
        }
        parts
            .into_iter()
            .map(|((release, _, images), parts)| Self { release, images, parts })
            .collect()
    }

    /// Returns the snapshots of a release and those that follow it outside one, oldest first.
    pub fn of_release(view: &'a State, release: ReleaseId) -> Vec<Self> {
        Self::all(view).into_iter().filter(|snapshot| snapshot.release == release).collect()
    }

    /// Returns the names of its volumes.
    pub fn volumes(&self) -> BTreeSet<&'a str> {
        self.parts.iter().flat_map(|part| part.work.volumes.keys()).map(String::as_str).collect()
    }

    /// Whether it precedes a one-off command or an update by hand, and so follows its release.
    pub fn is_outside_release(&self) -> bool {
        self.parts.iter().any(|part| part.work.is_outside_release)
    }

    /// Whether the new images do not start without it.
    pub fn is_required(&self) -> bool {
        self.parts.iter().any(|part| part.work.is_required)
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
        self.failure().is_none() && !self.is_captured()
    }

    /// Whether all its parts have been captured. It may have failed or expired since.
    pub fn is_captured(&self) -> bool {
        self.parts.iter().all(|part| part.work.captured_at.is_some())
    }

    /// Whether all other nodes have captured their parts. A node keeps its containers paused until
    /// then, so that there is a moment at which nothing writes to any of the volumes.
    pub fn is_captured_except_on(&self, node: NodeId) -> bool {
        self.parts.iter().all(|part| part.operation.node == node || part.work.captured_at.is_some())
    }

    /// Whether a spec has a different image from the one that belongs to the data.
    pub fn predates(&self, spec: &ServiceSpec) -> bool {
        let image = spec.task.container().map(|container| &container.image);
        self.images.get(writers::service_name(spec)).is_some_and(|earlier| Some(earlier) != image)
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

    /// Whether one of its services, or a one-off command of them, has been given another image.
    fn has_upgrade_begun(&self, view: &State) -> bool {
        view.services().iter().any(|service| self.predates(&service.spec))
    }
}

/// Returns whether a task must not start yet, because a snapshot of its volumes has to be captured
/// first. A task with the earlier image waits only during the capture itself.
pub fn holds_start(view: &State, task: &Task) -> bool {
    if writers::gate(view, task).is_some_and(|gate| gate.is_required) {
        return true;
    }

    Snapshot::all(view).iter().any(|snapshot| {
        snapshot.is_pending()
            && (snapshot.predates(&task.service_spec) || snapshot.is_in(Phase::Swapping))
            && snapshot.is_used_by(view, task)
    })
}

/// Returns whether [`holds_start`] has held a task back ever since it was created, which proves
/// that it has not run. Its node reports such a task as starting.
pub fn has_always_held(view: &State, task: &Task) -> bool {
    holds_start(view, task)
        && writers::gate(view, task).is_some_and(|gate| gate.begun_at <= task.meta.created_at)
}

/// Plans the next step of each snapshot.
pub(crate) fn review(view: &State, now: Timestamp, entropy: &mut dyn Entropy, plan: &mut Plan) {
    for snapshot in Snapshot::all(view) {
        if let Some(step) = next_step(view, &snapshot, now, entropy, plan) {
            plan.push(step);
        }
    }
}

fn next_step(
    view: &State,
    snapshot: &Snapshot<'_>,
    now: Timestamp,
    entropy: &mut dyn Entropy,
    plan: &mut Plan,
) -> Option<Step> {
    let operations = || snapshot.parts.iter().map(|part| part.operation);
    if is_discarded(view, snapshot) {
        return Some(Step::together(
            operations().map(|operation| Action::Remove(Key::Operation(operation.id))),
        ));
    }
    if snapshot.is_in(Phase::Failed) {
        return None;
    }

    let has_lost_node = operations()
        .any(|operation| operation.phase != Phase::Assigned && view.is_node_lost(operation.node));
    if has_lost_node && let Some(actions) = retake::actions(snapshot, entropy) {
        return Some(Step::together(actions));
    }

    let failure = snapshot.failure().map(str::to_owned).or_else(|| {
        snapshot.parts.iter().find_map(|part| failure_reason(view, snapshot, *part, now, plan))
    });
    if let Some(why) = failure {
        let remaining = operations().filter(|operation| operation.phase != Phase::Failed);
        return Some(Step::together(remaining.map(|operation| fail(operation, why.clone()))));
    }

    // Outside a release, the new task is not even placed before the capture.
    let prepared_at = operations().map(|operation| operation.meta.updated_at).max()?;
    let is_due = snapshot.is_in(Phase::Stopping)
        && (snapshot.is_outside_release()
            || snapshot.is_awaited(view)
            || has_passed(prepared_at.plus(STOP_TIMEOUT), now, plan));
    is_due.then(|| snapshot.capture())
}

/// Whether the records of a snapshot are deleted, and with them its files.
fn is_discarded(view: &State, snapshot: &Snapshot<'_>) -> bool {
    let Some(release) = view.releases().get(snapshot.release) else {
        return !outlives_release(view, snapshot);
    };

    // An update continues after its release was interrupted, and then still needs the snapshot.
    if snapshot.is_pending() {
        let is_deploying =
            release.state == ReleaseState::Deploying && !snapshot.is_outside_release();
        return !is_deploying && !snapshot.has_upgrade_begun(view);
    }

    // Any number of updates by hand can follow one release.
    snapshot.is_outside_release()
        && is_displaced(view, snapshot)
        && !snapshot.parts.iter().any(|part| restore::reads(view, part.operation))
}

/// Whether a snapshot stays until it expires, although its release is gone. People remove a project
/// after a failed upgrade, when the snapshot may have the only usable data.
fn outlives_release(view: &State, snapshot: &Snapshot<'_>) -> bool {
    snapshot.is_in(Phase::Done) && !is_displaced(view, snapshot)
}

/// Whether one of its volumes has as many newer snapshots as a stack keeps releases. Attempts
/// that have failed displace only each other.
fn is_displaced(view: &State, snapshot: &Snapshot<'_>) -> bool {
    snapshot.parts.iter().any(|Part { operation, .. }| {
        let newer = view.operations().iter().filter(|other| {
            other.as_snapshot().is_some()
                && (other.phase != Phase::Failed || operation.phase == Phase::Failed)
                && other.concerns(&operation.volume)
                && other.meta.created_at > operation.meta.created_at
        });
        newer.count() >= RELEASES_KEPT
    })
}

/// Returns why a part cannot be finished, or kept any longer.
fn failure_reason(
    view: &State,
    snapshot: &Snapshot<'_>,
    part: Part<'_>,
    now: Timestamp,
    plan: &mut Plan,
) -> Option<String> {
    let Part { operation, work } = part;
    let node = view.node_name(operation.node);
    let Some(holder) = view.nodes().get(operation.node) else {
        return Some(format!("node {node} was removed"));
    };
    if operation.phase == Phase::Done {
        let has_expired = has_passed(work.captured_at?.plus(LIFETIME), now, plan);
        return (has_expired && !restore::reads(view, operation))
            .then(|| "it has expired".to_owned());
    }

    for (volume, slot) in &work.volumes {
        let is_here = view.claim(volume, *slot).is_some_and(|claim| claim.node == operation.node);
        if work.captured_at.is_none() && (!is_here || view.operation_holding(volume).is_some()) {
            return Some(format!("volume {volume:?} was moved or restored meanwhile"));
        }
    }

    if view.is_node_lost(operation.node) {
        let is_awaited = retake::awaits_return(view, snapshot, part, now, plan);
        return (!is_awaited).then(|| format!("node {node} is down"));
    }

    let timeout = match (operation.phase, work.captured_at) {
        (Phase::Stopping, _) => return None,
        (Phase::Assigned | Phase::Swapping, None) => RESPONSE_TIMEOUT,
        _ => COPY_TIMEOUT,
    };

    // The time during which the node was away does not count.
    let mut since = operation.meta.updated_at;
    if work.captured_at.is_some() || !work.earlier_attempts.is_empty() {
        since = since.max(holder.meta.updated_at);
    }
    has_passed(since.plus(timeout), now, plan).then(|| format!("node {node} did not respond"))
}

/// Returns the actions for a node's report. A node reports `Swapping` when it has captured its
/// part, and may report `Failed` after `Done`, when it has deleted the copy. It reports `Running`
/// again when it has restarted.
pub(crate) fn report(
    view: &State,
    part: Part<'_>,
    phase: Phase,
    outcome: OperationOutcome,
    entropy: &mut dyn Entropy,
) -> Vec<Action> {
    let mut work = part.work.clone();
    match (part.operation.phase, phase, work.captured_at) {
        (Phase::Failed, ..) => return Vec::new(),
        (Phase::Stopping | Phase::Swapping, Phase::Running, _) => {
            return retake::after_restart(view, part, entropy);
        }
        (Phase::Swapping, Phase::Swapping, None) => work.captured_at = Some(view.time()),
        (Phase::Assigned, Phase::Running, _)
        | (Phase::Running, Phase::Stopping, _)
        | (Phase::Swapping, Phase::Done, Some(_))
        | (_, Phase::Failed, _) => {}
        _ => return Vec::new(),
    }

    let work = OperationKind::LocalSnapshot(work);
    vec![Action::Update(Operation { work, phase, outcome, ..part.operation.clone() }.into())]
}

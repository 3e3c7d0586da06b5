//! Validates requests for backups and restores, and picks the node that carries them out.

use std::sync::Arc;

use cluster_state::{Action, State};
use types::backup::{Method, PAUSE_DEFAULT};
use types::operation::{OperationKind, OperationOutcome, Phase, Restore, Verify};
use types::{Claim, Meta, NodeId, Operation, OperationId, Refusal, Target};

use crate::history::History;
use crate::progress::fail;
use crate::schedule::{FIRST_COPY, Subject, choose_manager, declared};
use crate::settings::BackupSettings;

/// Maximum number of active operations beyond which requests are refused.
const ACTIVE_MAX: usize = 1_000;

const SELECT_NODE: &str = "select the node to restore on with --node";

/// The hint for a volume without a claim, in a request that needs its data.
pub(crate) const PIN_FIRST: &str = "pin it to its node first if no service uses it";

pub(crate) type Result<T> = std::result::Result<T, Refusal>;

/// An operation that an operator asks for.
#[derive(Debug, Clone)]
pub struct OperationRequest {
    /// The name of the volume, or empty for the cluster state.
    pub volume: String,
    /// The slot of the volume's claim. May be `None` if the volume has at most one claim.
    pub slot: Option<u64>,
    /// The name of the backup target. `None` selects the volume's target, or else the only target.
    pub target: Option<String>,
    /// What is to be done.
    pub kind: RequestKind,
}

/// The kinds of requests.
#[derive(Debug, Clone)]
pub enum RequestKind {
    /// Test the target.
    Check,
    /// List the snapshots.
    List,
    /// Take a backup, by default as the volume's labels say.
    Backup(Option<Method>),
    /// Restore a backup.
    Restore(RestoreRequest),
    /// Restore a backup into temporary files.
    Verify {
        /// A prefix of the snapshot's ID; empty for the one that a restore would take.
        prefix: String,
        /// The node to restore on; `None` for the node of the volume.
        node: Option<NodeId>,
    },
}

/// The choices of a restore.
#[derive(Debug, Clone, Default)]
pub struct RestoreRequest {
    /// A prefix of the snapshot's ID; empty for the newest.
    pub snapshot: String,
    /// A new volume to restore into.
    pub new_name: Option<String>,
    /// The node to restore on; `None` for the node of the volume.
    pub node: Option<NodeId>,
    /// An unreachable node that the operator knows to be off.
    pub abandoned: Option<NodeId>,
}

/// What an operation does, to which copy, and on which node.
struct Assignment {
    subject: Subject,
    node: NodeId,
    work: OperationKind,
}

/// The actions that start an operation with this ID.
///
/// # Errors
/// If it cannot be done, or would put data at risk.
pub fn start(view: &State, id: OperationId, request: OperationRequest) -> Result<Vec<Action>> {
    check_capacity(view)?;

    let slot = slot_of(view, &request.volume, request.slot)?;
    let source = (request.volume.clone(), slot);
    let settings = declared(view).remove(&source).and_then(|read| read.ok());
    let history = History::of(view);
    let target = target_of(view, &request, settings.as_ref(), &history, &source)?;
    let Assignment { subject, node, work } =
        assign(view, &history, request.kind, source, target, settings)?;

    // A subject has one operation at a time, apart from those that only ask the target.
    let only_asks_target = matches!(work, OperationKind::Check | OperationKind::List);
    let mut actions = Vec::new();
    if !only_asks_target && let Some(other) = history.active.get(&subject) {
        actions.push(supersede(view, other)?);
    }

    let operation = Operation {
        id,
        meta: Meta::default(),
        volume: subject.0,
        slot: subject.1,
        node,
        target: target.name().to_owned(),
        work,
        phase: Phase::Assigned,
        outcome: OperationOutcome::default(),
    };
    actions.push(Action::Create(operation.into()));
    Ok(actions)
}

fn assign(
    view: &State,
    history: &History<'_>,
    kind: RequestKind,
    subject: Subject,
    target: &Target,
    settings: Option<BackupSettings>,
) -> Result<Assignment> {
    match kind {
        RequestKind::Check => {
            // A check may create the repository, so test a read-only target by listing it instead.
            let work = if target.is_read_only { OperationKind::List } else { OperationKind::Check };
            Ok(Assignment { subject, node: any_manager(view)?, work })
        }
        RequestKind::List => {
            Ok(Assignment { subject, node: any_manager(view)?, work: OperationKind::List })
        }
        RequestKind::Backup(requested) => {
            let method = requested
                .or(settings.map(|settings| settings.method))
                .unwrap_or(Method::Snapshot(PAUSE_DEFAULT));
            let node = node_to_back_up(view, &subject, target)?;
            if matches!(method, Method::Snapshot(_)) {
                crate::member_sets::check_snapshot(view, &subject)?;
            }
            Ok(Assignment {
                subject,
                node,
                work: OperationKind::Backup { method, retention: None },
            })
        }
        RequestKind::Restore(request) => assign_restore(view, subject, request),
        RequestKind::Verify { prefix, node } => {
            let node = node_to_verify_on(view, history, &subject, node)?;
            Ok(Assignment {
                subject,
                node,
                work: OperationKind::Verify(Verify::Snapshot { prefix }),
            })
        }
    }
}

pub(crate) fn check_capacity(view: &State) -> Result<()> {
    if view.operations().iter().filter(|o| o.is_active()).count() >= ACTIVE_MAX {
        let cause = format!("{ACTIVE_MAX} operations are already active");
        return Err(Refusal::new(cause, "wait for them, or cancel some"));
    }
    Ok(())
}

/// Fails a conflicting operation on a lost node, so that it does not block recovery.
fn supersede(view: &State, other: &Operation) -> Result<Action> {
    let mut nodes = other.as_move().map(|m| m.from).into_iter().chain([other.node]);
    match nodes.find(|node| view.is_node_lost(*node)) {
        Some(node) => Ok(fail(other, format!("node {} is down", view.node_name(node)))),
        None => Err(busy(other)),
    }
}

pub(crate) fn busy(other: &Operation) -> Refusal {
    Refusal::new(
        format!("a {} of it is already active", other.work.name()),
        format!("wait for it, or run `swarmctl backup cancel {}`", other.id),
    )
}

/// Returns the requested slot, or else that of the volume's only claim.
pub(crate) fn slot_of(view: &State, volume: &str, requested: Option<u64>) -> Result<u64> {
    if let Some(slot) = requested {
        return Ok(slot);
    }

    let mut slots = view.claims_of(volume).map(|claim| claim.slot);
    let first = slots.next().unwrap_or(FIRST_COPY);
    if slots.next().is_some() {
        return Err(Refusal::new(
            format!("volume {volume:?} has a copy for each replica"),
            "select the replica with --slot",
        ));
    }
    Ok(first)
}

fn target_of<'a>(
    view: &'a State,
    request: &OperationRequest,
    settings: Option<&BackupSettings>,
    history: &History<'_>,
    source: &Subject,
) -> Result<&'a Arc<Target>> {
    let is_check = matches!(request.kind, RequestKind::Check);
    let is_usable = |target: &&Arc<Target>| target.is_confirmed || is_check;
    let hint = "`swarmctl backup target ls` lists the targets";
    if let Some(name) = request.target.as_ref().or(settings.map(|settings| &settings.target)) {
        let missing = || Refusal::new(format!("backup target {name:?} does not exist"), hint);
        return view.target(name).filter(is_usable).ok_or_else(missing);
    }

    // Without a name, prefer the targets that have a backup of this subject.
    let mut targets: Vec<_> = view.targets().iter().filter(is_usable).collect();
    let was_used = |target: &&Arc<Target>| history.latest(source, target.name()).success.is_some();
    if targets.iter().any(was_used) {
        targets.retain(was_used);
    }

    // Among several, a restore must not guess which one has the wanted data.
    let default = volume_claims::default_backups::target(view)
        .filter(|default| targets.iter().any(|target| target.id == default.id));
    if let (RequestKind::Backup(_), Some(default)) = (&request.kind, default) {
        return Ok(default);
    }

    match targets[..] {
        [only] => Ok(only),
        [] => Err(Refusal::new(
            "the cluster has no backup target",
            "add one with `swarmctl backup target add NAME LOCATION`",
        )),
        _ => {
            Err(Refusal::new("the cluster has several backup targets", "select one with --target"))
        }
    }
}

fn any_manager(view: &State) -> Result<NodeId> {
    let none = || Refusal::new("no manager is ready", "try again in a moment");
    let ready = choose_manager(view, None).filter(|node| !view.is_node_lost(*node));
    ready.ok_or_else(none)
}

fn node_to_back_up(view: &State, (volume, slot): &Subject, target: &Target) -> Result<NodeId> {
    if target.is_read_only {
        let cause = format!("backup target {:?} is read-only", target.name());
        return Err(Refusal::new(cause, "select another one with --target"));
    }
    if volume.is_empty() {
        return any_manager(view);
    }

    let claim = view.claim(volume, *slot).ok_or_else(|| no_claim(volume, PIN_FIRST))?;
    crate::host_paths::check_node(view, volume, claim.node)?;
    crate::generations::check_current(view, claim)?;
    crate::replicated::check_access(view, volume, claim.node)?;
    check_node(view, claim.node, "bring the node back")
}

fn node_to_verify_on(
    view: &State,
    history: &History<'_>,
    subject: &Subject,
    wanted: Option<NodeId>,
) -> Result<NodeId> {
    // A request displaces a first backup, after which there would be nothing to verify.
    let is_backup =
        |operation: &&&Operation| matches!(operation.work, OperationKind::Backup { .. });
    if let Some(first) = history.background.get(subject).filter(is_backup) {
        return Err(busy(first));
    }

    let (volume, slot) = subject;
    let claimed = view.claim(volume, *slot).map(|claim| claim.node);
    match (volume.as_str(), wanted.or(claimed)) {
        ("", None) => any_manager(view),
        // Its repository has the password from which all others are derived.
        ("", Some(_)) => {
            Err(Refusal::new("the cluster state is verified on a manager", "leave out --node"))
        }
        (_, Some(node)) => check_node(view, node, SELECT_NODE),
        (_, None) => Err(no_claim(volume, SELECT_NODE)),
    }
}

/// Refuses a volume that has no claim. The most likely cause is a mistyped name.
pub(crate) fn no_claim(volume: &str, alternative: &str) -> Refusal {
    Refusal::new(
        format!("no node is recorded for volume {volume:?}"),
        format!("check its name and slot with `swarmctl volume ls`, or {alternative}"),
    )
}

/// Checks that a node is up, and that its agent supports volume operations.
pub(crate) fn check_node(view: &State, node: NodeId, hint: &str) -> Result<NodeId> {
    let name = view.node_name(node);
    if view.is_node_lost(node) {
        return Err(Refusal::new(format!("node {name} is unavailable"), hint));
    }
    if !view.inventories().contains(node) {
        return Err(Refusal::new(
            format!("node {name} does not report its volumes"),
            "backups and moves need swarmd with a Docker Engine on the node",
        ));
    }
    Ok(node)
}

fn assign_restore(view: &State, source: Subject, request: RestoreRequest) -> Result<Assignment> {
    let (source, source_slot) = source;
    let claimed_node = view.claim(&source, source_slot).map(|claim| claim.node);
    let node = request.node.or(claimed_node).ok_or_else(|| no_claim(&source, SELECT_NODE))?;
    check_node(view, node, SELECT_NODE)?;

    let subject = match request.new_name {
        Some(name) if !volume_claims::holders(view, &name).is_empty() => {
            let cause = format!("volume {name:?} already exists");
            return Err(Refusal::new(cause, "remove it, or choose another name"));
        }
        Some(name) => (name, FIRST_COPY),
        None => (source.clone(), source_slot),
    };
    let (volume, slot) = &subject;
    crate::host_paths::check_node(view, volume, node)?;
    crate::replicated::check_access(view, volume, node)?;

    let replaced = view.claim(volume, *slot);
    check_fence(view, replaced, request.abandoned)?;
    if replaced.is_none_or(|claim| claim.node != node) {
        check_new_node(view, &subject, node)?;
    }

    let work = OperationKind::Restore(Restore {
        source,
        source_slot,
        snapshot: request.snapshot,
        abandoned: request.abandoned,
    });
    Ok(Assignment { subject, node, work })
}

/// Checks the node to which a restore brings a claim.
fn check_new_node(view: &State, subject: &Subject, node: NodeId) -> Result<()> {
    let (volume, slot) = subject;
    check_no_other_copy(view, volume, *slot, node)?;
    crate::moves::check_constraints(view, &[subject.clone()].into(), node)
}

/// Refuses a node that has another replica's copy of a volume, or is about to get one.
pub(crate) fn check_no_other_copy(
    view: &State,
    volume: &str,
    slot: u64,
    node: NodeId,
) -> Result<()> {
    let name = view.node_name(node);

    let present = view.claims_of(volume).find(|claim| claim.slot != slot && claim.node == node);
    if let Some(other) = present {
        let cause = format!("node {name} holds the copy of replica {}", other.slot);
        return Err(Refusal::new(cause, SELECT_NODE));
    }

    let arriving = view
        .operations_arriving(volume, node)
        .find(|operation| !operation.concerns_copy(volume, slot));
    if let Some(other) = arriving {
        let cause = format!("node {name} is receiving the copy of replica {}", other.slot);
        return Err(Refusal::new(cause, SELECT_NODE));
    }
    Ok(())
}

/// Refuses a restore while the claim's node is down, unless the operator has abandoned that node.
/// An unreachable node may still run the task, and the managers cannot stop it.
fn check_fence(view: &State, claim: Option<&Arc<Claim>>, abandoned: Option<NodeId>) -> Result<()> {
    let holder = claim.map(|claim| claim.node);
    if let Some(node) = abandoned.filter(|node| Some(*node) != holder) {
        let cause = format!("node {} does not hold the volume", view.node_name(node));
        return Err(Refusal::new(cause, "leave out --abandon"));
    }

    let is_down = |node: &NodeId| view.is_node_lost(*node) && view.nodes().contains(*node);
    match holder.filter(is_down).map(|node| view.node_name(node)) {
        Some(node) if abandoned.is_none() => Err(Refusal::new(
            format!("node {node} holds the volume and is unreachable, so its task may still run"),
            format!("make sure that the machine is off, then add --abandon {node}"),
        )),
        _ => Ok(()),
    }
}

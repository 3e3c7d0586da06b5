//! Restore drills.
//!
//! ```text
//! restoring ──> starting ──> checking ──> removing ──> ended
//! ```
//!
//! A drill gets its verdict when it enters `removing`, from any earlier phase. It passes only by
//! what nodes have reported: finished restores, healthy tasks and a completed command. What says
//! nothing about the backups, such as a full disk, skips it.

mod health;
mod plan;
pub(crate) mod status;

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_state::{Draft, Record, State};
use control_base::stacks::label_of;
use types::access::{Owned, Stack};
use types::copies::setting::{CRON, TIME_ZONE, TIMEOUT};
use types::copies::{DRILL_LABEL, Drill, DrillPhase, Drills, NO_ROOM, StackCopy, Verdict};
use types::copies::{drill_prefix, drill_stack, image_volumes_entry, is_copy};
use types::operation::OperationKind;
use types::task::Eviction;
use types::{Entropy, NodeId, Operation, ServiceSpec, Timestamp};
use volume_claims::{FIRST_COPY, named_volumes};
use wire::swarm::v1 as pb;

use self::health::Health;
use self::plan::Plan;
use crate::data::{self, Progress};
use crate::removal::{self, Remains};
use crate::{Result, record, refuse, services_of, setting};

/// How long a drill waits for the services, and then for the command, unless the project says.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(15 * 60);

/// After this long, a drill ends although a node has not deleted its volumes. The order stands.
const REMOVAL_TIME_MAX: Duration = Duration::from_secs(10 * 60);

/// How long a scheduled drill waits for deploys, backups and other drills to end.
const POSTPONEMENT_MAX: Duration = Duration::from_secs(6 * 3_600);

const CHANGED: &str = "the volumes of the project have changed since the drill began";

/// Returns the stacks that have drills, or a schedule for them.
pub(crate) fn projects(state: &State) -> BTreeSet<&str> {
    let labeled = state.services().iter().filter(|service| {
        service.spec.annotations.labels.contains_key(DRILL_LABEL) && !is_copy(&service.spec)
    });
    let mut candidates: BTreeSet<_> = labeled.filter_map(|service| label_of(&**service)).collect();

    // The schedule outlives the service that it was deployed with.
    let with_schedule = state.releases().iter().filter(|release| {
        release.settings.as_ref().is_some_and(|settings| settings.labels.contains_key(DRILL_LABEL))
    });
    candidates.extend(with_schedule.map(|release| release.stack()));
    let scheduled = candidates.into_iter().filter(|name| cron(state, name).is_some());

    let recorded = state.stacks().iter().filter_map(|stack| stack.drills());
    scheduled.chain(recorded.map(|drills| drills.parent.as_str())).collect()
}

fn cron<'a>(state: &'a State, parent: &'a str) -> Option<&'a str> {
    let is_preview = state.stack(parent).is_some_and(|stack| stack.copy.is_some());
    setting(state, parent, DRILL_LABEL, CRON).filter(|cron| !cron.is_empty() && !is_preview)
}

/// Returns the first time of the schedule after `time`, or why the schedule is invalid.
fn next_time(
    state: &State,
    parent: &str,
    time: Timestamp,
) -> std::result::Result<Option<Timestamp>, String> {
    let Some(cron) = cron(state, parent) else {
        return Ok(None);
    };
    let time_zone = setting(state, parent, DRILL_LABEL, TIME_ZONE).unwrap_or_default();
    let calendar = volume_operations::calendar(cron, time_zone)?;
    Ok(volume_operations::next_due(state, &calendar, time))
}

fn record_of<'a>(state: &'a State, parent: &str) -> Option<(&'a Stack, &'a Drills)> {
    let stack: &Stack = state.stack(&drill_stack(parent))?;
    stack.drills().filter(|drills| drills.parent == parent).map(|drills| (stack, drills))
}

fn create_record(draft: &mut Draft, parent: &str, entropy: &mut dyn Entropy) -> Result<()> {
    let latest = Drill { started_at: draft.state().time(), ..Drill::default() };
    let drills = Drills { parent: parent.to_owned(), latest, ..Drills::default() };
    record::create(draft, &drill_stack(parent), StackCopy::Drills(Box::new(drills)), entropy)
}

fn edit(draft: &mut Draft, parent: &str, change: impl FnOnce(&mut Drills)) -> Result<()> {
    record::edit(draft, &drill_stack(parent), |stack| {
        if let Some(StackCopy::Drills(drills)) = &mut stack.copy {
            change(drills);
        }
    })
}

fn enter(draft: &mut Draft, parent: &str, phase: DrillPhase) -> Result<()> {
    let now = draft.state().time();
    edit(draft, parent, |drills| {
        let drill = &mut drills.latest;
        if drill.phase == DrillPhase::Restoring && phase == DrillPhase::Starting {
            drill.restore_time = now.since(drill.started_at);
        }
        drill.phase = phase;
        drill.phase_since = now;
    })
}

/// Gives the drill its verdict, and begins the removal.
fn conclude(draft: &mut Draft, parent: &str, verdict: Verdict, message: String) -> Result<()> {
    enter(draft, parent, DrillPhase::Removing)?;
    edit(draft, parent, |drills| {
        drills.latest.verdict = Some(verdict);
        drills.latest.message = message;

        let result = Drill { volumes: BTreeSet::new(), ..drills.latest.clone() };
        match verdict {
            Verdict::Passed => {
                drills.last_pass = Some(result);
                drills.last_failure = None;
            }
            Verdict::Failed => drills.last_failure = Some(result),
            Verdict::Skipped => {}
        }
    })
}

/// Starts a drill now, unless one is running. The caller runs this without a user's limits, because
/// `principal` is checked here.
///
/// # Errors
/// If the project cannot be copied. Nothing is recorded then.
pub fn start(
    draft: &mut Draft,
    parent: &str,
    principal: &access::Principal,
    entropy: &mut dyn Entropy,
) -> Result<pb::DrillStatus> {
    let state = draft.state().clone();
    principal.require_stack(&state, parent)?;
    if services_of(&state, parent).next().is_none() {
        return refuse(format!("project {parent} has no services"));
    }
    if state.stack(parent).is_some_and(|stack| stack.copy.is_some()) {
        return refuse(format!("project {parent} is a preview or a drill, and has no backups"));
    }

    match record_of(&state, parent).map(|(_, drills)| drills.latest.phase) {
        None => {
            create_record(draft, parent, entropy)?;
            begin(draft, parent, entropy)?;
        }
        Some(DrillPhase::Ended) => begin(draft, parent, entropy)?,
        Some(DrillPhase::Removing) => {
            return refuse(format!("the last drill of {parent} is being removed; try again soon"));
        }
        Some(_) => {}
    }
    Ok(status::of(draft.state(), parent))
}

/// Starts the restores of a new drill. After an error, the drill has its number but no verdict.
fn begin(draft: &mut Draft, parent: &str, entropy: &mut dyn Entropy) -> Result<()> {
    let state = draft.state().clone();
    let Some((stack, drills)) = record_of(&state, parent) else { return Ok(()) };
    let now = state.time();
    let number = drills.latest.number + 1;

    // The record keeps only what a node that is down may still have.
    let keeps_volumes = !removal::holders(&state, stack).is_empty();
    record::edit(draft, stack.name(), |stack| {
        let Owned { services, networks, volumes, .. } = &mut stack.owned;
        services.retain(|id| state.services().contains(*id));
        networks.retain(|id| state.networks().contains(*id));
        if !keeps_volumes {
            volumes.clear();
        }
    })?;
    edit(draft, parent, |drills| {
        drills.latest = Drill { number, started_at: now, ..Drill::default() };
    })?;
    enter(draft, parent, DrillPhase::Restoring)?;

    let plan = Plan::of(&state, stack, parent, number)?;
    if let Err(why) = crate::nodes::choose(&state, parent, &plan.sources) {
        return conclude(draft, parent, Verdict::Skipped, why);
    }

    // The numbers start again with a new record, so an earlier drill may have had these names.
    removal::forget_restores(draft, &drill_prefix(parent, number))?;
    own_volumes(draft, stack.name(), &plan)?;
    data::restore(draft, parent, &plan.sources, entropy)?;
    edit(draft, parent, |drills| {
        drills.latest.backup_time = data::oldest(&plan.sources);
        drills.latest.volumes = plan.sources.into_keys().collect();
    })
}

/// Records the volumes that a plan will create, and refuses one that somebody else has.
fn own_volumes(draft: &mut Draft, name: &str, plan: &Plan) -> Result<()> {
    let state = draft.state().clone();
    let specs = plan.services.iter().chain(&plan.command);
    let mounted = specs.flat_map(named_volumes).map(|mount| mount.source.clone());
    let volumes: BTreeSet<_> = mounted.chain(plan.sources.keys().cloned()).collect();

    let is_foreign = |volume: &&String| {
        state.stack(name).is_some_and(|stack| !stack.records_volume(volume))
            && !privileges::volumes::is_new_volume(&state, volume)
    };
    if let Some(volume) = volumes.iter().find(is_foreign) {
        return refuse(format!("volume {volume:?} already exists"));
    }

    let entries = plan.services.iter().map(|spec| image_volumes_entry(&spec.annotations.name));
    record::edit(draft, name, |stack| stack.owned.volumes.extend(entries.chain(volumes)))
}

/// Takes the next step of a project's drills.
pub(crate) fn advance(draft: &mut Draft, parent: &str, entropy: &mut dyn Entropy) -> Result<()> {
    let state = draft.state().clone();
    let Some((stack, drills)) = record_of(&state, parent) else {
        // The status reports a name that is taken.
        let is_free = record::check_unused(&state, &drill_stack(parent)).is_ok();
        return if is_free { create_record(draft, parent, entropy) } else { Ok(()) };
    };

    let drill = &drills.latest;
    if drill.phase < DrillPhase::Removing
        && let Some((verdict, why)) = interruption(&state, stack, drills)
    {
        return conclude(draft, parent, verdict, why);
    }

    match drill.phase {
        DrillPhase::Restoring => await_restores(draft, stack, drills, entropy),
        DrillPhase::Starting | DrillPhase::Checking => await_health(draft, stack, drills, entropy),
        DrillPhase::Removing => {
            let is_overdue = state.time().since(drill.phase_since) > REMOVAL_TIME_MAX;
            let remains = removal::step(draft, stack, drill.phase_since)?;
            if remains == Remains::Work && !is_overdue {
                return Ok(());
            }
            enter(draft, parent, DrillPhase::Ended)
        }
        DrillPhase::Ended => await_schedule(draft, stack, drills, entropy),
    }
}

/// Returns why a drill cannot continue.
fn interruption(state: &State, stack: &Stack, drills: &Drills) -> Option<(Verdict, String)> {
    if services_of(state, &drills.parent).next().is_none() {
        return Some((Verdict::Skipped, "the project was removed".to_owned()));
    }

    let nodes: BTreeSet<NodeId> = drills
        .latest
        .volumes
        .iter()
        .filter_map(|volume| match state.claim(volume, FIRST_COPY) {
            Some(claim) => Some(claim.node),
            None => data::latest_restore(state, volume).map(|operation| operation.node),
        })
        .collect();
    let tasks = || stack.owned.services.iter().flat_map(|id| state.tasks().of_service(*id));
    if tasks().any(|task| matches!(task.eviction.as_deref(), Some(Eviction::PreemptedBy(_)))) {
        return Some((Verdict::Skipped, "another service needed the room of the copy".to_owned()));
    }

    if tasks().any(|task| task.status.has_lacked_memory()) {
        return Some((Verdict::Skipped, "a task of the copy ran out of memory".to_owned()));
    }
    if tasks().any(|task| task.status.has_lacked_disk()) {
        return Some((Verdict::Skipped, "a node of the copy is short of disk space".to_owned()));
    }

    let busy = tasks().filter(|task| task.is_runnable()).filter_map(|task| task.node_id);
    let mut all = nodes.iter().copied().chain(busy);

    if let Some(node) = all.find(|node| reboots::is_rebooting(state, *node)) {
        return Some((Verdict::Skipped, format!("node {} reboots", state.node_name(node))));
    }
    let lost = nodes.iter().find(|node| state.is_node_lost(**node))?;
    let why = format!("node {}, which has the copy, is down", state.node_name(*lost));
    Some((Verdict::Failed, why))
}

fn await_restores(
    draft: &mut Draft,
    stack: &Stack,
    drills: &Drills,
    entropy: &mut dyn Entropy,
) -> Result<()> {
    let state = draft.state().clone();
    let parent = &drills.parent;
    match data::progress(&state, &drills.latest.volumes) {
        Progress::Running => Ok(()),
        Progress::Failed { volume, operation } => {
            let (verdict, why) = failed_restore(&state, volume, operation);
            conclude(draft, parent, verdict, why)
        }
        Progress::Done => {
            enter(draft, parent, DrillPhase::Starting)?;
            let Some(plan) = current_plan(&state, stack, drills) else {
                return conclude(draft, parent, Verdict::Skipped, CHANGED.to_owned());
            };

            let launched = own_volumes(draft, stack.name(), &plan)
                .and_then(|()| launch(draft, stack.name(), &plan, &plan.services, entropy));
            launched.or_else(|error| conclude(draft, parent, Verdict::Failed, error.to_string()))
        }
    }
}

/// Plans the drill again, because no plan is stored. A deploy may have made it impossible.
fn current_plan(state: &State, stack: &Stack, drills: &Drills) -> Option<Plan> {
    let plan = Plan::of(state, stack, &drills.parent, drills.latest.number).ok()?;
    plan.sources.keys().all(|volume| drills.latest.volumes.contains(volume)).then_some(plan)
}

/// A lack of room says nothing about the backups.
fn failed_restore(state: &State, volume: &str, operation: Option<&Operation>) -> (Verdict, String) {
    let why = data::explain_failure(volume, operation);
    let Some(operation) = operation else { return (Verdict::Failed, why) };
    if operation.outcome.message.contains(NO_ROOM) {
        let node = state.node_name(operation.node);
        return (Verdict::Skipped, format!("{NO_ROOM} on node {node}"));
    }

    let hint = format!("`swarmctl backup ps` shows the error of operation {:.12}", operation.id);
    (Verdict::Failed, format!("{why}\nhint: {hint}"))
}

/// Creates services of a plan, with the networks that they need, and records them.
fn launch(
    draft: &mut Draft,
    name: &str,
    plan: &Plan,
    services: &[ServiceSpec],
    entropy: &mut dyn Entropy,
) -> Result<()> {
    for spec in &plan.networks {
        let existing = draft.state().networks().by_name(&spec.annotations.name).next();
        let owned = draft.state().stack(name).map(|stack| &stack.owned.networks);
        if existing.zip(owned).is_some_and(|(network, owned)| owned.contains(&network.id)) {
            continue;
        }

        let id = control::network::create(draft, spec.clone(), entropy)?.id;
        record::edit(draft, name, |stack| _ = stack.owned.networks.insert(id))?;
    }

    for spec in services {
        let spec = plan.placed(draft.state(), spec.clone());
        let now = draft.state().time();
        let id = control::service::create(draft, spec, now, entropy)?.id;
        record::edit(draft, name, |stack| _ = stack.owned.services.insert(id))?;
    }
    Ok(())
}

fn await_health(
    draft: &mut Draft,
    stack: &Stack,
    drills: &Drills,
    entropy: &mut dyn Entropy,
) -> Result<()> {
    let state = draft.state().clone();
    let parent = &drills.parent;
    let drill = &drills.latest;
    let seconds = setting(&state, parent, DRILL_LABEL, TIMEOUT).and_then(|text| text.parse().ok());
    let timeout = seconds.map_or(TIMEOUT_DEFAULT, |secs: u32| Duration::from_secs(secs.into()));

    let is_overdue = state.time().since(drill.phase_since) > timeout;
    let after_timeout = |why: String| format!("after {} s, {why}", timeout.as_secs());

    match health::of(&state, stack, drills) {
        Health::Failed(why) => conclude(draft, parent, Verdict::Failed, why),
        Health::Waiting(why) if is_overdue => {
            conclude(draft, parent, Verdict::Failed, after_timeout(why))
        }
        Health::Unplaced(why) if is_overdue => {
            conclude(draft, parent, Verdict::Skipped, after_timeout(why))
        }
        Health::Waiting(_) | Health::Unplaced(_) => Ok(()),
        Health::Removed => {
            conclude(draft, parent, Verdict::Skipped, "a service of the copy was removed".into())
        }
        Health::Good if drill.phase == DrillPhase::Checking => {
            conclude(draft, parent, Verdict::Passed, health::unproven(&state, stack, drills))
        }
        Health::Good => {
            let Some(plan) = current_plan(&state, stack, drills) else {
                return conclude(draft, parent, Verdict::Skipped, CHANGED.to_owned());
            };

            enter(draft, parent, DrillPhase::Checking)?;
            let launched = launch(draft, stack.name(), &plan, plan.command.as_slice(), entropy);
            launched.or_else(|error| conclude(draft, parent, Verdict::Failed, error.to_string()))
        }
    }
}

/// Cleans up after nodes that have returned, and starts the drill that is due.
fn await_schedule(
    draft: &mut Draft,
    stack: &Stack,
    drills: &Drills,
    entropy: &mut dyn Entropy,
) -> Result<()> {
    let state = draft.state().clone();
    let parent = &drills.parent;
    removal::release_deleted_volumes(draft, stack)?;
    if services_of(&state, parent).next().is_none() {
        let is_clean = removal::holders(draft.state(), stack).is_empty();
        return if is_clean { removal::forget(draft, stack) } else { Ok(()) };
    }

    let now = state.time();
    let due = next_time(&state, parent, drills.latest.started_at).ok().flatten();
    let Some(due) = due.filter(|due| *due <= now) else {
        return Ok(());
    };
    if is_inconvenient(&state, parent) && now.since(due) < POSTPONEMENT_MAX {
        return Ok(());
    }

    let begun = begin(draft, parent, entropy);
    begun.or_else(|error| conclude(draft, parent, Verdict::Failed, error.to_string()))
}

/// A deploy changes the specs, a backup may be the first of its volume, and two drills would double
/// the load.
fn is_inconvenient(state: &State, parent: &str) -> bool {
    let mut drills = state.stacks().iter().filter_map(|stack| stack.drills());
    let mut operations = state.operations().iter().filter(|operation| operation.is_active());

    state.releases_of(parent).iter().any(|release| release.is_active())
        || drills.any(|other| other.latest.phase != DrillPhase::Ended)
        || operations.any(|operation| matches!(operation.work, OperationKind::Backup { .. }))
}

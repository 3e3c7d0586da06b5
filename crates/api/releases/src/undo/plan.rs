//! Plans an automatic rollback as a whole.
//!
//! Each member first gets a [`Fate`] of its own. The fates are then adjusted to each other: a
//! service that stays keeps the new services that it needs, and no service returns to a volume that
//! a remaining one has taken over.

use std::sync::Arc;

use admission::returned_data::take_over_protection;
use admission::writers;
use admission::writers::Conflict;
use cluster_state::State;
use control_base::lookup::service_named;
use privileges::escalation::gains_privilege;
use types::release::{Member, MemberAction, MemberState, Release};
use types::service::UpdateState;
use types::{Service, ServiceSpec};

use crate::editor::Edit;
use crate::jobs;
use crate::jobs::Run;
use crate::monitor::Verdict;
use crate::order;
use crate::upgrade;
use crate::upgrade::Upgrade;
use crate::watch::Verdicts;

/// What a rollback does with a member.
#[derive(Debug)]
pub(super) enum Fate {
    /// There is nothing left to do.
    Settled,
    /// It must not be interrupted, so the decision waits for its verdict.
    Undecided,
    /// Only its record changes.
    Mark(MemberState),
    Remove,
    Restore(Arc<ServiceSpec>),
    /// It keeps its container. The spec, if any, restores its ports, routes and networks.
    Keep(Option<Arc<ServiceSpec>>),
    /// The edit cancels its run, and it gets the state.
    CancelJob(Edit, MemberState),
    /// It cannot return, for this reason.
    Impossible(String),
}

/// The fates of all members and the writers that they wait for, by the members' indexes.
pub(super) struct Plan {
    pub fates: Vec<Fate>,
    pub conflicts: Vec<Vec<Conflict>>,
}

impl Fate {
    /// Returns the spec that the service is about to get.
    pub(super) fn spec(&self) -> Option<&ServiceSpec> {
        match self {
            Self::Restore(spec) | Self::Keep(Some(spec)) => Some(spec),
            _ => None,
        }
    }
}

impl Plan {
    pub(super) fn new(state: &State, release: &Release, verdicts: &Verdicts) -> Self {
        let members = release.members.iter().enumerate();
        let mut fates: Vec<_> = members
            .map(|(index, member)| own_fate(state, release, member, verdicts.of(index)))
            .collect();
        keep_dependencies(release, &mut fates);

        let conflicts = fates
            .iter()
            .map(|fate| fate.spec().map(|spec| writers::conflicts(state, release, spec)))
            .map(Option::unwrap_or_default)
            .collect();
        let mut plan = Self { fates, conflicts };
        plan.refuse_second_writers(release, verdicts.is_overdue);
        plan
    }

    /// Gives up the members whose data another service will not stop writing to.
    fn refuse_second_writers(&mut self, release: &Release, is_overdue: bool) {
        for (index, conflicts) in self.conflicts.iter_mut().enumerate() {
            let may_end = |conflict: &Conflict| {
                let writer = release.members.iter().position(|other| other.name == conflict.writer);
                let fate = writer.map(|writer| &self.fates[writer]);
                conflict.is_stopping
                    || matches!(fate, Some(Fate::Undecided | Fate::Remove | Fate::Restore(_)))
            };

            if let Some(conflict) =
                conflicts.iter().find(|conflict| is_overdue || !may_end(conflict))
            {
                self.fates[index] = Fate::Impossible(conflict.to_string());
                conflicts.clear();
            }
        }
    }
}

/// Keeps the new services that a remaining service depends on, directly or not.
fn keep_dependencies(release: &Release, fates: &mut [Fate]) {
    let may_remain = |index: &usize| matches!(fates[*index], Fate::Keep(_) | Fate::Undecided);
    let mut dependents: Vec<_> = (0..fates.len()).filter(may_remain).collect();

    // Those that certainly remain are taken first, from the end of the list.
    dependents.sort_by_key(|index| matches!(fates[*index], Fate::Keep(_)));
    while let Some(dependent) = dependents.pop() {
        let Some(spec) = &release.members[dependent].spec else {
            continue;
        };
        let is_kept = matches!(fates[dependent], Fate::Keep(_));

        for (index, member) in release.members.iter().enumerate() {
            let is_needed = !order::conditions_on(spec, &member.name).is_empty();
            if is_needed && matches!(fates[index], Fate::Remove) {
                fates[index] = if is_kept { Fate::Keep(None) } else { Fate::Undecided };
                dependents.push(index);
            }
        }
    }
}

/// Returns the fate of a member, regardless of the others.
fn own_fate(state: &State, release: &Release, member: &Member, verdict: Option<&Verdict>) -> Fate {
    use MemberState::{Deployed, Deploying, Failed, Waiting};
    if !matches!(member.state, Waiting | Deploying | Deployed | Failed) {
        return Fate::Settled;
    }
    if member.action == MemberAction::Keep {
        return Fate::Mark(MemberState::Unchanged);
    }

    let Some(service) = service_named(state, &member.name) else {
        return fate_of_missing(state, release, member);
    };
    if member.state == Waiting && is_untouched(member, service) {
        return Fate::Settled;
    }
    if member.runs_once {
        return fate_of_job(state, member, service);
    }
    // Its own failure action has restored it, or its change was rejected.
    if member.before.as_ref() == Some(&service.spec) && !is_paused(service) {
        return Fate::Mark(MemberState::RollingBack);
    }

    let has_converged = member.state == Deployed || matches!(verdict, Some(Verdict::Relapsed(_)));
    match Upgrade::of(state, release, member, service, has_converged) {
        Upgrade::None => {
            member.before.as_ref().map_or(Fate::Remove, |before| restore(state, release, before))
        }
        Upgrade::Starting => Fate::Undecided,
        // Another update would only spread the failure to more replicas.
        Upgrade::Happened if member.state == Failed => Fate::Keep(None),
        Upgrade::Happened => {
            let before = member.before.as_deref();
            let spec = before.map(|before| upgrade::reachable_as_before(&service.spec, before));
            Fate::Keep(spec.filter(|spec| *spec != *service.spec).map(Arc::new))
        }
    }
}

/// Returns whether a waiting member is still as it was. A superseded release may have changed it,
/// and a handover may have stopped it.
fn is_untouched(member: &Member, service: &Service) -> bool {
    if member.runs_once {
        return true;
    }
    match &member.before {
        // Somebody else has created a service of that name.
        None => member.action == MemberAction::Create,
        Some(before) => {
            !orchestrator::replaces_tasks(before, &service.spec)
                && before.options.stopped == service.spec.options.stopped
        }
    }
}

fn is_paused(service: &Service) -> bool {
    service.update_status.as_ref().is_some_and(|status| status.state == UpdateState::Paused)
}

fn fate_of_missing(state: &State, release: &Release, member: &Member) -> Fate {
    if member.state == MemberState::Waiting {
        return Fate::Settled;
    }
    match &member.before {
        None => Fate::Mark(MemberState::RolledBack),
        Some(_) if member.runs_once => Fate::Mark(MemberState::KeptJob),
        Some(before) if member.action == MemberAction::Remove => restore(state, release, before),
        Some(_) => Fate::Impossible("the service was removed".to_owned()),
    }
}

/// Restores a spec, with the protection that its data has gained under other services. Their specs
/// come from the release, because they give up the data first.
fn restore(state: &State, release: &Release, before: &ServiceSpec) -> Fate {
    let restored_stack: Vec<_> = release.members.iter().filter_map(writers::spec_before).collect();

    let mut spec = before.clone();
    for member in release.members.iter().filter(|member| member.state != MemberState::Waiting) {
        // An update may come from a superseded release, whose author may have had fewer rights.
        if let Some(holder) = &member.spec
            && (member.action == MemberAction::Create || !gains_privilege(state, holder, &spec))
        {
            take_over_protection(state, holder, &mut spec, &restored_stack);
        }
    }
    Fate::Restore(spec.into())
}

fn fate_of_job(state: &State, member: &Member, service: &Service) -> Fate {
    let cancel = |outcome| Fate::CancelJob(jobs::cancel(service, member.before.as_ref()), outcome);
    match (Run::of(state, service), member.state) {
        (Run::Over, _) | (Run::UnderWay, MemberState::Deployed) => Fate::Mark(MemberState::KeptJob),
        (Run::UnderWay, MemberState::Deploying) => Fate::Undecided,
        (Run::NotBegun, _) if member.before.is_none() => Fate::Remove,
        (Run::NotBegun, _)
            if member.before.iter().any(|before| before.mode == service.spec.mode) =>
        {
            cancel(MemberState::RolledBack)
        }
        (Run::NotBegun | Run::UnderWay | Run::Failing, _) => cancel(MemberState::KeptJob),
    }
}

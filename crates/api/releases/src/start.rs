//! Checks and records a new release.

use std::sync::Arc;

use access::Principal;
use admission::{Harms, Review};
use cluster_state::{Action, Draft, Key, Record, State};
use control::image::builds;
use control::service;
use control_base::crud;
use control_base::error::ControlError;
use control_base::lookup::service_named;
use control_base::registry_login;
use control_base::release_record::{active, close, interrupt};
use types::git::{CommitSummary, user_name};
use types::id::ReleaseId;
use types::release::{
    Member, MemberAction, MemberState, Origin, Policy, RELEASE_BYTES_MAX, RELEASES_KEPT, Release,
    ReleaseState,
};
use types::service::UpdateState;
use types::{Annotations, Entropy, Meta, Service, ServiceSpec, Timestamp};
use wire::encoded_bytes;
use wire::swarm::v1 as pb;

use super::editor::Editor;
use super::git::gate;
use super::snapshots::Occasion;
use super::stack::{current_members, is_owned, new_member, services_of};
use super::{Result, consequences, data, forward, last_good, snapshots, summary};
use super::{previous, project_settings};

/// The maximum length of a stack's name, a user's name and a revision.
const TEXT_CHARS_MAX: usize = 128;

/// The maximum number of harms that a client adds to those which the leader finds.
const CLIENT_HARMS_MAX: usize = 40;

/// Who starts a release.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The name for the history.
    pub name: String,
    /// What the caller may do.
    pub principal: Principal,
}

/// Records a deploy, which supersedes the release that is under way.
///
/// # Errors
/// If the stack has had a release since the caller looked, or a change would be rejected.
pub fn start(
    draft: &mut Draft,
    request: &pb::StartReleaseRequest,
    caller: &Caller,
    entropy: &mut dyn Entropy,
) -> Result<pb::Release> {
    let state = draft.state().clone();
    let stack = request.stack.as_str();
    let mut release = new_release(&state, stack, caller, entropy)?;
    if release.number - 1 != request.after {
        return Err(ControlError::Outdated(format!(
            "stack {stack} has had another release in the meantime"
        )));
    }

    release.revision = printable(&request.revision);
    if let Some(commit) = &request.commit {
        release.commit = CommitSummary::new(&commit.subject, &commit.author);
    }
    release.policy = request.policy.unwrap_or_default().into();
    release.members = members(&state, request)?;
    release.settings = Some(project_settings::of_deploy(&state, request, &release.members));
    match &request.images {
        Some(images) => builds::accept(draft, stack, &images.staged)?,
        None => previous::refuse_foreign_builds(&state, &release)?,
    }

    if release.number == 1 && services_of(&state, stack).next().is_some() {
        record_baseline(draft, &release, entropy)?;
        release.number = 2;
    }
    // A stack that has never worked has nothing to return to.
    release.policy.rolls_back &= last_good(draft.state(), stack).is_some();

    let (mut started, mut harms) = match active(&state, stack).filter(|old| repeats(&release, old))
    {
        Some(active) => (summary::of(&state, active), Vec::new()),
        None => {
            let wanted = release.clone();
            // The client of a Git source leaves all consent to the leader.
            let accepts = request.accepts_harms && caller.name != user_name(stack);
            let recorded = record(draft, release, &wanted, Occasion::of_release(accepts), entropy)?;
            (recorded.release, recorded.harms.sentences())
        }
    };
    harms.extend(request.client_harms.iter().take(CLIENT_HARMS_MAX).cloned());
    gate::admit_deploy(draft, &state, request, caller, &mut started, &harms)?;
    Ok(started)
}

/// Returns the next release of a stack, without services.
pub(super) fn new_release(
    state: &State,
    stack: &str,
    caller: &Caller,
    entropy: &mut dyn Entropy,
) -> Result<Release> {
    if stack.is_empty() || printable(stack) != stack {
        let text = format!("stack: must have 1 to {TEXT_CHARS_MAX} printable characters");
        return Err(ControlError::Argument(text));
    }
    caller.principal.require_stack(state, stack)?;
    snapshots::restore::check_not_replacing(state, stack)?;

    Ok(Release {
        id: ReleaseId::random(entropy),
        meta: Meta::default(),
        annotations: Annotations::named(stack),
        number: state.releases_of(stack).first().map_or(0, |r| r.number) + 1,
        user: printable(&caller.name),
        is_confined: caller.principal != Principal::Unrestricted,
        revision: String::new(),
        commit: CommitSummary::default(),
        origin: Origin::Deploy,
        policy: Policy::default(),
        settings: None,
        state: ReleaseState::Deploying,
        message: String::new(),
        finished_at: Timestamp::ZERO,
        members: Vec::new(),
        consequences: Vec::new(),
    })
}

/// Removes control characters, and cuts the text to [`TEXT_CHARS_MAX`].
pub(super) fn printable(text: &str) -> String {
    let chars = text.chars().filter(|c| !types::text::is_control(*c));
    chars.take(TEXT_CHARS_MAX).collect()
}

/// Returns the members of a deploy: first those that it changes, in the order of the request.
fn members(state: &State, request: &pb::StartReleaseRequest) -> Result<Vec<Member>> {
    let mut remaining = current_members(state, &request.stack);
    let superseded = active(state, &request.stack).map(|release| &**release);
    let mut members: Vec<Member> = Vec::new();
    let mut total_bytes = 0;
    for wanted in &request.services {
        let spec = service::spec(wanted.spec.clone())?;
        total_bytes += encoded_bytes(&spec);
        check_size(total_bytes)?;

        let name = spec.annotations.name.as_str();
        if members.iter().any(|member| member.name == name) {
            let text = format!("services: {name:?} is listed twice");
            return Err(ControlError::Argument(text));
        }

        let mut member = remaining.remove(name).unwrap_or_else(|| new_member(name));
        let old = service_named(state, name);
        member.action = if old.is_some() { MemberAction::Update } else { MemberAction::Create };
        member.before = old.and_then(|old| restore_point(state, old, superseded));
        member.runs_once |= data::is_one_time_job(&spec);
        member.state = MemberState::Waiting;
        member.keeps_failure = wanted.keeps_failure;
        member.spec = Some(spec.into());
        members.push(member);
    }

    for mut member in request.remove.iter().filter_map(|name| remaining.remove(name)) {
        member.action = MemberAction::Remove;
        member.state = MemberState::Waiting;
        member.before = member.spec.take();
        members.push(member);
    }

    for mut member in remaining.into_values() {
        if request.unchanged.contains(&member.name) {
            member.state = MemberState::Deploying;
        }
        // What the superseded release has changed is undone with this one.
        if let Some(old) = service_named(state, &member.name)
            && unfinished_change(old, superseded).is_some()
        {
            member.before = restore_point(state, old, superseded);
            member.action = MemberAction::Update;
            if member.state == MemberState::Unchanged {
                member.state = MemberState::Deployed;
            }
        }
        members.push(member);
    }

    inherit_removals(state, superseded, &mut members);
    Ok(members)
}

/// Adds the services that a superseded deploy has removed, so that a rollback creates them again.
fn inherit_removals(state: &State, superseded: Option<&Release>, members: &mut Vec<Member>) {
    let deploy = superseded.filter(|release| release.origin == Origin::Deploy);
    for removed in deploy.iter().flat_map(|release| &release.members) {
        if removed.action == MemberAction::Remove
            && removed.state == MemberState::Deployed
            && service_named(state, &removed.name).is_none()
            && members.iter().all(|member| member.name != removed.name)
        {
            members.push(removed.clone());
        }
    }
}

/// Returns the change that a superseded release has made to a service, unless it has been undone.
fn unfinished_change<'a>(service: &Service, superseded: Option<&'a Release>) -> Option<&'a Member> {
    let member = superseded?.member(service.name())?;
    let is_made = matches!(
        member.state,
        MemberState::Deploying | MemberState::Deployed | MemberState::Failed
    );
    let is_deploy = superseded?.origin == Origin::Deploy;
    (is_made && is_deploy && member.action != MemberAction::Keep).then_some(member)
}

/// Returns the spec that an automatic rollback restores, or `None` if it removes the service. A
/// spec whose update has not completed is not known to work.
fn restore_point(
    state: &State,
    service: &Service,
    superseded: Option<&Release>,
) -> Option<Arc<ServiceSpec>> {
    let update = service.update_status.as_ref().map(|status| status.state);
    let is_unproven = matches!(update, Some(UpdateState::Updating | UpdateState::Paused));
    let earlier = match (unfinished_change(service, superseded), &service.previous_spec) {
        (Some(member), _) => member.before.clone(),
        (None, Some(previous)) if is_unproven => Some(previous.clone()),
        (None, _) => return Some(service.spec.clone()),
    };
    if data::may_have_upgraded(state, service, earlier.as_deref(), superseded) {
        Some(service.spec.clone())
    } else {
        earlier
    }
}

/// Returns whether a deploy asks for nothing but what the release under way is already doing.
fn repeats(new: &Release, active: &Release) -> bool {
    // Comparing what a deployer may not read would confirm their guess at a password.
    let has_login = |spec: &Arc<ServiceSpec>| registry_login::of(spec).is_some();
    let updates_foreign = |member: &Member| {
        member.action == MemberAction::Update
            && member.state == MemberState::Waiting
            && !member.is_owned
    };
    let may_be_guess = new.specs().any(has_login) || new.members.iter().any(updates_foreign);

    let is_repeated = |member: &Member| {
        let known = active.member(&member.name);
        known.is_some_and(|known| known.spec == member.spec && known.state != MemberState::Failed)
    };
    active.state == ReleaseState::Deploying
        && active.policy.rolls_back == new.policy.rolls_back
        && active.settings == new.settings
        && !(new.is_confined && may_be_guess)
        && new.members.iter().all(is_repeated)
}

/// Records the services that a stack has before its first release, so that it can return to them.
fn record_baseline(draft: &mut Draft, first: &Release, entropy: &mut dyn Entropy) -> Result<()> {
    let members = current_members(draft.state(), first.stack());
    let mut baseline = Release {
        id: ReleaseId::random(entropy),
        user: String::new(),
        revision: String::new(),
        commit: CommitSummary::default(),
        origin: Origin::Baseline,
        policy: Policy::default(),
        settings: Some(control_base::project_settings::of(draft.state(), first.stack())),
        members: members.into_values().collect(),
        ..first.clone()
    };
    close(&mut baseline, ReleaseState::Deployed, draft.state().time());
    crud::run(draft, Action::Create(baseline.into()))
}

fn check_size(bytes: usize) -> Result<()> {
    if bytes <= RELEASE_BYTES_MAX {
        Ok(())
    } else {
        Err(ControlError::TooLarge(format!(
            "the old and new specs of a release can have at most {} KiB together",
            RELEASE_BYTES_MAX >> 10
        )))
    }
}

/// Tries all changes of a release on a copy of the state, and gives it the specs as they would be
/// stored. Returns the draft with the changes.
fn check(state: &State, release: &mut Release, entropy: &mut dyn Entropy) -> Result<Draft> {
    check_size(release.specs().map(|spec| encoded_bytes(spec)).sum())?;

    let mut editor = Editor::new(Draft::new(state, state.time()), release, entropy);
    let edits: Vec<_> =
        (0..release.members.len()).filter_map(|index| forward::edit(release, index)).collect();
    let changed: Vec<_> = edits.iter().map(|(index, _)| *index).collect();
    if let Some(((index, _), error)) = editor.apply_all(release, edits).into_iter().next() {
        let text = format!("service {}: {error}", release.members[index].name);
        return Err(match error {
            ControlError::Forbidden(_) => ControlError::Forbidden(text),
            _ => ControlError::Precondition(text),
        });
    }

    // Record each spec in the form in which it would be stored.
    let after = editor.draft.state();
    let stack = release.stack().to_owned();
    for index in changed {
        let member = &mut release.members[index];
        if let Some(service) = service_named(after, &member.name) {
            member.spec = Some(service.spec.clone());
            member.is_owned = is_owned(after, &stack, service);
        }
    }
    Ok(editor.draft)
}

/// A release that has been recorded.
pub(super) struct Recorded {
    pub release: pb::Release,
    /// The answer of the admission check. The release's notes have it too.
    pub consequences: Vec<String>,
    /// The part of that answer that needs consent.
    pub harms: Harms,
}

/// Checks and records a release, and deletes those that are no longer kept. `wanted` has the specs
/// as they were asked for.
pub(super) fn record(
    draft: &mut Draft,
    mut release: Release,
    wanted: &Release,
    occasion: Occasion,
    entropy: &mut dyn Entropy,
) -> Result<Recorded> {
    let mut review = Review::begin(&Draft::new(draft.state(), draft.state().time()));
    if release.origin != Origin::Deploy {
        review.note_rollback();
    }
    for spec in wanted.members.iter().filter_map(|member| member.spec.as_ref()) {
        review.note_wanted(spec);
    }
    let trial = check(draft.state(), &mut release, entropy)?;
    super::handover::check(draft.state(), &release)?;

    let mut answer = review.finish(&trial);
    let harms = review.harms(&trial, &answer);
    if release.origin != Origin::Deploy {
        // A rollback has its own warning about images, which knows whether the data returns too.
        answer.retain(|consequence| !consequence.effect.is_about_image());
    }
    let sentences = admission::sentences(&answer);
    consequences::store(&mut release, &sentences);

    let stack = release.stack().to_owned();
    let why = format!("release {} superseded it", release.number);
    interrupt(draft, &stack, &why)?;
    let release = crud::create(draft, release, State::releases)?;
    snapshots::start(draft, &release, occasion, entropy)?;

    let state = draft.state().clone();
    let good = last_good(&state, &stack).map(|good| good.id);
    for old in state.releases_of(&stack).into_iter().skip(RELEASES_KEPT) {
        if Some(old.id) != good {
            crud::remove(draft, Key::Release(old.id))?;
        }
    }
    Ok(Recorded { release: summary::of(draft.state(), &release), consequences: sentences, harms })
}

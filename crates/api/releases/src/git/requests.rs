//! What users ask of a source.

use access::{Principal, source_users};
use cluster_state::{Draft, Key, State};
use control_base::crud;
use control_base::error::ControlError;
use types::git::{Attempt, GitSource, Keys, Progress, Settings, server_of, short};
use types::id::GitSourceId;
use types::{Annotations, Entropy, Meta, SecretBytes};
use wire::swarm::v1 as pb;

use super::{builds, find, forge, gate, role, settings, store, summary};
use crate::Result;
use crate::stack::services_of;

const SOURCES_MAX: usize = 100;
const SECRET_BYTES_MAX: usize = 32 << 10;
const COMMIT_DIGITS_MIN: usize = 7;

/// Adds a source and its user.
///
/// # Errors
/// If a setting is invalid, or the stack has a source.
pub fn add(
    draft: &mut Draft,
    request: &pb::AddGitSourceRequest,
    entropy: &mut dyn Entropy,
) -> Result<pb::GitSource> {
    let state = draft.state().clone();
    let stack = request.stack.as_str();
    if state.git_source(stack).is_some() {
        return Err(ControlError::Exists(format!("stack {stack} already has a Git source")));
    }
    if state.stack(stack).is_some_and(|record| record.copy.is_some()) {
        let text = format!("stack {stack} is a preview or a drill, which cannot have a source");
        return Err(ControlError::Precondition(text));
    }
    if state.git_sources().len() >= SOURCES_MAX {
        let text = format!("the cluster has {SOURCES_MAX} Git sources, which is the limit");
        return Err(ControlError::Precondition(text));
    }

    let mut source = GitSource {
        id: GitSourceId::random(entropy),
        meta: Meta::default(),
        annotations: Annotations::named(stack),
        settings: settings::checked(request.settings.as_ref())?,
        builder: None,
        is_admin: request.is_admin,
        keys: Keys::default(),
        progress: Progress::default(),
    };
    set_secrets(&mut source, request.token.as_ref(), request.registry_logins.as_ref())?;
    forge::change(&mut source, request.forge.as_ref())?;
    check_previews(&source)?;
    builds::set_node(&state, &mut source, request.builder.as_ref())?;
    gate::check_role(&state, &source)?;
    if services_of(&state, stack).next().is_some() {
        source.progress.lose_track("the stack existed before its source");
    }

    let warnings = source_users::add(draft, request, entropy)?;
    let source = crud::create(draft, source, State::git_sources)?;
    Ok(pb::GitSource { warnings, ..summary(&source) })
}

/// Replaces the settings of a source.
///
/// # Errors
/// If a setting is invalid.
pub fn update(
    draft: &mut Draft,
    request: &pb::UpdateGitSourceRequest,
    entropy: &mut dyn Entropy,
) -> Result<pb::GitSource> {
    let old = find(draft.state(), &request.stack)?.clone();
    let settings = settings::checked(request.settings.as_ref())?;
    let mut source = GitSource { settings, ..GitSource::clone(&old) };
    let mut warnings = role::change(draft, &mut source, &request.role, entropy)?;
    warnings.extend(forge::change(&mut source, request.forge.as_ref())?);
    check_previews(&source)?;

    let is_moved = server_of(&old.settings.url) != server_of(&source.settings.url);
    if is_moved {
        source.keys.token = SecretBytes::default();
    }
    if is_moved || request.forgets_host_keys {
        source.keys.known_hosts.clear();
        source.keys.fingerprints.clear();
    }
    set_secrets(&mut source, request.token.as_ref(), request.registry_logins.as_ref())?;

    builds::set_node(draft.state(), &mut source, request.builder.as_ref())?;
    if !is_same_project(&old.settings, &source.settings) {
        source.progress.attempt = None;
    }
    // Services get a new login only with a deploy.
    if source.keys.registry_logins != old.keys.registry_logins {
        source.progress.forget_attempt();
    }
    // The next check fills in one of the two, which tells the client that it has happened.
    source.progress.newest_commit.clear();
    source.progress.outage = None;
    Ok(pb::GitSource { warnings, ..save(draft, source)? })
}

/// Whoever can push any branch would otherwise supply the files of a program that is an admin.
fn check_previews(source: &GitSource) -> Result<()> {
    if source.is_admin && !source.settings.preview_branches.is_empty() {
        let text = "a source that deploys as an admin cannot have previews";
        return Err(ControlError::Argument(text.to_owned()));
    }
    Ok(())
}

fn is_same_project(old: &Settings, new: &Settings) -> bool {
    old.path == new.path
        && old.branch == new.branch
        && old.files == new.files
        && old.profiles == new.profiles
        && old.env_files == new.env_files
}

fn set_secrets(
    source: &mut GitSource,
    token: Option<&pb::GitSecret>,
    registry_logins: Option<&pb::GitSecret>,
) -> Result<()> {
    let checked = |what: &str, secret: &pb::GitSecret| {
        let value = &secret.value;
        if value.len() <= SECRET_BYTES_MAX && !value.chars().any(char::is_control) {
            Ok(SecretBytes::new(value.as_bytes()))
        } else {
            Err(ControlError::Argument(format!("invalid {what}: expected one line")))
        }
    };

    if let Some(token) = token {
        let is_ssh = server_of(&source.settings.url).is_ok_and(|server| server.is_ssh);
        if is_ssh && !token.value.is_empty() {
            return Err(ControlError::Argument("a token needs an HTTPS URL".to_owned()));
        }
        source.keys.token = checked("token", token)?;
    }
    if let Some(logins) = registry_logins {
        source.keys.registry_logins = checked("registry logins", logins)?;
    }
    Ok(())
}

/// Removes a source and its user. The stack stays as it is.
///
/// # Errors
/// If there is no such source.
pub fn remove(draft: &mut Draft, stack: &str) -> Result<()> {
    let id = find(draft.state(), stack)?.id;
    source_users::remove(draft, stack)?;
    crud::remove(draft, Key::GitSource(id))
}

/// Keeps a source from starting releases. One that is under way continues.
///
/// # Errors
/// If the principal may not operate the source.
pub fn pause(draft: &mut Draft, stack: &str, principal: &Principal) -> Result<pb::GitSource> {
    let mut source = operated(draft.state(), stack, principal)?;
    if source.progress.paused.is_empty() {
        "it was paused by hand".clone_into(&mut source.progress.paused);
    }
    save(draft, source)
}

/// Lets a source deploy again.
///
/// # Errors
/// If the principal may not operate the source.
pub fn resume(draft: &mut Draft, stack: &str, principal: &Principal) -> Result<pb::GitSource> {
    let mut source = operated(draft.state(), stack, principal)?;
    source.progress.paused.clear();
    save(draft, source)
}

/// Requests a sync or a dry run.
///
/// # Errors
/// If the source is paused, or the accepted commit is not held.
pub fn sync(
    draft: &mut Draft,
    request: &pb::SyncGitSourceRequest,
    principal: &Principal,
) -> Result<pb::GitSource> {
    let stack = request.stack.as_str();
    let mut source = operated(draft.state(), stack, principal)?;
    let progress = &mut source.progress;
    let number = progress.newest_request() + 1;
    if request.dry_run && !request.preview.is_empty() {
        return Err(ControlError::Argument("a preview has no dry run".to_owned()));
    }
    if request.dry_run {
        progress.dry_run_request = number;
        return save(draft, source);
    }

    if !progress.paused.is_empty() {
        return Err(ControlError::Precondition(format!(
            "the source is paused, because {}\nhint: `swarmctl git resume {stack}` deploys the \
             newest commit",
            progress.paused
        )));
    }
    if !request.preview.is_empty() {
        super::branches::request(draft.state(), &mut source, &request.preview, &request.accept)?;
        return save(draft, source);
    }
    if !request.accept.is_empty() {
        accept(progress.attempt.as_mut(), &request.accept)?;
    }
    if request.pull {
        progress.pull_request = number;
    }
    progress.sync_request = number;
    save(draft, source)
}

/// Accepts what the last attempt has shown, so that it covers no later commit.
pub(super) fn accept(attempt: Option<&mut Attempt>, commit: &str) -> Result<()> {
    let held = attempt.filter(|attempt| attempt.state.hold().is_some());
    let Some(attempt) = held else {
        return Err(ControlError::Precondition("no commit is held".to_owned()));
    };
    if commit.len() < COMMIT_DIGITS_MIN || !attempt.commit.starts_with(&commit.to_lowercase()) {
        let text = format!("the commit that is held is {}", short(&attempt.commit));
        return Err(ControlError::Precondition(text));
    }

    attempt.accepted = attempt.state.hold();
    Ok(())
}

/// Returns a copy of a source that the principal may pause, resume and sync.
fn operated(state: &State, stack: &str, principal: &Principal) -> Result<GitSource> {
    principal.require_stack(state, stack)?;
    let source = find(state, stack)?;
    if source.is_admin && *principal != Principal::Unrestricted {
        let text = "only an admin may operate a source that deploys as an admin";
        return Err(ControlError::Forbidden(text.to_owned()));
    }
    Ok(GitSource::clone(source))
}

fn save(draft: &mut Draft, source: GitSource) -> Result<pb::GitSource> {
    let answer = summary(&source);
    store(draft, source).map(|()| answer)
}

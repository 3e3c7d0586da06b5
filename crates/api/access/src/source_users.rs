//! The users as whom Git sources deploy.
//!
//! Such a user has a credential only while its source runs a job. That is a random digest which no
//! token has, so only the leader's own socket for that job can present it.

use cluster_state::{Action, Draft, Key, Kind};
use control_base::crud;
use types::access::{Credential, CredentialKind, Login, Role, User};
use types::git::{GitSource, Keys, USER_PREFIX, user_name};
use types::image::Sha256;
use types::{Entropy, Timestamp};
use wire::swarm::v1 as pb;

use super::{Result, invalid, users};

/// Adds the user of a new source, and returns the warnings about its stack.
pub fn add(
    draft: &mut Draft,
    source: &pb::AddGitSourceRequest,
    entropy: &mut dyn Entropy,
) -> Result<Vec<String>> {
    users::check_name(Kind::Stack, &source.stack)?;
    let (role, stacks) = if source.is_admin {
        (Role::Admin, Vec::new())
    } else {
        (Role::Deployer, vec![source.stack.clone()])
    };
    let request = pb::AddUserRequest {
        name: user_name(&source.stack),
        role: role.to_string(),
        stacks,
        adopt: true,
        hosts: source.hosts.clone(),
        ports: source.ports.clone(),
        preview_stacks: Vec::new(),
    };

    let user = users::create(draft, &request, entropy)?;
    Ok(user.grants.into_iter().flat_map(|grants| grants.warnings).collect())
}

/// Removes the user of a source.
pub fn remove(draft: &mut Draft, stack: &str) -> Result<()> {
    let id = users::find(draft.state(), &user_name(stack))?.id;
    crud::remove(draft, Key::User(id))
}

/// What the credential of a job reaches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// All that the role of the source allows.
    Stack,
    /// Only the previews of the stack.
    Previews,
}

/// Gives the user of a source a new credential, which replaces any other.
pub fn log_in(
    draft: &mut Draft,
    stack: &str,
    reach: Reach,
    entropy: &mut dyn Entropy,
) -> Result<Login> {
    let login = Login(Sha256(users::random_secret(entropy)));
    let mut user = User::clone(users::find(draft.state(), &user_name(stack))?);
    user.preview_stacks.clear();
    if reach == Reach::Previews {
        user.preview_stacks.insert(stack.to_owned());
    }
    user.credentials =
        vec![Credential { login, kind: CredentialKind::Token, expires_at: Timestamp::MAX }];

    crud::run(draft, Action::Update(user.into())).map(|()| login)
}

/// Revokes a credential. Returns `false` if another has replaced it.
pub fn log_out(draft: &mut Draft, stack: &str, login: Login) -> Result<bool> {
    let mut user = User::clone(users::find(draft.state(), &user_name(stack))?);
    if user.credentials.iter().all(|known| known.login != login) {
        return Ok(false);
    }

    user.credentials.clear();
    user.preview_stacks.clear();
    crud::run(draft, Action::Update(user.into())).map(|()| true)
}

/// Refuses a change of a source's user by anything but its source.
pub(super) fn refuse_change(user: &str) -> Result<()> {
    match user.to_lowercase().strip_prefix(USER_PREFIX) {
        Some(stack) => invalid(format!("this user belongs to the Git source of stack {stack}")),
        None => Ok(()),
    }
}

/// Returns whether only the progress of a source differs, which its stack's deployers may change.
pub(super) fn is_only_progress(old: &GitSource, new: &GitSource) -> bool {
    old.settings == new.settings
        && old.builder == new.builder
        && old.keys == new.keys
        && old.is_admin == new.is_admin
}

/// Returns a source without its secrets. Only its own deployers may read what its deploys have
/// printed, which may quote their files.
pub(super) fn masked(source: &GitSource, is_own: bool) -> GitSource {
    let mut source = source.clone();
    let Keys {
        ssh,
        known_hosts: _,
        fingerprints: _,
        token,
        forge,
        registry_logins,
        age,
        preview_age,
    } = &mut source.keys;
    let status_token = forge.as_mut().map(|forge| &mut forge.token);
    let private_keys = [ssh, age, preview_age].map(|pair| &mut pair.private);
    for secret in private_keys.into_iter().chain([token, registry_logins]).chain(status_token) {
        *secret = types::SecretBytes::default();
    }

    let progress = &mut source.progress;
    progress.rendered.clear();
    if !is_own || source.is_admin {
        let attempts = progress.attempt.iter_mut().chain(&mut progress.dry_run);
        for attempt in attempts.chain(progress.previews.values_mut()) {
            attempt.summary = types::git::CommitSummary::default();
            attempt.message.clear();
            attempt.output.clear();
        }
    }
    source
}

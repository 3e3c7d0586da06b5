//! Users and their credentials.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Draft, Key, Kind, Record, State};
use control_base::crud;
use control_base::error::ControlError;
use control_base::stacks::{is_within, label_of};
use pki::users::{self as ca, Holder};
use types::access::{
    Credential, CredentialKind, Login, Owned, Quota, Role, Stack, User, UserAuthority,
};
use types::copies::PreviewGrant;
use types::id::{AuthorityId, StackId, UserId};
use types::{Annotations, Entropy, Meta, SecretBytes};
use wire::swarm::v1 as pb;

pub use super::grants::grant;
use super::grants::{self, change_grants};
use super::{Result, adoption, invalid, logins, previews, reuse, source_users};

/// Maximum number of users, and of stacks. Every call of a user scans them.
const USERS_MAX: usize = 500;
/// Maximum number of valid credentials of one user.
const CREDENTIALS_MAX: usize = 20;
const LIFETIME_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3_600);
const NAME_BYTES_MAX: usize = 63;

/// Refuses a name that could be taken for something else in a log line or a command.
pub fn check_name(kind: Kind, name: &str) -> Result<()> {
    let is_allowed = |b: u8| b.is_ascii_alphanumeric() || b"-_.@".contains(&b);
    let begins_well = name.starts_with(|c: char| c.is_ascii_alphanumeric());
    if begins_well && name.len() <= NAME_BYTES_MAX && name.bytes().all(is_allowed) {
        Ok(())
    } else {
        invalid(format!(
            "invalid {kind} name {name:?}: use up to {NAME_BYTES_MAX} letters, digits and -_.@"
        ))
    }
}

pub(super) fn find<'a>(state: &'a State, name: &str) -> Result<&'a Arc<User>> {
    let found = state.users().by_name(name).next();
    found.ok_or_else(|| ControlError::not_found(Kind::User, name))
}

fn credential_summary(credential: &Credential) -> pb::CredentialSummary {
    pb::CredentialSummary {
        id: credential.login.id(),
        certificate: credential.kind == CredentialKind::Certificate,
        kind: credential.kind.name().to_owned(),
        expires_at_ns: credential.expires_at.0,
    }
}

/// A user as clients see it.
pub fn summary(user: &User) -> pb::UserSummary {
    pb::UserSummary {
        name: user.name().to_owned(),
        role: user.role.to_string(),
        stacks: user.stacks.iter().cloned().collect(),
        preview_stacks: user.preview_stacks.iter().cloned().collect(),
        credentials: user.credentials.iter().map(credential_summary).collect(),
        grants: Vec::new(),
    }
}

/// Adds a user without credentials.
pub fn add(
    draft: &mut Draft,
    request: &pb::AddUserRequest,
    entropy: &mut dyn Entropy,
) -> Result<pb::UserSummary> {
    check_name(Kind::User, &request.name)?;
    create(draft, request, entropy)
}

/// Like [`add`], for a name that has been checked.
pub(super) fn create(
    draft: &mut Draft,
    request: &pb::AddUserRequest,
    entropy: &mut dyn Entropy,
) -> Result<pb::UserSummary> {
    let role: Role = request.role.parse().or_else(invalid)?;
    let preview_stacks = checked_preview_stacks(request)?;
    if (role == Role::Deployer) == (request.stacks.is_empty() && preview_stacks.is_empty()) {
        return invalid(
            "a deployer needs at least one stack, and the other roles take none".into(),
        );
    }
    if draft.state().users().len() >= USERS_MAX {
        return invalid(format!("the cluster has {USERS_MAX} users, which is the limit"));
    }
    if request.stacks.len() != 1 && !(request.hosts.is_empty() && request.ports.is_empty()) {
        return invalid("hosts and ports can be granted only to a deployer of one stack".into());
    }

    let stacks: BTreeSet<_> = request.stacks.iter().cloned().collect();
    let grants = stacks
        .iter()
        .map(|stack| open_stack(draft, stack, request, entropy))
        .collect::<Result<_>>()?;
    ensure_authority(draft, entropy)?;

    let user = User {
        id: UserId::random(entropy),
        meta: Meta::default(),
        annotations: Annotations::named(&request.name),
        role,
        stacks,
        preview_stacks,
        credentials: Vec::new(),
    };
    let user = crud::create(draft, user, State::users)?;
    Ok(pb::UserSummary { grants, ..summary(&user) })
}

/// Returns the stacks of a user who reaches only previews. Such a user is not a deployer of
/// those stacks, so they get no record and adopt nothing.
fn checked_preview_stacks(request: &pb::AddUserRequest) -> Result<BTreeSet<String>> {
    if request.preview_stacks.is_empty() {
        return Ok(BTreeSet::new());
    }

    if !request.stacks.is_empty() {
        return invalid("a user works either in stacks, or only in their previews".into());
    }
    request.preview_stacks.iter().try_for_each(|name| check_name(Kind::Stack, name))?;
    Ok(request.preview_stacks.iter().cloned().collect())
}

/// Creates the CA for users together with the first user.
fn ensure_authority(draft: &mut Draft, entropy: &mut dyn Entropy) -> Result<()> {
    if draft.state().user_authority().is_some() {
        return Ok(());
    }

    let created = ca::generate(draft.state().time()).map_err(unavailable)?;
    let authority = UserAuthority {
        id: AuthorityId::random(entropy),
        meta: Meta::default(),
        certificate: created.certificate,
        key: SecretBytes::new(created.key.into_bytes()),
    };
    crud::run(draft, Action::Create(authority.into()))
}

/// Prepares a stack for a new deployer, and returns its grants.
fn open_stack(
    draft: &mut Draft,
    name: &str,
    request: &pb::AddUserRequest,
    entropy: &mut dyn Entropy,
) -> Result<pb::StackGrants> {
    // Adopting for a later deployer would also widen the access of the earlier ones.
    let is_first = draft.state().stack(name).is_none();
    let mut warnings = Vec::from_iter(reuse::before_new_deployer(draft, name, entropy)?);
    ensure_stack(draft, name, entropy)?;

    let asked = pb::GrantRequest {
        stack: name.to_owned(),
        add_hosts: request.hosts.clone(),
        add_ports: request.ports.clone(),
        ..pb::GrantRequest::default()
    };
    warnings.extend(change_grants(draft, &asked)?);
    if request.adopt && is_first {
        warnings.extend(adoption::adopt_if_safe(draft, name)?);
    }

    let state = draft.state();
    warnings.extend(adoption::obstacles(state, name));
    let missing = || ControlError::not_found(Kind::Stack, name);
    let stack = state.stack(name).ok_or_else(missing)?;
    Ok(grants::describe(state, stack, warnings))
}

fn unavailable(error: ca::Error) -> ControlError {
    ControlError::Unavailable(error.to_string())
}

/// Creates the record of a stack unless it exists. Refuses a name under which objects could be
/// mistaken for those of another stack, as with `shop` and `shop_admin`.
///
/// # Errors
/// If the name is invalid or could be mistaken, or there are too many stacks.
pub fn ensure_stack(draft: &mut Draft, name: &str, entropy: &mut dyn Entropy) -> Result<()> {
    let state = draft.state();
    if state.stack(name).is_some() {
        return Ok(());
    }

    check_name(Kind::Stack, name)?;
    let folded = name.to_lowercase();
    let overlaps = |other: &String| is_within(other, &folded) || is_within(&folded, other);
    let deployed = state
        .services()
        .iter()
        .filter_map(|service| label_of(&**service))
        .filter(|other| is_within(name, other));
    let known = state.stacks().iter().map(|stack| stack.name()).chain(deployed);
    if let Some(other) = known.map(str::to_lowercase).find(overlaps) {
        return invalid(format!(
            "stacks {name} and {other} could give their objects the same names; choose a name \
             that does not begin with the other"
        ));
    }

    let grant = previews::take_grant(draft, name)?;
    create_stack(draft, name, grant, entropy)
}

/// Creates a record that owns nothing.
pub(super) fn create_stack(
    draft: &mut Draft,
    name: &str,
    previews: PreviewGrant,
    entropy: &mut dyn Entropy,
) -> Result<()> {
    if draft.state().stacks().len() >= USERS_MAX {
        return invalid(format!("{USERS_MAX} stacks have deployers, which is the limit"));
    }

    let stack = Stack {
        id: StackId::random(entropy),
        meta: Meta::default(),
        annotations: Annotations::named(name),
        hosts: BTreeSet::new(),
        ports: BTreeSet::new(),
        logins: BTreeSet::new(),
        quota: Quota::default(),
        backup_changes: types::backup::SettingsChanges::default(),
        owned: Owned::default(),
        previews,
        copy: None,
    };
    crud::run(draft, Action::Create(stack.into()))
}

/// Removes a user with all credentials. Their stacks stay as they are.
pub fn remove(draft: &mut Draft, name: &str) -> Result<()> {
    source_users::refuse_change(name)?;
    let id = find(draft.state(), name)?.id;
    crud::remove(draft, Key::User(id))
}

/// Issues a token, a certificate or a link, and stores its digest.
pub fn issue(
    draft: &mut Draft,
    request: &pb::IssueCredentialRequest,
    entropy: &mut dyn Entropy,
) -> Result<pb::IssuedCredential> {
    source_users::refuse_change(&request.user)?;
    let state = draft.state();
    let mut user = User::clone(find(state, &request.user)?);
    let now = state.time();
    user.credentials.retain(|known| now < known.expires_at);
    if user.credentials.len() >= CREDENTIALS_MAX {
        return invalid(format!("a user can have {CREDENTIALS_MAX} credentials; revoke one first"));
    }

    let mut response = pb::IssuedCredential::default();
    let credential = if request.link {
        logins::issue_link(state, &mut response.link, entropy)?
    } else {
        issue_api_credential(state, user.name(), request, &mut response, entropy)?
    };
    response.summary = Some(credential_summary(&credential));

    user.credentials.push(credential);
    crud::run(draft, Action::Update(user.into()))?;
    Ok(response)
}

/// Returns 256 random bits.
pub(super) fn random_secret(entropy: &mut dyn Entropy) -> [u8; 32] {
    let mut secret = [0; 32];
    for half in secret.as_chunks_mut().0 {
        *half = entropy.next_u128().to_be_bytes();
    }
    secret
}

/// Issues a token or a client certificate, and writes it to the response.
fn issue_api_credential(
    state: &State,
    user: &str,
    request: &pb::IssueCredentialRequest,
    response: &mut pb::IssuedCredential,
    entropy: &mut dyn Entropy,
) -> Result<Credential> {
    let now = state.time();
    let lifetime = Duration::from_secs(request.lifetime_secs);
    if lifetime.is_zero() || lifetime > LIFETIME_MAX {
        return invalid("a credential must be valid for between 1 second and 10 years".into());
    }

    let missing = || ControlError::not_found(Kind::UserAuthority, "default");
    let authority = state.user_authority().ok_or_else(missing)?;
    response.authority.clone_from(&authority.certificate);

    let (kind, digest) = if request.certificate {
        let created =
            ca::issue(authority, Holder::User(user), now, lifetime).map_err(unavailable)?;
        response.certificate = created.certificate;
        response.key = created.key;
        let digest = ca::fingerprint(&response.certificate).map_err(unavailable)?;
        (CredentialKind::Certificate, digest)
    } else {
        let pinned = ca::fingerprint(&authority.certificate).map_err(unavailable)?;
        response.token = ca::token(pinned, random_secret(entropy));
        (CredentialKind::Token, ca::digest(response.token.as_bytes()))
    };
    Ok(Credential { login: Login(digest), kind, expires_at: now.plus(lifetime) })
}

/// Removes one credential of a user.
pub fn revoke(draft: &mut Draft, request: &pb::RevokeCredentialRequest) -> Result<pb::UserSummary> {
    source_users::refuse_change(&request.user)?;
    let mut user = User::clone(find(draft.state(), &request.user)?);
    let Some(index) = user.credentials.iter().position(|known| known.login.id() == request.id)
    else {
        return invalid(format!("user {} has no credential {:?}", user.name(), request.id));
    };

    user.credentials.remove(index);
    crud::update(draft, user, State::users).map(|user| summary(&user))
}

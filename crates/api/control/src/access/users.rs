//! Users, their credentials, and what admins grant to stacks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Draft, Key, Kind, Record, State, Table};
use pki::users::{self as ca, Holder};
use types::access::{
    Credential, CredentialKind, Login, Owned, Quota, Role, Stack, User, UserAuthority,
};
use types::id::{AuthorityId, StackId, UserId};
use types::route::{ANY_HOST, Route};
use types::{Annotations, Entropy, Meta, SecretBytes};
use wire::swarm::v1 as pb;

use super::adoption::{self, repositories};
use super::files::{self, File};
use super::spec::covers;
use super::{
    Result, endpoints, images, is_within, label_of, logins, quota, route_changes, shared_logins,
};
use crate::crud;
use crate::error::ControlError;

/// Maximum number of users, and of stacks. Every call of a user scans them.
const USERS_MAX: usize = 500;
/// Maximum number of valid credentials of one user.
const CREDENTIALS_MAX: usize = 20;
/// Maximum number of hosts, and of ports, that one stack can be granted.
const GRANTS_MAX: usize = 1_000;
const LIFETIME_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3_600);
const NAME_BYTES_MAX: usize = 63;

fn invalid<T>(text: String) -> Result<T> {
    Err(ControlError::Argument(text))
}

/// Refuses a name that could be taken for something else in a log line or a command.
pub(crate) fn check_name(kind: Kind, name: &str) -> Result<()> {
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

fn find<'a>(state: &'a State, name: &str) -> Result<&'a Arc<User>> {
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
    crud::require_level(draft.state(), types::level::USERS, "a user")?;
    check_name(Kind::User, &request.name)?;
    let role: Role = request.role.parse().or_else(invalid)?;
    if (role == Role::Deployer) == request.stacks.is_empty() {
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
    let grants = stacks.iter();
    let grants = grants.map(|stack| open_stack(draft, stack, request, entropy));
    let grants = grants.collect::<Result<_>>()?;
    if draft.state().user_authority().is_none() {
        let created = ca::generate(draft.state().time()).map_err(unavailable)?;
        let authority = UserAuthority {
            id: AuthorityId::random(entropy),
            meta: Meta::default(),
            certificate: created.certificate,
            key: SecretBytes::new(created.key.into_bytes()),
        };
        crud::run(draft, Action::Create(authority.into()))?;
    }
    let user = User {
        id: UserId::random(entropy),
        meta: Meta::default(),
        annotations: Annotations::named(&request.name),
        role,
        stacks,
        credentials: Vec::new(),
    };
    let user = crud::create(draft, user, State::users)?;
    Ok(pb::UserSummary { grants, ..summary(&user) })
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
    ensure_stack(draft, name, entropy)?;
    let asked = pb::GrantRequest {
        stack: name.to_owned(),
        add_hosts: request.hosts.clone(),
        add_ports: request.ports.clone(),
        ..<_>::default()
    };
    let mut warnings = change_grants(draft, &asked)?;
    if request.adopt && is_first {
        warnings.extend(adoption::adopt_if_safe(draft, name)?);
    }
    let state = draft.state();
    warnings.extend(adoption::obstacles(state, name));
    let missing = || ControlError::not_found(Kind::Stack, name);
    let stack = state.stack(name).ok_or_else(missing)?;
    Ok(grants(state, stack, warnings))
}

fn unavailable(error: ca::Error) -> ControlError {
    ControlError::Unavailable(error.to_string())
}

fn ensure_stack(draft: &mut Draft, name: &str, entropy: &mut dyn Entropy) -> Result<()> {
    let state = draft.state();
    if state.stack(name).is_some() {
        return Ok(());
    }
    check_name(Kind::Stack, name)?;
    let folded = name.to_lowercase();
    let overlaps = |other: &String| is_within(other, &folded) || is_within(&folded, other);
    let deployed = state.services().iter().filter_map(|s| label_of(&**s));
    let deployed = deployed.filter(|other| is_within(name, other));
    let known = state.stacks().iter().map(|s| s.name()).chain(deployed);
    if let Some(other) = known.map(str::to_lowercase).find(overlaps) {
        return invalid(format!(
            "stacks {name} and {other} could give their objects the same names; choose a name \
             that does not begin with the other"
        ));
    }
    if state.stacks().len() >= USERS_MAX {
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
        owned: Owned::default(),
    };
    crud::run(draft, Action::Create(stack.into()))
}

/// Removes a user with all credentials. Their stacks stay as they are.
pub fn remove(draft: &mut Draft, name: &str) -> Result<()> {
    let id = find(draft.state(), name)?.id;
    crud::remove(draft, Key::User(id))
}

/// Issues a token, a certificate or a link, and stores its digest.
pub fn issue(
    draft: &mut Draft,
    request: &pb::IssueCredentialRequest,
    entropy: &mut dyn Entropy,
) -> Result<pb::IssuedCredential> {
    let state = draft.state();
    let (mut user, now) = (User::clone(find(state, &request.user)?), state.time());
    user.credentials.retain(|known| now < known.expires_at);
    if user.credentials.len() >= CREDENTIALS_MAX {
        return invalid(format!("a user can have {CREDENTIALS_MAX} credentials; revoke one first"));
    }
    let mut answer = pb::IssuedCredential::default();
    let credential = if request.link {
        logins::link(state, &mut answer.link, entropy)?
    } else {
        issue_api_credential(state, (user.name(), request), &mut answer, entropy)?
    };
    answer.summary = Some(credential_summary(&credential));
    user.credentials.push(credential);
    crud::run(draft, Action::Update(user.into()))?;
    Ok(answer)
}

/// 256 random bits.
pub(super) fn secret(entropy: &mut dyn Entropy) -> [u8; 32] {
    let mut secret = [0; 32];
    for half in secret.chunks_exact_mut(16) {
        half.copy_from_slice(&entropy.next_u128().to_be_bytes());
    }
    secret
}

/// Issues a token or a client certificate, and writes it to the response.
fn issue_api_credential(
    state: &State,
    (user, request): (&str, &pb::IssueCredentialRequest),
    answer: &mut pb::IssuedCredential,
    entropy: &mut dyn Entropy,
) -> Result<Credential> {
    let (now, lifetime) = (state.time(), Duration::from_secs(request.lifetime_secs));
    if lifetime.is_zero() || lifetime > LIFETIME_MAX {
        return invalid("a credential must be valid for between 1 second and 10 years".into());
    }
    let missing = || ControlError::not_found(Kind::UserAuthority, "default");
    let authority = state.user_authority().ok_or_else(missing)?;
    answer.authority.clone_from(&authority.certificate);
    let (kind, digest) = if request.certificate {
        let created =
            ca::issue(authority, Holder::User(user), now, lifetime).map_err(unavailable)?;
        (answer.certificate, answer.key) = (created.certificate, created.key);
        let digest = ca::fingerprint(&answer.certificate).map_err(unavailable)?;
        (CredentialKind::Certificate, digest)
    } else {
        let pinned = ca::fingerprint(&authority.certificate).map_err(unavailable)?;
        answer.token = ca::token(pinned, secret(entropy));
        (CredentialKind::Token, ca::digest(answer.token.as_bytes()))
    };
    Ok(Credential { login: Login(digest), kind, expires_at: now.plus(lifetime) })
}

/// Removes one credential of a user.
pub fn revoke(draft: &mut Draft, request: &pb::RevokeCredentialRequest) -> Result<pb::UserSummary> {
    let mut user = User::clone(find(draft.state(), &request.user)?);
    let Some(at) = user.credentials.iter().position(|c| credential_summary(c).id == request.id)
    else {
        return invalid(format!("user {} has no credential {:?}", user.name(), request.id));
    };
    user.credentials.remove(at);
    crud::update(draft, user, State::users).map(|user| summary(&user))
}

/// Changes the grants of a stack, and returns them. An empty request only reads them.
pub fn grant(draft: &mut Draft, request: &pb::GrantRequest) -> Result<pb::StackGrants> {
    if request.disown {
        return disown(draft, request);
    }

    let mut warnings = change_grants(draft, request)?;
    if request.adopt {
        warnings.extend(adoption::obstacles(draft.state(), &request.stack));
    }
    let state = draft.state();
    let missing = || ControlError::not_found(Kind::Stack, &request.stack);
    let stack = state.stack(&request.stack).ok_or_else(missing)?;
    Ok(grants(state, stack, warnings))
}

fn disown(draft: &mut Draft, request: &pb::GrantRequest) -> Result<pb::StackGrants> {
    let name = &request.stack;
    if *request != (pb::GrantRequest { stack: name.clone(), disown: true, ..Default::default() }) {
        return invalid("a stack cannot be disowned and changed in one request".into());
    }

    let missing = || ControlError::not_found(Kind::Stack, name);
    let stack = draft.state().stack(name).ok_or_else(missing)?.clone();
    let warnings = adoption::disown(draft, &stack)?;
    Ok(pb::StackGrants { stack: name.clone(), warnings, ..Default::default() })
}

/// Makes the changes of a request, and returns warnings.
pub(super) fn change_grants(draft: &mut Draft, request: &pb::GrantRequest) -> Result<Vec<String>> {
    let state = draft.state().clone();
    let Some(old) = state.stack(&request.stack) else {
        return invalid(format!(
            "stack {:?} has never had a deployer; add one first",
            request.stack
        ));
    };
    let stack = granted(&state, old, request)?;
    let mut warnings = endpoints::grant(draft, old, &stack)?;
    let named = (&request.remove_hosts[..], &request.remove_ports[..]);
    if !named.0.is_empty() || !named.1.is_empty() {
        // Its rollback would restore what has just been withdrawn.
        crate::release::interrupt(draft, &request.stack, "a host or port was withdrawn")?;
    }
    warnings.extend(endpoints::withdraw(draft, (old, &stack), named)?);
    let changes_logins = stack.logins != old.logins;
    if stack != **old {
        crud::run(draft, Action::Update(stack.into()))?;
    }
    if request.adopt {
        adoption::adopt_on_request(draft, &request.stack)?;
    }
    if changes_logins || !request.add_hosts.is_empty() {
        crate::ingress::traefik::follow_all(draft)?;
    }
    if changes_logins {
        let broken = route_changes::only_in(&state, draft.state());
        warnings.extend(broken.iter().map(|route| format!("{route} is no longer served")));
    }
    let state = draft.state();
    let stack = state.stack(&request.stack).unwrap_or(old);
    if let Some(text) = quota::violation(state, stack).filter(|_| stack.quota != old.quota) {
        warnings.push(format!("stack {} {text}", stack.name()));
    }
    Ok(warnings)
}

/// Returns a stack with the hosts, ports and quota of a request.
fn granted(state: &State, old: &Stack, request: &pb::GrantRequest) -> Result<Stack> {
    let mut stack = Stack::clone(old);
    for host in &request.remove_hosts {
        stack.hosts.remove(&host.to_lowercase());
    }
    stack.ports.retain(|port| !request.remove_ports.contains(port));
    let others = || state.stacks().iter().filter(|other| other.id != old.id);
    for given in &request.add_hosts {
        let host = given.to_lowercase();
        if !format!("host={host},port=1")
            .parse()
            .is_ok_and(|r: Route| r.host == host && host != ANY_HOST)
        {
            return invalid(format!("{given:?} is not a host name"));
        }
        let overlaps = |known: &String| covers(known, &host) || covers(&host, known);
        if let Some(other) = others().find(|other| other.hosts.iter().any(overlaps)) {
            return invalid(format!("host {host} overlaps a host of stack {}", other.name()));
        }
        stack.hosts.insert(host);
    }
    for port in &request.add_ports {
        if !(1..=65_535).contains(port) {
            return invalid(format!("{port} is not a port"));
        }
        if let Some(other) = others().find(|other| other.ports.contains(port)) {
            return invalid(format!("port {port} is granted to stack {}", other.name()));
        }
        stack.ports.insert(*port);
    }
    if stack.hosts.len().max(stack.ports.len()) > GRANTS_MAX {
        return invalid(format!("a stack can have {GRANTS_MAX} hosts and as many ports"));
    }
    shared_logins::change(state, &mut stack, request)?;
    stack.quota = Quota {
        tasks: request.quota_tasks.unwrap_or(old.quota.tasks),
        nano_cpus: request.quota_nano_cpus.unwrap_or(old.quota.nano_cpus),
        memory_bytes: request.quota_memory_bytes.unwrap_or(old.quota.memory_bytes),
    };
    if stack.quota.is_set() {
        crud::require_level(state, types::level::QUOTAS, "a quota")?;
    }
    Ok(stack)
}

fn file_names<T: File>(state: &State, stack: &Stack, table: &Table<T>) -> Vec<String> {
    let own = table.iter().filter(|file| files::belongs_to(state, stack, &***file));
    own.map(|file| format!("{} {}", T::KIND, file.name())).collect()
}

fn resources(amounts: Quota) -> pb::StackResources {
    pb::StackResources {
        tasks: amounts.tasks,
        nano_cpus: amounts.nano_cpus,
        memory_bytes: amounts.memory_bytes,
    }
}

fn grants(state: &State, stack: &Stack, warnings: Vec<String>) -> pb::StackGrants {
    fn names<T: Record>(table: &Table<T>, ids: &BTreeSet<T::Id>) -> Vec<String> {
        let rows = ids.iter().filter_map(|id| table.get(*id));
        rows.map(|row| format!("{} {}", T::KIND, row.name())).collect()
    }
    let Owned { services, networks, secrets: _, configs: _, volumes, images } = &stack.owned;
    let shared = repositories(state, stack).filter(|name| images::belongs_to(state, stack, name));
    let images: BTreeSet<_> = shared.chain(images.iter().map(String::as_str)).collect();
    let mut objects = [
        names(state.services(), services),
        names(state.networks(), networks),
        file_names(state, stack, state.secrets()),
        file_names(state, stack, state.configs()),
        volumes.iter().map(|name| format!("volume {name}")).collect(),
        images.iter().map(|name| format!("image {name}")).collect(),
    ]
    .concat();
    objects.sort();
    pb::StackGrants {
        stack: stack.name().to_owned(),
        hosts: stack.hosts.iter().cloned().collect(),
        ports: stack.ports.iter().copied().collect(),
        logins: stack.logins.iter().cloned().collect(),
        objects,
        quota: stack.quota.is_set().then(|| resources(stack.quota)),
        used: (stack.quota.is_set()).then(|| resources(quota::used(state, stack))),
        warnings,
    }
}

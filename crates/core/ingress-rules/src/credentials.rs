//! The secrets with which the leader logs in at DNS providers, cloud providers and ACME CAs.
//!
//! Such a secret is marked as internal, and stays so until it is removed. No service can refer to
//! an internal secret, so the dispatcher never sends it to a node.

use cluster_state::{Action, Draft, State};
use control_base::crud;
use control_base::error::ControlError;
use types::naming::STACK_LABEL;
use types::{Secret, SecretBytes, ServiceSpec};

use super::Result;

const TOKEN_BYTES_MAX: usize = 1_024;

fn find<'a>(state: &'a State, name: &str) -> Result<&'a Secret> {
    let secret = state.secrets().by_name(name).next();
    secret.map(AsRef::as_ref).ok_or_else(|| {
        ControlError::Precondition(format!(
            "secret {name:?} does not exist\nhint: store the credentials in a secret, and give its \
             name"
        ))
    })
}

/// Returns the content of a secret that is, or may become, reserved for the managers.
pub fn read<'a>(state: &'a State, name: &str) -> Result<&'a SecretBytes> {
    let secret = find(state, name)?;
    match workload_using(state, secret) {
        None => Ok(&secret.spec.data),
        Some(user) => Err(ControlError::Precondition(format!(
            "secret {name:?} is used by {user}, but only managers may read credentials\nhint: \
             create a separate secret for them"
        ))),
    }
}

/// Reserves a secret for the managers. Fails if it may already be on a node.
pub fn reserve(draft: &mut Draft, name: &str) -> Result<()> {
    read(draft.state(), name)?;
    let mut secret = find(draft.state(), name)?.clone();
    if secret.internal {
        return Ok(());
    }

    secret.internal = true;
    crud::run(draft, Action::Update(secret.into()))
}

/// Names a stack or a service through which a node or a deployer could get the secret.
fn workload_using(state: &State, secret: &Secret) -> Option<String> {
    if secret.internal {
        return None;
    }
    if let Some(stack) = secret.spec.annotations.labels.get(STACK_LABEL) {
        return Some(format!("stack {stack:?}"));
    }

    let mounts_secret = |spec: &&ServiceSpec| {
        let mut references = spec.task.container().into_iter().flat_map(|c| &c.secrets);
        references.any(|reference| reference.secret_id == secret.id)
    };

    // A rollback, or a task that has not ended, would still receive the secret.
    let services = state.services().iter();
    let specs = services.flat_map(|service| service.previous_spec.iter().chain([&service.spec]));
    let task_specs = state.tasks().iter().map(|task| &task.service_spec);
    let spec = specs.chain(task_specs).map(AsRef::as_ref).find(mounts_secret)?;
    Some(format!("service {:?}", spec.annotations.name))
}

/// Reads an API token. The error never quotes the content.
pub fn token(content: &[u8]) -> std::result::Result<String, String> {
    let text = text::decode(content).unwrap_or_default();
    let token = text.trim();
    let is_word = token.bytes().all(|byte| byte.is_ascii_graphic());
    if is_word && (1..=TOKEN_BYTES_MAX).contains(&token.len()) {
        Ok(token.to_owned())
    } else {
        Err("must hold only the token, on one line".to_owned())
    }
}

/// Names what logs in with a secret.
fn account_using(state: &State, secret: &str) -> Option<String> {
    let ingress = state.ingress()?;
    let is_secret = |name: &str| name.eq_ignore_ascii_case(secret);

    let mut addresses = ingress.addresses.iter();
    if let Some(row) =
        addresses.find(|row| row.provider.iter().any(|provider| is_secret(&provider.credentials)))
    {
        return Some(format!("floating address {}", row.address));
    }

    let mut zones = ingress.dns_zones.iter();
    if let Some(zone) = zones.find(|zone| is_secret(&zone.access.credentials)) {
        return Some(format!("DNS zone {}", zone.name));
    }

    is_secret(&ingress.settings.acme_eab_secret).then(|| "the ACME account".to_owned())
}

/// Rejects the removal of a secret that the leader logs in with.
pub fn check_removal(state: &State, secret: &str) -> Result<()> {
    account_using(state, secret).map_or(Ok(()), |user| {
        Err(ControlError::Precondition(format!(
            "secret {secret:?} holds the credentials of {user}"
        )))
    })
}

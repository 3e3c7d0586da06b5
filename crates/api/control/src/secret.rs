//! Creates, updates and removes secrets.

use std::sync::Arc;

use cluster_state::{Draft, Key, Record, State};
use ingress_rules::route_files::services_naming;
use types::route::middleware::USERS_SECRET;
use types::{Entropy, Meta, Secret, SecretId, SecretSpec};

use crate::crud;
use crate::error::ControlError;

type Result<T> = std::result::Result<T, ControlError>;

/// Creates a secret.
pub fn create(
    draft: &mut Draft,
    spec: SecretSpec,
    entropy: &mut dyn Entropy,
) -> Result<Arc<Secret>> {
    validate::counts(&spec, None)?;
    validate::secret(&spec)?;
    ingress_rules::certificate_secrets::check_new_secret(draft.state(), &spec.annotations.name)?;
    let id = SecretId::random(entropy);
    let id = crud::id_neighborhood(draft, State::secrets).map_or(id, |place| id.near(place));
    let secret = Secret { id, meta: Meta::default(), spec, internal: false };
    crud::create(draft, secret, State::secrets)
}

/// Changes the labels of a secret; nothing else of it can change.
pub fn update(draft: &mut Draft, id: &str, version: u64, spec: SecretSpec) -> Result<Arc<Secret>> {
    let old = crud::find(draft.state().secrets(), id)?;
    let mut secret = Secret::clone(old);
    validate::counts(&spec, Some(&secret.spec))?;
    let given = SecretSpec { annotations: secret.spec.annotations.clone(), ..spec.clone() };
    // Clients cannot read a secret's value, so an empty one stands for the stored value.
    let same_data = spec.data.is_empty() || spec.data == secret.spec.data;
    let given = SecretSpec { data: secret.spec.data.clone(), ..given };
    crud::check_only_labels_change(
        "secret",
        same_data && given == secret.spec,
        &secret.spec.annotations,
        &spec.annotations,
    )?;
    secret.meta.version = version;
    secret.spec.annotations = spec.annotations;
    if privileges::files::is_redundant_update(draft.state(), &**old, &secret) {
        return Ok(old.clone());
    }
    crud::update(draft, secret, State::secrets)
}

/// Removes a secret that no service uses.
pub fn remove(draft: &mut Draft, id: &str) -> Result<()> {
    let secret = crud::find(draft.state().secrets(), id)?.clone();
    let users = crud::names(draft.state().services_using_secret(secret.id));
    crud::check_unused("secret", secret.name(), &users)?;
    let users =
        crud::names(ingress_rules::certificate_secrets::users(draft.state(), secret.name()));
    crud::check_unused("secret", secret.name(), &users)?;
    let users = crud::names(services_naming(draft.state(), USERS_SECRET, secret.name()));
    crud::check_unused("secret", secret.name(), &users)?;
    ingress_rules::console::check_removal(draft.state(), secret.name())?;
    ingress_rules::credentials::check_removal(draft.state(), secret.name())?;
    crud::remove(draft, Key::Secret(secret.id))
}

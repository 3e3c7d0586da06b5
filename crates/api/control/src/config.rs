//! Creates, updates, lists and removes configs.

use std::sync::Arc;

use cluster_state::{Draft, Key, Record, State};
use ingress_rules::route_files::services_naming;
use types::route::middleware::ERROR_PAGE;
use types::{Config, ConfigId, ConfigSpec, Entropy, Meta};
use wire::api;

use crate::crud;
use crate::error::ControlError;
use crate::filter::CommonFilters;

type Result<T> = std::result::Result<T, ControlError>;

/// Creates a config.
pub fn create(
    draft: &mut Draft,
    spec: ConfigSpec,
    entropy: &mut dyn Entropy,
) -> Result<Arc<Config>> {
    validate::counts(&spec, None)?;
    validate::config(&spec)?;
    let id = ConfigId::random(entropy);
    let id = crud::id_neighborhood(draft, State::configs).map_or(id, |place| id.near(place));
    crud::create(draft, Config { id, meta: Meta::default(), spec }, State::configs)
}

/// Changes the labels of a config; nothing else of it can change.
pub fn update(draft: &mut Draft, id: &str, version: u64, spec: ConfigSpec) -> Result<Arc<Config>> {
    let old = crud::find(draft.state().configs(), id)?;
    let mut config = Config::clone(old);
    validate::counts(&spec, Some(&config.spec))?;
    // Substitute the stored annotations, so that the comparison covers only the other fields.
    let given = ConfigSpec { annotations: config.spec.annotations.clone(), ..spec.clone() };
    crud::check_only_labels_change(
        "config",
        given == config.spec,
        &config.spec.annotations,
        &spec.annotations,
    )?;
    config.meta.version = version;
    config.spec.annotations = spec.annotations;
    if privileges::files::is_redundant_update(draft.state(), &**old, &config) {
        return Ok(old.clone());
    }
    crud::update(draft, config, State::configs)
}

/// Removes a config that no service uses.
pub fn remove(draft: &mut Draft, id: &str) -> Result<()> {
    let config = crud::find(draft.state().configs(), id)?.clone();
    let users = crud::names(draft.state().services_using_config(config.id));
    crud::check_unused("config", config.name(), &users)?;
    let users = crud::names(services_naming(draft.state(), ERROR_PAGE, config.name()));
    crud::check_unused("config", config.name(), &users)?;
    crud::remove(draft, Key::Config(config.id))
}

/// Configs that pass the filters.
pub fn list<'a>(
    state: &'a State,
    filters: &api::list_configs_request::Filters,
) -> Vec<&'a Arc<Config>> {
    let common = CommonFilters {
        names: &filters.names,
        name_prefixes: &filters.name_prefixes,
        id_prefixes: &filters.id_prefixes,
        labels: Some(&filters.labels),
    };
    common.select_by_name_or_id(state.configs())
}

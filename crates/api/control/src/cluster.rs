//! The cluster object: settings and join tokens.

pub mod lock;
mod overcommit;

use std::net::SocketAddr;
use std::sync::Arc;

use cluster_state::{Draft, State};
use pki::expired_renewal::GRACE_LABEL;
use types::token_expiry::{WORKER_LIFETIME_LABEL, parse_lifetime};
use types::user_port::{self, UserPort};
use types::{Cluster, ClusterSpec, Entropy, NodeRole};
use wire::api;

use crate::ca::join_tokens;
use crate::crud;
use crate::error::ControlError;
use crate::filter::CommonFilters;

type Result<T> = std::result::Result<T, ControlError>;

/// The cluster object, by its id or its name.
pub fn find<'a>(state: &'a State, id: &str) -> Result<&'a Arc<Cluster>> {
    let named = state.clusters().by_name(id).next();
    named.map_or_else(|| crud::find(state.clusters(), id), Ok)
}

/// Cluster objects that pass the filters; there is one at most.
pub fn list(state: &State, filters: &api::list_clusters_request::Filters) -> Vec<api::Cluster> {
    let common = CommonFilters {
        names: &filters.names,
        name_prefixes: &filters.name_prefixes,
        id_prefixes: &filters.id_prefixes,
        labels: Some(&filters.labels),
    };
    common.select(state.clusters()).into_iter().map(|c| to_api(c)).collect()
}

/// The cluster as API clients see it: join tokens are shown, keys are not.
pub fn to_api(cluster: &Cluster) -> api::Cluster {
    wire::convert::cluster_without_secrets(cluster)
}

/// Changes settings and rotates join tokens and the unlock key.
/// [`crate::ca::rotation`] handles the CA settings.
pub fn update(
    draft: &mut Draft,
    id: &str,
    version: u64,
    spec: Option<ClusterSpec>,
    rotation: api::KeyRotation,
    entropy: &mut dyn Entropy,
) -> Result<Arc<Cluster>> {
    let mut cluster = Cluster::clone(find(draft.state(), id)?);
    cluster.meta.version = version;

    if let Some(mut spec) = spec {
        validate::counts(&spec, Some(&cluster.spec))?;
        validate::cluster(&spec)?;
        validate::cluster_limits(&cluster.spec, &spec)?;
        keep_ticks(&cluster.spec, &mut spec)?;
        check_supported(&cluster.spec, &spec)?;
        check_user_port(&cluster.spec, &spec)?;
        check_token_lifetime(&cluster.spec, &spec)?;
        overcommit::admit(draft.state(), &cluster.spec, &mut spec)?;
        cluster.spec = spec;
    }

    let previous_key = seal::unlock_key(&cluster);
    lock::update_unlock_key(&mut cluster, rotation.manager_unlock_key, entropy)?;
    let is_key_changed = seal::unlock_key(&cluster) != previous_key;

    let now = draft.state().time();
    if rotation.worker_join_token {
        join_tokens::revoke(&mut cluster, NodeRole::Worker, now, entropy);
    }
    if rotation.manager_join_token {
        join_tokens::revoke(&mut cluster, NodeRole::Manager, now, entropy);
    }

    let updated = crud::update(draft, cluster, State::clusters)?;
    if is_key_changed {
        // A new recovery kit has only the new key, and opens none of the earlier backups.
        crate::state_backups::make_due(draft)?;
    }
    Ok(updated)
}

/// Rejects changes to the raft ticks, which are fixed. A client may omit them.
fn keep_ticks(old: &ClusterSpec, new: &mut ClusterSpec) -> Result<()> {
    let ticks = [
        ("heartbeat_tick", old.raft.heartbeat_tick, &mut new.raft.heartbeat_tick),
        ("election_tick", old.raft.election_tick, &mut new.raft.election_tick),
    ];
    for (name, old, new) in ticks {
        if *new == 0 {
            *new = old;
        } else if *new != old {
            let field = format!("spec.raft.{name}");
            return Err(unsupported(&field, "another timing of the replicated log"));
        }
    }
    Ok(())
}

fn check_supported(old: &ClusterSpec, new: &ClusterSpec) -> Result<()> {
    if old.annotations.name != new.annotations.name {
        let text = "spec.annotations.name: modification of cluster name is not allowed";
        return Err(ControlError::Argument(text.into()));
    }
    if pki::expired_renewal::grace(&new.annotations.labels).is_none() {
        let text = format!("label {GRACE_LABEL}: expected a number of seconds");
        return Err(ControlError::Argument(text));
    }
    Ok(())
}

fn check_user_port(old: &ClusterSpec, new: &ClusterSpec) -> Result<()> {
    let [old, new] = [old, new].map(|spec| spec.annotations.labels.get(user_port::LABEL));
    if old == new {
        return Ok(());
    }

    match new.map(|text| text.parse::<UserPort>()) {
        None | Some(Ok(_)) => Ok(()),
        Some(Err(why)) => Err(ControlError::Argument(format!("label {}: {why}", user_port::LABEL))),
    }
}

fn check_token_lifetime(old: &ClusterSpec, new: &ClusterSpec) -> Result<()> {
    let [old, new] = [old, new].map(|spec| spec.annotations.labels.get(WORKER_LIFETIME_LABEL));
    if old == new || new.is_none_or(|seconds| parse_lifetime(seconds).is_some()) {
        return Ok(());
    }

    Err(ControlError::Argument(format!(
        "label {WORKER_LIFETIME_LABEL}: expected a number of seconds, and at least one hour"
    )))
}

/// Returns the address on which the cluster's setting tells every manager to serve users.
pub fn user_address(state: &State) -> Option<SocketAddr> {
    UserPort::of(&state.cluster()?.spec.annotations.labels)?.address()
}

fn unsupported(field: &str, what: &str) -> ControlError {
    ControlError::Unsupported(format!("{field}: {what} is not offered by this version"))
}

/// Counts the objects in the cluster state.
pub fn counts(state: &State) -> wire::swarm::v1::StoreCounts {
    wire::swarm::v1::StoreCounts {
        nodes: state.nodes().len() as u64,
        services: state.services().len() as u64,
        tasks: state.tasks().len() as u64,
        networks: state.networks().len() as u64,
        secrets: state.secrets().len() as u64,
        configs: state.configs().len() as u64,
        volumes: state.volumes().len() as u64,
    }
}

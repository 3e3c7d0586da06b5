//! Serves the volume routes of the cluster view, across the engines of all nodes.
//!
//! When a client creates a named volume, the node that will need it is not known yet. The request
//! is therefore stored as a *pending* volume: a placeholder on this manager's engine. When a
//! container first mounts the volume, the real volume is created on that container's node, and is
//! then called *placed*. See also [`docker_api::volumes`].

use std::collections::BTreeSet;

use docker_api::{ApiError, Result, volumes};
use http::{Method, StatusCode};
use rpc::v1::volumes_client::VolumesClient;
use serde_json::Value;
use tonic::Code;
use types::NodeId;
use types::removal::is_spare;
use wire::swarm::v1::ReleaseVolumeRequest;

use super::engines::{Engines, Responses, escape};
use crate::body::{self, Request, Response};

/// The result of looking up a named volume on the engines.
pub(crate) struct Volume {
    name: String,
    /// The responses to the lookup of the real volume.
    pub(crate) placed: Responses,
    /// The responses to the lookup of the pending volume, which is made only if no node has the
    /// real volume. Only managers are asked: a pending volume's options are applied on another node
    /// and can name any host path, so a worker must not be able to supply them.
    pending: Responses,
}

fn path(name: &str) -> String {
    format!("/volumes/{}", escape(name))
}

/// Whether a node is the standby of a replicated volume. Its engine has an empty volume of that
/// name, which clients must neither see nor mount.
fn is_standby(engines: &Engines, name: &str, node: NodeId) -> bool {
    let group = engines.state.replication_group_of(name);
    group.is_some_and(|group| group.spec.standby == Some(node))
}

impl Volume {
    /// Looks up a volume on all engines, or on one if `wanted` is `NODE/NAME`.
    pub(crate) async fn find(engines: &Engines, wanted: &str) -> Self {
        let mut nodes = engines.all();
        let name = wanted.split_once('/').map_or(wanted, |(node, name)| {
            nodes.retain(|id| engines.name(*id) == node || id.to_string() == node);
            name
        });
        nodes.retain(|node| !is_standby(engines, name, *node));
        let placed = engines.get_each(nodes.clone(), &path(name)).await;
        let is_asked = |id: &NodeId| placed.found.is_empty() && !placed.failed.contains_key(id);
        let nodes: BTreeSet<_> =
            (&nodes & &engines.managers()).into_iter().filter(is_asked).collect();
        let pending = engines.get_each(nodes, &path(&volumes::pending_name(name))).await;
        let name = name.to_owned();
        Self { name, placed, pending }
    }

    fn to_json(&self, engines: &Engines) -> Option<Value> {
        let (node, volume) = self.placed.found.iter().chain(&self.pending.found).next()?;
        Some(volumes::shown(&engines.name(*node), volume.clone()))
    }

    fn not_found_error(&self) -> ApiError {
        let unknown = format!("get {}: no such volume", self.name);
        let doubt = self.check().err();
        doubt.unwrap_or_else(|| ApiError::new(StatusCode::NOT_FOUND, unknown))
    }

    /// Fails if the volume was not found and a node is unreachable. Treating the volume as new
    /// could start a database with no data on another node.
    pub(crate) fn check(&self) -> Result<()> {
        let is_known = !self.placed.found.is_empty() || !self.pending.found.is_empty();
        match self.placed.failed.values().next().filter(|_| !is_known) {
            None => Ok(()),
            Some(why) => Err(ApiError::unavailable(format!(
                "volume {} may be on a node that cannot be asked ({why}); wait for that, or create \
                 the volume again",
                self.name
            ))),
        }
    }

    /// Returns whether several nodes have distinct volumes of this name. A volume with global scope
    /// is the same volume on every node, so it is not ambiguous.
    fn is_ambiguous(&self) -> bool {
        let found = &self.placed.found;
        found.len() > 1 && found.values().any(|volume| volume["Scope"] != "global")
    }

    /// Returns the warning for mounting an ambiguous volume.
    pub(crate) fn warning(&self, node: &str) -> Option<String> {
        let (count, name) = (self.placed.found.len(), &self.name);
        let text = format!("{count} nodes have a volume {name}; the container has that of {node}");
        self.is_ambiguous().then_some(text)
    }

    /// If the volume is pending, creates the real volume on `node` and removes the placeholder.
    pub(crate) async fn materialize(&self, engines: &Engines, node: NodeId) -> Result<()> {
        let Some(pending) = self.pending.found.values().next() else {
            return Ok(());
        };
        let body = volumes::to_create(&self.name, pending);
        engines.call(node, Method::POST, "/volumes/create", &body).await?;
        self.remove_pending(engines).await
    }

    async fn remove_pending(&self, engines: &Engines) -> Result<()> {
        let path = path(&volumes::pending_name(&self.name));
        for node in self.pending.nodes() {
            engines.delete(node, &path).await?;
        }
        Ok(())
    }
}

pub(crate) async fn list(engines: &Engines, query: &str) -> Result<Response> {
    let responses = engines.get_all(&format!("/volumes?{query}")).await.checked()?;
    let warnings: Vec<_> = responses.failed.values().map(ToString::to_string).collect();
    let lists = responses.found.into_iter().map(|(node, mut list)| {
        volumes::hide(&mut list, |name| is_spare(name) || is_standby(engines, name, node));
        (engines.name(node), list)
    });
    Ok(body::ok(&volumes::merged(lists.collect(), &warnings)))
}

pub(crate) async fn inspect(engines: &Engines, wanted: &str) -> Result<Response> {
    let volume = Volume::find(engines, wanted).await;
    Ok(body::ok(&volume.to_json(engines).ok_or_else(|| volume.not_found_error())?))
}

pub(crate) async fn create(engines: &Engines, mut request: Request) -> Result<Response> {
    let mut body = body::read_json(&mut request).await?;
    let (Some(name), Some(local_node)) =
        (volumes::make_pending(&mut body)?, engines.cx.local_node())
    else {
        return engines.cx.forward(request).await;
    };
    let shown = match Volume::find(engines, &name).await.to_json(engines) {
        Some(existing) => existing,
        None => {
            let created = engines.call(local_node, Method::POST, "/volumes/create", &body);
            volumes::shown(&engines.name(local_node), created.await?)
        }
    };
    Ok(body::json(StatusCode::CREATED, &shown))
}

/// Makes both nodes delete a replicated volume. An engine would delete only its files.
async fn release(engines: &Engines, name: &str) -> Result<()> {
    let request = ReleaseVolumeRequest { name: name.to_owned(), ..<_>::default() };
    let mut client = VolumesClient::new(engines.cx.channel()?);
    match client.release(request).await {
        Ok(_) => Ok(()),
        Err(status) if status.code() == Code::FailedPrecondition => {
            Err(ApiError::new(StatusCode::CONFLICT, status.message()))
        }
        Err(status) => Err(status.into()),
    }
}

pub(crate) async fn remove(engines: &Engines, wanted: &str) -> Result<Response> {
    let volume = Volume::find(engines, wanted).await;
    let name = &volume.name;
    let primary = engines.state.replication_group_of(name).map(|m| m.spec.primary);
    match volume.placed.nodes().first() {
        Some(first) if volume.is_ambiguous() => {
            let (count, first) = (volume.placed.found.len(), engines.name(*first));
            let why = format!("{count} nodes have a volume {name}; name one, as in {first}/{name}");
            return Err(ApiError::new(StatusCode::CONFLICT, why));
        }
        Some(node) if Some(*node) == primary => release(engines, name).await?,
        Some(node) => {
            engines.delete_through_leader(*node, &path(name)).await?;
            crate::volume_deletion::report(&engines.cx, name, *node).await;
        }
        None if !volume.pending.found.is_empty() => volume.remove_pending(engines).await?,
        None if engines.cx.query.flag("force") => {}
        None => return Err(volume.not_found_error()),
    }
    Ok(body::empty(StatusCode::NO_CONTENT))
}

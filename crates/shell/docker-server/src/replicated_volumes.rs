//! Keeps the local engine from deleting a replicated volume. The engine sees an ordinary volume,
//! and on the primary it would delete the files in both copies.
//!
//! The marker on the node's disk decides, because a worker has no cluster state.

use std::path::Path;

use docker_api::route::Version;
use docker_api::volumes::Deletion;
use docker_api::{ApiError, Result};
use http::{StatusCode, Uri};
use serde_json::Value;
use volume_replica::ReplicatedVolume;

use crate::body::Request;
use crate::context::Context;

/// Fails if a request that goes to the local engine could delete a copy on this node.
pub(crate) async fn reject(cx: &Context, request: &mut Request) -> Result<()> {
    // Without a version in the path, the engine applies its own, which may be older than ours.
    let version = if cx.version_prefix.is_empty() { Version::MIN } else { cx.version };
    let deletion = Deletion::of(request.method(), request.uri().path(), version, &cx.query);
    let Some((deletion, engine)) = deletion.zip(cx.engine()) else {
        return Ok(());
    };

    let listed = engine.get_json(Uri::from_static("/volumes")).await?;
    let volumes = listed["Volumes"].as_array().into_iter().flatten();
    let mut names = volumes.filter_map(|volume| {
        let name = volume["Name"].as_str()?;
        (deletion.includes(name) && is_replicated(volume)).then_some(name)
    });
    match names.next() {
        None => Ok(()),
        Some(name) => Err(ApiError::new(
            StatusCode::CONFLICT,
            format!(
                "this would delete a copy of replicated volume {name}; remove other volumes by \
                 name, and this one with `swarmctl volume rm {name}`"
            ),
        )),
    }
}

/// Whether a volume has the marker of a replicated volume. An unreadable marker counts as absent,
/// because a daemon that cannot read the engine's directory does not replicate volumes.
fn is_replicated(volume: &Value) -> bool {
    let data = volume["Mountpoint"].as_str().map(Path::new);
    let home = data.filter(|data| data.is_absolute()).and_then(Path::parent);
    home.is_some_and(|home| matches!(ReplicatedVolume::at(home), Ok(Some(_))))
}

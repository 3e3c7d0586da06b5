//! Handles `docker swarm init`, `join` and `leave` by sending commands to the daemon.

use std::sync::Arc;
use std::time::Duration;

use docker_api::membership::{self, Command};
use docker_api::{ApiError, Result, phrases};
use http::StatusCode;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use types::{Annotations, Cluster, NetworkSpec};

use crate::body::{self, Request, Response};
use crate::context::Context;
use crate::phase::Phase;

/// How long `init` waits for the rotation to a supplied root CA.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(45);
const ROTATION_POLL: Duration = Duration::from_millis(100);

pub(crate) async fn init(cx: &mut Context, mut request: Request) -> Result<Response> {
    let body = body::read_json(&mut request).await?;
    let command = membership::init(&body)?;
    let sets_root = matches!(command, Command::Init { sets_root, .. } if sets_root);
    let is_new = matches!(cx.phase, Phase::Inactive);
    submit(cx, command).await?;
    cx.phase = cx.shared.phase.borrow().clone();

    // Retry once, because a new leader may update the cluster object concurrently.
    if configure(cx, &body).await.is_err()
        && let Err(refusal) = configure(cx, &body).await
    {
        // Leave the new cluster again, so that it does not run with a different root CA from the
        // requested one.
        if sets_root && is_new {
            submit(cx, Command::Leave { force: true }).await?;
        }
        return Err(refusal);
    }

    if sets_root {
        wait_for_root(cx).await?;
    }
    if is_new && let Err(error) = create_ingress_network(cx).await {
        tracing::warn!(%error, "cannot create the ingress network before a service needs it");
    }
    Ok(body::ok(&cx.node()?.id().to_string().into()))
}

/// Creates the network `ingress`, which scripts inspect or replace right after `init`.
async fn create_ingress_network(cx: &Context) -> Result<()> {
    let spec = NetworkSpec {
        annotations: Annotations::named(types::network::INGRESS),
        ingress: true,
        ..NetworkSpec::default()
    };
    let request = wire::api::CreateNetworkRequest { spec: Some((&spec).into()) };
    cx.control()?.create_network(request).await?;
    Ok(())
}

/// Waits for the root CA rotation to finish. Clients read the join tokens right after `init`, and
/// the tokens change when the rotation ends.
async fn wait_for_root(cx: &Context) -> Result<()> {
    let deadline = Instant::now() + ROTATION_TIMEOUT;
    let is_rotating = |cluster: &Arc<Cluster>| cluster.root_ca.root_rotation.is_some();
    while cx.view().await?.state.cluster().is_some_and(is_rotating) {
        if Instant::now() > deadline {
            return Err(ApiError::unavailable(
                "the cluster is running, but the rotation to its root CA continues in the \
                 background; `swarmctl ca` shows what it waits for",
            ));
        }
        sleep(ROTATION_POLL).await;
    }
    Ok(())
}

async fn configure(cx: &Context, init: &serde_json::Value) -> Result<()> {
    let settings = membership::settings(&cx.view().await?.state, init)?;
    cx.control()?.update_cluster(settings).await?;
    Ok(())
}

pub(crate) async fn join(cx: &Context, mut request: Request) -> Result<Response> {
    let body = body::read_json(&mut request).await?;
    let command = membership::join(&body)?;
    let lacks_token = matches!(&command, Command::Join { token, .. } if token.trim().is_empty());
    match submit(cx, command).await {
        Err(error) if lacks_token => Err(error.with_phrase(phrases::TOKEN_MISSING)),
        answer => answer,
    }
}

pub(crate) async fn leave(cx: &Context) -> Result<Response> {
    let force = cx.query.flag("force");
    submit(cx, Command::Leave { force }).await
}

async fn submit(cx: &Context, command: Command) -> Result<Response> {
    // Serialize commands, so that the phase cannot change between the check and the command.
    let busy = |_| ApiError::unavailable("this node is entering or leaving a swarm; try again");
    let _permit = cx.shared.membership_lock.try_acquire().map_err(busy)?;
    let phase = cx.shared.phase.borrow().clone();
    if let Some(why) = rejection_reason(&phase, &command) {
        let error = ApiError::unavailable(why);
        return Err(match (phase, command) {
            (Phase::Locked(_), Command::Leave { .. }) => error.with_phrase(phrases::LEAVE_LOCKED),
            _ => error,
        });
    }

    let Some(requests) = cx.shared.membership_requests.get() else {
        return Err(ApiError::unsupported(
            "this daemon stays in its cluster; start it with `swarmd run --standby`, or stop it \
             and use `swarmd leave` or `swarmd run --force-new-cluster`",
        ));
    };
    let stopping = || ApiError::unavailable("this node is stopping");
    let (reply, outcome) = oneshot::channel();
    requests.send((command, reply)).await.map_err(|_| stopping())?;
    outcome.await.map_err(|_| stopping())??;
    Ok(body::empty(StatusCode::OK))
}

/// Returns why a command cannot run now. Scripts match the capitalized messages, which are
/// dockerd's.
fn rejection_reason(phase: &Phase, command: &Command) -> Option<&'static str> {
    let is_manager = matches!(phase, Phase::Active(node) if node.manager().is_some());
    match (phase, command) {
        (Phase::Pending, _) => Some("this node is starting or stopping; try again in a moment"),
        (Phase::Locked(_), Command::Leave { force: true }) => None,
        (Phase::Locked(_), _) => Some(crate::phase::LOCKED),
        (Phase::Inactive, Command::Leave { .. }) => Some("This node is not part of a swarm"),
        (_, Command::Leave { force: false }) if is_manager => Some(
            "this node is a manager; demote it first, or give --force, which deletes its copy of \
             the cluster's state and may cost the others their majority",
        ),
        (Phase::Inactive, _) | (_, Command::Leave { .. }) => None,
        (_, Command::Init { force_new_cluster, .. }) if *force_new_cluster && is_manager => None,
        _ => Some("This node is already part of a swarm. Leave it first with `docker swarm leave`"),
    }
}

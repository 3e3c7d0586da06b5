//! `docker swarm unlock` and `unlock-key`.

use docker_api::phrases::INVALID_KEY;
use docker_api::{ApiError, Result};
use docker_json::read::Json;
use http::StatusCode;
use rpc::api::ca_client::CaClient;
use seal::Key;
use serde_json::json;
use wire::api::GetUnlockKeyRequest;

use crate::body::{self, Request, Response};
use crate::context::Context;
use crate::phase::Phase;

pub(crate) async fn key(cx: &Context) -> Result<Response> {
    let mut client = CaClient::new(cx.channel()?);
    let response = client.get_unlock_key(GetUnlockKeyRequest {}).await?;
    let text = Key::from_slice(&response.get_ref().unlock_key).map(|key| key.expose_text());
    Ok(body::ok(&json!({"UnlockKey": text.unwrap_or_default()})))
}

/// Unlocks the node. Responds only once the node is running, so that the client's next command
/// succeeds.
pub(crate) async fn unlock(cx: &Context, mut request: Request) -> Result<Response> {
    let Phase::Locked(unlocker) = &cx.phase else {
        return Err(ApiError::new(StatusCode::CONFLICT, "swarm is not locked"));
    };
    let body = body::read_json(&mut request).await?;
    let text: String = Json::new(&body).get("UnlockKey")?;
    let key = text.parse().map_err(|why| ApiError::invalid(why).with_phrase(INVALID_KEY))?;
    unlocker
        .unlock(key)
        .map_err(|wrong| ApiError::new(StatusCode::UNAUTHORIZED, wrong).with_phrase(INVALID_KEY))?;

    let mut phases = cx.shared.phase.subscribe();
    let started = phases.wait_for(|phase| !matches!(phase, Phase::Locked(_) | Phase::Pending));
    match started.await.as_deref() {
        Ok(Phase::Failed(why)) => Err(ApiError::unavailable(why)),
        _ => Ok(body::empty(StatusCode::OK)),
    }
}

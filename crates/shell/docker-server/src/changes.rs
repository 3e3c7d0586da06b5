//! Create, update and remove requests. Each maps to one control API call and responds like dockerd.

use cluster_state::State;
use docker_api::change::{self, Call, Input, NewSpec, image_tag};
use docker_api::route::Change;
use docker_api::{ApiError, Result};
use docker_json::show::Fields;
use http::{Method, StatusCode};
use node::LocalChannel;
use rpc::api::control_client::ControlClient;
use serde_json::{Value, json};
use wire::api::UpdateServiceRequest;

use crate::body::{self, Request, Response};
use crate::context::Context;

pub(crate) async fn apply(cx: &Context, change: &Change, mut request: Request) -> Result<Response> {
    let body = match *request.method() {
        Method::DELETE => Value::Null,
        _ => body::read_json(&mut request).await?,
    };

    let state = cx.view().await?.state;
    let auth = request
        .headers()
        .get(crate::cluster_view::remote::REGISTRY_AUTH)
        .map_or(Ok(""), |auth| auth.to_str());
    let input = Input {
        state: &state,
        query: &cx.query,
        body: &body,
        registry_auth: auth.map_err(|_| ApiError::invalid("X-Registry-Auth: expected base64"))?,
        now: manager::clock::now(),
    };

    let control = cx.control()?;
    let mut prepared = input.call(change)?;
    if let Call::UpdateService(update) = &mut prepared {
        cx.reader_of(&cx.manager()?).restore_registry_login(update);
    }

    let mut warnings = Vec::new();
    if let Some(NewSpec { spec, old }) = prepared.new_spec(&state) {
        warnings = change::lenient::amend(&state, old, spec);
        image_tag::check_builds(&state, old, spec)?;
        if let Some(lookup) = image_tag::plan(&state, old, spec) {
            Box::pin(crate::image_tags::resolve(cx, lookup, spec)).await?;
        }
    }

    if let Call::UpdateService(update) = &mut prepared {
        let latest = cx.local_state()?;
        skip_status_changes(update, &state, &latest);
    }

    let new_object = prepared.new_object();
    let answer = Box::pin(call(control, prepared, &state, warnings)).await;
    answer.map_err(|status| ApiError::from_write(status, new_object))
}

/// Keeps an update valid that was current when it arrived. While its tag is looked up, the status
/// of an earlier update may change, and with it the service's version.
fn skip_status_changes(update: &mut UpdateServiceRequest, at_arrival: &State, latest: &State) {
    if let Ok(id) = update.service_id.parse::<types::ServiceId>()
        && let (Some(read), Some(now)) = (at_arrival.services().get(id), latest.services().get(id))
        && let Some(version) = &mut update.service_version
        && version.index == read.meta.version
        && now.spec_version == read.spec_version
        && now.spec == read.spec
    {
        version.index = now.meta.version;
    }
}

async fn call(
    mut control: ControlClient<LocalChannel>,
    call: Call,
    state: &State,
    mut warnings: Vec<String>,
) -> tonic::Result<Response> {
    let done = body::empty(StatusCode::OK);
    let gone = body::empty(StatusCode::NO_CONTENT);
    let created = |id: Option<String>| body::json(StatusCode::CREATED, &json!({"ID": id}));

    match call {
        Call::CreateService(request) => {
            let response = control.create_service(*request).await?.into_inner();
            let service = response.service.unwrap_or_default();
            let id = service.id.clone();
            warnings.extend(change::warnings(state, service));
            let shown = Fields::default().with("ID", id).unless_empty("Warnings", warnings);
            Ok(body::json(StatusCode::CREATED, &shown.done()))
        }
        Call::UpdateService(request) => {
            let request = rpc::admission::from_limited_client(*request);
            let response = control.update_service(request).await?;
            warnings.extend(rpc::admission::consequences(response.metadata()));
            warnings
                .extend(change::warnings(state, response.into_inner().service.unwrap_or_default()));
            Ok(body::ok(&json!({"Warnings": (!warnings.is_empty()).then_some(warnings)})))
        }
        Call::CreateSecret(request) => {
            let response = control.create_secret(request).await?.into_inner();
            Ok(created(response.secret.map(|secret| secret.id)))
        }
        Call::CreateConfig(request) => {
            let response = control.create_config(request).await?.into_inner();
            Ok(created(response.config.map(|config| config.id)))
        }
        Call::UpdateSecret(request) => control.update_secret(request).await.and(Ok(done)),
        Call::UpdateConfig(request) => control.update_config(request).await.and(Ok(done)),
        Call::UpdateNode(request) => control.update_node(request).await.and(Ok(done)),
        Call::UpdateCluster(request) => control.update_cluster(*request).await.and(Ok(done)),
        Call::RemoveService(request) => control.remove_service(request).await.and(Ok(done)),
        Call::RemoveNode(request) => control.remove_node(request).await.and(Ok(done)),
        Call::RemoveSecret(request) => control.remove_secret(request).await.and(Ok(gone)),
        Call::RemoveConfig(request) => control.remove_config(request).await.and(Ok(gone)),
    }
}

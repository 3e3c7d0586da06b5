//! Serves `/_ping`, `/version`, `/info` and `/swarm`. Only `/swarm` needs a leader, and none needs
//! the engine.

use docker_api::Result;
use docker_api::system::{self, NodeInfo};
use http::{HeaderMap, HeaderValue, Uri};
use node::Handle;
use serde_json::{Value, json};

use crate::body::{self, Response};
use crate::context::Context;
use crate::engine::common_version;
use crate::phase::Phase;

pub(crate) async fn ping(cx: &Context) -> Response {
    let engine = match cx.engine() {
        Some(engine) => engine.ping().await,
        None => HeaderMap::new(),
    };
    let of_engine = |name| engine.get(name).and_then(|value| value.to_str().ok());
    let version = common_version(of_engine("api-version")).to_string();

    let mut response = body::typed("text/plain; charset=utf-8", body::full("OK"));
    for (name, value) in [
        ("api-version", Some(version.as_str())),
        ("builder-version", of_engine("builder-version")),
        ("docker-experimental", of_engine("docker-experimental").or(Some("false"))),
        ("ostype", Some("linux")),
        ("swarm", Some(node_state(&cx.phase))),
        ("cache-control", Some("no-cache, no-store, must-revalidate")),
    ] {
        if let Some(Ok(value)) = value.map(str::as_bytes).map(HeaderValue::from_bytes) {
            response.headers_mut().insert(name, value);
        }
    }
    response
}

pub(crate) async fn version(cx: &Context) -> Response {
    let engine = ask_engine(cx, "/version").await.and_then(Result::ok);
    let api = common_version(engine.as_ref().and_then(|e| e["ApiVersion"].as_str()));
    body::ok(&system::version(engine, api))
}

pub(crate) async fn info(cx: &Context) -> Response {
    let description = cx.node().ok().and_then(Handle::description);
    let mut info = system::machine(&description.unwrap_or_default());
    match ask_engine(cx, "/info").await {
        Some(Ok(engine)) if engine.is_object() => info = engine,
        Some(Err(error)) => info["Warnings"] = json!([format!("WARNING: {error}")]),
        _ => {}
    }

    info["Swarm"] = match &cx.phase {
        Phase::Active(node) => system::info(&node_info(node), cx.local_state().ok().as_deref()),
        Phase::Failed(why) => system::info_without_cluster(node_state(&cx.phase), why),
        other => system::info_without_cluster(node_state(other), ""),
    };

    if cx.is_cluster_view
        && let Ok(store) = cx.store()
    {
        let has_local_counts = info.get("Containers").is_some();
        let local_node = if has_local_counts { cx.local_node() } else { None };
        docker_api::containers::add_to_info(&store.state(), local_node, &mut info);
    }
    body::ok(&info)
}

pub(crate) async fn swarm(cx: &Context) -> Result<Response> {
    let state = cx.view().await?.state;
    Ok(body::ok(&system::swarm(&state)?))
}

async fn ask_engine(cx: &Context, path: &'static str) -> Option<Result<Value>> {
    Some(cx.engine()?.get_json(Uri::from_static(path)).await)
}

fn node_state(phase: &Phase) -> &'static str {
    match phase {
        Phase::Inactive => "inactive",
        Phase::Failed(_) => "error",
        Phase::Pending => "pending",
        Phase::Locked(_) => "locked",
        Phase::Active(node) if node.manager().is_some() => "active/manager",
        Phase::Active(_) => "active/worker",
    }
}

fn node_info(node: &Handle) -> NodeInfo {
    NodeInfo { id: node.id(), addr: node.advertise_addr().to_owned(), managers: node.managers() }
}

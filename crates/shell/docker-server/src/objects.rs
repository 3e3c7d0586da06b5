//! Lists cluster objects.

use docker_api::Result;
use docker_api::objects::redact_health_output;
use docker_api::route::Kind;
use policy::Reach;
use serde_json::Value;

use crate::body::{self, JSON, Response};
use crate::context::Context;

pub(crate) async fn list(cx: &Context, kind: Kind) -> Result<Response> {
    let list = if (kind, cx.query.text("filters")) == (Kind::Node, "") {
        // Throttle before reading, so that the response is not stale.
        cx.shared.nodes.throttle().await;
        body::full(cx.shared.nodes.render(&cx.view().await?).await?)
    } else {
        let items = cx.view().await?.list(kind, &cx.query)?;
        body::streamed(body::array(Box::new(items.map(redactor(cx)))))
    };
    Ok(body::typed(JSON, list))
}

/// Returns the function that removes the fields that this client may not see.
pub(crate) fn redactor(cx: &Context) -> fn(Value) -> Value {
    match cx.grant.reach {
        Reach::Cluster => redact_health_output,
        Reach::Engines => std::convert::identity,
    }
}
